"""`splitbrain shrink`: reduce a failing run to the few steps that matter, and write a test for it."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import default_store, latest_run, open_run
from splitbrain.harness.base.errors import SplitbrainError, UsageError
from splitbrain.harness.base.output import Table
from splitbrain.harness.campaigns import planted_bugs
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.plan import read_fields, read_plan
from splitbrain.harness.runs.execute import execute, execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.keep import begin_run, keep
from splitbrain.harness.runs.resolve import Test, resolve, select
from splitbrain.harness.runs.stories import list_finished
from splitbrain.harness.shrink.candidates import Wanted, find_wanted
from splitbrain.harness.shrink.regression import name_test, render_test
from splitbrain.harness.shrink.replay import resolve_simulated
from splitbrain.harness.shrink.shrinker import Shrunk, Size, choose_anomalies, run_exactly, shrink_run

SEARCH_LIMIT: Final = 60
STORY_LINES_MAX: Final = 60


def build_parser() -> Parser:
    """The parser of `splitbrain shrink`."""
    parser = Parser(
        prog="splitbrain shrink",
        description="Reduce a failing simulated run to the few steps that matter, and write a test for it.",
        epilog=_EXAMPLES,
    )
    add = parser.add_argument
    add(
        "run",
        nargs="?",
        type=Path,
        metavar="RUN",
        help="a run directory, or a plan file that lists faults and operations (default: the latest run)",
    )
    add("--anomaly", help="the anomaly that must remain (default: any)")
    add("--budget", type=arguments.seconds, default=60.0, help="processor time for the search (default: 60 s)")
    add("--jobs", "-j", type=arguments.jobs, default=1, help="number of worker processes (default: 1)")
    add("--bugs", type=arguments.names, help="instead: shrink the first failure of these planted bugs, or of all")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Shrink; returns 1, since the result is a violation."""
    given = build_parser().parse_args(argv)
    if given.bugs is not None:
        return _shrink_bugs(given)
    store = given.store or default_store()

    reported: set[str] = set()

    def report(_step: str, plan: Plan) -> None:
        size = _describe_size(Size.of(plan))
        if not given.json and size not in reported:
            reported.add(size)
            sys.stderr.write(f"  still fails with {size}\n")

    source = given.run or latest_run(store)
    if source.is_symlink():  # store/latest will lead to the shrunk run
        source = source.resolve()
    failing = run_exactly(_resolve_source(source))
    wanted = choose_anomalies(failing, given.anomaly)
    shrunk, test = shrink_run(failing, wanted, given.budget, given.jobs, report)
    small = execute(test, begin_run(test, store), record="messages")
    anomaly = _require_anomaly(small, wanted)
    run = small.run
    story = list_finished(small, anomaly)
    facts = {**_facts(anomaly, shrunk), "run": str(run.path)}
    run.write("story.txt", story.encode())
    run.write(f"{name_test(anomaly)}.py", render_test(test.plan, anomaly).encode())
    run.write("shrunk.json", msgspec.json.format(msgspec.json.encode(facts), indent=1))  # the page shows it
    keep(small, store, index=False)
    if given.json:
        arguments.print_json(facts)
        return 1
    before, after = shrunk.before, shrunk.after
    needed = f"All of them are needed to make the run fail ({shrunk.seeds} seeds tried)."
    minimal = needed if shrunk.is_minimal else "The time was up, so some of them may not be needed."
    if story.count("\n") > STORY_LINES_MAX:
        story = f"The story has {story.count(chr(10))} lines: {run.path / 'story.txt'}\n"
    other_kind = "" if given.anomaly else _tell_if_other_kind(failing, anomaly, source)
    sys.stdout.write(
        f"Reduced from {_describe_size(before)} to {_describe_size(after)}. {minimal}\n"
        f"({shrunk.runs} runs, {shrunk.seconds:.1f} processor seconds)\n\n{story}\n{other_kind}"
        f"  run     {run.path}\n  test    {next(run.path.glob('test_no_*.py'))}\n"
        f"  replay  splitbrain replay {run.path}\n"
    )
    return 1


