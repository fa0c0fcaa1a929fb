"""Scenarios: how they are sampled, and how the script keeps pace with a fake cluster."""

from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace

from splitbrain.generator.context import ThreadContext
from splitbrain.harness.faults.schedule.failovers import SKEWS, sample_failovers
from splitbrain.harness.faults.schedule.pacing import RESTED_WRITES
from splitbrain.harness.faults.schedule.recording import build_exact_plan
from splitbrain.harness.faults.schedule.scenarios import SCENARIOS, list_feasible, sample_scenarios
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.harness.faults.schedule.validation import check_lists
from splitbrain.harness.faults.targets import with_nodes_for_services
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.system import System
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.profile import learn_profile
from splitbrain.plan import Plan
from splitbrain.plan.groups import Group
from splitbrain.plan.plan import Service
from splitbrain.plan.script import PlannedFault, Trigger
from splitbrain.randomness.streams import Streams

TICK_NS = 100_000_000
ALL_KINDS = sorted(set().union(*(scenario.kinds for scenario in SCENARIOS.values())))


def draw(names, length_s=30.0):
    return sample_scenarios(names, length_s, Streams(1).stream("schedule"))


@dataclass
class FakeCluster:
    """A cluster that elects `election_s` after a fault on its leader, and is down for `recovery_s` after each fault.

    Two nodes take writes in turn, but one of them only `lagging_s` after the recovery.
    """

    election_s: float
    recovery_s: float = 0.0
    elects: bool = True
    is_real: bool = False
    lagging_s: float = 0.0
    events: list[Op] = field(default_factory=list)

    def run(self, faults, length_s, **settings):
        """Play the faults against this cluster, one tick at a time. Returns their windows."""
        script = FaultScript.of(faults, Lifecycle(elects=self.elects), length_s, is_real=self.is_real, **settings)
        ctx = ThreadContext.start(1, Streams(0).stream("generator"), nemesis=True)
        generation = 0
        elected_s = 0.0  # when the election will end; None while there is a leader
        serves_s = 0.0  # when the cluster serves again

        def record(op):
            nonlocal script
            self.events.append(replace(op, index=len(self.events), time=ctx.time_ns))
            script = script.update(ctx, self.events[-1])

        for now_ns in range(0, round(length_s * 1e9), TICK_NS):
            ctx = ctx.at(now_ns)
            now_s = now_ns / 1e9
            if elected_s is not None and now_s >= elected_s:
                elected_s = None
                generation += 1
                value = {"node": f"n{generation}", "known_by": "status"}
                record(Op(process=NEMESIS, type="info", f=LEADER_SEEN, value=value))
            if elected_s is None and now_s >= serves_s:
                record(Op(process=0, f="write"))
                is_second = now_s >= serves_s + self.lagging_s * (serves_s > 0) and now_ns // TICK_NS % 2
                record(Op(process=0, f="write").ok(node="b" if is_second else "a"))

            step = script.op(ctx)
            if step is None:
                continue
            op, rest = step
            if not isinstance(op, Op) or op.time > now_ns:
                continue
            script = rest
            record(op)
            if "missed" in op.value:
                record(op.fail("no-target"))
                continue
            value = {**op.value, "fault": f"f{op.value['planned']}", "nodes": [f"n{generation}"], "roles": ["leader"]}
            record(op.ok(value))
            if op.f.startswith("start-"):
                elected_s = now_s + self.election_s
            else:
                serves_s = now_s + self.recovery_s
                if elected_s:
                    elected_s = now_s  # the old leader is back
        return fault_windows(self.events)

    def served_share(self, length_s):
        served_ticks = sum(op.f == "write" and op.type == "ok" for op in self.events)
        return served_ticks * TICK_NS / 1e9 / length_s


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario_is_a_valid_plan_of_the_fault_types_that_it_declares(name):
    faults = draw([name], 3.0)
    services = tuple(Service(name=name, is_called=name == "app", is_hit=True) for name in ("app", "db", "cache"))
    check_lists(with_nodes_for_services(Plan(nodes=3, faults=faults, services=services)), System(), (), observed=False)
    assert {fault.kind for fault in faults} == SCENARIOS[name].kinds


def test_every_scenario_is_sampled_before_one_is_repeated():
    names = list(SCENARIOS)
    drawn = list(dict.fromkeys(fault.scenario for fault in draw(names, 60.0)))
    assert [scenario.partition("#")[0] for scenario in drawn[: len(names)]] == names


def test_a_store_without_a_disk_loses_only_a_leader_that_can_be_replaced():
    names = list_feasible(
        [*ALL_KINDS, "restart", "crash-loop", "corrupt"], Plan(nodes=3), keeps_data=False, elects=True
    )
    harmless = ("partition", "pause", "clock-skew", "latency", "membership", *SCENARIOS["break-connections"].kinds)
    kills = [fault for fault in draw(names) if fault.kind not in harmless]
    assert {(fault.kind, fault.target, fault.cue, fault.until) for fault in kills} == {
        ("kill", "leader", "replaced", "served")
    }
    assert list_feasible(["partition", "kill"], Plan(nodes=1), keeps_data=False, elects=True) == []


