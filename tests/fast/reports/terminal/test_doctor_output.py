"""What `splitbrain doctor` prints, and its exit code."""

from __future__ import annotations

import io

import pytest
from rich.console import Console

from splitbrain.harness.cli import doctor, main
from splitbrain.interfaces.diagnosis import Diagnosis
from splitbrain.reports.terminal.doctor import print_details, print_overview

DOCKER = [
    Diagnosis("docker", "engine", available=True, detail="Docker 28"),
    Diagnosis("docker", "ports", available=False, detail="no ports", remedy="load it", kind="extra"),
    Diagnosis("docker", "freeze", available=False, detail="not possible", remedy="use pause", kind="fault"),
    Diagnosis("docker", "kill", available=True, detail="", kind="fault"),
    Diagnosis("docker", "power", available=True, detail="with --disk loop", kind="fault"),
    Diagnosis("docker", "pause", available=True, detail="", kind="fault"),
]
SSH = [
    Diagnosis("ssh", "machines", available=False, detail="no machines", remedy="name them"),
    Diagnosis("ssh", "kill", available=True, detail="", kind="fault"),
]


@pytest.fixture(autouse=True)
def fake_machine(monkeypatch: pytest.MonkeyPatch) -> None:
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
        "✗ ports   no ports",
        "          → load it",
        "✓ faults  kill, pause",
        "✓ faults  power: with --disk loop",
        "✗ faults  freeze: not possible",
        "          → use pause",
    ]


@pytest.mark.parametrize("words", ["ssh", "ssh --json"])
def test_a_named_environment_that_cannot_work_is_a_failure(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", *words.split()]) == 255
    assert "no machines" in capsys.readouterr().out


def test_the_overview_fits_a_screen_however_long_the_reasons_are() -> None:
    names = ("sim", "compose", "docker", "local", "ssh")
    screen = io.StringIO()
    diagnoses = [
        Diagnosis(name, "engine", available=False, detail="long " * 100, remedy="remedy " * 100) for name in names
    ]
    print_overview(diagnoses, Console(file=screen, width=80))
    assert len(screen.getvalue().splitlines()) <= 23  # the prompt needs a line too


def test_the_details_fit_a_narrow_ascii_screen() -> None:
    screen = io.TextIOWrapper(io.BytesIO(), encoding="ascii")
    diagnosis = Diagnosis("docker", "engine", available=False, detail="long " * 40, remedy="remedy " * 20 + "→ é")
    print_details([diagnosis], Console(file=screen, width=60))
    screen.seek(0)
    text = screen.read()
    assert text.count("long") == 40
    assert text.count("remedy") == 20
    assert max(map(len, text.splitlines())) <= 60
