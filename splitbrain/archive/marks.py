"""Findings that somebody marked as known: `known.toml`, which lies beside the plans, so that marks are reviewed.

[[known]]
configuration = "leader-follower / register on sim, replication async"
fault = "partition"
anomaly = "lost-write"
reason = "We accept this until 2.0."
link = "https://example.org/issues/17"
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.base.errors import StoreError, UsageError
from splitbrain.base.memory import read_bounded

KNOWN: Final = "known.toml"
EMPTY_LIST: Final = re.compile(r"^[ \t]*known *= *\[\s*\]", re.MULTILINE)


class KnownFinding(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """One finding that is known, why, and where to read more."""

    configuration: str
    fault: str
    anomaly: str
    reason: str
    link: str = ""

    @property
    def finding(self) -> tuple[str, str, str]:
        """What it marks."""
        return self.configuration, self.fault, self.anomaly


class _MarksFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    known: tuple[KnownFinding, ...] = ()


def find_marks(plan: Path | None) -> Path:
    """Return the file of marks beside a plan file, if there is one; else the one in the current directory."""
    if plan is not None and (plan.parent / KNOWN).exists():
        return plan.parent / KNOWN
    return Path(KNOWN)


def read_marks(path: Path) -> tuple[KnownFinding, ...]:
    """Read the marks of a file; there are none if it does not exist.

    Raises:
        UsageError: It is broken.
    """
    try:
        return msgspec.toml.decode(read_bounded(path), type=_MarksFile).known
    except FileNotFoundError:
        return ()
    except OSError as error:
        raise UsageError(f"{path}: cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise UsageError(f"{path}: this is not a list of known findings: {error}.") from error


def add_mark(path: Path, mark: KnownFinding) -> None:
    """Append a mark to the file. What somebody wrote there by hand stays as it is.

    Raises:
        UsageError: The finding is marked already, or the file has its marks in one list.
        StoreError: The file cannot be written.
    """
    marks = read_marks(path)
    if mark.finding in {known.finding for known in marks}:
        raise UsageError(f"{path}: this finding is marked as known already.")
    table = _format_table(mark)
    try:
        before = path.read_text(encoding="utf-8") if path.exists() else ""
        if not marks and EMPTY_LIST.search(before):  # TOML cannot add to such a list
            before = EMPTY_LIST.sub("", before)
            path.write_text(before, encoding="utf-8")
        addition = "\n" + table if before else table
        msgspec.toml.decode(before + addition)  # raises if the file would become invalid
        with path.open("a", encoding="utf-8") as file:
            file.write(addition)
    except msgspec.DecodeError as error:
        raise UsageError(f"{path}: nothing can be added to `known = […]`. Give each mark its own [[known]].") from error
    except OSError as error:
        raise StoreError(f"{path}: cannot be written: {error.strerror}.") from error


def _format_table(mark: KnownFinding) -> str:
    table = "[[known]]\n"
    for name, text in msgspec.structs.asdict(mark).items():
        if text:
            # A JSON string is a TOML string, too, except that TOML wants DEL escaped.
            quoted = msgspec.json.encode(text).decode().replace("\x7f", "\\u007f")
            table += f"{name} = {quoted}\n"
    return table
