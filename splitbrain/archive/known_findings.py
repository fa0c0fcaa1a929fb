"""Findings that were triaged as known. `known.toml` is stored next to the plans, so that changes get reviewed.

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
    """A triage entry: a known finding, with a reason and an optional link."""

    configuration: str
    fault: str
    anomaly: str
    reason: str
    link: str = ""

    @property
    def finding(self) -> tuple[str, str, str]:
        """The configuration, fault and anomaly that it matches."""
        return self.configuration, self.fault, self.anomaly


class _KnownFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    known: tuple[KnownFinding, ...] = ()


def find_known_file(plan: Path | None) -> Path:
    """Return the `known.toml` next to a plan file, if there is one; else the one in the current directory."""
    if plan is not None and (plan.parent / KNOWN).exists():
        return plan.parent / KNOWN
    return Path(KNOWN)


def read_known_findings(path: Path) -> tuple[KnownFinding, ...]:
    """Read the entries of a file; there are none if it does not exist.

    Raises:
        UsageError: It is malformed.
    """
    try:
        return msgspec.toml.decode(read_bounded(path), type=_KnownFile).known
    except FileNotFoundError:
        return ()
    except OSError as error:
        raise UsageError(f"{path}: cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise UsageError(f"{path}: this is not a list of known findings: {error}.") from error


def add_known_finding(path: Path, entry: KnownFinding) -> None:
    """Append an entry to the file, preserving hand-written content.

    Raises:
        UsageError: The finding is marked already, or the file has its entries in an inline array.
        StoreError: The file cannot be written.
    """
    known_findings = read_known_findings(path)
    if entry.finding in {known.finding for known in known_findings}:
        raise UsageError(f"{path}: this finding is marked as known already.")
    table = _format_table(entry)
    try:
        before = path.read_text(encoding="utf-8") if path.exists() else ""
        if not known_findings and EMPTY_LIST.search(before):  # TOML cannot add to such a list
            before = EMPTY_LIST.sub("", before)
            path.write_text(before, encoding="utf-8")
        addition = "\n" + table if before else table
        msgspec.toml.decode(before + addition)  # raises if the file would become invalid
        with path.open("a", encoding="utf-8") as file:
            file.write(addition)
    except msgspec.DecodeError as error:
        raise UsageError(
            f"{path}: nothing can be added to `known = […]`. Give each entry its own [[known]]."
        ) from error
    except OSError as error:
        raise StoreError(f"{path}: cannot be written: {error.strerror}.") from error


def _format_table(entry: KnownFinding) -> str:
    table = "[[known]]\n"
    for name, text in msgspec.structs.asdict(entry).items():
        if text:
            # A JSON string is a TOML string, too, except that TOML wants DEL escaped.
            quoted = msgspec.json.encode(text).decode().replace("\x7f", "\\u007f")
            table += f"{name} = {quoted}\n"
    return table
