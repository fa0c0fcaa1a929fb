"""Groups anomalies by type, then by the state of the node that responded.

    856 of 2,923 acknowledged writes are gone, all acknowledged by a leader that was partitioned or had been replaced
        239  acknowledged by n1 while it was partitioned
        ...

That is the node that served the anomaly's decisive operation, and its state is taken at the time of the response.
A state or a node is named only if it applies to every anomaly of the group.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.deadline import check_deadline
from splitbrain.history import Operations
from splitbrain.history.operations import Interner
from splitbrain.reports.counterexample.calls import ClientCall, read_call
from splitbrain.reports.counterexample.nodes import CONDITION_LABELS, fault_at, role_at
from splitbrain.reports.counterexample.structure import AnomalyGroup, GroupPart, NodeRow
from splitbrain.reports.rows import find_rows
from splitbrain.reports.text import TITLE_LIMIT, sanitize
from splitbrain.verdicts.anomalies import count_findings, describe_count_limit, list_anomalies
from splitbrain.verdicts.result import Finding, Result
from splitbrain.verdicts.verdict import NO_OPERATION, AnomalyKind

PARTS_MAX: Final = 20
DENSITY_BINS: Final = 100
CAUSES: Final = {"cut off": "was partitioned", "replaced": "had been replaced"}
"""The conditions of a node that a summary names, with their wording."""


class _NodeState(NamedTuple):
    """The state of a node when it responded.

    Attributes:
        condition: That of the fault on it, such as "cut off"; else "replaced", or "" if it was healthy.
        fault: The id of that fault.
        leads: Whether it acted as leader.
    """

    node: str
    condition: str = ""
    fault: str = ""
    leads: bool = False


def group_anomalies(result: Result, operations: Operations | None, nodes: Mapping[str, NodeRow]) -> list[AnomalyGroup]:
    """Return one group for each finding of a result, in the same order.

    Args:
        operations: None if the history cannot be read. The groups then have no parts.
    """
    groups = []
    for finding in result.findings or count_findings(result.verdicts):
        group = _make_group(finding, result)
        if operations is not None:
            group = with_parts(group, finding.kind, operations, nodes, result.duration_ns)
        groups.append(group)
    return groups


def _make_group(finding: Finding, result: Result) -> AnomalyGroup:
    """Collect the keys and operations of the anomalies that the finding's checker has stored."""
    kind = finding.kind
    listed = [
        numbered
        for numbered in list_anomalies(result)
        if numbered.anomaly.name == kind.name and numbered.verdict.checker == finding.checker
    ]
    anomalies = [numbered.anomaly for numbered in listed]
    indices = [anomaly.locate(kind.witness) for anomaly in anomalies]
    if listed:
        indices += listed[0].verdict.unlisted.get(kind.name, ())
    group = AnomalyGroup(
        name=kind.name,
        guarantee=anomalies[0].guarantee if anomalies else "",
        checker=finding.checker,
        guarantees=finding.guarantees,
        keys=_list_distinct_keys(anomaly.key for anomaly in anomalies),
        ops=tuple(index for index in indices if index != NO_OPERATION),
        limit=describe_count_limit(listed[0].verdict) if listed else "",
    )
    return with_count(group, kind, finding.count, total=finding.out_of, at_least=finding.at_least)


def _list_distinct_keys(keys: Iterable[Any]) -> tuple[Any, ...]:
    by_token = {Interner.token(key): key for key in keys if key is not None}  # a key may be a list, which has no hash
    return tuple(by_token.values())


def with_count(
    group: AnomalyGroup, kind: AnomalyKind, count: int, total: int = 0, *, at_least: bool = False
) -> AnomalyGroup:
    """Return the group with this number of anomalies, and with the matching wording.

    Args:
        total: Out of how many, as in "8 of 29 … are gone"; 0 if that is unknown.
        at_least: Whether the count is a lower bound.
    """
    return msgspec.structs.replace(
        group,
        name=kind.name,
        count=count,
        at_least=at_least,
        headline=sanitize(kind.choose_headline(count), TITLE_LIMIT),
        phrase=sanitize(kind.choose_phrase(count, total), TITLE_LIMIT),
        text=sanitize(kind.describe_count(count, total, at_least=at_least), TITLE_LIMIT),
    )


