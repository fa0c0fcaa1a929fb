"""Groups anomalies by what a reader would do about them: by kind, then by circumstance.

    856 of 2,923 acknowledged writes are gone, all acknowledged by a leader that was cut off or had been replaced
        239  acknowledged by n1 while it was cut off
        ...

An anomaly's circumstance is the condition of the node that answered its decisive operation, at the time of the answer.
A cause is named only if it applies to every anomaly of the group.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.harness.history import Operations
from splitbrain.harness.history.operations import Interner
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import Anomaly, Verdict
from splitbrain.reports.rows import find_rows
from splitbrain.reports.story.calls import ClientCall, read_call
from splitbrain.reports.story.kinds import find_kind, with_count
from splitbrain.reports.story.nodes import role_at, trouble_at
from splitbrain.reports.story.structure import AnomalyGroup, GroupPart, NodeRow
from splitbrain.reports.summary import count_anomalies, list_findings

OPS_MAX: Final = 100
PARTS_MAX: Final = 20
CELLS: Final = 100
CAUSES: Final = {"cut off": "was cut off", "replaced": "had been replaced"}
"""The conditions of a node that are named as a cause, with their wording."""
CHANGES_LOST: Final = ("lost-write", "lost-append", "lost-element", "lost")
"""Kinds whose first operation is decisive: the change that is gone, not the read that missed it."""


class _Circumstance(NamedTuple):
    """A node's condition when it answered: "cut off", "replaced", ... or "" if it was healthy."""

    node: str
    condition: str
    fault: str
    leads: bool


def group_anomalies(
    result: Result, operations: Operations | None, nodes: Mapping[str, NodeRow], lost_writes: Sequence[int]
) -> list[AnomalyGroup]:
    """All anomalies of a result in groups, the most serious first.

    Args:
        result: The verdicts of all checkers.
        operations: The client operations; None when the history cannot be read.
        nodes: The rows of the nodes by name.
        lost_writes: The invocations of all lost writes, of which the verdict keeps a hundred.
    """
    kinds: dict[str, dict[str, list[Anomaly]]] = {}
    verdicts: dict[str, Verdict] = {}
    for finding in list_findings(result):
        if finding.verdict.answer == "invalid":
            verdicts[finding.verdict.checker] = finding.verdict
            kinds.setdefault(finding.anomaly.name, {}).setdefault(finding.verdict.checker, []).append(finding.anomaly)
    groups = []
    for name, checkers in kinds.items():
        candidates = [_make_group(result, verdicts[checker], anomalies) for checker, anomalies in checkers.items()]
        # Two checkers found the same. One that stops at the first anomaly of each key knows less.
        group = max(candidates, key=lambda group: (group.count, not verdicts[group.checker].per_key))
        if operations is not None:
            decisive = lost_writes if name == "lost-write" and lost_writes else group.ops
            group = with_parts(group, operations, decisive, nodes, result.duration_ns)
        groups.append(group)
    return sorted(groups, key=lambda group: -find_kind(group.name, verdicts=result.verdicts).severity)


def _make_group(result: Result, verdict: Verdict, anomalies: Sequence[Anomaly]) -> AnomalyGroup:
    """Group the anomalies of one kind that one verdict of the result holds."""
    name = anomalies[0].name
    guarantee = anomalies[0].guarantee
    kind = find_kind(name, guarantee, [verdict, *result.verdicts])
    total = count_anomalies(verdict)
    everything_stored = total == len(verdict.anomalies)
    alone = len(anomalies) == len(verdict.anomalies)
    counted = kind.counted in verdict.counts and (alone or kind.counted != "anomalies")
    count = verdict.counts[kind.counted] if counted else len(anomalies)
    first_of_each_key = verdict.per_key and name in (*CHANGES_LOST, "stale-read")
    at_least = not counted and (first_of_each_key or not everything_stored)
    at_least = at_least or bool(verdict.counts.get(kind.lower_bound))
    most_general = list(verdict.guarantees)[:1]
    group = AnomalyGroup(
        name=name,
        guarantee=guarantee,
        checker=verdict.checker,
        promises=tuple(dict.fromkeys([kind.breaks or guarantee, *most_general])),
        keys=tuple(_distinct(anomaly.key for anomaly in anomalies if anomaly.key is not None)),
        ops=tuple(_decisive_index(anomaly) for anomaly in anomalies[:OPS_MAX] if anomaly.ops),
    )
    return with_count(group, kind, max(count, len(anomalies)), verdict.counts.get(kind.out_of, 0), at_least=at_least)


def _decisive_index(anomaly: Anomaly) -> int:
    return anomaly.ops[0] if anomaly.name in CHANGES_LOST or anomaly.culprit is None else anomaly.culprit


