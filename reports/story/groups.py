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
from splitbrain.harness.verdicts.result import Result
from splitbrain.harness.verdicts.verdict import Anomaly, Verdict
from splitbrain.reports.rows import find_rows
from splitbrain.reports.story.calls import ClientCall, read_call
from splitbrain.reports.story.kinds import find_kind, with_count
from splitbrain.reports.story.nodes import fault_at, role_at
from splitbrain.reports.story.structure import AnomalyGroup, GroupPart, NodeRow
from splitbrain.reports.summary import count_anomalies, list_findings

OPS_MAX: Final = 100
"""A verdict keeps no more anomalies than this."""
PARTS_MAX: Final = 20
DENSITY_BINS: Final = 100
CAUSES: Final = {"cut off": "was cut off", "replaced": "had been replaced"}
"""The conditions of a node that are named as a cause, with their wording."""
CHANGES_LOST: Final = ("lost-write", "lost-append", "lost-element", "lost")
"""Kinds whose first operation is decisive: the change that is gone, not the read that missed it."""


class _Circumstance(NamedTuple):
    """The state of a node when it answered.

    Attributes:
        condition: That of the fault on it, such as "cut off"; else "replaced", or "" if it was healthy.
        fault: The id of that fault.
        leads: Whether it acted as leader.
    """

    node: str
    condition: str = ""
    fault: str = ""
    leads: bool = False


def group_anomalies(
    result: Result, operations: Operations | None, nodes: Mapping[str, NodeRow], lost_writes: Sequence[int]
) -> list[AnomalyGroup]:
    """Return one group for each kind of anomaly in a result, the most serious first.

    Args:
        operations: None if the history cannot be read. The groups then have no parts.
        nodes: The rows of the nodes, by name.
        lost_writes: The invocation indices of all lost writes, of which the verdict keeps only OPS_MAX.
    """
    by_kind_and_checker: dict[str, dict[str, list[Anomaly]]] = {}
    verdicts: dict[str, Verdict] = {}
    for finding in list_findings(result):
        if finding.verdict.answer == "invalid":
            checker = finding.verdict.checker
            verdicts[checker] = finding.verdict
            by_checker = by_kind_and_checker.setdefault(finding.anomaly.name, {})
            by_checker.setdefault(checker, []).append(finding.anomaly)

    groups = []
    for name, by_checker in by_kind_and_checker.items():
        candidates = [_make_group(result, verdicts[checker], anomalies) for checker, anomalies in by_checker.items()]
        # If several checkers found this kind, take the one that found most. In a tie, avoid one that stops at the first
        # anomaly of each key.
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

    # Prefer the checker's own count. Its total of all anomalies will do only if they are all of this kind.
    is_only_kind = len(anomalies) == len(verdict.anomalies)
    if kind.counted in verdict.counts and (is_only_kind or kind.counted != "anomalies"):
        count = max(verdict.counts[kind.counted], len(anomalies))
        at_least = False
    else:
        count = len(anomalies)
        has_only_first_of_each_key = verdict.per_key and name in (*CHANGES_LOST, "stale-read")
        at_least = has_only_first_of_each_key or count_anomalies(verdict) != len(verdict.anomalies)
    if verdict.counts.get(kind.lower_bound):
        at_least = True

    most_general_guarantee = list(verdict.guarantees)[:1]
    group = AnomalyGroup(
        name=name,
        guarantee=guarantee,
        checker=verdict.checker,
        promises=tuple(dict.fromkeys([kind.breaks or guarantee, *most_general_guarantee])),
        keys=_list_distinct_keys(anomaly.key for anomaly in anomalies),
        ops=tuple(_find_decisive_index(anomaly) for anomaly in anomalies[:OPS_MAX] if anomaly.ops),
    )
    return with_count(group, kind, count, total=verdict.counts.get(kind.out_of, 0), at_least=at_least)


def _find_decisive_index(anomaly: Anomaly) -> int:
    if anomaly.name in CHANGES_LOST or anomaly.culprit is None:
        return anomaly.ops[0]
    return anomaly.culprit


def _list_distinct_keys(keys: Iterable[Any]) -> tuple[Any, ...]:
    by_token = {Interner.token(key): key for key in keys if key is not None}  # a key may be a list, which has no hash
    return tuple(by_token.values())


