"""`prepare_test`, `execute` and `save_run` as a Python program uses them."""

import asyncio
import os
import pickle
import signal
from contextlib import nullcontext, suppress
from pathlib import Path

import pytest

from splitbrain import Observer, Plan, execute, resolve, run_plan, save_run
from splitbrain.archive import index
from splitbrain.base.errors import PlanError, SetupError
from splitbrain.harness.cli import main, plan_arguments
from splitbrain.harness.faults.fault import repeat_until_healed
from splitbrain.harness.runs.controller import Controller
from splitbrain.harness.runs.finished import RunInterrupted
from splitbrain.history.op import FINAL_READS
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from tests.support.scripted_service import Service, run_service

SHORT = {"nodes": 3, "nemesis": [], "rate": 100, "time_limit_s": 0.5, "quiet_s": 0.1, "seed": 1}


def test_fields_that_are_not_set_get_the_defaults_of_the_system_wherever_the_plan_comes_from(tmp_path, capsys):
    plan = resolve({"system": "etcd-watch", "seed": 1}).plan
    assert plan.on == "docker"
    assert plan.nodes == 3
    assert plan.workload == "watch"
    assert resolve(plan).plan == plan

    file = tmp_path / "plan.toml"
    file.write_text('system = "etcd-watch"\nseed = 1\n')
    assert plan_arguments.parse([str(file)])[1].plan == plan
    assert plan_arguments.parse(["etcd-watch", "--seed", "1"])[1].plan == plan


def test_a_field_that_is_set_to_the_usual_default_stays_so():
    assert resolve({"system": "etcd", "nodes": Plan().nodes}).plan.nodes == Plan().nodes
    with pytest.raises(PlanError, match="etcd cannot run in the simulation"):
        resolve({"system": "etcd", "on": "sim"})


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        ({"nods": 3}, "There is no field 'nods'. Did you mean 'nodes'"),
        ({"faults": ["kill"]}, "List fault types in 'nemesis'"),
        ({"faults": "kill,pause"}, "List fault types in 'nemesis'"),
        ({"nodes": "3"}, "'nodes' must be int, not str"),
        ({"rate": float("nan")}, "rate must be above zero"),
        ({"quiet_s": -1}, "quiet_s must not be negative"),
        ({"nemesis": ["partion"]}, "no fault 'partion'"),
        ({"options": {"replication": "asink"}}, "cannot be 'asink'"),
        ({"check": ["bank"], "workload": "set"}, "tests none of --check bank"),
        ({"world": {"schedular": "pct"}}, "has no 'schedular'"),
    ],
)
def test_python_rejects_what_the_command_rejects(fields, complaint):
    with pytest.raises(PlanError, match=complaint):
        run_plan(fields)


class NeverReady(LeaderFollower):
    async def wait_ready(self, cluster, options, timeout_s):
        raise SetupError("No node leads.")


def test_a_valid_run_passes():
    run_plan(SHORT).assert_valid()


