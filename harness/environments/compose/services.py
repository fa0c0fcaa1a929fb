"""The services of a Compose project: which are nodes, which of them clients call, which faults target, and their ports.

    --service app,db,standby    the nodes; by default every service that runs
    --call app:8080             clients call only these; their nodes come first
    --hit db,standby            faults target only these

Each of the three accepts a port after a colon.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.base.errors import UsageError
from splitbrain.base.words import join_words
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
    """

    members: Sequence[str]
    called: Sequence[str]
    hit: Sequence[str]
    ports: Mapping[str, int]

    @classmethod
    def parse(cls, options: Mapping[str, Any]) -> ServiceSelection:
        """Read the options. Raises `UsageError` for a malformed port."""
        names: dict[str, list[str]] = {}
        ports = {}
        for option in ("service", "call", "hit"):
            names[option] = []
            for part in options.get(option, "").replace(",", " ").split():
                name, has_port, port = part.partition(":")
                if has_port and not (port.isdecimal() and 0 < int(port) <= 65535):
                    raise UsageError(f"--{option}: {part!r} is not SERVICE or SERVICE:PORT, such as app:8080.")
                names[option].append(name)
                if has_port:
                    ports[name] = int(port)
        return cls(members=names["service"], called=names["call"], hit=names["hit"], ports=ports)

    @property
    def named(self) -> list[str]:
        """Every service that an option lists, in the order of their nodes."""
        return list(dict.fromkeys([*self.called, *self.members, *self.hit]))

    def select(self, entries: Sequence[Entry]) -> list[Entry]:
        """Return the containers that are nodes, in the order of the nodes."""
        named = self.named

        def sort_key(entry: Entry) -> tuple[int, str, int]:
            name = get_service_name(entry)
            position = named.index(name) if name in named else len(named)
            return position, name, int(entry["Labels"].get(f"{LABEL}.container-number", 1))

        return sorted(
            (entry for entry in entries if not self.members or get_service_name(entry) in named), key=sort_key
        )

    def describe(self, entry: Entry) -> Service:
        """Return the service of a container, with its role."""
        name = get_service_name(entry)
        return Service(
            name=name, is_called=not self.called or name in self.called, is_hit=not self.hit or name in self.hit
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
        return min(candidates, default=0)

    def why_roles_are_needed(self, entries: Sequence[Entry]) -> str:
        """Describe which services differ, if no option lists any and they have no port in common; else ""."""
        ports = {get_service_name(entry): list_ports(entry) for entry in entries}
        exposed = [numbers for numbers in ports.values() if numbers]
        if self.members or self.called or not exposed or set.intersection(*exposed):
            return ""
        listed = [f"{name} (port {min(numbers)})" if numbers else name for name, numbers in ports.items()]
        return f"{join_words(listed)} are different servers; specify the service that clients call with --call SERVICE"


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
