"""A test that needs Docker, a browser or a corpus is skipped by name, or fails where it is required: never lost."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT

TESTS = """
import pytest

@pytest.mark.docker
def test_containers(): pass

@pytest.mark.corpus
def test_recorded(): pass

@pytest.mark.torture
def test_for_minutes(): pass

@pytest.mark.browser
def test_that_skips_itself(): pytest.skip("no mood")

@pytest.mark.docker
@pytest.mark.xfail(reason="known")
def test_known_to_fail(): assert False

def test_plain(): pass
"""


def copy_hooks(directory: Path) -> None:
    """Make the directory a project with our settings and hooks, and no tests."""
    (directory / "tests" / "support").mkdir(parents=True, exist_ok=True)
    for name in ("__init__.py", "conftest.py", "support/__init__.py", "support/bare_host.py", "support/torture.py"):
        shutil.copy(ROOT / "tests" / name, directory / "tests" / name)
    shutil.copy(ROOT / "pyproject.toml", directory)


def run_pytest(directory: Path, **variables: str) -> tuple[int, str]:
    """Exit code and output of a session with our conftest, on a machine that has a browser and nothing else."""
    copy_hooks(directory)
    (directory / "tests" / "test_needs.py").write_text(TESTS)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SPLITBRAIN_")}
    missing = {"DOCKER_HOST": f"unix://{directory}/none", "SPLITBRAIN_CORPUS": f"{directory}/none"}
    environment |= missing | {"SPLITBRAIN_CHROMIUM": sys.executable} | variables
    words = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--no-fold-skipped"]
    done = subprocess.run(words, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)
    return done.returncode, done.stdout


@pytest.fixture(scope="module")
def plain_session(tmp_path_factory: pytest.TempPathFactory) -> tuple[int, str]:
    return run_pytest(tmp_path_factory.mktemp("plain"))


@pytest.fixture(scope="module")
def torture_session(tmp_path_factory: pytest.TempPathFactory) -> tuple[int, str]:
    return run_pytest(tmp_path_factory.mktemp("torture"), SPLITBRAIN_TORTURE="1")


def test_a_test_without_its_resource_is_skipped_by_name_with_the_reason(plain_session: tuple[int, str]) -> None:
    code, printed = plain_session
    assert code == 0
    assert "1 passed, 4 skipped, 1 deselected" in printed
    for name, reason in {
        "test_containers": "no Docker engine answers",
        "test_recorded": "no recorded histories at",
        "test_that_skips_itself": "no mood",
    }.items():
        assert any(name in line and reason in line for line in printed.splitlines()), printed


def test_a_skip_is_a_failure_where_none_is_allowed_except_for_the_corpus(tmp_path: Path) -> None:
    code, printed = run_pytest(tmp_path, SPLITBRAIN_NO_SKIPS="1")
    assert code == 1
    assert "no test may be skipped here" in printed
    outcomes = {"test_containers": "ERROR", "test_that_skips_itself": "FAILED", "test_recorded": "SKIPPED"}
    for name, outcome in outcomes.items():
        assert any(line.startswith(outcome) and name in line for line in printed.splitlines()), printed


def test_torture_is_left_out_and_named(plain_session: tuple[int, str]) -> None:
    code, printed = plain_session
    assert code == 0
    assert "`make torture` runs it" in printed
    assert "test_needs.py::test_for_minutes (1 case)" in printed


def test_the_browser_comes_last(torture_session: tuple[int, str]) -> None:
    """The driver's event loop runs until the end of the session, and no other can run beside it."""
    _, printed = torture_session
    (progress,) = [line for line in printed.splitlines() if line.startswith("tests/test_needs.py")]
    assert progress.split()[1] == "ss.s.s", "two needs, torture, the known failure's need, the plain one, the browser"


DRAWS = """
from itertools import islice

import pytest
from tests.support.torture import some_and_many

@some_and_many(7, each=10, least=5)
@pytest.mark.parametrize("wrong", [False, True])
def test_random_histories(wrong, seeds):
    drawn = list(islice(seeds, 1000))
    seeds.note(len(drawn) // 2)
    assert len(drawn) == len(seeds) and not (wrong and drawn[0])
"""


def torture_table(directory: Path, **variables: str) -> list[list[str]]:
    """The table of a session in which one test of random histories passes and one fails, without its heading."""
    (directory / "tests").mkdir(exist_ok=True)
    (directory / "tests" / "test_draws.py").write_text(DRAWS)
    _, printed = run_pytest(directory, SPLITBRAIN_TORTURE="1", **variables)
    lines = printed.partition("mismatches  test\n")[2].splitlines()
    return [line.split()[:4] for line in lines[:3]]