def with_parts(
    group: AnomalyGroup, operations: Operations, decisive: Sequence[int], nodes: Mapping[str, NodeRow], end_ns: int
) -> AnomalyGroup:
    """Return the group split by circumstance, with its common cause and its histogram over time.

    Args:
        decisive: The invocation indices of all known decisive operations.
        nodes: The rows of the nodes, by name.
        end_ns: The end of the run.
    """
    rows = {int(operations.invoke[row]): row for row in find_rows(operations, decisive)}
    by_circumstance: dict[_Circumstance, list[ClientCall]] = {}
    for index in decisive:
        if index in rows:
            call = read_call(operations, rows[index])
            by_circumstance.setdefault(_find_circumstance(call, nodes.get(call.node)), []).append(call)
    all_calls = [call for calls in by_circumstance.values() for call in calls]

    verb = "acknowledged" if group.name in CHANGES_LOST else "answered"
    parts = [_make_part(verb, circumstance, calls) for circumstance, calls in by_circumstance.items()]
    cause = ""
    if _is_known_in_full(group, len(all_calls)):
        opening = verb if len(all_calls) == 1 else f"all {verb}"
        cause = _describe_common_cause(opening, list(by_circumstance))
    return msgspec.structs.replace(
        group,
        parts=tuple(parts[:PARTS_MAX]),
        cause=cause,
        keys=_list_distinct_keys(call.key for call in all_calls) or group.keys,
        density=_count_by_time(all_calls, end_ns),
    )


def with_counterexample(
    group: AnomalyGroup, call: ClientCall, operations: Operations, nodes: Mapping[str, NodeRow], result: Result
) -> AnomalyGroup:
    """Add the story's decisive `call` to the group if it does not share the group's cause.

    A checker may name only one anomaly per key, and the story may tell another. Without this, the report would claim a
    cause for all anomalies that its own example contradicts.
    """
    if not group.cause or _find_circumstance(call, nodes.get(call.node)).condition in CAUSES:
        return group
    kind = find_kind(group.name, group.guarantee, result.verdicts)
    larger = with_count(group, kind, group.count + 1, at_least=True)
    larger = msgspec.structs.replace(larger, ops=(*group.ops, call.index))
    return with_parts(larger, operations, larger.ops, nodes, result.duration_ns)


def _is_known_in_full(group: AnomalyGroup, known_count: int) -> bool:
    """Whether enough of a group's anomalies are known in detail to name a cause for "all" of them."""
    if known_count != group.count:
        return False
    if group.name == "lost-write":
        return True  # even if there are "at least" so many, these are all that are known
    if group.name == "stale-read" and known_count < OPS_MAX:
        return True  # they are counted once per key, and the cause describes those; see `with_counterexample`
    return not group.at_least


def _count_by_time(calls: Iterable[ClientCall], end_ns: int) -> tuple[int, ...]:
    """Count the operations that began in each of DENSITY_BINS equal parts of the run; () without times."""
    counts = [0] * DENSITY_BINS
    for call in calls:
        if call.start_ns is not None and end_ns > 0:
            counts[min(DENSITY_BINS - 1, call.start_ns * DENSITY_BINS // end_ns)] += 1
    return tuple(counts) if any(counts) else ()


def _find_circumstance(call: ClientCall, row: NodeRow | None) -> _Circumstance:
    if row is None or call.stop_ns is None:
        return _Circumstance(node=call.node)
    role = role_at(row, call.stop_ns)
    state = None if role is None else role.state
    leads = state in ("leader", "replaced")
    fault = fault_at(row, call.stop_ns)
    if fault is not None:
        return _Circumstance(node=call.node, condition=fault.condition, fault=fault.fault, leads=leads)
    if state == "replaced":
        return _Circumstance(node=call.node, condition="replaced", leads=leads)
    return _Circumstance(node=call.node, leads=leads)


def _make_part(verb: str, circumstance: _Circumstance, calls: Sequence[ClientCall]) -> GroupPart:
    text = verb
    if circumstance.node:
        text += f" by {circumstance.node}"
    if circumstance.condition:
        text += f" {_describe_condition(circumstance.condition)}"
    starts_ns = [call.start_ns for call in calls if call.start_ns is not None]
    stops_ns = [call.stop_ns for call in calls if call.stop_ns is not None]
    return GroupPart(
        count=len(calls),
        text=text,
        fault=circumstance.fault,
        start_ns=min(starts_ns, default=None),
        stop_ns=max(stops_ns, default=None),
    )


def _describe_condition(condition: str) -> str:
    if condition == "replaced":
        return "after it had been replaced"
    if condition in ("cut off", "paused", "off"):
        return f"while it was {condition}"
    return f"during the fault {condition}"


def _describe_common_cause(opening: str, circumstances: Sequence[_Circumstance]) -> str:
    """Say what all circumstances have in common, after an `opening` such as "all answered"; "" if nothing."""
    conditions = {circumstance.condition for circumstance in circumstances}
    if not conditions or not conditions <= CAUSES.keys():
        return ""
    noun = "leader" if all(circumstance.leads for circumstance in circumstances) else "node"
    causes = " or ".join(CAUSES[condition] for condition in sorted(conditions))
    return f"{opening} by a {noun} that {causes}"
