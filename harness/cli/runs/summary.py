"""`splitbrain runs summary`: one summary over the runs of several CI jobs."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.archive.marks import KNOWN
from splitbrain.harness.archive.merging import merge_night, read_source
from splitbrain.harness.archive.store import Run
from splitbrain.harness.campaigns import night_summary
from splitbrain.harness.campaigns.shards import describe_gaps, read_receipts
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
    """Merge and summarize; the exit code is that of `splitbrain nightly`."""
    given = build_parser().parse_args(argv)
    records = merge_night(given.store, given.sources)
    code = night_summary.finish_night(records[0].night, [Run(given.store / record.run) for record in records], given)
    gaps = list(describe_gaps(given.sources))
    for source in given.sources:
        is_empty_shard = any(receipt.is_complete and not receipt.runs for receipt in read_receipts(source))
        if not read_source(source, given.store) and not is_empty_shard:
            gaps.append(f"There is no judged run in {source}, so its job proved nothing.")
    sys.stderr.writelines(f"{gap}\n" for gap in gaps)
    return code or (2 if gaps else 0)
