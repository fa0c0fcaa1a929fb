"""The pytest plugin from a user's side: each test runs pytest in a subprocess."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT, documents


@pytest.fixture(autouse=True)
def store_of_its_own(tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_STORE", str(tmp_path / "store"))


def run_pytest(directory, *words):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--rootdir", str(directory), *words]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300).stdout


@pytest.mark.extended
def test_the_example_finds_the_bug_shrinks_it_and_finds_nothing_in_the_correct_store():
    _, command = documents.commands(Path("docs/how-to/pytest.md"), "pytest")
    program = Path(sys.executable).with_name("pytest")  # `python -m pytest` would put the current directory on the path
    environment = {**os.environ, "PYTEST_ADDOPTS": "-p no:cacheprovider"}
    done = subprocess.run(
        [program, *command.words[1:]], cwd=ROOT, env=environment, capture_output=True, text=True, timeout=300
    )
    output = done.stdout
    assert done.returncode == command.exit_code, output
    assert re.search(r"FAILED examples/my_store/test_my_store.py::test_a_read_shows_the_last_write\[seed-\d\]", output)
    assert not re.search("FAILED .*(test_a_read_from_the_leader|test_leader_follower)", output)
    assert "ERROR" not in output
    assert "passed" in output
    assert int(re.search(r"shrunk   Reduced from \d+ faults? to (\d+)", output)[1]) <= 3
    assert re.search(r"^ +\d\.\d{3} s  p\d+ reads ", output, re.MULTILINE)
    assert "repeat_faults = true" in output
    replay = re.search(r"replay   pytest (\S+) (--splitbrain-seed \d+)", output)
    again = run_pytest(ROOT, replay[1], *replay[2].split(), "--splitbrain-no-shrink")
    assert "1 failed" in again
    assert "shrunk" not in again


NAMES_A_FILE = """
from splitbrain import simulate

@simulate(system={path!r}, nodes=3, time_limit_s=0.3, quiet_s=0.1, seeds=1, nemesis=())
def test_it(checked):
    assert checked.test.system.name == "my-store" and checked.result.counts.ok
"""


@pytest.mark.extended
@pytest.mark.parametrize("path", ["my_store.py", "mine/my_store.py"])
def test_a_system_file_is_found_beside_the_test_or_from_the_current_directory(tmp_path, monkeypatch, path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "mine").mkdir()
    shutil.copy(ROOT / "examples/my_store/my_store.py", tmp_path / "mine")
    (tmp_path / "mine/test_it.py").write_text(NAMES_A_FILE.format(path=path))
    assert "1 passed" in run_pytest(tmp_path, "mine")


DEAD = """
import pytest
from splitbrain import simulate
from splitbrain.system_under_test.leader_follower.client import StoreClient

@pytest.fixture(autouse=True)
def dead(monkeypatch):
    async def reject(client, op):
        return op.fail("unreachable")
    monkeypatch.setattr(StoreClient, "invoke", reject)

@simulate(nodes=3, time_limit_s=0.5, quiet_s=0.1, seeds=1, nemesis=())
def test_nothing_is_broken(checked):
    checked.assert_valid()
"""


def test_a_dead_system_does_not_pass(tmp_path):
    (tmp_path / "test_it.py").write_text(DEAD)
    output = run_pytest(tmp_path, ".")
    assert "1 failed" in output
    assert "operations succeeded" in output


def test_a_simulated_test_that_takes_no_run_is_rejected(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "from splitbrain import simulate\n\n@simulate(nodes=3)\ndef test_it():\n    pass\n"
    )
    assert "takes `checked`" in run_pytest(tmp_path, ".")


ORDERED = """
from splitbrain import simulate

@simulate(nodes=3, nemesis=(), time_limit_s=0.5, quiet_s=0.1, seeds=2)
def test_it(checked):
    raise AssertionError("order " + "-".join({f"n{number}" for number in range(12)}))
