"""Which runs a hunt samples and keeps, and when it ends. The runs are fakes that only return a result."""

from __future__ import annotations

import json
import random
import re
from dataclasses import replace
from itertools import product
from pathlib import Path

import msgspec
import pytest

from splitbrain.archive import index
from splitbrain.base.errors import PlanError
from splitbrain.harness.campaigns.hunt import campaign
from splitbrain.harness.campaigns.hunt.campaign import LAG, Hunt, HuntOptions
from splitbrain.harness.campaigns.hunt.dimensions import BURST_FAULTS
from splitbrain.harness.campaigns.hunt.hunt_run import (
    PROBLEMS_MAX,
    HuntRun,
    HuntRunFacts,
    Problem,
    ViolatedGuarantee,
)
from splitbrain.harness.campaigns.options import Shard
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.tally import RunTally
from splitbrain.harness.cli import main
from splitbrain.harness.cli.stored_runs import find_latest, find_run
from splitbrain.harness.clients.choices import find_choices
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.observations.profile import Profile
from splitbrain.plan.script import FileOperation, PlannedFault, Trigger
from splitbrain.reports.html.hunt_page import render_hunt
from splitbrain.reports.terminal.hunt import format_summary
from splitbrain.verdicts.hunt import NOT_RECOVERED
from tests.support.campaigns import execute_runs_here, make_here, workers_here

STORE = {"nodes": 3, "seed": 1}
FILES = (FileOperation("rename", "snapshot", 2), FileOperation("sync", "log", 900))


