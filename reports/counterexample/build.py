"""Builds the counterexample of a run or of a history file.

`build_counterexample` takes these steps, all but the first in `violation.py`:

1. Derive each node's roles and faults over time (`nodes.py`).
2. Make a group of each finding, the worst first (`groups.py`). Without any, the counterexample says what was tested.
3. Put the symptoms first, which are easier to understand than the anomalies that prove them (`symptoms.py`).
4. Choose the earliest example of the most serious group (`examples.py`).
5. Select the faults and leader changes of that time (`context.py`), and number them with the operations (`steps.py`).
6. Add the deciding facts that the steps do not show (`deciding_facts.py`).
7. State whether the analysis classified it as a bug or as expected.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec import ValidationError, convert
from msgspec.structs import replace

from splitbrain.base.memory import gc_paused
from splitbrain.observations.failovers import list_stale_claims
from splitbrain.observations.upgrades import find_upgrades
from splitbrain.plan.plan import Service
from splitbrain.reports.counterexample.faults import backdate_fault_ends
from splitbrain.reports.counterexample.nodes import build_node_rows, with_stale_claims
from splitbrain.reports.counterexample.services import with_service_names
from splitbrain.reports.counterexample.sources import CounterexampleSources
from splitbrain.reports.counterexample.structure import (
    Counterexample,
    NodeRow,
)
from splitbrain.reports.coverage import list_guarantee_rows, list_untested
from splitbrain.reports.summary import NO_ANOMALIES
from splitbrain.reports.text import NOTE_LIMIT, PARAGRAPH_LIMIT, SENTENCE_LIMIT, TITLE_LIMIT, sanitize
from splitbrain.verdicts.anomalies import count_findings
from splitbrain.verdicts.result import Result

NODES_MAX: Final = 1000
"""A stored plan is not trusted. If it claims more nodes than this, its count is ignored."""
_HEADLINES_WITHOUT_FINDING: Final = {
    "valid": NO_ANOMALIES,
    "infrastructure": "The run failed",
    "harness": "Internal error in splitbrain",
}


@gc_paused()
def build_counterexample(result: Result, sources: CounterexampleSources) -> Counterexample:
    """Explain the violation in a run. If there is none, report what was tested.

    Raises:
        DeadlineExceeded: The caller's deadline passed while the history was searched.
    """
    if sources.history is not None:
        result = replace(result, faults=backdate_fault_ends(result.faults, sources.history.fault_events))
    nodes = _build_node_rows(result, sources)
    if result.findings or count_findings(result.verdicts):
        from splitbrain.reports.counterexample.violation import explain_findings  # it loads most of this package

        counterexample = explain_findings(result, sources, nodes)
    else:
        counterexample = Counterexample(
            headline=_make_headline_without_finding(result),
            summary=sanitize(result.headline, SENTENCE_LIMIT),
            nodes=tuple(nodes.values()),
        )
    warnings = [sanitize(gap.detail, PARAGRAPH_LIMIT) for gap in result.gaps if gap.is_warning]
    if result.interrupted and result.outcome == "violation":
        warnings.append("The run was interrupted, so the checks may have missed other anomalies.")
    counterexample = replace(
        counterexample,
        forced_kills=_list_forced_kills(result, sources),
        guarantees=list_guarantee_rows(result),
        untested=tuple(list_untested(result)),
        warnings=tuple(warnings),
    )
    return with_service_names(counterexample)


def _build_node_rows(result: Result, sources: CounterexampleSources) -> dict[str, NodeRow]:
    """Build a row for each node of the plan, or else for each node that a fault or a log names."""
    services = result.plan.get("services")  # they include the nodes of groups
    count = len(services) if isinstance(services, list | tuple) else result.plan.get("nodes")
    if isinstance(count, int) and 0 < count <= NODES_MAX:
        names = [f"n{number}" for number in range(1, count + 1)]
    else:
        affected_nodes = {node for fault in result.faults for node in fault.nodes}
        logging_nodes = {event.node for event in sources.events}
        names = sorted(affected_nodes | logging_nodes)
    upgrades = {} if sources.history is None else find_upgrades(sources.history.fault_events)
    rows = build_node_rows(names, sources.events, result.faults, result.duration_ns, upgrades)
    has_logged_elections = any(event.kind == "elected" and event.log is not None for event in sources.events)
    if sources.history is not None and not has_logged_elections:  # logs are more exact than polls
        events = sources.history.fault_events
        rows = tuple(with_stale_claims(row, list_stale_claims(events, row.node, result.duration_ns)) for row in rows)
    return {row.node: row for row in _with_service_names(rows, result)}


def _with_service_names(rows: Sequence[NodeRow], result: Result) -> Sequence[NodeRow]:
    try:
        services = convert(result.plan.get("services"), list[Service])
    except ValidationError:
        return rows  # the plan gives no roles
    if len(services) != len(rows):
        return rows
    has_groups = any(service.group for service in services)
    return [
        row if service.name == row.node and has_groups else replace(row, service=sanitize(service.name))
        for row, service in zip(rows, services, strict=True)
    ]


def _list_forced_kills(result: Result, sources: CounterexampleSources) -> tuple[str, ...]:
    """Describe the unplanned kills. Identical ones share a sentence."""
    kills = Counter(overrun.detail for overrun in sources.slow_stops)
    for fault in result.faults:
        for node in fault.killed_to_heal:
            kills[f"{node} had its server killed to heal the {fault.kind} fault."] += 1
    sentences = [text if count == 1 else f"{text} That happened {count} times." for text, count in kills.items()]
    return tuple(sanitize(sentence) for sentence in sentences)


def _make_headline_without_finding(result: Result) -> str:
    gaps = [gap.detail for gap in result.gaps if not gap.is_tolerated]
    if result.outcome == "untested" and (gaps or result.reason):
        first_sentence, _, _ = (gaps[0] if gaps else result.reason).partition(". ")
        return sanitize(first_sentence.removesuffix("."), NOTE_LIMIT)
    headline = _HEADLINES_WITHOUT_FINDING.get(result.outcome) or sanitize(result.headline.rstrip("."), TITLE_LIMIT)
    if result.outcome != "valid":
        return headline
    if result.interrupted:
        return f"{headline}, but the run was interrupted"
    if result.plan and not result.faults:
        return f"{headline}, but no fault was injected"
    caveats = [sanitize(caveat, limit=100) for caveat in result.caveats]
    if result.faults and caveats:
        return f"{headline}, but {' and '.join(caveats)}"
    return headline