"""


def orders(directory, command, **environment):
    """Run a command. Returns the set orders that its failures print, and the first replay command."""
    excluded = ("PYTHONHASHSEED", "PYTEST_XDIST")  # of the pytest that runs this test
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(excluded)}
    path = f"{Path(sys.executable).parent}:{inherited['PATH']}"
    done = subprocess.run(
        ["sh", "-c", f"{command} -p no:cacheprovider --splitbrain-no-shrink"],
        cwd=directory, env={**inherited, "PATH": path, **environment}, capture_output=True, text=True, timeout=300,
    )  # fmt: skip
    assert done.returncode == 1, done.stdout + done.stderr
    replay = re.search(r"^replay   (.*)$", done.stdout, re.MULTILINE)
    return set(re.findall(r"order ([n\d-]+)$", done.stdout, re.MULTILINE)), replay[1]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("command", "environment"),
    [
        ("pytest", {}),
        ("python -m pytest -n 2", {}),
        ("pytest", {"PYTHONHASHSEED": "7"}),
    ],
)
def test_the_printed_replay_command_iterates_sets_in_the_same_order(tmp_path, command, environment):
    """Otherwise a server that iterates over a set would behave differently in the replay."""
    directory = tmp_path / "its tests"
    directory.mkdir()
    (directory / "test_it.py").write_text(ORDERED)
    first, replay = orders(tmp_path, command, **environment)
    again, _ = orders(tmp_path, replay)
    assert again == first
    assert len(first) == 1


def test_the_command_simulates_with_one_order_of_sets(tmp_path):
    program = (
        "import sys; from splitbrain.harness import cli;"
        "cli._dispatch = lambda arguments: print({f'n{number}' for number in range(12)}, arguments) or 0;"
        "sys.exit(cli.main())"
    )
    shown = set()
    for seed in ("random", "1", "2"):
        command = [sys.executable, "-c", program, "run", "--seed", "5"]
        environment = {**os.environ, "PYTHONHASHSEED": seed}
        shown.add(subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout)
    assert len(shown) == 1
    assert "['run', '--seed', '5']" in shown.pop()


INSUFFICIENT_COVERAGE = """
from splitbrain import simulate

SMALL = {"nodes": 3, "rate": 50.0, "seeds": 1, "first_seed": 11}

@simulate(on="docker", nemesis=(), time_limit_s=2.0, **SMALL)
def test_on_docker_without_an_engine(checked):
    assert not checked.anomalies()

@simulate(nemesis=("partition",), target="leader", time_limit_s=15.0, check=("linearizability",),
          check_timeout_s=0.001, options={"replication": "async", "values": 3}, **SMALL)
def test_nothing_was_decided(checked):
    assert not checked.anomalies()

@simulate(nemesis=("kill",), target="none", time_limit_s=2.0, **SMALL)
def test_no_fault_was_injected(checked):
    assert not checked.anomalies()
"""


@pytest.mark.extended
def test_a_run_that_proves_nothing_does_not_pass_whatever_the_test_asserts(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent")
    (tmp_path / "test_it.py").write_text(INSUFFICIENT_COVERAGE)
    output = run_pytest(tmp_path, ".")
    assert "2 failed, 1 error" in output
    assert "passed" not in output
    assert "Docker" in output
    assert "\ninconclusive: " in output
    assert "\nuntested: " in output


ALL_UNTESTED = """
from splitbrain import simulate

@simulate(nodes=3, nemesis=("kill",), target="none", rate=50.0, time_limit_s=1.0, seeds=2)
def test_it(checked):
    pass
"""


@pytest.mark.extended
@pytest.mark.parametrize("options", [(), ("-n", "2")])
def test_untested_seeds_are_skipped_but_not_all_of_them(tmp_path, options):
    (tmp_path / "test_it.py").write_text(ALL_UNTESTED)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *options, "."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300)
    assert done.returncode == 1
    assert "2 skipped" in done.stdout
    assert "test_it[seed-*] - every seed was untested" in done.stdout


STUCK = """
from splitbrain import simulate
from splitbrain.harness.runs import cpu_limit
from splitbrain.system_under_test.leader_follower.client import StoreClient

