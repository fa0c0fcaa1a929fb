"""A virtual network on this machine: one namespace with a packet filter per node, connected by a switch.

    this machine ──┐
    n1 ────────────┤ switch (a bridge, in a separate namespace)
    n2 ────────────┘

The switch has its own namespace because this machine's packet filter may drop bridged traffic, as Docker's rules do.
Link faults work as on Docker (`linux/network.py`), with the commands running in each node's namespace. This machine
can always reach every node. The addresses come from a range that this machine has no route to.

Limitations: needs root or a user namespace, `ip`, `iptables-restore` and bash, and up to 250 nodes.
"""

from __future__ import annotations

import ctypes
import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

from splitbrain.base import commands
from splitbrain.base.child_process import end_with_parent
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import UndoEntry, UndoLog
from splitbrain.harness.environments.completed_command import CompletedCommand
from splitbrain.harness.environments.linux.control import Control, ThreadedRemote
from splitbrain.harness.environments.linux.node_image import CHAIN, CONFIGURE_LINKS, PROBE_PORT, PYTHON
from splitbrain.harness.environments.linux.node_image import DIRECTORY as NODE_DIRECTORY
from splitbrain.harness.environments.linux.node_image.link_queue import send_request

CHAINS: Final = {"filter": "INPUT", "raw": "PREROUTING"}
"""Tables of the packet filter that have our chain, and where it is called from."""
PROGRAMS: Final = ("ip", "iptables", "iptables-restore", "bash")
LISTENER: Final = NODE_DIRECTORY / "probe_listener.py"
UNSHARE: Final = ("unshare", "--user", "--map-root-user", "--net", "--mount")
APPARMOR_SETTING: Final = "kernel.apparmor_restrict_unprivileged_userns"
"""Ubuntu 24.04 turns it on. A user can then create a user namespace, but has no privileges in it."""
APPARMOR_FILE: Final = Path("/proc/sys", *APPARMOR_SETTING.split("."))
KILL_ALL: Final = 'for name do kill -KILL $(ip netns pids "$name"); done'
"""Kills what runs in network namespaces. `splitbrain cleanup` cannot see those that belong to a user namespace."""
PREPARE: Final = 'mount -t tmpfs none /run && mkdir /run/netns && ip link set lo up && exec "$@"'
"""`ip netns` and `iptables` write below /run, which belongs to the real root."""
ADDRESS_RANGES: Final = ("10.192.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "198.18.0.0/15")
"""Where a run looks for a free subnet, in this order. The last is reserved for tests of networks (RFC 2544)."""
NAMESPACES: Final = Path("/var/run/netns")
CLONE_NEWNET: Final = 0x40000000
SUBNET_PREFIX: Final = 24
SUBNET_SIZE: Final = 256
WIDEST_PREFIX: Final = 8
"""A wider route is a default route, or a part of one: a VPN adds 0.0.0.0/1 and 128.0.0.0/1."""


def why_no_namespaces() -> str:
    """Why network namespaces are unavailable; "" if they are available."""
    if os.geteuid() != 0 and _is_restricted_by_apparmor():
        return f"AppArmor restricts user namespaces; allow them with `sudo sysctl -w {APPARMOR_SETTING}=0`"
    if os.geteuid() != 0:
        return "only root can create network namespaces; run as root"
    for program in PROGRAMS:
        if commands.find_program(program) is None:
            return f"there is no {program!r} on this machine; install iproute2 and iptables"
    return ""


def _is_restricted_by_apparmor() -> bool:
    try:
        return APPARMOR_FILE.read_text().strip() == "1"
    except OSError:
        return False


def can_enter_user_namespace() -> bool:
    """Whether an unprivileged user can create a user namespace with its own network."""
    trial = [*UNSHARE, "sh", "-c", PREPARE, "trial", "true"]
    return commands.find_program("unshare") is not None and commands.run(trial).returncode == 0


def enter_user_namespace() -> None:
    """Re-execute this program as root of a user namespace, unless it is root already or the kernel forbids it.

    There it can create network namespaces, but cannot reach any other network. Files still belong to the user.
    """
    if os.geteuid() == 0 or not can_enter_user_namespace():
        return
    state = os.environ.get("XDG_STATE_HOME") or str(Path("~/.local/state").expanduser())
    argv = [*UNSHARE, "sh", "-c", PREPARE, "inside", *sys.orig_argv]
    path = f"{os.environ.get('PATH', os.defpath)}:{commands.SEARCH_PATH}"  # a user's PATH often lacks iptables
    os.execvpe(argv[0], argv, {**os.environ, "XDG_STATE_HOME": state, "PATH": path})  # noqa: S606 (this program)


def list_routes() -> list[IPv4Network]:
    """The destinations in all routing tables of this machine, which include its own addresses. No default routes."""
    routes = json.loads(commands.check(["ip", "-4", "-json", "route", "show", "table", "all"]) or "[]")
    networks = [IPv4Network(route["dst"], strict=False) for route in routes if route["dst"] != "default"]
    return [network for network in networks if network.prefixlen >= WIDEST_PREFIX]


def choose_subnet(routes: Sequence[IPv4Network], start: int) -> IPv4Network:
    """Find a subnet that overlaps no route.

    Args:
        start: Any number. It determines where the search starts in each range.

    Raises:
        InfrastructureError: There is none.
    """
    for addresses in map(IPv4Network, ADDRESS_RANGES):
        count = addresses.num_addresses // SUBNET_SIZE
        for step in range(count):
            first_address = addresses[(start + step) % count * SUBNET_SIZE]
            subnet = IPv4Network((first_address, SUBNET_PREFIX))
            if not any(subnet.overlaps(route) for route in routes):
                return subnet
    raise InfrastructureError(
        f"The nodes need addresses, but this machine has routes to all of {', '.join(ADDRESS_RANGES)}."
        " Run as an ordinary user, who gets a separate network, or remove a route."
    )


class NodeNamespaces:
    """The network namespaces of one run. `up` creates them, and the undo log removes them.

    Attributes:
        addresses: The IP address of each node; known after `up`.
    """

    def __init__(self, run_id: str, nodes: Sequence[str], directory: Path) -> None:
        digest = hashlib.sha256(run_id.encode()).digest()
        # The run's id determines the names of the links and the first subnet to try, so concurrent runs rarely collide.
        self._token = digest.hex()[:6]
        self._run_id = run_id
        self._directory = directory
        self._nodes = nodes
        self.addresses: dict[str, str] = {}
        self._listeners: list[subprocess.Popen[bytes]] = []
        self._watchdog = commands.start_watchdog(KILL_ALL, *map(self.namespace, nodes))

    def up(self, undo_log: UndoLog) -> None:
        """Create the switch, namespaces and links.

        Raises:
            InfrastructureError: A command failed. The undo log lists what was created so far.
        """
        subnet = choose_subnet(list_routes(), start=int(self._token, 16))
        self.addresses = {node: str(subnet[number]) for number, node in enumerate(self._nodes, 1)}
        switch = self.namespace("switch")
        self._create_namespace(undo_log, switch)
        commands.check(["ip", "-n", switch, "link", "add", "bridge", "type", "bridge"])
        commands.check(["ip", "-n", switch, "link", "set", "bridge", "up"])
        self._connect_to_switch(undo_log, None, str(subnet[-2]))
        for node, address in self.addresses.items():
            self._create_namespace(undo_log, self.namespace(node))
            self._connect_to_switch(undo_log, node, address)
            self._create_chains(node)

    def listen(self) -> None:
        """Start a probe listener on each node. They die with the calling thread; see `workers.end_with_parent`."""
        for node in self._nodes:
            received_probes_directory = self.received_probes_directory(node)
            received_probes_directory.mkdir(parents=True)
            command = [sys.executable, "-I", "-S", str(LISTENER), str(PROBE_PORT), str(received_probes_directory)]
            listener = subprocess.Popen(  # noqa: S603 - our own program
                self.wrap_command(node, command),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                preexec_fn=partial(end_with_parent, os.getpid()),
            )
            self._listeners.append(listener)

    def namespace(self, node: str) -> str:
        """The name of a node's namespace."""
        return f"splitbrain-{self._run_id}-{node}"

    def wrap_command(self, node: str, command: Sequence[str]) -> list[str]:
        """The command line that runs a command on a node."""
        return [commands.find_program("ip") or "ip", "netns", "exec", self.namespace(node), *command]

    def enter(self, node: str) -> None:
        """Move the calling thread to a node's network. Its commands then cost half as much as with `wrap_command`."""
        try:
            with (NAMESPACES / self.namespace(node)).open("rb") as namespace:
                if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                    raise OSError(ctypes.get_errno(), "setns failed")
        except OSError as error:
            raise InfrastructureError(f"{node}: its network namespace cannot be entered: {error}.") from error

    def received_probes_directory(self, node: str) -> Path:
        """The directory in which the node's listener records received probes."""
        return self._directory / node / "probes" / "heard"

    def down(self) -> None:
        """Stop the probe listeners."""
        for listener in self._listeners:
            listener.kill()
            listener.wait()
        commands.cancel_watchdog(self._watchdog)

    def _create_namespace(self, undo_log: UndoLog, name: str) -> None:
        undo_log.add(UndoEntry("namespace", name))
        commands.check(["ip", "netns", "add", name])
        commands.check(["ip", "-n", name, "link", "set", "lo", "up"])

    def _connect_to_switch(self, undo_log: UndoLog, node: str | None, address: str) -> None:
        """Connect a node, or this machine if `node` is None, to the switch with a veth pair."""
        number = address.rpartition(".")[2]
        port = f"sp{self._token}{number}"  # the switch's end of the pair
        plug = f"sb{self._token}{number}"  # the node's end
        switch = self.namespace("switch")
        undo_log.add(UndoEntry("link", plug))
        commands.check(["ip", "link", "add", plug, "type", "veth", "peer", "name", port, "netns", switch])
        commands.check(["ip", "-n", switch, "link", "set", port, "master", "bridge", "up"])
        in_namespace: list[str] = []
        if node is not None:
            commands.check(["ip", "link", "set", plug, "netns", self.namespace(node)])
            in_namespace = ["-n", self.namespace(node)]
        commands.check(["ip", *in_namespace, "address", "add", f"{address}/{SUBNET_PREFIX}", "dev", plug])
        commands.check(["ip", *in_namespace, "link", "set", plug, "up"])

    def _create_chains(self, node: str) -> None:
        for table, called_from in CHAINS.items():
            iptables = self.wrap_command(node, ["iptables", "-w", "5", "-t", table])
            commands.check([*iptables, "-N", CHAIN])
            commands.check([*iptables, "-I", called_from, "-j", CHAIN])


def make_control(namespaces: NodeNamespaces, threads: Executor) -> Control:
    """Build a `Control` that runs commands in each node's namespace, for `IptablesNet`.

    Paths of the node image are rewritten to their local equivalents. The `threads` stay in the nodes' namespaces, so
    nothing else may use them.
    """

    def call(node: str, arguments: Sequence[str], stdin: bytes, timeout_s: float) -> CompletedCommand:
        paths = {
            "/opt/splitbrain/node": str(NODE_DIRECTORY),
            "/run/splitbrain": str(namespaces.received_probes_directory(node).parent),
        }
        command = list(arguments)
        if command[0] == PYTHON[0]:
            command[0] = sys.executable  # the one on the PATH may be a slow wrapper, such as pyenv's
        for old, new in paths.items():
            command = [word.replace(old, new) for word in command]
        if tuple(arguments) == CONFIGURE_LINKS:
            with suppress(OSError):  # the command is needed only to start the daemon, and takes 0.1 s
                return CompletedCommand(status=0, output=send_request(command[-1], stdin).decode(), errors="")
        namespaces.enter(node)
        result = commands.run(command, stdin=stdin, timeout_s=timeout_s)
        return CompletedCommand(
            status=result.returncode,
            output=result.stdout.decode(errors="replace"),
            errors=result.stderr.decode(errors="replace"),
        )

    remotes = {node: ThreadedRemote(node, partial(call, node), threads) for node in namespaces.addresses}
    return Control(remotes, namespaces.addresses)
