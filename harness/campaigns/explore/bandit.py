"""Chooses the next fault template by Thompson sampling. A run is a success if it reaches a new state.

>>> from splitbrain.harness.randomness.streams import Streams
>>> bandit = Bandit(["a", "b"])
>>> for _ in range(50): bandit.learn("a", True); bandit.learn("b", False)
>>> chosen = [bandit.choose(Streams(1).stream(str(number))) for number in range(20)]
>>> chosen.count("a") >= 19
True
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.randomness.streams import Random

MEMORY_RUNS = 100.0
"""Beyond this many runs of an arm its counts decay, because a template finds fewer new states over time."""


class Bandit:
    """A Beta distribution for each arm."""

    def __init__(self, arms: Sequence[str]) -> None:
        self._arms = {arm: [1.0, 1.0] for arm in arms}

    def choose(self, random: Random) -> str:
        """Sample every arm's distribution, and return the arm with the largest sample."""
        return max(self._arms, key=lambda arm: random.betavariate(*self._arms[arm]))

    def learn(self, arm: str, succeeded: bool) -> None:
        """Record the result of one run of an arm."""
        counts = self._arms[arm]
        counts[0 if succeeded else 1] += 1
        if sum(counts) > MEMORY_RUNS:
            self._arms[arm] = [max(1.0, count * 0.9) for count in counts]
