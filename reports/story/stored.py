"""Reads the history and the servers' logs of a run directory for its reports."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.history import History
from splitbrain.harness.history.reader import read_history
from splitbrain.harness.history.result import Result
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.interfaces.matrix.promise import Promises
from splitbrain.harness.plan import Setting
from splitbrain.reports.story.build import StorySources
from splitbrain.reports.story.logs import (
    COMMON_EVENTS,
    Origin,
    TimedLogLine,
    find_seen_leaders,
    read_events,
    read_lines,
    read_origin,
)
from splitbrain.reports.summary import list_findings

NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})

TRIED: Final = "tried.json"


class Tried(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the file TRIED, which the reduction of a finding leaves.

    Attributes:
        sentences, faults: as `StorySources.tried` and `StorySources.needed_faults`.
    """

    sentences: tuple[str, ...] = ()
    faults: tuple[str, ...] | None = None


class Stored(NamedTuple):
    """What a run directory holds besides its verdict.

    Attributes:
        known: the input of the story.
        trouble: why there is no history; "" if there is one.
        nodes: the folder with the servers' logs.
        origin: the clocks at the start of the history; None if unknown.
        wrong: nodes whose clock was changed, so that their log timestamps cannot be trusted.
    """

    known: StorySources
    trouble: str
    nodes: Path
    origin: Origin | None
    wrong: Collection[str]

    def lines(self, about_ns: int) -> list[TimedLogLine]:
        """Return the servers' log lines by time. If there are too many, keep those nearest to `about_ns`."""
        return read_lines(self.nodes, self.known.events, self.origin, about_ns, self.wrong)


def read_stored(
    run: Run,
    result: Result,
    patterns: Mapping[str, str] = NOTHING,
    promises: Promises | None = None,
    options: Mapping[str, Setting] = NOTHING,
    fault_summaries: Mapping[str, str] = NOTHING,
) -> Stored:
    """Read a run directory. What cannot be read is left out.

    Args:
        run: The run directory.
        result: The verdicts of all checkers.
        patterns: Which lines of the nodes' logs are events, by event (`reports/story/logs.py`).
        promises: The system's promises; None when it makes none.
        options: The system's options, under its own names.
        fault_summaries: As in `StorySources`.
    """
    errors = {
        (str(anomaly.certificate.get("file")), int(anomaly.certificate.get("line", 0)))
        for anomaly in (finding.anomaly for finding in list_findings(result))
        if anomaly.rule == "log-pattern"
    }
    # The simulation stamps logs with its global clock. Elsewhere, a clock fault falsifies the timestamps, and the
    # clocks of remote machines were never compared with ours.
    environment = environment_traits(result.plan.get("on"))
    nodes = run.path / "nodes"
    wrong = {
        node
        for fault in result.faults
        if fault.kind.startswith("clock") and not environment.is_simulated
        for node in fault.nodes
    }
    origin = None if environment.is_remote else read_origin(run.path / "log.jsonl")
    events = read_events(nodes, patterns or COMMON_EVENTS, origin, errors, wrong)
    history, trouble = _try_read_history(run.history_path)
    if history is not None and not any(event.kind == "elected" for event in events):
        events = sorted([*events, *find_seen_leaders(history.fault_events)], key=lambda event: event.time_ns)
    known = StorySources(history, events, promises, options, _read_lost_writes(run, result), fault_summaries)
    with suppress(msgspec.MsgspecError):
        tried = msgspec.json.decode(run.read_optional(TRIED), type=Tried)
        known = replace(known, tried=tried.sentences, needed_faults=tried.faults)
    return Stored(known, trouble, nodes, origin, wrong)


def _try_read_history(path: Path) -> tuple[History | None, str]:
    """The history, or why it cannot be read."""
    try:
        return read_history(path), ""
    except SplitbrainError as error:
        return None, str(error) if path.exists() else "The run recorded no history."


class _Certificate(msgspec.Struct):
    """The one field of the durability certificate that reports need."""

    lost: list[int] = []


def _read_lost_writes(run: Run, result: Result) -> list[int]:
    """Return the invocation indices of all lost writes. The verdict lists only a hundred."""
    for verdict in result.verdicts:
        if verdict.guarantees.get("durability") == "invalid":
            with suppress(msgspec.MsgspecError, SplitbrainError):
                content = run.read_optional(f"certificates/{verdict.checker}.json")
                return msgspec.json.decode(content, type=_Certificate).lost
    return []
