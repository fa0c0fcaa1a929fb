"""The page of one night: what is new with its story, then what is open or flaky, then every configuration."""

from __future__ import annotations

import shlex
from collections import Counter
from typing import Any

from markupsafe import Markup

from splitbrain.harness.archive.triage import STATES, TriagedFinding, estimate_share
from splitbrain.reports.ci.night import render_night_markdown
from splitbrain.reports.html.index_page import STATE_LABELS, describe_finding, format_night, link_to_run
from splitbrain.reports.html.picture import draw_story
from splitbrain.reports.html.shell import render_page
from splitbrain.reports.html.svg import element, group, share
from splitbrain.reports.night import DETAIL_MAX, NightCombination, NightSummary
from splitbrain.reports.text import sanitize


def render_night(summary: NightSummary) -> bytes:
    """Render the page of a night, to be saved in a subfolder of the store."""
    counts = Counter(finding.state for finding in summary.triage.findings)
    files = ["--store", summary.store, "--known", summary.known]
    findings = [
        {
            **describe_finding(finding),
            "interval": _draw_interval(finding.failed, finding.runs) if finding.anomaly else "",
            "story": summary.stories.get(finding.example.run),
            "compare": _format_comparison(summary.store, finding),
            "mark": shlex.join(["splitbrain", "runs", "known", finding.id, "REASON", *files]),
            "changes": _describe_changes(finding),
            "run": finding.example.run,
            "why": sanitize(finding.why, 300),
        }
        for finding in summary.triage.findings
    ]
    shown: set[str] = set()
    for finding in findings:  # one run may show several findings, and has one story
        if finding["run"] in shown:
            finding["story"] = None
        finding["picture"] = draw_story(finding["story"]) if finding["story"] else None
        shown.add(finding["run"])
    return render_page(
        "night.html",
        summary=summary,
        day=format_night(summary.night),
        counts=[(state, counts[state]) for state in STATES if counts[state]],
        gaps=[(gap.state, sanitize(gap.subject), sanitize(gap.detail, DETAIL_MAX)) for gap in summary.gaps],
        new=[finding for finding in findings if finding["state"] == "new"],
        others=[finding for finding in findings if finding["state"] != "new"],
        combinations=[_combination(one) for one in summary.combinations()],
        markdown=render_night_markdown(summary),
        words=STATE_LABELS,
    )


def _describe_changes(finding: TriagedFinding) -> str:
    """Which versions differ from those of the last good run; "" if none do."""
    before = finding.good.versions if finding.good else {}
    now = finding.example.versions
    changes = [f"{name} from {old} to {now[name]}" for name, old in before.items() if now.get(name, old) != old]
    return sanitize(f"Changed since the last good run: {'; '.join(changes)}.", 600) if changes else ""


def _format_comparison(store: str, finding: TriagedFinding) -> str:
    """The command that compares a finding's run with the last good one; "" unless both are stored single runs."""
    runs = [f"{store}/{one.run}" for one in (finding.good, finding.example) if one and one.page and one.kind == "run"]
    return shlex.join(["splitbrain", "runs", "compare", *runs]) if len(runs) == 2 else ""


def _combination(combination: NightCombination) -> dict[str, Any]:
    runs = sum(record.decided for record in combination.records)
    outages = [record.unavailable_s for record in combination.records if record.unavailable_s is not None]
    return {
        "configuration": sanitize(combination.configuration, 300),
        "fault": sanitize(combination.fault, 100),
        "state": combination.state,
        "failed": combination.failed,
        "runs": runs,
        "interval": _draw_interval(combination.failed, runs) if runs else "",
        "out": f"{max(outages):.2f} s" if outages else "",
        "link": link_to_run(next((one for one in combination.records if one.findings), combination.records[0])),
    }


def _draw_interval(failed: int, runs: int) -> Markup:
    """Draw the confidence interval of the failure rate, as a bar between 0 and 100 %."""
    low, high = estimate_share(failed, runs)
    parts = [
        element("rect", x=0, y=6, width="100%", height=2, class_="rail"),
        element("rect", x=share(low), y=4, width=share(high - low), height=6, rx=3, class_="likely"),
        element("rect", x=share(0.98 * failed / runs if runs else 0), y=1, width=4, height=12, rx=2, class_="seen"),
    ]
    return element(
        "svg", group(parts), width="100%", height=14, role="img", aria_label=f"{100 * low:.0f} to {100 * high:.0f} %"
    )
