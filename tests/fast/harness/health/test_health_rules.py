"""Both sides of the rules about traffic, damaged nodes, replicas and missing data."""

from itertools import product

import pytest

from splitbrain.harness.health import outages, replicas
from splitbrain.harness.health.missing_data import check_data_exists
from splitbrain.harness.health.node_exemptions import find_exit_exemption, find_probe_exemption, may_stay_down
from splitbrain.harness.health.traffic import collect_traffic
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.observations.audits import Audit
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import CLUSTER, Limit, Sample, ServerExit
from splitbrain.plan import Plan
from splitbrain.verdicts.fault_facts import FaultFacts
from tests.support.synthetic_histories import Script
from tests.support.synthetic_servers import make_servers

NODES = ("n1", "n2", "n3", "n4")


def make_fault(nodes=("n1",), at_s=10, **facts):
    """Its healing begins after 9 s, and takes one more."""
    times = {"start_ns": at_s * 10**9, "healing_ns": (at_s + 9) * 10**9, "stop_ns": (at_s + 10) * 10**9}
    return FaultWindow("fault-1", "fault", nodes, stored_facts=FaultFacts(**facts), **times)


@pytest.mark.parametrize(
    ("facts", "node", "started_s", "allowed_s"),
    [
        ({}, "n1", 0, []),
        ({"damage": "permanent"}, "n1", 0, [10, 25, 26]),
        ({"damage": "permanent"}, "n2", 0, []),
        ({"voids_guarantees": True}, "n2", 0, [10, 25, 26]),
        ({"damage": "until restarted"}, "n1", 18, [25, 26]),
        ({"damage": "until restarted"}, "n1", 19, []),
        ({"damage": "while recovering"}, "n1", 19, [25]),
        ({"damage": "while recovering"}, "n2", 0, []),
    ],
)
def test_a_server_may_exit_only_while_damage_can_reach_it(facts, node, started_s, allowed_s):
    for time_s in (time_s for time_s in (9, 10, 25, 26) if time_s > started_s):
        server_exit = ServerExit(node=node, code=1, last_lines="", started_s=started_s, noticed_s=time_s)
        assert bool(find_exit_exemption(server_exit, [make_fault(**facts)])) == (time_s in allowed_s), time_s


def test_a_damaged_node_must_serve_once_it_has_started_after_the_repair():
    for effect, node, at_s in product(("kills", "restarts", "pauses"), ("n1", "n2"), (9, 10, 18, 19)):
        faults = [make_fault(damage="until restarted"), make_fault((node,), at_s, effect=effect)]
        started_s = {"kills": at_s + 9, "restarts": at_s, "pauses": 0}[effect]
        assert may_stay_down("n1", faults) == (node != "n1" or started_s < 19), (effect, node, at_s)


@pytest.mark.parametrize(
    ("down", "probe", "effects"),
    [
        *[(0, probe, [None, None, None]) for probe in ("ready", "reads", "writes")],
        *[(down, "ready", ["expected", None, "expected"]) for down in (1, 2)],
        (1, "reads", ["expected", None, "unclear"]),
        (1, "writes", ["expected", "unclear", "unclear"]),
        *[(2, probe, ["expected"] * 3) for probe in ("reads", "writes")],
    ],
)
def test_the_exemptions_of_a_damaged_node_a_healthy_node_and_the_cluster(down, probe, effects):
    for damage in ("permanent", "until restarted"):
        faults = [make_fault((node,), damage=damage) for node in NODES[:down]]
        found = [
            find_probe_exemption(probe, node, Plan(nodes=len(NODES)), faults, ()) for node in ("n1", "n4", CLUSTER)
        ]
        assert [each and each.effect for each in found] == effects


