"""Runs with the failover schedule wait for the failover, reach both primaries, and report what happened."""

import asyncio
import math
import signal
from datetime import UTC, datetime
from unittest.mock import AsyncMock

import pytest

from splitbrain.archive.store import Run
from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.requirements import check_requirements
from splitbrain.harness.runs.monitors.failovers import FailoverMonitor
from splitbrain.history import Header, History
from splitbrain.history.op import CLAIMS, FINAL_READS, LEADER_SEEN, NEMESIS, Op
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.reports.counterexample import build_counterexample
from splitbrain.reports.counterexample.logs import find_seen_leaders
from splitbrain.reports.counterexample.sources import CounterexampleSources
from splitbrain.reports.counterexample.stored import read_run_contents
from splitbrain.reports.terminal.report import print_verdict
from tests.support.primary_backup import Servers, now_s, run_servers


def explain(run):
    events = find_seen_leaders(run.history.fault_events)
    return build_counterexample(run.result, CounterexampleSources(history=run.history, events=events))


def test_a_run_grows_for_a_slow_failover_and_says_so(tmp_path):
    result = run_servers(Servers(election_s=45), tmp_path).result
    assert (result.outcome, result.failovers, len(result.faults)) == ("valid", 1, 1)
    assert 60e9 < result.duration_ns < 75e9
    assert "Waiting up to 60 s for a successor of n3" in (tmp_path / "clients.log").read_text()


def test_a_quick_failover_is_not_retried_and_does_not_extend_the_run(tmp_path):
    class Fenced(Servers):
        def claims(self, node):
            return node == ("n2" if self.has_successor else "n3")

    result = run_servers(Fenced(), tmp_path).result
    assert (result.outcome, result.faults[1].roles) == ("valid", ("follower",))
    assert result.duration_ns < 35e9
    assert result.faults[0].stop_ns - result.faults[0].start_ns >= 5e9


def test_a_second_isolation_gets_the_failover_that_the_first_did_not(tmp_path):
    result = run_servers(Servers(ignored_isolations=1), tmp_path, {"election_time": 8}).result
    assert (result.outcome, result.failovers, len(result.faults)) == ("valid", 1, 2)


@pytest.mark.parametrize(
    ("options", "time_limit_s", "outcome"),
    [({}, 12, "untested"), ({"elects": False}, 12, "valid"), ({"election_time": 20}, 12, "untested")],
)
def test_a_run_without_a_failover_is_untested_if_it_waited_for_one(options, time_limit_s, outcome, tmp_path):
    result = run_servers(Servers(election_s=math.inf), tmp_path, options, time_limit_s=time_limit_s).result
    assert result.outcome == outcome
    assert any("elects = false" in gap.advice for gap in result.gaps) == (outcome == "untested")
    assert result.duration_ns < (time_limit_s + 6) * 1e9


@pytest.mark.parametrize("timing", [{}, {"interval_s": 1}])
def test_the_first_fault_waits_until_the_replicas_show_a_write(timing, tmp_path):
    result = run_servers(Servers(joins_s=6), tmp_path, time_limit_s=24, **timing).result
    assert 6e9 < result.faults[0].start_ns < 7e9


def test_two_primaries_that_acknowledge_writes_are_a_split_brain(tmp_path):
    run = run_servers(Servers(serves_alone_s=math.inf), tmp_path, rate=200, time_limit_s=4)
    report = explain(run)
    assert (run.result.outcome, run.result.failovers, report.headline) == ("violation", 1, "Split brain")
    assert [role.state for role in report.nodes[2].roles] == ["leader", "replaced", "follower"]
    assert not run.result.notes


@pytest.mark.parametrize("nemesis", [[], ["partition"]])
def test_servers_that_formed_no_cluster_get_a_warning_instead_of_shrink(nemesis, tmp_path, capsys):
    data = {node: {} for node in Servers.nodes}

    class Standalone(Servers):
        def claims(self, node):
            return True

        def open_data(self, node):
            return data[node]

    run = run_servers(Standalone(), tmp_path, nemesis=nemesis, rate=200, time_limit_s=4)
    report = explain(run)
    assert run.result.outcome == "violation"
    assert "may not have formed a cluster" in report.warnings[0]
    print_verdict(run.result, report, Run(tmp_path))
    output = capsys.readouterr().out
    assert "next        Read the servers' logs" in output
    assert "splitbrain shrink" not in output


@pytest.mark.parametrize(("later_claims", "has_warning"), [(["n1"], True), (["n2"], False)])
def test_a_leader_command_whose_stale_claim_wins_again_gets_a_warning(later_claims, has_warning):
    values = [{"nodes": ["n1", "n2"], "replaced": ["n1"]}, {"nodes": later_claims, "replaced": []}]
    events = [
        Op(index=index, process=NEMESIS, type="info", f=CLAIMS, value=value) for index, value in enumerate(values)
    ]
    run = RecordedRun(History(Header(model="register"), events), Plan(options={"leader_command": "role"}), None)
    [*_, failover] = check_requirements(run, list(FailoverMonitor.requirements.items()))
    assert any("--leader-command" in gap.detail and gap.is_warning for gap in failover.gaps) == has_warning


def test_the_first_ctrl_c_ends_the_wait_for_a_cluster_that_is_not_ready(tmp_path, monkeypatch):
    async def wait_ready(*_arguments):
        signal.raise_signal(signal.SIGINT)
        await asyncio.sleep(30)

    monkeypatch.setattr("tests.support.primary_backup._System.wait_ready", wait_ready)
    with pytest.raises(KeyboardInterrupt):
        run_servers(Servers(), tmp_path)
    log = (tmp_path / "log.jsonl").read_text()
    assert '"main"' not in log
    assert '"tear down"' in log


