"""Builds the story of a run or a history."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import msgspec

from splitbrain.harness.history import History
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.upgrades import find_upgrades
from splitbrain.harness.history.verdict import AnomalyKind, Verdict
from splitbrain.harness.interfaces.matrix.promise import Promises
from splitbrain.harness.plan import Setting
from splitbrain.reports.levels import TRANSACTIONS
from splitbrain.reports.story.calls import ClientCall, label_call
from splitbrain.reports.story.examples import AnomalyExample, choose_example, find_missed_writes
from splitbrain.reports.story.faults import backdate_fault_ends, find_injections_ns
from splitbrain.reports.story.gets import explain_gets
from splitbrain.reports.story.groups import group_anomalies, with_counterexample, with_parts
from splitbrain.reports.story.kinds import LOCK_ORDER, LOST_APPEND, MISSED_APPEND, find_kind, with_count
from splitbrain.reports.story.links import build_links, describe_cycle, name_transactions
from splitbrain.reports.story.lists import find_missing_appends
from splitbrain.reports.story.locks import find_double_holders
from splitbrain.reports.story.logs import LogEvent
from splitbrain.reports.story.losses import narrow_loss
from splitbrain.reports.story.moments import Narrator, find_deleted_changes
from splitbrain.reports.story.nodes import build_node_rows, with_fault_starts
from splitbrain.reports.story.observers import add_observers
from splitbrain.reports.story.recoveries import find_slow_recoveries
from splitbrain.reports.story.relations import Relations, find_deletion
from splitbrain.reports.story.structure import (
    AnomalyGroup,
    CycleLink,
    Moment,
    NodeRow,
    PassedCheck,
    Story,
    StoryOperation,
    Why,
)
from splitbrain.reports.story.why import explain_anomaly
from splitbrain.reports.strength import list_untested
from splitbrain.reports.summary import list_findings, summarize_verdict
from splitbrain.reports.text import format_number, sanitize

_WITHOUT_FINDING: Final = {
    "valid": "Nothing found",
    "inconclusive": "The checkers could not decide",
    "untested": "This run proves nothing",
    "infrastructure": "The run failed",
    "harness": "splitbrain itself failed",
}


@dataclass(frozen=True)
class StorySources:
    """The input of a story besides the result. Every field is optional.

    Attributes:
        history: None when it cannot be read.
        events: the events in the nodes' logs, by time.
        promises, options: the promises of the system under test, and the options that they depend on.
        lost_writes: the invocations of all lost writes, where the checker's certificate lists them.
        fault_summaries: what the system's own faults do, by kind.
        tried: what experiments showed, as sentences.
        needed_faults: the ids of the faults with which the failure was repeated; None if it was not.
    """

    history: History | None = None
    events: Sequence[LogEvent] = ()
    promises: Promises | None = None
    options: Mapping[str, Setting] = field(default_factory=dict)
    lost_writes: Sequence[int] = ()
    fault_summaries: Mapping[str, str] = field(default_factory=dict)
    tried: Sequence[str] = ()
    needed_faults: Sequence[str] | None = None


def build_story(result: Result, known: StorySources) -> Story:
    """The story of a run: why it broke, or what was looked for."""
    if known.history is not None:
        faults = backdate_fault_ends(result.faults, known.history.fault_events)
        result = msgspec.structs.replace(result, faults=faults)
    nodes = {row.node: row for row in _build_node_rows(result, known)}
    operations = known.history.operations if known.history is not None else None
    groups = group_anomalies(result, operations, nodes, known.lost_writes)
    tested = tuple(_list_passed_checks(result))
    untested = tuple(list_untested(result))
    if not groups:
        headline = _WITHOUT_FINDING.get(result.outcome) or sanitize(result.headline, 200)
        if result.outcome == "valid" and result.plan and not result.faults:
            headline += ", but no fault was injected"
        caveats = [sanitize(gap.caveat, 100) for gap in result.gaps if gap.caveat]
        if result.outcome == "valid" and result.faults and caveats:
            headline += f", but {' and '.join(caveats)}"
        if result.outcome == "untested" and not result.plan:
            headline = "This history proves nothing"
        summary = sanitize(result.headline, 600)
        return Story(headline=headline, summary=summary, nodes=tuple(nodes.values()), tested=tested, untested=untested)
    searched = _search_examples(result, known.history, groups, nodes) if known.history is not None else {}
    groups.sort(key=lambda group: not _is_bug(result, known, group))  # what is allowed must not hide a bug
    if known.lost_writes and operations is not None and groups[0].name == "lost-write":
        covered = len(find_deleted_changes(operations, known.events).difference(known.lost_writes))
        if covered:
            more = f"another {format_number(covered)} were deleted, but later writes cover them"
            groups[0] = msgspec.structs.replace(groups[0], more=more)
    example = _choose_example(result, known, groups, searched)
    if example is not None and operations is not None and groups[0].name == "stale-read":
        groups[0] = with_counterexample(groups[0], example.decisive, operations, nodes, result)
    parts = _Parts.of(example, result, known, nodes) if example is not None and operations is not None else _Parts()
    conclusion = "" if example is None else _conclusion(example, parts.links)
    summary = conclusion or (_first_sentence(result) if example is None else example.summary)
    if example is not None and not conclusion and not parts.is_explained:
        conclusion = _second_explanation(result, example)
    starts_ns = {moment.fault: moment.time_ns or 0 for moment in parts.moments if moment.form == "fault"}
    rows = [with_fault_starts(row, starts_ns) for row in nodes.values()]
    headline = groups[0].headline
    if groups[0].name == "non-linearizable" and len(parts.operations) == 1:
        headline = "An answer fits no order of the operations"  # one answer cannot contradict "each other"
    return Story(
        headline=headline,
        summary=summary,
        moments=parts.moments,
        conclusion=conclusion,
        operations=parts.operations,
        links=parts.links,
        nodes=tuple(msgspec.structs.replace(row, place=parts.places.get(row.node, 0)) for row in rows),
        why=_explain(result, known, groups[0]),
        tried=tuple(sanitize(sentence, 300) for sentence in known.tried),
        groups=tuple(groups),
        tested=tested,
        untested=untested,
    )


def _build_node_rows(result: Result, known: StorySources) -> tuple[NodeRow, ...]:
    """Build a row for each node of the plan, or else for each node that a fault or a log names."""
    count = result.plan.get("nodes")
    if isinstance(count, int) and 0 < count <= 1000:
        names = [f"n{number}" for number in range(1, count + 1)]
    else:
        named = {node for fault in result.faults for node in fault.nodes} | {event.node for event in known.events}
        names = sorted(named)
    upgrades = {} if known.history is None else find_upgrades(known.history.fault_events)
    return build_node_rows(names, known.events, result.faults, result.duration_ns, upgrades)


def _second_explanation(result: Result, example: AnomalyExample) -> str:
    """What else may have caused the anomaly, if its checker says so: a client that retries by itself."""
    for finding in list_findings(result):
        if finding.anomaly.culprit == example.decisive.index and finding.anomaly.other_cause:
            return sanitize(finding.anomaly.other_cause, 300)
    return ""


# ── the example ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _choose_example(
    result: Result,
    known: StorySources,
    groups: Sequence[AnomalyGroup],
    searched: Mapping[str, Sequence[AnomalyExample]],
) -> AnomalyExample | None:
    """The simplest example of the most serious group that has one."""
    history = known.history
    if history is None:
        return None
    anomalies = [finding.anomaly for finding in list_findings(result)]
    ordered = history.header.order != "session"  # searching needs an order between the events of different clients
    keys = [anomaly.key for anomaly in anomalies if anomaly.ops]
    linearizable = any(anomaly.guarantee == "linearizability" for anomaly in anomalies)
    for group in groups:
        further = list(searched.get(group.name, ()))
        if group.name == "lost-write" and ordered:
            lost = {*known.lost_writes, *group.ops}
            further += find_missed_writes(history, keys, partial(_gone_since, lost=lost, events=known.events))
        elif group.name == "stale-read" and linearizable and ordered:
            further += find_missed_writes(history, keys, lambda _: 0)
        elif group.name == "slow-recovery":
            further += find_slow_recoveries(
                history, [each for each in anomalies if each.name == group.name], result.faults
            )
        if (example := choose_example(history, group.name, anomalies, further)) is not None:
            example = add_observers(history.operations, example)
            return narrow_loss(history.operations, example) if ordered else example
    return None


def _gone_since(call: ClientCall, lost: Container[int], events: Sequence[LogEvent]) -> int | None:
    """When a write was deleted; 0 when only the final reads show that it is gone, None when nothing does."""
    if (deletion := find_deletion(call, events)) is not None:
        return deletion.time_ns
    return 0 if call.index in lost else None


def _search_examples(
    result: Result, history: History, groups: list[AnomalyGroup], nodes: Mapping[str, NodeRow]
) -> dict[str, Sequence[AnomalyExample]]:
    """Search the history for clearer examples than the checkers', by kind. Updates `groups` in place."""
    broken = [verdict for verdict in result.verdicts if verdict.guarantees.get(TRANSACTIONS) == "invalid"]
    searched: dict[str, Sequence[AnomalyExample]] = {}
    if history.header.order == "session":
        return searched
    if broken and history.header.level in ("", "strict-serializable"):
        appends = find_missing_appends(history)
        for kind, examples in ((MISSED_APPEND, appends.missed), (LOST_APPEND, appends.gone)) if appends else ():
            if appends is not None and examples:
                searched[kind.name] = examples
                group = AnomalyGroup(
                    name=kind.name,
                    guarantee="strict-serializable",
                    checker=broken[0].checker,
                    promises=("strict-serializable", TRANSACTIONS),
                )
                groups.insert(0, _recount(group, kind, examples, history, nodes, result.duration_ns, appends.total))
        own = next((group for group in groups if group.name == "missed-own-write"), None)
        if own is not None and groups[0].name == MISSED_APPEND.name:  # that the client itself had appended says more
            groups.remove(own)
            groups.insert(0, own)
    for index, group in enumerate(groups):
        if group.name == "two-holders":
            holders = find_double_holders(history.operations, group.keys or (None,))
            searched["two-holders"] = holders
            if holders:
                kind = find_kind(group.name, group.guarantee, result.verdicts)
                groups[index] = _recount(group, kind, holders, history, nodes, result.duration_ns)
            else:
                groups[index] = with_count(group, LOCK_ORDER, group.count, at_least=group.at_least)
    if history.header.model == "kv":
        searched |= _regroup_gets(result, history, groups, nodes)
    return searched


