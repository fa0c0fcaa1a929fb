"""Collects the data from which the HTML report's script draws the timeline.

Small things, such as faults and anomalies, become JSON. Operations, log lines and messages become packed columns
(`packing.py`). `assets/data.js` reads both.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.words import name_services
from splitbrain.history import History
from splitbrain.history.op import Op
from splitbrain.observations.faults import fault_windows
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.logs import UNTIMED, TimedLogLine
from splitbrain.reports.counterexample.services import find_services
from splitbrain.reports.counterexample.structure import LogLine
from splitbrain.reports.html.linearizations import find_linearizations, pack_linearizations
from splitbrain.reports.html.messages import NetworkMessage, pack_messages
from splitbrain.reports.html.operations import pack_operations
from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.rows import has_times
from splitbrain.reports.summary import format_fault_name
from splitbrain.reports.text import LABEL_LIMIT, NAME_LIMIT, NOTE_LIMIT, PARAGRAPH_LIMIT, sanitize
from splitbrain.verdicts.anomalies import NumberedAnomaly, list_anomalies
from splitbrain.verdicts.result import FaultEvidence, Result

ANOMALIES_MAX: Final = 100
"""How many anomalies get their sentence and all their operations. The others are marked by one operation."""
MARKED_OPS_MAX: Final = 200
"""How many operations of each anomaly are marked."""
_LOG_KINDS: Final = ("", "event", "error", "fault")
"""The position of a kind is its code in the column "log.kind"."""


class TimelineData(NamedTuple):
    """The script's input: `facts` to encode as JSON, and the packed `columns` as base64."""

    facts: dict[str, Any]
    columns: str


