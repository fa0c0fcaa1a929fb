"""`splitbrain runs summary`: one summary over the runs of several CI jobs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from splitbrain.archive.known_findings import KNOWN, read_known_findings
from splitbrain.archive.merging import merge_nightly
from splitbrain.archive.store import Run
from splitbrain.harness.campaigns.nightly import summary
from splitbrain.interfaces.arguments import Parser, add_known


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain runs summary",
        description="Copy the runs of several jobs into one store as one nightly run, and write its summary.",
        epilog="example:\n  splitbrain runs summary jobs/* --fail-on new\n",
    )
    parser.add_argument("sources", type=Path, nargs="+", metavar="STORE", help="the store that each job wrote")
    add_known(parser, default=Path(KNOWN))
    parser.add_argument(
        "--expect-jobs",
        type=int,
        default=0,
        metavar="N",
        help="how many jobs there are (default: as in the previous nightly run)",
    )
    parser.add_argument("--pipeline", default="", metavar="ID", help="CI pipeline ID, shared by all its attempts")
    summary.add_options(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Merge and summarize; return the exit code of `splitbrain nightly`, or a shard's if that is more urgent."""
    args = build_parser().parse_args(argv)
    merged = merge_nightly(
        args.store,
        args.sources,
        pipeline=args.pipeline,
        expected_jobs=args.expect_jobs,
        known_findings=read_known_findings(args.known),
        only_new_fails=args.fail_on == "new",
    )
    made = [Run(args.store / record.run) for record in merged.records]
    return summary.finish_nightly(merged.nightly, made, merged.problems, args)
