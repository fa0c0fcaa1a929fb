"""Chooses among alternatives so that each gets its share, and so that new combinations come first.

Independent random draws leave gaps: in twenty rounds, they miss some of ten equal alternatives four times out of five.
This is the greedy method of pairwise testing (Cohen et al., The AETG System, 1997), with weights.

>>> balancer = Balancer()
>>> rounds = []
>>> for _ in range(4):
...     chosen = []
...     _ = balancer.choose({"small": 1, "large": 1}, chosen), balancer.choose({"on": 1, "off": 1}, chosen)
...     rounds.append(" ".join(chosen))
>>> rounds
['small on', 'large off', 'small off', 'large on']
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping
from typing import TypeVar

Alternative = TypeVar("Alternative", bound=Hashable)


class Balancer:
    """Remembers how often each alternative was chosen, alone and beside each other one."""

    def __init__(self) -> None:
        self._uses: Counter[Hashable] = Counter()
        self._pairs: Counter[tuple[Hashable, Hashable]] = Counter()

    def choose(self, weights: Mapping[Alternative, float], chosen: list[Hashable]) -> Alternative:
        """Add the alternative that is furthest behind its share to `chosen`, and return it.

        Args:
            weights: The weight of each alternative, above zero. The first one wins a tie.
            chosen: What has been chosen for the same round so far.
        """

        def measure_use(alternative: Alternative) -> float:
            # An alternative that has often been chosen together with this round's choices counts as more used.
            pairings = sum(self._pairs[other, alternative] for other in chosen)
            pairings_per_choice = pairings / max(1, len(chosen))
            # Adding a half is Sainte-Laguë's rule for seats in a parliament, which is fair to small shares.
            return (self._uses[alternative] + pairings_per_choice + 0.5) / weights[alternative]

        alternative = min(weights, key=measure_use)
        if len(weights) > 1:  # a forced choice does not count against the weight
            self._uses[alternative] += 1
        for other in chosen:
            self._pairs[other, alternative] += 1
            self._pairs[alternative, other] += 1
        chosen.append(alternative)
        return alternative
