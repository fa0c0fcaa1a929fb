"""Renders the HTML report of a nightly run: new bugs with their counterexamples, other findings, all configurations."""

from __future__ import annotations

import shlex
from collections import Counter
from typing import Any

from splitbrain.archive.triage import TriagedFinding
from splitbrain.reports.ci.nightly import render_nightly_markdown
from splitbrain.reports.html.index_page import format_nightly, link_to_run
from splitbrain.reports.html.picture import draw_counterexample
from splitbrain.reports.html.shell import render_page
from splitbrain.reports.nightly import (
    DETAIL_MAX,
    NightlyCombination,
    NightlyEntry,
    NightlySummary,
    find_longest_outage_s,
)
from splitbrain.reports.text import SENTENCE_LIMIT, sanitize


def render_nightly(summary: NightlySummary) -> bytes:
    """Render the HTML report of a nightly run, to be saved in a subdirectory of the store."""
    entries = summary.entries()
    counts = Counter((entry.first.state, entry.first.word) for entry in entries)
    findings = [_describe_entry(summary, entry) for entry in entries]
    return render_page(
        "nightly.html",
        summary=summary,
        day=format_nightly(summary.nightly),
        counts=counts,
        problems=[
            (problem.state, sanitize(problem.subject), sanitize(problem.detail, DETAIL_MAX))
            for problem in summary.problems
        ],
        new=[finding for finding in findings if finding["state"] == "new"],
        others=[finding for finding in findings if finding["state"] != "new"],
        combinations=[_describe_combination(combination) for combination in summary.combinations()],
        markdown=render_nightly_markdown(summary),
    )


def _describe_entry(summary: NightlySummary, entry: NightlyEntry) -> dict[str, Any]:
    counterexample = summary.counterexamples.get(entry.run) if entry.first.state == "new" else None
    options = ["--store", summary.store, "--known", summary.known]
    mark_known = [["splitbrain", "runs", "known", finding.id, "REASON", *options] for finding in entry.findings]
    return {
        "state": entry.first.state,
        "word": entry.first.word.capitalize(),
        "headline": entry.headline,
        "where": entry.configuration,
        "link": link_to_run(entry.first.example),
        "counterexample": counterexample,
        "picture": draw_counterexample(counterexample) if counterexample else None,
        "reproduce": entry.reproduce,
        "mark_known": " && ".join(map(shlex.join, mark_known)),
        "changes": _describe_changes(entry.first),
        "why": entry.why,
        "evidence": entry.evidence,
    }


def _describe_changes(finding: TriagedFinding) -> str:
    """List the versions that have changed since the last good run; "" if none do."""
    if finding.good is None:
        return ""
    changes = []
    for name, old in finding.good.versions.items():
        new = finding.example.versions.get(name, old)
        if new != old:
            changes.append(f"{name} from {old} to {new}")
    if not changes:
        return ""
    return sanitize(f"Changed since the last good run: {'; '.join(changes)}.", SENTENCE_LIMIT)


def _describe_combination(combination: NightlyCombination) -> dict[str, Any]:
    decided = sum(record.decided for record in combination.records)
    runs = max(decided, combination.failed)  # a run that lacks coverage can fail without counting as decided
    outage_s = find_longest_outage_s(combination.records)
    return {
        "configuration": combination.description,
        "tested": combination.tested,
        "result": combination.result.capitalize(),
        "state": combination.state,
        "failed": combination.failed,
        "runs": runs,
        "out": "" if outage_s is None else f"{outage_s:.2f} s",
        "link": link_to_run(combination.example),
    }
