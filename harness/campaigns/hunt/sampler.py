"""Samples values so that each gets its share of the cost, alone and paired with each other value of a run.

Independent sampling leaves gaps: in twenty runs, it misses one of ten equal values four times out of five. This sampler
is a weighted round-robin with credits. In each draw, every candidate earns its share of one credit, and the chosen one
pays for it. Credits are also kept per pair, as in greedy pairwise testing (Cohen et al., The AETG System, 1997).
A value earns nothing while a constraint excludes it, so constraints do not distort the shares elsewhere.

>>> from splitbrain.randomness.streams import Streams
>>> sampler, random = Sampler(), Streams(1).stream("example")
>>> runs = set()
>>> for _ in range(4):
...     draws = []
...     runs.add(sampler.draw({"a": 1, "b": 1}, draws, random) + sampler.draw({"x": 1, "y": 1}, draws, random))
>>> sorted(runs)
['ax', 'ay', 'bx', 'by']
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Mapping
from typing import Final, NamedTuple, TypeVar

from splitbrain.randomness.streams import Random

Candidate = TypeVar("Candidate", bound=Hashable)
JITTER: Final = 0.5
"""The most credit that chance adds to a value of average weight. It varies the order, but not the shares."""
NEW_PAIRS: Final = 2.0
"""A value that would form only new pairs ranks higher by this many times its share."""
OVERDUE_PAIR: Final = 6.0
"""Multiplies the credit of a pair that was never sampled, so that it comes well before its turn."""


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
        self._partners: defaultdict[Hashable, set[Hashable]] = defaultdict(set)

    def draw(self, weights: Mapping[Candidate, float], draws: list[Draw], random: Random | None) -> Candidate:
        """Choose the candidate with the most credit, charge it one unit, and append the draw to `draws`.

        Args:
            weights: At least one candidate, each with a weight above zero.
            draws: The earlier draws of the same run.
            random: None takes the first candidate.
        """
        total = sum(weights.values())
        shares: dict[Hashable, float] = {candidate: weight / total for candidate, weight in weights.items()}
        earlier = tuple(draw.value for draw in draws)
        if random is None:
            chosen = next(iter(weights))
        else:
            jitter = JITTER * len(shares)
            chosen = max(
                weights,
                key=lambda value: (
                    self._rank(value, shares[value], earlier) + shares[value] * (1 + jitter * random.random())
                ),
            )
        draws.append(Draw(chosen, shares, earlier))
        self._partners[chosen].update(earlier)
        self.charge(draws[-1], 1.0)
        return chosen

    def _rank(self, value: Hashable, share: float, earlier: tuple[Hashable, ...]) -> float:
        if not earlier:
            return self._credits[value]
        pair_credits = self._pair_credits[value]
        rank = self._credits[value] + sum(pair_credits[other] for other in earlier) / len(earlier)
        if new_partners := set(earlier) - self._partners[value]:
            rank += NEW_PAIRS * share * len(new_partners) / len(earlier)
            rank += OVERDUE_PAIR * max(pair_credits[other] for other in new_partners)
        return rank

    def charge(self, draw: Draw, cost: float) -> None:
        """Add to the cost of a draw, in units of a usual one. A negative cost is a refund."""
        for candidate, share in draw.shares.items():
            credit = cost * (share - 1 if candidate == draw.value else share)
            self._credits[candidate] += credit
            pair_credits = self._pair_credits[candidate]
            for other in draw.earlier:
                pair_credits[other] += credit
