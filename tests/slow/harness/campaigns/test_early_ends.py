"""What is left when a worker dies, a campaign is interrupted, or the terminal closes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

import pytest

from splitbrain.base import output, shutdown
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.planned_runs import PlannedRun
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.cli import main, plan_arguments
from splitbrain.harness.products import custom_server
from splitbrain.harness.publishing.terminal import handling_keys
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from tests.support.campaigns import Listed, execute_runs_here, is_running, make_here

PATIENCE_S = 120
SHORT = "--nodes 3 --time-limit 0.5 --quiet-period 0.2 --nemesis none --seed 1"
INVENTING = """from splitbrain.system_under_test.leader_follower.system import LeaderFollower
class Client:
    async def invoke(self, op):
        return op.ok(987654321) if op.f == "read" else op.fail("refused")
    async def close(self):
        pass
class Inventing(LeaderFollower):
    def client(self, *_):
        return Client()
"""


@dataclass(frozen=True, kw_only=True)
class DiesOnce(PlannedRun[None]):
    """Passes for a real run. Its first worker dies after it has recorded a history."""

    has_died: Path

    @property
    def is_simulated(self):
        return False

    def make(self, context):
        if not self.has_died.exists():
            self.has_died.touch()
            execute(prepare_test(self.plan), context.run.path)
            os.kill(os.getpid(), signal.SIGKILL)
        return super().make(context)


def run_dying(tmp_path, *words):
    _, test = plan_arguments.parse([*words, *SHORT.split()])
    campaign = Listed([DiesOnce(name="a", plan=test.plan, has_died=tmp_path / "died")])
    with open_workers(1, None, []) as workers:
        code = run_campaign(campaign, workers, tmp_path / "store").finish()
    directories = {path.parent.resolve() for path in (tmp_path / "store").glob("*/2*/plan.json")}
    return code, campaign.by_name()["a"].run, directories


def test_a_violation_that_a_dead_worker_recorded_stands(tmp_path):
    (tmp_path / "inventing.py").write_text(INVENTING)
    code, run, directories = run_dying(tmp_path, str(tmp_path / "inventing.py"))
    assert code == 1
    assert directories == {run.path.resolve()}
    assert run.result().outcome == "violation"
    assert "Its worker was killed by signal 9" in run.result().reason


def test_a_lost_attempt_without_a_violation_is_named_and_rerun(tmp_path, capsys):
    code, run, directories = run_dying(tmp_path)
    assert code == 0
    (lost,) = directories - {run.path.resolve()}
    assert f"Its worker was killed by signal 9. What it recorded is in {lost}." in capsys.readouterr().err
    assert main(["runs", "summary", str(tmp_path / "store"), "--store", str(tmp_path / "merged")]) == 0


@pytest.fixture
def interrupted_at_seed_2(monkeypatch, tmp_path):
    def make(planned_run, store):
        if planned_run.plan.seed == 2:
            signal.raise_signal(signal.SIGINT)
        return make_here(planned_run, store)

    monkeypatch.chdir(tmp_path)
    execute_runs_here(monkeypatch, make)


@pytest.mark.usefixtures("interrupted_at_seed_2")
def test_the_json_of_interrupted_runs_has_the_exit_code_of_the_process(capsys):
    assert main(["run", *SHORT.split(), "--runs", "5", "--json", "--store", "store"]) == 130
    assert json.loads(capsys.readouterr().out)["exit_code"] == 130


@pytest.mark.usefixtures("interrupted_at_seed_2")
def test_an_interrupted_nightly_says_how_many_runs_are_missing():
    Path("nightly.toml").write_text("runs = 5\n[[configurations]]\n")
    assert main(["nightly", "nightly.toml", *SHORT.split(), "--store", "store"]) == 130
    assert "No result for 3 of 5 planned runs" in Path("store/nights/latest.md").read_text()
    suite = ElementTree.parse("store/nights/latest.xml").find("testsuite")
    assert suite.get("tests") == "2"
    (error,) = suite.findall("testcase/error")
    assert error.get("message") == "job store is unfinished"
    assert "interrupted" in error.text
    assert "No result for 3 of 5 planned runs" in error.text


@pytest.mark.parametrize(("inherited", "ends"), [(signal.SIG_DFL, 1), (signal.SIG_IGN, 0)])
def test_sighup_counts_as_one_sigterm_unless_it_is_ignored(inherited, ends):
    received = []
    before = signal.signal(signal.SIGHUP, inherited)
    try:
        with shutdown.sigterm_as_ctrl_c():
            assert signal.getsignal(signal.SIGHUP) != signal.SIG_DFL  # or the signal would end pytest
            signal.signal(signal.SIGTERM, lambda number, _frame: received.append(number))
            signal.raise_signal(signal.SIGHUP)
            signal.raise_signal(signal.SIGHUP)
        assert signal.getsignal(signal.SIGHUP) == inherited
    finally:
        signal.signal(signal.SIGHUP, before)
    assert received == [signal.SIGTERM] * ends


def test_a_closed_terminal_is_not_an_error(monkeypatch):
    window, terminal = os.openpty()
    with os.fdopen(terminal, "w") as stream, os.fdopen(os.dup(terminal)) as keyboard:
        monkeypatch.setattr(sys, "stdin", keyboard)
        with handling_keys():
            os.close(window)
        guarded = output.Output(stream, is_required=True)
        guarded.write("nobody reads this\n")
        guarded.flush()
        assert os.path.samestat(os.fstat(terminal), Path(os.devnull).stat())


def test_a_command_of_the_user_ends_with_the_run(tmp_path):
    pipe = tmp_path / "pid"
    os.mkfifo(pipe)

    async def start_and_cancel():
        task = asyncio.create_task(custom_server._run("--init-command", f"sleep 600 & echo $! > {pipe}; wait", 600))
        pid = int(await asyncio.to_thread(pipe.read_text))
        task.cancel()
        await asyncio.wait([task])
        return pid

    pid = asyncio.run(start_and_cancel())
    deadline = time.monotonic() + PATIENCE_S
    while is_running(pid):
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_a_command_that_is_cancelled_before_its_output_is_read_leaves_no_pipe_open(monkeypatch):
    started = []
    start = subprocess.Popen

    def start_and_note(*arguments, **options):
        started.append(start(*arguments, **options))
        return started[-1]

    async def cancel_while_all_threads_are_busy():
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(max_workers=1))
        cancelled = threading.Event()
        loop.run_in_executor(None, cancelled.wait)
        task = asyncio.create_task(custom_server._run("--init-command", "sleep 600", 600))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        cancelled.set()

    monkeypatch.setattr(subprocess, "Popen", start_and_note)
    asyncio.run(cancel_while_all_threads_are_busy())
    assert started[0].stdout.closed
    assert started[0].stderr.closed
