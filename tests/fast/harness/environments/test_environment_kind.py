"""Environments are plugins: code asks for their properties, not for their names."""

from contextlib import nullcontext
from pkgutil import resolve_name

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, UsageError
from splitbrain.harness.cli import cleanup, matrix
from splitbrain.harness.environments.docker import leftovers
from splitbrain.interfaces.environment_kind import (
    CleanupRequest,
    EnvironmentKind,
    all_environments,
    environment_traits,
    find_environment,
)
from splitbrain.interfaces.system import System


@pytest.mark.parametrize("name", registry.names("environments"))
def test_everything_that_a_kind_names_exists(name: str) -> None:
    kind = find_environment(name)
    environment = kind(7, None)
    assert environment.name == name
    assert kind.options == environment.options
    assert (kind.why_unsuitable(System()) == "") == kind.attaches
    assert not kind.examine or callable(resolve_name(kind.examine))
    assert not kind.clean or callable(resolve_name(kind.clean))


def test_the_simulation_comes_first_and_gets_the_seed() -> None:
    assert next(iter(all_environments().values()))(7, None).seed == 7


@pytest.mark.parametrize("name", [None, "cloud", ["sim"]])
def test_a_stored_run_may_name_an_environment_that_is_not_installed(name: object) -> None:
    assert not environment_traits(name).is_simulated


def test_an_entry_point_of_another_type_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "load", lambda group, name: print)
    with pytest.raises(PlanError, match="not an EnvironmentKind"):
        find_environment("cloud")


def clean_cloud(request: CleanupRequest) -> list[str]:
    return [f"removed the machine of {request.run_id}"]


def test_cleanup_and_matrix_accept_a_plugin(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    kinds = all_environments() | {"cloud": EnvironmentKind("", "builtins:object", clean=f"{__name__}:clean_cloud")}
    monkeypatch.setattr(registry, "names", lambda group: list(kinds))
    monkeypatch.setattr(registry, "load", lambda group, name: kinds[name])
    assert cleanup.main(["--on", "cloud", "--run", "run-7"]) == 0
    assert capsys.readouterr().out == "removed the machine of run-7\n1 removed.\n"
    assert matrix.build_parser().parse_args(["etcd", "--on", "cloud"]).on == "cloud"


@pytest.mark.parametrize("broken", [print, EnvironmentKind("", "absent:Cloud", clean="absent:clean", is_remote=True)])
def test_a_broken_plugin_does_not_affect_other_environments(broken: object, monkeypatch: pytest.MonkeyPatch) -> None:
    kinds = {**all_environments(), "cloud": broken}
    monkeypatch.setattr(registry, "names", lambda group: list(kinds))
    monkeypatch.setattr(registry, "load", lambda group, name: kinds[name])
    assert cleanup.build_parser().parse_args(["--on", "local"]).on == "local"
    assert matrix.build_parser().parse_args(["etcd", "--on", "docker"]).on == "docker"


@pytest.mark.parametrize(
    ("words", "message"),
    [(["--on", "ssh"], "does not take --run"), (["--on", "local", "--machines", "n1"], "cleans no other machines")],
)
def test_cleanup_rejects_options_that_it_would_ignore(words: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        cleanup.main([*words, "--run", "run-7"])


def test_cleanup_names_a_run_whose_harness_cannot_be_seen(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(leftovers, "connect", nullcontext)
    monkeypatch.setattr(
        leftovers, "_find_runs", lambda _client: {("run-7", "elsewhere/1/1"), ("run-8", "elsewhere/2/1")}
    )
    assert cleanup.main(["--on", "docker", "--run", "run-7"]) == 0
    skipped, summary = capsys.readouterr().out.splitlines()
    assert skipped.endswith("splitbrain cleanup --run run-7 --all")
    assert summary == "0 removed."
