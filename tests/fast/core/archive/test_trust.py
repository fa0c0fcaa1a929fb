"""`shrink` starts the commands of a run directory only if the user has run them, or names its plan."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.archive.store import Run, create_run
from splitbrain.base.errors import PlanError, UsageError
from splitbrain.harness.cli import main
from splitbrain.harness.runs.preparation import prepare_test

SERVER = "db --password hunter2 --every {choose:1,2,3}"


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[str]:
    """The server commands that `shrink` would have run."""
    commands = []

    def shrink_finding(_run, test, *_arguments, **_settings):
        commands.append(test.plan.options["server"])
        raise UsageError("Far enough.")

    monkeypatch.setattr("splitbrain.harness.cli.shrink.shrink_finding", shrink_finding)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return commands


def store_run(store: Path, server: str) -> Run:
    run = create_run(store, prepare_test({"nemesis": (), "options": {"server": server, "client": "ask"}}).plan)
    run.write("verdict.json", b"{}")
    return run


def test_only_the_users_own_commands_are_started_unless_the_plan_is_named(started, tmp_path, capsys) -> None:
    run = store_run(tmp_path, "mine")
    main(["shrink", str(run.path)])
    run.write("plan.json", run.file("plan.json").read_bytes().replace(b"mine", b"foreign"))
    main(["shrink", str(run.path)])
    assert started == ["mine"]
    assert f"`splitbrain shrink {run.path}/plan.json`" in capsys.readouterr().err
    main(["shrink", f"{run.path}/plan.json"])
    assert started == ["mine", "foreign"]


@pytest.mark.parametrize("sampled", "123")
def test_a_masked_command_is_given_again_and_keeps_its_choice(started, tmp_path, capsys, sampled) -> None:
    server = SERVER.replace("}", f"->{sampled}}}")
    run = store_run(tmp_path, server)
    main(["shrink", str(run.path)])
    assert "Give --server again" in capsys.readouterr().err
    main(["shrink", str(run.path), "--server", SERVER])
    assert started == [server]


@pytest.mark.parametrize("system", ["custom", "leader-follower"])
@pytest.mark.parametrize("options", [{"client": "ask"}, {"client": "ask", "server": "serve"}])
def test_a_simulation_takes_no_commands(system, options) -> None:
    with pytest.raises(PlanError):
        prepare_test({"system": system, "on": "sim", "options": options})


def test_commands_are_trusted_only_in_the_directory_where_they_ran(started, tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(store_run(tmp_path, "mine").path)
    main(["shrink", "."])
    assert started == []
    assert "never run in this directory" in capsys.readouterr().err


def test_known_commands_with_other_faults_are_not_trusted(started, tmp_path, capsys) -> None:
    run = store_run(tmp_path, "mine")
    run.write("plan.json", run.read_optional("plan.json").replace(b'"nemesis": []', b'"nemesis": ["kill"]'))
    main(["shrink", str(run.path)])
    assert started == []
    assert "never run in this directory" in capsys.readouterr().err


def test_replay_starts_neither_foreign_nor_masked_commands(started, tmp_path, capsys) -> None:
    run = store_run(tmp_path, "mine --password hunter2")
    run.write("plan.json", run.file("plan.json").read_bytes().replace(b"mine", b"foreign"))
    assert main(["replay", str(run.path)]) == 254
    assert f"`splitbrain replay {run.path}/plan.json`" in capsys.readouterr().err
    assert main(["replay", f"{run.path}/plan.json"]) == 254
    assert "Give --server again" in capsys.readouterr().err
