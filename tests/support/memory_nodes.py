"""Fake nodes in memory, which interpret the same commands that the environment sends to real ones.

The tests in tests/system check the same fault interfaces against real containers, so this fake cannot drift far.
"""

from __future__ import annotations

import asyncio
import json
import shlex
from collections import Counter
from collections.abc import Sequence
from typing import Any

from splitbrain.base.errors import RemoteError
from splitbrain.harness.environments.completed_command import CompletedCommand
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.network import SHOW_ADDRESSES
from splitbrain.harness.environments.linux.node_image import CHAIN, CONFIGURE_LINKS, CONNECT, RECEIVED_PROBES_DIRECTORY
from splitbrain.harness.environments.linux.rules import SAVE, SAVE_FILTER
from splitbrain.harness.environments.ssh.node import SERVER


class MemoryNodes:
    """All nodes of a cluster, and the network between them.

    Attributes:
        dropped: By node, the addresses whose packets it drops.
        rules: By node, the rules of its chains.
        queues: By node, the settings of its packet queue.
        heard: By node, the probes that reached it.
        states: By node, the state of its server.
        started: Every node and command line that was started.
        dead: The nodes whose containers have ended, each with the reason.
        silent: The nodes that do not respond over SSH.
        hiccups: The nodes that lose their connection during the next command.
        passed: By source address and node, how many packets have arrived.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self.addresses = {name: f"10.0.0.{number}" for number, name in enumerate(names, 1)}
        self.dropped: dict[str, set[str]] = {name: set() for name in names}
        self.rules: dict[str, list[str]] = {name: [] for name in names}
        self.queues: dict[str, Any] = {name: {} for name in names}
        self.heard: dict[str, set[str]] = {name: set() for name in names}
        self.states = dict.fromkeys(names, "stopped")
        self.started: list[tuple[str, list[str]]] = []
        self.dead: dict[str, str] = {}
        self.silent: set[str] = set()
        self.hiccups: set[str] = set()
        self.passed: Counter[tuple[str, str]] = Counter()
        self.asked_engine = 0

    def control(self) -> Control:
        return Control({name: MemoryRemote(self, name) for name in self.addresses}, self.addresses, self.why_ended)

    async def why_ended(self, node: str) -> str | None:
        self.asked_engine += 1
        return self.dead.get(node)

    def take_rules(self, node: str, text: str) -> None:
        self.rules[node] = []
        for name, table in zip(("filter", "raw"), text.split("COMMIT\n"), strict=False):
            head, chain, *rules, end = table.split("\n")
            assert (head, chain, end) == (f"*{name}", f":{CHAIN} - [0:0]", "")
            assert all(rule.startswith(f"-A {CHAIN} -s ") for rule in rules)
            self.rules[node] += [rule.removeprefix(f"-A {CHAIN} -s ") for rule in rules]
        self.dropped[node] = {rule.split()[0] for rule in self.rules[node] if rule.split()[1:] == ["-j", "DROP"]}

    def save_rules(self, node: str) -> str:
        lines = [f"[0:0] -A INPUT -j {CHAIN}"]
        for rule in self.rules[node]:
            address, _, rest = rule.partition(" ")
            packets = self.passed[address, node] if rest == "-j RETURN" else 0
            lines.append(f"[{packets}:{100 * packets}] -A {CHAIN} -s {address}/32 {rest}")
        return "\n".join(lines) + "\n"

    def send_probe(self, source: str, probe: str, address: str) -> None:
        destination = self._find_node(address)
        if self.addresses[source] not in self.dropped[destination]:
            self.heard[destination].add(probe)

    def connect(self, source: str, address: str) -> str:
        """Try a connection, which needs both directions of the link."""
        destination = self._find_node(address)
        cut = self.addresses[source] in self.dropped[destination] or address in self.dropped[source]
        return "silent" if cut else "open"

    def _find_node(self, address: str) -> str:
        return next(name for name, known in self.addresses.items() if known == address)

    def serve(self, node: str, verb: str, command: list[str]) -> str:
        state = self.states[node]
        if verb == "start" and state == "stopped":
            self.started.append((node, command))
        transitions = {
            ("start", "stopped"): "running",
            ("kill", "running"): "stopped",
            ("kill", "paused"): "stopped",
            ("pause", "running"): "paused",
            ("resume", "paused"): "running",
        }
        self.states[node] = transitions.get((verb, state), state)
        if verb == "state":
            return self.states[node] + "\n"
        return ""


class MemoryRemote:
    """Implements `harness.environments.linux.control.Remote` for one node."""

    def __init__(self, nodes: MemoryNodes, name: str) -> None:
        self.nodes = nodes
        self.name = name
        self.connected = False

    async def run(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> CompletedCommand:
        if self.name in self.nodes.silent | self.nodes.dead.keys():
            self.connected = False
            raise RemoteError(self.name, shlex.join(arguments), None, "cannot connect")
        if self.name in self.nodes.hiccups:
            self.nodes.hiccups.remove(self.name)
            raise RemoteError(self.name, shlex.join(arguments), None, "the SSH connection was lost during the command")
        self.connected = True
        await asyncio.sleep(0.001)  # a response takes longer than a rejection
        return self._interpret(list(arguments), stdin)

    async def check(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> str:
        result = await self.run(arguments, timeout_s=timeout_s, stdin=stdin)
        if result.status != 0:
            raise RemoteError(self.name, shlex.join(arguments), result.status, result.errors)
        return result.output

    def is_connected(self) -> bool:
        return self.connected

    def close(self) -> None:
        self.connected = False

    def _interpret(self, words: list[Any], stdin: bytes) -> CompletedCommand:
        if words[0] == "iptables-restore":
            self.nodes.take_rules(self.name, stdin.decode())
        elif tuple(words) in (SAVE, SAVE_FILTER):
            return _succeed(self.nodes.save_rules(self.name))
        elif tuple(words) == CONFIGURE_LINKS:
            self.nodes.queues[self.name] = json.loads(stdin)["links"]
        elif words[0] == "bash":
            self.nodes.send_probe(self.name, *words[3:])
        elif tuple(words) == SHOW_ADDRESSES:
            address = self.nodes.addresses[self.name]
            return _succeed(f"2: eth0    inet {address}/24 brd 10.0.0.255 scope global eth0\n")
        elif tuple(words[: len(CONNECT)]) == CONNECT:
            addresses = words[-2::-2]  # every second word, from the last address backwards
            return _succeed(" ".join(self.nodes.connect(self.name, address) for address in addresses))
        elif tuple(words[: len(SERVER)]) == SERVER:
            verb = words[len(SERVER)]
            command = json.loads(stdin)["words"] if verb == "start" else []
            return _succeed(self.nodes.serve(self.name, verb, command))
        elif words[:2] == ["ls", "-A"]:
            pass
        elif words[:2] == ["test", "-e"]:
            heard = words[2].removeprefix(f"{RECEIVED_PROBES_DIRECTORY}/") in self.nodes.heard[self.name]
            if not heard:
                return CompletedCommand(status=1, output="", errors="")
        elif words[:2] == ["rm", "--force"]:
            self.nodes.heard[self.name].remove(words[2].removeprefix(f"{RECEIVED_PROBES_DIRECTORY}/"))
        else:
            return CompletedCommand(status=127, output="", errors=f"{words[0]}: not found")
        return _succeed("")


def _succeed(output: str) -> CompletedCommand:
    return CompletedCommand(status=0, output=output, errors="")
