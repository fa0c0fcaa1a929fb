"""Faults from a plan's own commands: verification, healing, validation and the undo log."""

import asyncio
import os

import pytest

from splitbrain.archive import trust
from splitbrain.base.errors import InfrastructureError, PlanError
from splitbrain.base.shell import ShellCommand
from splitbrain.base.undo_log import UndoLog
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.environments.running.environment import RunningCluster
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.plan import build_plan
from splitbrain.plan.script import PlannedFault
from splitbrain.reports.counterexample.faults import describe_fault_start
from tests.support.leftovers import remove_leftovers
from tests.support.synthetic_evidence import build_evidence

MARK = {"inject": "touch {node}", "heal": "rm -f {node}", "verify": "test -e {node}"}
RUNNING = {"system": "etcd", "on": "running", "options": {"addresses": "127.0.0.1:1,127.0.0.1:2"}}


@pytest.fixture(autouse=True)
def _in_a_directory_of_its_own(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("splitbrain.harness.runs.custom_faults.LATE_EFFECT_S", 0.0)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def with_mark(**changes):
    return {**RUNNING, "custom_faults": {"mark": MARK | changes}}


def perform(verbs, **changes):
    """Start or stop the fault on n2, end the run, and return the completions."""
    plan = prepare_test(with_mark(**changes)).plan
    cluster = RunningCluster({"n1": ("127.0.0.1", 1), "n2": ("127.0.0.1", 2)}, {}, key_prefix="")

    async def find_status():
        return ClusterStatus("n1")

    async def main():
        nemesis = FaultNemesis(plan, [PlannedFault(kind="mark", target="n2")], cluster, find_status)
        return [await nemesis.invoke(Op(process=NEMESIS, f=f"{verb}-mark", value={"planned": 0})) for verb in verbs]

    with UndoLog("marks") as cluster.undo_log:
        return asyncio.run(main())


def test_a_fault_is_verified_on_injection_and_healing_and_healed_once(tmp_path):
    start, stop = perform(["start", "stop"], heal="rm {node} && echo {node} >> heals")
    assert (start.value["nodes"], start.value["proven"], stop.value["proven"]) == (["n2"], True, True)
    assert "without_proof" not in start.value
    assert (tmp_path / "heals").read_text() == "n2\n"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"inject": "echo no {node} here; exit 3"}, "exited with status 3: no n2 here"),
        pytest.param({"inject": "sleep 100", "timeout_s": 1}, "did not end in time", marks=pytest.mark.real_time),
        pytest.param({"inject": "true", "timeout_s": 1}, "after 1 s `verify`", marks=pytest.mark.real_time),
        ({"verify": "no-such-program"}, "exited with status 127"),
    ],
)
def test_a_fault_that_did_not_happen_is_not_verified(changes, reason):
    (start,) = perform(["start"], **changes)
    assert not start.value["proven"]
    assert reason in start.value["evidence"]


def test_a_fault_without_a_verification_command_says_so():
    (start,) = perform(["start"], verify="")
    assert start.value["without_proof"]


def test_a_command_without_placeholders_targets_no_known_node_and_may_leave_a_program_running():
    start, _ = perform(["start", "stop"], inject="sleep 100 & echo $! > pid", heal="kill $(cat pid)", verify="")
    assert (start.value["nodes"], start.value["proven"]) == ([], True)
    fault = build_evidence(fault="mark-1", kind="mark", nodes=(), start_ns=0, stop_ns=1, proven=True)
    assert describe_fault_start(fault) == "The mark fault begins."


def test_a_fault_is_healed_when_the_run_ends_without_healing(tmp_path):
    (start,) = perform(["start"])
    assert start.value["proven"]
    assert not (tmp_path / "n2").exists()


def test_a_fault_that_cannot_be_healed_is_left_to_cleanup(tmp_path, monkeypatch):
    with pytest.raises(InfrastructureError, match="Cannot undo fault mark, of the run marks: `heal` exited with"):
        perform(["start", "stop"], heal="test -e repaired && rm {node}")
    (tmp_path / "repaired").touch()
    monkeypatch.chdir("/")
    assert remove_leftovers("marks") == ["fault mark, of the run marks"]
    assert not (tmp_path / "n2").exists()
    assert remove_leftovers("marks") == []


def test_a_fault_stays_in_the_undo_log_if_every_command_fails():
    with pytest.raises(InfrastructureError, match="Cannot undo fault mark"):
        perform(["start", "stop"], inject="exit 255", heal="exit 255", verify="exit 255")


@pytest.mark.real_time
def test_an_injection_that_timed_out_is_healed_twice(tmp_path):
    perform(["start", "stop"], inject="sleep 100", heal="echo >>heals", verify="", timeout_s=1)
    assert (tmp_path / "heals").read_text() == "\n\n"


def test_nothing_is_injected_after_a_heal_has_failed(tmp_path):
    heal = "test -e tried && rm {node} || ! touch tried"
    completions = perform(["start", "stop", "start", "stop", "start"], heal=heal)
    assert [op.type for op in completions] == ["ok", "info", "fail", "ok", "fail"]
    assert not (tmp_path / "n2").exists()


