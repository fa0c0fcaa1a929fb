"""`splitbrain demo bugs`: check that every planted bug is found and that the correct store is not flagged."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Sequence
from typing import Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.campaigns import planted_bugs
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.options import WHOLE, add_campaign_options
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.tally import pick_most_urgent
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain demo bugs",
        description="Check that every planted bug is found and that the correct store is not flagged.",
        epilog=_EXAMPLES,
    )
    add = parser.add_argument
    add("--system", default=Plan().system, help="a system with planted bugs (default: %(default)s)")
    add("--list", action="store_true", dest="listed", help="list the planted bugs and stop")
    add("--only", type=arguments.names, default=(), metavar="NAMES", help="comma-separated bugs to search for")
    add("--searches", type=arguments.count, default=30, help="number of searches for each bug (default: 30)")
    add("--limit", type=arguments.count, default=60, help="largest number of runs in one search (default: 60)")
    add("--correct", type=int, default=2000, help="number of runs of the correct store (default: 2000)")
    add("--seed", type=int, default=1, help="the first seed (default: 1)")
    add_campaign_options(parser)
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Search; returns 0 if every bug was found and the correct store showed none, else 1, 2 or 255."""
    args = build_parser().parse_args(argv)
    if args.limit > planted_bugs.SEEDS_APART:
        raise UsageError(f"--limit can be at most {planted_bugs.SEEDS_APART}, not {args.limit}.")
    bugs = planted_bugs.load(args.system)
    names = bugs.choose(args.only)
    if args.listed:
        for name in names:
            sys.stdout.write(f"{name}\n    {bugs.bugs[name].safeguard}\n    {bugs.bugs[name].made_by}\n")
        return 0
    from splitbrain.reports.terminal.bugs import BugRow, format_bug, format_correct_store

    out = sys.stderr if args.json else sys.stdout
    width = max(60, min(120, shutil.get_terminal_size((100, 24)).columns))

    def print_bug(row: BugRow) -> None:
        out.writelines(f"{line}\n" for line in format_bug(row, width))
        out.flush()

    options = planted_bugs.SearchOptions(searches=args.searches, limit=args.limit, correct=args.correct, seed=args.seed)
    campaign = planted_bugs.BugsCampaign(bugs, names, options, print_bug, args.shard or WHOLE)
    with open_workers(args.jobs, args.executor, [Plan()]) as workers:
        result = run_campaign(campaign, workers, args.store or default_store())
    assert result.folder is not None
    report = campaign.report
    out.writelines(f"{line}\n" for line in format_correct_store(report, width))
    if args.json:
        arguments.print_json(report)
    else:
        sys.stdout.write(f"{result.folder.path / 'bugs.json'}\n")
    return result.finish(pick_most_urgent(result.exit_code, report.exit_code))


_EXAMPLES: Final = """examples:
  splitbrain demo bugs --list
  splitbrain demo bugs --only no-fencing,token-ignored --searches 3 --correct 0
  splitbrain demo bugs --json > bugs.json
"""
