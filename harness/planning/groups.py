"""Validates the groups of a plan (`splitbrain/plan/groups.py`), and assigns each node its service."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.harness.faults.targets import is_reserved
from splitbrain.harness.planning.selection import Selection
from splitbrain.harness.products.custom_server import CustomServer
from splitbrain.harness.products.placeholders import PORT_NAME
from splitbrain.plan.groups import APPLICATION, COORDINATOR, GROUP_ROLES, REPLICAS, Group
from splitbrain.plan.plan import Plan, Service

GROUP_NODES_MAX: Final = 20
INFERRED_GROUP: Final = "coordinators"


def check_groups(selection: Selection) -> None:
    """Raise `PlanError` if a group is malformed, or does not suit the plan's environment or system."""
    plan = selection.plan
    groups = plan.list_groups()
    if groups and not selection.environment.has_containers:
        raise PlanError(f"The {plan.on} environment has no groups of nodes: use docker or compose.")
    for name, group in groups.items():
        if problem := _find_problem(name, group, selection):
            raise PlanError(f"groups.{name}: {problem}")
    if sum(group.role == APPLICATION for group in groups.values()) > 1:
        raise PlanError("Only one group can be the application, since all clients speak the same protocol.")


def _find_problem(name: str, group: Group, selection: Selection) -> str:
    attaches = selection.environment.attaches
    options = group.list_options()
    if group.role.startswith("replica"):
        return "the replicas are not a group. Describe them with `nodes` and [options], as in a plan without groups."
    if group.role not in GROUP_ROLES:
        return f"there is no role {group.role!r}.{suggest_name(group.role, GROUP_ROLES)}"
    if not PORT_NAME.fullmatch(name) or name == REPLICAS or is_reserved(name):
        return "this name is malformed or reserved. Name the group after its program, such as etcd."
    if not 1 <= group.nodes <= GROUP_NODES_MAX:
        return f"nodes must be from 1 to {GROUP_NODES_MAX}, not {group.nodes}."
    if not isinstance(selection.system, CustomServer) and (group.role == APPLICATION or not attaches):
        return f"{selection.plan.system} is a built-in system, which cannot have this group. Use a custom system."
    if attaches and options:
        return f"its containers are already running: remove {', '.join(options)}."
    if not attaches and group.service:
        return "`service` is for Compose. On Docker, a group needs an `image`."
    if not attaches and not group.image:
        return "`image` is missing."
    return ""


def with_services(plan: Plan, selection: Selection, surveyed: Sequence[Service]) -> Plan:
    """Return the plan with the service of each node, and with the size of each group.

    Args:
        surveyed: The services of the user's containers; empty if the environment starts the nodes.
    """
    groups = plan.list_groups()
    if not surveyed:
        return replace(plan, services=_build_services(plan) if groups else UNSET)
    if not groups and _are_replicas_called(selection, surveyed):
        others = dict.fromkeys(service.name for service in surveyed if not service.is_called)
        # Some may not be coordinators, so their exits must not be findings.
        groups = {INFERRED_GROUP: Group(role=COORDINATOR, service=",".join(others), may_exit=True)}
        surveyed = [each if each.is_called else replace(each, group=INFERRED_GROUP) for each in surveyed]
    names = [service.group for service in surveyed]
    groups = {name: replace(group, nodes=names.count(name)) for name, group in groups.items()}
    return replace(plan, services=tuple(surveyed), groups=groups or UNSET)


def _build_services(plan: Plan) -> tuple[Service, ...]:
    """Make each group a service. Each replica keeps the name of its node, by which its logs know it."""
    services = [Service(name=node, is_called=not plan.has_role(APPLICATION), is_hit=True) for node in plan.node_names()]
    for name, group in sorted(plan.list_groups().items()):
        services += [Service(name=name, is_called=group.role == APPLICATION, is_hit=True, group=name)] * group.nodes
    return tuple(services)


def _are_replicas_called(selection: Selection, services: Sequence[Service]) -> bool:
    """Whether a database client calls several of the services, but not all, and faults may target those.

    They may still be proxies. Each then claims to be the leader, which makes the run untested.
    """
    called = [service for service in services if service.is_called]
    has_database_url = selection.url_clients is not None and selection.url_clients.queries_roles
    is_database = has_database_url or not isinstance(selection.system, CustomServer)
    return is_database and 1 < len(called) < len(services) and all(service.is_hit for service in called)
