"""Chooses among alternatives so that each gets its share, and so that new combinations come first.

Independent random sampling leaves gaps: in twenty runs, it misses some of ten equal alternatives four times out of
five. This is the greedy method of pairwise testing (Cohen et al., The AETG System, 1997), with weights.

>>> balancer = Balancer()
>>> runs = []
>>> for _ in range(4):
...     chosen = []
...     _ = balancer.choose({"small": 1, "large": 1}, chosen), balancer.choose({"on": 1, "off": 1}, chosen)
...     runs.append(" ".join(chosen))
>>> runs
['small on', 'large off', 'small off', 'large on']
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping
from typing import Final, TypeVar

from splitbrain.randomness.streams import Random

Alternative = TypeVar("Alternative", bound=Hashable)
HALF: Final = 0.5
"""The fraction of the next turn that counts as used. A half (Sainte-Laguë's method) is fair to small shares."""
AROUND_HALF: Final = (0.15, 0.85)
"""The range of that fraction if it is sampled."""
HEAD_START: Final = 0.35
"""In breadth-first order, the fraction is multiplied by this for an alternative that has not had a turn."""
REFUND: Final = 0.5
"""How much of a turn is not counted if it led to something new. So an alternative can at most double its share."""
REFUNDS_MAX: Final = 2


class Balancer:
    """Remembers how often each alternative was chosen, alone and in each pair.

    Attributes:
        retired: The alternatives that are chosen only if there is no other.
    """

    def __init__(self) -> None:
        self.retired: set[Hashable] = set()
        self._uses: Counter[Hashable] = Counter()
        self._rewards: Counter[Hashable] = Counter()
        self._refunds: Counter[Hashable] = Counter()
        self._pairs: Counter[tuple[Hashable, Hashable]] = Counter()

    def choose(
        self,
        weights: Mapping[Alternative, float],
        chosen: list[Hashable],
        random: Random | None = None,
        *,
        is_breadth_first: bool = False,
    ) -> Alternative:
        """Add the alternative that is furthest behind its share to `chosen`, and return it.

        Args:
            weights: The weight of each alternative, above zero. The first one wins a tie.
            chosen: The choices made for the same run so far.
            random: Varies the order, but not the shares. Without it, the heaviest alternative comes first.
            is_breadth_first: Whether nearly all alternatives get a turn before the heavy ones are repeated.
        """

        def measure_use(alternative: Alternative) -> float:
            uses = self._uses[alternative]
            refund = REFUND * min(uses, self._rewards[alternative])
            # An alternative that has often been chosen together with this run's choices counts as more used.
            pairings = sum(self._pairs[other, alternative] for other in chosen)
            pairings_per_choice = pairings / max(1, len(chosen))
            next_turn = HALF if random is None else random.uniform(*AROUND_HALF)
            if is_breadth_first and not uses:
                next_turn *= HEAD_START
            return (uses - refund + pairings_per_choice + next_turn) / weights[alternative]

        candidates = [alternative for alternative in weights if alternative not in self.retired] or list(weights)
        alternative = min(candidates, key=measure_use)
        if len(weights) > 1:  # a forced choice does not count against the weight
            self._uses[alternative] += 1
        for other in chosen:
            self._pairs[other, alternative] += 1
            self._pairs[alternative, other] += 1
        chosen.append(alternative)
        return alternative

    def count_turn(self, alternative: Hashable, turns: int = 1) -> None:
        """Charge an alternative for turns that it got elsewhere, or as a penalty."""
        self._uses[alternative] += turns

    def refund_turn(self, alternative: Hashable) -> None:
        """Refund a turn that had no effect, at most REFUNDS_MAX times for each alternative."""
        if self._uses[alternative] and self._refunds[alternative] < REFUNDS_MAX:
            self._uses[alternative] -= 1
            self._refunds[alternative] += 1

    def reward(self, alternatives: Iterable[Hashable]) -> None:
        """Raise the priority of these alternatives."""
        self._rewards.update(alternatives)


class Picks:
    """The choices of one run.

    Attributes:
        chosen: Its choices so far.
        random: The run's stream.
        is_plain: Whether it is the first run. That one takes the heaviest of all values, to show that the test works.
    """

    def __init__(self, balancer: Balancer, random: Random, *, is_plain: bool) -> None:
        self.chosen: list[Hashable] = []
        self.random = random
        self.is_plain = is_plain
        self._balancer = balancer

    def choose(self, weights: Mapping[Alternative, float]) -> Alternative:
        """Choose a value, as `Balancer.choose` does."""
        random = None if self.is_plain else self.random
        return self._balancer.choose(weights, self.chosen, random)

    def happens(self, name: str, share: float) -> bool:
        """Return true for a fraction `share` of all runs, spread more evenly than by random sampling."""
        return self._balancer.choose({(name, True): share, (name, False): 1 - share}, [], self.random)[1]

    def take(self, alternative: Alternative) -> Alternative:
        """Record a forced choice."""
        self._balancer.count_turn(alternative)
        return self.choose({alternative: 1.0})

    def choose_pairwise(self, weights: Mapping[Alternative, float], related: Iterable[Hashable]) -> Alternative:
        """Choose a value that has rarely been paired with the `related` ones, ignoring the run's other choices."""
        alternative = self._balancer.choose(weights, list(related))
        self.chosen.append(alternative)
        return alternative

    def choose_fault(self, weights: Mapping[str, float]) -> str:
        """Choose a scenario or a fault type. These come breadth first, and the seed varies even the first."""
        return self._balancer.choose(weights, self.chosen, self.random, is_breadth_first=True)
