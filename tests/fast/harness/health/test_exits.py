"""A server that exits unexpectedly or fails to restart is a violation, unless a fault or the system exempts it."""

import asyncio
from dataclasses import replace

import pytest

from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.health.node_exemptions import may_stay_down
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import ServerExit
from splitbrain.observations.upgrades import NodeUpgrade
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from tests.support.synthetic_servers import make_servers

SECOND_NS = 10**9


def fault(kind, node="n2"):
    """Return a fault that is active from 10 s to 20 s."""
    return FaultWindow(
        id=f"{kind}-1",
        kind=kind,
        nodes=(node,),
        start_ns=10 * SECOND_NS,
        healing_ns=19 * SECOND_NS,
        stop_ns=20 * SECOND_NS,
    )


@pytest.mark.parametrize(
    ("faults", "started_s", "noticed_s", "is_finding"),
    [
        ([], 0, 15, True),
        ([fault("partition")], 0, 15, True),
        ([fault("power")], 19.5, 21, True),
        ([fault("disk-full")], 0, 15, False),
        ([fault("memory")], 0, 21, False),
        ([fault("membership")], 19.5, 21, False),
        ([fault("corrupt")], 50, 60, False),
        ([fault("corrupt")], 0, 9, True),
        ([fault("disk-full", node="n1")], 0, 15, True),
        ([fault("memory")], 0, 40, True),
        ([fault("disk-failed-write")], 0, 40, False),
        ([replace(fault("disk-failed-write"), is_unmet=True)], 0, 40, True),
        ([fault("disk-failed-write")], 30, 40, True),
        ([fault("disk-full")], 19.5, 21, True),
    ],
)
def test_only_a_fault_that_affected_the_server_exempts_its_exit(faults, started_s, noticed_s, is_finding):
    server_exit = ServerExit(node="n2", code=1, last_lines="oh", started_s=started_s, noticed_s=noticed_s)
    verdict = check_servers(make_servers(exits=(server_exit,), events=1), faults)
    assert (verdict is not None) == is_finding


def test_an_exit_names_the_crash_after_which_the_server_was_started():
    server_exit = ServerExit(node="n2", code=1, last_lines="oh", started_s=19.5, noticed_s=21)
    crash = replace(fault("power"), crash_point="just after `log` is renamed")
    faults = [crash, fault("kill", node="n1"), fault("partition")]
    (anomaly,) = check_servers(make_servers(exits=(server_exit,), events=1), faults).anomalies
    assert "That start followed a power loss at 10.0 s, just after `log` is renamed. " in anomaly.sentence


def test_an_exit_after_a_power_failure_says_what_was_torn_and_quotes_no_line_of_the_process_before():
    server_exit = ServerExit(node="n2", code=1, last_lines="all well / oh", reason="oh", started_s=19.5, noticed_s=21)
    crash = replace(fault("power"), file_damage=(("n1", "vote is torn"), ("n2", "log is torn")))
    (anomaly,) = check_servers(make_servers(exits=(server_exit,), events=1), [crash]).anomalies
    assert anomaly.sentence.endswith("at 10.0 s. On its disk, log is torn. Its log says: oh")


@pytest.mark.parametrize(
    ("started_s", "earlier_exits", "upgrades"),
    [
        pytest.param(40, [], [], id="long after the healing"),
        pytest.param(22, [], [NodeUpgrade(node="n2", stopping_ns=21 * SECOND_NS)], id="an upgrade"),
        pytest.param(
            22, [ServerExit(node="n2", code=1, last_lines="", started_s=19.5, noticed_s=21)], [], id="an exit"
        ),
    ],
)
def test_an_exit_names_no_crash_if_another_start_lies_between(started_s, earlier_exits, upgrades):
    server_exit = ServerExit(node="n2", code=1, last_lines="oh", started_s=started_s, noticed_s=41)
    servers = make_servers(exits=(*earlier_exits, server_exit), events=1)
    assert "That start followed" not in check_servers(servers, [fault("kill")], upgrades).anomalies[-1].sentence