@pytest.mark.real_time
def test_a_fault_stays_in_the_undo_log_while_its_verification_command_succeeds(tmp_path):
    with pytest.raises(InfrastructureError, match="`heal` succeeded, but after 1 s `verify`"):
        perform(["start", "stop"], heal="true", timeout_s=1)
    (tmp_path / "n2").unlink()
    assert remove_leftovers("marks") == ["fault mark, of the run marks"]


def test_cleanup_does_not_run_a_heal_whose_variable_has_changed(tmp_path, monkeypatch):
    monkeypatch.setenv("PLACE", "staging")
    with pytest.raises(InfrastructureError):
        perform(["start"], heal="touch in-$PLACE; false")
    monkeypatch.setenv("PLACE", "production")
    with pytest.raises(InfrastructureError, match=r"\$PLACE has changed"):
        remove_leftovers("marks")
    assert [path.name for path in tmp_path.glob("in-*")] == ["in-staging"]


def test_no_password_reaches_the_evidence_or_the_stored_plan(monkeypatch):
    monkeypatch.setenv("CLOUD_TOKEN", "from-a-variable1")
    inject = "f() { echo $2 $CLOUD_TOKEN {node}; false; }; f --password hunter2"
    (start,) = perform(["start"], inject=inject)
    assert start.value["evidence"].endswith("*** *** n2")
    plan = prepare_test(with_mark(inject=inject)).plan
    assert b"hunter2" not in plan.to_json()
    with pytest.raises(PlanError, match="masked"):
        prepare_test(plan.masked())


def test_a_stored_plan_is_trusted_only_with_the_commands_that_the_user_has_run():
    trust.remember(build_plan(RUNNING))
    assert not trust.is_trusted(build_plan(with_mark()))
    trust.remember(build_plan(with_mark()))
    assert trust.is_trusted(build_plan(with_mark()))
    assert not trust.is_trusted(build_plan(with_mark(verify="something else")))


def test_a_plan_without_custom_faults_keeps_its_digest():
    assert b"custom_faults" not in Plan().to_json()


def test_a_run_gets_the_custom_faults_and_a_hunt_adds_the_others():
    assert prepare_test(with_mark()).plan.nemesis == ("mark",)
    assert {"mark", "lost-response"} <= set(Swarm(with_mark()).subject.scenarios)
    assert "mark" not in Swarm(RUNNING).subject.scenarios


def test_a_hunt_leaves_the_settings_of_running_servers_alone():
    swarm = Swarm({**RUNNING, "system": "postgres"})
    assert "synchronous-commit" not in {column.name for column in swarm.space.list_reported_values()}


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"custom_faults": {"mark": MARK}}, "cannot run in the simulation"),
        ({**RUNNING, "custom_faults": {"kill": MARK}}, "already"),
        ({**RUNNING, "custom_faults": {"mark": {"inject": "true"}}}, "needs the command 'heal'"),
        (with_mark(verfy="true"), "Did you mean 'verify'"),
        (with_mark(effect="kill"), "Did you mean 'kills'"),
        (with_mark(inject="touch {nod}"), "Did you mean {node}"),
        ({**RUNNING, "nemesis": ["mark"]}, "no fault 'mark' in this plan"),
    ],
)
def test_an_error_is_rejected_before_anything_runs(fields, reason):
    prepare_test(with_mark())
    with pytest.raises(PlanError) as rejection:
        prepare_test(fields)
    assert reason in str(rejection.value)


def test_cleanup_quotes_no_output_because_it_does_not_know_the_secrets_of_the_run(monkeypatch):
    with pytest.raises(InfrastructureError, match="exited with status 1: printed"):
        perform(["start"], heal="echo printed; false")
    monkeypatch.setattr("splitbrain.harness.runs.custom_faults.THIS_PROCESS", "another")
    with pytest.raises(InfrastructureError, match=r"exited with status 1\. "):
        remove_leftovers("marks")


def test_a_killed_injection_that_takes_effect_later_is_healed_again(tmp_path, monkeypatch):
    perform(["start"], inject="cat state/*/marks-*.jsonl >killed # {node}", verify="")
    (tmp_path / "killed").rename(tmp_path / "state" / "splitbrain" / "marks-00.jsonl")
    waits = []

    def take_effect(seconds):
        waits.append(seconds)
        (tmp_path / "n2").touch()

    monkeypatch.setattr("splitbrain.base.clock.sleep_s", take_effect)
    assert remove_leftovers("marks") == ["fault mark, of the run marks"]
    assert len(waits) == 1
    assert not (tmp_path / "n2").exists()


def test_a_command_that_is_interrupted_leaves_no_process_group_behind(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with ShellCommand("timeout 60 sh -c 'exec >pipe; sleep 30; echo late'; true"):
        pipe = (tmp_path / "pipe").open()
    with pipe:
        assert pipe.read() == ""
