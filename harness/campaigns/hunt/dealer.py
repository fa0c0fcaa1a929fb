"""Chooses among alternatives so that each gets its share, and so that new combinations come first.

Independent random draws leave gaps: in twenty rounds, they miss some of ten equal alternatives four times out of five.
The dealer is the greedy method of pairwise testing (Cohen et al., The AETG System, 1997), with weights.

>>> dealer = Dealer()
>>> hands = []
>>> for _ in range(4):
...     hand = []
...     _ = dealer.deal({"small": 1, "large": 1}, hand), dealer.deal({"on": 1, "off": 1}, hand)
...     hands.append(" ".join(hand))
>>> hands
['small on', 'large off', 'small off', 'large on']
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping
from typing import TypeVar

Card = TypeVar("Card", bound=Hashable)


class Dealer:
    """Remembers how often each alternative was dealt, alone and beside each other one."""

    def __init__(self) -> None:
        self._uses: Counter[Hashable] = Counter()
        self._pairs: Counter[tuple[Hashable, Hashable]] = Counter()

    def deal(self, weights: Mapping[Card, float], hand: list[Hashable]) -> Card:
        """Add the alternative that is furthest behind its share to a hand, and return it.

        Args:
            weights: The weight of each alternative, above zero. The first one wins a tie.
            hand: What the same round has been dealt so far.
        """

        def measure_use(card: Card) -> float:
            # An alternative that has often been dealt together with this hand's cards counts as more used.
            pairings = sum(self._pairs[other, card] for other in hand)
            pairings_per_card = pairings / max(1, len(hand))
            # Adding a half is Sainte-Laguë's rule for seats in a parliament, which is fair to small shares.
            return (self._uses[card] + pairings_per_card + 0.5) / weights[card]

        card = min(weights, key=measure_use)
        if len(weights) > 1:  # a forced choice does not count against the weight
            self._uses[card] += 1
        for other in hand:
            self._pairs[other, card] += 1
            self._pairs[card, other] += 1
        hand.append(card)
        return card
