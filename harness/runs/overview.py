"""Writes `store/index.html` from the index of a store."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from splitbrain.harness.archive import index, pruning
from splitbrain.harness.archive.marks import KNOWN, KnownFinding, add_mark, read_marks
from splitbrain.harness.archive.pruning import Retention
from splitbrain.harness.archive.store import Run
from splitbrain.harness.archive.triage import Triage, triage
from splitbrain.harness.base.errors import SplitbrainError, UsageError, nearest

PAGE: Final = "index.html"
NIGHTS: Final = "nights"
SMALL: Final = 200_000
"""Bytes of an index that takes a few hundredths of a second to show."""


def triage_store(store: Path, known: Path | None = None) -> Triage:
    """Triage the runs of a store.

    Args:
        known: The file with marks; `known.toml` in the current folder if there is none.

    Raises:
        UsageError, StoreError: The marks or the index cannot be read.
    """
    return triage(index.read(store), read_marks(known or Path(KNOWN)))


def write_overview(store: Path, known: Path | None = None) -> Triage:
    """Write the page of all runs; returns what it shows.

    Raises:
        UsageError, StoreError: As `triage_store`, or the page cannot be written.
    """
    from splitbrain.reports.html.index_page import render_index

    triaged = triage_store(store, known)
    Run(store).write(PAGE, render_index(triaged, store=str(store), summary=find_summary(store)))
    return triaged


def find_summary(store: Path) -> str:
    """The page of the last `splitbrain nightly`, relative to the store; "" without one."""
    page = f"{NIGHTS}/latest.html"
    return page if (store / page).is_file() else ""


def refresh(store: Path, *, after_batch: bool = False) -> None:
    """Write the page after a batch; after a single run, only if the store is so small that this takes no time."""
    try:
        index_file = store / index.INDEX
        if index_file.exists() and (after_batch or index_file.stat().st_size <= SMALL):
            write_overview(store)
    except (OSError, SplitbrainError) as error:
        sys.stderr.write(f"The page of all runs was not written. {error}\n")


def prune(store: Path, limit: Retention, known: Path, made: Iterable[Run]) -> None:
    """Remove the oldest runs beyond a limit, and name each on standard error. If that fails, the run still counts.

    Args:
        store: The folder of run directories.
        limit: The age, number or size of the runs to keep.
        known: The file with marks, whose evidence stays.
        made: Runs that stay in any case.
    """
    spared = {f"{run.path.parent.name}/{run.run_id}" for run in made}
    try:
        for sentence in pruning.prune(store, limit, read_marks(known), spared):
            sys.stderr.write(f"{sentence}\n")
    except SplitbrainError as error:
        sys.stderr.write(f"Not all runs beyond the limit were removed. {error}\n")


def mark_known(store: Path, known: Path, finding: str, reason: str, link: str = "") -> KnownFinding:
    """Write a mark into the file of known findings.

    Args:
        store: The folder of run directories.
        known: The file.
        finding: The eight digits that name it.
        reason: Why it is known.
        link: Where to read more.

    Raises:
        UsageError: There is no such finding, or it is marked already.
    """
    findings = {one.id: one for one in triage_store(store, known).findings if one.anomaly}
    if finding not in findings:
        raise UsageError(f"There is no finding {finding!r} in {store}.{nearest(finding, findings)}")
    if not reason.strip():
        raise UsageError("A mark needs a reason.")
    one = findings[finding]
    mark = KnownFinding(
        configuration=one.configuration.key, fault=one.fault, anomaly=one.anomaly, reason=reason, link=link
    )
    add_mark(known, mark)
    return mark
