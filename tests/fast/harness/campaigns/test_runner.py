"""The runner, with runs that only return a result: order, retries, Ctrl-C, exit codes and what it stores."""

from __future__ import annotations

import signal
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from splitbrain.archive import index
from splitbrain.archive.store import Run
from splitbrain.base import shutdown
from splitbrain.base.errors import StoreError
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, Nightly, NightlyConfiguration
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerResult
from splitbrain.harness.campaigns.runner import ATTEMPTS, run_campaign
from splitbrain.plan import Plan
from tests.support.campaigns import Listed, workers_here

PATIENCE_S = 60


def planned_run(name="a", seed=0):
    return PlannedRun(name=name, plan=Plan(seed=seed))


def make_result(outcome, *, is_allowed=False, **fields):
    is_unexpected = outcome == "violation" and not is_allowed
    return WorkerResult(
        outcome=outcome, is_unexpected=is_unexpected, is_decided=outcome in ("valid", "violation"), **fields
    )


def run_outcomes(outcomes, store, **fields):
    """Execute one run for each outcome."""
    planned_runs = [planned_run(seed=seed) for seed in range(len(outcomes))]
    workers = workers_here(lambda planned_run, _store: make_result(outcomes[planned_run.plan.seed], **fields))
    return run_campaign(Listed(planned_runs), workers, store)


@pytest.mark.parametrize(
    ("outcomes", "is_allowed", "code"),
    [
        (["valid", "untested"], False, 0),
        (["untested", "inconclusive"], False, 2),
        (["valid", "infrastructure"], False, 255),
        (["harness", "violation"], False, 1),
        (["violation"], True, 0),
        (["untested"], True, 2),
        (["harness", "violation"], True, 255),
    ],
)
def test_the_exit_code_follows_from_the_outcomes(outcomes, is_allowed, code, tmp_path):
    assert run_outcomes(outcomes, tmp_path, is_allowed=is_allowed).finish() == code


def test_each_configuration_of_a_nightly_needs_its_own_decided_run(tmp_path):
    outcomes = {"a": "valid", "b": "untested"}
    nightly = Nightly([NightlyConfiguration(ConfigurationRun(name=name, plan=Plan()), runs=1) for name in outcomes])
    run_campaign(nightly, workers_here(lambda planned_run, _store: make_result(outcomes[planned_run.name])), tmp_path)
    assert nightly.exit_code == 2


def test_untested_runs_are_shown_and_do_not_tighten_the_bound(tmp_path):
    total = run_outcomes(["valid"] * 10 + ["untested"] * 90, tmp_path).total
    assert total.format_outcomes() == "90 untested, 10 valid"
    assert total.describe_rate().startswith("No failure in 10 decided runs: with 95 % confidence fewer than 26% ")


@pytest.mark.parametrize("is_in_order", [False, True])
def test_a_slow_run_blocks_no_other(is_in_order, tmp_path):
    last_has_begun = threading.Event()

    def execute_in_worker(planned_run, _store):
        if planned_run.plan.seed == 19:
            last_has_begun.set()
        if planned_run.plan.seed == 0:
            assert last_has_begun.wait(PATIENCE_S)
        return make_result("valid")

    campaign = Listed(planned_run(seed=seed) for seed in range(20))
    campaign.is_in_order = is_in_order
    with ThreadPoolExecutor(2) as threads:
        assert run_campaign(campaign, workers_here(execute_in_worker, threads, 2), tmp_path).finish() == 0
    seeds = [planned_run.plan.seed for planned_run, _ in campaign.results]
    assert sorted(seeds) == list(range(20))
    assert (seeds == sorted(seeds)) == is_in_order


def test_runs_and_results_are_not_held_after_they_are_counted(tmp_path):
    alive = weakref.WeakValueDictionary()
    alive_max = 0

    def execute_in_worker(planned_run, _store):
        nonlocal alive_max
        result = make_result("valid")
        alive[f"run {planned_run.plan.seed}"] = planned_run
        alive[f"result {planned_run.plan.seed}"] = result
        alive_max = max(alive_max, len(alive))
        return result

    campaign = Listed(planned_run(seed=seed) for seed in range(500))
    campaign.add = lambda _run, _result: None
    assert run_campaign(campaign, workers_here(execute_in_worker, count=4), tmp_path).total.runs == 500
    assert alive_max <= 12