@pytest.fixture(autouse=True)
def _with_strace(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_tracing", lambda: "")


def custom_server_fields(server, **fields):
    return {"seed": 1, "nemesis": ("kill", "pause"), "options": {"server": server, "client": "ask"}, **fields}


def valid_result(planned_run, _store=None, **facts):
    facts = HuntRunFacts(operations=100, faults=1, took_effect=frozenset(planned_run.sample.faults), **facts)
    return WorkerResult(outcome="valid", is_decided=True, facts=facts)


def violation_result(anomaly, signature=""):
    broken = ViolatedGuarantee(
        anomaly=anomaly,
        guarantee="durability",
        headline=f"<b>{anomaly}</b>",
        sentence="It is gone.",
        signature=signature,
    )
    facts = HuntRunFacts(violations=(broken,))
    return WorkerResult(outcome="violation", is_decided=True, is_unexpected=True, should_store=True, facts=facts)


def sample_runs(hunt, result_of=valid_result, under_way=lambda: 1):
    """Return all runs of a hunt. At most `under_way()` runs are in progress at a time."""
    planned_runs = []
    finished_count = 0
    while True:
        while len(planned_runs) - finished_count < under_way():
            planned_run = hunt.next_run()
            if planned_run is None:
                break
            planned_runs.append(planned_run)
        if finished_count == len(planned_runs):
            return planned_runs
        oldest = planned_runs[finished_count]
        hunt.add(oldest, result_of(oldest))
        finished_count += 1


def run_hunt(hunt, results, store, count=1):
    """Run a hunt with `count` workers. `results` maps run numbers to results; all other runs are valid."""
    workers = workers_here(
        lambda planned_run, _store: results.get(planned_run.number) or valid_result(planned_run), count=count
    )
    run_campaign(hunt, workers, store)
    return hunt.report


# ── what is sampled ───────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_simulated_hunt_learns_and_still_executes_the_same_runs_with_any_number_of_workers(monkeypatch):
    monkeypatch.setattr(campaign, "LAG", 8)

    def measure(planned_run):
        return valid_result(
            planned_run, profile=Profile(elections_s=(0.6 + planned_run.number / 10,), recoveries_s=(0.5,))
        )

    def plans(under_way):
        return [planned_run.plan for planned_run in sample_runs(Hunt(STORE, HuntOptions(runs=30)), measure, under_way)]

    alone = plans(lambda: 1)
    assert [plan.seed for plan in alone] == list(range(1, 31))
    assert 1.5 * alone[0].time_limit_s < alone[-1].time_limit_s
    rng = random.Random(1)
    assert plans(lambda: 1000) == plans(lambda: rng.randint(1, 12)) == alone


def test_after_its_first_run_a_simulated_hunt_has_work_for_many_workers():
    hunt = Hunt({**STORE, "nemesis": ()}, HuntOptions(runs=1000))
    (first,) = iter(hunt.next_run, None)
    hunt.add(first, valid_result(first))
    assert len(list(iter(hunt.next_run, None))) > LAG


def test_shards_together_execute_the_runs_of_the_whole_hunt():
    def plans(shard):
        return {
            planned_run.number: planned_run.plan
            for planned_run in sample_runs(Hunt(STORE, HuntOptions(runs=10), shard=shard))
        }

    assert plans(Shard(1, 3)) | plans(Shard(2, 3)) | plans(Shard(3, 3)) == plans(Shard(1, 1))


def test_a_hundred_runs_try_every_scenario_and_each_has_only_a_few():
    hunt = Hunt(STORE, HuntOptions(runs=100))
    samples = [planned_run.sample for planned_run in sample_runs(hunt)]
    assert {name for sample in samples for name in sample.faults} >= set(hunt.swarm.subject.scenarios)
    assert {column for sample in samples for column in sample.columns} >= set(
        hunt.swarm.space.list_values(["workload", "settings"])
    )
    assert all(len(sample.faults - BURST_FAULTS.keys()) <= 4 for sample in samples)


def test_a_few_runs_try_every_pair_of_choices_and_their_plans_hold_the_values():
    planned_runs = sample_runs(
        Hunt(custom_server_fields("db {data} -a {choose:1,2} -b {choose:x,y}"), HuntOptions(runs=10))
    )
    sampled = set()
    for planned_run in planned_runs:
        choices = find_choices(prepare_test(planned_run.plan).plan)
        sampled.add(tuple(choice.sampled for choice in choices))
    assert sampled == set(product("12", "xy"))


def test_user_settings_are_not_changed():
    fields = {**STORE, "nemesis": ("pause",), "workload": "set", "rate": 50.0, "options": {"snapshot_entries": 7}}
    for planned_run in sample_runs(
        Hunt(fields, HuntOptions(runs=6)), lambda planned_run: valid_result(planned_run, file_operations=FILES)
    ):
        plan = planned_run.plan
        assert plan.nemesis == ("pause",)
        assert plan.workload == "set"
        assert plan.rate == 50
        assert plan.options["snapshot_entries"] == 7


@pytest.mark.parametrize(("guarantee", "are_sampled"), [("linearizability", True), ("read-your-writes", False)])
def test_deletes_are_sampled_only_if_the_checkers_can_check_them(guarantee, are_sampled):
    def offer(planned_run):
        return valid_result(planned_run, supported=frozenset({"read", "write", "delete"}))

    fields = {**STORE, "workload": "register", "check": (guarantee,)}
    planned_runs = sample_runs(Hunt(fields, HuntOptions(runs=8)), offer)
    assert any("deletes" in planned_run.plan.options for planned_run in planned_runs) == are_sampled


def test_with_a_target_runs_sample_fault_types_and_respect_it():
    planned_runs = sample_runs(Hunt({**STORE, "target": "n2"}, HuntOptions(runs=6)))
    tests = [prepare_test(planned_run.plan) for planned_run in planned_runs]
    for test in tests:
        assert test.plan.target == "n2"
        assert test.plan.faults is None
        assert not test.plan.scenarios
    assert len({test.plan.nemesis for test in tests}) > 1


def test_a_client_gets_the_workloads_that_it_has_offered():
    def offer(planned_run):
        return valid_result(planned_run, supported=frozenset({"read", "write", "cas", "increment"}))

    first, *later = [
        planned_run.plan for planned_run in sample_runs(Hunt(custom_server_fields("db"), HuntOptions(runs=30)), offer)
    ]
    assert first.workload == "register"
    assert {plan.workload for plan in later} == {"register", "counter", "session", "ids"}


@pytest.mark.parametrize(("fields", "timeout_s"), [({}, 6.0), ({"op_timeout_s": 1.0}, 1.0)])
def test_on_a_system_that_elects_slowly_clients_wait_longer_unless_the_user_says(fields, timeout_s):
    def measure(planned_run):
        return valid_result(planned_run, profile=Profile(elections_s=(1.2,)))

    _, second = sample_runs(Hunt(custom_server_fields("db", **fields), HuntOptions(runs=2)), measure)
    assert second.plan.op_timeout_s == timeout_s


def test_a_client_that_offers_no_list_gets_one_workload():
    assert {
        planned_run.plan.workload for planned_run in sample_runs(Hunt(custom_server_fields("db"), HuntOptions(runs=8)))
    } == {"register"}


def test_later_runs_crash_at_the_calls_that_the_first_has_seen():
    hunt = Hunt({**STORE, "nemesis": ("kill",)}, HuntOptions(runs=12))
    planned_runs = sample_runs(hunt, lambda planned_run: valid_result(planned_run, file_operations=FILES))
    triggers = [fault.after for planned_run in planned_runs for fault in planned_run.plan.faults if fault.after]
    assert {trigger.file for trigger in triggers if not trigger.phase} == {"snapshot", "log"}


def test_only_a_server_with_a_data_directory_loses_all_its_nodes():
    def find_targets(server, nemesis):
        hunt = Hunt(custom_server_fields(server, nemesis=nemesis), HuntOptions(runs=12))
        plans = [
            planned_run.plan
            for planned_run in sample_runs(hunt, lambda planned_run: valid_result(planned_run, file_operations=FILES))
        ]
        listed = {fault.target for plan in plans for fault in plan.faults or () if fault.kind == "kill"}
        return listed or {plan.target for plan in plans}

    assert "all" in find_targets("db {data}", ("kill", "pause"))
    assert "all" not in find_targets("db", ("kill", "pause"))
    assert find_targets("db", ("kill",)) == {"one"}


def test_faults_under_which_nothing_is_guaranteed_get_few_runs():
    weak = {**STORE, "workload": "register", "options": {"fsync": "never"}}
    planned_runs = sample_runs(Hunt(weak, HuntOptions(runs=60)))
    assert sum("kill" in planned_run.plan.nemesis for planned_run in planned_runs) > 30
    assert 1 <= sum("power" in planned_run.plan.nemesis for planned_run in planned_runs) <= 6
    with pytest.raises(PlanError, match="guarantees nothing"):
        Hunt({**weak, "nemesis": ("power",)}, HuntOptions())


# ── what is kept, and when it ends ───────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("count", [1, 30])
def test_a_hunt_ends_at_its_first_finding_even_with_other_runs_in_progress(count, tmp_path):
    report = run_hunt(
        Hunt(STORE, HuntOptions(runs=100)), {5: violation_result("a"), 6: violation_result("b")}, tmp_path, count
    )
    assert (report.outcome, report.runs) == ("violation", 5)
    assert [(finding.anomaly, finding.run_number) for finding in report.findings] == [("a", 5)]


def test_a_hunt_that_keeps_going_keeps_only_the_first_run_of_each_type(tmp_path):
    results = {2: violation_result("common"), 3: violation_result("common"), 8: violation_result("rare")}
    report = run_hunt(Hunt(STORE, HuntOptions(runs=10, keep_going=True)), results, tmp_path)
    assert [(finding.run_number, finding.runs) for finding in report.findings] == [(2, 2), (8, 1)]
    assert len(list(tmp_path.glob("hunt/2*/runs/*/2*"))) == 2
    page = Path(report.page).read_text()
    assert "&lt;b&gt;rare" in page
    assert "<b>rare" not in page


def test_a_failed_run_neither_ends_a_hunt_nor_hides_a_finding(tmp_path):
    failure = WorkerResult(outcome="harness", reason="Its worker broke.")
    assert run_hunt(Hunt(STORE, HuntOptions(runs=9)), {1: failure, 4: failure}, tmp_path).outcome == "harness"
    report = run_hunt(Hunt(STORE, HuntOptions(runs=9)), {1: failure, 4: failure, 9: violation_result("a")}, tmp_path)
    assert report.outcome == "violation"
    assert [(problem.reason, problem.runs) for problem in report.problems] == [("Its worker broke.", 2)]


def test_the_headline_of_a_hunt_that_fails_names_its_failed_runs(tmp_path):
    failure = WorkerResult(outcome="harness", reason="Its worker broke.")
    report = run_hunt(Hunt(STORE, HuntOptions(runs=4)), {2: failure}, tmp_path)
    assert report.headline == "1 of 4 runs failed; no violations in 3 with a verdict"


def test_exits_with_different_causes_are_different_findings(tmp_path):
    results = {
        number: violation_result("server-exit", signature)
        for number, signature in enumerate(["no log", "bad vote", "no log"], 1)
    }
    report = run_hunt(Hunt(STORE, HuntOptions(runs=3, keep_going=True)), results, tmp_path)
    assert [(finding.signature, finding.runs) for finding in report.findings] == [("no log", 2), ("bad vote", 1)]
    [record] = [record for record in index.read(tmp_path) if record.kind == "hunt"]
    assert [found.anomaly for found in record.findings] == ["server-exit: no log", "server-exit: bad vote"]


def test_a_run_with_only_allowed_stale_reads_is_valid_and_decided():
    plan = prepare_test(STORE | {"time_limit_s": 2.0, "nemesis": (), "options": {"read": "follower"}}).plan
    assert execute_in_scratch(prepare_test(plan)).result.outcome == "violation"
    result = make_here(HuntRun(name="the hunt", plan=plan))
    assert result.outcome == "valid"
    assert result.is_decided


def test_the_summary_counts_the_runs_without_a_verdict(tmp_path):
    untested = WorkerResult(outcome="untested", reason="No fault took effect.")
    report = run_hunt(Hunt(STORE, HuntOptions(runs=4)), {2: untested}, tmp_path)
    assert report.outcome == "valid"
    assert report.headline.endswith(" 3 runs of leader-follower on sim")
    assert "(1 untested, 3 valid)" in " ".join(format_summary(report).split())


def test_a_hunt_in_which_no_fault_took_effect_is_untested_unless_it_has_none(tmp_path):
    without_faults = {1: WorkerResult(outcome="valid", is_decided=True, facts=HuntRunFacts(operations=100))}
    report = run_hunt(Hunt(STORE, HuntOptions(runs=1)), without_faults, tmp_path)
    assert (report.outcome, report.headline) == ("untested", "No fault took effect")
    [record] = [record for record in index.read(tmp_path) if record.kind == "hunt"]
    assert (record.outcome, record.reason, record.decided) == ("untested", "No fault took effect.", 0)
    assert run_hunt(Hunt({**STORE, "nemesis": ()}, HuntOptions(runs=1)), without_faults, tmp_path).outcome == "valid"


def test_the_summary_names_a_requested_fault_type_that_never_took_effect(tmp_path):
    plan = prepare_test(STORE | {"time_limit_s": 3.0, "nemesis": ("pause",), "target": "follower-1"}).plan
    only_pauses = make_here(HuntRun(name="the hunt", plan=plan))
    report = run_hunt(Hunt(STORE | {"nemesis": ("pause", "kill")}, HuntOptions(runs=1)), {1: only_pauses}, tmp_path)
    assert "not tested the requested kill faults;" in " ".join(format_summary(report).split())


@pytest.mark.parametrize(("later_kind", "outcome"), [("pause", "untested"), ("switchover", "valid")])
def test_a_hunt_is_untested_if_every_requested_switchover_was_refused(later_kind, outcome, tmp_path):
    commands = {"command": "false", "verify": "false", "on": "host"}
    fields = custom_server_fields("serve", nemesis=("pause", "switchover"), switchover=commands)
    facts = {
        1: HuntRunFacts(operations=100, faults=1, refusals={"switchover": "refused: no candidate"}),
        2: HuntRunFacts(operations=100, faults=1, kinds=frozenset({later_kind})),
    }
    results = {number: WorkerResult(outcome="valid", is_decided=True, facts=facts[number]) for number in facts}
    report = run_hunt(Hunt(fields, HuntOptions(runs=2)), results, tmp_path)
    assert report.outcome == outcome
    assert ("no candidate" in " ".join(format_summary(report).split())) == (outcome == "untested")


def test_a_hunt_names_the_coverage_gaps_that_all_its_valid_runs_had(tmp_path):
    limits = {
        1: {"audit": "n1 and n2 did not answer the audit.", "reads": "No read was slow."},
        2: {"audit": "n3 did not answer the audit."},
    }
    results = {
        number: WorkerResult(
            outcome="valid", is_decided=True, facts=HuntRunFacts(operations=9, faults=1, limits=sentences)
        )
        for number, sentences in limits.items()
    }
    report = run_hunt(Hunt(STORE, HuntOptions(runs=2)), results, tmp_path)
    assert report.common_gaps == (f"{limits[2]['audit']} (Run 2; the details vary.)",)
    assert f"In every valid run: {report.common_gaps[0]}" in report.describe_gaps()
    assert limits[2]["audit"] in format_summary(report)


@pytest.mark.parametrize("outcome", ["untested", "violation"])
def test_one_cluster_that_did_not_recover_is_kept_and_the_hunt_is_not_valid(outcome, tmp_path):
    """Other problems have used up the room by then. The violation is of something that is not guaranteed."""
    results = {
        number: WorkerResult(outcome="untested", reason="x" * number, should_store=True)
        for number in range(1, PROBLEMS_MAX + 1)
    }
    facts = HuntRunFacts(problem=Problem(NOT_RECOVERED, "final_reads"))
    results[30] = WorkerResult(outcome=outcome, reason="It is dead.", facts=facts, should_store=True)
    hunt = Hunt(STORE, HuntOptions(runs=30))
    report = run_hunt(hunt, results, tmp_path)
    assert report.outcome == "untested"
    assert report.headline == "The cluster did not recover in 1 of 30 runs"
    assert report.problems[0].run_number == 30
    assert (Path(report.problems[0].run) / "plan.json").exists()
    assert hunt.provisional_codes == ()


def test_a_hunt_gives_up_if_no_run_can_start(tmp_path):
    failures = dict.fromkeys(range(100), WorkerResult(outcome="infrastructure", reason="n1 exited."))
    assert run_hunt(Hunt(STORE, HuntOptions(runs=100)), failures, tmp_path).runs == 3


@pytest.mark.parametrize("outcome", ["untested", "inconclusive", "violation"])
def test_runs_without_a_verdict_or_a_violated_guarantee_neither_pass_nor_fail(outcome, tmp_path, monkeypatch):
    execute_runs_here(monkeypatch, lambda _run, _store: WorkerResult(outcome=outcome, facts=HuntRunFacts()))
    assert main(["hunt", "--runs", "3", "--store", str(tmp_path)]) == 2


def test_no_real_run_begins_that_would_not_end_within_the_time_limit(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))

    def take_time(planned_run):
        now_s[0] += planned_run.plan.time_limit_s + 3
        return valid_result(planned_run)

    hunt = Hunt(custom_server_fields("db"), HuntOptions(time_limit_s=166))
    lengths = [planned_run.plan.time_limit_s for planned_run in sample_runs(hunt, take_time)]
    assert 161 < now_s[0] <= 166
    assert lengths[:2] == [15, 60]
    assert len(lengths) == 3, "the last run takes the rest, which is too short for two"


