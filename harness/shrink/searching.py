"""The state of the shrinker: the smallest failing plan so far, and how candidates are tried.

    search = Search(plan, trials, now_ns, budget_s, report, width)
    search.take(smaller)          # True if `smaller` failed; it is then the new `search.plan`
    search.delete("faults", steps.faults(search.plan), steps.with_faults)

A candidate that passes with its own seed is retried with others, and keeps the seed with which it fails. The number of
retries follows how many were needed recently, so a rare failure gets more. A plan that has passed with a seed is never
run with that seed again.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

import msgspec

from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.cost import cost_s
from splitbrain.harness.shrink import draws
from splitbrain.harness.shrink.deletion import delete_all
from splitbrain.harness.shrink.failure import Failure

SEEDS_MIN: Final = 5
SEEDS_MAX: Final = 80
SEEDS_FACTOR: Final = 3.0
"""Multiplies the number of seeds needed recently. 3m runs miss a 1-in-m failure with probability e^-3, or 5 %."""
COST_PER_CANDIDATE: Final = 1 / 40
"""The share of the budget that one candidate may use for all its seeds, as estimated by `cost_s`."""

Trials = Callable[[Sequence[Plan]], Sequence[Failure | None]]
"""Runs plans, in parallel if it can. Returns a failure, or None, for each."""


class OutOfBudget(Exception):  # noqa: N818 - it ends a search, nothing went wrong
    """The time is up."""


@dataclass
class Search:
    """One search for a smaller plan.

    Attributes:
        plan: The smallest failing plan so far.
        trials: Runs candidates.
        now_ns: The clock for `budget_s` and `deadline_ns`.
        report: Called after each pass with its name and the current plan.
        width: How many plans run in parallel.
        failure: How `plan` failed, once it has run.
        seeds_needed: A moving average of how many seeds it took to make a candidate fail.
        fixed_seeds: If set, replaces the adaptive number of seeds.
        forgets: If true, an accepted candidate's memory is not updated with the draws of its run.
        seeds_min: The lower bound of the adaptive number of seeds.
        runs: The number of runs so far.
        passed: Digests of the plans that did not fail.
    """

    plan: Plan
    trials: Trials
    now_ns: Callable[[], int]
    budget_s: float
    report: Callable[[str, Plan], None]
    width: int
    failure: Failure | None = None
    seeds_needed: float = 1.0
    fixed_seeds: int | None = None
    forgets: bool = False
    seeds_min: int = SEEDS_MIN
    runs: int = 0
    passed: set[bytes] = field(default_factory=set)
    deadline_ns: int = 0

    def __post_init__(self) -> None:
        self.began_ns = self.now_ns()
        self.deadline_ns = self.began_ns + round(self.budget_s * 1e9)

    @property
    def started_ns(self) -> int:
        """When the main phase of the plan begins, as far as is known."""
        return 0 if self.failure is None else self.failure.started_ns

    def seeds(self, candidate: Plan) -> int:
        """Return how many seeds to try for a candidate."""
        wanted = min(SEEDS_MAX, max(self.seeds_min, math.ceil(SEEDS_FACTOR * self.seeds_needed)))
        return max(1, min(wanted, int(self.budget_s * COST_PER_CANDIDATE / cost_s(candidate))))

    def take(self, candidate: Plan | None, seeds: int | None = None) -> bool:
        """Adopt the candidate if it fails with its own seed or another one. Returns whether it did."""
        if candidate is None or candidate == self.plan:
            return False
        count = seeds or self.fixed_seeds or self.seeds(candidate)
        tried = self.first(reseed(candidate, number) for number in range(count))
        if tried is not None and self.fixed_seeds is None:
            self.seeds_needed = 0.7 * self.seeds_needed + 0.3 * tried
        return tried is not None

    def first(self, candidates: Iterable[Plan], until_ns: int | None = None) -> int | None:
        """Adopt the first candidate that fails. Returns its position (1 = first), or None if none fails in time."""
        remaining, tried = iter(candidates), 0
        while batch := list(islice(remaining, self.width)):
            fresh = [plan for plan in batch if digest(plan) not in self.passed]
            if self.now_ns() > self.deadline_ns:
                raise OutOfBudget
            if until_ns is not None and self.now_ns() > until_ns:
                return None
            self.runs += len(fresh)
            for plan, failure in zip(fresh, self.trials(fresh) if fresh else (), strict=True):
                if failure is not None:
                    remembers = draws.is_remembering(plan) and not self.forgets
                    self.plan = draws.with_memory(plan, failure.memory) if remembers else plan
                    self.failure = failure
                    return tried + 1 + batch.index(plan)
                self.passed.add(digest(plan))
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
            delete_all(items, lambda kept: self.take(keep_only(self.plan, kept)))
            self.report(name, self.plan)


def digest(plan: Plan) -> bytes:
    """Hash a plan, to recognize it when it comes up again."""
    return hashlib.blake2b(plan.to_json(), digest_size=16).digest()


def reseed(plan: Plan, number: int) -> Plan:
    """Return the plan with its nth alternative seed (0 = unchanged). Even numbers also drop the remembered draws."""
    if not number:
        return plan
    reseeded = msgspec.structs.replace(plan, seed=(plan.seed * 31 + number) % 1_000_003)
    return draws.with_memory(reseeded, "") if draws.is_remembering(plan) and number % 2 == 0 else reseeded
