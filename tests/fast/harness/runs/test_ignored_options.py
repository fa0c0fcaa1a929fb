"""An option that does not apply causes a warning, wherever it was set. The slow tier compares that with real runs."""

import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

import splitbrain
from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.harness import cli
from splitbrain.harness.runs.ignored_options import find_ignored
from splitbrain.harness.runs.repeat_command import repeat_command
from splitbrain.harness.runs.resolve import resolve, select
from splitbrain.harness.shrink.regression import render_test
from splitbrain.plan.flags import format_flag


@pytest.fixture
def warned(capsys, tmp_path, monkeypatch):
    """Runs a command, and returns the flags in its warnings."""
    monkeypatch.chdir(tmp_path)

    def run(command):
        exit_code = cli.main(shlex.split(command))
        errors = capsys.readouterr().err
        assert exit_code in (0, 1, 2), errors
        return re.findall(r"^warning: (\S+)", errors, re.MULTILINE)

    return run


def test_every_option_of_another_system_workload_or_environment_is_reported():
    own = {option.name for option in select({}).options}
    foreign = {}
    for group in ("systems", "workloads", "environments", "clients"):
        for name in registry.names(group):
            foreign |= {option.name: option.default for option in registry.load(group, name).options}
    for name in foreign.keys() - own:
        with pytest.raises((PlanError, UserWarning), match=f"'{name}'|{format_flag(name)} "):
            splitbrain.resolve({"system": "leader-follower", "options": {name: foreign[name]}})


@pytest.mark.parametrize(
    ("fields", "option", "remedy"),
    [
        ({"system": "postgres"}, "isolation", {"workload": "bank"}),
        ({"system": "mysql"}, "isolation", {"workload": "txn"}),
        ({"on": "docker"}, "clocks", {"nemesis": ["clock-drift"]}),
        ({"on": "local"}, "clock_method", {"nemesis": ["clock-drift"]}),
        ({"on": "docker"}, "port", {"nemesis": ["port"]}),
        ({"on": "running"}, "crash_log", {"on": "local"}),
        ({"on": "sim"}, "stop_limit", {"on": "local"}),
        ({}, "slow_request_ms", {"system": "etcd"}),
    ],
)
def test_an_option_of_real_servers_applies_once_the_plan_has_what_it_needs(fields, option, remedy):
    given = {"options": {option: 1}}
    assert list(find_ignored(given, select(fields))) == [f"options.{option}"]
    assert not find_ignored(given, select(fields | remedy))


def test_flags_cannot_change_listed_faults(warned):
    Path("plan.toml").write_text('[[faults]]\nkind = "kill"\nat_s = 1\n')
    assert warned("run plan.toml --dry-run") == []
    assert warned("run plan.toml --dry-run --nemesis pause --base-image x") == ["--nemesis", "--base-image"]


def test_world_adds_to_the_settings_of_a_plan_file(warned):
    Path("plan.toml").write_text('world = { scheduler = "pct" }')
    assert warned("run --dry-run --world pct_depth=2") == ["`world.pct_depth`"]
    assert warned("run plan.toml --dry-run --world pct_depth=2") == []


def test_a_stored_plan_is_quiet_until_the_user_adds_to_it(warned):
    plan = resolve({"nemesis": ["kill"], "partition": "bridge"}).plan
    Path("plan.json").write_bytes(plan.to_json())
    splitbrain.resolve(plan)
    assert warned(repeat_command(plan).removeprefix("splitbrain") + " --dry-run") == []
    assert warned("run plan.json --dry-run --lease-ms 300") == ["--lease-ms"]


def test_the_test_of_a_shrunk_run_is_quiet():
    plan = resolve(
        {"target": "leader", "rate": 50.0, "faults": [], "operations": [], "options": {"lease_ms": 300}}
    ).plan
    names = {}
    exec(render_test(plan, SimpleNamespace(name="stale-read", sentence="")), names)
    assert splitbrain.resolve(names["PLAN"]).plan.faults == ()


def test_a_plan_object_warns_of_what_differs_from_the_defaults():
    with pytest.warns(UserWarning, match="--target does not apply: it needs a fault in --nemesis"):
        splitbrain.resolve(splitbrain.Plan(nemesis=(), target="leader"))


def test_a_nightly_run_warns_of_what_applies_to_none_of_its_runs(warned):
    Path("nightly.toml").write_text('faults = [["kill"], ["partition"]]\n[[configurations]]\ncombine = true\n')
    assert warned("nightly nightly.toml --dry-run --partition bridge") == ["--combine"]


def test_a_hunt_may_sample_the_mode_that_an_option_needs(warned):
    Path("nightly.toml").write_text('[[hunts]]\nplan = { workload = "register", nemesis = ["kill"] }\n')
    assert warned("nightly nightly.toml --dry-run --lease-ms 300") == []
    assert warned("nightly nightly.toml --dry-run --lease-ms 300 --lease off") == ["--lease-ms"]


@pytest.mark.parametrize(
    ("command", "ignored"),
    [
        ("check set.jsonl --json", "--format details"),
        ("check set.jsonl", "--fail-cas drop"),
        ("show set.jsonl", "--store other"),
        ("show set.jsonl", "--known known.toml"),
        ("demo anomalies --list", "--controls 2"),
    ],
)
def test_other_commands_warn_of_their_own_flags(warned, command, ignored):
    Path("set.jsonl").write_text(
        '{"splitbrain": 1, "model": "set"}\n'
        '{"process": 0, "type": "invoke", "f": "add", "value": 1}\n'
        '{"process": 0, "type": "ok", "f": "add", "value": 1}\n'
    )
    assert warned(command) == []
    assert warned(f"{command} {ignored}") == ignored.split()[:1]