def test_the_time_limit_interrupts_simulated_runs_but_no_real_one(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))
    simulated = Hunt(STORE, HuntOptions(time_limit_s=60))
    real = Hunt(custom_server_fields("db"), HuntOptions(time_limit_s=60))
    assert simulated.next_run()
    assert real.next_run()
    now_s[0] = 62
    assert not simulated.is_late()
    now_s[0] = 600
    assert simulated.is_late()
    assert not real.is_late()
    assert real.next_run() is None


def test_a_hunt_says_that_it_had_no_time_for_another_run(monkeypatch, tmp_path):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))

    def take_time(planned_run, _store):
        now_s[0] += 52
        return valid_result(planned_run)

    hunt = Hunt(custom_server_fields("db"), HuntOptions(time_limit_s=60))
    run_campaign(hunt, workers_here(take_time, count=1), tmp_path)
    assert hunt.report.ending == "It stopped 8 s before its time limit, because there was no time for another run."


# ── in a nightly run ──────────────────────────────────────────────────────────────────────────────────────────────────

NIGHTLY = "[[hunts]]\nruns = 4\nplan = { nodes = 3 }\n[[hunts]]\nruns = 4\nplan = { nodes = 5 }\n"


def test_a_nightly_reports_what_its_hunts_find(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("nightly.toml").write_text(NIGHTLY)

    def fail_on_three_nodes(planned_run, _store):
        return violation_result("a") if planned_run.plan.nodes == 3 else valid_result(planned_run)

    execute_runs_here(monkeypatch, fail_on_three_nodes)
    assert main(["nightly", "nightly.toml", "--store", "store", "--fail-on", "new"]) == 1
    records = index.read(Path("store"))
    assert sorted((record.kind, record.runs, record.outcome) for record in records) == [
        ("hunt", 4, "valid"),
        ("hunt", 4, "violation"),
    ]
    assert len({record.nightly for record in records}) == 1
    assert "<b>a</b>" in capsys.readouterr().out


def test_a_nightly_that_is_killed_before_a_hunt_has_recorded_that_it_planned_one(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("nightly.toml").write_text(NIGHTLY)
    manifests = []

    def read_manifests_once(planned_run, _store):
        if not manifests:
            manifests.extend(json.loads(path.read_text()) for path in Path().glob("store/manifests/2*/*.json"))
        return valid_result(planned_run)

    execute_runs_here(monkeypatch, read_manifests_once)
    assert main(["nightly", "nightly.toml", "--store", "store"]) == 0
    assert [manifest["is_complete"] for manifest in manifests] == [False, False]


# ── what it says ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_short_hunt_says_how_little_it_tried_and_so_does_the_summary_of_its_store(tmp_path, capsys):
    hunt = Hunt(STORE, HuntOptions(runs=1))
    report = run_hunt(hunt, {}, tmp_path / "job")
    sampled = [row.name for row in report.rows if row.sampled and row.group == "faults"]
    reach = f"{len(sampled)}/{len(hunt.swarm.subject.scenarios)} fault scenarios"
    for text in (" ".join(format_summary(report).split()), Path(report.page).read_text()):
        assert reach in text
        assert "Low coverage" in text
        assert "--time-limit" in text
    assert all(row.label in Path(report.page).read_text() for row in report.rows if not row.sampled)
    main(["runs", "summary", str(tmp_path / "job"), "--store", str(tmp_path / "store")])
    summary = capsys.readouterr().out
    assert f"A hunt covered {reach}." in summary
    assert "confidence" not in summary
    assert run_hunt(Hunt(STORE, HuntOptions(runs=40)), {}, tmp_path).suggest_time_limit() == ""


def test_the_summary_of_a_hunt_with_too_few_verdicts_does_not_pass(tmp_path):
    untested = WorkerResult(outcome="untested", reason="Nobody answered.")
    run_hunt(Hunt(STORE, HuntOptions(runs=3)), {1: untested, 2: untested}, tmp_path / "job")
    assert main(["runs", "summary", str(tmp_path / "job"), "--store", str(tmp_path / "store")]) == 2


def test_the_first_run_with_each_reason_for_no_verdict_is_kept(tmp_path):
    reasons = {1: "Only 3 succeeded.", 2: "Only 4 succeeded.", 3: "No fault took effect."}
    results = {n: WorkerResult(outcome="untested", reason=text, should_store=True) for n, text in reasons.items()}
    report = run_hunt(Hunt(STORE, HuntOptions(runs=3)), results, tmp_path)
    kept = {str(path) for path in tmp_path.glob("hunt/2*/runs/*/2*")}
    assert [problem.run_number for problem in report.problems] == [1, 3]
    assert kept == {problem.run for problem in report.problems}


def test_a_single_node_gets_no_partition_and_no_advice_to_add_one():
    swarm = Hunt({"nodes": 1, "seed": 1}, HuntOptions()).swarm
    assert "kill" in swarm.plan.nemesis
    assert "partition" not in swarm.plan.nemesis
    restricted = Hunt({"nodes": 1, "seed": 1, "nemesis": ("kill",)}, HuntOptions()).swarm
    assert "partition" not in " ".join(restricted.describe_undetectable_bugs())


def test_nothing_is_learned_of_a_client_that_never_started(tmp_path):
    failure = WorkerResult(outcome="infrastructure", reason="n1 exited.")
    assert run_hunt(Hunt(custom_server_fields("db"), HuntOptions(runs=1)), {1: failure}, tmp_path).learned == ()
    assert "lists no" in run_hunt(Hunt(custom_server_fields("db"), HuntOptions(runs=1)), {}, tmp_path).learned[0]


def test_the_finding_of_a_hunt_is_found_even_if_its_store_has_moved(tmp_path):
    report = run_hunt(Hunt(STORE, HuntOptions(runs=2)), {2: violation_result("a")}, tmp_path / "old")
    store = (tmp_path / "old").rename(tmp_path / "new")
    assert find_run(find_latest(store)) == store / Path(report.findings[0].run).relative_to(tmp_path / "old")
    assert "not tested" not in format_summary(report)


def test_show_prints_the_summary_of_a_hunt_without_a_finding(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    run_hunt(Hunt(STORE, HuntOptions(runs=1)), {}, tmp_path)
    assert main(["show", "--store", str(tmp_path)]) == 0
    *lines, _next, page = capsys.readouterr().out.strip().splitlines()
    assert lines[0].startswith("VALID ✓  Low coverage")
    assert max(map(len, lines)) <= 60
    assert page.endswith("hunt.html")
    assert main(["shrink", str(tmp_path / "hunt" / "latest")]) == 254
    assert "has no finding" in capsys.readouterr().err


def test_each_password_of_a_choice_is_tried_but_none_is_shown():
    hunt = Hunt(custom_server_fields("db --password {choose:hunter2,hunter3}"), HuntOptions(runs=6))
    planned_runs = sample_runs(hunt)
    assert {find_choices(planned_run.plan)[0].sampled for planned_run in planned_runs} == {"hunter2", "hunter3"}
    assert [
        column.value for column in hunt.swarm.space.list_values(["workload", "settings"]) if column.name == "password"
    ] == ["***", "*** #2"]
    assert "hunter" not in repr([planned_run.sample for planned_run in planned_runs])


def test_a_short_hunt_names_each_value_and_condition_that_it_never_sampled(tmp_path, capsys):
    report = run_hunt(Hunt({"seed": 1}, HuntOptions(runs=1)), {}, tmp_path)
    page = Path(report.page).read_text()
    assert re.search(r"Untried: [^.]*workload append, txn, [^;]*; nodes 1, 3; snapshot-entries 0; rate ", page)
    assert "Untried, for register: keys 1, 32; " in page
    assert "Untried, for txn" not in page
    assert re.search(r"Untried background faults: [^.]*disk-error[^.]*loss", page)

    summary = " ".join(format_summary(report).split())
    assert re.search(r"covered \d+/\d+ fault scenarios, 1/\d+ workloads", summary)
    assert "Untried" not in summary
    assert main(["show", "--store", str(tmp_path), "--format", "details"]) == 0
    details = " ".join(capsys.readouterr().out.split())
    assert "workload append, txn, " in details
    assert "Untried fault scenarios: " in details
    assert "Untried background faults: " in details


def test_a_hunt_whose_server_never_starts_implicates_no_size_and_shows_only_the_error(tmp_path):
    def fail(planned_run, _store):
        assert planned_run.plan.nodes == 3
        facts = HuntRunFacts(time_use={"starting nodes": 1.0})
        return WorkerResult(outcome="infrastructure", reason="./nodb: not found", facts=facts)

    hunt = Hunt(custom_server_fields("./nodb {data}"), HuntOptions(runs=9))
    run_campaign(hunt, workers_here(fail, count=1), tmp_path)
    *_, error, page = format_summary(hunt.report).splitlines()
    assert error.endswith("./nodb: not found")
    assert page.endswith("hunt.html")
    assert "What was tried" not in Path(hunt.report.page).read_text()


def test_a_finding_counts_its_faults_by_type_and_its_html_report_implicates_no_value(tmp_path):
    def end_after_one_scenario(planned_run, _store):
        result = violation_result("a")
        facts = replace(result.facts, took_effect=frozenset(planned_run.sample.faults[:1]), fault_counts="40 kills")
        return replace(result, facts=facts)

    hunt = Hunt(STORE, HuntOptions(runs=1))
    run_campaign(hunt, workers_here(end_after_one_scenario, count=1), tmp_path)
    assert " faults      40 kills; workload " in format_summary(hunt.report)
    faults, values = Path(hunt.report.page).read_text().split("Workloads and settings")
    assert "✗ 1/1" in faults
    assert "✗" not in values.partition("</section>")[0]
    assert "Options of register" in values
    assert "Options of txn" not in values


def test_the_progress_says_why_a_traced_run_may_take_twice_as_long(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))
    hunt = Hunt(custom_server_fields("db {data}") | {"nodes": 1}, HuntOptions())
    planned_run = hunt.next_run()
    assert "strace" not in hunt.describe_progress(RunTally())
    now_s[0] = 2 * planned_run.plan.time_limit_s
    assert "is rerun without strace" in hunt.describe_progress(RunTally())
    hunt.add(planned_run, valid_result(planned_run))
    assert "strace" not in hunt.describe_progress(RunTally())


def test_every_shard_begins_with_a_short_run():
    for number in range(1, 7):
        hunt = Hunt(custom_server_fields("serve {data}"), HuntOptions(), shard=Shard(number, 6))
        assert hunt.next_run().plan.time_limit_s <= hunt.swarm.choose_length_s()


def test_a_listed_crash_point_covers_its_fault_type(tmp_path):
    crash = PlannedFault(kind="kill", duration_s=0.1, after=Trigger("sync"))
    facts = HuntRunFacts(faults=1, took_effect=frozenset({crash.after.describe()}), kinds=frozenset({"kill"}))
    results = {1: WorkerResult(outcome="valid", is_decided=True, facts=facts)}
    report = run_hunt(Hunt({**STORE, "faults": [crash]}, HuntOptions(runs=1)), results, tmp_path)
    assert report.describe_fault_coverage() == "1/1 fault types"


def test_the_steps_of_a_shrunk_run_do_not_appear_under_the_faults_of_the_original(tmp_path):
    report = run_hunt(Hunt(STORE, HuntOptions(runs=1)), {1: violation_result("lost-write")}, tmp_path)
    for reduced in ("", "shrunk"):
        finding = msgspec.structs.replace(report.findings[0], means="17 kills", reduced=reduced)
        page = render_hunt(msgspec.structs.replace(report, findings=(finding,)), {})
        assert (b"17 kills" in page) == (not reduced)
