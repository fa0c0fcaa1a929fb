"""A campaign does not pass when something is broken, and reports nothing that the user has ruled out."""

from __future__ import annotations

import itertools
from datetime import UTC, datetime
from pathlib import Path
from xml.etree import ElementTree

import pytest
from msgspec import structs

from splitbrain import simulate
from splitbrain.archive import index
from splitbrain.archive.completeness import NightlyEvidence, find_problems
from splitbrain.archive.jobs import Job
from splitbrain.archive.manifests import Manifest
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRun
from splitbrain.harness.campaigns.nightly import matrix
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.cli import main, plan_arguments
from splitbrain.harness.planning.selection import select
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.system_under_test.leader_follower.client import StoreClient
from tests.support.campaigns import execute_runs_here, make_here

SHORT = "--nodes 3 --time-limit 0.3 --quiet-period 0.2 --rate 150 -c 3 --nemesis none"
SAFE_ROW = "replication=async election=paxos lease=wall read=lease fsync=interval fencing=true | none | register"
WEAK_ROW = "read=follower fsync=always fencing=true | pause+power | session"


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SPLITBRAIN_STORE", "store")
    monkeypatch.delenv("SPLITBRAIN_SEED", raising=False)
    execute_runs_here(monkeypatch)


@pytest.fixture
def panicking(monkeypatch):
    """Every server of the leader-follower store logs a crash, and continues."""
    system = type(select({}).system)
    program = system.program

    def panic(self, machine, addresses, options):
        machine.log("panic: runtime error: index out of range")
        return program(self, machine, addresses, options)

    monkeypatch.setattr(system, "program", panic)


def run_command(words):
    return main(words.split())


def read_suite(path):
    return ElementTree.parse(path).find("testsuite").attrib


# ── tables ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.usefixtures("panicking")
def test_a_crash_fails_a_matrix_although_it_has_no_column(capsys):
    assert main(["run", "--matrix", "--only", SAFE_ROW, "--runs", "1", "--time-limit", "0.3"]) == 1
    [record] = index.read(Path("store"))
    assert record.headline in capsys.readouterr().out
    assert [finding.kind for finding in record.findings] == ["log-line"]
    assert "panic: runtime error: index out of range" in Path("store", record.run, "verdict.json").read_text()


@pytest.mark.usefixtures("panicking")
def test_a_crash_fails_a_row_that_allows_violations(capsys):
    assert main(["run", "--matrix", "--only", WEAK_ROW, "--runs", "1", "--time-limit", "0.3"]) == 1
    assert "Unexpected: log-line." in capsys.readouterr().out


def test_a_matrix_tests_registers_although_the_system_lacks_compare_and_set(monkeypatch):
    system = select({}).system
    monkeypatch.setattr(type(system), "operations", system.operations - {"cas"})
    cell = next(cell for cell in matrix.list_rows("leader-follower", "sim") if cell.workload == "register")
    assert prepare_test(matrix.build_row_plan(cell, "leader-follower", "sim")).plan.workload == "register"


# ── malformed answers ────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def garbling(monkeypatch):
    """The leader-follower client responds to every third write with another key."""
    invoke = StoreClient.invoke
    writes = itertools.count()

    async def garble(self, op):
        answer = await invoke(self, op)
        if op.f == "write" and next(writes) % 3 == 0:
            return structs.replace(answer, key="other")
        return answer

    monkeypatch.setattr(StoreClient, "invoke", garble)


@pytest.mark.usefixtures("garbling")
def test_a_malformed_response_fails_a_matrix(capsys):
    assert main(["run", "--matrix", "--only", SAFE_ROW, "--runs", "1", "--time-limit", "0.3"]) == 1
    assert "Client error" in " ".join(capsys.readouterr().out.split())


# ── shards ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("shards", [["1/1"], ["1/2", "2/2"]])
def test_the_summary_of_a_hunt_with_a_failed_run_fails_too(shards, monkeypatch):
    def make(planned_run, _store):
        if planned_run.plan.seed == 1:
            return WorkerResult(outcome="infrastructure", reason="No disk.")
        return WorkerResult(outcome="valid", is_decided=True)

    execute_runs_here(monkeypatch, make)
    assert max(run_command(f"hunt --seed 1 --runs 4 --shard {shard} --store jobs") for shard in shards) == 255
    assert run_command("runs summary jobs") == 255


def test_a_missing_shard_is_in_the_reports_until_the_nightly_is_repeated(monkeypatch):
    seeds = []

    def make(planned_run, store):
        seeds.append(planned_run.plan.seed)
        return make_here(planned_run, store)

    execute_runs_here(monkeypatch, make)
    Path("nightly.toml").write_text("runs = 2\n[[configurations]]\n")
    assert run_command(f"nightly nightly.toml {SHORT} --seed 5 --shard 1/2 --store jobs") == 0
    for number in (1, 2):
        assert run_command(f"run {SHORT} --runs 1 --shard {number}/2 --store jobs") == 0
    assert seeds == [5, 1]
    assert run_command("runs summary jobs --store first") == 2
    assert "shard 2/2 is missing" in Path("first/nights/latest.md").read_text()
    assert read_suite("first/nights/latest.xml")["errors"] == "1"

    assert run_command(f"nightly nightly.toml {SHORT} --seed 7 --store jobs") == 0
    assert run_command("runs summary jobs --store second") == 0


