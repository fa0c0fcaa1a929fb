"""The services of a Compose project: which are nodes, which of them clients call, which faults target, and their ports.

    --service app,db,standby    the nodes; by default every service that runs
    --call app:8080             clients call only these; their nodes come first
    --hit db,standby            faults target only these

Each of the three accepts a port after a colon, as does the `service` of a group. The nodes of groups come last.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.base.errors import PlanError, UsageError
from splitbrain.base.words import join_words
from splitbrain.plan.groups import APPLICATION, Group
from splitbrain.plan.plan import Service

LABEL: Final = "com.docker.compose"
Entry = Mapping[str, Any]
"""A container, as the engine lists it."""


@dataclass(frozen=True)
class ServiceSelection:
    """The services that the options specify.

    Attributes:
        members, called, hit: Those of `--service`, `--call` and `--hit`. An empty list means all.
        ports: By service, the port that the user specified.
        groups: By service, the name of its group, if it is in one.
        application: The name of the group that clients call; "" if there is none.
    """

    members: Sequence[str]
    called: Sequence[str]
    hit: Sequence[str]
    ports: Mapping[str, int]
    groups: Mapping[str, str]
    application: str

    @classmethod
    def parse(cls, options: Mapping[str, Any], groups: Mapping[str, Group] | None = None) -> ServiceSelection:
        """Read the options and the plan's groups. Raises `UsageError` if they are malformed or contradictory."""
        ports: dict[str, int] = {}

        def parse_list(where: str, text: str) -> list[str]:
            names = []
            for part in text.replace(",", " ").split():
                name, has_port, port = part.partition(":")
                if has_port and not (port.isdecimal() and 0 < int(port) <= 65535):
                    raise UsageError(f"{where}: {part!r} is not SERVICE or SERVICE:PORT, such as app:8080.")
                names.append(name)
                if has_port:
                    ports[name] = int(port)
            return names

        members, called, hit = (parse_list(f"--{name}", options.get(name, "")) for name in ("service", "call", "hit"))
        group_names: dict[str, str] = {}
        application = ""
        for name, group in sorted((groups or {}).items()):
            if group.role == APPLICATION:
                application = name
            for service in parse_list(f"groups.{name}", group.service or name):
                if group_names.setdefault(service, name) != name:
                    raise PlanError(f"The service {service} is in two groups: {group_names[service]} and {name}.")
        for service in called:
            if group_names.get(service, "") != application:
                raise PlanError(f"--call names {service}, but clients call {application or 'the replicas'}: remove it.")
        return cls(members, called, hit, ports, group_names, application)

    @property
    def named(self) -> list[str]:
        """Every service that an option or a group lists."""
        return list(dict.fromkeys([*self.called, *self.members, *self.hit, *self.groups]))

    def select(self, entries: Sequence[Entry]) -> list[Entry]:
        """Return the containers that are nodes, in the order of the nodes."""
        named = self.named

        def sort_key(entry: Entry) -> tuple[str, int, str, int]:
            name = get_service_name(entry)
            position = named.index(name) if name in named else len(named)
            number = int(entry["Labels"].get(f"{LABEL}.container-number", 1))
            return self.groups.get(name, ""), position, name, number

        return sorted(
            (entry for entry in entries if not self.members or get_service_name(entry) in named), key=sort_key
        )

    def describe(self, entry: Entry) -> Service:
        """Return the service of a container, with its role."""
        name = get_service_name(entry)
        group = self.groups.get(name, "")
        is_called = group == self.application and (bool(group) or not self.called or name in self.called)
        return Service(name=name, is_called=is_called, is_hit=not self.hit or name in self.hit, group=group)

    def check_replicas(self, services: Sequence[Service]) -> None:
        """Raise `PlanError` if there are groups, and the other services cannot be the replicas."""
        replicas = [service for service in services if not service.group]
        if self.groups and services and not replicas:
            raise PlanError("Every service is in a group. Leave the replicas out of [groups].")
        for service in replicas if self.groups and not self.application else ():
            if not service.is_called:
                raise PlanError(
                    f"The service {service.name} has no role. Add it to a group, or leave it out:"
                    " list the replicas in --service instead of --call."
                )

    def find_port(self, entry: Entry, usual: int) -> int:
        """Return where a container listens: the port specified for it, else `usual`, else one that it exposes.

        Args:
            usual: The port of the product, or that of --server-port; 0 if there is none. Only called services have it.

        Raises:
            UsageError: Clients call the container, and its port is unknown.
        """
        service = self.describe(entry)
        if service.name in self.ports:
            return self.ports[service.name]
        if service.is_called and usual:
            return usual
        candidates = list_ports(entry, published=True) or list_ports(entry)
        if service.is_called and not candidates:
            raise UsageError(
                f"The service {service.name} exposes no port: specify one with --call {service.name}:PORT."
            )
        if self.application and not service.group and not candidates:
            raise UsageError(f"The replica {service.name} exposes no port: list each as --service {service.name}:PORT.")
        return min(candidates, default=0)

    def why_roles_are_needed(self, entries: Sequence[Entry]) -> str:
        """Describe which services differ, if no option lists any and they have no port in common; else ""."""
        ports = {get_service_name(entry): list_ports(entry) for entry in entries}
        ports = {name: numbers for name, numbers in ports.items() if name not in self.groups}
        exposed = [numbers for numbers in ports.values() if numbers]
        if self.members or (self.called and not self.application) or not exposed or set.intersection(*exposed):
            return ""
        listed = [f"{name} (port {min(numbers)})" if numbers else name for name, numbers in ports.items()]
        if self.groups:
            return f"{join_words(listed)} are different servers; list the replicas with --service"
        return (
            f"{join_words(listed)} are different servers; specify the service that clients call with --call SERVICE,"
            " or declare coordinators in the plan's [groups]"
        )


def get_service_name(entry: Entry) -> str:
    """Return the name of a container's service in the Compose file."""
    return str(entry["Labels"][f"{LABEL}.service"])


def list_ports(entry: Entry, *, published: bool = False) -> set[int]:
    """Return the TCP ports that a container exposes, or only those that it publishes, by their numbers inside it."""
    ports = [port for port in entry["Ports"] or () if port["Type"] == "tcp"]
    return {int(port["PrivatePort"]) for port in ports if not published or port.get("PublicPort")}


def choose_network(entries: Sequence[Entry], selection: ServiceSelection) -> str:
    """Return the network to partition: the one with the most fault targets, then the most nodes."""
    members: Counter[str] = Counter()
    hit: Counter[str] = Counter()
    for entry in entries:
        networks = list(entry["NetworkSettings"]["Networks"])
        members.update(networks)
        service = selection.describe(entry)
        if service.name in selection.hit or not (selection.hit or service.is_called):
            hit.update(networks)
    return max(sorted(members), key=lambda name: (hit[name], members[name]), default="")
