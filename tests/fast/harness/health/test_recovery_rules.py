"""The two tables of `recovery.py`, on runs whose only fault is healed at 2 s, and whose limit is 5 s."""

import pytest

from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.recovery import RECOVERY, check_recovery
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.observations.servers import CLUSTER, Limit, ProbeResult, Sample, Series
from splitbrain.plan import Plan
from tests.support.synthetic_histories import MS, Script
from tests.support.synthetic_servers import make_servers


def judge(kind, writes="", final_errors=(), **observed):
    """After the heal, there are four `writes` per second, of which "+" succeeds. Only n2 has `final_errors`."""
    script = Script()
    for value in range(100):
        script.write(0, value)
    script.fault("start")
    script.time = 1999 * MS
    script.fault("stop")
    for sign in writes:
        script.write(0, 1, end="ok" if sign == "+" else "fail")
        script.time += 248 * MS
    script.event(NEMESIS, "info", FINAL_READS)
    script.read(0, 1)
    for error in final_errors:
        script.event(0, "invoke", "read", node="n2")
        script.event(0, "fail", "read", error=error)
    limit = Limit(name="recovery", seconds=5, kind=kind)
    run = RecordedRun(
        script.history(), Plan(nodes=3), make_servers(recovery=limit, events=len(script.events), **observed)
    )
    if check_recovery(run):
        return "violation"
    return "valid" if all(gap.is_tolerated for need in RECOVERY.needs for gap in need(run)) else "untested"


def probe(name, node=CLUSTER, ending="timed out", **fields):
    return ProbeResult(probe=name, node=node, ending=ending, **fields)


@pytest.mark.parametrize(
    ("probes", "outcomes"),
    [
        ([probe("writes")], "violation untested untested"),
        ([probe("writes", is_required=False)], "valid valid valid"),
        ([probe("ready", is_required=False)], "violation valid valid"),
        ([probe("listens", "n1")], "violation violation untested"),
        ([probe("listens", "n1", "abandoned")], "untested untested untested"),
        ([probe("runs", "n1", "crash loop"), probe("listens", "n2", "passed")], "violation violation violation"),
        ([probe("runs", "n1", "crash loop"), probe("listens", "n2")], "violation violation untested"),
        ([probe("reads", "n1"), probe("reads", "n2", "passed")], "violation violation untested"),
        ([probe("reads", "n1"), probe("listens", "n2", "passed")], "violation untested untested"),
        ([probe("writes", "n1"), probe("reads", "n2", "passed")], "violation untested untested"),
        ([probe("listens", "n1", "passed", failed_s=7)], "valid valid valid"),
        ([probe("listens", "n1", "passed", failed_s=8, is_required=False)], "valid valid valid"),
        ([probe("reads", "n1", "passed", failed_s=8)], "valid valid valid"),  # its series decides
        ([probe("reads", "n1", "passed"), probe("listens", "n1", "passed", failed_s=7.1)], "violation valid valid"),
    ],
)
def test_what_a_probe_means_under_a_declared_an_estimated_and_a_default_limit(probes, outcomes):
    assert [judge(kind, probes=probes) for kind in ("set", "estimate", "default")] == outcomes.split()


@pytest.mark.parametrize(
    ("writes", "signs", "fields", "outcome"),
    [
        ("", "-" * 4, {}, "valid"),
        ("", "-" * 5, {}, "untested"),
        ("", "-" * 8, {}, "untested"),
        ("", "-" * 9, {}, "violation"),
        ("", "-" * 9, {"is_assumed": True}, "untested"),
        ("", "+" * 6 + "-" * 9, {}, "violation"),
        ("", "+" * 7 + "-" * 21, {}, "untested"),  # seven successes are a recovery
        ("", "+" * 7 + "-" * 22, {}, "violation"),
        ("", ("+" * 7 + "-" * 15) * 2, {}, "untested"),
        ("---" + "+" * 7, "-" * 9, {}, "untested"),
        *[("+" * 7, "-" * 9, other, "violation") for other in ({"key": "k"}, {"node": "n2"}, {"f": "cas"})],
        ("-" * 25 + "+" * 9, "", {}, "valid"),  # one second beyond the limit is only a burst
        ("-" * 26 + "+" * 9, "", {}, "untested"),
        ("-" * 22 + "+" * 9, "", {"spacing_s": 1}, "untested"),  # the probes are too coarse to rule it out
    ],
)
def test_an_outage_after_the_limit_is_a_violation_only_if_probes_prove_it(writes, signs, fields, outcome):
    samples = [Sample(7 + step / 4, 7.1 + step / 4, sign == "+") for step, sign in enumerate(signs + "+" * 9)]
    series = Series(access="writes", expected=0.9, samples=samples, **{"f": "write", "spacing_s": 0.25} | fields)
    assert judge("set", writes, series=[series]) == outcome
    assert judge("estimate", writes, series=[series]) == "valid"


@pytest.mark.parametrize(
    ("evidence", "outcome"),
    [
        ({"writes": "-" * 40}, "valid"),
        ({"writes": "-" * 42}, "untested"),  # more than 10 s
        ({"writes": "-" * 42 + "+" * 7}, "valid"),
        ({"writes": "-" * 42, "probes": [probe("writes", ending="passed")]}, "untested"),
        ({"writes": "-" * 42, "probes": [probe("writes", ending="passed", failed_s=13)]}, "valid"),
        ({"final_errors": ["timeout"]}, "valid"),
        ({"final_errors": ["timeout"] * 2}, "untested"),
        ({"final_errors": ["timeout", "unavailable", "timeout"]}, "valid"),
        ({"final_errors": ["timeout"] * 2, "probes": [probe("reads", "n2", "passed")]}, "valid"),
        ({"final_errors": ["timeout"] * 2, "probes": [probe("listens", "n2", "passed")]}, "untested"),
    ],
)
def test_a_run_that_ends_in_an_outage_is_untested_unless_a_probe_saw_the_recovery(evidence, outcome):
    assert judge("default", **evidence) == outcome