@pytest.mark.parametrize(("writes", "length_s"), [(20, 2.0), (1000, 10.0)], ids=["reached", "a third of the run"])
def test_a_lag_lasts_until_enough_writes_are_acknowledged(writes, length_s):
    lag = PlannedFault(kind="kill", scenario="lag", until="lagged", writes=writes, duration_s=0.0)
    (window,) = FakeCluster(election_s=0.0).run([lag], 30.0)  # it acknowledges ten writes a second
    assert (window.stop_ns - window.start_ns) / 1e9 == pytest.approx(length_s, abs=0.15)


def test_a_fast_system_gets_thirty_faults_a_minute():
    assert len(FakeCluster(election_s=0.3).run(draw(["partition-leader"], 60.0), 60.0)) >= 30


def test_a_partition_outlasts_an_election_that_is_far_slower_than_expected():
    cluster = FakeCluster(election_s=30.0)
    windows = cluster.run(draw(["partition-leader"], 200.0), 200.0)
    lengths_s = [(window.stop_ns - window.start_ns) / 1e9 for window in windows if window.stop_ns]
    assert lengths_s[0] < 10
    assert 30 < lengths_s[-1] < 32
    assert learn_profile(cluster.events).election_s == pytest.approx(30.0, abs=0.2)


def test_faults_do_not_wait_ever_longer_for_a_system_that_never_elects():
    windows = FakeCluster(election_s=1000.0, elects=False).run(draw(["partition-leader"], 60.0), 60.0)
    assert len(windows) >= 4
    assert all(window.stop_ns - window.start_ns < 7e9 for window in windows[:-1])


def test_a_system_that_recovers_slowly_gets_time_to_serve():
    cluster = FakeCluster(election_s=0.5, recovery_s=5.0)
    cluster.run(draw(["partition-leader"], 60.0), 60.0)
    assert cluster.served_share(60.0) > 0.4
    assert learn_profile(cluster.events).recovery_s == pytest.approx(5.0, abs=0.2)


@pytest.mark.parametrize(
    ("is_real", "lagging_s", "pause_s"), [(False, 0.0, 8.0), (True, 0.0, 1.0), (True, 5.0, 5.0), (True, 99.0, 8.0)]
)
def test_a_real_cluster_rests_after_an_outage_only_until_all_its_nodes_have_worked(is_real, lagging_s, pause_s):
    cluster = FakeCluster(election_s=9.0, is_real=is_real, lagging_s=lagging_s)
    cut = PlannedFault(kind="partition", scenario="first", at_s=1.0, duration_s=9.0)
    first, second = cluster.run([cut, replace(cut, scenario="second")], 90.0)
    assert (second.start_ns - first.stop_ns) / 1e9 == pytest.approx(pause_s, abs=0.35)


@pytest.mark.parametrize(("is_real", "writes"), [(False, 1), (True, RESTED_WRITES)])
def test_a_new_real_cluster_takes_some_writes_before_its_first_fault(is_real, writes):
    cluster = FakeCluster(election_s=1.0, is_real=is_real)
    [cut] = cluster.run([PlannedFault(kind="partition", scenario="first", duration_s=1.0)], 90.0)
    assert cut.start_ns / TICK_NS == pytest.approx(writes, abs=2)


def test_a_kill_is_abandoned_where_no_partition_replaces_the_leader():
    cluster = FakeCluster(election_s=float("inf"))
    faults = draw(["partition-then-kill"])
    windows = cluster.run(faults[:2], 30.0)
    assert [window.kind for window in windows] == ["partition"]
    assert [op.f for op in cluster.events if op.type == "fail"] == ["start-kill"]


@pytest.mark.parametrize("length_s", [5.0, 5.5, 6.0, 6.5, 7.0, 7.5, 8.0])
def test_the_end_of_a_run_does_not_restart_a_forgetful_leader_before_the_election(length_s):
    windows = FakeCluster(election_s=0.5).run(draw(["partition-then-kill"]), length_s)
    kills = [window for window in windows if window.kind == "kill"]
    assert kills
    assert all(window.start_ns / 1e9 + 0.5 < length_s for window in kills)


def test_the_recorded_plan_keeps_the_wait_conditions_of_the_run():
    cluster = FakeCluster(election_s=0.5)
    faults = draw(["partition-leader"])
    started = len(cluster.run(faults, 5.0))
    assert len(build_exact_plan(Plan(), faults, cluster.events, 0).faults) == started + 1
    waiting = PlannedFault(kind="kill", after=Trigger("elected", count=99))
    assert build_exact_plan(Plan(), [waiting], [], 0).faults == (waiting,)