def _regroup_gets(
    result: Result, history: History, groups: list[AnomalyGroup], nodes: Mapping[str, NodeRow]
) -> dict[str, list[AnomalyExample]]:
    """Move the gets that a simple rule explains into groups of their own, which come first."""
    general = next((group for group in groups if group.name == "non-linearizable"), None)
    if general is None:
        return {}
    anomalies = [finding.anomaly for finding in list_findings(result) if finding.anomaly.name == general.name]
    by_kind: dict[AnomalyKind, list[AnomalyExample]] = {}
    for kind, example in explain_gets(history, anomalies):
        by_kind.setdefault(kind, []).append(example)
    explained = [_recount(general, kind, some, history, nodes, result.duration_ns) for kind, some in by_kind.items()]
    rest = general.count - sum(group.count for group in explained)
    groups.remove(general)
    if rest > 0:
        kind = find_kind(general.name, general.guarantee, result.verdicts)
        explained.append(with_count(general, kind, rest, at_least=general.at_least))
    groups[:0] = explained
    return {kind.name: examples for kind, examples in by_kind.items()}


def _recount(
    group: AnomalyGroup,
    kind: AnomalyKind,
    examples: Sequence[AnomalyExample],
    history: History,
    nodes: Mapping[str, NodeRow],
    end_ns: int,
    total: int = 0,
) -> AnomalyGroup:
    """The group with these examples as its anomalies."""
    decisive = [(example.missed or example.decisive).index for example in examples]
    counted = msgspec.structs.replace(
        with_count(group, kind, len(examples), total),
        keys=tuple(dict.fromkeys(key for example in examples for key in example.keys)) or group.keys,
        ops=tuple(decisive[:100]),
    )
    return with_parts(counted, history.operations, decisive, nodes, end_ns)


