"""`splitbrain runs known`: mark a finding as known, so that it no longer fails a nightly run."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.archive.known_findings import KNOWN
from splitbrain.archive.store import default_store
from splitbrain.base.words import format_count
from splitbrain.harness.publishing import overview
from splitbrain.interfaces.arguments import Parser, add_known, add_store
from splitbrain.reports.nightly import describe_configuration
from splitbrain.reports.text import sanitize


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain runs known",
        description="List the findings of a store, or mark one as known.",
        epilog="example:\n  splitbrain runs known 3f2a91c0 'Until 2.0.' --link https://example.org/17\n",
    )
    parser.add_argument("finding", nargs="?", help="its ID, as shown in the list and the HTML reports")
    parser.add_argument("reason", nargs="?", help="why it is known")
    parser.add_argument("--link", default="", help="URL of an issue or other details")
    add_store(parser)
    add_known(parser, default=Path(KNOWN))
    parser.warn_if_ignored("--link", reason="no finding is named", when=lambda args: args.finding is None)
    return parser


def main(argv: Sequence[str]) -> int:
    """List or mark; returns 0."""

    parser = build_parser()
    args = parser.parse_args(argv)
    store = args.store or default_store()
    if args.finding is None:
        triaged = overview.triage_store(store, args.known)
        if not triaged.findings:
            runs = sum(record.runs for record in triaged.records)
            sys.stderr.write(f"{store}: no findings in {format_count(runs, 'run')}.\n")
        for finding in triaged.findings:
            where = describe_configuration(finding.example)
            sys.stdout.write(f"{finding.id}  {finding.word:<10}  {sanitize(finding.headline)}: {where}\n")
        return 0
    if not args.reason:
        parser.error("give a reason after the finding's ID")
    entry = overview.mark_known(store, args.known, args.finding, args.reason, args.link)
    marked = sanitize(f"{entry.anomaly} of {entry.configuration}, {entry.fault}")
    sys.stdout.write(f"{args.known}: {marked}, is known.\n")
    return 0
