"""`splitbrain demo anomalies`: what counts as found and as valid, and what the next call still has to run."""

from __future__ import annotations

import datetime
import fcntl
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from splitbrain.harness import cli
from splitbrain.harness.archive.store import create_run
from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.known_anomalies import entries
from splitbrain.harness.campaigns.known_anomalies.campaign import AnomalyCase
from splitbrain.harness.cli import known_anomalies
from splitbrain.harness.plan import Plan
from splitbrain.harness.verdicts.result import Counts, Result
from splitbrain.harness.verdicts.verdict import Anomaly, Verdict
from tests.support.campaigns import make_cases_here
from tests.support.made_entries import write_entry

FOUND = "read-your-writes"  # the anomaly that the entry expects
OTHER = "log-line"  # an anomaly that it does not expect
Play = Callable[..., tuple[int, list[str]]]


@pytest.fixture(autouse=True)
def one_entry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(entries, "FOLDER", tmp_path)
    write_entry()


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Play:
    """Call the command with runs that end as scripted. Returns the exit code and the runs that were made."""

    def call(script: list[str | BaseException], *options: str) -> tuple[int, list[str]]:
        runs = []

        def plan_command(command: str, **_: bool) -> Plan:
            return Plan()

        def make_case(case: AnomalyCase, store: Path) -> CaseResult[None]:
            # The command must hold the entry's lock while it runs.
            with (store / "known-anomalies" / ".own-writes.lock").open() as lock, pytest.raises(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            runs.append(f"{case.arguments} {case.plan.seed}")
            step = script[len(runs) - 1]
            if isinstance(step, KeyboardInterrupt):
                signal.raise_signal(signal.SIGINT)
                return CaseResult(outcome="untested", is_interrupted=True)

            anomalies = ()
            if step in (FOUND, OTHER):
                outcome = "violation"
                anomalies = (Anomaly(step, step, f"3 of {step}."),)
            elif isinstance(step, Exception):
                outcome = "infrastructure"
            else:
                outcome = step
            answer = "invalid" if anomalies else "valid"
            verdicts = (Verdict("c", answer, anomalies=anomalies),)
            run = create_run(store, case.plan)
            run.write("verdict.json", Result(outcome, "", "", Counts(0, 0, 0, 0), verdicts).to_json())
            return CaseResult(outcome=outcome, is_worth_keeping=True, run=run)

        monkeypatch.setattr(known_anomalies, "plan_command", plan_command)
        monkeypatch.setattr(clock, "utc_now", lambda: datetime.datetime(2026, 1, 2, tzinfo=datetime.UTC))
        make_cases_here(monkeypatch, make_case)
        code = cli.main(["demo", "anomalies", *options])
        assert len(runs) == len(script)
        return code, runs

    return call


@pytest.mark.parametrize(
    ("attempts", "controls", "code"),
    [
        ([FOUND], ["valid", "valid"], 0),
        (["valid", "untested", FOUND], ["valid", "untested", "valid"], 0),
        ([OTHER, OTHER, OTHER], ["valid", "valid"], 2),
        ([FOUND], ["untested", "valid", "inconclusive", "untested"], 2),
        ([FOUND], [OTHER], 1),
        ([FOUND], ["valid", FOUND], 1),
    ],
)
def test_the_outcomes_decide_the_exit_code_and_are_final(
    play: Play, attempts: list[str], controls: list[str], code: int
) -> None:
    assert play(attempts + controls)[0] == code
    assert play([]) == (code, [])


def test_an_interrupted_or_failed_run_is_made_again(play: Play) -> None:
    assert play(["valid", KeyboardInterrupt()]) == (130, ["unsafe 1", "unsafe 2"])
    assert play([FOUND, "valid", InfrastructureError("No image.")]) == (255, ["unsafe 2", "safe 1", "safe 2"])
    assert play(["valid"]) == (0, ["safe 2"])


def test_the_results_of_a_changed_command_are_void(play: Play) -> None:
    play([FOUND, "valid", "valid"])
    write_entry(control="safer")
    assert play(["valid", "valid"]) == (0, ["safer 1", "safer 2"])


def test_a_broken_file_is_reported_and_fresh_replaces_it(play: Play, capsys: pytest.CaptureFixture[str]) -> None:
    play([FOUND, "valid", "valid"])
    Path("store/known-anomalies/own-writes.json").write_text("[{")
    assert play([]) == (255, [])
    assert "--fresh replaces it" in capsys.readouterr().err
    assert play([FOUND, "valid", "valid"], "--fresh")[0] == 0


@pytest.mark.parametrize("option", ["--list", "--markdown"])
def test_results_are_shown_without_running(play: Play, option: str, capsys: pytest.CaptureFixture[str]) -> None:
    play([OTHER, FOUND, "untested", KeyboardInterrupt()])
    capsys.readouterr()
    assert play([], "practice", option) == (0, [])
    output = capsys.readouterr().out
    assert "found on 2026-01-02 in attempt 2: 3 of read-your-writes" in output
    assert "untested on 2026-01-02" in output
    words = " ".join(output.split())
    assert "Anomalies found: 1 of 1. Controls run: 1 of 1; none showed a violation." in words
    assert "Controls valid: 0, and 1 with too few valid runs to count yet." in words


def test_a_misspelled_name_gets_a_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["demo", "anomalies", "own-write"]) == 254
    assert "Did you mean 'own-writes'?" in capsys.readouterr().err


def test_fresh_is_not_advised_for_a_store_that_is_a_file(play: Play, capsys: pytest.CaptureFixture[str]) -> None:
    Path("store").touch()
    assert play([]) == (255, [])
    assert capsys.readouterr().err.rstrip().endswith("Not a directory. Choose another folder with --store.")
