"""Findings that somebody marked as known: `known.toml`, which lies beside the plans, so that marks are reviewed.

[[known]]
configuration = "leader-follower / register on sim, replication async"
fault = "partition"
anomaly = "lost-write"
reason = "We accept this until 2.0."
link = "https://example.org/issues/17"
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from splitbrain.harness.base.errors import StoreError, UsageError

KNOWN: Final = "known.toml"


class Mark(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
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


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    known: tuple[Mark, ...] = ()


def find_marks(plan: Path | None) -> Path:
    """The file of marks beside a plan file, if there is one; else that of the current folder."""
    return plan.parent / KNOWN if plan and (plan.parent / KNOWN).exists() else Path(KNOWN)


def read_marks(path: Path) -> tuple[Mark, ...]:
    """The marks of a file; none if it does not exist.

    Raises:
        UsageError: It is broken.
    """
    try:
        return msgspec.toml.decode(path.read_bytes(), type=_File).known
    except FileNotFoundError:
        return ()
    except OSError as error:
        raise UsageError(f"{path}: cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise UsageError(f"{path}: this is not a list of known findings: {error}.") from error


def add_mark(path: Path, mark: Mark) -> None:
    """Append a mark to the file. What somebody wrote there by hand stays as it is.

    Raises:
        UsageError: The finding is marked already.
        StoreError: The file cannot be written.
    """
    if mark.finding in {known.finding for known in read_marks(path)}:
        raise UsageError(f"{path}: this finding is marked as known already.")
    fields = [(name, getattr(mark, name)) for name in Mark.__struct_fields__ if getattr(mark, name)]
    # A JSON string is a TOML string, too, except that TOML wants DEL escaped.
    lines = [f"{name} = {msgspec.json.encode(text).decode()}".replace("\x7f", "\\u007f") for name, text in fields]
    try:
        before = path.read_text(encoding="utf-8") if path.exists() else ""
        with path.open("a", encoding="utf-8") as file:
            file.write("\n".join([*([""] if before else []), "[[known]]", *lines, ""]))
    except OSError as error:
        raise StoreError(f"{path}: cannot be written: {error.strerror}.") from error
