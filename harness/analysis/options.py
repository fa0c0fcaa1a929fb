"""The options of `splitbrain check`."""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.base.errors import HistoryError, UsageError
from splitbrain.formats.files import measure_size, size_of
from splitbrain.formats.reader import find_history_file
from splitbrain.history.parts import MEMORY_PER_BYTE

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Budget
    from splitbrain.checkers.sessions import Definition
    from splitbrain.harness.analysis.by_key import Pool
    from splitbrain.interfaces.protocols import Progress


BUDGET_S: Final = 120.0
BYTES_PER_S: Final = 1 << 20
"""The default time limit of a long history is one second for this many bytes."""


@dataclass(frozen=True)
class CheckOptions:
    """The options of `splitbrain check`.

    Attributes:
        path: A history file or a run directory.
        model, initial, fail_cas, nil_reads, level: Replace what the header of the history says; `initial` is JSON,
            or "unknown".
        names: What the file calls our fields and functions, as pairs such as "key=k".
        sessions: The value of --sessions, split at commas.
        checkers: Names of the checkers to use instead of the model's.
        budget: Seconds; None for the default: see `new_budget`.
        memory: MiB for the check, or for each worker of the pool; 0 for no limit.
        pool: The workers that share the keys, from --jobs and --executor; None to check here.
        verify: How many certificates to verify: quick, all or none. See `verification.verify_verdicts`.
    """

    path: Path
    model: str | None = None
    initial: str | None = None
    fail_cas: str | None = None
    nil_reads: str | None = None
    level: str = ""
    names: Sequence[str] = ()
    sessions: Sequence[str] = ()
    checkers: Sequence[str] | None = None
    budget: float | None = None
    memory: int = 0
    pool: Pool | None = None
    verify: str = "quick"

    @classmethod
    def of(cls, arguments: argparse.Namespace, path: Path, pool: Pool | None = None) -> CheckOptions:
        """Take the options for one history from the parsed command line."""
        names = [option.name for option in dataclasses.fields(cls) if option.name not in ("path", "pool")]
        return cls(path=path, pool=pool, **{name: getattr(arguments, name) for name in names})

    def fits_in_memory(self) -> bool:
        """Whether the whole history can be checked within --memory."""
        return not self.memory or self.history_bytes <= self.history_bytes_max

    @property
    def history_bytes_max(self) -> int:
        """How many bytes of a history fit into --memory at once; 0 for no limit."""
        return (self.memory << 20) // MEMORY_PER_BYTE

    @cached_property
    def history_bytes(self) -> int:
        """The uncompressed size of the history; 0 if it cannot be read, which the reader explains.

        Raises:
            HistoryError: It exceeds a limit of `formats/files.py`.
        """
        try:
            path = find_history_file(self.path)
            size = size_of(path)
        except (OSError, HistoryError):
            return 0
        # The size that a file claims must not let it bypass --memory.
        return measure_size(path) if 0 < size <= self.history_bytes_max else size

    def verdict_affecting_arguments(self) -> list[str]:
        """Return the options that can change the verdict, as they are typed: `["--model=register"]`."""
        arguments = []
        for name in ("model", "initial", "fail_cas", "nil_reads", "level", "names", "sessions", "checkers"):
            value = getattr(self, name)
            if not value:
                continue
            flag = "--check" if name in ("level", "checkers") else "--" + name.replace("_", "-")
            text = value if isinstance(value, str) else ",".join(value)
            arguments.append(f"{flag}={text}")
        return arguments

    def header_fields(self) -> dict[str, Any]:
        """Return the fields of the history's header that the options replace."""
        names = ("model", "level", "fail_cas", "nil_reads")
        fields = {name: getattr(self, name) for name in names if getattr(self, name)}
        if self.initial == "unknown":
            fields |= {"initial": None, "initial_unknown": True}
        elif self.initial is not None:
            fields["initial_unknown"] = False
            try:
                fields["initial"] = msgspec.json.decode(self.initial)
            except msgspec.DecodeError as error:
                raise UsageError(f"--initial must be JSON or unknown, not {self.initial!r}: {error}.") from error
        return fields

    def new_budget(self, progress: Progress, planned_s: float | None = None) -> Budget:
        """Return a budget that begins now.

        Unless the options name a time, it is `planned_s`. Without that, it is BUDGET_S, or more for a long history.
        """
        from splitbrain.checkers.core.protocol import Budget

        default_s = planned_s or max(BUDGET_S, self.history_bytes // BYTES_PER_S)
        return Budget(self.budget or default_s, mebibytes=self.memory, listener=progress)


def parse_session_definition(words: Sequence[str]) -> Definition:
    """Parse the value of --sessions.

    Raises:
        UsageError: A name is unknown, or two contradict each other.
    """
    from splitbrain.checkers.sessions import Definition
    from splitbrain.checkers.sessions.definition import ORDERS

    orders = [word for word in words if word in ORDERS]
    unknown_names = set(words) - {*orders, "per-key"}
    if len(orders) > 1 or unknown_names:
        wanted = f"one of {', '.join(ORDERS)}, and per-key"
        raise UsageError(f"--sessions must be {wanted}, not {','.join(words)!r}.")
    order = orders[0] if orders else "real-time"
    is_per_key = "per-key" in words
    return Definition(order, is_per_key)  # type: ignore[arg-type]  # the order is one of ORDERS