@pytest.mark.parametrize("state", ["agreed", "diverged", "behind", "unsettled"])
def test_replicas_that_should_agree_but_differ_are_a_violation_or_a_gap(state):
    for is_overdue, kind, damaged in product((False, True), ("set", "estimate", "default"), range(3)):
        audit = Audit(began_s=30, ended_s=40, state=state, is_final=True, behind=NODES[:2], is_overdue=is_overdue)
        audits = (Audit(began_s=1, ended_s=2, state="agreed"), audit)
        run = (
            make_servers(audits=audits, recovery=Limit(name="recovery", seconds=5, kind=kind)),
            [make_fault(NODES[:damaged], damage="permanent")],
        )
        is_wrong = state == "diverged" or (state == "behind" and damaged < 2)
        is_proven = is_wrong and is_overdue and (state == "diverged" or kind != "default")
        verdict = replicas.check_replicas(*run)
        assert (verdict and verdict.anomalies[0].proven_ns) == (40 * 10**9 if is_proven else None)
        assert any(not gap.is_tolerated for gap in replicas.find_gaps(*run)) == (is_wrong and not is_proven)
        assert replicas.may_be_lagging(*run) == (state != "agreed" and not is_proven)


def test_all_data_is_lost_only_if_a_majority_finally_says_so_and_no_node_serves():
    for write, *errors in product(("ok", "info"), *[("no-data", "timeout", None)] * 4):
        script = Script()
        script.write(0, 1, end=write)
        script.event(NEMESIS, "info", FINAL_READS)
        for node, error in zip(NODES * 2, ["no-data"] * 4 + errors, strict=True):
            script.event(1, "invoke", "read", node=node)
            script.event(1, "fail" if error else "ok", "read", node="n1", error=error)
        is_lost = write == "ok" and all(errors) and errors.count("no-data") > 2
        assert bool(check_data_exists(script.history(), [make_fault()], 4)) == is_lost, errors
        assert not check_data_exists(script.history(), [make_fault(), FaultWindow("not healed", "kill")], 4)


@pytest.mark.parametrize(("rate", "needed"), [(0.9, 9), (0.5, 35), (0.2, 118)])
def test_an_outage_takes_the_documented_number_of_failures_that_the_server_caused(rate, needed):
    for count, error in product((needed - 1, needed), ("timeout", "throttled", "malformed-response", "unsupported")):
        samples = [Sample(0, 0, is_served=False, error=error)] * count
        assert outages.is_proven(samples, rate) == (count == needed and error == "timeout")


@pytest.mark.parametrize(
    ("baseline", "asked", "answered", "error", "waited_s", "parts"),
    [
        ("121212", None, None, "timeout", 1, {CLUSTER, "k", "n2"}),  # the first node of its client
        ("121212", None, None, "timeout", 0, set()),  # it gave up sooner than a success takes
        ("121212", None, None, "unavailable", 0, {CLUSTER, "k"}),
        ("121212", None, "n1", "timeout", 1, {CLUSTER, "k", "n1"}),
        ("12121", "n1", "n2", "unavailable", 1, {CLUSTER, "k", "n1"}),
        ("1212", "n1", None, "unavailable", 1, set()),  # only leaders serve, and n1 no longer leads
        ("111222", "n2", None, "unavailable", 1, {CLUSTER, "k"}),
        ("111222", None, None, "timeout", 1, {CLUSTER, "k"}),
        ("111111", "n2", None, "unavailable", 1, {CLUSTER, "k"}),
    ],
)
def test_a_failure_counts_for_each_part_that_should_have_served(baseline, asked, answered, error, waited_s, parts):
    script = Script()
    for number in baseline:
        script.write(0, 1, node=f"n{number}")
    script.fault("start")
    script.fault("stop")
    script.event(5, "invoke", "write", 2, node=asked)
    script.wait(waited_s - 0.001)
    script.event(5, "info", "write", 2, node=answered, error=error)
    [traffic] = collect_traffic(script.events, Plan(nodes=3, concurrency=4))
    assert len(traffic.baseline) == len(baseline)
    assert {series.node or series.key for series in traffic.all_series if not series.samples[-1].is_served} == parts
