"""Reads the history and the servers' logs of a run directory for its reports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base.errors import SplitbrainError
from splitbrain.formats.reader import read_history
from splitbrain.history import History
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.observations.servers import read_servers
from splitbrain.reports.counterexample.logs import (
    COMMON_EVENTS,
    LogFile,
    Origin,
    TimedLogLine,
    find_seen_leaders,
    index_logs,
    read_events,
    read_lines,
    read_origin,
)
from splitbrain.reports.counterexample.shards import backdate_takeovers
from splitbrain.reports.counterexample.skew import NO_SKEW, NodeClocks, read_node_clocks
from splitbrain.reports.counterexample.sources import CounterexampleSources, LogEvent
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result

EXPERIMENTS_FILE: Final = "tried.json"


class ExperimentResults(msgspec.Struct, frozen=True, kw_only=True):
    """The results of rerunning a finding, stored in EXPERIMENTS_FILE.

    Attributes:
        recovery: How a hunt tried to confirm that the cluster does not recover.
        instruments: Whether it reproduces without the tracer or the library that ran in its servers, in words.
    """

    sentences: tuple[str, ...] = ()
    recovery: tuple[str, ...] = ()
    instruments: str = ""


class RunContents(NamedTuple):
    """The contents of a run directory, besides its verdict.

    Attributes:
        history_error: Why there is no history; "" if there is one.
        origin: The clock readings at the start of the history; None if they are unknown.
        clocks: Corrects the timestamps in the logs.
    """

    sources: CounterexampleSources
    history_error: str
    logs: list[LogFile]
    origin: Origin | None
    clocks: NodeClocks

    def read_log_lines(self, about_ns: int) -> list[TimedLogLine]:
        """Return the servers' log lines by time. If there are too many, keep those nearest to `about_ns`."""
        return read_lines(self.logs, self.sources.events, about_ns, self.clocks)


def read_run_contents(
    run: Run,
    result: Result,
    patterns: Mapping[str, str],
) -> RunContents:
    """Read a run directory, and leave out what cannot be read.

    Args:
        patterns: A regular expression for each kind of log event (see `logs.py`). If empty, COMMON_EVENTS are used.
    """
    environment = environment_traits(result.plan.get("on"))
    # The clocks of remote machines were never compared with ours.
    origin = None if environment.is_remote else read_origin(run.path / "log.jsonl")
    history, history_error = _try_read_history(run.history_path)
    clocks = NO_SKEW
    # The simulation stamps logs with its global clock, which no fault changes.
    if history is not None and origin is not None and not environment.is_simulated:
        clocks = read_node_clocks(history, origin.collected_ns)
    logs = index_logs(run.path / "nodes", origin)
    read_with = partial(read_events, logs, patterns or COMMON_EVENTS, _find_error_lines(result))
    events = read_with(clocks)
    seen = [] if history is None else backdate_takeovers(find_seen_leaders(history.fault_events), history)
    if any(event.is_time_ambiguous for event in events):  # the other events help to place these
        clocks = replace(clocks, true_stamps_ns=_find_initial_elections(read_with(NO_SKEW), seen))
        clocks = clocks.with_anchors(event.time_ns for event in events if not event.is_time_ambiguous)
        events = read_with(clocks)
    if history is not None:
        # A log does not say of which shard a node is the leader.
        if any(event.shard for event in seen) or not (patterns or _confirms_failovers(events, seen)):
            events = [event for event in events if event.kind not in ("elected", "deposed", "following")]
        events = _with_seen_leaders(events, seen)

    experiments = read_experiments(run)
    instruments = experiments.instruments
    if not instruments and not environment.is_simulated and _was_traced(result):
        instruments = "The servers ran under strace. No run without it was tried."
    servers = None if history is None else read_servers(history.fault_events)
    sources = CounterexampleSources(
        history=history,
        events=events,
        tried=tuple(filter(None, (*experiments.recovery, *experiments.sentences, instruments))),
        slow_stops=() if servers is None else servers.find_overruns("stop"),
        exits=() if servers is None else servers.exits or (),
    )
    return RunContents(sources=sources, history_error=history_error, logs=logs, origin=origin, clocks=clocks)


def _find_initial_elections(uncorrected: list[LogEvent], seen: list[LogEvent]) -> dict[str, int]:
    """Return the timestamp of the first election of each initial leader. No clock was skewed yet."""
    leaders = {event.node for event in seen if event.time_ns < 0}
    stamps_ns: dict[str, int] = {}
    for event in sorted(uncorrected, key=lambda event: event.log.line if event.log else 0):
        if event.kind == "elected" and event.node in leaders and event.time_ns < 0:
            stamps_ns.setdefault(event.node, event.time_ns)
    return stamps_ns


def _confirms_failovers(logged: list[LogEvent], seen: list[LogEvent]) -> bool:
    """Whether the logs show both sides of each failover that the system reported.

    COMMON_EVENTS may match only some of a system's messages. A missed demotion would be drawn as a split brain.
    """
    changes = {(event.kind, event.node) for event in logged}
    leaders = [event.node for event in seen if not event.is_inferred]
    return all({("deposed", old), ("elected", new)} <= changes for old, new in pairwise(leaders))


def _with_seen_leaders(logged: list[LogEvent], seen: list[LogEvent]) -> list[LogEvent]:
    """Add the elections that the harness saw, unless the logs have them."""
    elections = [event for event in logged if event.kind == "elected"]
    if elections:
        # A log has no election for a node that is configured as the first leader, such as PostgreSQL's primary.
        seen = [
            event for event in seen if event.time_ns < 0 <= elections[0].time_ns and event.node != elections[0].node
        ]
    return sorted([*logged, *seen], key=lambda event: event.time_ns)


def _find_error_lines(result: Result) -> set[tuple[str, int]]:
    """Return the (file, line number) of each log line that a checker reports as an anomaly."""
    lines = set()
    for numbered in list_anomalies(result):
        if numbered.anomaly.rule == "log-pattern":
            certificate = numbered.anomaly.certificate
            lines.add((str(certificate.get("file")), int(certificate.get("line", 0))))
    return lines


def _try_read_history(path: Path) -> tuple[History | None, str]:
    """Return the history and "", or None and the reason why it cannot be read."""
    try:
        return read_history(path), ""
    except SplitbrainError as error:
        reason = str(error) if path.exists() else "The run recorded no history."
        return None, reason


def _was_traced(result: Result) -> bool:
    return bool(result.plan.get("watch_files")) or any(fault.crash_point for fault in result.faults)


def read_experiments(run: Run) -> ExperimentResults:
    """Read what repetitions of a run showed; nothing if the file is missing or damaged."""
    try:
        return run.decode(EXPERIMENTS_FILE, ExperimentResults)
    except SplitbrainError:
        return ExperimentResults()
