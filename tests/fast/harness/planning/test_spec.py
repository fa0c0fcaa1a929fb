"""An option that does not apply is an error, wherever it was set. The slow tier compares that with real runs."""

import re
import shlex
from pathlib import Path

import pytest

import splitbrain
from splitbrain.base import redaction, registry
from splitbrain.base.errors import PlanError
from splitbrain.harness import cli
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.planning.resolve import Survey, resolve
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import find_unused
from splitbrain.harness.runs.preparation import prepare_test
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


@pytest.fixture
def rejected(capsys, tmp_path, monkeypatch):
    """Runs a command that must be rejected, and returns the settings in its error."""
    monkeypatch.chdir(tmp_path)

    def run(command):
        assert cli.main(shlex.split(command)) == 254
        return re.findall(r"(\S+) does not apply", capsys.readouterr().err)

    return run


def test_every_option_of_another_system_workload_or_environment_is_reported():
    own = {option.name for option in select({}).options}
    foreign = {}
    for group in ("systems", "workloads", "environments", "clients"):
        for name in registry.names(group):
            foreign |= {option.name: option.default for option in registry.load(group, name).options}
    for name in foreign.keys() - own:
        with pytest.raises(PlanError, match=f"'{name}'|{format_flag(name)} "):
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
    assert list(find_unused(given, select(fields))) == [f"options.{option}"]
    assert not find_unused(given, select(fields | remedy))


def test_flags_cannot_change_listed_faults(warned, rejected):
    Path("plan.toml").write_text('[[faults]]\nkind = "kill"\nat_s = 1\n')
    assert warned("run plan.toml --dry-run") == []
    assert rejected("run plan.toml --dry-run --nemesis pause --base-image x") == ["--nemesis", "--base-image"]


def test_world_adds_to_the_settings_of_a_plan_file(warned, rejected):
    Path("plan.toml").write_text('world = { scheduler = "pct" }')
    assert rejected("run --dry-run --world pct_depth=2") == ["`world.pct_depth`"]
    assert warned("run plan.toml --dry-run --world pct_depth=2") == []


def test_a_stored_plan_runs_with_a_warning_for_each_unused_setting(warned, rejected):
    Path("plan.json").write_bytes(prepare_test({"nemesis": ["kill"]}).plan.to_json())
    assert warned("run plan.json --dry-run") == []
    assert rejected("run plan.json --dry-run --lease-ms 300") == ["--lease-ms"]
    plan = prepare_test({"nemesis": ["kill"], "partition": "bridge"}).plan
    Path("plan.json").write_bytes(plan.to_json())
    assert warned(repeat_command(plan).removeprefix("splitbrain") + " --dry-run") == ["--partition"]


def test_the_command_line_may_switch_off_a_setting_of_a_plan_file(warned, rejected):
    Path("plan.toml").write_text('nemesis = ["partition"]\npartition = "bridge"')
    assert warned("run plan.toml --dry-run --nemesis kill") == ["--partition"]
    Path("plan.toml").write_text('nemesis = ["pause"]\npartition = "bridge"')
    assert rejected("run plan.toml --dry-run --nemesis kill") == ["--partition"]


@pytest.mark.parametrize(
    ("text", "flag"),
    [
        ("check = []", "--check"),
        ("operations = []\noptions.keys = 2", "--keys"),
        ('on = "sim"\noptions.capture = true', "--capture"),
        ('system = "redis"\nnemesis = []\n[options]\nclient = "redis://{host}"\nreplication = "wait"', "--replication"),
    ],
)
def test_a_plan_file_with_an_unused_setting_is_rejected(rejected, text, flag):
    Path("plan.toml").write_text(text)
    assert rejected("run plan.toml --dry-run") == [flag]


def test_resolving_neither_queries_the_environment_nor_registers_secrets(monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere")
    selection = select({"on": "compose", "options": {"client": "redis://:Unregistered71x@{host}:{port}"}})
    assert resolve(selection, Survey(nodes=4)).plan.nodes == 4
    assert redaction.redact("Unregistered71x") == "Unregistered71x"


def test_a_plan_object_warns_of_what_differs_from_the_defaults():
    with pytest.warns(UserWarning, match="--target does not apply: it needs a fault in --nemesis"):
        splitbrain.resolve(splitbrain.Plan(nemesis=(), target="leader"))


def test_a_nightly_run_rejects_what_applies_to_none_of_its_runs(rejected):
    Path("nightly.toml").write_text('faults = [["kill"], ["partition"]]\n[[configurations]]\ncombine = true\n')
    assert rejected("nightly nightly.toml --dry-run --partition bridge") == ["--combine"]


def test_a_hunt_may_sample_the_mode_that_an_option_needs(warned, rejected):
    Path("nightly.toml").write_text('[[hunts]]\nplan = { workload = "register", nemesis = ["kill"] }\n')
    assert warned("nightly nightly.toml --dry-run --lease-ms 300") == []
    assert rejected("nightly nightly.toml --dry-run --lease-ms 300 --lease off") == ["--lease-ms"]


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
