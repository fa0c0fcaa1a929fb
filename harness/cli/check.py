"""`splitbrain check`: check history files, or stored runs again."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from splitbrain.archive.store import LATEST, open_run, resolve_latest
from splitbrain.base import shutdown, system_files
from splitbrain.base.errors import BudgetError, HistoryError, SplitbrainError
from splitbrain.base.output import escape_line
from splitbrain.base.progress import reporting_to
from splitbrain.base.words import format_outcome_count
from splitbrain.formats.reader import list_histories
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.options import CheckOptions, parse_session_definition
from splitbrain.harness.analysis.results import build_unchecked_result
from splitbrain.harness.analysis.whole_history import check_file
from splitbrain.harness.campaigns.options import parse_executor
from splitbrain.harness.cli.check_result import (
    CheckResult,
    validate_report_path,
    with_counterexample,
    with_counterexample_of_excerpt,
    without_history,
)
from splitbrain.harness.cli.result_output import build_json, print_result
from splitbrain.harness.publishing.progress import show_progress
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.plan.flags import format_flag
from splitbrain.verdicts.hierarchy import is_isolation_level

if TYPE_CHECKING:
    from splitbrain.harness.analysis.by_key import Pool
    from splitbrain.interfaces.protocols import Progress
    from splitbrain.verdicts.result import Result


def build_parser() -> Parser:
    parser = Parser(prog="splitbrain check", description="Check history files or stored runs.", epilog=_EXAMPLES)
    parser.add_argument(
        "paths",
        type=Path,
        nargs="*",
        metavar="PATH",
        help="history files or run directories, each checked separately (docs/reference/histories.md)",
    )

    add = parser.add_argument_group("history semantics (override the file's header)").add_argument
    add("--model", choices=arguments.Choices(suites.list_models), metavar="MODEL", help="data model: %(choices)s")
    add(
        "--initial",
        help="state before the first operation, as JSON; unknown lets each key start with any value (default: empty)",
    )
    add(
        "--fail-cas",
        choices=("drop", "mismatch", "returned"),
        help="what a failed cas shows: nothing (drop), that the register had another value (mismatch), or which one"
        " (returned)",
    )
    add(
        "--nil-reads",
        choices=("null", "unknown"),
        help="what a read of null means: there was no value (null), or the value is unknown, as in Knossos (unknown)"
        " (default: null)",
    )
    add(
        "--names",
        type=arguments.names,
        default=(),
        metavar="OURS=THEIRS",
        help="map the file's field, operation and outcome names, comma-separated, as in"
        " key=k,start=t0,end=t1,get=0,type=code,ok=200; ignore=FIELD skips a field",
    )
    add(
        "--sessions",
        type=arguments.names,
        default=(),
        help="weaker definitions, comma-separated: convergent (writes have one order, but not necessarily that of"
        " real time), weak (each session may see its own order), per-key (default: real-time)",
    )

    add = parser.add_argument_group("how to check").add_argument
    add(
        "--check",
        type=arguments.nonempty_names,
        default=(),
        metavar="NAMES",
        help="guarantees or an isolation level to check, such as at-least-once or snapshot-isolation (default: the"
        " model's); see `splitbrain list checkers`",
    )
    add(
        "--check-timeout",
        dest="budget",
        metavar="TIME",
        type=arguments.seconds,
        help="time limit, including reading (default: 120 s, 1 s per MiB of a longer history, or that of the"
        " run's plan); the check takes at most twice as long",
    )
    add(
        "--memory",
        type=arguments.count,
        default=0,
        metavar="MIB",
        help="memory limit, per job; a longer history is checked in groups of keys (default: no limit)",
    )
    add(
        "--jobs",
        type=arguments.jobs,
        metavar="N",
        help="number of processes that check keys in parallel (default: 1, or all of Dask's)",
    )
    add(
        "--executor",
        type=parse_executor,
        metavar="URL",
        help="distribute the keys over a Dask cluster: dask://HOST:PORT or tls://HOST:PORT",
    )
    add(
        "--verify",
        choices=("quick", "all", "none"),
        default="quick",
        help="how many certificates to verify: as many as fit in about the time of the check plus one second (quick),"
        " as many as --check-timeout allows (all), or none (default: %(default)s)",
    )

    add = parser.add_argument_group("convert instead of checking").add_argument
    add("--convert-to", type=Path, metavar="FILE", help="write the history to FILE.jsonl, or to Jepsen's FILE.edn")

    parser.add_argument("--html", type=Path, metavar="PAGE", help="also write an HTML report")
    parser.add_argument(
        "--format",
        choices=("terminal", "details"),
        default="terminal",
        help="details adds the result of every checker (default: %(default)s)",
    )
    arguments.add_json(parser)
    parser.set_defaults(level="", checkers=None)  # `_apply_check` derives them from --check
    parser.warn_if_ignored("--format", reason="--json always has the details", when=lambda args: args.json)
    return parser


def main(argv: Sequence[str]) -> int:
    """Check each history, and return the exit code of the worst outcome."""
    parser = build_parser()
    # Options may stand between the paths. Python 3.11 then loses a "--".
    args = parser.parse_args(argv) if "--" in argv else parser.parse_intermixed_args(argv)
    if not args.paths:
        parser.error("specify a history file or a run directory")
    if len(args.paths) > 1 and (args.html or args.convert_to):
        flag = "--html" if args.html else "--convert-to"
        parser.error(f"{flag} writes one file, so it takes one history: run the command once for each")
    if args.convert_to is not None:
        return _convert(parser, args)
    _apply_check(parser, args)
    with _open_pool(args.jobs, args.executor) as pool:
        if len(args.paths) > 1:
            return _check_several(args, pool)
        checked = _check_path(args.paths[0], args, pool)
    _print_checked(checked, args)
    return checked.result.exit_code


def _check_several(args: argparse.Namespace, pool: Pool | None) -> int:
    """Print a report for each history, and then a summary. No other outcome hides a violation."""
    outcomes, codes = zip(*(_report_one_of_several(path, args, pool) for path in args.paths), strict=True)
    if not args.json:
        counts = ", ".join(format_outcome_count(count, outcome) for outcome, count in Counter(outcomes).items())
        sys.stdout.write(f"{len(outcomes)} histories: {counts}\n")
        for path, outcome in zip(args.paths, outcomes, strict=True):
            if outcome != "valid":
                sys.stdout.write(f" {outcome:<12} {escape_line(str(path))}\n")
    return 1 if 1 in codes else int(max(codes))


def _report_one_of_several(path: Path, args: argparse.Namespace, pool: Pool | None) -> tuple[str, int]:
    """Print the report of a history, or why there is none. Returns its outcome and its exit code."""
    if not args.json:
        sys.stdout.write(f"==> {escape_line(str(path))} <==\n")
        sys.stdout.flush()  # before anything on standard error
    try:
        checked = _check_path(path, args, pool)
    except SplitbrainError as error:
        outcome, code = "inconclusive" if isinstance(error, BudgetError) else "rejected", error.exit_code
        sys.stderr.write(f"splitbrain: {escape_line(str(error))}\n")
        if args.json:
            arguments.print_json({"path": str(path), "outcome": outcome, "exit_code": code, "reason": str(error)})
    else:
        outcome, code = checked.result.outcome, checked.result.exit_code
        if code == 1:
            shutdown.exit_code = 1
        if args.json:
            arguments.print_json({"path": str(path), **build_json(checked.run, checked.result, checked.counterexample)})
        else:
            _print_checked(checked, args)
    if not args.json:
        sys.stdout.write("\n")
    return outcome, code


def _check_path(path: Path, args: argparse.Namespace, pool: Pool | None) -> CheckResult:
    """Check one path of the command line, and write its HTML report if that is requested."""
    path = _find_path(path)
    if args.html is not None:
        validate_report_path(args.html, path)
    try:
        with show_progress("reading the history") as step, reporting_to(step):
            options = CheckOptions.of(args, path, pool)
            checked = _check(options, step)
            if checked.warning:
                sys.stderr.write(f"{checked.warning}\n")
            if args.html is not None:
                step("writing the HTML report")
                checked.write_report(args.html, options)
    except BudgetError as error:
        if not args.json:
            raise
        checked = without_history(build_unchecked_result(path.name, str(error)))
    system_files.warn_unless_loaded(str(checked.result.plan.get("system", "")))
    return checked


def _print_checked(checked: CheckResult, args: argparse.Namespace) -> None:
    print_result(
        checked.run, checked.result, checked.counterexample, as_json=args.json, details=args.format == "details"
    )
    if args.html is not None and not args.json:
        sys.stdout.write(f" report      {args.html}\n")


def check(path: str | Path, *, model: str | None = None) -> Result:
    """Check a history as `splitbrain check PATH` does, and print nothing.

    Args:
        path: A history file, a run directory, or a directory of runs, which stands for its latest. A run's verdict
            and reports are written again, unless `model` is given.
        model: As `--model`, for a history whose header specifies no model.

    Returns:
        What `--json` prints. Its `outcome` is "valid", "violation", "inconclusive" or "untested"; for a run that
        failed, it is "infrastructure" or "harness".

    Raises:
        SplitbrainError: The history is missing or malformed, its model is unknown, or reading it takes too long.
    """
    if "\0" in str(path):
        raise HistoryError(f"{str(path)!r}: a path cannot contain a null character.")
    options = CheckOptions(_follow_latest(Path(path)), model=model)
    return _check(options, progress=lambda _step: None).result


def _apply_check(parser: Parser, args: argparse.Namespace) -> None:
    """Split --check into an isolation level or a list of checkers: every other guarantee has a checker of its name."""
    if not args.check:
        return
    suites.check_guarantee_names([part for name in args.check for part in name.split("+")])
    levels = [name for name in args.check if is_isolation_level(name)]
    if levels and len(args.check) > 1:
        parser.error("--check cannot combine an isolation level with other names")
    if levels:
        args.level = levels[0]
    else:
        args.checkers = args.check


@contextmanager
def _open_pool(jobs: int | None, address: str | None) -> Iterator[Pool | None]:
    """Open the worker pool for --jobs and --executor. Yields None if neither is given."""
    if address is None and jobs in (None, 1):
        yield None
        return
    from splitbrain.harness.analysis.by_key import Pool
    from splitbrain.harness.campaigns.executors import open_executor  # it loads what campaigns need

    with open_executor(jobs, address) as (executor, size):
        yield Pool(executor, size)


def _check(options: CheckOptions, progress: Progress) -> CheckResult:
    """Check the history file or run directory at `options.path`.

    Raises:
        UsageError, HistoryError: The options or the history are wrong.
        BudgetError: Time ran out while reading the history.
    """
    path = options.path
    if options.sessions:
        parse_session_definition(options.sessions)  # rejects invalid options before anything is read
    # Without its plan, a run would be checked as a plain history, and would pass despite a crash or a hang.
    is_run = any((path / name).is_file() for name in ("plan.json", "log.jsonl"))
    run = open_run(path) if is_run else None
    try:
        if run is not None:
            from splitbrain.harness.cli.check_run import check_run  # it loads what runs need

            return check_run(run, options, progress)
        budget = options.new_budget(progress)
        if not options.fits_in_memory():
            from splitbrain.harness.analysis.long_history import check_long_file  # it loads what processes need

            broken_keys, result = check_long_file(options, budget)
            return with_counterexample_of_excerpt(broken_keys, result, budget, progress)
        history, result = check_file(options, budget)
        return with_counterexample(history, result, budget, progress)
    except RecursionError as error:
        raise HistoryError(f"{path}: a value in it is nested too deeply; at most 900 levels are allowed.") from error


def _find_path(path: Path) -> Path:
    """Resolve `-` to standard input, and a directory of runs to its latest run."""
    if str(path) == "-":
        return Path("/dev/stdin")
    latest = _follow_latest(path)
    if latest != path:
        sys.stderr.write(f"Using the latest run in this directory: {escape_line(str(latest))}\n")
    return latest


def _follow_latest(path: Path) -> Path:
    """Return the latest run of a directory of runs, ours or Jepsen's. Any other path stands for itself."""
    path = resolve_latest(path)
    if not path.is_dir() or list_histories(path):
        return path
    latest = resolve_latest(path / LATEST)
    return latest if list_histories(latest) else path


def _convert(parser: Parser, args: argparse.Namespace) -> int:
    """Convert the history instead of checking it. Options for checking are rejected."""
    for name, value in vars(args).items():
        if name not in ("paths", "convert_to", "names", "json") and value != parser.get_default(name):
            flag = "--check-timeout" if name == "budget" else format_flag(name)
            parser.error(f"--convert-to does not check the history: remove {flag}")
    from splitbrain.harness.cli import convert

    events = convert.convert(_find_path(args.paths[0]), args.convert_to, args.names)
    if args.json:
        arguments.print_json({"file": str(args.convert_to), "events": events})
    else:
        sys.stdout.write(f"{args.convert_to}: {events:,} events\n")
    return 0


_EXAMPLES: Final = """examples:
  splitbrain check history.jsonl --model register
  splitbrain check history.edn --model cas-register --json
  splitbrain check history.jsonl --html page.html
  splitbrain check histories/*.jsonl
  splitbrain check store/latest
  splitbrain check store/latest --convert-to history.edn
"""
