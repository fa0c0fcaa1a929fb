"""Explains the findings of a result, by steps 2 to 7 of `build.py`."""

from __future__ import annotations

import dataclasses
from collections.abc import Container, Iterable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from splitbrain.base.words import format_count, format_number
from splitbrain.history import History
from splitbrain.reports.counterexample.calls import ClientCall, label_call
from splitbrain.reports.counterexample.context import Context, find_context, find_context_without_operations
from splitbrain.reports.counterexample.deciding_facts import (
    NEEDS_NO_FAULT,
    is_proven_before_faults,
    list_deciding_facts,
    needs_no_fault,
)
from splitbrain.reports.counterexample.examples import (
    AnomalyExample,
    choose_example,
    find_audit_example,
    find_missed_writes,
)
from splitbrain.reports.counterexample.exchanges import describe_refusal, list_disturbed, list_http_exchanges
from splitbrain.reports.counterexample.faults import count_by_type, find_healings_ns, find_injections_ns
from splitbrain.reports.counterexample.groups import group_anomalies, with_counterexample
from splitbrain.reports.counterexample.links import build_links, describe_cycle, name_transactions
from splitbrain.reports.counterexample.losses import narrow_loss
from splitbrain.reports.counterexample.nodes import with_fault_starts
from splitbrain.reports.counterexample.sources import CounterexampleSources, LogEvent
from splitbrain.reports.counterexample.steps import StepBuilder, find_deleted_changes, find_deletion
from splitbrain.reports.counterexample.structure import (
    AnomalyGroup,
    Counterexample,
    CounterexampleOperation,
    NodeRow,
    Step,
    Why,
)
from splitbrain.reports.counterexample.supporting_operations import add_supporting_operations
from splitbrain.reports.counterexample.symptoms import regroup
from splitbrain.reports.summary import format_fault_counts
from splitbrain.reports.text import (
    LABEL_LIMIT,
    PARAGRAPH_LIMIT,
    SENTENCE_LIMIT,
    TEXT_LIMIT,
    TITLE_LIMIT,
    format_time,
    sanitize,
)
from splitbrain.verdicts.anomalies import find_kind, list_anomalies, merge_symptoms
from splitbrain.verdicts.hierarchy import find_covering
from splitbrain.verdicts.result import REQUIRED_BY_PLAN, Finding, Result
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind


def explain_findings(result: Result, sources: CounterexampleSources, nodes: Mapping[str, NodeRow]) -> Counterexample:
    """Build the counterexample of a result that has at least one finding. `nodes` has the row of each node, by name."""
    history = sources.history
    groups = group_anomalies(result, None if history is None else history.operations, nodes)
    symptom_examples: Mapping[str, Sequence[AnomalyExample]] = {}
    if history is not None:
        groups, symptom_examples = regroup(groups, result, history.operations, nodes)
    # Beside a violation, only the rows of the guarantees speak of unclear anomalies.
    unclear = {finding.kind.name for finding in merge_symptoms(result) if finding.is_unclear}
    if groups[0].name not in unclear:
        groups = [group for group in groups if group.name not in unclear]
    worst_kind = _find_group_kind(result, groups[0])
    if worst_kind.is_lost_write:
        groups[0] = _with_covered_writes(groups[0], sources)

    example = _choose_example(result, sources, groups[0], symptom_examples)
    if example is None or history is None:
        counterexample = _describe_without_example(groups[0], result, history, nodes)
    else:
        if worst_kind.witness == "missed change":
            groups[0] = with_counterexample(groups[0], worst_kind, example.decisive, history.operations, nodes)
        counterexample = _describe_example(example, groups[0], result, sources, history, nodes)
    advice = [sanitize(each.advice, TEXT_LIMIT) for each in result.verdicts if each.answer == "invalid" and each.advice]
    return replace(
        counterexample,
        headline=f"Unclear: {counterexample.headline}" if groups[0].name in unclear else counterexample.headline,
        explanation=" ".join([counterexample.explanation, *advice]).strip(),
        why=_explain_group(result, groups[0]),
        tried=tuple(sanitize(sentence) for sentence in sources.tried),
        disturbed=() if history is None else list_disturbed(example, history),
        groups=tuple(groups),
    )


