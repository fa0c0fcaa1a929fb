"""Reads the metadata of a Jepsen or Maelstrom run directory.

    jepsen.log      begins with the command line and the options of the test: the workload, and the isolation level
    results.edn     the verdict, and figures whose names show which checker gave it

Either may be missing, truncated or full of printed objects. That yields less metadata, but is never an error.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.formats.files import open_history
from splitbrain.formats.foreign.edn import EdnError, read_edn
from splitbrain.verdicts.hierarchy import NEXT_WEAKER, level_of

LOG: Final = "jepsen.log"
RESULTS: Final = "results.edn"
_PARSED_BYTES: Final = 1 << 20
"""Larger results are only searched for the verdict."""
_READ_BYTES: Final = 64 << 20
_OPTIONS_BYTES: Final = 4 << 20
_ELLE_OPTIONS: Final = ("expected-consistency-model", "consistency-models")
_LEVEL_OPTIONS: Final = (*_ELLE_OPTIONS, "consistency-model", "isolation")
"""The options by which tests name a level. `isolation` is the level requested from the database, so it comes last."""
_WORKLOADS: Final = {
    "broadcast": "eventual-set",
    "g-set": "eventual-set",
    "g-counter": "eventual-counter",
    "pn-counter": "eventual-counter",
}
_FIGURES: Final = {
    r":acceptable\s": ("eventual-counter",),  # Maelstrom's counters
    r":stable-count\s": ("set-final",),  # set-full, which lets reads lag by default
    r":recovered(?:-count)?\s": ("set-final", "total-queue"),
    r":final-queue\s+\S*UnorderedQueue": ("total-queue",),
    r":reads\s+\[\[": ("counter-bounds",),
}
"""Patterns in `results.edn` that show which checker ran, each with the models that fit that checker."""
_REGISTER: Final = re.compile(r":model\s+(?:#knossos\.model\.(?:CAS)?Register)?\{:value\s+(nil|-?[0-9]{1,18})\}")
"""How the model of Knossos is printed: in the log before its first step, and in the results after its last."""
_VERDICTS: Final = {"true": "valid", "false": "invalid"}


@dataclass(frozen=True)
class Directory:
    """The settings and the verdict of a run.

    Attributes:
        levels: The isolation levels that the test requested.
        models: The models that fit its workload or its checker.
        verdict: "valid", "invalid" or "unknown"; "" if the directory has none.
        failed_parts: The names of the checkers in `results.edn` whose result is not "valid".
        reads_uncommitted: Whether the consumers of Kafka were configured to read uncommitted messages.
        initial: The value at which registers start, None if they start empty; UNSET if the directory does not show it.
        shows_registers: Whether `results.edn` has the state of a register.
    """

    levels: tuple[str, ...] = ()
    models: tuple[str, ...] = ()
    verdict: str = ""
    failed_parts: tuple[str, ...] = ()
    reads_uncommitted: bool = False
    initial: Any = msgspec.UNSET
    shows_registers: bool = False

    def choose_levels(self) -> list[str]:
        """Choose the levels to check: those that were requested, that we know, and that no other of them implies.

        A level that no checker decides is replaced by the next weaker one.
        """
        names_by_level = {}
        for asked_name in self.levels:
            name = NEXT_WEAKER.get(asked_name, asked_name)
            level = level_of(name)
            if level is not None:
                names_by_level[level] = name
        strongest = []
        for level, name in names_by_level.items():
            if not any(other.implies(level) for other in names_by_level if other != level):
                strongest.append(name)
        return sorted(strongest)


def read_directory(path: Path) -> Directory:
    """Read the log and the results of a run directory."""
    options = _read_start(path / LOG, _OPTIONS_BYTES)
    results = _read_start(path / RESULTS, _READ_BYTES)
    models = [_WORKLOADS[name] for name in _find_option(options, "workload") if name in _WORKLOADS]
    if _needs_every_read(results):
        models.append("set-full")
    for pattern, fitting in _FIGURES.items():
        if re.search(pattern, results):
            models += fitting
    verdict, failed_parts = _find_verdict(results)
    return Directory(
        levels=_find_levels(options),
        models=tuple(models),
        verdict=verdict,
        failed_parts=failed_parts,
        reads_uncommitted=_find_option(options, "isolation-level") == ("read_uncommitted",),
        initial=_find_initial(options, results),
        shows_registers=_REGISTER.search(results) is not None,
    )


def _needs_every_read(results: str) -> bool:
    """Whether set-full failed for something that the last read alone may not show.

    An element is also lost if only an earlier read proves that it was there. Stale reads fail with `:linearizable?`.
    """
    maps = [_parse_results(results)]
    while maps:
        part = maps.pop()
        if part.get("valid?") is False and "stable-count" in part:
            failed_for_stale_reads = part.get("stale-count") and not part.get("duplicated-count")
            return bool(part.get("lost-count") or failed_for_stale_reads)
        maps += [value for value in part.values() if isinstance(value, dict)]
    return False


def _read_start(path: Path, size: int) -> str:
    if not path.is_file():
        return ""
    try:
        with open_history(path) as file:
            return file.read(size).decode(errors="replace")
    except OSError:
        return ""


def _find_levels(log: str) -> tuple[str, ...]:
    for option in _LEVEL_OPTIONS:
        names = _find_option(log, option)
        # Tests use the other two options for other things too, such as a database's own modes.
        is_about_elle = option in _ELLE_OPTIONS
        if option == "isolation" and names == ("repeatable-read",):
            return (
                "snapshot-isolation",
            )  # what PostgreSQL and others mean by it; Adya's level would give false positives
        if names and (is_about_elle or level_of(names) is not None):
            return names
    return ()


def _find_option(log: str, name: str) -> tuple[str, ...]:
    """Find the words of an option in the printed test, or else in the command line."""
    # As in `:workload :bank`, `:workload "bank"` or `:consistency-models [:serializable :strict-serializable]`.
    printed = re.search(rf"(?<![\w-]):{name}\s+([:\"][\w+.-]+|(?:[\[(]|#\{{)[^\])}}]*)", log)
    if printed:
        words = []
        for item in re.findall(r"[:\"]([\w+.,-]+)", printed[1]):
            words += item.split(",")
        return tuple(word for word in words if word)
    flags = f"--{name}|-w" if name == "workload" else f"--{name}"
    typed = re.findall(rf" (?:{flags})[ =]['\"]?([\w+.,-]+)", log)
    if not typed:
        return ()
    return tuple(typed[-1].split(","))  # of a repeated flag, the last one counts


def _find_initial(log: str, results: str) -> Any:
    """Find `Directory.initial`. The log ends with the results, so only its beginning counts."""
    before_operations, _, _ = log.partition(":invoke")
    printed = _REGISTER.search(before_operations)
    if printed:
        return None if printed[1] == "nil" else int(printed[1])
    if "nil" in _REGISTER.findall(results) or "maelstrom." in before_operations:
        return None
    return msgspec.UNSET


def _find_verdict(results: str) -> tuple[str, tuple[str, ...]]:
    """Find the verdict in the text of `results.edn`, and the checkers that did not return "valid"."""
    fields = _parse_results(results)
    if "valid?" in fields:
        parts = {name: part for name, part in fields.items() if isinstance(part, dict)}
        failed = tuple(name for name, part in parts.items() if part.get("valid?", True) is not True)
        return _VERDICTS.get(str(fields["valid?"]).lower(), "unknown"), failed
    # Jepsen indents the keys of the outermost map by one column.
    outermost = re.search(r"^[{ ]:valid\?\s+:?(\w+)", results, re.MULTILINE)
    if outermost is None:
        return "", ()
    return _VERDICTS.get(outermost[1], "unknown"), ()


def _parse_results(results: str) -> dict[str, Any]:
    if len(results) > _PARSED_BYTES:
        return {}
    try:
        values = read_edn(results).values
    except EdnError:
        return {}
    return values[0] if values and isinstance(values[0], dict) else {}
