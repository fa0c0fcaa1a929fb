"""Every benchmark still works: it runs on a small input, or at least builds and imports."""

import os
import subprocess
import sys

import pytest

from tests.support import ROOT

pytestmark = pytest.mark.extended

BENCHMARKS = ROOT / "benchmarks"
COMMANDS = {
    "checkers/corpus.py": "",
    "checkers/default_check.py": "500",
    "checkers/whole_command.py": "--transactions 500 --rounds 1",
    "checkers/delivery.py": "1000",
    "checkers/graphs.py": "",
    "checkers/linearizability.py": "--lengths 500 --clients 5",
    "checkers/long_history.py": "--operations 2000 --keys 10 --where here",
    "checkers/objects.py": "--operations 500 --only queue",
    "checkers/repeated_values.py": "1000",
    "checkers/sessions.py": "1000",
    "checkers/snapshot_isolation.py": "1000",
    "checkers/transactions.py": "10000",
    "reports/index.py": "20",
    "reports/page.py": "1000",
    "runs/docker_environment.py": "--nodes 3 --runs 1",
    "runs/interpreter.py": "--ops 500 --workers 2 --runs 1",
    "runs/long_run.py": "--operations 2000 --faults 6",
    "runs/store_against_etcd.py": "--clients 1 --seconds 0.5 --runs 1",
    "runs/store_catch_up.py": "--entries 200 --runs 1",
}
"""The arguments of each benchmark that can finish in seconds, and whose exit code does not depend on its speed."""
SERVERS = ("bugs/sqlite_store/server.py", "bugs/syncobj/server.py")
MARKS = {
    "reports/index.py": pytest.mark.browser,
    "reports/page.py": pytest.mark.browser,
    "runs/docker_environment.py": pytest.mark.docker,
    "runs/store_against_etcd.py": pytest.mark.etcd,
}


def find(*patterns):
    return sorted(str(path.relative_to(BENCHMARKS)) for pattern in patterns for path in BENCHMARKS.glob(pattern))


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("name", [pytest.param(name, marks=MARKS.get(name, ())) for name in COMMANDS])
def test_a_benchmark_runs_on_a_small_input(name, tmp_path):
    assert run(sys.executable, BENCHMARKS / name, *COMMANDS[name].split(), cwd=tmp_path)


@pytest.fixture(scope="module")
def libraries(tmp_path_factory):
    """A directory with the third-party libraries that the benchmarks' servers are built on."""
    directory = tmp_path_factory.mktemp("libraries")
    requirements = BENCHMARKS / "findings/requirements.txt"
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--target", directory, "-r", requirements)
    return directory


@pytest.mark.parametrize("name", sorted({*find("*/*.py", "**/measure.py"), *SERVERS} - {*COMMANDS}))
def test_every_other_program_imports(name, libraries):
    path = BENCHMARKS / name
    run(sys.executable, "-c", f"import {path.stem}", cwd=path.parent, env=os.environ | {"PYTHONPATH": str(libraries)})


@pytest.mark.go
@pytest.mark.parametrize("name", ["bugs/raftstore", "findings/seaweedfs", "peers/porcupine"])
def test_a_go_program_builds(name, tmp_path):
    run("go", "build", "-o", tmp_path / "program", ".", cwd=BENCHMARKS / name)
