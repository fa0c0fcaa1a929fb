"""Partition shapes: which one-way links to cut, and how to describe the result.

>>> from splitbrain.harness.randomness.streams import Streams
>>> shape = draw("isolate", ("n1", "n2", "n3"), ("n1",), Streams(0).stream("faults"))
>>> shape.detail, sorted(shape.cuts)[:2]
('n1 | n2 n3', [('n1', 'n2'), ('n1', 'n3')])
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Final

from splitbrain.harness.interfaces.protocols import Cut
from splitbrain.harness.randomness.streams import Random

SHAPES: Final = (
    "auto",
    "halves",
    "random-halves",
    "isolate",
    "blocks",
    "majorities-ring",
    "bridge",
    "one-way",
    "mute",
    "deaf",
)


@dataclass(frozen=True)
class Shape:
    """One partition: the targeted nodes, a description, and the cut links."""

    nodes: tuple[str, ...]
    detail: str
    cuts: tuple[Cut, ...]


def draw(kind: str, nodes: Sequence[str], aimed: Sequence[str], random: Random) -> Shape:
    """Draw a partition.

    - halves: the first half against the rest, in cluster order with the targets first.
    - random-halves: like halves, in random order.
    - blocks: a random number of groups, at least three, all cut off from each other.
    - isolate: the targets against all others; each node alone if all are targets; a random node if none is.
    - majorities-ring: every node sees a majority, and no two see the same one.
    - bridge: two halves that are connected only through one node, the first target.
    - mute: no node hears the targets.
    - deaf: the targets hear no other node.
    - one-way: mute or deaf, at random.

    Args:
        kind: One of the names above.
        nodes: All nodes, in cluster order.
        aimed: The targets, possibly none. They end up on the smaller side if the kind allows it.
        random: The source of all choices.
    """
    if kind == "isolate" and len(aimed) == len(nodes):
        return replace(_blocks(nodes, nodes, len(nodes)), nodes=tuple(nodes))
    if kind == "isolate":
        return _split(nodes, aimed or random.sample(nodes, 1))
    if kind == "one-way":
        return _one_way(nodes, aimed or random.sample(nodes, 1), deaf=random.random() < 0.5)
    if kind in ("mute", "deaf"):
        return _one_way(nodes, aimed or random.sample(nodes, 1), deaf=kind == "deaf")
    rest = [node for node in nodes if node not in aimed]
    if kind != "halves":
        random.shuffle(rest)
    order = [node for node in nodes if node in aimed] + rest
    if kind == "blocks":
        return _blocks(nodes, order, random.randint(min(3, len(nodes)), len(nodes)))
    if kind == "bridge":
        return _bridge(nodes, order[0], order[1:])
    if kind == "majorities-ring":
        return _majorities_ring(nodes, order)
    return _split(nodes, order[: len(nodes) // 2])


def exactly(cuts: Iterable[Cut], nodes: Sequence[str]) -> Shape:
    """The partition of exactly these cuts."""
    wanted = tuple(cuts)
    cutters = {source for source, _ in wanted}
    return Shape(
        tuple(node for node in nodes if node in cutters),
        ", ".join(f"{source}→{destination}" for source, destination in wanted),
        wanted,
    )


def _split(nodes: Sequence[str], side: Iterable[str]) -> Shape:
    left = [node for node in nodes if node in set(side)]
    right = [node for node in nodes if node not in left]
    return Shape(tuple(left), f"{' '.join(left)} | {' '.join(right)}", _both_ways(left, right))


def _blocks(nodes: Sequence[str], order: Sequence[str], count: int) -> Shape:
    """Deal the nodes round-robin into `count` groups. The first group holds the first target, if there is one."""
    blocks = [[node for node in nodes if node in order[index::count]] for index in range(count)]
    cuts = (cut for a, b in combinations(blocks, 2) for cut in _both_ways(a, b))
    return Shape(tuple(blocks[0]), " | ".join(" ".join(block) for block in blocks), tuple(cuts))


def _one_way(nodes: Sequence[str], aimed: Sequence[str], deaf: bool) -> Shape:
    targets = [node for node in nodes if node in aimed]
    others = [node for node in nodes if node not in aimed]
    if deaf:
        return Shape(tuple(targets), f"{' '.join(targets)} cannot hear", tuple((o, n) for n in targets for o in others))
    return Shape(tuple(targets), f"no node hears {' '.join(targets)}", tuple((n, o) for n in targets for o in others))


def _bridge(nodes: Sequence[str], middle: str, others: Sequence[str]) -> Shape:
    half = len(others) // 2
    left = [node for node in nodes if node in others[:half]]
    right = [node for node in nodes if node in others[half:]]
    return Shape((middle,), f"{' '.join(left)} | {' '.join(right)}, both see {middle}", _both_ways(left, right))


def _majorities_ring(nodes: Sequence[str], order: Sequence[str]) -> Shape:
    """Each node keeps its nearest neighbours around a ring, as many as a majority needs."""
    # With five nodes, reach is 1: each node sees itself and two neighbours, which is three of five.
    count = len(order)
    reach = (count // 2 + 1) // 2
    ring = combinations(enumerate(order), 2)
    apart = [(a, b) for (i, a), (j, b) in ring if min((i - j) % count, (j - i) % count) > max(reach, 1)]
    if count == 3:  # A ring of three has only neighbours: the smallest one is a chain.
        apart = [(order[0], order[2])]
    cuts = tuple(cut for a, b in apart for cut in ((a, b), (b, a)))
    return Shape(tuple(nodes), f"ring of majorities {' '.join(order)}", cuts)


def _both_ways(left: Iterable[str], right: Sequence[str]) -> tuple[Cut, ...]:
    return tuple(cut for a in left for b in right for cut in ((a, b), (b, a)))
