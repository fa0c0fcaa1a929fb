"""The description of a nightly run becomes one plan for each configuration, fault and seed."""

from __future__ import annotations

from datetime import date
from pathlib import Path

import pytest

from splitbrain.base.errors import PlanError, UsageError
from splitbrain.harness.campaigns.nightly.campaign import Nightly
from splitbrain.harness.campaigns.nightly.file import (
    SEEDS_PER_NIGHTLY,
    NightlyFile,
    first_seed,
    list_configurations,
    read_nightly,
)
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.cli import main
from splitbrain.harness.cli.nightly import parse_configurations
from tests.support import ROOT


def list_plans(nightly, words, seed, shard=WHOLE):
    configurations = [written.resolve(nightly.runs) for written in parse_configurations(nightly, Path(), words, seed)]
    campaign = Nightly(configurations, shard)
    return [planned_run.plan for planned_run in iter(campaign.next_run, None)]


def test_a_nightly_has_every_configuration_under_every_fault_with_its_own_seeds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("SPLITBRAIN_SEED", raising=False)
    nightly = read_nightly(ROOT / "examples" / "nightly.toml")
    plans = list_plans(nightly, ["--bug", "no-fencing"], first_seed(date(2026, 12, 18)))
    expected = {
        ("register", ("partition",), "quorum"),
        ("register", ("kill",), "quorum"),
        ("session", ("partition",), "quorum"),
        ("session", ("kill",), "quorum"),
        ("register", ("power",), "quorum"),
        ("session", ("partition",), "async"),
    }
    assert {(plan.workload, plan.nemesis, plan.options["replication"]) for plan in plans} == expected
    assert len(plans) == 2 * len(expected)  # two seeds each
    assert {plan.options["bug"] for plan in plans} == {"no-fencing"}
    assert {plan.nodes for plan in plans} == {3}
    assert {plan.nodes for plan in list_plans(nightly, ["--nodes", "7"], 1)} == {7}
    later = list_plans(nightly, [], first_seed(date(2026, 12, 19)))
    assert {plan.seed for plan in later} == {plan.seed + SEEDS_PER_NIGHTLY for plan in plans}


@pytest.mark.parametrize("count", [2, 5, 13])
def test_the_shards_execute_every_run_once_and_evenly(count: int) -> None:
    nightly = read_nightly(ROOT / "examples" / "nightly.toml")
    shards = [list_plans(nightly, [], 1, Shard(number, count)) for number in range(1, count + 1)]
    whole = list_plans(nightly, [], 1)
    assert shards == [whole[first::count] for first in range(count)]


def test_a_plan_is_a_nightly_of_one_run() -> None:
    [plan] = list_plans(read_nightly(ROOT / "examples" / "all-faults.toml"), ["--on", "sim", "--seed", "7"], 1)
    assert plan.on == "sim"
    assert plan.seed == 7
    assert plan.combine is True


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[[configurations]]\n[more]\n", "unknown field `more`"),
        ("[[configurations]]\nnodse = 3\n", "unknown field `nodse`"),
        ("nodse = 3\n", "there is no field 'nodse'"),
        ("runs = 0\n[[configurations]]\n", ">= 1"),
        ("configurations = []\n", "neither configurations nor hunts"),
        ("[[configurations]]\noptions = 3\n", "must be a table"),
        ("[[configurations]]\nnemesis = ['kil']\n", "'kil'"),
        ("[[configurations]]\nexpect = 'show'\n", '`expect` must be "holds", "shows" or "may break"'),
        ("[[configurations]]\n[[configurations]]\nexpect = 'shows'\n", "Configuration 2 .* needs the anomaly"),
        ("[[configurations]]\nfinds = ['stale-read']\n", 'add expect = "shows"'),
        ("[[configurations]]\nexpect = 'shows'\nfinds = 'stale-read'\n", "must be a list"),
        ("[[configurations]]\nexpect = 'shows'\nfinds = ['stale-red']\n", "Did you mean 'stale-read'"),
        ("[[configurations]]\nexpect = 'shows'\nfinds = ['zzz']\n", "reports. docs/reference/checkers.md lists"),
        ("plan = { expect = 'holds' }\n[[configurations]]\n", "belong to one of the"),
        ("= 3", "does not describe a nightly run"),
    ],
)
def test_an_invalid_file_is_rejected_with_the_reason(text: str, message: str, tmp_path: Path) -> None:
    path = tmp_path / "nightly.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(PlanError, match=message):
        list_plans(read_nightly(path), [], 1)


