"""Which rounds a hunt draws and keeps, and when it ends. The rounds are fakes that only return a result."""

from __future__ import annotations

import json
import random
import re
from collections import Counter
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from splitbrain.archive import index
from splitbrain.base.errors import PlanError
from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.hunt import campaign
from splitbrain.harness.campaigns.hunt.campaign import LAG, Hunt, HuntOptions
from splitbrain.harness.campaigns.hunt.rounds import (
    PROBLEMS_MAX,
    BrokenGuarantee,
    Problem,
    Round,
    RoundFacts,
    describe_effective_crashes,
)
from splitbrain.harness.campaigns.options import Shard
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.tally import RunTally
from splitbrain.harness.cli import main
from splitbrain.harness.cli.stored_runs import find_latest, find_run
from splitbrain.harness.clients.choices import find_choices
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.resolve import resolve
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.profile import Profile
from splitbrain.plan import Plan
from splitbrain.plan.script import FileOperation, PlannedFault, Trigger
from splitbrain.reports.terminal.hunt import format_summary
from splitbrain.verdicts.hunt import NOT_RECOVERED
from tests.support.campaigns import make_cases_here, make_here, workers_here

STORE = {"nodes": 3, "seed": 1}
FILES = (FileOperation("rename", "snapshot", 2), FileOperation("sync", "log", 900))


