"""`splitbrain init`: what it writes is a product that runs without changes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import cli

pytestmark = pytest.mark.extended

PREPARE = "import sys, setuptools.build_meta as b; b.prepare_metadata_for_build_wheel(sys.argv[1])"


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of a new product; on PYTHONPATH it is an installation, as `pip install -e` would make it."""
    monkeypatch.chdir(tmp_path)
    assert cli.main(["init", "my-store"]) == 0
    directory = tmp_path / "my-store"
    subprocess.run([sys.executable, "-c", PREPARE, "."], cwd=directory, check=True, capture_output=True, timeout=120)
    return directory


def splitbrain(directory: Path, *words: str) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": str(directory)}
    command = [sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())", *words]
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=600, check=False
    )


def test_a_new_product_is_known_by_its_name(installed: Path) -> None:
    assert "my-store         what it is, in a few words" in splitbrain(installed, "list", "systems").stdout


@pytest.mark.docker
@pytest.mark.parametrize(("read", "outcome"), [("primary", "valid"), ("replica", "violation")])
def test_a_new_product_runs_immediately_without_being_installed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read: str, outcome: str
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    assert cli.main(["init", "my-store"]) == 0
    faults = ("--nemesis", "partition", "--interval", "1", "--fault-duration", "2")
    done = splitbrain(
        tmp_path,
        "run",
        "my-store/my_store_system.py",
        "--read",
        read,
        "--time-limit",
        "10",
        "--seed",
        "1",
        "--json",
        *faults,
    )
    assert done.stdout, done.stderr
    assert json.loads(done.stdout)["outcome"] == outcome, done.stdout


def test_a_product_does_not_hide_its_client_library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli.main(["init", "riak"]) == 0
    assert [path.name for path in sorted((tmp_path / "riak").iterdir())] == ["pyproject.toml", "riak_system.py"]
    assert 'riak = "riak_system:SYSTEM"' in (tmp_path / "riak" / "pyproject.toml").read_text()


def test_names_that_cannot_be_used_are_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine").mkdir()
    assert [cli.main(["init", name]) for name in ("My Store", "etcd", "mine")] == [254] * 3
    assert "mine exists. Remove it, or choose another name." in capsys.readouterr().err
