"""Infers the shards of a cluster, and the leader of each, from the roles that its nodes report.

Each node that is a leader before the first fault gets its own shard. A later leader replaces:

1. the leader of the shard in which it was last seen; or else
2. a leader that a fault has affected, and that may not know of its successor; or else
3. a leader that no longer claims to be one.

So an isolated leader and its successor are not mistaken for two shards.

>>> shards = Shards()
>>> shards.update({"n1": "n1", "n2": "n2", "n3": "n1", "n4": "n2"})
>>> shards.update({"n1": "n1", "n2": "n2", "n3": "n1", "n4": "n4"}, targeted={"n2"})
>>> shards.leaders
{1: 'n1', 2: 'n4'}

Limitations: a node leads one shard at most, and shards that are added under faults are not noticed.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from itertools import count

from splitbrain.observations.circumstances import Shard


class Shards:
    """Follows the leaders of one cluster.

    Attributes:
        leaders: By the number of each shard, the node that was last seen to lead it. The newest leader comes last.
        replaced: The former leaders that have not yet stepped down.
    """

    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}
        self.replaced: set[str] = set()
        self._numbers = count(1)
        self._old_leaders: dict[int, str] = {}
        self._shard_of: dict[str, int] = {}
        self._answers: Mapping[str, str] = {}
        self._heard: set[str] = set()
        self._has_followers = False

    @property
    def all_lead(self) -> bool:
        """Whether several nodes claim to be leaders and none has ever denied it. The cluster is then leaderless."""
        return len(self.leaders) > 1 and not self._has_followers

    def update(self, answers: Mapping[str, str], targeted: Set[str] = frozenset(), *, is_calm: bool = False) -> None:
        """Update the shards from one poll of the nodes.

        Args:
            answers: As `ClusterStatus.answers`.
            targeted: The nodes that a fault affects now.
            is_calm: Whether there has been no fault yet.
        """
        claiming = [node for node, leader in answers.items() if leader == node]
        following = answers.keys() - claiming
        if following and not self._has_followers and is_calm:
            self.leaders.clear()  # servers that start as leaders have only now been joined
            self._heard.clear()
        self._has_followers |= bool(following)
        self._answers = answers
        self.replaced -= following

        may_add_shard = is_calm or not self._heard
        if may_add_shard:  # a leader that is slow to respond is known from its followers
            named = set(filter(None, answers.values()))
            claiming += sorted(named - answers.keys() - self._heard)
        for node in claiming:
            if node in self.leaders.values():
                continue
            if not self.leaders or (may_add_shard and node not in self._heard):
                self._appoint(node, next(self._numbers))
            else:
                self._find_predecessor(node, targeted)
        self._heard.update(answers)
        for node in following:
            self._note_follower(node, answers[node])

    def describe(self) -> tuple[Shard, ...]:
        """Return the shards as of the last responses, the one with the newest leader last."""
        shards = []
        for number, leader in self.leaders.items():
            shards.append(
                Shard(
                    number=number,
                    leader=leader if self._claims(leader) else None,
                    old_leader=self._old_leaders.get(number),
                    members=frozenset(node for node, shard in self._shard_of.items() if shard == number),
                )
            )
        return tuple(shards)

    def _claims(self, node: str) -> bool:
        return self._answers.get(node) == node

    def _find_predecessor(self, node: str, targeted: Set[str]) -> None:
        """Give a shard to a node that claims to be a leader, unless it has been deposed without noticing."""
        candidates = self._list_likeliest_shards(node, targeted)
        if not candidates:
            return

        shard = candidates[0]
        predecessor = self.leaders.pop(shard)
        if self._answers.get(predecessor, predecessor) == predecessor:
            self.replaced.add(predecessor)
        if len(candidates) == 1:
            self._old_leaders[shard] = predecessor
        else:
            shard = next(self._numbers)  # the predecessor is a guess, so nothing may link the two
        self._appoint(node, shard)

    def _list_likeliest_shards(self, node: str, targeted: Set[str]) -> list[int]:
        """List the shards that a new leader has most likely taken over."""
        own_shard = self._shard_of.get(node)
        possible = [own_shard] if own_shard in self.leaders else list(self.leaders)
        vacant = [shard for shard in possible if not self._claims(self.leaders[shard])]
        if node in self.replaced:
            # A successor that is silent without a fault may only be slow.
            return [shard for shard in vacant if self.leaders[shard] in {*self._answers, *targeted}]
        under_fault = [shard for shard in possible if self.leaders[shard] in targeted]
        vacant_under_fault = [shard for shard in vacant if shard in under_fault]
        return vacant_under_fault or under_fault or vacant or possible

    def _appoint(self, node: str, shard: int) -> None:
        self.leaders[shard] = node
        self._shard_of[node] = shard
        self.replaced.discard(node)

    def _note_follower(self, node: str, leader: str) -> None:
        shard = self._shard_of.get(leader)
        if shard not in self.leaders:
            return
        own_shard = self._shard_of.get(node)
        if own_shard != shard and own_shard in self.leaders and self.leaders[own_shard] == node:
            del self.leaders[own_shard]  # it has joined another shard, and left no successor
        self._shard_of[node] = shard