class MarkedAnomaly(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """An anomaly that a reader can step to on the timeline.

    Attributes:
        ops, decisive_op: Invocation indices, as in `Anomaly`.
        finding: Its `NumberedAnomaly.number`; None if the counterexample found it by itself.
    """

    name: str
    guarantee: str
    sentence: str
    ops: tuple[int, ...]
    decisive_op: int | None
    finding: int | None = None


class FurtherAnomalies(msgspec.Struct, frozen=True, kw_only=True):
    """The anomalies of one type beyond the examples. `ops` has one invocation index for each."""

    name: str
    guarantee: str
    sentence: str
    ops: tuple[int, ...]


def build_timeline_data(
    result: Result,
    counterexample: Counterexample,
    history: History,
    logs: Sequence[TimedLogLine],
    messages: Sequence[NetworkMessage],
    wall_ns: int | None,
) -> TimelineData:
    """Pack a run for the timeline. The last three arguments are as in `Content`."""
    numbered_anomalies = list_anomalies(result)
    anomalies = list_examples(counterexample, numbered_anomalies[:ANOMALIES_MAX])
    further = list_further_anomalies(counterexample, anomalies)
    faults = result.faults
    blobs = Blobs()
    marked = [index for anomaly in anomalies for index in anomaly.ops]
    marked += [index for kind in further for index in kind.ops]
    facts = pack_operations(blobs, history, marked)

    broken_keys = [numbered.anomaly.key for numbered in numbered_anomalies if numbered.verdict.answer == "invalid"]
    is_inconclusive = any(verdict.answer == "unknown" for verdict in result.verdicts)
    pack_linearizations(blobs, find_linearizations(history, broken_keys, is_inconclusive=is_inconclusive))

    services = find_services(counterexample)
    lines_by_fault = _list_fault_events(history, faults, services) if has_times(history.operations) else {}
    fault_lines = [line for lines in lines_by_fault.values() for line in lines]
    timed_lines = [line for line in logs if line.kind != UNTIMED]
    _pack_logs(blobs, sorted([*timed_lines, *fault_lines], key=lambda line: line.time_ns), services)
    pack_messages(blobs, messages)

    facts["columns"] = blobs.layout
    facts["nodes"] = msgspec.to_builtins(counterexample.nodes)
    facts["began_ms"] = None if wall_ns is None else wall_ns / 1e6
    facts["faults"] = [_describe_fault(fault, lines_by_fault.get(fault.fault, ()), services) for fault in faults]
    facts["anomalies"] = msgspec.to_builtins(anomalies)
    facts["further"] = msgspec.to_builtins(further)
    return TimelineData(facts=facts, columns=blobs.text)


def list_further_anomalies(counterexample: Counterexample, examples: Sequence[MarkedAnomaly]) -> list[FurtherAnomalies]:
    """Return the anomalous operations that are not the decisive operation of one of these examples."""
    decisive_ops = {(example.name, example.decisive_op) for example in examples}
    return [
        FurtherAnomalies(
            name=sanitize(group.name, NAME_LIMIT),
            guarantee=sanitize(group.guarantee, NAME_LIMIT),
            sentence=f"{group.headline}.",
            ops=tuple(index for index in group.ops if (group.name, index) not in decisive_ops),
        )
        for group in counterexample.groups
    ]


def list_examples(counterexample: Counterexample, numbered_anomalies: Sequence[NumberedAnomaly]) -> list[MarkedAnomaly]:
    """Return the anomalies that a reader steps through. The one of the counterexample comes first."""
    anomalies = [
        MarkedAnomaly(
            name=sanitize(numbered.anomaly.name, NAME_LIMIT),
            guarantee=sanitize(numbered.anomaly.guarantee, NAME_LIMIT),
            sentence=sanitize(numbered.anomaly.sentence, PARAGRAPH_LIMIT),
            ops=tuple(numbered.anomaly.ops[:MARKED_OPS_MAX]),
            decisive_op=numbered.anomaly.decisive_op,
            finding=numbered.number,
        )
        for numbered in numbered_anomalies
    ]
    counterexample_ops = tuple(operation.index for operation in counterexample.witness)
    if not counterexample_ops:
        return anomalies
    decisive = next(
        (operation.index for operation in counterexample.operations if operation.decisive), counterexample_ops[-1]
    )
    for anomaly in anomalies:
        if anomaly.decisive_op == decisive and set(counterexample_ops) <= set(anomaly.ops):
            anomalies.remove(anomaly)
            return [anomaly, *anomalies]
    # No checker reported the counterexample's example.
    example = MarkedAnomaly(
        name=sanitize(counterexample.groups[0].name, NAME_LIMIT),
        guarantee=sanitize(counterexample.groups[0].guarantee, NAME_LIMIT),
        sentence=counterexample.summary,
        ops=counterexample_ops,
        decisive_op=decisive,
    )
    return [example, *anomalies]


def _describe_fault(fault: FaultEvidence, lines: Sequence[TimedLogLine], services: Mapping[str, str]) -> dict[str, Any]:
    """Describe a fault for the script. Times are in microseconds, and "events" are indices in the history."""
    return {
        "id": sanitize(fault.fault, NAME_LIMIT),
        "kind": sanitize(fault.kind, LABEL_LIMIT),
        "family": fault.facts.find_family(),
        "name": name_services(format_fault_name(fault), services),
        "start": fault.start_ns / 1000,
        "stop": None if fault.stop_ns is None else fault.stop_ns / 1000,
        "proven": fault.proven,
        "events": [line.log.line for line in lines],
    }


def _list_fault_events(
    history: History, faults: Sequence[FaultEvidence], services: Mapping[str, str]
) -> dict[str, list[TimedLogLine]]:
    """Return the start and stop events of these faults as log lines, by fault id."""
    ids = {fault.fault for fault in faults}
    events = {op.index: op for op in history.fault_events}
    lines = {}
    for window in fault_windows(history.fault_events):
        if window.id in ids:
            indices = (window.certain_from, window.stop_index)
            lines[window.id] = [_make_log_line(events[index], services) for index in indices if index in events]
    return lines


def _make_log_line(op: Op, services: Mapping[str, str]) -> TimedLogLine:
    """Turn a fault event into a line such as "start-partition: n1 | n2 n3, the link is cut"."""
    value = op.value if isinstance(op.value, dict) else {}
    where = value.get("detail") or " ".join(map(str, value.get("nodes") or ()))
    evidence = value.get("evidence")
    if not isinstance(evidence, list):
        evidence = [evidence]
    details = ", ".join(str(part) for part in (where, *evidence, op.error) if part)
    details = name_services(details, services)
    log = LogLine(node="fault", file="", line=op.index, text=sanitize(f"{op.f}: {details}", NOTE_LIMIT))
    return TimedLogLine(time_ns=op.time or 0, log=log, kind="fault")


def _pack_logs(blobs: Blobs, logs: Sequence[TimedLogLine], services: Mapping[str, str]) -> None:
    files = list(dict.fromkeys((line.log.node, line.log.file) for line in logs))
    codes = {file: code for code, file in enumerate(files)}
    blobs.add("log.time", [line.time_ns // 1000 for line in logs], by_difference=True)
    blobs.add("log.file", [codes[line.log.node, line.log.file] for line in logs])
    blobs.add("log.line", [line.log.line for line in logs], by_difference=True)
    blobs.add("log.kind", [_LOG_KINDS.index(line.kind) for line in logs])
    blobs.add_texts("log.texts", [line.log.marked_text for line in logs])
    blobs.add_texts("log.nodes", [sanitize(name_services(node, services), NAME_LIMIT) for node, _ in files])
