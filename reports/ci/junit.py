"""Renders JUnit XML for CI servers: one suite per run, one case per guarantee or checker, and one for the run itself.

Results map to JUnit as follows:

    failure   a checker shows that a guarantee was violated
    error     a checker could not decide, the run or a required guarantee is untested, or the run itself failed
    skipped   a guarantee that is not required was not tested, or an advisory checker could not decide

An inconclusive checker is an error and not "skipped", because servers show skipped cases as green, and a nightly job
that decides nothing must not look like one that found nothing. Control characters are escaped, so the XML is well-
formed.

Limitations: at most ten anomalies per case are written out; `time` is the run's own time, which may be virtual.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final
from xml.etree import ElementTree

from splitbrain.base import plugin_files
from splitbrain.base.words import format_number
from splitbrain.reports.ci.junit_xml import add_outcome_counts, serialize_suite
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.coverage import list_guarantee_rows
from splitbrain.reports.summary import (
    describe_faults,
    describe_outcomes,
    format_fault_name,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.fault_coverage import (
    FIGURES,
    describe_roles_and_phase,
    format_figures,
    list_coverage_lines,
)
from splitbrain.reports.terminal.report import format_counterexample
from splitbrain.reports.text import (
    LABEL_LIMIT,
    NAME_LIMIT,
    PARAGRAPH_LIMIT,
    SENTENCE_LIMIT,
    TEXT_LIMIT,
    TITLE_LIMIT,
    format_name,
    sanitize,
)
from splitbrain.verdicts.anomalies import count_anomalies, explain_unclear
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import FAILED, INTERRUPTED_CODE, Anomaly, Verdict, flatten_verdicts

_ANOMALIES_MAX: Final = 10
_FAULTS_MAX: Final = 50


def render_junit(result: Result, counterexample: Counterexample | None = None, report: str = "") -> bytes:
    """Render the XML as UTF-8.

    Args:
        counterexample: Goes into the failure of the checker that it explains.
        report: The path of the HTML report, for every failure; "" if there is none.
    """
    suite = ElementTree.Element("testsuite", name=sanitize(result.title, TITLE_LIMIT))
    _add_properties(suite, result)
    verdicts = _list_leaf_verdicts(result.verdicts)
    _add_run_case(suite, result, verdicts)
    rows = list_guarantee_rows(result)
    by_checker = {sanitize(verdict.checker, LABEL_LIMIT): verdict for verdict in flatten_verdicts(result.verdicts)}
    for row in rows:
        case = _add_case(suite, result, row.guarantee)
        if row.outcome == "violation":
            _add_failure(case, by_checker.get(row.checker, Verdict(row.checker, "invalid", row.detail)), counterexample)
        elif row.outcome == "inconclusive":
            ElementTree.SubElement(case, "error", type="undecided", message=row.detail).text = row.detail
        elif row.is_missing:
            ElementTree.SubElement(case, "error", type="untested", message=row.detail).text = row.advice
        elif row.outcome == "untested":
            ElementTree.SubElement(case, "skipped", message=row.detail)
        ElementTree.SubElement(case, "system-out").text = row.detail
    named = {name for row in rows for name in (row.checker, row.guarantee)}
    for verdict in verdicts:
        # Only a row can say that a guarantee held.
        claims_guarantee = verdict.answer == "valid" and verdict.guarantees
        if sanitize(verdict.checker, LABEL_LIMIT) not in named and not claims_guarantee:
            _add_checker_case(suite, result, verdict, counterexample)
    if report:
        for failure in suite.iter("failure"):
            failure.text = f"{failure.text}\n\nreport: {sanitize(report, TEXT_LIMIT)}"
    _add_totals(suite, result)
    return serialize_suite(suite, root_attributes=suite.attrib)


def _list_leaf_verdicts(verdicts: tuple[Verdict, ...]) -> list[Verdict]:
    """Replace a composed verdict with its parts. Keep it too if no part has the same result.

    The parts of a valid advisory verdict are measurements, such as staleness during each fault, and not test cases.
    """
    flattened = []
    for verdict in verdicts:
        is_measurement = verdict.role == "advisory" and verdict.answer == "valid"
        parts = [] if is_measurement else _list_leaf_verdicts(verdict.parts)
        flattened += parts
        if verdict.answer not in [part.answer for part in parts]:
            flattened.append(verdict)
    return flattened


def _add_properties(suite: ElementTree.Element, result: Result) -> None:
    repeat = plugin_files.add_to_command(result.repeat)
    facts = {"outcome": result.outcome, "exit_code": str(result.exit_code), "repeat": repeat}
    for name, setting in sorted(result.plan.items()):
        if setting != {}:
            facts[f"plan.{name}"] = format_name(setting, 200)
    properties = ElementTree.SubElement(suite, "properties")
    for name, value in facts.items():
        if value:
            ElementTree.SubElement(
                properties, "property", name=sanitize(name, NAME_LIMIT), value=sanitize(value, TEXT_LIMIT)
            )


def _add_case(suite: ElementTree.Element, result: Result, name: str) -> ElementTree.Element:
    return ElementTree.SubElement(
        suite, "testcase", classname=sanitize(result.title, TITLE_LIMIT), name=sanitize(name, limit=100), time="0"
    )


def _add_run_case(suite: ElementTree.Element, result: Result, verdicts: Sequence[Verdict]) -> None:
    """Add the case for the run itself. It is an error if the run failed, tested nothing or was interrupted."""
    case = _add_case(suite, result, "run")
    case.set("time", _format_seconds(result))
    is_decided = result.outcome in ("valid", "violation")
    # An inconclusive checker has an error in its own case, and one error is enough.
    has_inconclusive_checker = any(verdict.answer == "unknown" and verdict.role != "advisory" for verdict in verdicts)
    if result.outcome in FAILED or not (is_decided or has_inconclusive_checker):
        error = ElementTree.SubElement(case, "error", type=result.outcome, message=sanitize(result.headline))
        error.text = sanitize(result.reason or result.headline, limit=4000)
    elif result.exit_code == INTERRUPTED_CODE:
        ElementTree.SubElement(case, "error", type="interrupted", message="The run was interrupted.")
    output = ElementTree.SubElement(case, "system-out")
    output.text = "\n".join(sanitize(line, PARAGRAPH_LIMIT) for line in _describe_run(result) if line)


def _describe_run(result: Result) -> Iterator[str]:
    yield result.headline
    yield f"{describe_outcomes(result)}; {summarize_faults(result)}"
    yield f"faults: {describe_faults(result)}"
    yield result.truncated
    yield from result.notes
    for line in list_coverage_lines(result):
        yield f"{line.kind}: {line.covered or 'never'}; never: {line.never or '-'}"
    for fault in result.faults[:_FAULTS_MAX]:
        figures = ", ".join(f"{name} {figure}" for name, figure in zip(FIGURES, format_figures(fault), strict=True))
        end = "the end" if fault.stop_ns is None else f"{fault.stop_ns / 1e9:.2f} s"
        when = f"{format_fault_name(fault)} from {fault.start_ns / 1e9:.2f} s to {end}"
        yield f"{fault.fault}: {when}; {figures}; hit: {describe_roles_and_phase(fault) or 'unknown'}"
    if len(result.faults) > _FAULTS_MAX:
        yield f"and {format_number(len(result.faults) - _FAULTS_MAX)} more faults"


def _add_checker_case(
    suite: ElementTree.Element, result: Result, verdict: Verdict, counterexample: Counterexample | None
) -> None:
    case = _add_case(suite, result, verdict.checker)
    summary = summarize_verdict(verdict)
    if reason := explain_unclear(verdict, result.findings):
        ElementTree.SubElement(case, "error", type="undecided", message=sanitize(f"Unclear, because {reason}."))
    elif verdict.answer == "invalid":
        _add_failure(case, verdict, counterexample)
    elif verdict.answer == "unknown":
        message = sanitize(summary or "undecided", TEXT_LIMIT)
        # After a violation, coverage gaps are usually its consequence: a cluster that is down serves no final reads.
        if verdict.role == "advisory" or (verdict.role == "coverage" and result.outcome == "violation"):
            ElementTree.SubElement(case, "skipped", message=message)
        else:
            ElementTree.SubElement(case, "error", type="undecided", message=message).text = summary
    else:
        if result.outcome in FAILED:
            ElementTree.SubElement(case, "skipped", message="the run failed, so this checker saw only a part of it")
        if summary:
            ElementTree.SubElement(case, "system-out").text = summary


def _add_failure(case: ElementTree.Element, verdict: Verdict, counterexample: Counterexample | None) -> None:
    """Describe a violation by the counterexample, if that is about this checker, and by the checker's anomalies."""
    anomalies = [anomaly for part in flatten_verdicts([verdict]) for anomaly in part.anomalies][:_ANOMALIES_MAX]
    summary = summarize_verdict(verdict)
    kind = anomalies[0].name if anomalies else "violation"
    message = anomalies[0].sentence if anomalies else summary
    lines = []
    if counterexample is not None and counterexample.groups and counterexample.groups[0].checker == verdict.checker:
        message = f"{counterexample.headline}. {counterexample.summary}"
        lines += [format_counterexample(counterexample), ""]
    lines += [_describe_anomaly(anomaly) for anomaly in anomalies]
    omitted = count_anomalies(verdict) - len(anomalies)
    if omitted > 0:
        lines.append(f"and {format_number(omitted)} more")
    failure = ElementTree.SubElement(
        case, "failure", type=sanitize(kind, NAME_LIMIT), message=sanitize(message, SENTENCE_LIMIT)
    )
    failure.text = "\n".join(lines) or summary


def _describe_anomaly(anomaly: Anomaly) -> str:
    sentence = sanitize(anomaly.sentence, TEXT_LIMIT)
    if anomaly.key is None:
        return sentence
    return f"key {format_name(anomaly.key)}: {sentence}"


def _add_totals(suite: ElementTree.Element, result: Result) -> None:
    add_outcome_counts(suite)
    suite.set("tests", str(len(suite.findall("testcase"))))
    suite.set("time", _format_seconds(result))


def _format_seconds(result: Result) -> str:
    return f"{max(0, result.duration_ns) / 1e9:.3f}"
