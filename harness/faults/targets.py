"""Decides which nodes a fault affects. A target is resolved when the fault is injected, because the leader changes.

A target may end in the name of a program, as "leader:sentinel" does. The fault then affects only that program.

>>> from splitbrain.randomness.streams import Streams
>>> resolve("n2,n1", ("n1", "n2", "n3"), None, Streams(0).stream("faults"))
('n1', 'n2')
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.interfaces.protocols import Link
from splitbrain.observations.circumstances import LEASE_HOLDER, OLD_LEADER
from splitbrain.observations.holders import LOCK_HOLDER
from splitbrain.plan.groups import APPLICATION, COORDINATOR
from splitbrain.plan.plan import AUTO_TARGET, Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, split_target
from splitbrain.randomness.streams import Random


@dataclass(frozen=True)
class ClusterView:
    """The nemesis's view of the cluster before it acts.

    Attributes:
        leader: The current leader; None if there is none, or if it does not matter.
        held: Nodes whose process another fault has stopped. A second fault there could be neither verified nor healed.
        offline: Nodes without power. No traffic to or from them arrives, whether or not the link is blocked.
        roles: The node of each other known role, such as "old-leader". With several leaders, it also has
            "follower-1" and so on, because cluster order does not identify them.
        taken: Nodes that are targeted by another fault with the same `FaultKind.slot`.
        disturbed: Nodes under another fault that could cause an election.
        healed_ago_s: The time since a fault was last healed; None if none was.
    """

    leader: str | None = None
    held: frozenset[str] = frozenset()
    offline: frozenset[str] = frozenset()
    roles: Mapping[str, str] = field(default_factory=lambda: NO_ROLES)
    taken: frozenset[str] = frozenset()
    disturbed: frozenset[str] = frozenset()
    healed_ago_s: float | None = None


NO_ROLES: Final[Mapping[str, str]] = MappingProxyType({})
VOTER: Final = "voter"
"""A follower that no active fault has affected. A new leader needs its vote."""
SPARED: Final = "spared"
"""A voter that the first fault of the scenario did not target, if there is one."""
ROLES: Final = (OLD_LEADER, VOTER, SPARED, LOCK_HOLDER, LEASE_HOLDER)
FOLLOWER: Final = re.compile(r"follower-([1-9][0-9]?)")
"""The nth follower in cluster order."""
DEPENDENCIES: Final = "dependencies"
"""Stands for the nodes of `list_dependencies`, as the name of a service does for its nodes."""
ONE_COORDINATOR: Final = "one-coordinator"
ALL_COORDINATORS: Final = "all-coordinators"
ONE_APPLICATION: Final = "one-application"
GROUP_TARGETS: Final = {
    ONE_COORDINATOR: ("one", COORDINATOR),
    ALL_COORDINATORS: ("all", COORDINATOR),
    ONE_APPLICATION: ("one", APPLICATION),
}
"""Each is another target, which chooses among the nodes with a role instead of among the replicas."""
SUBSETS: Final = ("none", "one", "minority", "minority-third", "majority", "leader", "followers", "all", "random")
NAMED: Final = (*SUBSETS, *ROLES, *GROUP_TARGETS)


def is_reserved(name: str) -> bool:
    """Whether a name has a meaning as a target already, so that a group cannot have it."""
    return name in (*NAMED, AUTO_TARGET, SAME_NODE, DEPENDENCIES) or bool(re.fullmatch(r"(n|follower-)\d+", name))


def validate(target: str, nodes: Sequence[str]) -> None:
    """Raise PlanError unless the target is a known group, a role, or a list of nodes and roles."""
    target, _ = split_target(target)
    if target in NAMED:
        return
    for name in target.split(","):
        if name in NAMED and not _names_one_node(name, nodes):
            raise PlanError(f"Target {target!r}: the group {name!r} cannot be part of a list. Name it alone.")
        if not _names_one_node(name, nodes):
            raise PlanError(
                f"Target {target!r}: there is no node or group {name!r}.{suggest_name(name, [*NAMED, *nodes])}"
            )


def expand_service(name: str, plan: Plan) -> list[str]:
    """Return the nodes of the service or the plan's group with this name. Any other name stays."""
    if name in NAMED or _names_one_node(name, plan.all_node_names()):
        return [name]
    if name == DEPENDENCIES:
        return list_dependencies(plan) or [name]
    services = plan.find_services().items()
    nodes = [node for node, service in services if name and name in (service.name, service.group)]
    return nodes or [node for node in plan.all_node_names() if plan.name_services(node) == name] or [name]


def list_dependencies(plan: Plan) -> list[str]:
    """Return the nodes behind an application that faults may target."""
    return [node for node, service in plan.find_services().items() if service.is_targeted_dependency]


def expand_service_targets(fault: PlannedFault, plan: Plan) -> PlannedFault:
    """Return the fault with nodes in place of the services that its target, its trigger and its `links` name.

    Raises:
        PlanError: Its trigger names a service that does not exist, or has several nodes.
    """
    fault = replace(fault, target=_expand_target(fault.target, plan))
    if plan.services and fault.after is not None and fault.after.node not in ("", "leader"):
        fault = replace(fault, after=replace(fault.after, node=_find_trigger_node(fault.after.node, plan)))
    if not fault.links:
        return fault
    links: list[Link] = []
    for source, destination in fault.links:
        links += product(expand_service(source, plan), expand_service(destination, plan))
    return replace(fault, links=tuple(links))