def _with_covered_writes(group: AnomalyGroup, sources: CounterexampleSources) -> AnomalyGroup:
    """Add to a group of lost writes how many more a node deleted, which no read could notice."""
    if group.limit or sources.history is None:
        return group
    deleted = find_deleted_changes(sources.history.operations, sources.events)
    covered = deleted.difference(group.ops)
    if not covered:
        return group
    return replace(group, more=f"another {format_number(len(covered))} were deleted, but later writes cover them")


def _find_group_kind(result: Result, group: AnomalyGroup) -> AnomalyKind:
    for symptom in result.descriptions:
        if symptom.kind.name == group.name:
            return symptom.kind
    return find_kind(group.name, group.guarantee, result.verdicts)


def _explain_group(result: Result, group: AnomalyGroup) -> Why | None:
    for finding in (*(title.finding for title in result.titles), *merge_symptoms(result), *result.findings):
        if finding.kind.name == group.name:
            if finding.is_unclear:
                reason = sanitize(finding.reason)
                text = f"This is neither a bug nor a pass: {reason}."
                return Why(guaranteed=False, text=text, reason=reason, is_unclear=True)
            if finding.reason == REQUIRED_BY_PLAN:
                text = _describe_requirement(finding, result.plan.get("check", ()))
                return Why(guaranteed=True, text=text, reason="")
            return _format_why(finding)
    return None


def _describe_requirement(finding: Finding, checked: Sequence[str]) -> str:
    """Name only what the plan checks: a lost write violates linearizability even if durability is not checked."""
    required = find_covering(finding.guarantees, checked)
    if required is None:
        return "The guarantees that your plan requires rule this out."
    return f"Your plan requires {sanitize(required, LABEL_LIMIT)}, which rules this out."


def _format_why(finding: Finding) -> Why | None:
    if finding.guaranteed is None:
        return None
    reason = sanitize(finding.reason)
    if finding.guaranteed:
        # The other guarantees of a finding may be exempt in part, so only `breaks` is safe to name.
        guarantee = sanitize(finding.kind.breaks, LABEL_LIMIT) or "that it cannot happen"
        return Why(guaranteed=True, text=f"This is a bug: this configuration guarantees {guarantee}.", reason=reason)
    if not finding.remedy:
        return Why(guaranteed=False, text=f"Expected in this configuration: {reason}.", reason=reason)
    option = sanitize(finding.option, limit=80)
    remedy = sanitize(finding.remedy, limit=80)
    text = f"Expected with {option}: {reason}."
    return Why(guaranteed=False, text=text, reason=reason, option=option, remedy=remedy)


def _find_first_anomaly(result: Result, group: AnomalyGroup) -> Anomaly | None:
    """Return the group's first anomaly, or else any."""
    anomalies = [numbered.anomaly for numbered in list_anomalies(result)]
    candidates = [anomaly for anomaly in anomalies if anomaly.name == group.name] or anomalies
    return candidates[0] if candidates else None


# ── choosing the example ─────────────────────────────────────────────────────────────────────────────────────────────