def test_torture_draws_the_requested_number_of_histories_and_prints_a_table(tmp_path: Path) -> None:
    test = "test_draws.py::test_random_histories"
    assert torture_table(tmp_path, SPLITBRAIN_HISTORIES="2000") == [
        ["2,000", "100", "0", f"{test}[False]"],
        ["2,000", "100", "1", f"{test}[True]"],
        ["4,000", "200", "1", "together"],
    ]


@pytest.mark.extended
def test_torture_draws_fresh_histories_for_the_requested_time(tmp_path: Path) -> None:
    assert [row[0] for row in torture_table(tmp_path, TORTURE_S="0")] == ["50", "50", "100"]
    assert [row[0] for row in torture_table(tmp_path, TORTURE_S="600")] == ["10,000", "10,000", "20,000"]


def test_torture_runs_when_it_is_requested(torture_session: tuple[int, str]) -> None:
    code, printed = torture_session
    assert code == 0
    assert "2 passed, 4 skipped" in printed


HANGS = """
import asyncio, time

def test_in_a_loop():
    while True:
        pass

def test_asleep_under_a_broad_except():
    try:
        time.sleep(60)
    except Exception:
        pass

def test_waiting_on_an_event_loop():
    asyncio.run(asyncio.Event().wait())

def test_after_them(): pass
"""


@pytest.mark.extended
@pytest.mark.real_time
def test_a_test_that_hangs_fails_and_the_next_one_runs(tmp_path: Path) -> None:
    copy_hooks(tmp_path)
    conftest = tmp_path / "tests" / "conftest.py"
    conftest.write_text(conftest.read_text().replace("\nTEST_S = 600\n", "\nTEST_S = 1\n"))
    (tmp_path / "tests" / "test_hangs.py").write_text(HANGS)
    words = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-q"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=300)
    assert done.stdout.count("not over after 1 s") >= 3
    assert "3 failed, 1 passed" in done.stdout


LEAVES_THE_PROCESS = """
import contextlib, multiprocessing, os, socket, subprocess, sys
import pytest

def test_runs_a_program():
    subprocess.run([sys.executable, "-V"])

def test_forks():
    if os.fork() == 0:
        os._exit(0)

def test_spawns_a_worker():
    multiprocessing.get_context("spawn").Process(target=print).start()

def test_binds_and_hides_the_error():
    with socket.socket() as listener, contextlib.suppress(OSError):
        listener.bind(("127.0.0.1", 0))

@pytest.mark.real_time
def test_has_a_mark(): pass
"""


def run_in_both_tiers(tmp_path: Path, source: str) -> str:
    copy_hooks(tmp_path)
    for tier in ("fast", "slow"):
        (tmp_path / "tests" / tier).mkdir()
        (tmp_path / "tests" / tier / "test_leaving.py").write_text(source)
    shutil.copy(ROOT / "tests" / "fast" / "conftest.py", tmp_path / "tests" / "fast")
    words = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-q", "-W", "ignore::DeprecationWarning"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=300)
    return done.stdout


def test_a_test_that_leaves_its_process_fails_in_the_fast_tier_only(tmp_path: Path) -> None:
    printed = run_in_both_tiers(tmp_path, LEAVES_THE_PROCESS)
    assert "4 failed, 5 passed, 1 error" in printed, printed
    assert "FAILED tests/slow" not in printed
    assert "move it to tests/slow" in printed


SEES_THE_HOST = """
import os, pathlib, platform, pwd, shutil

def test_program(): assert shutil.which("sh") or shutil.which("sh", path="/bin")
def test_file(): assert pathlib.Path("/etc/passwd").read_text()
def test_directory(): assert os.listdir("/sys")
def test_link(): assert os.readlink("/proc/self")
def test_permission(): assert os.access("/proc", os.R_OK)
def test_user(): assert pwd.getpwuid(os.geteuid()).pw_name != "nobody"
def test_variable(): assert "OPENBLAS_NUM_THREADS" in os.environ

def test_architecture(monkeypatch):
    monkeypatch.setattr(platform, "uname", lambda: platform.uname_result("Darwin", "mac", "24", "1", "arm64"))
    assert platform.machine() == "arm64"
"""


def test_the_host_is_hidden_in_the_fast_tier_only(tmp_path: Path) -> None:
    printed = run_in_both_tiers(tmp_path, SEES_THE_HOST)
    assert "8 failed, 8 passed" in printed, printed
    assert "FAILED tests/slow" not in printed
