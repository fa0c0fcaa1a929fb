"""The GitHub actions and the GitLab template: their scripts run outside this repository, and linters accept them."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support import ROOT, documents

ACTIONS = ROOT / ".github" / "actions"
TEMPLATE = ROOT / ".gitlab" / "splitbrain.yml"
PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
GITHUB_EXAMPLE, GITLAB_EXAMPLE = (
    body
    for _, language, body in documents.blocks(documents.text(Path("docs/how-to/nightly-runs.md")))
    if language == "yaml"
)
SMALL = "run --nodes 3 --time-limit 1 --quiet-period 0.5 --seed 1"
GOOD = f"{SMALL} --nemesis 'none'"
BROKEN = f"{SMALL} --time-limit 3 --nemesis power --target all --bug ack-before-fsync"


def bash(script: str, directory: Path, variables: dict[str, str]) -> subprocess.CompletedProcess[str]:
    words = ["bash", "-eo", "pipefail", "-c", script]
    environment = {**os.environ, "PATH": PATH, **variables}
    return subprocess.run(words, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)


def copy(source: Path, target: Path) -> None:
    if source.exists():
        shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)


def move_to_tomorrow(directory: Path) -> None:
    for path in directory.rglob("record.jsonl"):
        record = json.loads(path.read_text())
        record["at"] = (datetime.fromisoformat(record["at"]) + timedelta(days=1)).isoformat()
        path.write_text(json.dumps(record))


class FakeCI:
    """Runs each job in an empty directory. Only artefacts and the cache pass from job to job."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.artefacts = root / "artefacts"
        self.cache = root / "cache"
        self.saved: list[Path] = []
        self.pipeline = 1

    def begin_pipeline(self) -> None:
        shutil.rmtree(self.artefacts, ignore_errors=True)
        self.pipeline += 1

    def github(self, name: str, inputs: dict[str, str]) -> int:
        action = yaml.safe_load((ACTIONS / name / "action.yml").read_text())
        self.directory = Path(tempfile.mkdtemp(dir=self.root))
        self.log = ""
        context = {f"inputs.{key}": inputs.get(key, spec.get("default")) for key, spec in action["inputs"].items()}
        context |= {"github.workflow": "nightly", "github.run_id": str(self.pipeline)}
        context["github.run_attempt"] = self.directory.name
        runner = {"GITHUB_ACTION_PATH": str(ACTIONS / name), "GITHUB_STEP_SUMMARY": "summary", "GITHUB_OUTPUT": "out"}
        for step in action["runs"]["steps"]:
            settings = {
                key: re.sub(r"\$\{\{ (\S+) }}", lambda match: context[match[1]], str(value))
                for key, value in (step.get("with") or step.get("env", {})).items()
            }
            if "uses" in step:
                outputs = self.imitate(step["uses"].partition("@")[0], settings)
            else:
                (self.directory / "out").write_text("")
                done = bash(step["run"], self.directory, runner | settings)
                self.log += done.stdout + done.stderr
                if done.returncode:
                    return done.returncode
                outputs = dict(line.split("=", 1) for line in (self.directory / "out").read_text().splitlines())
            context.update({f"steps.{step.get('id')}.outputs.{key}": value for key, value in outputs.items()})
        return 0

    def imitate(self, action: str, settings: dict[str, str]) -> dict[str, str]:
        path = (
            self.directory / settings["path"].partition("*")[0]
        )  # an artefact's root is the path before its first wildcard
        match action:
            case "actions/upload-artifact":
                for match in self.directory.glob(settings["path"]):
                    copy(match, self.artefacts / settings["name"] / match.relative_to(path))
                return {"artifact-url": f"https://ci.example/{settings['name']}"}
            case "actions/download-artifact":
                for artefact in self.artefacts.glob(settings["pattern"]):
                    copy(artefact, path / artefact.name)
            case "actions/cache/save":
                copy(path, self.cache / settings["key"])
                self.saved.append(self.cache / settings["key"])
            case "actions/cache/restore":
                for saved in self.saved[-1:]:  # the newest whose key begins with the restore key
                    assert saved.name.startswith(settings["restore-keys"])
                    copy(saved, path)
            case _:
                pytest.fail(f"{action} has no imitation")
        return {}

    def gitlab(self, name: str, **variables: str) -> int:
        template = yaml.safe_load(TEMPLATE.read_text())
        job = template[template[name]["extends"]] | template[name]
        self.directory = Path(tempfile.mkdtemp(dir=self.root))
        if job.get("stage") == ".post":
            copy(self.cache, self.directory)
            copy(self.artefacts, self.directory)
        runner = {"CI_JOB_ID": self.directory.name, "CI_JOB_URL": "https://ci.example/7"}
        runner["CI_PIPELINE_ID"] = str(self.pipeline)
        done = bash(
            "\n".join(job["before_script"] + job["script"]), self.directory, runner | job["variables"] | variables
        )
        self.log = done.stdout + done.stderr
        for kept, target in ((job["artifacts"], self.artefacts), (job.get("cache", {}), self.cache)):
            for path in kept.get("paths", ()) if kept.get("when") == "always" or not done.returncode else ():
                copy(self.directory / path, target / path)
        self.reports = {kind: self.directory / path for kind, path in job["artifacts"].get("reports", {}).items()}
        return done.returncode