def _choose_example(
    result: Result,
    sources: CounterexampleSources,
    group: AnomalyGroup,
    symptom_examples: Mapping[str, Sequence[AnomalyExample]],
) -> AnomalyExample | None:
    """Return the earliest example of a group; None if it has no operations, as when a server has exited."""
    history = sources.history
    if history is None:
        return None
    anomalies = [numbered.anomaly for numbered in list_anomalies(result)]
    keys = [anomaly.key for anomaly in anomalies if anomaly.ops]
    violates_linearizability = any(anomaly.guarantee == "linearizability" for anomaly in anomalies)
    # Our own searches compare the events of different clients, which a history in session order does not allow.
    has_total_order = history.header.order != "session"

    candidates = list(symptom_examples.get(group.name, ()))
    kind = _find_group_kind(result, group)
    if early := [anomaly for anomaly in anomalies if anomaly.name == group.name and anomaly.proven_ns is not None]:
        anomalies = early  # an exemption may cover any other example
    elif kind.is_lost_write and has_total_order:
        missing_since = partial(_find_loss_ns, lost_writes=set(group.ops), events=sources.events)
        candidates += find_missed_writes(history, keys, missing_since)
    elif kind.witness == "missed change" and violates_linearizability and has_total_order:
        candidates += find_missed_writes(history, keys, missing_since=lambda _: 0)

    # The cases of a symptom take the place of the anomalies with its name.
    example = choose_example(history, kind, () if group.name in symptom_examples else anomalies, candidates)
    if example is None:
        audited = (find_audit_example(history.operations, each) for each in anomalies if each.name == group.name)
        return next(filter(None, audited), None)
    if example.anomaly is not None and example.anomaly.guarantee == "liveness":
        fault = str(example.anomaly.certificate.get("fault", ""))
        return dataclasses.replace(example, fault=fault, summary=sanitize(example.anomaly.sentence, PARAGRAPH_LIMIT))
    example = add_supporting_operations(history.operations, example)
    example = dataclasses.replace(example, is_loss=kind.witness == "lost change")
    return narrow_loss(history.operations, example) if has_total_order else example


def _find_loss_ns(write: ClientCall, lost_writes: Container[int], events: Sequence[LogEvent]) -> int | None:
    """Return when a write was deleted; 0 if only the final reads show that it is gone; None if nothing does."""
    deletion = find_deletion(write, events)
    if deletion is not None:
        return deletion.time_ns
    return 0 if write.index in lost_writes else None


# ── showing the example ──────────────────────────────────────────────────────────────────────────────────────────────


def _describe_without_example(
    group: AnomalyGroup, result: Result, history: History | None, nodes: Mapping[str, NodeRow]
) -> Counterexample:
    """Describe an anomaly without operations, such as a server's exit, in sentences."""
    anomaly = _find_first_anomaly(result, group)
    summary = "" if anomaly is None else sanitize(anomaly.sentence, SENTENCE_LIMIT)
    counterexample = Counterexample(headline=group.headline, summary=summary, nodes=tuple(nodes.values()))
    if anomaly is None or history is None:
        return counterexample
    context = find_context_without_operations(anomaly, history.operations, result.faults, result.duration_ns)
    if is_proven_before_faults(anomaly, _find_group_kind(result, group), history):
        summary += f" {NEEDS_NO_FAULT}"
    elif context.start_ns and context.faults:
        phrases = "; ".join(count_by_type(context.faults))
        summary = summary if summary.endswith(".") else f"{summary}."  # it may end with a line of a log
        summary += f" Faults from {format_time(context.start_ns)} until then: {phrases}."
    return replace(counterexample, summary=summary, context_ns=(context.start_ns, context.end_ns))


def _describe_example(
    example: AnomalyExample,
    worst_group: AnomalyGroup,
    result: Result,
    sources: CounterexampleSources,
    history: History,
    nodes: Mapping[str, NodeRow],
) -> Counterexample:
    """Build the parts of the counterexample that depend on its example."""
    kind = _find_group_kind(result, worst_group)
    names = name_transactions(example)
    healed_ns = find_healings_ns(history.fault_events)
    context = find_context(example, history.operations, result.faults, sources.events, nodes, healed_ns)
    builder = StepBuilder(
        operations=history.operations,
        example=example,
        context=context,
        events=sources.events,
        exits=sources.exits,
        nodes=nodes,
        names=names,
        injected_ns=find_injections_ns(history.fault_events),
        verifies_faults=bool(result.plan or history.header.splitbrain),
    )
    steps = tuple(map(_mark_ambiguous_time, builder.build_steps()))
    links = build_links(example, names)

    if links:
        summary = conclusion = describe_cycle(links)
    else:
        summary = example.summary
        # If the line of the decisive operation already says what is wrong, no conclusion repeats it.
        conclusion = "" if example.ending else example.summary

    facts = list(list_deciding_facts(example, kind, steps, history))
    if needs_no_fault(example, kind, history, sources.check_prefix):
        facts.append(NEEDS_NO_FAULT)
    facts.append(describe_refusal(example, history, result.plan.get("options", {})))
    if context is not None:
        facts.append(_count_earlier_faults(context, result))

    headline = worst_group.headline
    if len(example.calls) == 1:
        headline = sanitize(kind.alone, TITLE_LIMIT) or headline
    operations = _build_operations(example, names, steps, history)
    return Counterexample(
        headline=headline,
        summary=summary,
        moments=steps,
        context_ns=None if context is None else (context.start_ns, context.end_ns),
        conclusion=conclusion,
        explanation=" ".join(filter(None, facts)),
        operations=operations,
        links=links,
        nodes=_fit_nodes_to_steps(nodes.values(), steps),
        exchanges=list_http_exchanges(operations, history),
    )


