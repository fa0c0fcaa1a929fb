"""What `splitbrain doctor` prints, and its exit code."""

from __future__ import annotations

import io

import pytest
from rich.console import Console

from splitbrain.harness.cli import main
from splitbrain.harness.environments import doctor
from splitbrain.harness.environments.doctor import Diagnosis
from splitbrain.reports.terminal.doctor import print_details, print_overview

DOCKER = [
    Diagnosis("docker", "engine", True, "Docker 28"),
    Diagnosis("docker", "netem", False, "no netem", "load it", "extra"),
    Diagnosis("docker", "freeze", False, "not possible", "use pause", "fault"),
    Diagnosis("docker", "kill", True, "", kind="fault"),
    Diagnosis("docker", "power", True, "with --disk loop", kind="fault"),
    Diagnosis("docker", "pause", True, "", kind="fault"),
]
SSH = [Diagnosis("ssh", "machines", False, "no machines", "name them"), Diagnosis("ssh", "kill", True, "", "", "fault")]


@pytest.fixture(autouse=True)
def machine(monkeypatch: pytest.MonkeyPatch) -> None:
    def examine(on: str | None, _options: object) -> list[Diagnosis]:
        return [diagnosis for diagnosis in DOCKER + SSH if on in (None, diagnosis.environment)]

    monkeypatch.setattr(doctor, "examine", examine)


def test_the_overview_says_of_each_environment_what_is_missing(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor"]) == 0
    assert capsys.readouterr().out.splitlines()[:4] == [
        "✓ docker  Docker 28",
        "          3 of 4 faults; not freeze",
        "✗ ssh     no machines",
        "          → name them",
    ]


def test_the_details_put_faults_into_one_row_if_the_same_holds_for_them(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", "docker"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "✓ engine  Docker 28",
        "✗ netem   no netem",
        "          → load it",
        "✓ faults  kill, pause",
        "✓ faults  power: with --disk loop",
        "✗ faults  freeze: not possible",
        "          → use pause",
    ]


@pytest.mark.parametrize("words", ["ssh", "--on ssh", "ssh --json"])
def test_a_named_environment_that_cannot_work_is_a_failure(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", *words.split()]) == 255
    assert "no machines" in capsys.readouterr().out


def test_the_overview_fits_a_screen_however_long_the_reasons_are() -> None:
    names = ("sim", "compose", "docker", "local", "ssh")
    screen = io.StringIO()
    diagnoses = [Diagnosis(name, "engine", False, "long " * 100, "remedy " * 100) for name in names]
    print_overview(diagnoses, Console(file=screen, width=80))
    assert len(screen.getvalue().splitlines()) <= 23  # the prompt needs a line too


def test_the_details_fit_a_narrow_ascii_screen() -> None:
    screen = io.TextIOWrapper(io.BytesIO(), encoding="ascii")
    diagnosis = Diagnosis("docker", "engine", False, "long " * 40, "remedy " * 20 + "→ é")
    print_details([diagnosis], Console(file=screen, width=60))
    screen.seek(0)
    text = screen.read()
    assert (text.count("long"), text.count("remedy")) == (40, 20)
    assert max(map(len, text.splitlines())) <= 60