# ── the parts of the story ───────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class _Parts:
    """The parts of a story that depend on its example."""

    moments: tuple[Moment, ...] = ()
    operations: tuple[StoryOperation, ...] = ()
    links: tuple[CycleLink, ...] = ()
    places: Mapping[str, int] = field(default_factory=dict)
    is_explained: bool = False

    @classmethod
    def of(cls, example: AnomalyExample, result: Result, known: StorySources, nodes: Mapping[str, NodeRow]) -> _Parts:
        assert known.history is not None
        operations = known.history.operations
        names = name_transactions(example)
        is_foreign = not result.plan and not known.history.header.splitbrain  # other tools do not prove their faults
        faults = [fault for fault in result.faults if fault.proven or is_foreign]
        relations = Relations(example, faults, known.events, nodes, known.needed_faults)
        injected_ns = find_injections_ns(known.history.fault_events)
        moments = Narrator(operations, relations, names, known.fault_summaries, injected_ns).moments()
        numbers = {moment.operation: moment.number for moment in moments if moment.operation is not None}
        shown = tuple(
            _describe_call(call, example, names.get(call.index, ""), numbers.get(call.index, 0))
            for call in example.calls
        )
        if known.history.lines:
            shown = tuple(_with_lines(operation, known.history) for operation in shown)
        return cls(
            moments=moments,
            operations=shown,
            links=build_links(example, names),
            places=_order_nodes(moments),
            is_explained=relations.is_explained,
        )


