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
"""What counts as used of the next turn. A half is Sainte-Laguë's rule for seats, which is fair to small shares."""
AROUND_HALF: Final = (0.15, 0.85)
"""The range of that part if the seed decides it."""
HEAD_START: Final = 0.35
"""Breadth first, the part is multiplied by this for an alternative that has not had a turn."""
REFUND: Final = 0.5
"""How much of a turn is not counted if it led to something new. So an alternative can at most double its share."""
GIVEN_BACK_MAX: Final = 2


class Balancer:
    """Remembers how often each alternative was chosen, alone and beside each other one.

    Attributes:
        retired: The alternatives that are chosen only if there is no other.
    """

    def __init__(self) -> None:
        self.retired: set[Hashable] = set()
        self._uses: Counter[Hashable] = Counter()
        self._rewards: Counter[Hashable] = Counter()
        self._given_back: Counter[Hashable] = Counter()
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
            chosen: What has been chosen for the same run so far.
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
        """Count turns that an alternative has got in another way, or that it is to lose."""
        self._uses[alternative] += turns

    def give_back(self, alternative: Hashable) -> None:
        """Take back a turn of which nothing came. An alternative gets only a few more that way."""
        if self._uses[alternative] and self._given_back[alternative] < GIVEN_BACK_MAX:
            self._uses[alternative] -= 1
            self._given_back[alternative] += 1

    def reward(self, alternatives: Iterable[Hashable]) -> None:
        """Let these alternatives come again sooner."""
        self._rewards.update(alternatives)


class Picks:
    """The choices of one run.

    Attributes:
        chosen: What it has chosen so far.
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
        """Decide whether this run has something that a `share` of all runs have. A coin would leave long gaps."""
        return self._balancer.choose({(name, True): share, (name, False): 1 - share}, [], self.random)[1]

    def take(self, alternative: Alternative) -> Alternative:
        """Give a value its turn without a choice."""
        self._balancer.count_turn(alternative)
        return self.choose({alternative: 1.0})

    def choose_beside(self, weights: Mapping[Alternative, float], related: Iterable[Hashable]) -> Alternative:
        """Choose a value that has seldom met the `related` ones, whatever else the run has chosen."""
        alternative = self._balancer.choose(weights, list(related))
        self.chosen.append(alternative)
        return alternative

    def choose_fault(self, weights: Mapping[str, float]) -> str:
        """Choose a scenario or a fault type. These come breadth first, and the seed varies even the first."""
        return self._balancer.choose(weights, self.chosen, self.random, is_breadth_first=True)