def test_a_split_brain_that_outlasts_the_run_gets_a_note(tmp_path):
    servers = Servers(serves_alone_s=math.inf, steps_down=False)
    note = run_servers(servers, tmp_path, rate=200, time_limit_s=4).result.notes[0]
    assert note.startswith("There was still a split brain")
    assert note.endswith("n2 and n3 each claim to be the leader.")


@pytest.mark.parametrize("check", ["linearizability", "read-your-writes", "monotonic-reads"])
def test_each_guarantee_shows_the_writes_that_a_failover_discards(check, tmp_path):
    servers = Servers(election_s=4, serves_alone_s=2)
    run = run_servers(servers, tmp_path, check=[check], workload="session", rate=100, time_limit_s=9)
    lost = [key for key in servers.discarded if key.startswith("w")]
    group = explain(run).groups[0]
    assert (run.result.outcome, group.headline, group.count) == ("violation", "Lost writes", len(lost))
    assert run.result.guarantees[-1].detail.endswith("found lost writes.")


def test_a_loss_that_violates_no_checked_guarantee_is_a_note(tmp_path):
    servers = Servers(election_s=4, serves_alone_s=2)
    result = run_servers(servers, tmp_path, check=["monotonic-writes"], rate=100, time_limit_s=9).result
    assert (result.outcome, result.titles) == ("untested", ())  # no read can violate that guarantee alone
    assert "acknowledged writes are gone" in result.notes[0]


@pytest.mark.parametrize(
    ("options", "outcome"), [({}, "untested"), ({"recovery_limit": 9}, "untested"), ({"converges": False}, "valid")]
)
def test_two_lasting_claims_are_never_a_violation(options, outcome, tmp_path):
    result = run_servers(Servers(steps_down=False), tmp_path, options, time_limit_s=9).result
    assert result.outcome == outcome
    assert ("n2 and n3 each claim" in result.reason) == (outcome == "untested")


def test_sessions_outlive_indeterminate_writes_which_are_read_back(tmp_path):
    events = run_servers(Servers(election_s=3), tmp_path, rate=200, time_limit_s=7).history.events
    _, failover, end = [op.index for op in events if op.f in (LEADER_SEEN, FINAL_READS)]
    reads = [op for op in events[failover:end] if op.f == "read" and op.type == "ok"]
    writes = [op for op in events[:failover] if op.f == "write" and op.key.startswith("w")]
    assert {op.key for op in writes if op.type == "info"} & {op.key for op in reads}
    assert {(op.process, op.key) for op in writes if op.type == "ok"} & {(op.session, op.key) for op in reads}


def test_a_late_first_fault_still_waits_long_enough_for_a_failover(tmp_path):
    result = run_servers(Servers(election_s=math.inf, joins_s=3.9), tmp_path, time_limit_s=12).result
    assert result.reason.startswith("No failover happened")


@pytest.mark.parametrize("converges", [True, False])
def test_a_replica_that_lags_after_the_recovery_time_is_a_coverage_gap(converges, tmp_path):
    servers = Servers(stuck_reader="n1")
    result = run_servers(servers, tmp_path, {"converges": converges}, check=["monotonic-writes"], time_limit_s=9).result
    assert ("the latest write is missing on n1" in result.reason) == converges


def test_a_log_that_shows_elections_but_no_demotion_does_not_decide_the_roles(tmp_path):
    result = run_servers(Servers(), tmp_path, time_limit_s=6).result
    now = datetime.now(UTC).isoformat()
    (tmp_path / "log.jsonl").write_text(f'{{"event": "history", "at": "{now}", "clock_ns": 0}}\n')

    def list_logged(old_leader_says):
        (tmp_path / "nodes/n2/server.log").write_text(f"{now} became leader\n")
        (tmp_path / "nodes/n3/server.log").write_text(f"{now} {old_leader_says}\n")
        return sorted(event.kind for event in read_run_contents(Run(tmp_path), result, {}).sources.events if event.log)

    assert list_logged("stepping down") == ["deposed", "elected"]
    assert list_logged("demoted self") == []


@pytest.mark.parametrize("is_inferred", [False, True])
@pytest.mark.parametrize(("serves_alone_s", "outcome"), [(math.inf, "violation"), (0, "valid")])
def test_a_slow_failover_happens_although_the_system_reports_no_leader(
    is_inferred, serves_alone_s, outcome, tmp_path, monkeypatch
):
    servers = Servers(election_s=20, serves_alone_s=serves_alone_s)

    async def infer(leaders, may_use_responses):
        if is_inferred:  # as soon as n3 is isolated, the gossip of the others suggests a successor
            leaders._note("n2" if servers.links or servers.has_successor else "n3", "traffic")

    unknown = AsyncMock(return_value=ClusterStatus(None, is_known=False))
    monkeypatch.setattr("tests.support.primary_backup._System.cluster_status", unknown)
    monkeypatch.setattr(Leaders, "_infer", infer)
    result = run_servers(servers, tmp_path, {"election_time": 6}).result
    assert (result.outcome, servers.was_replaced) == (outcome, True)


def test_a_leader_that_blocks_and_then_continues_alone_is_a_split_brain(tmp_path):
    class SemiSynchronous(Servers):
        def open_data(self, node):
            self.serves_alone_s = math.inf if now_s() >= self.isolated_s + 10 else 0.5
            return super().open_data(node)

    assert explain(run_servers(SemiSynchronous(), tmp_path, {"election_time": 2}, rate=100)).headline == "Split brain"