def with_parts(
    group: AnomalyGroup,
    kind: AnomalyKind,
    operations: Operations,
    nodes: Mapping[str, NodeRow],
    end_ns: int,
) -> AnomalyGroup:
    """Return the group split by node state, with its common cause and its histogram over time."""
    rows = {int(operations.invoke[row]): row for row in find_rows(operations, group.ops)}
    by_node_state: dict[_NodeState, list[ClientCall]] = {}
    for index in group.ops:
        check_deadline()
        if index in rows:
            call = read_call(operations, rows[index])
            by_node_state.setdefault(_find_node_state(call, nodes.get(call.node)), []).append(call)
    all_calls = [call for calls in by_node_state.values() for call in calls]

    verb = "acknowledged" if kind.witness == "lost change" else "served"
    parts = [_make_part(verb, node_state, calls) for node_state, calls in by_node_state.items()]
    cause = ""
    if len(all_calls) == group.count:  # the cause describes those that are counted; see `with_counterexample`
        opening = verb if len(all_calls) == 1 else f"all {verb}"
        cause = _describe_common_cause(opening, list(by_node_state))
        responders = {call.node for call in all_calls}
        if not cause and len(all_calls) > 1 and len(nodes) > 1 and len(responders) == 1 and all_calls[0].node:
            cause = f"{opening} by {all_calls[0].node}"
    return msgspec.structs.replace(
        group,
        parts=tuple(parts[:PARTS_MAX]),
        cause=cause,
        keys=_list_distinct_keys(call.key for call in all_calls) or group.keys,
        density=_count_by_time(all_calls, end_ns),
    )


def with_counterexample(
    group: AnomalyGroup, kind: AnomalyKind, call: ClientCall, operations: Operations, nodes: Mapping[str, NodeRow]
) -> AnomalyGroup:
    """Drop the group's cause if the counterexample's decisive `call` does not share it.

    A checker may name only one anomaly per key, and the counterexample may show another. Without this, the report would
    claim a cause for all anomalies that its own example contradicts.
    """
    if not group.cause:
        return group
    with_call = msgspec.structs.replace(group, ops=(*group.ops, call.index), count=group.count + 1)
    if with_parts(with_call, kind, operations, nodes, end_ns=0).cause.endswith(group.cause):  # it may add "all"
        return group
    return msgspec.structs.replace(group, cause="")


def _count_by_time(calls: Iterable[ClientCall], end_ns: int) -> tuple[int, ...]:
    """Count the operations that began in each of DENSITY_BINS equal parts of the run; () without times."""
    counts = [0] * DENSITY_BINS
    for call in calls:
        if call.start_ns is not None and end_ns > 0:
            counts[min(DENSITY_BINS - 1, call.start_ns * DENSITY_BINS // end_ns)] += 1
    return tuple(counts) if any(counts) else ()


def _find_node_state(call: ClientCall, row: NodeRow | None) -> _NodeState:
    if row is None or call.stop_ns is None:
        return _NodeState(node=call.node)
    role = role_at(row, call.stop_ns)
    state = None if role is None else role.state
    leads = state in ("leader", "replaced")
    fault = fault_at(row, call.stop_ns)
    if fault is not None:
        return _NodeState(node=call.node, condition=fault.condition, fault=fault.fault, leads=leads)
    if state == "replaced":
        return _NodeState(node=call.node, condition="replaced", leads=leads)
    return _NodeState(node=call.node, leads=leads)


def _make_part(verb: str, node_state: _NodeState, calls: Sequence[ClientCall]) -> GroupPart:
    text = verb
    if node_state.node:
        text += f" by {node_state.node}"
    if node_state.condition:
        text += f" {_describe_condition(node_state.condition)}"
    starts_ns = [call.start_ns for call in calls if call.start_ns is not None]
    stops_ns = [call.stop_ns for call in calls if call.stop_ns is not None]
    return GroupPart(
        count=len(calls),
        text=text,
        fault=node_state.fault,
        start_ns=min(starts_ns, default=None),
        stop_ns=max(stops_ns, default=None),
    )


def _describe_condition(condition: str) -> str:
    if condition == "replaced":
        return "after it had been replaced"
    if condition in CONDITION_LABELS:
        return f"while it was {CONDITION_LABELS[condition]}"
    return f"during the {condition} fault"


def _describe_common_cause(opening: str, circumstances: Sequence[_NodeState]) -> str:
    """Describe what all node states have in common, after an `opening` such as "all served"; "" if nothing."""
    conditions = {node_state.condition for node_state in circumstances}
    if not conditions or not conditions <= CAUSES.keys():
        return ""
    noun = "leader" if all(node_state.leads for node_state in circumstances) else "node"
    causes = " or ".join(CAUSES[condition] for condition in sorted(conditions))
    return f"{opening} by a {noun} that {causes}"