@pytest.fixture(autouse=True)
def _with_strace(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.environments.local.environment.why_no_tracing", lambda: "")


def custom_server_fields(server, **fields):
    return {"seed": 1, "nemesis": ("kill", "pause"), "options": {"server": server, "client": "ask"}, **fields}


def valid_result(case, _store=None, **facts):
    facts = RoundFacts(operations=100, faults=1, happened=frozenset(case.draw.faults), **facts)
    return CaseResult(outcome="valid", is_decided=True, facts=facts)


def violation_result(anomaly, signature=""):
    broken = BrokenGuarantee(
        anomaly=anomaly,
        guarantee="durability",
        headline=f"<b>{anomaly}</b>",
        sentence="It is gone.",
        signature=signature,
    )
    facts = RoundFacts(broken=(broken,))
    return CaseResult(outcome="violation", is_decided=True, is_surprising=True, is_worth_keeping=True, facts=facts)


def draw_rounds(hunt, result_of=valid_result, under_way=lambda: 1):
    """Return all rounds of a hunt. At most `under_way()` rounds lack a result at a time."""
    cases = []
    finished_count = 0
    while True:
        while len(cases) - finished_count < under_way():
            case = hunt.next_case()
            if case is None:
                break
            cases.append(case)
        if finished_count == len(cases):
            return cases
        oldest = cases[finished_count]
        hunt.add(oldest, result_of(oldest))
        finished_count += 1


def run_hunt(hunt, results, store, count=1):
    """Run a hunt with `count` workers. `results` maps round numbers to results; all other rounds are valid."""
    workers = workers_here(lambda case, _store: results.get(case.number) or valid_result(case), count=count)
    run_campaign(hunt, workers, store)
    return hunt.report


# ── what is drawn ────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_simulated_hunt_learns_and_still_makes_the_same_rounds_with_any_number_of_workers(monkeypatch):
    monkeypatch.setattr(campaign, "LAG", 8)

    def measure(case):
        return valid_result(case, profile=Profile(elections_s=(0.6 + case.number / 10,), recoveries_s=(0.5,)))

    def plans(under_way):
        return [case.plan for case in draw_rounds(Hunt(STORE, HuntOptions(rounds=30)), measure, under_way)]

    alone = plans(lambda: 1)
    assert [plan.seed for plan in alone] == list(range(1, 31))
    assert alone[0].time_limit_s < alone[1].time_limit_s < alone[-1].time_limit_s
    rng = random.Random(1)
    assert plans(lambda: 1000) == plans(lambda: rng.randint(1, 12)) == alone


def test_after_its_first_round_a_simulated_hunt_has_work_for_many_workers():
    hunt = Hunt({**STORE, "nemesis": ()}, HuntOptions(rounds=1000))
    (first,) = iter(hunt.next_case, None)
    hunt.add(first, valid_result(first))
    assert len(list(iter(hunt.next_case, None))) > LAG


def test_shards_together_make_the_rounds_of_the_whole_hunt():
    def plans(shard):
        return {case.number: case.plan for case in draw_rounds(Hunt(STORE, HuntOptions(rounds=10), shard=shard))}

    assert plans(Shard(1, 3)) | plans(Shard(2, 3)) | plans(Shard(3, 3)) == plans(Shard(1, 1))


def test_thirty_rounds_try_every_scenario_and_each_has_only_a_few():
    hunt = Hunt(STORE, HuntOptions(rounds=30))
    draws = [case.draw for case in draw_rounds(hunt)]
    assert {name for draw in draws for name in draw.faults} == set(hunt.swarm.faults.names)
    assert {column for draw in draws for column in draw.columns} >= set(hunt.swarm.list_columns())
    assert all(len(draw.faults) in (3, 4) for draw in draws if not draw.crashes)


def test_a_few_rounds_try_every_pair_of_choices_and_their_plans_hold_the_values():
    cases = draw_rounds(Hunt(custom_server_fields("db {data} -a {choose:1,2} -b {choose:x,y}"), HuntOptions(rounds=6)))
    drawn = set()
    for case in cases:
        choices = find_choices(resolve(case.plan).plan)
        drawn.add(tuple(choice.drawn for choice in choices))
    assert drawn == set(product("12", "xy"))


def test_what_the_user_has_set_stays_as_it_is():
    fields = {**STORE, "nemesis": ("pause",), "workload": "set", "rate": 50.0, "options": {"snapshot_entries": 7}}
    for case in draw_rounds(
        Hunt(fields, HuntOptions(rounds=6)), lambda case: valid_result(case, file_operations=FILES)
    ):
        plan = case.plan
        assert plan.nemesis == ("pause",)
        assert plan.workload == "set"
        assert plan.rate == 50
        assert plan.options["snapshot_entries"] == 7


@pytest.mark.parametrize(("guarantee", "are_drawn"), [("linearizability", True), ("read-your-writes", False)])
def test_deletes_are_drawn_only_if_the_checkers_can_check_them(guarantee, are_drawn):
    def offer(case):
        return valid_result(case, supported=frozenset({"read", "write", "delete"}))

    fields = {**STORE, "workload": "register", "guarantees": (guarantee,)}
    cases = draw_rounds(Hunt(fields, HuntOptions(rounds=8)), offer)
    assert any("deletes" in case.plan.options for case in cases) == are_drawn


def test_with_a_target_rounds_draw_kinds_of_faults_and_keep_to_it():
    cases = draw_rounds(Hunt({**STORE, "target": "n2"}, HuntOptions(rounds=6)))
    tests = [resolve(case.plan) for case in cases]
    for test in tests:
        assert test.plan.target == "n2"
        assert test.plan.faults is None
        assert not test.plan.scenarios
    assert len({test.plan.nemesis for test in tests}) > 1


def test_a_client_gets_the_workloads_that_it_has_offered():
    def offer(case):
        return valid_result(case, supported=frozenset({"read", "write", "cas", "increment"}))

    first, *later = [case.plan for case in draw_rounds(Hunt(custom_server_fields("db"), HuntOptions(rounds=12)), offer)]
    assert first.workload == "register"
    assert {plan.workload for plan in later} == {"register", "counter", "session", "ids"}


@pytest.mark.parametrize(("fields", "timeout_s"), [({}, 6.0), ({"op_timeout_s": 1.0}, 1.0)])
def test_on_a_system_that_elects_slowly_clients_wait_longer_unless_the_user_says(fields, timeout_s):
    def measure(case):
        return valid_result(case, profile=Profile(elections_s=(1.2,)))

    _, second = draw_rounds(Hunt(custom_server_fields("db", **fields), HuntOptions(rounds=2)), measure)
    assert second.plan.op_timeout_s == timeout_s


def test_a_client_that_offers_no_list_gets_one_workload():
    assert {case.plan.workload for case in draw_rounds(Hunt(custom_server_fields("db"), HuntOptions(rounds=8)))} == {
        "register"
    }


def test_crashes_begin_with_the_rarest_call_and_use_the_settings_under_which_it_happens(monkeypatch):
    monkeypatch.setattr(campaign, "LAG", 0)

    def watch(case):
        if case.plan.options["snapshot_entries"]:
            return valid_result(case, file_operations=FILES)
        return valid_result(case, file_operations=FILES[1:])  # without snapshots, nothing is renamed

    cases = draw_rounds(Hunt({**STORE, "nemesis": ("kill",)}, HuntOptions(rounds=12)), watch)
    crashing = [case for case in cases if case.draw.crashes]
    assert len(crashing) == 4
    assert crashing[0].draw.crashes[0] == "kill of all nodes just after `snapshot` is renamed"

    triggers = Counter()
    for case in crashing[1:]:  # by then, both settings have been watched
        files = [fault.after.file for fault in case.plan.faults if fault.after]
        triggers.update(files)
        if "snapshot" in files:
            assert case.plan.options["snapshot_entries"] > 0
    assert triggers["snapshot"] > triggers["log"] > 0


def test_only_a_server_with_a_data_directory_loses_all_its_nodes():
    def find_targets(server, nemesis):
        hunt = Hunt(custom_server_fields(server, nemesis=nemesis), HuntOptions(rounds=12))
        plans = [case.plan for case in draw_rounds(hunt, lambda case: valid_result(case, file_operations=FILES))]
        listed = {fault.target for plan in plans for fault in plan.faults or ()}
        return listed or {plan.target for plan in plans}

    assert "all" in find_targets("db {data}", ("kill", "pause"))
    assert "all" not in find_targets("db", ("kill", "pause"))
    assert find_targets("db", ("kill",)) == {"one"}


def test_faults_under_which_nothing_is_guaranteed_get_few_rounds():
    weak = {**STORE, "workload": "register", "options": {"fsync": "never"}}
    cases = draw_rounds(Hunt(weak, HuntOptions(rounds=30)))
    assert sum("kill" in case.plan.nemesis for case in cases) > 15
    assert 1 <= sum("power" in case.plan.nemesis for case in cases) <= 3
    with pytest.raises(PlanError, match="guarantees nothing"):
        Hunt({**weak, "nemesis": ("power",)}, HuntOptions())


# ── what is kept, and when it ends ───────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("count", [1, 30])
def test_a_hunt_ends_at_its_first_finding_whatever_else_is_under_way(count, tmp_path):
    report = run_hunt(
        Hunt(STORE, HuntOptions(rounds=100)), {5: violation_result("a"), 6: violation_result("b")}, tmp_path, count
    )
    assert (report.outcome, report.rounds) == ("violation", 5)
    assert [(finding.anomaly, finding.round) for finding in report.findings] == [("a", 5)]


def test_a_hunt_that_keeps_going_keeps_only_the_first_round_of_each_kind(tmp_path):
    results = {2: violation_result("common"), 3: violation_result("common"), 8: violation_result("rare")}
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=10, keep_going=True)), results, tmp_path)
    assert [(finding.round, finding.rounds) for finding in report.findings] == [(2, 2), (8, 1)]
    assert len(list(tmp_path.glob("hunt/2*/runs/*/2*"))) == 2
    page = Path(report.page).read_text()
    assert "&lt;b&gt;rare" in page
    assert "<b>rare" not in page


