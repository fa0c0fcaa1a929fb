"""The workflows and scripts for continuous integration, as far as they can be checked without running them."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support import ROOT
from tests.support.any_machine import pretend_docker_works

WORKFLOWS = sorted((ROOT / ".github" / "workflows").glob("*.yml"))
ACTIONS = sorted((ROOT / ".github" / "actions").glob("*/action.yml"))
TARGETS = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE))


def file_name(path: Path) -> str:
    return path.name


def read_jobs(path: Path) -> dict[str, dict[str, Any]]:
    """Return the jobs of a workflow by name."""
    return yaml.safe_load(path.read_text(encoding="utf-8"))["jobs"]


def read_steps(path: Path) -> list[dict[str, Any]]:
    if path in ACTIONS:
        return yaml.safe_load(path.read_text(encoding="utf-8"))["runs"]["steps"]
    steps = []
    for job in read_jobs(path).values():
        steps += job["steps"]
    return steps


def test_all_workflows_are_there() -> None:
    assert [path.name for path in WORKFLOWS] == ["ci.yml", "nightly.yml", "release.yml"]


@pytest.mark.parametrize("path", WORKFLOWS + ACTIONS, ids=file_name)
def test_every_action_is_pinned_to_a_commit(path: Path) -> None:
    """A tag can be moved to other code. The version in the comment after the commit is for readers."""
    uses = re.findall(r"uses: *(.*)", path.read_text(encoding="utf-8"))
    assert uses
    own_actions = {f"./{action.parent.relative_to(ROOT)}" for action in ACTIONS}
    for action in set(uses) - own_actions:
        assert re.fullmatch(r"[\w-]+/[\w/-]+@[0-9a-f]{40} # v\d+\.\d+\.\d+", action), f"{path.name}: {action}"


@pytest.mark.parametrize("path", WORKFLOWS, ids=file_name)
def test_a_workflow_has_read_permission_only(path: Path) -> None:
    text = path.read_text(encoding="utf-8")
    assert re.search(r"^permissions:\n  contents: read\n\n", text, re.MULTILINE)
    assert text.count("permissions:") == 1
    assert "secrets." not in text
    assert "pull_request_target" not in text
    assert text.count("persist-credentials: false") == text.count("actions/checkout@")


@pytest.mark.parametrize("path", WORKFLOWS, ids=file_name)
def test_every_job_has_a_deadline_and_a_fixed_machine(path: Path) -> None:
    assert read_jobs(path)
    for name, job in read_jobs(path).items():
        assert isinstance(job.get("timeout-minutes"), int), f"{path.name}: {name} has no deadline"
        runners = [job["runs-on"]]
        if runners == ["${{ matrix.runner }}"]:
            runners = job["strategy"]["matrix"]["runner"]
        for runner in runners:
            assert re.match(r"(ubuntu|macos)-\d\d", runner), f"{path.name}: {name} runs anywhere"


@pytest.mark.parametrize("path", WORKFLOWS, ids=file_name)
def test_every_step_has_one_action_and_only_known_keys(path: Path) -> None:
    """Otherwise a misspelt key would only show up when the workflow runs."""
    for step in read_steps(path):
        assert len({"uses", "run"} & step.keys()) == 1, f"{path.name}: {step}"
        assert step.keys() <= {"name", "id", "if", "uses", "with", "run", "env"}, f"{path.name}: {step}"


@pytest.mark.parametrize("path", WORKFLOWS + ACTIONS, ids=file_name)
def test_no_expression_is_interpolated_into_a_script(path: Path) -> None:
    """Titles and branch names are untrusted, so they must reach a step through environment variables."""
    scripts = [step["run"] for step in read_steps(path) if "run" in step]
    assert scripts
    assert not [script for script in scripts if "${{" in script]


@pytest.mark.parametrize("path", WORKFLOWS, ids=file_name)
def test_the_targets_and_scripts_that_a_workflow_runs_exist(path: Path) -> None:
    text = path.read_text(encoding="utf-8")
    assert set(re.findall(r"run: make ([\w-]+)", text)) <= TARGETS
    assert all((ROOT / script).is_file() for script in re.findall(r"(?<![\w/])\.ci/[\w-]+", text))


NIGHTLY = read_jobs(ROOT / ".github" / "workflows" / "nightly.yml")["run"]
MATRIX = NIGHTLY["strategy"]["matrix"]


def test_the_nightly_run_has_cases_on_both_environments() -> None:
    assert len(MATRIX["case"]) >= 5
    assert MATRIX["environment"] == ["sim", "docker"]


@pytest.mark.parametrize("case", MATRIX["case"], ids=lambda case: case["name"])
@pytest.mark.parametrize("replication", MATRIX["replication"])
@pytest.mark.parametrize("environment", MATRIX["environment"])
def test_a_nightly_case_is_a_plan(
    environment: str,
    replication: str,
    case: dict[str, Any],
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from splitbrain.harness.cli import main

    pretend_docker_works(monkeypatch)
    assert (
        main(["run", "--dry-run", "--on", environment, "--replication", replication, *shlex.split(case["flags"])]) == 0
    )
    assert f'"replication": "{replication}"' in capsys.readouterr().out
    assert set(case["accept"][replication].split()) <= {"0", "1"}, "a job may accept only valid or violation"


def test_the_nightly_summary_waits_for_every_job_and_each_names_its_exit_codes() -> None:
    """test_ci_kit.py runs the actions' scripts."""
    others = read_jobs(ROOT / ".github" / "workflows" / "nightly.yml")
    del others["products"], others["torture"]  # these run tests, and leave no runs to summarize
    del others["bugs"], others["mutants"]  # they print their own tables
    assert others.pop("summary")["needs"] == list(others)
    for job in others.values():
        [step] = [step for step in job["steps"] if step.get("uses") == "./.github/actions/run"]
        assert step["with"]["accept"]


def test_every_product_is_tested_in_a_nightly_run() -> None:
    job = read_jobs(ROOT / ".github" / "workflows" / "nightly.yml")["products"]
    assert "SPLITBRAIN_PRODUCTS=all bash .ci/run --all" in job["steps"][-2]["run"]
    assert "make torture ARGS=tests/system" in job["steps"][-1]["run"]
