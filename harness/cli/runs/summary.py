"""`splitbrain runs summary`: one summary over the runs of several CI jobs."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.archive.marks import KNOWN, read_marks
from splitbrain.harness.archive.merging import merge_night, read_source
from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.store import Run
from splitbrain.harness.campaigns import night_summary
from splitbrain.harness.campaigns.shards import Source, Trouble, judge_shards, read_receipts
from splitbrain.harness.campaigns.tally import most_urgent
from splitbrain.harness.interfaces.arguments import Parser


def build_parser() -> Parser:
    """The parser of `splitbrain runs summary`."""
    parser = Parser(
        prog="splitbrain runs summary",
        description="Copy the runs of several jobs into one store as one night, and write its summary.",
        epilog="example:\n  splitbrain runs summary jobs/* --fail-on new\n",
    )
    parser.add_argument("sources", type=Path, nargs="+", metavar="STORE", help="the store that each job wrote")
    parser.add_argument("--known", type=Path, default=KNOWN, metavar="FILE", help=f"marks (default: {KNOWN})")
    night_summary.add_options(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Merge and summarize; the exit code is that of `splitbrain nightly`, or of a shard if that is more urgent."""
    given = build_parser().parse_args(argv)
    records = merge_night(given.store, given.sources)
    troubles = _find_troubles(records, given)
    sentences = [trouble.sentence for trouble in troubles]
    made = [Run(given.store / record.run) for record in records]
    code = night_summary.finish_night(records[0].night, made, given, sentences)
    sys.stderr.writelines(f"{sentence}\n" for sentence in sentences)
    return most_urgent(code, *(trouble.exit_code for trouble in troubles))


def _find_troubles(records: Sequence[Record], given: argparse.Namespace) -> list[Trouble]:
    """The jobs and shards that are missing or failed. `records` are the runs that were merged."""
    marked = {mark.finding for mark in read_marks(given.known)}
    has_marked = any((*record.combination, found.anomaly) in marked for record in records for found in record.findings)
    sources = [Source(read_receipts(path), read_source(path, given.store)) for path in given.sources]
    tonight = {record.run for record in records}
    troubles = list(judge_shards(sources, tonight, excuses_findings=has_marked or given.fail_on == "new"))
    for path, source in zip(given.sources, sources, strict=True):
        is_empty_shard = any(receipt.is_complete and not receipt.runs for receipt in source.receipts)
        if not source.records and not is_empty_shard:
            troubles.append(Trouble(2, f"There is no judged run in {path}, so its job proved nothing."))
    return troubles