def with_nodes_for_services(plan: Plan) -> Plan:
    """Return the plan with nodes in place of the services that its targets, triggers and `links` name."""
    if not plan.services:
        return plan
    plan = replace(plan, target=_expand_target(plan.target, plan))
    if plan.faults:
        plan = replace(plan, faults=tuple(expand_service_targets(fault, plan) for fault in plan.faults))
    if custom_faults := plan.list_custom_faults():
        aimed = {name: replace(own, target=_expand_target(own.target, plan)) for name, own in custom_faults.items()}
        plan = replace(plan, custom_faults=aimed)
    return plan


def _find_trigger_node(name: str, plan: Plan) -> str:
    nodes = expand_service(name, plan)
    if len(nodes) > 1:
        raise PlanError(f"A trigger waits at one node, but {name} has several: name one of {', '.join(nodes)}.")
    if nodes[0] not in plan.all_node_names():
        raise PlanError(f"A trigger's node {name!r} is not a node or service.{suggest_name(name, _list_names(plan))}")
    return nodes[0]


def _list_names(plan: Plan) -> set[str]:
    return {*plan.all_node_names(), *plan.list_groups(), *(service.name for service in plan.find_services().values())}


def _expand_target(target: str, plan: Plan) -> str:
    names, program = split_target(target)
    nodes = ",".join(node for name in names.split(",") for node in expand_service(name, plan))
    for name in nodes.split(",") if plan.services else ():
        if name not in (*NAMED, AUTO_TARGET, SAME_NODE, "") and not _names_one_node(name, plan.all_node_names()):
            advice = suggest_name(name, [*NAMED, *_list_names(plan)])
            raise PlanError(f"Target {target!r}: there is no service, node or group {name!r}.{advice}")
    if nodes == names:
        return target
    return f"{nodes}:{program}" if program else nodes


def needs_leader(fault: PlannedFault) -> bool:
    """Whether the fault's target, `links` or trigger depend on which node is the leader."""
    target, _ = split_target(fault.target)
    names = target.split(",")
    for cut in fault.links or ():
        names += cut
    if fault.after is not None:
        names += [fault.after.node, fault.after.event]
    return any(re.fullmatch(r"(old-)?leader|follower.*|voter|spared|elected", name) for name in names)


def describe_missing(target: str, view: ClusterView) -> str:
    """Say why a target has no node. Followers are known only while there is a leader."""
    lacks_leader = view.leader is None and target.startswith(("follower", VOTER, SPARED))
    return f"the cluster has no {'leader' if lacks_leader else target}"


def validate_end(name: str, nodes: Sequence[str]) -> None:
    """Raise PlanError unless one end of a blocked link names a node, or a role that a single node holds."""
    if not _names_one_node(name, nodes):
        suggestion = suggest_name(name, ["leader", *ROLES, "follower-1", *nodes])
        raise PlanError(f"The link endpoint {name!r} is not a node.{suggestion}")


def _names_one_node(name: str, nodes: Sequence[str]) -> bool:
    """Whether this is the name of a node, or of a role that one of these nodes can have."""
    if name in ("leader", *ROLES, *nodes):
        return True
    match = FOLLOWER.fullmatch(name)
    return match is not None and int(match[1]) < len(nodes)


def resolve_links(links: Iterable[Link], nodes: Sequence[str], view: ClusterView) -> tuple[Link, ...] | str:
    """Replace the roles in `links` with the nodes that hold them now.

    Args:
        links: (source, destination) pairs of node names or roles.
        nodes: All nodes, in cluster order.

    Returns:
        The resolved links, or the first role that no node holds.
    """
    resolved = []
    for source_name, destination_name in links:
        source = _find_node(source_name, nodes, view)
        if source is None:
            return source_name
        destination = _find_node(destination_name, nodes, view)
        if destination is None:
            return destination_name
        resolved.append((source, destination))
    return tuple(resolved)


def _find_node(name: str, nodes: Sequence[str], view: ClusterView) -> str | None:
    """Return the node that has this name or role; None if no node has the role now."""
    if name in nodes:
        return name
    if name == "leader":
        return view.leader
    if name in ROLES:
        return view.roles.get(name)
    match = FOLLOWER.fullmatch(name)
    if match is None or view.leader is None:
        return None
    followers = _list_followers(nodes, view.leader, view.roles)
    number = int(match[1])
    return followers[number - 1] if number <= len(followers) else None


def _list_followers(nodes: Sequence[str], leader: str | None, roles: Mapping[str, str]) -> list[str]:
    named = [node for role, node in roles.items() if FOLLOWER.fullmatch(role)]
    return named or [node for node in nodes if node != leader]


def resolve(
    target: str, nodes: Sequence[str], leader: str | None, random: Random, roles: Mapping[str, str] = NO_ROLES
) -> tuple[str, ...]:
    """Return the nodes that a target stands for, in cluster order; empty if no node holds the role.

    - "minority": the largest minority. "majority": the smallest majority.
    - "minority-third": less than a third of the nodes, but at least one.
    - "random": any non-empty subset.
    - "follower-2": the second follower. It needs a leader.
    - "voter": the first follower that no other fault has affected.
    - "spared": a voter that the first fault of the scenario did not target; else any voter.
    - "old-leader": the previous leader that the nemesis saw.
    - "lock-holder": the node that serves the client with the lock (`splitbrain.observations.holders`).
    - "lease-holder": the second leader of a system that has one (`System.has_lease`).

    Args:
        target: A group, or roles and node names separated by commas.
        nodes: All nodes, in cluster order.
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
            chosen = _list_followers(nodes, leader, roles)
        case "all":
            chosen = nodes
        case "random":
            chosen = random.sample(nodes, random.randint(1, count))
        case _:
            view = ClusterView(leader=leader, roles=roles)
            named = [_find_node(name, nodes, view) for name in target.split(",")]
            if None in named:
                return ()
            chosen = [node for node in named if node is not None]
    return tuple(node for node in nodes if node in chosen)