def test_a_failed_round_neither_ends_a_hunt_nor_hides_a_finding(tmp_path):
    failure = CaseResult(outcome="harness", reason="Its worker broke.")
    assert run_hunt(Hunt(STORE, HuntOptions(rounds=9)), {1: failure, 4: failure}, tmp_path).outcome == "harness"
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=9)), {1: failure, 4: failure, 9: violation_result("a")}, tmp_path)
    assert report.outcome == "violation"
    assert [(problem.reason, problem.rounds) for problem in report.problems] == [("Its worker broke.", 2)]


def test_the_headline_of_a_hunt_that_fails_names_its_failed_rounds(tmp_path):
    failure = CaseResult(outcome="harness", reason="Its worker broke.")
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=4)), {2: failure}, tmp_path)
    assert report.headline == "1 of 4 rounds failed; nothing found in 3 with a verdict"


def test_exits_with_different_causes_are_different_findings(tmp_path):
    results = {
        number: violation_result("server-exit", signature)
        for number, signature in enumerate(["no log", "bad vote", "no log"], 1)
    }
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=3, keep_going=True)), results, tmp_path)
    assert [(finding.signature, finding.rounds) for finding in report.findings] == [("no log", 2), ("bad vote", 1)]
    [record] = [record for record in index.read(tmp_path) if record.kind == "hunt"]
    assert [found.anomaly for found in record.findings] == ["server-exit: no log", "server-exit: bad vote"]