def _count_earlier_faults(context: Context, result: Result) -> str:
    """Point out the faults before the context, since damage can stay hidden for a long time; "" if there are none."""
    earlier = [fault for fault in result.faults if fault.start_ns < context.start_ns and fault not in context.faults]
    if not earlier:
        return ""
    text = f"Not shown: {format_count(len(earlier), 'earlier fault')}, which may matter too."
    # Unlike a partition or a pause, these change what a server has stored or remembers.
    if lasting := [fault for fault in earlier if fault.facts.crashes or fault.facts.damage != "none"]:
        when = "at" if len(lasting) == 1 else "the last at"
        text += f" That includes {format_fault_counts(lasting)}, {when} {format_time(lasting[-1].start_ns)}."
    return text


def _mark_ambiguous_time(step: Step) -> Step:
    if step.log is None or not step.log.is_time_ambiguous:
        return step
    return replace(step, text=f"{step.text} (Clock skew makes this time ambiguous.)")


def _build_operations(
    example: AnomalyExample, names: Mapping[int, str], steps: Sequence[Step], history: History
) -> tuple[CounterexampleOperation, ...]:
    step_numbers = {step.operation: step.number for step in steps}
    operations = []
    for call in example.shown_calls:
        is_decisive = example.is_decisive(call)
        missing_value = example.value if is_decisive and call.result is not None else ""
        operation = CounterexampleOperation(
            index=call.index,
            client=call.client,
            name=names.get(call.index, ""),
            text=label_call(call, missing_value),
            status=call.status,
            start_event=call.index,
            stop_event=call.end,
            moment=step_numbers.get(call.index, 0),
            node=call.node,
            start_ns=call.start_ns,
            stop_ns=call.stop_ns,
            decisive=is_decisive,
            is_source=call in example.sources,
            lines=_find_file_lines(call, history),
        )
        operations.append(operation)
    return tuple(operations)


def _find_file_lines(call: ClientCall, history: History) -> tuple[int, ...]:
    """Return the lines of another tool's file that hold an operation's invocation and completion."""
    lines = set()
    for index in (call.index, call.end):
        if index is not None and 0 <= index < len(history.lines):
            lines.add(history.lines[index])
    return tuple(sorted(lines))


def _fit_nodes_to_steps(rows: Iterable[NodeRow], steps: Sequence[Step]) -> tuple[NodeRow, ...]:
    """Give the nodes their places in the picture, and let their faults begin when the steps say."""
    places = _assign_places(steps)
    starts_ns = {step.fault: step.time_ns or 0 for step in steps if step.form == "fault"}
    return tuple(replace(with_fault_starts(row, starts_ns), place=places.get(row.node, 0)) for row in rows)


def _assign_places(steps: Sequence[Step]) -> dict[str, int]:
    """Number the nodes for the picture, from 1.

    An actor served an operation, was the leader or deleted entries, and a victim was the only target of a fault. Nodes
    that are both come first, then the other actors, then the other victims, each in the order of the counterexample.
    """
    actors: list[str] = []
    victims: list[str] = []
    for step in steps:
        if step.form not in ("fault", "healed"):
            actors += step.nodes
        elif step.form == "fault" and len(step.nodes) == 1:
            victims += step.nodes
    acting_victims = [node for node in victims if node in actors]
    ordered = dict.fromkeys(acting_victims + actors + victims)
    return {node: place for place, node in enumerate(ordered, 1)}
