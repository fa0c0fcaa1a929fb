"""Partition shapes: which directed links to block, and how to describe the result.

>>> from splitbrain.randomness.streams import Streams
>>> shape = sample_shape("isolate", ("n1", "n2", "n3"), ("n1",), Streams(0).stream("faults"))
>>> shape.detail, sorted(shape.links)[:2]
('n1 | n2 n3', [('n1', 'n2'), ('n1', 'n3')])
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, permutations, product
from typing import Final

from splitbrain.interfaces.protocols import Link
from splitbrain.randomness.streams import Random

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
FROM_COORDINATORS: Final = "from-coordinators"
FROM_REPLICAS: Final = "from-replicas"
NO_QUORUM: Final = "no-quorum"
COORDINATOR_SHAPES: Final = (FROM_COORDINATORS, FROM_REPLICAS, NO_QUORUM)
"""The further shapes of a cluster with coordinators."""
ALL_SHAPES: Final = (*SHAPES, *COORDINATOR_SHAPES)


@dataclass(frozen=True)
class Shape:
    """One partition: the targeted nodes, a description, and the blocked links."""

    nodes: tuple[str, ...]
    detail: str
    links: tuple[Link, ...]


def sample_shape(kind: str, nodes: Sequence[str], targets: Sequence[str], random: Random) -> Shape:
    """Sample a partition.

    - halves: the first half against the rest, in cluster order with the targets first.
    - random-halves: like halves, in random order.
    - blocks: a random number of groups, at least three, all isolated from each other.
    - isolate: the targets against all others; each node alone if all are targets; a random node if none is.
    - majorities-ring: every node sees a majority, and no two see the same one.
    - bridge: two halves that are connected only through one node, the first target.
    - mute: the targets cannot send.
    - deaf: the targets hear no other node.
    - one-way: mute or deaf, at random.

    Args:
        kind: One of the names above.
        nodes: All nodes, in cluster order.
        targets: The nodes to target, possibly none. They end up on the smaller side if the type allows it.
    """
    if kind == "isolate" and len(targets) == len(nodes):
        each_alone = _split_into_blocks(nodes, order=nodes, count=len(nodes))
        return replace(each_alone, nodes=tuple(nodes))

    # These shapes separate the targets from all other nodes.
    if kind in ("isolate", "one-way", "mute", "deaf"):
        targets = targets or random.sample(nodes, 1)
        if kind == "isolate":
            return _split_in_two(nodes, targets)
        if kind == "one-way":
            kind = "deaf" if random.random() < 0.5 else "mute"
        return _block_one_way(nodes, targets, deaf=kind == "deaf")

    # The other shapes arrange all nodes, with the targets first.
    others = [node for node in nodes if node not in targets]
    if kind != "halves":
        random.shuffle(others)
    order = [node for node in nodes if node in targets] + others
    if kind == "blocks":
        count = random.randint(min(3, len(nodes)), len(nodes))
        return _split_into_blocks(nodes, order, count)
    if kind == "bridge":
        return _build_bridge(nodes, middle=order[0], others=order[1:])
    if kind == "majorities-ring":
        return _build_majorities_ring(nodes, order)
    return _split_in_two(nodes, order[: len(nodes) // 2])


def separate(targets: Sequence[str], others: Sequence[str]) -> Shape:
    """Block the links between the targets and some other nodes. The remaining nodes still reach both sides."""
    others = [node for node in others if node not in targets]
    detail = f"{' '.join(targets)} cannot reach {' '.join(others)}"
    return Shape(nodes=tuple(targets), detail=detail, links=_block_both_ways(targets, others))


def remove_quorum(coordinators: Sequence[str], replicas: Sequence[str]) -> Shape:
    """Isolate the coordinators from each other. The replicas still reach them, unless there is only one."""
    if len(coordinators) == 1:
        return separate(coordinators, replicas)
    detail = f"{' '.join(coordinators)} cannot reach each other"
    return Shape(nodes=tuple(coordinators), detail=detail, links=tuple(permutations(coordinators, 2)))


def shape_from_links(links: Iterable[Link], nodes: Sequence[str]) -> Shape:
    """Return the partition that consists of exactly these blocked links. Its nodes are the sources of the links."""
    links = tuple(links)
    sources = {source for source, _ in links}
    return Shape(
        nodes=tuple(node for node in nodes if node in sources),
        detail=", ".join(f"{source}→{destination}" for source, destination in links),
        links=links,
    )


def _split_in_two(nodes: Sequence[str], side: Sequence[str]) -> Shape:
    left = [node for node in nodes if node in side]
    right = [node for node in nodes if node not in side]
    return Shape(nodes=tuple(left), detail=_format_groups([left, right]), links=_block_both_ways(left, right))


def _split_into_blocks(nodes: Sequence[str], order: Sequence[str], count: int) -> Shape:
    """Deal the nodes round-robin into `count` groups. The first group holds the first target, if there is one."""
    blocks = []
    for index in range(count):
        members = order[index::count]
        blocks.append([node for node in nodes if node in members])
    links: list[Link] = []
    for left, right in combinations(blocks, 2):
        links += _block_both_ways(left, right)
    return Shape(nodes=tuple(blocks[0]), detail=_format_groups(blocks), links=tuple(links))


def _block_one_way(nodes: Sequence[str], targets: Sequence[str], *, deaf: bool) -> Shape:
    """Block the links to the targets if they are to be `deaf`, and else the links from them."""
    targets = tuple(node for node in nodes if node in targets)  # in cluster order
    others = [node for node in nodes if node not in targets]
    outgoing = tuple(product(targets, others))
    if deaf:
        incoming = tuple((other, target) for target, other in outgoing)
        return Shape(nodes=targets, detail=f"{' '.join(targets)} cannot receive", links=incoming)
    return Shape(nodes=targets, detail=f"{' '.join(targets)} cannot send", links=outgoing)


def _build_bridge(nodes: Sequence[str], middle: str, others: Sequence[str]) -> Shape:
    half = len(others) // 2
    left = [node for node in nodes if node in others[:half]]
    right = [node for node in nodes if node in others[half:]]
    detail = f"{_format_groups([left, right])}, both see {middle}"
    return Shape(nodes=(middle,), detail=detail, links=_block_both_ways(left, right))


def _build_majorities_ring(nodes: Sequence[str], order: Sequence[str]) -> Shape:
    """Put the nodes on a ring. Each keeps its links to as many of its nearest neighbours as a majority needs."""
    count = len(order)
    # With five nodes, the reach is 1: each node sees itself and two neighbours, which is three of five.
    reach = max(1, (count // 2 + 1) // 2)
    links: list[Link] = []
    if count == 3:
        # In a ring of three, all nodes are neighbours. So open the ring into a chain.
        links += _block_both_ways([order[0]], [order[2]])
    for first, second in combinations(range(count), 2):
        distance = min(second - first, count - (second - first))
        if distance > reach:
            links += _block_both_ways([order[first]], [order[second]])
    return Shape(nodes=tuple(nodes), detail=f"ring of majorities {' '.join(order)}", links=tuple(links))


def _block_both_ways(left: Sequence[str], right: Sequence[str]) -> tuple[Link, ...]:
    links = []
    for left_node, right_node in product(left, right):
        links += [(left_node, right_node), (right_node, left_node)]
    return tuple(links)


def _format_groups(groups: Iterable[Sequence[str]]) -> str:
    """Format groups of nodes like "n1 | n2 n3"."""
    return " | ".join(" ".join(group) for group in groups)
