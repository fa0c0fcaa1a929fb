"""Presents the symptoms of a violation before, or instead of, the anomalies that prove it. See `Symptom`.

Each symptom becomes a group, and each of its cases an example, with the sentences that the checker gave.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from string import Template

from msgspec.structs import replace

from splitbrain.base.deadline import check_deadline
from splitbrain.history import Operations
from splitbrain.reports.counterexample.calls import ClientCall, format_call_value, read_call
from splitbrain.reports.counterexample.examples import AnomalyExample, describe_delay, example_from_anomaly, sort_calls
from splitbrain.reports.counterexample.groups import with_count, with_parts
from splitbrain.reports.counterexample.structure import AnomalyGroup, NodeRow
from splitbrain.reports.rows import find_rows
from splitbrain.reports.text import SENTENCE_LIMIT, format_key, format_name, sanitize
from splitbrain.verdicts.anomalies import list_anomalies, list_symptoms, merge_symptoms
from splitbrain.verdicts.result import Finding, Result
from splitbrain.verdicts.verdict import Anomaly, Symptom, SymptomCase


def regroup(
    groups: Sequence[AnomalyGroup], result: Result, operations: Operations, nodes: Mapping[str, NodeRow]
) -> tuple[list[AnomalyGroup], dict[str, Sequence[AnomalyExample]]]:
    """Return the groups with those of the titles and symptoms, and the examples of these by the group's name."""
    anomalies = [numbered.anomaly for numbered in list_anomalies(result)]
    groups_by_name = {group.name: group for group in groups}
    symptoms_by_name = {symptom.kind.name: symptom for _, symptom in reversed(list_symptoms(result.verdicts))}
    new_groups = []
    examples_by_name: dict[str, Sequence[AnomalyExample]] = {}
    for title in result.titles:
        finding = title.finding
        if examples := list(_list_examples(operations, title.symptom, anomalies)):
            group = AnomalyGroup(
                name=finding.kind.name,
                guarantee="".join(finding.guarantees[:1]),
                checker=finding.checker,
                guarantees=finding.guarantees,
            )
            group = _with_examples(_recount(group, finding), finding, examples, operations, nodes, result.duration_ns)
            new_groups.append(group)
            examples_by_name[group.name] = examples
    for finding in merge_symptoms(result):
        name = finding.kind.name
        symptom = symptoms_by_name.get(name)
        if symptom is None or finding not in result.symptoms:
            if name in groups_by_name:  # a stored result may contradict itself
                new_groups.append(_recount(groups_by_name[name], finding))
            continue
        # A symptom takes over the guarantees and the keys of the group that it stands for.
        group = groups_by_name.get(symptom.anomaly) or AnomalyGroup(
            name=name, guarantee=symptom.guarantee, checker=finding.checker, guarantees=finding.guarantees
        )
        group = _recount(group, finding)
        examples = list(_list_examples(operations, symptom, anomalies))
        if examples:
            group = _with_examples(group, finding, examples, operations, nodes, result.duration_ns)
        elif not symptom.cases:  # it only renames the anomalies, so they remain the examples
            renamed = [anomaly for anomaly in anomalies if anomaly.name == symptom.anomaly]
            candidates = (example_from_anomaly(operations, anomaly, finding.kind) for anomaly in renamed)
            examples = [example for example in candidates if example is not None]
        examples_by_name[name] = examples
        new_groups.append(group)
    return new_groups, examples_by_name


def _recount(group: AnomalyGroup, finding: Finding) -> AnomalyGroup:
    return with_count(group, finding.kind, finding.count, finding.out_of, at_least=finding.at_least)


def _with_examples(
    group: AnomalyGroup,
    finding: Finding,
    examples: Sequence[AnomalyExample],
    operations: Operations,
    nodes: Mapping[str, NodeRow],
    end_ns: int,
) -> AnomalyGroup:
    """Return the group with the keys, the operations and the parts of these examples."""
    decisive = [(example.missed or example.decisive).index for example in examples]
    keys = tuple(dict.fromkeys(key for example in examples for key in example.keys))
    group = replace(group, keys=keys or group.keys, ops=tuple(decisive))
    return with_parts(group, finding.kind, operations, nodes, end_ns)


def _list_examples(operations: Operations, symptom: Symptom, anomalies: Sequence[Anomaly]) -> Iterator[AnomalyExample]:
    """Yield an example for each case whose decisive operation is in the history.

    Args:
        anomalies: Those of the result. If the symptom splits them, each example refers to its own.
    """
    indexes = {index for case in symptom.cases for index in _list_invocations(case)}
    calls = {}
    for row in find_rows(operations, sorted(indexes)):
        check_deadline()
        call = read_call(operations, row)
        calls[call.index] = call
    anomalies_by_decisive_op = {}
    if symptom.relation == "splits":
        anomalies_by_decisive_op = {
            anomaly.decisive_op: anomaly for anomaly in anomalies if anomaly.name == symptom.anomaly
        }

    for case in symptom.cases:
        check_deadline()
        if case.decisive_op not in calls:
            continue
        decisive_op = calls[case.decisive_op]
        earlier = None if case.earlier is None else calls.get(case.earlier)
        words = _choose_substitutions(case, decisive_op, earlier)
        endings = {}
        if case.context is not None and symptom.context_ending:
            endings[case.context] = _fill_in(symptom.context_ending, words)
        yield AnomalyExample(
            calls=sort_calls(calls[index] for index in _list_invocations(case) if index in calls),
            decisive=decisive_op,
            summary=_fill_in(symptom.summary, words),
            ending=_fill_in(symptom.ending, words),
            endings=endings,
            anomaly=anomalies_by_decisive_op.get(case.decisive_op),
            missed=earlier if symptom.shows_missing_value else None,
            value=words["value"] if symptom.shows_missing_value else "",
            keys=(case.key,) if symptom.shows_missing_value else (),
        )


def _list_invocations(case: SymptomCase) -> list[int]:
    return [index for index in (case.earlier, case.context, case.decisive_op) if index is not None]


def _choose_substitutions(case: SymptomCase, decisive_op: ClientCall, earlier: ClientCall | None) -> dict[str, str]:
    """Return the substitution for each placeholder in the sentences of a `Symptom`."""
    return {
        "client": decisive_op.client,
        "answer": format_call_value(decisive_op.result),
        "earlier_client": "" if earlier is None else earlier.client,
        "delay": "" if earlier is None else describe_delay(earlier, decisive_op),
        "value": format_call_value(case.value),
        "key": "the key" if case.key is None else format_key(case.key),
        "name": format_name(case.key, 24),
    }


def _fill_in(sentence: str, words: dict[str, str]) -> str:
    """Fill in the placeholders of a sentence, and sanitize it, because a stored verdict is not trusted."""
    return Template(sanitize(sentence, SENTENCE_LIMIT)).safe_substitute(words)
