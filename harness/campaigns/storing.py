"""Saves a worker's run in the client's store. A worker may be another machine, so its names are not trusted.

| the run | reaches the store |
|---|---|
| on real nodes, always retained, and executed on this machine | from the start, so that it outlives a killed harness |
| any other with a record of its own in the index | when its result arrives |
| of a campaign with a `summary_directory` | when the campaign gets its result, if it wants the run |
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.archive.record import Record
from splitbrain.archive.store import FORMAT_FILE, Run, create_run
from splitbrain.base import shutdown
from splitbrain.base.errors import StoreError, UsageError
from splitbrain.harness.analysis.results import build_failed_result
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerResult
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.publishing import records
from splitbrain.harness.publishing.counterexamples import build_counterexample_without_history
from splitbrain.harness.publishing.saving import write_result
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import FAILED

RUN_ID: Final = re.compile(r"\d{8}T\d{6}-[0-9a-f]{6}", re.ASCII)
PATH_PART: Final = re.compile(r"(?!\.)[^/\\\x00-\x1f]{1,200}")
"""One part of a path. It is not hidden, so it is neither `..` nor one of our temporary files."""
DEPTH_MAX: Final = 8
WRITTEN_FIRST: Final = ("verdict.json", "log.jsonl", "counterexample.json", "history.jsonl.gz")
"""The files that matter most, in case the disk fills up."""
CLIENT_FILES: Final = (FORMAT_FILE, "plan.json", "record.jsonl")
"""Files that only the client writes."""


def store_run(store: Path, planned_run: PlannedRun[Any], result: WorkerResult[Any]) -> Run:
    """Return the run's directory in the store, with a verdict even if its worker hung or died.

    Raises:
        StoreError: It cannot be written.
    """
    plan = planned_run.find_plan(result)
    try:
        run = result.run or _unpack(store, plan, result)
    except StoreError as error:
        if result.outcome != "violation":
            raise
        shutdown.exit_code = 1  # a full disk must not hide it
        raise StoreError(f"Found a violation, but cannot store it: {repeat_command(plan)}. {error}") from error
    if not run.first_log_entry():  # the index takes the run's time from there
        run.log("run")
    if result.outcome in FAILED and records.read_counterexample(run) is None:
        failure = build_failed_result(plan, result.outcome, result.reason, repeat_command(plan))
        write_result(run, msgspec.structs.replace(failure, headline="The run did not reach a verdict."))
    return run


def index_run(run: Run, planned_run: PlannedRun[Any], nightly: str) -> tuple[Record | None, bool]:
    """Add a stored run to the index, based on its files. A failure is reported on standard error.

    Returns:
        Its record, or None if it has no readable verdict; and whether the index has it.
    """
    try:
        result = run.result()
    except UsageError as error:
        sys.stderr.write(f"The run was not added to the index. {error}\n")
        return None, False
    counterexample = records.read_counterexample(run) or build_counterexample_without_history(
        result
    )  # the disk may have been full
    record = records.make_record(run, planned_run.plan, result, counterexample, nightly=nightly)
    return record, records.add_to_index(run, [planned_run.complete_record(record)])


def _unpack(store: Path, plan: Plan, result: WorkerResult[Any]) -> Run:
    """Write the files that came with a result into a new run directory."""
    # The reports name the directory as the worker called it, so keep that name if it is one of ours and free.
    run_id = result.run_id if RUN_ID.fullmatch(result.run_id) else ""
    try:
        run = create_run(store, plan, run_id)
    except StoreError:
        run = create_run(store, plan)
    for name in sorted(result.files, key=_rank_file):
        parts = name.split("/")
        if len(parts) > DEPTH_MAX or not all(PATH_PART.fullmatch(part) for part in parts):
            sys.stderr.write(f"{run.path}: a file of the worker was left out because of its name: {name[:200]!r}.\n")
        elif parts[0].lower() not in CLIENT_FILES:
            try:
                run.write(name, result.files[name])
            except StoreError as error:
                # A violation is worth keeping even without some of its files.
                if result.outcome != "violation" or name == "verdict.json":
                    raise
                sys.stderr.write(f"A part of the run was not stored. {error}\n")
    return run


def _rank_file(name: str) -> int:
    if name in WRITTEN_FIRST:
        return WRITTEN_FIRST.index(name)
    return len(WRITTEN_FIRST)
