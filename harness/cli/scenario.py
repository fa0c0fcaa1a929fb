"""`splitbrain run SCENARIO.txt`: play scripted scenarios and check their expectations."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.keep import begin_run, keep
from splitbrain.harness.runs.resolve import require_available
from splitbrain.harness.runs.scenario.language import read_scenario
from splitbrain.harness.runs.scenario_runs import compare_with_scenario, resolve_scenario


def build_parser() -> Parser:
    """The parser of `splitbrain run SCENARIO.txt`."""
    parser = Parser(
        prog="splitbrain run",
        description="Play scripted scenarios: which client does what, what fails when, and what the result must be.",
        epilog=_EXAMPLES,
    )
    parser.add_argument("files", nargs="+", type=Path, help="scenario files")
    parser.add_argument("--on", default="sim", help="where nodes run: sim or docker (default: sim)")
    parser.add_argument("--system", default=Plan().system, help="system under test (default: %(default)s)")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Play them all; returns 0 if everything happened as written, 1 after a surprise, 2 if a run proves nothing."""
    given = build_parser().parse_args(argv)
    store = given.store or default_store()
    tests = [resolve_scenario(read_scenario(path), given.system, given.on) for path in given.files]
    require_available(tests[0])
    results: list[dict[str, Any]] = []
    for path, test in zip(given.files, tests, strict=True):
        assert test.scenario is not None
        finished = execute(test, begin_run(test, store), record="messages")
        folder = keep(finished, store).run.path
        played = compare_with_scenario(finished)
        facts = {"file": str(path), "title": test.scenario.title, "as_told": played.exit_code == 0, "run": str(folder)}
        results.append(facts | asdict(played))
        if given.json:
            continue
        sign = {0: "✓", 1: "✗"}.get(played.exit_code, "?")
        lines = [f"{sign} {test.scenario.title}", *played.steps]
        lines += [f"  So: {sentence}" for sentence in played.sentences]
        lines += [f"  ✗ {surprise}" for surprise in played.surprises]
        if played.reason:
            lines.append(f"  ? {played.verdict}: {played.reason}")
        sys.stdout.write("\n".join([*lines, f"  run  {folder}", "\n"]))
        sys.stdout.flush()
    if given.json:
        arguments.print_json(results)
    codes: set[int] = {result["exit_code"] for result in results}
    return 1 if 1 in codes else max(codes)


_EXAMPLES: Final = """examples:
  splitbrain run examples/scenarios/*.txt
  splitbrain run examples/scenarios/zombie-leader.txt --on docker
"""
