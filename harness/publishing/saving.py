"""Saves a finished run in a store: verdict, certificates, reports, the compressed history, and a line in the index.

    directory = begin_run(test, store)
    kept = save_run(execute(test, directory), store)

With `begin_run`, the run is in the store from its start, even if the harness is killed. If the run executed in a
scratch directory, `save_run` moves it into the store.
"""

from __future__ import annotations

import shutil
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from splitbrain.archive.store import Run, create_run
from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.errors import StoreError
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.publishing import records
from splitbrain.harness.publishing.counterexamples import (
    build_counterexample_without_history,
    build_run_counterexample,
    render_run,
)
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.planning.test import Test
    from splitbrain.harness.runs.finished import FinishedRun
    from splitbrain.reports.counterexample import Counterexample


@dataclass(frozen=True)
class SavedRun:
    """A run in a store.

    Attributes:
        result: What `verdict.json` holds: the result without certificates.
        failure: If the run would pass but its reports could not be written, a sentence that says so; else "". Commands
            then exit with 255, because CI must not pass without its reports.
    """

    run: Run
    result: Result
    counterexample: Counterexample
    failure: str = ""


def begin_run(test: Test, store: Path) -> Path:
    """Create the directory of a run in a store, with the plan and the versions of what is tested.

    Raises:
        StoreError: The directory cannot be created.
    """
    from splitbrain.harness.publishing.html_reports import current_versions

    run = create_run(store, test.plan)
    run.log("run", repeat=repeat_command(test.plan), versions=current_versions(test.system))
    return run.path


def save_run(finished: FinishedRun, store: Path, *, index: bool = True) -> SavedRun:
    """Write the verdict, reports and record of a run. After a write error, warn and still return the verdict.

    Args:
        finished: A run in a directory from `begin_run`, or in a scratch directory that still exists.
        index: Whether to add the record to the store's index. A campaign does that itself, in one process.

    Returns:
        The run's directory in the store, with its result and counterexample.

    Raises:
        StoreError: A run cannot be moved from its scratch directory into the store.
    """
    run = finished.run
    is_in_store = run.path.resolve().is_relative_to(store.resolve()) and run.file("plan.json").is_file()
    if not is_in_store:
        run = _move_into_store(finished, store)
    run.log("phase", name="report")
    _write_verdict_first(run, finished.result)
    try:
        _write_for_shrinking(run, finished)
    except StoreError as error:
        sys.stderr.write(f"A part of the run was not stored. {error}\n")
    result, counterexample = write_result(run, finished.result)
    run.log("end")
    run.pack_history()
    record = records.make_record(run, finished.plan, result, counterexample)
    if index:
        records.add_to_index(run, [record])
    failure = ""
    if result.exit_code == 0 and not run.report_path.is_file():
        path = run.destination or run.path
        failure = f"The run is valid, but its reports are missing. To write them: splitbrain check {path}"
    return SavedRun(run=run, result=result, counterexample=counterexample, failure=failure)


def _write_verdict_first(run: Run, result: Result) -> None:
    """Write the verdict before anything else can fill the disk. If this fails, `write_result` reports it later."""
    verdict = without_certificates(result).to_json()
    try:
        run.write("verdict.json", verdict)
    except StoreError:
        run.pack_history()  # makes room, if the compressed copy fits
        with suppress(StoreError):
            run.write("verdict.json", verdict)


def _move_into_store(finished: FinishedRun, store: Path) -> Run:
    run = Run(begin_run(finished.test, store))
    try:
        for path in finished.run.path.iterdir():
            if path.name == "log.jsonl":  # `begin_run` has written the first line
                with run.file(path.name).open("ab") as log:
                    log.write(path.read_bytes())
            else:
                shutil.move(path, run.path / path.name)
    except OSError as error:
        raise StoreError(f"{run.path}: the run cannot be moved there: {error.strerror}.") from error
    return run


def _write_for_shrinking(run: Run, finished: FinishedRun) -> None:
    """Write the exact plan that `shrink` starts from, and the messages that the HTML report of a violation shows."""
    from splitbrain.harness.publishing.html_reports import store_messages

    is_violation = finished.result.outcome == "violation"
    if finished.exact is not None:
        if finished.test.environment.is_simulated:
            run.write("exact.json", finished.exact.to_json())
        elif is_violation:
            # A real run is not deterministic even with the same operations, so only its faults are listed.
            faults_only = msgspec.structs.replace(finished.exact, operations=None)
            run.write("exact.json", faults_only.to_json())
    if finished.recording is not None and is_violation and not finished.result.interrupted:
        store_messages(run, finished.recording)


# ── verdicts and reports of a run directory ──────────────────────────────────────────────────────────────────────────


def without_certificates(result: Result) -> Result:
    """Return the result as `verdict.json` holds it. A certificate can be very long, so each has its own file."""
    verdicts = tuple(msgspec.structs.replace(verdict, certificate={}) for verdict in result.verdicts)
    return msgspec.structs.replace(result, verdicts=verdicts)


def write_result(run: Run, result: Result, limit_s: float | None = None) -> tuple[Result, Counterexample]:
    """Write the verdict, certificates and reports of `result` to the directory of `run`.

    If they cannot be written, or the reports take longer than `limit_s`, standard error says so, and the run keeps its
    verdict.

    Returns:
        The result without certificates, and its counterexample. If time ran out, the counterexample has no example.
    """
    stored_result = without_certificates(result)
    try:
        counterexample = _write_files(run, result, stored_result, limit_s)
    except DeadlineExceeded:
        sys.stderr.write(f"No time was left to write the reports; splitbrain show {run.path} --format files does it.\n")
        counterexample = build_counterexample_without_history(stored_result)
    return stored_result, counterexample


def _write_files(run: Run, result: Result, stored_result: Result, limit_s: float | None) -> Counterexample:
    """Write the verdict, certificates and reports, and return the counterexample even after a write error."""
    try:
        verdict_json = stored_result.to_json()
        if run.read_optional("verdict.json") != verdict_json:
            run.write("verdict.json", verdict_json)
        for verdict in result.verdicts:
            if verdict.certificate:
                run.write(f"certificates/{verdict.checker}.json", msgspec.json.encode(verdict.certificate))
        with deadline_after(limit_s):
            return write_reports(run, stored_result)
    except StoreError as error:
        sys.stderr.write(f"Not all of the result was stored. {error}\n")
        with deadline_after(limit_s):
            return build_run_counterexample(run, stored_result)


def write_reports(run: Run, result: Result) -> Counterexample:
    """Write counterexample.json, report.html and junit.xml; returns the counterexample."""
    from splitbrain.reports.ci.junit import render_junit

    counterexample, page = render_run(run, result)
    run.write("counterexample.json", counterexample.to_json())
    report = (run.destination or run.path) / run.report_path.name
    run.write("junit.xml", render_junit(result, counterexample, str(report)))
    run.write(run.report_path.name, page)  # last: it is the largest, and shows that the others were written
    return counterexample