def _describe_size(size: Size) -> str:
    from splitbrain.reports.text import counted

    return (
        f"{counted(size.operations, 'operation')}, {counted(size.faults, 'fault')}, "
        f"{counted(size.clients, 'client')} and {counted(size.nodes, 'node')}"
    )


def _tell_if_other_kind(failing: FinishedRun, kept: Anomaly, source: Path) -> str:
    """A paragraph if the shrunk run's anomaly is less serious than that of the original's headline; "" otherwise."""
    from splitbrain.reports.story.kinds import kind_of

    verdicts = failing.result.verdicts
    kinds = [kind_of(each.name, each.guarantee, verdicts) for each in failing.anomalies()]
    worst = max(kinds, key=lambda kind: kind.severity)
    if kind_of(kept.name, kept.guarantee, verdicts).severity >= worst.severity:
        return ""
    command = shlex.join(["splitbrain", "shrink", str(source), "--anomaly", worst.name])
    return (
        f"This is another of the run's anomalies: {kept.name}.\n"
        f'To keep that of its headline, "{worst.headline}":\n  {command}\n\n'
    )


def _resolve_source(path: Path) -> Test:
    """The test of a run directory or a plan file, with its faults and operations listed if they were stored."""
    if path.is_file():
        fields = read_fields(path)
        if not (selection := select(fields)).environment.is_simulated:
            raise UsageError(f"{path} is a plan for {selection.plan.on}. Only simulated runs can be shrunk.")
        return resolve(fields)
    run = open_run(path)
    test = resolve_simulated(run)
    if test.scenario is not None:
        raise UsageError(f"{path} played a scenario, which cannot be shrunk: remove steps from its file instead.")
    exact = run.file("exact.json")
    return resolve(read_plan(exact)) if exact.is_file() else test


def _require_anomaly(finished: FinishedRun, wanted: Wanted) -> Anomaly:
    anomaly = find_wanted(finished, wanted)
    if anomaly is None:
        raise SplitbrainError(f"The shrunk plan failed a moment ago, but now its run is {finished.result.outcome}.")
    return anomaly


def _facts(anomaly: Anomaly, shrunk: Shrunk) -> dict[str, Any]:
    return {
        "guarantee": anomaly.guarantee,
        "anomaly": anomaly.name,
        "before": asdict(shrunk.before),
        "after": asdict(shrunk.after),
        "runs": shrunk.runs,
        "is_minimal": shrunk.is_minimal,
        "seeds_tried": shrunk.seeds,
        "seconds": round(shrunk.seconds, 1),
    }


def _shrink_bugs(given: Any) -> int:
    """Shrink the first failure of each bug, and print a table; returns 2 if one was not found, else 1."""
    sizes = ("operations", "faults", "clients", "nodes")
    bugs, rows = planted_bugs.load(), []
    table = Table(("bug", "anomaly", *sizes, "runs", "seconds", "minimal"), quiet=given.json)
    for name in bugs.choose(given.bugs):
        _, first = bugs.first_failure(name, 1, SEARCH_LIMIT)
        if first is None or first.exact is None:
            rows.append({"bug": name, "found": False})
            table.add(name, f"not found in {SEARCH_LIMIT} runs", *[""] * 7)
            continue
        failing = execute_in_scratch(resolve(first.exact))
        wanted = choose_anomalies(failing)
        shrunk, test = shrink_run(failing, wanted, given.budget, given.jobs)
        anomaly = _require_anomaly(execute_in_scratch(test), wanted)
        facts = _facts(anomaly, shrunk)
        rows.append({"bug": name, "found": True, "seed": first.plan.seed, **facts})
        changes = (f"{facts['before'][size]} → {facts['after'][size]}" for size in sizes)
        minimal = "yes" if shrunk.is_minimal else "no"
        table.add(name, anomaly.name, *changes, shrunk.runs, facts["seconds"], minimal)
    if given.json:
        arguments.print_json(rows)
    return 1 if all(row["found"] for row in rows) else 2


_EXAMPLES: Final = """examples:
  splitbrain shrink
  splitbrain shrink store/latest --anomaly lost-write --budget 30
  splitbrain shrink --bugs no-fencing,token-ignored
"""
