"""`splitbrain nightly`: many configurations in one go, and one summary that says what is new."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.archive import index
from splitbrain.harness.archive.marks import KNOWN, find_marks, read_marks
from splitbrain.harness.archive.record import Record, name_faults, name_night
from splitbrain.harness.base import clock
from splitbrain.harness.campaigns import night_summary, nightly
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.runs import records
from splitbrain.harness.runs.progress import progress


def build_parser() -> Parser:
    """The parser of `splitbrain nightly`; what it does not know is for every plan, as in `splitbrain run`."""
    parser = Parser(
        prog="splitbrain nightly",
        usage="splitbrain nightly FILE [OPTIONS] [options of splitbrain run]",
        description="Run many configurations, and write one summary as a page, as Markdown and as JUnit.",
        epilog="example:\n  splitbrain nightly examples/nightly.toml --jobs 4 --fail-on new\n",
    )
    parser.add_argument("file", type=Path, help="the night's description, or a plan (TOML)")
    parser.add_argument("--jobs", "-j", type=arguments.jobs, help="runs at once (default: the cores; 1 on docker)")
    parser.add_argument("--known", type=Path, metavar="FILE", help=f"marks (default: {KNOWN} beside FILE, else here)")
    night_summary.add_options(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Run the night; returns 1 for findings that count, 2 if something proved nothing, else 0."""
    given, rest = build_parser().parse_known_args(argv)
    given.known = given.known or find_marks(given.file)
    read_marks(given.known)  # refuse a broken file now, not after hours of runs
    began = clock.utc_now()
    plans = nightly.plans_of(nightly.read_night(given.file), rest, nightly.first_seed(began.date()))
    combinations = {(records.configuration_of(plan).key, name_faults(plan.nemesis)) for plan in plans}
    night = name_night(began, combinations, index.read(given.store))
    all_simulated = all(environment_traits(plan.on).is_simulated for plan in plans)
    jobs = given.jobs or (os.cpu_count() or 1 if all_simulated else 1)
    made: list[Record] = []
    with progress(f"{len(plans)} runs") as show:
        for number, record in enumerate(nightly.run_night(plans, given.store, night, jobs), 1):
            made += [record] if record else []
            show(f"{number} of {len(plans)} runs are done")
    code = night_summary.finish_night(night, made, given)
    return code or (2 if len(made) < len(plans) else 0)  # a run that the index lacks is in no summary