def test_a_fault_can_last_until_the_last_one_of_its_scenario_has_begun():
    behind = PlannedFault(kind="pause", scenario="e", until="last", duration_s=0.2)
    other = PlannedFault(kind="kill", scenario="e", at_s=1.0, duration_s=0.1)
    last = PlannedFault(kind="partition", scenario="e", cue="healed", at_s=2.0, duration_s=1.0)
    paused, _, cut = FakeCluster(election_s=0.3).run([behind, other, last], 10.0)
    assert paused.stop_ns - cut.start_ns == 2 * TICK_NS


@pytest.mark.parametrize(
    ("kind", "recovery_s", "gap_s"), [("pause", 0.0, 0.5), ("pause", 3.0, 3.5), ("disk-full", 20.0, 1.5)]
)
def test_a_follow_up_waits_for_a_write_but_not_for_long_after_a_disk_error(kind, recovery_s, gap_s):
    damage = PlannedFault(kind=kind, scenario="trial", duration_s=1.0)
    restart = PlannedFault(kind="kill", scenario="trial", cue="recovered", at_s=0.5, duration_s=0.0)
    first, second = FakeCluster(election_s=0.0, recovery_s=recovery_s).run([damage, restart], 30.0)
    assert (second.start_ns - first.stop_ns) / 1e9 == pytest.approx(gap_s, abs=0.15)


def test_nodes_that_are_killed_in_turn_are_down_together_and_back_before_the_follow_up():
    kill = PlannedFault(kind="kill", scenario="in turn", at_s=0.2, duration_s=0.3, until="last")
    faults = [kill, kill, replace(kill, until="")]
    *kills, follow_up = FakeCluster(election_s=0.0).run([*faults, replace(faults[-1], cue="recovered")], 30.0)
    assert len(kills) == 3
    assert max(kill.start_ns for kill in kills) < min(kill.stop_ns for kill in kills)
    assert max(kill.stop_ns for kill in kills) < follow_up.start_ns


@pytest.mark.parametrize(("keeps_pauses", "pause_s"), [(True, 11.0), (False, 1.0)])
def test_a_default_run_serves_for_longer_than_a_slow_recovery_took(keeps_pauses, pause_s):
    cluster = FakeCluster(election_s=0.5, recovery_s=6.0, is_real=True)
    cut = PlannedFault(kind="partition", scenario="first", at_s=1.0, duration_s=1.0)
    first, second = cluster.run([cut, replace(cut, scenario="second")], 90.0, keeps_pauses=keeps_pauses)
    assert (second.start_ns - first.stop_ns) / 1e9 == pytest.approx(6.0 + pause_s, abs=0.35)


@pytest.mark.parametrize(("election_s", "duration_s"), [(1.0, 2.0), (3.0, 4.0), (99.0, Lifecycle().elect_s)])
def test_a_fault_waits_for_its_writes_only_as_long_as_an_election_may_take(election_s, duration_s):
    fault = PlannedFault(kind="kill", target="leader", scenario="one", duration_s=0.0, until="lagged", writes=10)
    [window] = FakeCluster(election_s=election_s).run([fault], 60.0)
    assert (window.stop_ns - window.start_ns) / 1e9 == pytest.approx(duration_s, abs=0.35)


@pytest.mark.parametrize("skew", SKEWS[:3])
def test_the_failover_schedule_never_stalls(skew, monkeypatch):
    """Some scenarios come only after minutes. One whose faults wait for each other would be the last of its run."""
    monkeypatch.setattr("splitbrain.harness.faults.schedule.failovers.SKEWS", [skew])
    plan = Plan(nemesis=("partition", "clock-skew"), time_limit_s=300, groups={"etcd": Group(role="coordinator")})
    faults = sample_failovers(plan, Lifecycle(), Streams(1).stream("schedule"), keeps_data=True)
    one_of_each = {fault.scenario.partition("#")[0]: fault.scenario for fault in faults}
    assert "splits" in one_of_each
    for scenario in one_of_each.values():
        planned = [fault for fault in faults if fault.scenario == scenario]
        windows = FakeCluster(election_s=0.3).run(planned, 30.0)
        assert [window.stop_ns is not None for window in windows] == [True] * len(planned), scenario


def test_a_fault_that_waits_for_writes_measures_the_election():
    lag = PlannedFault(kind="kill", target="leader", scenario="one", duration_s=0.0, until="lagged", writes=10)
    pause = PlannedFault(kind="pause", scenario="two", duration_s=3.0)
    kill = PlannedFault(kind="kill", scenario="two", cue="suspected", duration_s=0.1)
    _, paused, killed = FakeCluster(election_s=1.0).run([lag, pause, kill], 60.0)
    assert (killed.start_ns - paused.start_ns) / 1e9 == pytest.approx(1.0, abs=0.25)
