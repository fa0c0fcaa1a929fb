"""The protocol through which a system declares its promises to `splitbrain run --matrix`.

A promise is a pure function of the configuration, the fault kinds and the guarantee. If it holds, a single violation is
a bug. If it doesn't, violations are expected.

    promises.promise({"replication": "async", ...}, frozenset({"partition"}), "durability")
    Promise(holds=False, reason="a replaced leader cuts off what only it has when it follows the next one")
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

import msgspec

from splitbrain.harness.plan import Setting
from splitbrain.harness.verdicts.verdict import AnomalyKind

Configuration = Mapping[str, Setting]
"""The system's options by name. Options that aren't dimensions keep their defaults."""
Faults = frozenset[str]
"""The fault kinds that may occur; empty for a run without faults."""


class Promise(msgspec.Struct, frozen=True):
    """Whether a guarantee holds, and why or why not, in one sentence."""

    holds: bool
    reason: str


def can_cause(kind: AnomalyKind, *, loses_writes: bool) -> bool:
    """Whether stale reads, and lost writes if `loses_writes`, can cause an anomaly of this kind."""
    if kind.cause == "lost write":
        return loses_writes
    return kind.cause != "corruption"


class Promises(Protocol):
    """Everything that a system promises."""

    @property
    def dimensions(self) -> Mapping[str, Sequence[Setting]]:
        """The options that affect promises, each with its values, safest first."""

    @property
    def workloads(self) -> Sequence[str]:
        """Names of the workloads whose checkers judge the guarantees."""

    @property
    def guarantees(self) -> Sequence[str]:
        """Names of the guarantees. Each is named after the checker that judges it."""

    @property
    def faults(self) -> Sequence[Faults]:
        """The combinations of fault kinds to test, starting with the empty one."""

    def possible(self, configuration: Configuration) -> bool:
        """Whether this combination of options is valid and meaningful."""

    def level(self, configuration: Configuration) -> str:
        """The isolation level that the guarantee "transactions" stands for in this configuration."""

    def promise(
        self, configuration: Configuration, faults: Faults, guarantee: str, kind: AnomalyKind | None = None
    ) -> Promise:
        """Say whether a guarantee is promised, and why.

        Args:
            configuration: The value of every dimension.
            faults: The fault kinds that may occur.
            guarantee: One of `guarantees`. If "transactions" is among them, it may also be an isolation level.
            kind: Asks only whether anomalies of this kind are ruled out; None asks about all.
        """