def test_a_run_that_the_executor_loses_is_retried_but_not_forever(tmp_path, capsys):
    attempts = {"once": 0, "always": 0}

    def execute_in_worker(planned_run, _store):
        attempts[planned_run.name] += 1
        if planned_run.name == "always" or attempts[planned_run.name] == 1:
            raise ConnectionError("the worker is gone")
        return make_result("valid")

    campaign = Listed([planned_run("once"), planned_run("always")])
    assert run_campaign(campaign, workers_here(execute_in_worker), tmp_path).finish() == 255
    assert attempts == {"once": 2, "always": ATTEMPTS}
    printed = capsys.readouterr().err
    assert printed.count("was lost, so it is retried") == ATTEMPTS
    assert campaign.by_name()["once"].outcome == "valid"
    assert "Attempt 1 of once with seed 0 was lost" in printed
    (record,) = index.read(tmp_path)
    assert record.outcome == "infrastructure"
    assert "lost in each of 3 attempts" in record.reason
    assert "the worker is gone" in record.reason


@pytest.mark.parametrize(("cut_short", "counted", "code"), [("untested", 2, 130), ("violation", 3, 1)])
def test_ctrl_c_keeps_finished_runs_and_a_violation_that_was_interrupted(
    cut_short, counted, code, tmp_path, monkeypatch
):
    monkeypatch.setattr(shutdown, "exit_code", 130)
    dismissed = []

    def execute_in_worker(planned_run, _store):
        if planned_run.plan.seed < 2:
            return make_result("valid")
        signal.raise_signal(signal.SIGINT)
        return make_result(cut_short, is_interrupted=True)

    workers = replace(workers_here(execute_in_worker), shut_down=lambda: dismissed.append(True))
    result = run_campaign(Listed(planned_run(seed=seed) for seed in range(100)), workers, tmp_path)
    assert result.total.runs == counted
    assert dismissed
    with pytest.raises(KeyboardInterrupt):
        result.finish()
    assert shutdown.exit_code == result.final_exit_code() == code


def test_a_store_that_cannot_be_written_ends_the_campaign_with_an_error_message(tmp_path):
    (tmp_path / "file").touch()
    workers = workers_here(lambda _run, _store: make_result("valid", should_store=True))
    result = run_campaign(Listed(planned_run(seed=seed) for seed in range(100)), workers, tmp_path / "file")
    assert result.final_exit_code() == 255
    with pytest.raises(StoreError, match="cannot be made"):
        result.finish()


@pytest.mark.parametrize("run_id", ["../../outside", "/outside", "latest", "20260101T000000-abcdef\n"])
def test_no_name_from_another_machine_leads_out_of_the_run_directory(run_id, tmp_path, capsys):
    store = tmp_path / "deep" / "store"
    hostile = ["../x", "../../../x", str(tmp_path / "x"), "nodes/../../x", "", ".", "a//b", "a\0b", "a/" * 50 + "b"]
    files = dict.fromkeys([*hostile, "plan.json", "record.jsonl", "nodes/n1/server.log"], b"theirs")
    result = make_result("harness", should_store=True, run_id=run_id, files=files, run=Run(tmp_path / "elsewhere"))
    campaign = Listed([planned_run(seed=7)])
    run_campaign(campaign, replace(workers_here(lambda _run, _store: result), shares_store=False), store)
    run = campaign.by_name()["a"].run
    assert run.path.parent == store / "leader-follower-register"
    theirs = [path for path in tmp_path.rglob("*") if path.is_file() and path.read_bytes() == b"theirs"]
    assert theirs == [run.path / "nodes" / "n1" / "server.log"]
    assert not (tmp_path / "elsewhere").exists()
    assert [record.seed for record in index.read(store)] == [7]
    assert capsys.readouterr().err.count("was left out because of its name") == len(hostile)


def test_a_worker_cannot_overwrite_a_run_by_repeating_its_name(tmp_path):
    result = make_result("harness", should_store=True, run_id="20260101T000000-abcdef")
    run_campaign(
        Listed([planned_run(seed=1), planned_run(seed=2)]), workers_here(lambda _run, _store: result), tmp_path
    )
    assert sorted(Run(tmp_path / record.run).plan().seed for record in index.read(tmp_path)) == [1, 2]


@pytest.mark.parametrize("line", ["", "half done"])
def test_a_campaign_without_a_line_of_progress_is_silent(line, tmp_path, monkeypatch):
    shown = []
    monkeypatch.setattr("splitbrain.harness.campaigns.runner.StatusLine.show", lambda _self, text: shown.append(text))
    campaign = Listed([planned_run()])
    campaign.describe_progress = lambda _total: line
    run_campaign(campaign, workers_here(lambda _run, _store: make_result("valid")), tmp_path)
    assert set(shown) == {line} - {""}
