"""`splitbrain demo anomalies`: what counts as found and as valid, and which runs it executes."""

from __future__ import annotations

import signal
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import structs

from splitbrain.archive.record import DECIDED
from splitbrain.archive.store import create_run
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness import cli
from splitbrain.harness.campaigns.nightly import known_anomalies as entries
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.cli import known_anomalies
from splitbrain.plan import Plan
from splitbrain.verdicts.anomalies import find_kind
from splitbrain.verdicts.result import Counts, Finding, Result
from tests.support.campaigns import execute_runs_here
from tests.support.synthetic_entries import ENTRY, write_entry

FOUND = "read-your-writes"  # the anomaly that the entry expects
OTHER = "log-line"  # an anomaly that it does not expect
Play = Callable[..., tuple[int, list[str]]]


@pytest.fixture(autouse=True)
def one_entry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(entries, "DIRECTORY", tmp_path)
    write_entry()


def plan_command(command: str, **_: bool) -> Plan:
    if command == "impossible":
        raise InfrastructureError("No Docker engine answers.")
    return Plan(seed=1)


def end_as(step: str, case: ConfigurationRun, store: Path) -> WorkerResult[None]:
    """Return a planned run that has this outcome, or shows this anomaly."""
    result = Result(step, "", "", Counts(0, 0, 0, 0), ())
    if step in (FOUND, OTHER):
        finding = Finding(kind=find_kind(step), count=3, checker="c", guarantees=(), guaranteed=True)
        result = structs.replace(result, outcome="violation", findings=(finding,))
    run = create_run(store, case.plan)
    run.write("verdict.json", result.to_json())
    concluded = WorkerResult(
        outcome=result.outcome,
        is_decided=result.outcome in DECIDED,
        is_unexpected=bool(result.findings),
        should_store=True,
        run=run,
    )
    return case.compare(result, concluded)


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Play:
    """Call the command with runs that end as scripted. Returns the exit code and the runs that were executed."""

    def call(script: list[str], *options: str) -> tuple[int, list[str]]:
        runs = []

        def execute_in_worker(case: ConfigurationRun, store: Path) -> WorkerResult[None]:
            runs.append(f"{case.expect} {case.plan.seed}")
            step = script[len(runs) - 1]
            if step == "Ctrl-C":
                signal.raise_signal(signal.SIGINT)
                return WorkerResult(outcome="untested", is_interrupted=True)
            return end_as(step, case, store)

        monkeypatch.setattr(known_anomalies, "plan_command", plan_command)
        execute_runs_here(monkeypatch, execute_in_worker)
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
        ([FOUND], ["valid", "infrastructure"], 255),
        (["harness"], ["valid", "valid"], 255),
        (["valid", "Ctrl-C"], [], 130),
    ],
)
def test_the_outcomes_decide_the_exit_code(play: Play, attempts: list[str], controls: list[str], code: int) -> None:
    assert play(attempts + controls)[0] == code


def test_attempts_and_controls_count_their_seeds_from_1(play: Play) -> None:
    assert play(["valid", FOUND, "valid"], "--controls", "1") == (0, ["shows 1", "shows 2", "holds 1"])


def test_a_shard_runs_all_attempts_or_none(play: Play) -> None:
    assert play(["valid", FOUND], "--shard", "1/2") == (0, ["shows 1", "shows 2"])
    assert play(["valid", "valid"], "--shard", "2/2") == (0, ["holds 1", "holds 2"])


def test_an_anomaly_that_cannot_be_run_fails_and_the_others_run(play: Play, capsys: pytest.CaptureFixture[str]) -> None:
    Path("other.toml").write_text(ENTRY.format(run="impossible", control="safe").replace("own-writes", "other"))
    assert play([FOUND, "valid", "valid"])[0] == 255
    assert "other cannot be run. No Docker engine answers." in capsys.readouterr().err


def test_the_list_runs_nothing(play: Play, capsys: pytest.CaptureFixture[str]) -> None:
    assert play([], "practice", "--list") == (0, [])
    assert capsys.readouterr().out == "own-writes: A session misses its writes (practice 1)\n"


def test_a_misspelled_name_gets_a_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["demo", "anomalies", "own-write"]) == 254
    assert "Did you mean 'own-writes'?" in capsys.readouterr().err
