"""Renders the HTML reports that `show --web` opens. A stored report may contain an untrusted script.

The report of a hunt or a store links to other reports. So the browser gets it in a new temporary directory, where a
link can lead only to a report that was rendered just now.
"""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.archive import index
from splitbrain.archive.known_findings import KNOWN, read_known_findings
from splitbrain.archive.store import Run, open_run
from splitbrain.archive.triage import triage
from splitbrain.base.errors import StoreError, UsageError
from splitbrain.base.output import warn
from splitbrain.harness.cli.stored_runs import read_hunt
from splitbrain.harness.publishing import counterexamples, overview, records
from splitbrain.verdicts.hunt import HuntReport

LINKED_RUNS_MAX: Final = 20
"""How many runs of a store get a report. Each takes about a second."""


def make_directory() -> Path:
    """Create a private temporary directory, which stays for the browser."""
    return Path(tempfile.mkdtemp(prefix="splitbrain-page-"))


def write_run(run: Run, target: Path) -> Path:
    """Render a run's report into `target`, or a temporary directory if that is read-only, and return its path.

    Raises:
        UsageError: The run is damaged.
    """
    _, page = counterexamples.render_run(run, counterexamples.read_result(run))
    return _write(target, run.report_path.name, page)


def write_hunt(hunt: HuntReport, target: Path) -> Path:
    """Like `write_run`, for a hunt from `read_hunt` and the runs that it links to."""
    from splitbrain.reports.html.hunt_page import render_hunt

    page = Path(hunt.page)
    runs = {run for finding in hunt.findings for run in (finding.run, finding.reduced) if run}
    runs |= {problem.run for problem in hunt.problems if problem.run}
    for run in runs:
        _write_linked(page.parent, str(Path(run).relative_to(page.parent)), target)
    counterexample_by_run = {
        run: counterexample for run in runs if (counterexample := records.read_counterexample(Run(Path(run))))
    }
    return _write(target, page.name, render_hunt(hunt, counterexample_by_run))


def write_store(store: Path, known: Path | None, target: Path) -> Path:
    """Like `write_run`, for a store. It links to LINKED_RUNS_MAX runs: the examples of findings, then the newest."""
    from splitbrain.reports.html.index_page import render_index

    stored = index.read(store)
    marks = read_known_findings(known or Path(KNOWN))
    examples = [finding.example for finding in triage(stored, marks).findings]
    runs = list(dict.fromkeys(record.run for record in [*examples, *reversed(stored)] if record.page))
    if len(runs) > LINKED_RUNS_MAX:
        warn(f"Only {LINKED_RUNS_MAX} runs are linked. If you trust the store, open {store / overview.PAGE} for all.")
    pages = {run: _write_linked(store, run, target) for run in runs[:LINKED_RUNS_MAX]}
    linked = [msgspec.structs.replace(record, page=pages.get(record.run, "")) for record in stored]
    return _write(target, overview.PAGE, render_index(triage(linked, marks), store=str(store), summary=""))


def _write_linked(source: Path, name: str, target: Path) -> str:
    """Render the run or hunt `source/name` into `target/name`. Returns the report's file name; "" if it is damaged."""
    try:
        directory = Run(source).file(name)
        hunt = read_hunt(directory)
        page = write_hunt(hunt, target / name) if hunt else write_run(open_run(directory), target / name)
    except UsageError as error:
        warn(f"A report is left out. {error}")
        return ""
    return page.name


def _write(target: Path, name: str, page: bytes) -> Path:
    try:
        return Run(target).write(name, page)
    except StoreError:
        return Run(make_directory()).write(name, page)
