"""Groups: the nodes of a cluster that are not its replicas, such as the etcd of Patroni, or a proxy in front of it.

The replicas are n1, n2, and so on. The nodes of the groups are numbered after them:

>>> number_nodes({"etcd": Group(role=COORDINATOR, nodes=3)}, replicas=2)
{'etcd': ('n3', 'n4', 'n5')}
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

COORDINATOR: Final = "coordinator"
"""The role of a node that decides which replica is the leader."""
APPLICATION: Final = "application"
"""The role of a node that clients call instead of the replicas."""
GROUP_ROLES: Final = (COORDINATOR, APPLICATION)
REPLICAS: Final = "replicas"
"""The name by which placeholders refer to the nodes that are in no group."""
SERVER_FIELDS: Final = ("image", "server", "server_args", "server_env", "server_port", "init_command", "ready_command")
"""The fields that say how a group starts. Each means the same as the option of that name does for the replicas."""


class Group(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """Nodes with the same role, and on Docker with the same `SERVER_FIELDS`.

    Attributes:
        role: One of `GROUP_ROLES`.
        nodes: How many there are. On Compose, `resolve` counts the containers.
        service: On Compose, their services, as in the option `service`. It defaults to the name of the group.
        may_exit: Whether a coordinator may exit during faults, as an application may.
    """

    role: str
    nodes: int = 1
    service: str = ""
    may_exit: bool = False
    image: str = ""
    server: str = ""
    server_args: str = ""
    server_env: str = ""
    server_port: int = 0
    init_command: str = ""
    ready_command: str = ""

    @property
    def is_restarted(self) -> bool:
        """Whether its nodes are restarted after any exit. `health/crashes.py` decides later if that was a bug."""
        return self.may_exit or self.role == APPLICATION

    def list_options(self) -> dict[str, str | int]:
        """Return those of `SERVER_FIELDS` that are set."""
        return {name: getattr(self, name) for name in SERVER_FIELDS if getattr(self, name)}


def number_nodes(groups: Mapping[str, Group], replicas: int) -> dict[str, tuple[str, ...]]:
    """Return the nodes of each group. The groups are sorted by name, since a stored plan does not keep their order."""
    nodes = {}
    first = replicas + 1
    for name, group in sorted(groups.items()):
        nodes[name] = tuple(f"n{number}" for number in range(first, first + group.nodes))
        first += group.nodes
    return nodes


def map_nodes(groups: Mapping[str, Group], replicas: int) -> dict[str, Group]:
    """Return the group of each node that is in one."""
    return {node: groups[name] for name, nodes in number_nodes(groups, replicas).items() for node in nodes}
