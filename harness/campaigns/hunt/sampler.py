"""Samples values so that each gets its share of the cost, alone and paired with each other value of a run.

Independent sampling leaves gaps: in twenty runs, it misses one of ten equal values four times out of five. So values
have credits, as in a weighted round-robin. In each draw, every candidate earns its share of one credit, and the chosen
one pays for it. Credits are also kept per pair, as in greedy pairwise testing (Cohen et al., The AETG System, 1997).
A value is chosen with a probability that is proportional to its weight, and exponential in its credit.

A value earns nothing while a constraint excludes it, so constraints do not distort the shares elsewhere.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping
from typing import Final, NamedTuple, TypeVar

from splitbrain.randomness.streams import Random

Candidate = TypeVar("Candidate", bound=Hashable)
GAIN: Final = 6.0
"""One credit multiplies a value's probability by e to this power. So hardly any is repeated before its equals."""
NEW_VALUE: Final = 0.012
"""The bonus of a value that was never sampled, for each draw that has passed it over. So light values get a turn."""
OVERDUE_RUNS: Final = 50
"""A value that was a candidate this many runs ago, and was never sampled, is taken at its next chance. A run is
a list of draws: for the sampler of crash points, it is one crash."""


class Draw(NamedTuple):
    """One sampled value.

    Attributes:
        shares: The share of each candidate; they add up to 1.
        earlier: The values that were sampled before it for the same run.
    """

    value: Hashable
    shares: Mapping[Hashable, float]
    earlier: tuple[Hashable, ...]


class Sampler:
    """Keeps the credits of values and pairs. Values of different dimensions must not be equal."""

    def __init__(self) -> None:
        self._credits: defaultdict[Hashable, float] = defaultdict(float)
        self._pair_credits: defaultdict[Hashable, defaultdict[Hashable, float]] = defaultdict(
            lambda: defaultdict(float)
        )
        self._partners: defaultdict[Hashable, set[Hashable]] = defaultdict(set)  # of each sampled value
        self._waits: Counter[Hashable] = Counter()
        self._runs = 0
        self._first_runs: dict[Hashable, int] = {}  # in which each value was a candidate

    def draw(self, weights: Mapping[Candidate, float], draws: list[Draw], random: Random | None) -> Candidate:
        """Choose a candidate, charge it one unit, and append the draw to `draws`.

        Args:
            weights: At least one candidate, each with a weight above zero.
            draws: The earlier draws of the same run.
            random: None takes the first candidate.
        """
        total = sum(weights.values())
        shares: dict[Hashable, float] = {candidate: weight / total for candidate, weight in weights.items()}
        earlier = tuple(draw.value for draw in draws)
        if not draws:
            self._runs += 1
        unsampled = [value for value in weights if value not in self._partners]
        for value in unsampled:
            self._first_runs.setdefault(value, self._runs)
        overdue = [value for value in unsampled if self._runs - self._first_runs[value] >= OVERDUE_RUNS]
        if random is None:
            chosen = next(iter(weights))
        elif overdue:
            chosen = random.choice(overdue)
        else:
            ranks = {value: self._rank(value, earlier) + NEW_VALUE * self._waits[value] for value in weights}
            highest = max(ranks.values())
            odds = [shares[value] * math.exp(GAIN * (rank - highest)) for value, rank in ranks.items()]
            [chosen] = random.choices(list(ranks), odds)
        draws.append(Draw(chosen, shares, earlier))
        self._partners[chosen].update(earlier)
        self._waits.update(unsampled)
        del self._waits[chosen]
        self.charge(draws[-1], 1.0)
        return chosen

    def _rank(self, value: Hashable, earlier: tuple[Hashable, ...]) -> float:
        """Return the mean of a value's own credit and that of its pairs, plus a bonus for an overdue new pair."""
        if not earlier:
            return self._credits[value]
        pair_credits = self._pair_credits[value]
        rank = (self._credits[value] + sum(pair_credits[other] for other in earlier) / len(earlier)) / 2
        if partners := self._partners.get(value):
            rank += max((pair_credits[other] for other in earlier if other not in partners), default=0.0)
        return rank

    def charge(self, draw: Draw, cost: float) -> None:
        """Add to the cost of a draw, in units of a usual one. A negative cost is a refund."""
        for candidate, share in draw.shares.items():
            credit = cost * (share - 1 if candidate == draw.value else share)
            self._credits[candidate] += credit
            pair_credits = self._pair_credits[candidate]
            for other in draw.earlier:
                pair_credits[other] += credit