def test_a_round_with_only_allowed_stale_reads_is_valid_and_decided():
    plan = resolve(STORE | {"time_limit_s": 2.0, "nemesis": (), "options": {"read": "follower"}}).plan
    assert execute_in_scratch(resolve(plan)).result.outcome == "violation"
    result = make_here(Round(name="the hunt", plan=plan))
    assert result.outcome == "valid"
    assert result.is_decided


def test_the_headline_counts_the_rounds_without_a_verdict(tmp_path):
    untested = CaseResult(outcome="untested", reason="No fault took effect.")
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=4)), {2: untested}, tmp_path)
    assert report.outcome == "valid"
    assert report.headline.startswith("Nothing found in 3 rounds; 1 more reached no verdict")


def test_a_hunt_in_which_no_fault_took_effect_is_untested_unless_it_has_none(tmp_path):
    without_faults = {1: CaseResult(outcome="valid", is_decided=True, facts=RoundFacts(operations=100))}
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=1)), without_faults, tmp_path)
    assert (report.outcome, report.headline) == ("untested", "No fault took effect")
    assert run_hunt(Hunt({**STORE, "nemesis": ()}, HuntOptions(rounds=1)), without_faults, tmp_path).outcome == "valid"


def test_a_hunt_names_the_limits_that_all_its_valid_rounds_had(tmp_path):
    limits = {
        1: {"audit": "n1 and n2 did not answer the audit.", "reads": "No read was slow."},
        2: {"audit": "n3 did not answer the audit."},
    }
    results = {
        number: CaseResult(outcome="valid", is_decided=True, facts=RoundFacts(operations=9, faults=1, limits=sentences))
        for number, sentences in limits.items()
    }
    gaps = run_hunt(Hunt(STORE, HuntOptions(rounds=2)), results, tmp_path).describe_gaps(briefly=True)
    assert "Every valid round had limits like these: n3 did not answer the audit." in gaps


@pytest.mark.parametrize("outcome", ["untested", "violation"])
def test_one_cluster_that_did_not_recover_is_kept_and_the_hunt_is_not_valid(outcome, tmp_path):
    """Other problems have used up the room by then. The violation is of something that is not guaranteed."""
    results = {
        number: CaseResult(outcome="untested", reason="x" * number, is_worth_keeping=True)
        for number in range(1, PROBLEMS_MAX + 1)
    }
    facts = RoundFacts(problem=Problem(NOT_RECOVERED, "final_reads"))
    results[30] = CaseResult(outcome=outcome, reason="It is dead.", facts=facts, is_worth_keeping=True)
    hunt = Hunt(STORE, HuntOptions(rounds=30))
    report = run_hunt(hunt, results, tmp_path)
    assert report.outcome == "untested"
    assert report.headline == "The cluster did not recover in 1 of 30 rounds"
    assert report.problems[0].round == 30
    assert (Path(report.problems[0].run) / "plan.json").exists()
    assert hunt.provisional_codes == ()


