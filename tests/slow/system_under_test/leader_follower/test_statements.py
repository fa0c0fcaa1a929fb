"""The leader-follower store shows what the pattern Leader and Followers claims (docs/explanation/leader-follower.md).

Each test has the settings that show its effect best.
"""

import pytest

from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.runs.execute import execute_in_scratch
from tests.support import ROOT
from tests.support.figures import measure

MODES = ("sync", "quorum", "async")
BLOCKED_SHARE = 0.2
"""A cluster is blocked if its write rate falls below this fraction, and unaffected if it falls by less."""
FAILOVER = "--nemesis partition --target leader"
SPACED_FAILOVER = f"{FAILOVER} --interval 2 --time-limit 9"
SESSIONS = {"read-your-writes", "monotonic-reads"}


def run(options):
    """The figures of a run that is decided."""
    if "--nemesis" not in options:
        options += " --nemesis none"
    _, test = plan_arguments.parse([str(ROOT / "examples" / "leader-follower.toml"), *options.split()])
    finished = execute_in_scratch(test)
    assert finished.result.outcome in ("valid", "violation"), finished.result.reason
    return measure(finished.history, finished.result)


@pytest.mark.extended
def test_synchronous_replication_has_the_highest_latency_and_asynchronous_the_lowest():
    latency_ms = {mode: run(f"--election none --replication {mode}").write_ms_p50 for mode in MODES}
    assert latency_ms["async"] < latency_ms["quorum"] < latency_ms["sync"]


@pytest.mark.extended
@pytest.mark.parametrize("mode", MODES)
def test_one_slow_node_blocks_only_a_cluster_that_replicates_synchronously(mode):
    figures = run(f"--election none --replication {mode} --nemesis pause --target n3")
    share = figures.acked_per_s_in_faults / figures.acked_per_s_outside
    if mode == "sync":
        assert share < BLOCKED_SHARE
    else:
        assert share > 1 - BLOCKED_SHARE


# Synchronous replication serves no client during a partition, so it needs time between partitions to acknowledge
# writes.
@pytest.mark.extended
@pytest.mark.parametrize("options", [f"--replication sync {SPACED_FAILOVER}", f"--replication quorum {FAILOVER}"])
def test_replication_to_all_or_to_a_majority_loses_no_acknowledged_write(options):
    figures = run(options)
    assert figures.acked > 0
    assert (figures.lost, figures.broken) == (0, set())


@pytest.mark.extended
def test_asynchronous_replication_loses_acknowledged_writes_when_the_leader_fails():
    assert run(f"--replication async {FAILOVER}").lost > 0


def test_a_majority_survives_the_loss_of_a_minority():
    figures = run("--nodes 5 --nemesis kill --target minority")
    assert figures.lost == 0
    assert figures.acked_per_s_in_faults > 0


def test_reads_from_followers_violate_the_session_guarantees_and_a_version_restores_them():
    assert run("--workload session --nemesis partition --read follower").broken >= SESSIONS
    assert not run("--workload session --nemesis partition --read session").broken


@pytest.mark.extended
def test_without_fencing_two_leaders_are_accepted():
    # The timeout is so short that some clients abandon the old leader and find the new one.
    rivals = f"--replication async {SPACED_FAILOVER} --op-timeout 0.01"
    assert run(rivals).deposed_acks_clear == 0
    assert run(f"{rivals} --fencing false").deposed_acks_clear > 0


@pytest.mark.extended
def test_a_leader_that_does_not_confirm_its_leadership_serves_stale_reads():
    # Many failovers and many reads, because an old leader serves stale data only briefly before it steps down.
    frequent = f"{FAILOVER} --interval 0.3 --fault-duration 0.6 --time-limit 12 --rate 400 --seed 2"
    assert not run(f"{frequent} --read leader").broken
    assert "linearizability" in run(f"{frequent} --read leader-local").broken


@pytest.mark.extended
def test_a_lease_prevents_a_second_leader_but_not_on_a_clock_that_can_be_set():
    # The followers are isolated and their clocks jump ahead, so their promises expire before the leader's lease.
    jumps = (
        "--nemesis clock-skew,partition --combine --target followers --interval 0.5 --fault-duration 1.2"
        " --time-limit 15"
    )
    assert not run(f"{jumps} --read lease --lease-ms 1500 --lease monotonic").broken
    assert "linearizability" in run(f"{jumps} --read lease --lease-ms 1500 --lease wall").broken


def test_only_writes_synced_before_their_acknowledgement_survive_a_power_loss():
    power_cuts = "--nemesis power --target all --fault-duration 0.7"
    assert not run(f"{power_cuts} --fsync always").broken
    assert "durability" in run(f"{power_cuts} --fsync never").broken
