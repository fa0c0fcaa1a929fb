"""`splitbrain run SCENARIO.txt`: play scripted scenarios and check their expectations."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.campaigns.cases import CaseResult, Expect
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.options import WHOLE, add_campaign_options
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.scenarios import ScenarioCase, ScenariosCampaign
from splitbrain.harness.campaigns.tally import pick_most_urgent
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.resolve import enter_namespace, require_available
from splitbrain.harness.runs.scenario.language import read_scenario
from splitbrain.harness.runs.scenario_runs import ScenarioResult, resolve_scenario
from splitbrain.harness.verdicts.verdict import EXIT_CODES


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain run",
        usage="splitbrain run [SYSTEM] SCENARIO.txt... [OPTIONS]",
        description="Play scripted scenarios: which client does what, what fails when, and what the result must be.",
        epilog=_EXAMPLES,
    )
    parser.add_argument("files", nargs="+", type=Path, help="scenario files")
    parser.add_argument("--on", default="sim", help="where nodes run: sim or docker (default: sim)")
    parser.add_argument("--system", default=Plan().system, help="system under test (default: %(default)s)")
    parser.add_argument("--dry", action="store_true", help="only print the plans; executes a .py system")
    add_campaign_options(parser)
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Play them all; returns 0 if everything happened as written, 1 after a surprise, 2 if a run proves nothing."""
    args = build_parser().parse_args(argv)
    if args.executor is None:
        enter_namespace(args.on)
    cases = []
    for path in args.files:
        scenario = read_scenario(path)
        test = resolve_scenario(scenario, args.system, args.on)
        if args.dry:
            sys.stdout.write(test.plan.to_json().decode() + "\n")
        cases.append(ScenarioCase(name=str(path), plan=test.plan, expect=Expect.MAY_BREAK, scenario=scenario))
    if args.executor is None:
        require_available(test)
    if args.dry:
        return 0

    descriptions: list[dict[str, Any]] = []

    def on_played(case: ScenarioCase, result: CaseResult[ScenarioResult]) -> None:
        assert result.run is not None, "every run is kept"
        played = result.facts or _describe_unplayed(case, result)
        description = {
            "file": case.name,
            "as_told": played.exit_code == 0,
            "run": str(result.run.path),
        }
        descriptions.append(description | asdict(played))
        if not args.json:
            _print_played(played, result.run.path)

    campaign = ScenariosCampaign(cases, args.shard or WHOLE, on_played)
    with open_workers(args.jobs, args.executor, [test.plan]) as workers:
        result = run_campaign(campaign, workers, args.store or default_store())
    if args.json:
        arguments.print_json(descriptions)
    elif result.total.runs > 1:
        as_written = sum(description["as_told"] for description in descriptions)
        sys.stdout.write(f"{as_written} of {result.total.runs} scenarios went as written.\n")
    # A run that failed after the expected violation has the outcome "violation", but did not reach its end.
    has_failed = any(description["exit_code"] == EXIT_CODES["harness"] for description in descriptions)
    failure_code = EXIT_CODES["harness"] if has_failed else 0
    return result.finish(pick_most_urgent(result.exit_code, failure_code))


def _describe_unplayed(case: ScenarioCase, result: CaseResult[ScenarioResult]) -> ScenarioResult:
    """The record of a scenario whose worker hung or died."""
    return ScenarioResult(
        title=case.scenario.title,
        exit_code=EXIT_CODES[result.outcome],
        steps=(),
        surprises=(),
        outcomes=(),
        verdict=result.outcome,
        reason=result.reason,
        anomalies=(),
        sentences=(),
    )


def _print_played(played: ScenarioResult, folder: Path) -> None:
    sign = {0: "✓", 1: "✗"}.get(played.exit_code, "?")
    lines = [f"{sign} {played.title}", *played.steps]
    lines += [f"  So: {sentence}" for sentence in played.sentences]
    lines += [f"  ✗ {surprise}" for surprise in played.surprises]
    if played.reason:
        lines.append(f"  ? {played.verdict}: {played.reason}")
    sys.stdout.write("\n".join([*lines, f"  run  {folder}", "\n"]))
    sys.stdout.flush()


_EXAMPLES: Final = """examples:
  splitbrain run examples/scenarios/*.txt
  splitbrain run examples/scenarios/zombie-leader.txt --on docker
"""
