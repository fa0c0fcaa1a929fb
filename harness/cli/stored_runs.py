"""Finds the run that `show`, `shrink` and `replay` are asked for. A hunt stands for its first finding."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from splitbrain.harness.archive.store import Run, find_runs, latest_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.verdicts.hunt import HuntReport

REPORT: Final = "hunt.json"


def find_latest(store: Path) -> Path:
    """The directory of the run or the finished hunt that began last.

    Raises:
        UsageError: The store has neither.
    """
    hunts = sorted(report.parent for report in store.glob(f"hunt/*/{REPORT}") if not report.parent.is_symlink())
    if not hunts:
        return latest_run(store)
    if not find_runs(store):
        return hunts[-1]
    run = latest_run(store)
    # A directory's name is the time at which it began, a hyphen, and random letters. The times sort as text.
    run_began = run.resolve().name.partition("-")[0]
    hunt_began = hunts[-1].name.partition("-")[0]
    return hunts[-1] if hunt_began > run_began else run


def read_hunt(path: Path) -> HuntReport | None:
    """The report in a hunt's directory, with the present path of its page; None for any other path.

    Raises:
        UsageError: It is broken.
    """
    if not (path / REPORT).is_file():
        return None
    folder = Run(path)
    try:
        report = msgspec.json.decode(folder.read_optional(REPORT), type=HuntReport)
    except msgspec.MsgspecError as error:
        raise UsageError(f"{path / REPORT}: is broken: {error}.") from error
    return msgspec.structs.replace(report, page=str(folder.file("hunt.html")))


def find_run(path: Path) -> Path:
    """For a hunt's directory, the run of its first finding, reduced if it was. Any other path is returned as it is.

    Raises:
        UsageError: The hunt found nothing, or its report is broken.
    """
    report = read_hunt(path)
    if report is None:
        return path
    if not report.findings:
        raise UsageError(f"The hunt {path} has no finding. `splitbrain show {path}` says what it tried.")
    # The store may have been moved, or the hunt started in another folder.
    stored = Path(report.findings[0].reduced or report.findings[0].run)
    return Run(path).file(f"runs/{stored.parent.name}/{stored.name}")