@pytest.mark.parametrize(
    ("last_kinds", "words"),
    [
        (["torn", "kill", "kill"], "a power loss at 47.0 s, and a later kill. On its disk, log is torn."),
        (["torn", "power", "power"], "a power loss at 47.0 s, and a later power loss."),
        (["torn", "kill", "torn"], "a power loss at 49.0 s. On"),
        (["disk-failed-write", "kill", "kill"], "a disk-failed-write fault at 47.0 s, and a later kill."),
        (["kill", "kill", "disk-failed-write"], "a disk-failed-write fault at 49.0 s"),
    ],
)
def test_a_failed_start_names_the_damage_among_fifty_faults(last_kinds, words):
    faults = [
        FaultWindow(
            id=str(second),
            kind=kind.replace("torn", "power"),
            nodes=("n2",),
            start_ns=second * SECOND_NS,
            healing_ns=second * SECOND_NS + 1,
            stop_ns=second * SECOND_NS + 2,
            injected_proven=True,
            file_damage=(("n2" if kind == "torn" else "n1", "log is torn"),),
        )
        for second, kind in enumerate(["torn"] * 47 + last_kinds)
    ]
    server_exit = ServerExit(node="n2", code=1, last_lines="oh", started_s=49.5, noticed_s=50)
    (anomaly,) = check_servers(make_servers(exits=(server_exit,), events=1), faults).anomalies
    assert words in anomaly.sentence
    assert anomaly.faults[-1] == "49"
    assert len(anomaly.faults) <= 2


def test_a_server_may_stop_after_a_random_failure_of_its_simulated_disk():
    server_exit = ServerExit(node="n2", code=1, last_lines="oh", has_bad_disk=True, started_s=0, noticed_s=15)
    assert check_servers(make_servers(exits=(server_exit,), events=1), []) is None


def test_a_server_with_damaged_files_need_not_listen():
    assert may_stay_down("n2", [fault("corrupt")])
    assert not may_stay_down("n2", [fault("kill")])


class CrashingSystem(LeaderFollower):
    """The first server of n3 crashes after two seconds."""

    def __init__(self):
        super().__init__()
        self.has_started = False

    async def program(self, machine, addresses, options):
        serving = super().program(machine, addresses, options)
        if machine.name != "n3" or self.has_started:
            return await serving
        self.has_started = True
        self.serving = asyncio.ensure_future(serving)
        await asyncio.sleep(2)
        raise IndexError("list index out of range")


class HangingSystem(LeaderFollower):
    """After a restart, a server hangs before it listens."""

    def __init__(self):
        super().__init__()
        self.started = set()

    async def program(self, machine, addresses, options):
        if machine.name in self.started:
            machine.log("waiting for the lock")
            await asyncio.sleep(3600)
        self.started.add(machine.name)
        await super().program(machine, addresses, options)


def run(system, directory, *faults):
    fields = {"nodes": 3, "concurrency": 2, "rate": 20.0, "time_limit_s": 4.0, "quiet_s": 0.2, "faults": list(faults)}
    return execute(prepare_test(fields, system=system), directory)


def test_a_crash_is_a_finding_with_status_and_last_lines_also_when_checked_again(tmp_path):
    finished = run(CrashingSystem(), tmp_path)
    [anomaly] = finished.anomalies()
    assert finished.result.outcome == "violation"
    assert anomaly.name == "server-exit"
    assert anomaly.sentence.startswith("n3: the server exited with code 1 at ")
    assert anomaly.sentence.endswith("IndexError: list index out of range")
    _, result = read_and_check(finished.test, tmp_path)
    assert result.to_json() == finished.result.to_json()


def test_a_kill_of_a_dead_server_is_not_verified_and_its_restart_hides_nothing(tmp_path):
    kill = {"kind": "kill", "at_s": 3.0, "duration_s": 0.3, "target": "n3"}
    result = run(CrashingSystem(), tmp_path, kill).result
    assert result.outcome == "violation"
    assert not result.faults[0].proven
    assert result.faults[0].evidence[0] == "n3 had exited already"


def test_an_exit_that_the_system_declares_is_only_reported(tmp_path):
    system = CrashingSystem()
    system.lifecycle = replace(system.lifecycle, normal_exits=(1,))
    finished = run(system, tmp_path)
    finished.assert_valid()
    assert finished.result.requirements[-1].shown.startswith("One server exited as the system declares")


def test_a_server_that_hangs_after_a_restart_did_not_come_back(tmp_path):
    finished = run(HangingSystem(), tmp_path, {"kind": "kill", "at_s": 1.0, "duration_s": 0.3, "target": "n3"})
    [anomaly] = finished.anomalies()
    assert anomaly.name == "server-not-back"
    assert anomaly.sentence.startswith("n3 had not recovered")
    assert anomaly.sentence.endswith("waiting for the lock")
