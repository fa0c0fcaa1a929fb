"""The state that all passes of the shrinker share: the smallest failing plan so far, and the remaining time.

Any edit changes the timing of a run, so a candidate may pass although it still contains everything that the bug needs.
A candidate that passes with its own seed is therefore retried with others, and keeps the seed with which it fails. The
number of seeds follows how many were needed recently, so a rare failure gets more.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.harness.runs.cpu_limit import estimate_cost_s
from splitbrain.harness.shrink import draws
from splitbrain.harness.shrink.deletion import delete_all
from splitbrain.harness.shrink.failure import FailingRun
from splitbrain.plan import Plan

SEEDS_MIN: Final = 5
"""The fewest seeds to try for a candidate whose draws are not replayed."""
SEEDS_MAX: Final = 80
SEEDS_FACTOR: Final = 3.0
"""Multiplies the number of seeds needed recently. 3m runs miss a 1-in-m failure with probability e^-3, or 5 %."""
COST_PER_CANDIDATE: Final = 1 / 40
"""The fraction of the time limit that one candidate may use for all its seeds, as estimated by `estimate_cost_s`."""

RunPlans = Callable[[Sequence[Plan]], Sequence[FailingRun | None]]
"""Runs plans, in parallel if it can. Returns how each one failed, or None if it did not."""
ReportPass = Callable[[str, Plan], None]
"""Called after each pass with its name and the smallest failing plan so far."""


class OutOfBudget(Exception):  # noqa: N818 - it ends a search, nothing went wrong
    """The time is up."""


@dataclass
class PlanSearch:
    """One search for a smaller plan.

    Attributes:
        plan: The smallest failing plan so far.
        now_ns: The clock for `budget_s` and `deadline_ns`.
        width: How many plans `run_plans` can run in parallel.
        failure: How `plan` failed, once it has run.
        seeds_needed: A moving average of how many seeds it took to make a candidate fail.
        fixed_seeds: If set, replaces the adaptive number of seeds.
        updates_memory: Whether an adopted plan records all the random draws of the run in which it failed.
        seeds_min: The lower bound of the adaptive number of seeds.
        runs: The number of runs so far.
        passed: The hashes of the plans that did not fail. They are never run again.
    """

    plan: Plan
    run_plans: RunPlans
    now_ns: Callable[[], int]
    budget_s: float
    report: ReportPass
    width: int
    failure: FailingRun | None = None
    seeds_needed: float = 1.0
    fixed_seeds: int | None = None
    updates_memory: bool = True
    seeds_min: int = SEEDS_MIN
    runs: int = 0
    passed: set[bytes] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.began_ns = self.now_ns()
        self.deadline_ns = self.began_ns + round(self.budget_s * 1e9)

    @property
    def started_ns(self) -> int:
        """The virtual time at which the plan's main phase begins; 0 until the plan has failed once."""
        return 0 if self.failure is None else self.failure.started_ns

    def count_seeds_for(self, candidate: Plan) -> int:
        """Return how many seeds to try for a candidate: as many as a failure is likely to need, if affordable."""
        wanted = math.ceil(SEEDS_FACTOR * self.seeds_needed)
        wanted = min(SEEDS_MAX, max(self.seeds_min, wanted))
        affordable = int(self.budget_s * COST_PER_CANDIDATE / estimate_cost_s(candidate))
        return max(1, min(wanted, affordable))

    def run_once(self, plan: Plan) -> FailingRun | None:
        """Run a plan without adopting it, even after the time limit."""
        (failure,) = self.run_plans([plan])
        self.runs += 1
        return failure

    def try_adopt(self, candidate: Plan | None, seeds: int | None = None) -> bool:
        """Adopt the candidate if it fails with its own seed or another one. Returns whether it did.

        Raises:
            OutOfBudget: The deadline has passed.
        """
        if candidate is None or candidate == self.plan:
            return False
        seeds = seeds or self.fixed_seeds or self.count_seeds_for(candidate)
        seeds_used = self.adopt_first_failing(reseed(candidate, number) for number in range(seeds))
        if seeds_used is None:
            return False
        if self.fixed_seeds is None:
            self.seeds_needed = 0.7 * self.seeds_needed + 0.3 * seeds_used  # the newest count weighs 30 %
        return True

    def adopt_first_failing(self, candidates: Iterable[Plan], until_ns: int | None = None) -> int | None:
        """Adopt the first candidate that fails. Returns its position (1 = first), or None if none fails in time."""
        remaining = iter(candidates)
        tried = 0
        while batch := list(islice(remaining, self.width)):
            untried = [plan for plan in batch if hash_plan(plan) not in self.passed]
            if self.now_ns() > self.deadline_ns:
                raise OutOfBudget
            if until_ns is not None and self.now_ns() > until_ns:
                return None
            self.runs += len(untried)
            failures = self.run_plans(untried) if untried else ()
            for plan, failure in zip(untried, failures, strict=True):
                if failure is not None:
                    self._adopt(plan, failure)
                    return tried + batch.index(plan) + 1
                self.passed.add(hash_plan(plan))
            tried += len(batch)
        return None

    def delete(self, name: str, items: Sequence[Any], keep_only: Callable[[Plan, Sequence[Any]], Plan]) -> None:
        """Delete as many items from the plan as possible.

        Args:
            name: The name of this pass, for `report`.
            items: The plan's elements of one kind, such as its faults or keys.
            keep_only: Reduces a plan to the given items.
        """
        if items:
            delete_all(items, lambda kept: self.try_adopt(keep_only(self.plan, kept)))
            self.report(name, self.plan)

    def _adopt(self, plan: Plan, failure: FailingRun) -> None:
        if draws.has_time_keyed_draws(plan) and self.updates_memory:
            plan = draws.with_memory(plan, failure.memory)
        self.plan = plan
        self.failure = failure


def hash_plan(plan: Plan) -> bytes:
    """Hash a plan, to recognize it when it comes up again."""
    return hashlib.blake2b(plan.to_json(), digest_size=16).digest()


def reseed(plan: Plan, number: int) -> Plan:
    """Return the plan with its nth alternative seed (0 = unchanged). Even numbers also drop the recorded draws."""
    if number == 0:
        return plan
    # Any formula would do that gives different small seeds for different numbers.
    reseeded = replace(plan, seed=(plan.seed * 31 + number) % 1_000_003)
    if draws.has_time_keyed_draws(plan) and number % 2 == 0:
        return draws.with_memory(reseeded, "")
    return reseeded