def test_a_finding_names_only_the_crashes_that_took_effect():
    point = Trigger("rename", file="dump", when="after")
    faults = tuple(PlannedFault(kind=kind, target="all", after=point) for kind in ("kill", "power"))
    events = [
        Op(index=0, process=NEMESIS, type="invoke", f="start-power", value={"planned": 1}),
        Op(index=1, process=NEMESIS, type="ok", f="start-power", value={"planned": 1, "proven": True}),
    ]
    crashes = describe_effective_crashes(Plan(faults=faults), events)
    assert crashes == ("a power failure of all nodes just after `dump` is renamed",)


def test_a_hunt_gives_up_if_no_round_can_start(tmp_path):
    failures = dict.fromkeys(range(100), CaseResult(outcome="infrastructure", reason="n1 exited."))
    assert run_hunt(Hunt(STORE, HuntOptions(rounds=100)), failures, tmp_path).rounds == 3


@pytest.mark.parametrize("outcome", ["untested", "inconclusive", "violation"])
def test_rounds_that_prove_nothing_or_break_no_guarantee_are_neither_green_nor_red(outcome, tmp_path, monkeypatch):
    make_cases_here(monkeypatch, lambda _case, _store: CaseResult(outcome=outcome, facts=RoundFacts()))
    assert main(["hunt", "--runs", "3", "--store", str(tmp_path)]) == 2


def test_no_real_round_begins_that_would_not_end_within_the_time_limit(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))

    def take_time(case):
        now_s[0] += case.plan.time_limit_s + 3
        return valid_result(case)

    hunt = Hunt(custom_server_fields("db"), HuntOptions(time_limit_s=60))
    lengths = [case.plan.time_limit_s for case in draw_rounds(hunt, take_time)]
    assert 55 < now_s[0] <= 60
    assert lengths[-1] < lengths[0]


def test_the_time_limit_cuts_off_simulated_rounds_but_no_real_one(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))
    simulated = Hunt(STORE, HuntOptions(time_limit_s=60))
    real = Hunt(custom_server_fields("db"), HuntOptions(time_limit_s=60))
    assert simulated.next_case()
    assert real.next_case()
    now_s[0] = 62
    assert not simulated.is_late()
    now_s[0] = 600
    assert simulated.is_late()
    assert not real.is_late()
    assert real.next_case() is None


def test_a_hunt_says_that_it_had_no_time_for_another_round(monkeypatch, tmp_path):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))

    def take_time(case, _store):
        now_s[0] += 52
        return valid_result(case)

    hunt = Hunt(custom_server_fields("db"), HuntOptions(time_limit_s=60))
    run_campaign(hunt, workers_here(take_time, count=1), tmp_path)
    assert hunt.report.ending == "It ended 8 s before its time limit, because there was no time for another round."


# ── in a nightly run ──────────────────────────────────────────────────────────────────────────────────────────────────

NIGHTLY = "[[hunts]]\nrounds = 4\nplan = { nodes = 3 }\n[[hunts]]\nrounds = 4\nplan = { nodes = 5 }\n"


