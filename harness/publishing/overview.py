"""Maintains a store as a whole: writes its `index.html`, removes old runs, and marks findings as known."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from splitbrain.archive import index, pruning
from splitbrain.archive.known_findings import KNOWN, KnownFinding, add_known_finding, read_known_findings
from splitbrain.archive.pruning import Retention
from splitbrain.archive.store import Run, reject_planted_link
from splitbrain.archive.triage import Triage, triage
from splitbrain.base.errors import SplitbrainError, StoreError, UsageError, suggest_name

PAGE: Final = "index.html"
TITLE_END: Final = "· splitbrain</title>".encode()
NIGHTLIES: Final = "nights"
QUICK_INDEX_BYTES: Final = 200_000
"""The overview of an index up to this size is written in a few hundredths of a second."""


def triage_store(store: Path, known: Path | None = None) -> Triage:
    """Triage the runs of a store.

    Args:
        known: The file with marks; None for `known.toml` in the current directory.

    Raises:
        UsageError, StoreError: The marks or the index cannot be read.
    """
    return triage(index.read(store), read_known_findings(known or Path(KNOWN)))


def write_overview(store: Path, known: Path | None = None) -> Triage:
    """Write the HTML overview of all runs, and return the triage that it shows.

    Raises:
        UsageError, StoreError: As `triage_store`, or the HTML report cannot be written.
    """
    from splitbrain.reports.html.index_page import render_index

    existing = Run(store).read_optional(PAGE)
    if existing and TITLE_END not in existing:
        raise StoreError(f"{store / PAGE} was not written by splitbrain: move it, or choose another --store.")
    triaged = triage_store(store, known)
    Run(store).write(PAGE, render_index(triaged, store=str(store), summary=find_summary(store)))
    return triaged


def find_summary(store: Path) -> str:
    """Return the path of the last `splitbrain nightly` report, relative to the store; "" if there is none."""
    page = f"{NIGHTLIES}/latest.html"
    return page if (store / page).is_file() else ""


def refresh(store: Path, known: Path | None = None, *, after_batch: bool = False) -> None:
    """Write the overview after a batch. After a single run, only if the store is small. Errors become warnings."""
    try:
        index_file = store / index.INDEX
        if index_file.exists() and (after_batch or index_file.stat().st_size <= QUICK_INDEX_BYTES):
            write_overview(store, known)
    except (OSError, SplitbrainError) as error:
        sys.stderr.write(f"The HTML overview of all runs was not written. {error}\n")


def prune(store: Path, limit: Retention, known: Path, made: Iterable[Run]) -> None:
    """Remove the oldest runs beyond a limit, and name each on standard error. Errors become warnings.

    Args:
        known: The file with marks. The runs that are their evidence stay.
        made: Runs that stay in any case.
    """
    spared = {run.name_in_store for run in made}
    try:
        for sentence in pruning.prune(store, limit, read_known_findings(known), spared):
            sys.stderr.write(f"{sentence}\n")
    except SplitbrainError as error:
        sys.stderr.write(f"Not all runs beyond the limit were removed. {error}\n")


def mark_known(store: Path, known: Path, finding_id: str, reason: str, link: str = "") -> KnownFinding:
    """Add a finding of the store to the file `known`, and return its new mark.

    Args:
        finding_id: The eight digits that identify the finding.
        link: Where to read more.

    Raises:
        UsageError: There is no such finding, it is marked already, or the reason is empty.
    """
    findings = {finding.id: finding for finding in triage_store(store, known).findings if finding.anomaly}
    if finding_id not in findings:
        raise UsageError(f"There is no finding {finding_id!r} in {store}.{suggest_name(finding_id, findings)}")
    if not reason.strip():
        raise UsageError("A mark needs a reason.")
    finding = findings[finding_id]
    mark = KnownFinding(
        configuration=finding.configuration.key, fault=finding.fault, anomaly=finding.anomaly, reason=reason, link=link
    )
    reject_planted_link(known)
    add_known_finding(known, mark)
    return mark
