"""Markdown for step summaries: complete, small, and with every value escaped."""

from __future__ import annotations

import re

from hypothesis import given
from hypothesis import strategies as st

from splitbrain.reports.ci.markdown import escape_markdown, render_markdown
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from tests.support.synthetic_runs import FAULTS, Anomaly, Verdict, result_of, stale_anomaly, stale_history

SUMMARY_BYTES_MAX = 200_000  # GitHub drops a summary above 1 MiB; a job may have several


def test_a_violation_names_the_guarantee_and_how_to_reproduce_it() -> None:
    history = stale_history()
    text = render_markdown(result_of(history, [stale_anomaly(history)]))
    lines = text.splitlines()
    assert lines[0] == "## ✗ VIOLATION · Linearizability was violated."
    assert "1. **linearizability** key k17: p2 read 3 after p7 had read 5" in text
    assert "| ✗ violation | linearizability | 1 of 50 keys is not linearizable. The checker stops" in text
    assert "```sh\nsplitbrain run --nemesis partition,kill,pause --replication async --seed 8842\n```" in text
    assert "| UNPROVEN |" in text
    assert '"seed":8842' in text


def test_the_counterexample_comes_first_if_there_is_one() -> None:
    history = stale_history()
    result = result_of(history, [stale_anomaly(history)])
    text = render_markdown(result, build_counterexample(result, CounterexampleSources(history)))
    assert text.startswith("## ✗ VIOLATION · Linearizability violated")
    assert re.search(r"### Counterexample\n\n```text\n.*p2 reads k17.*├.*```", text, re.DOTALL)
    assert "- at least 1 non-linearizable operation" in text
    assert "```text" not in render_markdown(result)


def test_an_outcome_that_is_not_a_verdict_says_why() -> None:
    result = result_of(
        stale_history(), outcome="untested", headline="Nothing was really tested.", reason="No write ok."
    )
    text = render_markdown(result)
    assert text.startswith("## ? UNTESTED")
    assert "> **Why:** No write ok." in text
    assert "### Anomalies" not in text


def test_the_worst_run_stays_small() -> None:
    many = tuple(Anomaly("n", "g", "<" * 5000) for _ in range(100))
    verdicts = tuple(Verdict(f"c{number}", "invalid", "|" * 5000, many, {"anomalies": 9999}) for number in range(9))
    fields = {"reason": "[" * 99_999, "headline": "*" * 99_999, "repeat": "`" * 99_999, "plan": {"x": "y" * 999_999}}
    result = result_of(stale_history(), outcome="violation", verdicts=verdicts, faults=FAULTS * 200, **fields)
    text = render_markdown(result)
    assert len(text.encode()) < SUMMARY_BYTES_MAX
    assert "and 89,981 more anomalies" in text
    assert "and 550 more faults" in text


@given(st.text(st.characters(categories=("L", "P", "S", "N")), max_size=40))
def test_escaped_text_has_no_markup(text: str) -> None:
    safe = escape_markdown(text)
    bare = re.sub(r"&#\d+;", "", safe)
    assert not re.search(r"[\\`*_{}\[\]#+!|~@&<>$\"]", bare)
    assert re.sub(r"&#(\d+);", lambda match: chr(int(match[1])), safe) == text


def test_cell_contents_cannot_add_columns() -> None:
    verdicts = (Verdict("a|b", "valid", "c | d \n e"),)
    text = render_markdown(result_of(stale_history(), verdicts=verdicts))
    rows = [line for line in text.splitlines() if "a&#" in line]
    assert [row.count("|") for row in rows] == [4]


def test_a_fence_cannot_be_closed_from_inside() -> None:
    text = render_markdown(result_of(stale_history(), repeat="splitbrain ```\n# heading"))
    assert "````sh\nsplitbrain ```\\u000a# heading\n````" in text