@pytest.mark.parametrize(
    ("fields", "system", "message"),
    [
        ({"options": {"bug": "cas-outside-log", "keys": 1}, "rate": 1500}, None, "violation: (?s:.*)\n[a-z-]+: p"),
        ({"nemesis": ["kill"], "target": "none"}, None, "untested: (?s:.*)No kill was injected"),
        ({"check_timeout_s": 1e-9}, None, "inconclusive: "),
        ({}, NeverReady(), "infrastructure: (?s:.*)No node leads"),
    ],
)
def test_any_other_run_fails_with_its_reason(fields, system, message, tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_STORE", str(tmp_path))
    finished = run_plan(SHORT | fields, system=system)
    with pytest.raises(AssertionError, match=message) as failure:
        finished.assert_valid()
    if finished.history is not None:
        assert Path(str(failure.value).rpartition("report: ")[2]).is_file()
    if finished.result.outcome in ("untested", "inconclusive"):
        finished.assert_no_violation()
    else:
        with pytest.raises(AssertionError):
            finished.assert_no_violation()


class LeavesContainers(LeaderFollower):
    async def wait_ready(self, cluster, options, timeout_s):
        error = SetupError("No node leads.")
        error.add_note("The containers could not be removed.")
        raise error


def test_a_failed_clean_up_is_reported_after_the_failure_before_it():
    finished = run_plan(SHORT, system=LeavesContainers())
    assert finished.result.reason == "No node leads. The containers could not be removed."


class RecordingObserver(Observer):
    def __init__(self):
        self.seen = []

    def on_phase(self, name):
        self.seen.append(name)

    def on_cluster(self, cluster):
        self.seen.append(cluster.nodes)


def test_observers_follow_a_run_without_changing_it(tmp_path):
    observers = [RecordingObserver(), RecordingObserver()]
    finished = execute(resolve(SHORT), tmp_path, observers)
    assert observers[0].seen[:4] == ["provision", "set up", ("n1", "n2", "n3"), "main"]
    assert observers[0].seen[-1] == "analyze"
    assert observers[1].seen == observers[0].seen
    assert finished.digest == run_plan(SHORT).digest


def test_ctrl_c_reaches_the_caller_with_the_checked_run(tmp_path):
    class InterruptingObserver(Observer):
        def on_event(self, op):
            if op.index == 40:
                os.kill(os.getpid(), signal.SIGINT)

    with pytest.raises(RunInterrupted) as caught:
        execute(resolve(SHORT), tmp_path, [InterruptingObserver()])
    with pytest.raises(AssertionError, match=r"^interrupted: "):
        caught.value.finished.assert_valid()
    assert type(pickle.loads(pickle.dumps(caught.value))) is KeyboardInterrupt


@pytest.mark.parametrize("is_swallowed", [False, True])
def test_after_sigterm_the_history_ends_with_its_mark_even_if_a_product_swallows_the_cancellation(
    tmp_path, monkeypatch, is_swallowed
):
    async def recover(*_):
        os.kill(os.getpid(), signal.SIGTERM)
        swallowing = suppress(asyncio.CancelledError) if is_swallowed else nullcontext()
        with swallowing:
            await asyncio.sleep(1)

    monkeypatch.setattr(Controller, "_wait_for", recover)
    with pytest.raises(RunInterrupted) as caught:
        execute(resolve(SHORT), tmp_path)
    events = caught.value.finished.history.events
    assert events[-2].value == "the run was told to end at once"
    assert caught.value.finished.servers.events is None
    assert all(op.f != FINAL_READS for op in events)


def test_a_run_from_a_scratch_directory_is_kept_like_one_of_the_command(tmp_path):
    kept = save_run(execute(resolve(SHORT), tmp_path / "scratch"), tmp_path / "python")
    assert main(["run", str(kept.run.file("plan.json")), "--store", str(tmp_path / "command"), "--json"]) == 0
    other = tmp_path / "command" / "latest"
    assert {path.name for path in kept.run.path.iterdir()} == {path.name for path in other.iterdir()}
    assert kept.run.file("verdict.json").read_bytes() == (other / "verdict.json").read_bytes()
    assert [tmp_path / "python" / record.run for record in index.read(tmp_path / "python")] == [kept.run.path]


def test_a_failed_run_ends_the_tasks_of_its_faults_before_the_cluster_is_torn_down(tmp_path, monkeypatch):
    events = []

    async def probe():
        try:
            await asyncio.sleep(1000)
        finally:
            events.append("cancelled")

    async def fail_during_a_fault(*_):
        repeat_until_healed(probe())
        await asyncio.sleep(1)
        raise SetupError("The disk is full.")

    monkeypatch.setattr(Controller, "_run_main_phase", fail_during_a_fault)
    monkeypatch.setattr(Controller, "_enter_phase", lambda _, phase: events.append(phase))
    run_service(Service(), tmp_path)
    assert events[-3:] == ["cancelled", "collect logs", "tear down"]