@pytest.mark.extended
def test_github_gets_one_summary_over_all_jobs_and_remembers_the_nightly_before(tmp_path: Path) -> None:
    ci = FakeCI(tmp_path)
    for name, arguments in (("a good one", GOOD), ("broken", BROKEN)):
        assert ci.github("run", {"name": name, "arguments": arguments}) == 0, ci.log
    assert ci.github("summary", {"fail-on": "new", "store-url": "https://pages.example/"}) == 1, ci.log
    summary = (ci.directory / "summary").read_text()
    assert summary.startswith("## FAILED: 2 configurations: 1 new failure") and "2 runs of " in summary
    assert "\n::error title=splitbrain (new)::" in ci.log and "(https://ci.example/splitbrain-store)" in summary
    pages = set(re.findall(r"\(https://pages\.example/(.*?)\)", summary))
    assert len(pages) == 3 and all((ci.artefacts / "splitbrain-store" / page).is_file() for page in pages)

    ci.begin_pipeline()
    assert ci.github("summary", {}) == 254 and not (ci.directory / "summary").exists(), "no job left a run"
    assert ci.github("run", {"name": "broken", "arguments": BROKEN}) == 0
    assert ci.github("summary", {"fail-on": "new"}) == 1, "a repeated nightly run stays red"
    assert "1 configuration of the previous nightly run did not run" in (ci.directory / "summary").read_text()

    ci.begin_pipeline()
    assert ci.github("run", {"name": "broken", "arguments": BROKEN}) == 0
    move_to_tomorrow(ci.artefacts)
    assert ci.github("summary", {"fail-on": "new"}) == 2, ci.log
    assert "::error title=splitbrain (missing)::job splitbrain-jobs/splitbrain-job-a good one is missing" in ci.log
    assert ci.github("summary", {"fail-on": "new", "jobs": "1"}) == 0, ci.log
    assert "::warning title=splitbrain (open)::" in ci.log and "::error" not in ci.log


@pytest.mark.extended
def test_gitlab_gets_one_summary_over_all_jobs_and_remembers_the_nightly_before(tmp_path: Path) -> None:
    ci = FakeCI(tmp_path)
    for arguments in (GOOD, BROKEN):
        assert ci.gitlab(".splitbrain-run", SPLITBRAIN_ARGUMENTS=arguments) == 0, ci.log
    assert ci.gitlab(".splitbrain-summary", SPLITBRAIN_FAIL_ON="new") == 1, ci.log
    assert 'tests="2" failures="1"' in ci.reports["junit"].read_text()
    links = {entry["external_link"]["url"] for entry in json.loads(ci.reports["annotations"].read_text())["splitbrain"]}
    pages = [ci.artefacts / link.removeprefix("https://ci.example/7/artifacts/file/") for link in links]
    assert len(pages) == 3 and all(page.is_file() for page in pages)

    ci.begin_pipeline()
    assert ci.gitlab(".splitbrain-run", SPLITBRAIN_ARGUMENTS=BROKEN) == 0
    move_to_tomorrow(ci.artefacts)
    assert ci.gitlab(".splitbrain-summary", SPLITBRAIN_FAIL_ON="new") == 2 and "is missing" in ci.log
    assert ci.gitlab(".splitbrain-summary", SPLITBRAIN_FAIL_ON="new", SPLITBRAIN_JOBS="1") == 0, ci.log
    assert "PASSED" in ci.log and "1 open failure" in ci.log


@pytest.mark.parametrize(
    ("arguments", "accept", "code"),
    [
        ("0", "0", 0),
        ("1", "0", 1),
        ("1", "0 1", 0),
        ("255", "0 1 2", 1),
        ("2", "1", 1),
        ("1 ; exit 0 $(touch obeyed)", "0", 1),
        ("0 'unclosed", "0", 1),
    ],
)
def test_a_job_fails_unless_its_exit_code_is_accepted(
    arguments: str, accept: str, code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BASH_FUNC_splitbrain%%", '() { return "$1"; }')
    ci = FakeCI(tmp_path)
    assert ci.github("run", {"name": "job", "arguments": arguments, "accept": accept}) == code
    assert ci.gitlab(".splitbrain-run", SPLITBRAIN_ARGUMENTS=arguments, SPLITBRAIN_ACCEPT=accept) == code
    assert not list(tmp_path.rglob("obeyed"))


def test_the_schemas_accept_the_files_and_reject_a_misspelt_key(tmp_path: Path) -> None:
    (tmp_path / "used.yml").write_text(TEMPLATE.read_text() + GITLAB_EXAMPLE)
    # The schema allows anything in a hidden job, so the dots go.
    visible = re.sub(r"^\.", "", TEMPLATE.read_text(), flags=re.MULTILINE)
    (tmp_path / "visible.yml").write_text(visible)
    (tmp_path / "wrong.yml").write_text(visible.replace("expire_in", "expires_in"))

    def refused(schema: str, *files: Path) -> set[str]:
        words: list[Any] = [sys.executable, "-m", "check_jsonschema", "-o", "json", "--builtin-schema", schema, *files]
        report = json.loads(subprocess.run(words, capture_output=True, timeout=300).stdout)
        return {Path(error["filename"]).name for error in report["errors"] + report.get("parse_errors", [])}

    assert refused("vendor.gitlab-ci", TEMPLATE, *tmp_path.iterdir()) == {"wrong.yml"}
    assert refused("vendor.github-actions", *ACTIONS.glob("*/action.yml")) == set()


@pytest.mark.extended
@pytest.mark.actionlint
def test_actionlint_accepts_the_workflows_and_rejects_a_misspelt_input(tmp_path: Path) -> None:
    copy(ROOT / ".github", tmp_path / ".github")
    (tmp_path / ".git").mkdir()
    example = re.sub(r"OWNER/splitbrain(\S+)@main", r".\1", GITHUB_EXAMPLE)
    for text, code in ((example, 0), (example.replace("fail-on", "fails-on"), 1)):
        (tmp_path / ".github" / "workflows" / "example.yml").write_text(text)
        done = bash("actionlint -shellcheck= -pyflakes=", tmp_path, {})
        assert done.returncode == code, done.stdout + done.stderr
