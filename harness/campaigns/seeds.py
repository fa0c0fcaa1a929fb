"""The campaign of `splitbrain run --runs N`: one plan with one seed after another."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.campaigns.cases import Case, CaseResult
from splitbrain.harness.campaigns.options import Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.tally import INCONCLUSIVE_CODE
from splitbrain.harness.plan import Plan
from splitbrain.harness.products.choices import draw_choices


class SeedsCampaign(Campaign):
    """One shard of `runs` seeds, counted from the plan's. `on_run` gets each seed with its result, in order."""

    is_in_order = True
    provisional_codes = (INCONCLUSIVE_CODE,)

    def __init__(
        self,
        plan: Plan,
        runs: int,
        shard: Shard,
        on_run: Callable[[int, CaseResult[None]], None],
        base_image: str | None = None,
    ) -> None:
        seeds = shard.select(range(plan.seed, plan.seed + runs))
        self.size = len(seeds)
        self.shard = shard
        self.identity = identify(plan.masked(), runs)
        self._plan = plan
        self._remaining = iter(seeds)
        self._on_run = on_run
        self._base_image = base_image

    def next_case(self) -> Case[None] | None:
        seed = next(self._remaining, None)
        if seed is None:
            return None
        plan = draw_choices(msgspec.structs.replace(self._plan, seed=seed))
        return Case(name=short_name(plan.system), plan=plan, base_image=self._base_image)

    def add(self, case: Case[None], result: CaseResult[None]) -> None:
        self._on_run(case.plan.seed, result)