def test_shards_without_a_seed_take_it_from_the_environment_if_they_can(monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_SEED", "41")
    assert plan_arguments.parse_fields(["--runs", "2", "--shard", "1/2"])[1]["seed"] == 41


def make_manifest(number, day, campaign="a", **fields):
    began = datetime(2026, 12, day, tzinfo=UTC)
    fields = {"series": campaign, "count": 2, "is_complete": True, **fields}
    return Manifest(campaign=campaign, began=began, number=number, **fields)


def make_job(name, *manifests):
    by_path = {f"manifests/{position}": shard_manifest for position, shard_manifest in enumerate(manifests)}
    return Job(Path(name), manifests=by_path)


@pytest.mark.parametrize(
    ("manifests", "allows_findings", "codes"),
    [
        ([make_manifest(2, 1, exit_code=1)], False, [1]),
        ([make_manifest(2, 1, exit_code=1)], True, []),
        ([make_manifest(2, 1, exit_code=1, failed_runs=1)], True, [255]),
        ([make_manifest(2, 1, exit_code=2)], False, [2]),
        ([make_manifest(2, 1, exit_code=2, provisional_codes=(2,))], False, []),
        ([make_manifest(2, 1, exit_code=255), make_manifest(2, 2)], False, []),
        ([make_manifest(2, 1), make_manifest(2, 2, is_complete=False)], False, [2]),
        ([make_manifest(1, 2, "b"), make_manifest(2, 2, "b")], False, [2]),
    ],
)
def test_the_manifests_beside_a_good_first_shard_decide_the_exit_codes(manifests, allows_findings, codes):
    gaps = find_problems(
        NightlyEvidence([make_job("jobs", make_manifest(1, 1), *manifests)], allows_findings=allows_findings)
    )
    assert [gap.exit_code for gap in gaps] == codes


def test_a_nightly_with_other_seeds_replaces_a_killed_one_only_in_its_store():
    killed = make_manifest(1, 1, "a", series="nightly", count=1, is_complete=False)
    later = make_manifest(1, 2, "b", series="nightly", count=1)
    assert not find_problems(NightlyEvidence([make_job("one", killed, later)]))
    gaps = find_problems(NightlyEvidence([make_job("one", killed), make_job("two", later)]))
    assert [gap.clause for gap in gaps] == ["job one is unfinished"]


def test_a_campaign_of_an_earlier_summary_is_not_checked_again():
    assert run_command(f"run {SHORT} --runs 2 --seed 1 --shard 1/2 --store jobs") == 0
    assert run_command("runs summary jobs") == 2
    for number in (1, 2):
        assert run_command(f"run {SHORT} --runs 1 --seed 5 --shard {number}/2 --store jobs") == 0
    assert run_command("runs summary jobs") == 0


def test_a_late_shard_completes_the_campaign_in_its_store():
    for number, code in ((1, 2), (2, 0)):
        assert run_command(f"run {SHORT} --runs 2 --seed 1 --shard {number}/2 --store jobs") == 0
        assert run_command("runs summary jobs") == code


# ── hunts and seeds ──────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("count", [0, -1])
def test_a_test_needs_a_seed(count, pytestconfig):
    with pytest.raises(ValueError, match="at least 1 seed"):
        simulate(seeds=count)
    with pytest.raises(pytest.UsageError, match="at least 1"):
        pytestconfig._parser.parse_known_args([f"--splitbrain-seeds={count}"])


# ── nightly runs ──────────────────────────────────────────────────────────────────────────────────────────────────────

TINY = "nodes = 3, seed = 1, time_limit_s = 0.3, quiet_s = 0.2, concurrency = 3, nemesis = []"


def test_a_nightly_names_the_hunt_whose_run_failed(monkeypatch, capsys):
    def make(self, _context):
        if self.number == 2:
            return WorkerResult(outcome="infrastructure", reason="The server did not start.")
        return WorkerResult(outcome="valid", is_decided=True)

    monkeypatch.setattr(HuntRun, "make", make)
    Path("nightly.toml").write_text(f"[[hunts]]\nruns = 3\nplan = {{ {TINY} }}\n")
    for words in ("nightly nightly.toml", "runs summary store --store all"):
        assert run_command(words) == 2
        assert "1 of the 3 runs of this hunt failed. Run 2: The server did not start." in capsys.readouterr().out


def test_a_nightly_names_the_load_without_a_verdict(capsys):
    loads = "[[configurations]]\nrate = 150\n[[configurations]]\nrate = 10\n"
    Path("nightly.toml").write_text(f"plan = {{ {TINY} }}\n{loads}")
    assert run_command("nightly nightly.toml") == 2
    assert "leader-follower rate=10, no faults" in capsys.readouterr().out


@pytest.mark.usefixtures("panicking")
def test_a_violation_does_not_make_an_untested_run_evidence():
    assert run_command(f"run {SHORT} --rate 10") == 1
    [record] = index.read(Path("store"))
    assert (record.outcome, record.decided) == ("violation", 0)
