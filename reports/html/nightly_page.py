"""Renders the page of one nightly run: what is new with its counterexample, then what is open or flaky, then every configuration."""

from __future__ import annotations

import shlex
from collections import Counter
from typing import Any

from markupsafe import Markup

from splitbrain.archive.triage import STATES, TriagedFinding, estimate_share
from splitbrain.reports.ci.nightly import render_nightly_markdown
from splitbrain.reports.html.index_page import STATE_LABELS, describe_finding, format_nightly, link_to_run
from splitbrain.reports.html.picture import draw_counterexample
from splitbrain.reports.html.shell import render_page
from splitbrain.reports.html.svg import element, format_share, group
from splitbrain.reports.nightly import DETAIL_MAX, NightlyCombination, NightlySummary, find_longest_outage_s
from splitbrain.reports.text import SENTENCE_LIMIT, sanitize


def render_nightly(summary: NightlySummary) -> bytes:
    """Render the page of a nightly run, to be saved in a subdirectory of the store."""
    counts = Counter(finding.state for finding in summary.triage.findings)
    findings = _describe_findings(summary)
    return render_page(
        "nightly.html",
        summary=summary,
        day=format_nightly(summary.nightly),
        counts=[(state, counts[state]) for state in STATES if counts[state]],
        gaps=[(gap.state, sanitize(gap.subject), sanitize(gap.detail, DETAIL_MAX)) for gap in summary.gaps],
        new=[finding for finding in findings if finding["state"] == "new"],
        others=[finding for finding in findings if finding["state"] != "new"],
        combinations=[_describe_combination(combination) for combination in summary.combinations()],
        markdown=render_nightly_markdown(summary),
        words=STATE_LABELS,
    )


def _describe_findings(summary: NightlySummary) -> list[dict[str, Any]]:
    file_options = ["--store", summary.store, "--known", summary.known]
    untold_counterexamples = dict(summary.counterexamples)
    descriptions = []
    for finding in summary.triage.findings:
        counterexample = untold_counterexamples.pop(
            finding.example.run, None
        )  # one run may show several findings, and has one counterexample
        description = {
            **describe_finding(finding),
            "interval": _draw_interval(finding.failed, finding.runs) if finding.anomaly else "",
            "counterexample": counterexample,
            "picture": draw_counterexample(counterexample) if counterexample else None,
            "mark": shlex.join(["splitbrain", "runs", "known", finding.id, "REASON", *file_options]),
            "changes": _describe_changes(finding),
            "run": finding.example.run,
            "why": sanitize(finding.why),
        }
        descriptions.append(description)
    return descriptions


def _describe_changes(finding: TriagedFinding) -> str:
    """Say which versions have changed since the last good run; "" if none do."""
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
    example = next((record for record in combination.records if record.findings), combination.records[0])
    return {
        "configuration": sanitize(combination.configuration),
        "fault": sanitize(combination.fault, limit=100),
        "state": combination.state,
        "failed": combination.failed,
        "runs": runs,
        "interval": _draw_interval(combination.failed, runs) if runs else "",
        "out": "" if outage_s is None else f"{outage_s:.2f} s",
        "link": link_to_run(example),
    }


def _draw_interval(failed: int, runs: int) -> Markup:
    """Draw the confidence interval of the failure rate, as a bar between 0 and 100 %."""
    low, high = estimate_share(failed, runs)
    marker_left = 0.98 * failed / runs if runs else 0  # at 100 %, the marker must still be inside
    parts = [
        element("rect", x=0, y=6, width="100%", height=2, class_="rail"),
        element("rect", x=format_share(low), y=4, width=format_share(high - low), height=6, rx=3, class_="likely"),
        element("rect", x=format_share(marker_left), y=1, width=4, height=12, rx=2, class_="seen"),
    ]
    label = f"{100 * low:.0f} to {100 * high:.0f} %"
    return element("svg", group(parts), width="100%", height=14, role="img", aria_label=label)
