"""Finds the run that `show`, `shrink` and `replay` operate on. For a hunt, that is its first finding."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.archive import trust
from splitbrain.archive.store import Run, find_directories, find_runs, latest_run, open_run, resolve_latest
from splitbrain.base.errors import UsageError
from splitbrain.verdicts.hunt import HuntReport

REPORT: Final = "hunt.json"


def parse_run_path(text: str) -> Path:
    """Parse an argument that may name a stored run, or a file in one."""
    return resolve_latest(Path(text))


def find_latest(store: Path) -> Path:
    """The directory of the run or the finished hunt that began last.

    Raises:
        UsageError: The store has neither.
    """
    hunts = find_directories(store, f"hunt/*/{REPORT}")
    if not hunts:
        return latest_run(store)
    if not find_runs(store):
        return hunts[-1]
    run = latest_run(store)
    # A directory's name is the time at which it began, a hyphen, and random letters. The times sort as text.
    run_began = run.resolve().name.partition("-")[0]
    hunt_began = hunts[-1].name.partition("-")[0]
    return hunts[-1] if hunt_began > run_began else run


def open_trusted(source: Path, named: Path | None, command: str) -> Run:
    """Open a run whose plan `command` will execute.

    Args:
        source: Its directory, or its plan.json.
        named: The path on the command line. By naming plan.json, the user says that they trust it.

    Raises:
        UsageError: The user has neither named nor run its plan, and so may not have read it.
    """
    if source == named and source.name == "plan.json" and source.is_file():
        return open_run(source.parent)
    run = open_run(source)
    if not trust.is_trusted(run.plan()):
        plan_file = shlex.quote(str(source / "plan.json"))
        raise UsageError(
            f"Rerunning {source} would start commands, servers or faults that you have never run in this directory."
            f" Read its plan. If you trust it, name the file: `splitbrain {command} {plan_file}`."
        )
    return run


def read_hunt(path: Path) -> HuntReport | None:
    """The report in a hunt's directory, with the current paths of its HTML report and runs; None for any other path.

    Raises:
        UsageError: It is broken.
    """
    if not (path / REPORT).is_file():
        return None
    directory = Run(path.resolve() if path.is_symlink() else path)  # the next hunt moves `latest`
    report = directory.decode(REPORT, HuntReport)

    def locate(run: str) -> str:
        """Stored paths are untrusted, and the store may have been moved."""
        return run and str(directory.file(f"runs/{Path(run).parent.name}/{Path(run).name}"))

    findings = []
    for finding in report.findings:
        run, reduced = locate(finding.run), locate(finding.reduced)
        plan = str(Run(Path(reduced or run)).plan_path)
        findings.append(msgspec.structs.replace(finding, run=run, reduced=reduced, plan=plan))
    problems = tuple(msgspec.structs.replace(problem, run=locate(problem.run)) for problem in report.problems)
    return msgspec.structs.replace(report, page=str(path / "hunt.html"), findings=tuple(findings), problems=problems)


def find_run(path: Path) -> Path:
    """For a hunt's directory, the run of its first finding, shrunk if available. Any other path is returned as it is.

    Raises:
        UsageError: The hunt found nothing, or its report is broken.
    """
    report = read_hunt(path)
    if report is None:
        return path
    if not report.findings:
        raise UsageError(f"The hunt {path} has no finding. `splitbrain show {path}` shows what it tried.")
    return Path(report.findings[0].reduced or report.findings[0].run)
