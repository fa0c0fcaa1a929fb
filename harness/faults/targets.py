"""Which nodes a fault hits. Resolved when the fault fires, because "the leader" moves.

A target may end in the name of a program, as "leader:sentinel" does. The fault then hits only that program.

>>> from splitbrain.harness.randomness.streams import Streams
>>> resolve("n2,n1", ("n1", "n2", "n3"), None, Streams(0).stream("faults"))
('n1', 'n2')
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final

from splitbrain.harness.base.errors import PlanError, nearest
from splitbrain.harness.history.circumstances import LEASE_HOLDER, OLD_LEADER
from splitbrain.harness.history.holders import LOCK_HOLDER
from splitbrain.harness.interfaces.protocols import Cut
from splitbrain.harness.plan.script import PlannedFault, split_target
from splitbrain.harness.randomness.streams import Random


@dataclass(frozen=True)
class Scene:
    """What a nemesis knows about the cluster before it acts.

    Attributes:
        leader: The current leader; None if there is none, or if it does not matter.
        struck: Nodes whose process another fault has stopped: a second fault there could be neither proven nor lifted.
        dark: Nodes without power. No traffic to or from them arrives, whether or not the link is cut.
        roles: The node of each other known role, such as "old-leader".
        taken: Nodes that are hit by another fault with the same `FaultKind.slot`.
    """

    leader: str | None = None
    struck: frozenset[str] = frozenset()
    dark: frozenset[str] = frozenset()
    roles: Mapping[str, str] = field(default_factory=lambda: NO_ROLES)
    taken: frozenset[str] = frozenset()


NO_ROLES: Final[Mapping[str, str]] = MappingProxyType({})
VOTER: Final = "voter"
"""A node that does not lead, and that no fault in force has hit: the one whose vote a successor needs."""
ROLES: Final = (OLD_LEADER, VOTER, LOCK_HOLDER, LEASE_HOLDER)
FOLLOWER: Final = re.compile(r"follower-([1-9][0-9]?)")
"""The nth follower in cluster order."""
NAMED: Final = ("none", "one", "minority", "minority-third", "majority", "leader", "followers", "all", "random", *ROLES)


def validate(target: str, nodes: Sequence[str]) -> None:
    """Raise PlanError unless the target is a known group, a role, or a list of nodes and roles."""
    target, _ = split_target(target)
    if target in NAMED:
        return
    for name in target.split(","):
        if name not in ("leader", *ROLES, *nodes) and not _is_follower(name, nodes):
            raise PlanError(f"Target {target!r}: there is no node or group {name!r}.{nearest(name, [*NAMED, *nodes])}")


def needs_leader(fault: PlannedFault) -> bool:
    """Whether the fault is aimed or timed by who leads."""
    names = [*split_target(fault.target)[0].split(","), *(end for cut in fault.cuts or () for end in cut)]
    if fault.after is not None:
        names += [fault.after.node, fault.after.event]
    return any(re.fullmatch(r"(old-)?leader|follower.*|voter|elected", name) for name in names)


def validate_end(name: str, nodes: Sequence[str]) -> None:
    """Raise PlanError unless one end of a cut names a node, or a role that a single node holds."""
    if name not in ("leader", *ROLES, *nodes) and not _is_follower(name, nodes):
        raise PlanError(f"A cut's end {name!r} is no node.{nearest(name, ['leader', *ROLES, 'follower-1', *nodes])}")


def _is_follower(name: str, nodes: Sequence[str]) -> bool:
    match = FOLLOWER.fullmatch(name)
    return match is not None and int(match[1]) < len(nodes)


def resolve_cuts(cuts: Iterable[Cut], nodes: Sequence[str], scene: Scene) -> tuple[Cut, ...] | str:
    """Replace the roles in cuts with the nodes that hold them now.

    Args:
        cuts: (source, destination) pairs of node names or roles.
        nodes: All nodes, in cluster order.
        scene: The current leader and other roles.

    Returns:
        The resolved cuts, or the first role that no node holds.
    """
    resolved = []
    for cut in cuts:
        ends = [name if name in nodes else _find_role(name, nodes, scene) for name in cut]
        for name, end in zip(cut, ends, strict=True):
            if end is None:
                return name
        resolved.append((str(ends[0]), str(ends[1])))
    return tuple(resolved)


def _find_role(name: str, nodes: Sequence[str], scene: Scene) -> str | None:
    if name == "leader":
        return scene.leader
    return scene.roles.get(name) if name in ROLES else _find_follower(name, nodes, scene.leader)


def _find_follower(name: str, nodes: Sequence[str], leader: str | None) -> str | None:
    match = FOLLOWER.fullmatch(name)
    if match is None or leader is None:
        return None
    others = [node for node in nodes if node != leader]
    return others[int(match[1]) - 1] if int(match[1]) <= len(others) else None


def resolve(
    target: str, nodes: Sequence[str], leader: str | None, random: Random, roles: Mapping[str, str] = NO_ROLES
) -> tuple[str, ...]:
    """Return the nodes that a target stands for, in cluster order; empty if no node holds the role.

    "minority" is the largest minority, "majority" the smallest majority, "minority-third" less than a third but at
    least one node, and "random" any non-empty subset. "follower-2" is the second follower, and needs a leader.
    "old-leader" is the previous leader that the nemesis saw. "lock-holder" is the node that serves the client with the
    lock (`harness.history.holders`). "voter" is the first follower that no other fault has hit.
    "lease-holder" is the second leader of a system that has one (`System.has_lease`).

    Args:
        target: A group, or roles and node names separated by commas.
        nodes: All nodes, in cluster order.
        leader: The current leader, if there is one.
        random: Chooses the members of a group.
        roles: The node of each other known role.
    """
    count = len(nodes)
    match target:
        case "none":
            chosen: Sequence[str] = ()
        case "one":
            chosen = random.sample(nodes, 1)
        case "minority":
            chosen = random.sample(nodes, (count - 1) // 2)
        case "minority-third":
            chosen = random.sample(nodes, max(1, (count - 1) // 3))
        case "majority":
            chosen = random.sample(nodes, count // 2 + 1)
        case "followers":
            chosen = tuple(node for node in nodes if node != leader)
        case "all":
            chosen = nodes
        case "random":
            chosen = random.sample(nodes, random.randint(1, count))
        case _:
            scene = Scene(leader=leader, roles=roles)
            named = [name if name in nodes else _find_role(name, nodes, scene) for name in target.split(",")]
            chosen = () if None in named else [node for node in named if node]
    return tuple(node for node in nodes if node in chosen)