async def spin(client, op):
    while True:
        pass

StoreClient.invoke = spin
cpu_limit.GRACE_S = 0.2
cpu_limit.SAFETY_FACTOR = 10

@simulate(nodes=3, time_limit_s=0.5, quiet_s=0.1, seeds=1)
def test_it(checked):
    checked.assert_valid()
"""


def test_code_that_never_awaits_ends_the_process_and_is_named(tmp_path):
    (tmp_path / "test_it.py").write_text(STUCK)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    environment = {**os.environ, "TMPDIR": str(tmp_path), "XDG_STATE_HOME": str(tmp_path)}  # it cannot clean up
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300)
    assert done.returncode == 255
    assert "stuck in code that never awaits" in done.stderr
    assert "in spin" in done.stderr


OTHER_PLUGIN = """
import pytest

@pytest.fixture(name="cluster", scope="session", params=[1, 2])
def own_cluster(request):
    return request.param
"""
UNRELATED = """
import os, sys, pytest

def setup_module():
    assert "PYTHONHASHSEED" not in os.environ
    assert not {"msgspec", "numpy", "rich"} & set(sys.modules)

@pytest.fixture
def checked():
    return "mine"

@pytest.mark.cluster("large")
def test_it(cluster, checked):
    assert cluster in (1, 2) and checked == "mine"
"""


@pytest.fixture
def no_hash_seed(monkeypatch):
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)


@pytest.mark.extended
@pytest.mark.parametrize("options", [(), ("-n", "1")])
def test_an_unrelated_suite_prints_the_same_with_and_without_the_plugin(tmp_path, no_hash_seed, options):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = cluster\naddopts = -p other_plugin\n")
    (tmp_path / "other_plugin.py").write_text(OTHER_PLUGIN)
    (tmp_path / "test_it.py").write_text(UNRELATED)
    (tmp_path / "test_it.txt").write_text(">>> 1 + 1\n2\n")
    with_plugin, _, _ = run_pytest(tmp_path, *options).rpartition(" in ")
    without_plugin, _, _ = run_pytest(tmp_path, *options, "-p", "no:splitbrain").rpartition(" in ")
    assert with_plugin.endswith("\n3 passed")
    assert with_plugin == without_plugin


RESTARTED = """
import os, signal
from splitbrain import run_plan

def test_it():
    open("ran", "x").close()
    assert os.environ["PYTHONHASHSEED"] == "0"
    assert signal.SIGINT not in signal.pthread_sigmask(signal.SIG_BLOCK, ())
"""


@pytest.mark.extended
@pytest.mark.parametrize("options", [(), ("-n", "2")])
def test_after_the_restart_a_test_runs_once_and_can_be_interrupted(tmp_path, no_hash_seed, options):
    (tmp_path / "test_it.py").write_text(RESTARTED)
    assert "\n1 passed in" in run_pytest(tmp_path, *options)


PASSES_WITH_REMARKS = """
from unittest.mock import Mock
from splitbrain.base import shutdown
from splitbrain.harness.testing.pytest_plugin import DRIVEN_RUN
import pytest

@pytest.fixture(autouse=True)
def valid_run(request):
    finished = Mock(result=Mock(outcome="valid", caveats=["no failover was tested"]))
    request.node.stash[DRIVEN_RUN] = Mock(rejection="", finish=lambda: finished)

def test_it():
    shutdown.manual_undos["some keys"] = "delete them"
"""


@pytest.mark.parametrize("workers", ["0", "1"])
def test_the_summary_lists_caveats_and_leftovers(workers, tmp_path):
    (tmp_path / "test_mine.py").write_text(PASSES_WITH_REMARKS)
    output = run_pytest(tmp_path, "-n", workers)
    assert output.count("Left in place: some keys") == 1
    assert "test_mine.py::test_it passed, but no failover was tested." in output