def test_a_nightly_reports_what_its_hunts_find(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("nightly.toml").write_text(NIGHTLY)

    def fail_on_three_nodes(case, _store):
        return violation_result("a") if case.plan.nodes == 3 else valid_result(case)

    make_cases_here(monkeypatch, fail_on_three_nodes)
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

    def read_manifests_once(case, _store):
        if not manifests:
            manifests.extend(json.loads(path.read_text()) for path in Path().glob("store/manifests/2*/*.json"))
        return valid_result(case)

    make_cases_here(monkeypatch, read_manifests_once)
    assert main(["nightly", "nightly.toml", "--store", "store"]) == 0
    assert [manifest["is_complete"] for manifest in manifests] == [False, False]


# ── what it says ─────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_short_hunt_says_how_little_it_tried_and_so_does_the_summary_of_its_store(tmp_path, capsys):
    hunt = Hunt(STORE, HuntOptions(rounds=1))
    report = run_hunt(hunt, {}, tmp_path / "job")
    drawn = [row.name for row in report.rows if row.drawn]
    reach = f"tried {len(drawn)} of {len(hunt.swarm.faults.names)} scenarios"
    for text in (" ".join(format_summary(report).split()), Path(report.page).read_text()):
        assert reach in text
        assert "give it about --time-limit" in text
    assert all(row.label in Path(report.page).read_text() for row in report.rows if not row.drawn)
    main(["runs", "summary", str(tmp_path / "job"), "--store", str(tmp_path / "store")])
    summary = capsys.readouterr().out
    assert f"A hunt {reach}." in summary
    assert "confidence" not in summary
    assert run_hunt(Hunt(STORE, HuntOptions(rounds=20)), {}, tmp_path).advise() == ""


def test_the_summary_of_a_hunt_with_too_few_verdicts_does_not_pass(tmp_path):
    untested = CaseResult(outcome="untested", reason="Nobody answered.")
    run_hunt(Hunt(STORE, HuntOptions(rounds=3)), {1: untested, 2: untested}, tmp_path / "job")
    assert main(["runs", "summary", str(tmp_path / "job"), "--store", str(tmp_path / "store")]) == 2


def test_the_first_round_with_each_reason_to_prove_nothing_is_kept(tmp_path):
    reasons = {1: "Only 3 succeeded.", 2: "Only 4 succeeded.", 3: "No fault took effect."}
    results = {n: CaseResult(outcome="untested", reason=text, is_worth_keeping=True) for n, text in reasons.items()}
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=3)), results, tmp_path)
    kept = {str(path) for path in tmp_path.glob("hunt/2*/runs/*/2*")}
    assert [problem.round for problem in report.problems] == [1, 3]
    assert kept == {problem.run for problem in report.problems}


def test_a_single_node_gets_no_partition_and_no_advice_to_add_one():
    swarm = Hunt({"nodes": 1, "seed": 1}, HuntOptions()).swarm
    assert "kill" in swarm.plan.nemesis
    assert "partition" not in swarm.plan.nemesis
    restricted = Hunt({"nodes": 1, "seed": 1, "nemesis": ("kill",)}, HuntOptions()).swarm
    assert "partition" not in " ".join(restricted.describe_blind_spots())


def test_nothing_is_learned_of_a_client_that_never_started(tmp_path):
    failure = CaseResult(outcome="infrastructure", reason="n1 exited.")
    assert run_hunt(Hunt(custom_server_fields("db"), HuntOptions(rounds=1)), {1: failure}, tmp_path).learned == ()
    assert "lists no" in run_hunt(Hunt(custom_server_fields("db"), HuntOptions(rounds=1)), {}, tmp_path).learned[0]


def test_the_finding_of_a_hunt_is_found_even_if_its_store_has_moved(tmp_path):
    report = run_hunt(Hunt(STORE, HuntOptions(rounds=2)), {2: violation_result("a")}, tmp_path / "old")
    store = (tmp_path / "old").rename(tmp_path / "new")
    assert find_run(find_latest(store)) == store / Path(report.findings[0].run).relative_to(tmp_path / "old")
    assert "not shown" not in format_summary(report)


