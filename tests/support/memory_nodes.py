"""Nodes in memory: they understand the very commands that the environment sends, and do what the real ones would.

The tests in tests/system hold the same fault interfaces against real containers, so this twin cannot drift far.
"""

from __future__ import annotations

import asyncio
import json
import shlex
from collections import Counter
from collections.abc import Sequence
from typing import Any

from splitbrain.harness.base.errors import RemoteError
from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.network import SHOW_ADDRESSES
from splitbrain.harness.environments.docker.node_image import CHAIN, CONNECT, HEARD_FOLDER, TELL_LINKS
from splitbrain.harness.environments.docker.rules import SAVE
from splitbrain.harness.environments.ssh.connection import CompletedCommand
from splitbrain.harness.environments.ssh.node import SERVER


class MemoryNodes:
    """All nodes of a cluster, and the network between them.

    Attributes:
        dropped: by node, the addresses whose packets it drops; heard: by node, the probes that reached it.
        rules: by node, its whole chain; queues: by node, what its queue was told.
        states: by node; started: every command line that was started; dead: nodes whose containers ended.
        silent: nodes that do not answer over SSH.
        passed: by source address and node, how many packets have arrived.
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
            head, chain, *found, end = table.split("\n")
            assert (head, chain, end) == (f"*{name}", f":{CHAIN} - [0:0]", "")
            assert all(rule.startswith(f"-A {CHAIN} -s ") for rule in found)
            self.rules[node] += [rule.removeprefix(f"-A {CHAIN} -s ") for rule in found]
        self.dropped[node] = {rule.split()[0] for rule in self.rules[node] if rule.split()[1:] == ["-j", "DROP"]}

    def save_rules(self, node: str) -> str:
        lines = [f"[0:0] -A INPUT -j {CHAIN}"]
        for rule in self.rules[node]:
            address, _, rest = rule.partition(" ")
            packets = self.passed[address, node] if rest == "-j RETURN" else 0
            lines.append(f"[{packets}:{100 * packets}] -A {CHAIN} -s {address}/32 {rest}")
        return "\n".join(lines) + "\n"

    def send_probe(self, source: str, probe: str, address: str) -> None:
        destination = next(name for name, known in self.addresses.items() if known == address)
        if self.addresses[source] not in self.dropped[destination]:
            self.heard[destination].add(probe)

    def connect(self, source: str, address: str) -> str:
        """What becomes of a connection, of which packets travel both ways."""
        destination = next(name for name, known in self.addresses.items() if known == address)
        cut = self.addresses[source] in self.dropped[destination] or address in self.dropped[source]
        return "silent" if cut else "open"

    def serve(self, node: str, verb: str, command: list[str]) -> str:
        state = self.states[node]
        if verb == "start" and state == "stopped":
            self.started.append((node, command))
        moves = {
            ("start", "stopped"): "running",
            ("kill", "running"): "stopped",
            ("kill", "paused"): "stopped",
            ("pause", "running"): "paused",
            ("resume", "paused"): "running",
        }
        self.states[node] = moves.get((verb, state), state)
        return self.states[node] + "\n" if verb == "state" else ""


class MemoryRemote:
    """Implements `harness.environments.docker.control.Remote` for one node."""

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
            raise RemoteError(self.name, shlex.join(arguments), None, "the SSH connection was lost meanwhile")
        self.connected = True
        await asyncio.sleep(0.001)  # an answer takes longer than a refusal
        return self._do(list(arguments), stdin)

    async def check(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> str:
        done = await self.run(arguments, timeout_s=timeout_s, stdin=stdin)
        if done.status != 0:
            raise RemoteError(self.name, shlex.join(arguments), done.status, done.errors)
        return done.output

    def is_connected(self) -> bool:
        return self.connected

    def close(self) -> None:
        self.connected = False

    def _do(self, words: list[Any], stdin: bytes) -> CompletedCommand:
        if words[0] == "iptables-restore":
            self.nodes.take_rules(self.name, stdin.decode())
        elif tuple(words) == SAVE:
            return CompletedCommand(0, self.nodes.save_rules(self.name), "")
        elif tuple(words) == TELL_LINKS:
            self.nodes.queues[self.name] = json.loads(stdin)["links"]
        elif words[0] == "bash":
            self.nodes.send_probe(self.name, *words[3:])
        elif tuple(words) == SHOW_ADDRESSES:
            address = self.nodes.addresses[self.name]
            return CompletedCommand(0, f"2: eth0    inet {address}/24 brd 10.0.0.255 scope global eth0\n", "")
        elif tuple(words[: len(CONNECT)]) == CONNECT:
            return CompletedCommand(
                0, " ".join(self.nodes.connect(self.name, address) for address in words[-2::-2]), ""
            )
        elif tuple(words[: len(SERVER)]) == SERVER:
            verb = words[len(SERVER)]
            command = json.loads(stdin)["words"] if verb == "start" else []
            return CompletedCommand(0, self.nodes.serve(self.name, verb, command), "")
        elif words[:2] == ["ls", "-A"]:
            pass
        elif words[:2] == ["test", "-e"]:
            heard = words[2].removeprefix(f"{HEARD_FOLDER}/") in self.nodes.heard[self.name]
            return CompletedCommand(0 if heard else 1, "", "")
        elif words[:2] == ["rm", "--force"]:
            self.nodes.heard[self.name].remove(words[2].removeprefix(f"{HEARD_FOLDER}/"))
        else:
            return CompletedCommand(127, "", f"{words[0]}: not found")
        return CompletedCommand(0, "", "")