def _order_nodes(moments: Sequence[Moment]) -> dict[str, int]:
    """Number the nodes for the picture: those that answered, led or deleted entries, in story order."""
    acting = [node for moment in moments if moment.form not in ("fault", "lifted") for node in moment.nodes]
    first = [node for moment in moments if moment.form == "fault" and len(moment.nodes) == 1 for node in moment.nodes]
    ordered = dict.fromkeys([*(node for node in first if node in acting), *acting, *first])
    return {node: position for position, node in enumerate(ordered, 1)}


def _describe_call(call: ClientCall, example: AnomalyExample, name: str, moment: int) -> StoryOperation:
    missing = example.value if call is example.decisive and call.result is not None else ""
    return StoryOperation(
        index=call.index,
        client=call.client,
        name=name,
        text=label_call(call, missing),
        status=call.status,
        start_event=call.index,
        stop_event=call.end,
        moment=moment,
        node=call.node,
        start_ns=call.start_ns,
        stop_ns=call.stop_ns,
        decisive=call is example.decisive,
    )


def _with_lines(operation: StoryOperation, history: History) -> StoryOperation:
    """Add the lines of the file that hold an operation's invocation and its completion."""
    rows = history.operations
    completion = int(rows.completion[rows.invoke.searchsorted(operation.index)])
    events = [index for index in (operation.index, completion) if 0 <= index < len(history.lines)]
    return msgspec.structs.replace(operation, lines=tuple(sorted({history.lines[index] for index in events})))


def _conclusion(example: AnomalyExample, links: Sequence[CycleLink]) -> str:
    """Return the closing sentence; "" if the line of the decisive operation already says what is wrong."""
    if links:
        return describe_cycle(links)
    return "" if example.ending else example.summary


def _first_sentence(result: Result) -> str:
    return next((sanitize(finding.anomaly.sentence, 600) for finding in list_findings(result)), "")


def _explain(result: Result, known: StorySources, group: AnomalyGroup) -> Why | None:
    if known.promises is None or not group.ops:
        return None
    faults = {fault.kind for fault in result.faults if fault.proven}
    return explain_anomaly(known.promises, known.options, faults, group.name, group.promises)


def _is_bug(result: Result, known: StorySources, group: AnomalyGroup) -> bool:
    reason = _explain(result, known, group)
    return reason is not None and reason.promised


def _list_passed_checks(result: Result) -> Iterator[PassedCheck]:
    """Yield the summary of each checker that looked for a violation, and found none."""
    for verdict in result.verdicts:
        if verdict.role == "guarantee" or (verdict.role == "advisory" and verdict.guarantees):
            for leaf in _leaf_verdicts(verdict):
                if leaf.answer == "valid":
                    yield PassedCheck(checker=sanitize(leaf.checker, 40), summary=summarize_verdict(leaf))


def _leaf_verdicts(verdict: Verdict) -> Iterator[Verdict]:
    """Yield the innermost parts that are about a guarantee, or else the verdict itself."""
    parts = [part for part in verdict.parts if part.guarantees]
    if not parts:
        yield verdict
    for part in parts:
        yield from _leaf_verdicts(part)