def _distinct(values: Iterable[Any]) -> list[Any]:
    return list({Interner.token(value): value for value in values}.values())


def with_parts(
    group: AnomalyGroup, operations: Operations, decisive: Sequence[int], nodes: Mapping[str, NodeRow], end_ns: int
) -> AnomalyGroup:
    """Return the group, split by circumstance and with its histogram over time.

    Args:
        group: The anomalies of one kind.
        operations: All client operations of the history.
        decisive: The invocation indices of all known decisive operations.
        nodes: The rows of the nodes, by name.
        end_ns: The end of the run.
    """
    parts: dict[_Circumstance, list[ClientCall]] = {}
    rows = {int(operations.invoke[row]): row for row in find_rows(operations, decisive)}
    for index in decisive:
        if index not in rows:
            continue
        call = read_call(operations, rows[index])
        parts.setdefault(_find_circumstance(call, nodes.get(call.node)), []).append(call)
    verb = "acknowledged" if group.name in CHANGES_LOST else "answered"
    described = tuple(_make_part(verb, circumstance, calls) for circumstance, calls in parts.items())
    known = sum(part.count for part in described)
    every = verb if known == 1 else f"all {verb}"
    # Stale reads are counted once per key. Their cause describes those that were counted; see `with_counterexample`.
    # Lost writes that are "at least" so many are all that are known, and the cause describes them too.
    is_whole = not group.at_least or group.name == "lost-write" or (group.name == "stale-read" and known < OPS_MAX)
    has_cause = known == group.count and is_whole
    cause = _find_common_cause(every, list(parts)) if has_cause else ""
    density = [0] * CELLS
    for call in (call for calls in parts.values() for call in calls):
        if call.start_ns is not None and end_ns > 0:
            density[min(CELLS - 1, call.start_ns * CELLS // end_ns)] += 1
    keys = tuple(_distinct(call.key for calls in parts.values() for call in calls if call.key is not None))
    return msgspec.structs.replace(
        group,
        parts=described[:PARTS_MAX],
        cause=cause,
        keys=keys or group.keys,
        density=tuple(density) if any(density) else (),
    )


def with_counterexample(
    group: AnomalyGroup, call: ClientCall, operations: Operations, nodes: Mapping[str, NodeRow], result: Result
) -> AnomalyGroup:
    """Add the story's decisive `call` to the `group` if it does not share the group's cause.

    A checker may name only one anomaly per key, and the story may tell another. `operations` and `nodes` are
    as for `with_parts`.
    """
    if not group.cause or _find_circumstance(call, nodes.get(call.node)).condition in CAUSES:
        return group
    kind = find_kind(group.name, group.guarantee, result.verdicts)
    larger = with_count(group, kind, group.count + 1, at_least=True)
    larger = msgspec.structs.replace(larger, ops=(*group.ops, call.index))
    return with_parts(larger, operations, larger.ops, nodes, result.duration_ns)


def _find_circumstance(call: ClientCall, row: NodeRow | None) -> _Circumstance:
    if row is None or call.stop_ns is None:
        return _Circumstance(call.node, "", "", leads=False)
    role = role_at(row, call.stop_ns)
    trouble = trouble_at(row, call.stop_ns)
    leads = role is not None and role.state in ("leader", "replaced")
    if trouble is not None:
        return _Circumstance(call.node, trouble.condition, trouble.fault, leads)
    return _Circumstance(call.node, "replaced" if role is not None and role.state == "replaced" else "", "", leads)


def _make_part(verb: str, circumstance: _Circumstance, calls: Sequence[ClientCall]) -> GroupPart:
    node, condition, fault, _ = circumstance
    by = f"{verb} by {node}" if node else verb
    text = {"": by, "replaced": f"{by} after it had been replaced"}.get(condition)
    starts = [call.start_ns for call in calls if call.start_ns is not None]
    stops = [call.stop_ns for call in calls if call.stop_ns is not None]
    return GroupPart(
        len(calls),
        text or f"{by} {_describe_condition(condition)}",
        fault,
        min(starts, default=None),
        max(stops, default=None),
    )


def _describe_condition(condition: str) -> str:
    """Return a phrase such as "while it was cut off" or "during the fault latency"."""
    return f"while it was {condition}" if condition in ("cut off", "paused", "off") else f"during the fault {condition}"


def _find_common_cause(every: str, circumstances: Sequence[_Circumstance]) -> str:
    """Describe what all circumstances have in common; "" if nothing."""
    conditions = {circumstance.condition for circumstance in circumstances}
    if not conditions or not conditions <= CAUSES.keys():
        return ""
    node = "leader" if all(circumstance.leads for circumstance in circumstances) else "node"
    return f"{every} by a {node} that {' or '.join(CAUSES[condition] for condition in sorted(conditions))}"