@pytest.mark.parametrize("word", ["--runs=2", "--base-image=x", str(ROOT / "examples" / "all-faults.toml")])
def test_an_argument_that_a_nightly_cannot_honour_is_rejected(word: str) -> None:
    with pytest.raises(UsageError, match="does not take"):
        list_plans(read_nightly(ROOT / "examples" / "nightly.toml"), [word], 1)


def test_a_mistyped_option_gets_a_suggestion_from_the_nightly_command() -> None:
    with pytest.raises(UsageError, match=r"splitbrain nightly: unknown option --failon\. Did you mean '--fail-on'"):
        list_plans(read_nightly(ROOT / "examples" / "nightly.toml"), ["--failon", "new"], 1)


def test_a_configuration_overrides_its_plan_file_which_overrides_the_shared_plan(tmp_path: Path) -> None:
    (tmp_path / "mine.toml").write_text('nodes = 3\nrate = 7\noptions = { replication = "async", keys = 2 }\n')
    (tmp_path / "nightly.toml").write_text(
        "plan = { nodes = 5, rate = 1, time_limit_s = 4 }\n"
        '[[configurations]]\nplan = "mine.toml"\nrate = 9\noptions = { keys = 4 }\n'
    )
    [written] = parse_configurations(read_nightly(tmp_path / "nightly.toml"), tmp_path, [], 1)
    plan = written.resolve(1).planned_run.plan
    assert (plan.time_limit_s, plan.nodes, plan.rate) == (4, 3, 9)
    assert (plan.options["replication"], plan.options["keys"]) == ("async", 4)


def test_a_nightly_dry_run_lists_its_runs_and_hunts_and_starts_none(
    tmp_path: Path, capsys: pytest.CaptureFixture
) -> None:
    store = tmp_path / "store"
    assert main(["nightly", str(ROOT / "examples" / "nightly-plans.toml"), "--dry-run", "--store", str(store)]) == 0
    first, _, hunt = capsys.readouterr().out.splitlines()
    assert first.startswith("1 run of 10 s: ")
    assert hunt.startswith("a hunt of 2 runs: ")
    assert not store.exists()


@pytest.mark.parametrize(
    ("nightly", "message"),
    [
        ('[[configurations]]\nplan = "absent.toml"', "absent.toml: the plan cannot be read"),
        ('[[hunts]]\nplan = "misspelt.toml"', "misspelt.toml: there is no field 'nodse'"),
        ('[[configurations]]\nplan = ["misspelt.toml"]', "`plan` must name one file"),
        ('plans = ["misspelt.toml"]', 'with plan = "FILE"'),
    ],
)
def test_a_nightly_dry_run_rejects_invalid_input(
    nightly: str, message: str, tmp_path: Path, capsys: pytest.CaptureFixture
) -> None:
    (tmp_path / "misspelt.toml").write_text("nodse = 3")
    (tmp_path / "nightly.toml").write_text(nightly)
    assert main(["nightly", str(tmp_path / "nightly.toml"), "--dry-run"]) == 254
    assert message in " ".join(capsys.readouterr().err.split())


def test_configurations_are_named_by_their_directory():
    nightly = NightlyFile(tuple({"plan": file} for file in ("patroni/weak.toml", "../vault/weak.toml", "weak.toml")))
    names = [written.fields["name"] for written in list_configurations(nightly, 1, lambda _file: {})]
    assert names == ["patroni/weak", "vault/weak", "weak"]
