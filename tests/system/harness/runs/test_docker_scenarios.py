"""The example scenarios have the same outcomes and verdicts on containers as in the simulation."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT
from tests.support.torture import gate_or_torture

pytestmark = pytest.mark.docker

SCENARIOS = sorted((ROOT / "examples" / "scenarios").glob("*.txt"))


def play(path: Path, on: str, store: Path, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    code = main(["run", str(path), "--on", on, "--store", str(store), "--json"])
    (result,) = json.loads(capsys.readouterr().out)
    assert code == 0, result["surprises"]
    return dict(result)


@pytest.mark.parametrize("path", gate_or_torture(SCENARIOS, SCENARIOS[:2]), ids=lambda path: path.stem)
@pytest.mark.real_time
def test_a_story_has_the_same_outcomes_and_verdict_on_containers_as_simulated(
    path: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    simulated, real = (play(path, on, tmp_path / on, capsys) for on in ("sim", "docker"))
    assert len(real["outcomes"]) >= 4
    for field in ("outcomes", "verdict", "anomalies", "as_told"):
        assert real[field] == simulated[field], field


def test_a_story_that_containers_cannot_play_is_refused_in_a_sentence(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "story.txt"
    path.write_text("The power goes\ncall the leader A\npower off A\nstart A\nexpect nothing broken\n")
    assert main(["run", str(path), "--on", "docker", "--store", str(tmp_path)]) == 254
    stderr = capsys.readouterr().err
    assert "line 3: 'power off A' cannot be played" in stderr and "--disk loop" in stderr and "Traceback" not in stderr
    assert not (tmp_path / "leader-follower-register").exists()
