"""Plays scenario files as a campaign: one case for each."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from splitbrain.harness.campaigns.cases import Case, CaseResult, Workbench
from splitbrain.harness.campaigns.options import Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.runs.scenario.language import Scenario
from splitbrain.harness.runs.scenario_runs import ScenarioResult, compare_with_scenario, resolve_scenario, write_played


@dataclass(frozen=True, kw_only=True)
class ScenarioCase(Case[ScenarioResult]):
    """A scenario. Its `expect` lines say which violations are no surprise."""

    scenario: Scenario

    def make(self, bench: Workbench) -> CaseResult[ScenarioResult]:
        finished = bench.execute(resolve_scenario(self.scenario, self.plan.system, self.plan.on))
        played = compare_with_scenario(finished)
        write_played(finished.run, played)
        result = bench.conclude(finished, played, is_worth_keeping=True)
        return replace(result, is_surprising=played.exit_code == 1 and not result.is_interrupted)


class ScenariosCampaign(Campaign):
    """One shard of some scenarios. `on_played` gets their results in the order of the files."""

    is_in_order = True

    def __init__(
        self,
        cases: Sequence[ScenarioCase],
        shard: Shard,
        on_played: Callable[[ScenarioCase, CaseResult[ScenarioResult]], None],
    ) -> None:
        selected = shard.select(cases)
        self.size = len(selected)
        self.shard = shard
        self.identity = identify([case.name for case in cases], [case.plan.masked() for case in cases])
        self._remaining = iter(selected)
        self._on_played = on_played

    def next_case(self) -> ScenarioCase | None:
        return next(self._remaining, None)

    def add(self, case: ScenarioCase, result: CaseResult[ScenarioResult]) -> None:
        self._on_played(case, result)