def test_show_prints_the_summary_of_a_hunt_without_a_finding(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    run_hunt(Hunt(STORE, HuntOptions(rounds=1)), {}, tmp_path)
    assert main(["show", "--store", str(tmp_path)]) == 0
    *lines, page = capsys.readouterr().out.strip().splitlines()
    assert lines[0].startswith("VALID  Nothing found")
    assert max(map(len, lines)) <= 60
    assert page.endswith("hunt.html")
    assert main(["shrink", str(tmp_path / "hunt" / "latest")]) == 254
    assert "has no finding" in capsys.readouterr().err


def test_each_password_of_a_choice_is_tried_but_none_is_shown():
    hunt = Hunt(custom_server_fields("db --password {choose:hunter2,hunter3}"), HuntOptions(rounds=6))
    cases = draw_rounds(hunt)
    assert {find_choices(case.plan)[0].drawn for case in cases} == {"hunter2", "hunter3"}
    assert [column.value for column in hunt.swarm.list_columns() if column.name == "password"] == ["***", "*** #2"]
    assert "hunter" not in repr([case.draw for case in cases])


def test_a_short_hunt_names_each_value_and_condition_that_it_never_drew(tmp_path):
    report = run_hunt(Hunt({"seed": 1}, HuntOptions(rounds=1)), {}, tmp_path)
    page = Path(report.page).read_text()
    assert re.search(r"Never drawn: workload append, txn, [^;]*; nodes 1, 3; snapshot-entries 0; rate ", page)
    assert "Never drawn, for register: keys 1, 32; " in page
    assert "Never drawn, for txn" not in page
    assert re.search(r"Background faults never drawn: [^.]*disk-slow[^.]*latency", page)

    summary = " ".join(format_summary(report).split())
    gaps = summary[summary.index("not shown") : summary.index("The page has the whole list.")]
    assert re.search(r"Never drawn: workload append, txn, counter and \d+ more; \d+ values of nodes, ", gaps)
    assert "Scenarios never drawn: " in gaps
    assert "Background faults never drawn: " in gaps
    assert len(gaps) < 800


def test_a_hunt_whose_server_never_starts_blames_no_size_and_shows_only_the_error(tmp_path):
    def fail(case, _store):
        assert case.plan.nodes == 3
        facts = RoundFacts(time_use={"starting nodes": 1.0})
        return CaseResult(outcome="infrastructure", reason="./nodb: not found", facts=facts)

    hunt = Hunt(custom_server_fields("./nodb {data}"), HuntOptions(rounds=9))
    run_campaign(hunt, workers_here(fail, count=1), tmp_path)
    *_, error, page = format_summary(hunt.report).splitlines()
    assert error.endswith("./nodb: not found")
    assert page.endswith("hunt.html")
    assert "What was tried" not in Path(hunt.report.page).read_text()


def test_a_finding_names_only_the_scenarios_that_took_effect_and_its_page_blames_no_value(tmp_path):
    drawn = []

    def end_after_one_scenario(case, _store):
        drawn.extend(case.draw.faults)
        result = violation_result("a")
        return replace(result, facts=replace(result.facts, happened=frozenset(drawn[:1])))

    hunt = Hunt(STORE, HuntOptions(rounds=1))
    run_campaign(hunt, workers_here(end_after_one_scenario, count=1), tmp_path)
    assert len(drawn) > 1
    assert hunt.report.findings[0].means.startswith(f"{drawn[0]}; workload")
    faults, values = Path(hunt.report.page).read_text().split("What was drawn, besides faults")
    assert "✗ 1/1" in faults
    assert "✗" not in values.partition("</section>")[0]
    assert "Options of register" in values
    assert "Options of txn" not in values


def test_the_progress_says_why_a_traced_round_may_take_twice_as_long(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(campaign.clock, "monotonic_ns", lambda: round(now_s[0] * 1e9))
    hunt = Hunt(custom_server_fields("db {data}"), HuntOptions())
    case = hunt.next_case()
    assert "strace" not in hunt.describe_progress(RunTally())
    now_s[0] = 2 * case.plan.time_limit_s
    assert "runs again without strace" in hunt.describe_progress(RunTally())
    hunt.add(case, valid_result(case))
    assert "strace" not in hunt.describe_progress(RunTally())
