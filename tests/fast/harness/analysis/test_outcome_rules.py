"""The precedence of outcomes, and the violations that allowed stale reads must not hide."""

from itertools import combinations, product

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.analysis.outcome import decide
from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.analysis.without_reads import UPDATES, VALUES, find_hidden_violations
from splitbrain.verdicts.result import Finding
from splitbrain.verdicts.verdict import MISSED_WRITES, Anomaly, AnomalyKind, Verdict
from tests.support.synthetic_histories import Script
from tests.support.synthetic_runs import about


def violate(name, cause="corruption", **fields):
    kind = AnomalyKind(name=name, headline=name, one=name, many=name, cause=cause)
    verdict = about(name, "invalid", anomalies=(Anomaly(name=name, guarantee=name, sentence=name),), kinds=(kind,))
    return verdict, Finding(kind=kind, count=1, checker=name, guarantees=(name,), **fields)


PRECEDENCE = [
    ("violation", *violate("bug", guaranteed=True)),
    ("violation", *violate("undeclared")),
    ("inconclusive", about("refuted", "unknown", is_refuted=True), None),
    ("untested", *violate("unclear", guaranteed=False, is_unclear=True)),
    ("untested", Verdict("coverage", "unknown", role="coverage"), None),
    ("inconclusive", about("slow", "unknown"), None),
    ("valid", about("held", "valid"), None),
    ("untested", Verdict("hint", "unknown", role="advisory"), None),
    ("untested", Verdict("statistics", "valid", role="measure"), None),
]


@pytest.mark.parametrize("failed", [None, "infrastructure", "harness"])
def test_the_most_urgent_evidence_decides_the_outcome(failed):
    for rows in (rows for count in (1, 2, 3) for rows in combinations(PRECEDENCE, count)):
        (first, *_), verdicts, findings = zip(*rows, strict=True)
        decision = decide(verdicts, list(filter(None, findings)), failed and Failure(failed, "It broke."))
        assert decision.outcome == (first if first == "violation" and failed != "harness" else failed or first), rows
        assert decision.without_expected is None
        assert not failed or all(row.outcome != "valid" for row in decision.guarantees)


@pytest.mark.parametrize("causes", [(), ("stale read",), ("lost write",), ("lost write", "stale read")])
def test_an_undecided_checker_is_ignored_only_if_expected_stale_reads_explain_it(causes):
    for missed, failed in product((0, 1), (None, "infrastructure")):
        expected = [violate(cause, cause, guaranteed=False) for cause in causes]
        verdicts = [about("held", "valid"), about("durability", "unknown", counts={MISSED_WRITES: missed})]
        verdicts += [verdict for verdict, _ in expected]
        decision = decide(verdicts, [finding for _, finding in expected], failed and Failure(failed, "It broke."))
        outcome = "valid" if missed and "stale read" in causes else "inconclusive"
        assert (decision.without_expected or decision).outcome == (failed or outcome)


@pytest.mark.parametrize("compares_by_reading", [False, True])
@pytest.mark.parametrize(
    ("f", "arguments", "passes"),
    [
        *[("read", [value], []) for value in (0, 1, 2, "info")],
        *[("read", [value], [VALUES]) for value in ("garbage", "fail", "other key", "later")],
        ("read", ["garbage", None, "info"], []),
        ("cas", [2, 3], []),
        ("cas", [1, 3], [UPDATES]),
    ],
)
def test_stale_reads_hide_neither_a_value_without_a_source_nor_a_conflict(f, arguments, passes, compares_by_reading):
    script = Script(initial=0)
    script.write(0, 1)
    script.cas(0, 1, 2)
    script.write(0, "other key", key="other")
    for end in ("fail", "info"):
        script.write(0, end, end=end)
    for stale in (0, 1):
        script.read(1, stale)
    getattr(script, f)(2, *arguments)
    script.write(3, "later")
    assert list_passes(script, compares_by_reading) == passes


@pytest.mark.parametrize(("compares_by_reading", "passes"), [(False, [UPDATES]), (True, [])])
def test_a_stale_comparison_is_a_conflict_unless_the_system_compares_by_reading(compares_by_reading, passes):
    script = Script(fail_cas="mismatch")
    script.write(0, 1)
    script.write(0, 2)
    script.cas(0, 2, 3, end="fail", current=[1])
    assert list_passes(script, compares_by_reading) == passes


def list_passes(script, compares_by_reading):
    checkers = [Linearizability("register")]
    found = list(
        find_hidden_violations(script.history(), checkers, Budget(10), compares_by_reading=compares_by_reading)
    )
    for verdict in found:
        causes = {kind.name: kind.cause for kind in verdict.kinds}
        assert {causes[anomaly.name] for anomaly in verdict.anomalies} in ({"corruption"}, {"lost write"})
    return [verdict.checker for verdict in found]
