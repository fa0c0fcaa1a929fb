"""`splitbrain run SCENARIO.txt`: play scripted scenarios and check their expectations."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.scenario.language import read_scenario
from splitbrain.harness.runs.scenarios import play_scenario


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
    """Play them all; returns 0 if everything happened as expected, else 1."""
    given = build_parser().parse_args(argv)
    scenarios = [(path, read_scenario(path)) for path in given.files]
    results = []
    for path, scenario in scenarios:
        played = play_scenario(path, scenario, given.system, given.on, given.store or default_store())
        results.append({"file": str(path), "title": scenario.title, **played})
        if given.json:
            continue
        lines = [f"{'✓' if played['as_told'] else '✗'} {scenario.title}", *played["steps"]]
        lines += [f"  So: {sentence}" for sentence in played["sentences"]]
        lines += [f"  ✗ {surprise}" for surprise in played["surprises"]]
        sys.stdout.write("\n".join([*lines, f"  run  {played['run']}", "\n"]))
        sys.stdout.flush()
    if given.json:
        arguments.print_json(results)
    return 0 if all(result["as_told"] for result in results) else 1


_EXAMPLES: Final = """examples:
  splitbrain run examples/scenarios/*.txt
  splitbrain run examples/scenarios/zombie-leader.txt --on docker
"""
