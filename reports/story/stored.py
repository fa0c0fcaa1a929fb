"""Reads the history and the servers' logs of a run directory for its reports."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.history import History
from splitbrain.harness.history.reader import read_history
from splitbrain.harness.history.servers import FILE as SERVERS_FILE
from splitbrain.harness.history.servers import parse_servers
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.verdicts.anomalies import list_anomalies
from splitbrain.harness.verdicts.result import Result
from splitbrain.reports.story.build import StorySources
from splitbrain.reports.story.logs import (
    COMMON_EVENTS,
    LogEvent,
    Origin,
    TimedLogLine,
    find_seen_leaders,
    read_events,
    read_lines,
    read_origin,
)
from splitbrain.reports.story.shards import backdate_takeovers

EXPERIMENTS_FILE: Final = "tried.json"


class ExperimentResults(msgspec.Struct, frozen=True, kw_only=True):
    """What was learned about a finding by repeating its run. It is stored in EXPERIMENTS_FILE.

    Attributes:
        sentences: What the experiments showed.
        faults: The ids of the faults that were enough to repeat the failure; None if it was not repeated.
        instruments: Whether it repeats without the tracer or the library that ran in its servers, in words.
    """

    sentences: tuple[str, ...] = ()
    faults: tuple[str, ...] | None = None
    instruments: str = ""


class RunContents(NamedTuple):
    """What a run directory holds besides its verdict.

    Attributes:
        sources: The input of the story.
        history_error: Why there is no history; "" if there is one.
        logs_folder: Holds a folder of logs for each node.
        origin: The clock readings at the start of the history; None if they are unknown.
        skewed_nodes: The nodes whose clock was changed, so that their log timestamps cannot be trusted.
    """

    sources: StorySources
    history_error: str
    logs_folder: Path
    origin: Origin | None
    skewed_nodes: Collection[str]

    def read_log_lines(self, about_ns: int) -> list[TimedLogLine]:
        """Return the servers' log lines by time. If there are too many, keep those nearest to `about_ns`."""
        return read_lines(self.logs_folder, self.sources.events, self.origin, about_ns, self.skewed_nodes)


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
    # The simulation stamps logs with its global clock, which no fault changes.
    skewed_nodes = set[str]() if environment.is_simulated else _find_skewed_nodes(result)
    logs_folder = run.path / "nodes"
    events = read_events(logs_folder, patterns or COMMON_EVENTS, origin, _find_error_lines(result), skewed_nodes)

    history, history_error = _try_read_history(run.history_path)
    if history is not None:
        events = _with_seen_leaders(events, backdate_takeovers(find_seen_leaders(history.fault_events), history))

    experiments = read_experiments(run)
    instruments = experiments.instruments
    if not instruments and not environment.is_simulated and _was_traced(result):
        instruments = "The servers ran with strace. It was not repeated without."
    servers = parse_servers(run.read_optional(SERVERS_FILE))
    sources = StorySources(
        history=history,
        events=events,
        tried=(*experiments.sentences, instruments) if instruments else experiments.sentences,
        needed_faults=experiments.faults,
        slow_stops=() if servers is None else servers.find_overruns("stop"),
    )
    return RunContents(
        sources=sources, history_error=history_error, logs_folder=logs_folder, origin=origin, skewed_nodes=skewed_nodes
    )


def _with_seen_leaders(logged: list[LogEvent], seen: list[LogEvent]) -> list[LogEvent]:
    """Add the elections that the harness saw, unless the logs have them. A log does not say of which shard."""
    if any(event.shard for event in seen):
        logged = [event for event in logged if event.kind not in ("elected", "deposed", "following")]
    if any(event.kind == "elected" for event in logged):
        return logged
    return sorted([*logged, *seen], key=lambda event: event.time_ns)


def _find_skewed_nodes(result: Result) -> set[str]:
    return {node for fault in result.faults if fault.facts.effect == "shifts clocks" for node in fault.nodes}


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
        return msgspec.json.decode(run.read_optional(EXPERIMENTS_FILE), type=ExperimentResults)
    except msgspec.MsgspecError:
        return ExperimentResults()
