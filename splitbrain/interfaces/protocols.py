"""The protocols through which environments, systems, clients and faults work together.

The base classes `Cluster`, `Environment` and `System` have attributes and methods with defaults. Other optional
behaviour is a protocol: code tests whether an object has a capability (`Simulated`, `Net`, ...), never which class it
has.

    Environment ──starts──▶ Cluster ──offers───▶ Net, Processes, Clocks, Disks    (fault interfaces; None where absent)
    System ───────opens───▶ Client ───returns──▶ Op                               (one client per process)
    Workload ─────makes───▶ generator + checkers                                  (pure)
    Nemesis ──────acts on fault interfaces, never on an environment

Each interface has a real and a simulated implementation; the same tests run on both.

Nodes are identified by name ("n1", "n2", ...), and a link by the pair (source, destination). Units are suffixes of
names, such as `_ns` and `_ms`. A fault interface raises `InfrastructureError` if it cannot carry out a call.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence, Set
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, Protocol, runtime_checkable

import msgspec

from splitbrain.base.errors import InfrastructureError
from splitbrain.history.op import Op
from splitbrain.interfaces.conditions import Condition
from splitbrain.interfaces.product_protocol import Image, Members, Node
from splitbrain.observations.servers import Overrun, ServerExit
from splitbrain.plan.groups import APPLICATION
from splitbrain.plan.script import FileOperation, Trigger
from splitbrain.randomness.streams import Random, Streams

if TYPE_CHECKING:
    from splitbrain.base.undo_log import UndoLog

# ── clients ──────────────────────────────────────────────────────────────────────────────────────────────────────────


class Client(Protocol):
    """Sends the operations of one process to the system. Every new session gets a new client.

    It connects on first use. It must not retry: that turns "at most once" into "maybe twice" and causes false
    positives.
    """

    async def invoke(self, op: Op) -> Op:
        """Perform the operation and return its completion: `op.ok`, `op.fail` or `op.info`.

        Return errors as outcomes: `fail` if the connection was refused before anything was sent, `info` for anything
        uncertain. An exception is recorded as `info`. At its deadline, the call is cancelled at any await.
        """

    async def close(self) -> None:
        """Release all resources. Must not raise or wait for the network."""


# ── environments ────────────────────────────────────────────────────────────────────────────────────────────────────

Link = tuple[str, str]
"""One direction of a link, as (source, destination). If it is blocked, the destination drops the source's packets."""
ProcessState = Literal["running", "paused", "stopped", "partly running"]
"""A node is partly running if some of its programs run and others do not."""


@runtime_checkable
class Net(Protocol):
    """Fault interface: the network between nodes. It does not affect clients."""

    async def cut(self, links: Iterable[Link]) -> None:
        """Block exactly these one-way links, each (source, destination), and unblock all others."""

    async def heal(self) -> None:
        """Heal all partitions; idempotent."""

    async def reaches(self, source: str, destination: str) -> bool:
        """Probe with real traffic whether `destination` receives packets from `source`, to verify a fault."""


@runtime_checkable
class Processes(Protocol):
    """Fault interface: the programs of each node, with all their processes. Every method is idempotent.

    Nodes are identified by name, such as "n1". Methods raise `InfrastructureError` if the environment fails.
    """

    async def kill(self, node: str) -> None:
        """Kill the node's programs (SIGKILL). Written data survives, even if it was not synced."""

    async def start(self, node: str) -> None:
        """Restart the node's programs on their existing data."""

    async def pause(self, node: str) -> None:
        """Suspend the node's programs (SIGSTOP). Their connections stay open."""

    async def resume(self, node: str) -> None:
        """Resume paused programs (SIGCONT)."""

    async def state(self, node: str) -> ProcessState:
        """Query the operating system for the state of the node's programs, to verify a fault.

        Returns:
            "running", "paused", "stopped", or "partly running" if only some of its programs run.
        """


@runtime_checkable
class Disks(Protocol):
    """Fault interface: the disk of each node."""

    async def power_off(self, node: str) -> int:
        """Simulate a power loss: kill the process and discard unsynced data. Returns the number of bytes lost."""


@runtime_checkable
class Clocks(Protocol):
    """Fault interface: the wall clock of each node."""

    async def offset_ns(self, node: str) -> int:
        """Return the node's wall clock minus the harness's clock, in nanoseconds."""

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        """Set the node's wall clock to the harness's clock plus `offset_ns`."""


@runtime_checkable
class MayMissPrograms(Protocol):
    """On `clocks`: clock faults that some programs may ignore."""

    async def why_missed(self, only: str = "") -> str:
        """Explain why a running server ignores clock faults, as "problem; remedy". Returns "" if none does.

        Args:
            only: The node to check; "" for all.
        """


class Files(Protocol):
    """Fault interface: real servers' system calls on their data directories (`FILE_SYSCALLS` of `plan.script`)."""

    async def watch(self, node: str, points: Mapping[int, Trigger]) -> Sequence[int]:
        """Arm exactly these crash points, by their numbers, and wait up to a second for a thread to reach one.

        Returns the numbers of the crash points at which a thread is held.
        The thread stays held until it is killed, or until a later call omits its crash point.
        """

    async def count(self, node: str) -> Sequence[FileOperation]:
        """Return the file system calls that have succeeded since the last count."""


CRASH_POINTS: Final = "crash-points"
"""In `Environment.faults`: a fault can wait for a file system call, through `Files` or `ObservesNodes`."""


# ── capabilities: optional protocols, which code tests for with isinstance ──────────────────────────────────────


class LinkShape(msgspec.Struct, frozen=True):
    """How one direction of a link is degraded. Zero turns a field off.

    Attributes:
        delay_ms: The added one-way delay.
        jitter_ms: The delay varies uniformly by up to this much, up or down.
        loss: The fraction of lost packets, from 0 to 1. On `sim`, the fraction of messages that a retransmission
            delays.
        duplicate, reorder: The fraction of datagrams that are duplicated or reordered.
        corrupt: The fraction of damaged packets. TCP drops them, so this looks like loss.
        rate_kbit: The bandwidth, in kilobits per second.
    """

    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    corrupt: float = 0.0
    rate_kbit: float = 0.0


@runtime_checkable
class ShapesLinks(Net, Protocol):
    """On `net`: links with delay, loss or limited bandwidth."""

    def shapes(self) -> frozenset[str]:
        """Return the fields of `LinkShape` that this environment supports."""

    async def shape(self, links: Mapping[Link, LinkShape]) -> None:
        """Replace all active shapes with these; {} removes all."""

    async def round_trip_ms(self, source: str, destination: str, count: int) -> list[float | None]:
        """Return the round-trip times of `count` probes from `source` to `destination`; None for each lost one."""


@runtime_checkable
class ClogsLinks(Net, Protocol):
    """On `net`: links that hold back all messages, then deliver them in a burst."""

    async def clog(self, links: Iterable[Link]) -> None:
        """Clog exactly these links. All other links deliver what they held back."""


@runtime_checkable
class BlocksPorts(Net, Protocol):
    """On `net`: partitions of a single port, and partitions that send TCP resets instead of dropping packets."""

    async def cut_port(self, links: Iterable[Link], port: int, *, reset: bool = False) -> None:
        """Block a TCP `port` on exactly these links. Packets are dropped, or get a TCP reset if `reset` is set."""

    async def resets(self, links: Iterable[Link]) -> None:
        """As `Net.cut`, but each connection gets a TCP reset; () heals all links."""

    async def connects(self, source: str, destination: str, port: int) -> Literal["open", "refused", "silent"]:
        """Try a TCP connection from the node `source` to a `port` of `destination`, to verify a fault."""


class Traffic(msgspec.Struct, frozen=True):
    """The packets and bytes that have arrived over one direction of a link, headers included."""

    packets: int
    bytes: int


@runtime_checkable
class ReadsFilters(Protocol):
    """On `net`: packet filters that can be read. That is much faster than a probe, which has to time out."""

    async def read_blocked_links(self, destinations: Iterable[str]) -> frozenset[Link]:
        """Return the links to these nodes on which the kernel now blocks packets, of all ports or of some."""

    async def count_traffic(self) -> Mapping[Link, Traffic]:
        """Count what has arrived over each link since the first call, or since the last change of a link fault.

        Links to a node that cannot be queried are omitted.
        """


@runtime_checkable
class StopsProcesses(Processes, Protocol):
    """On `processes`: graceful shutdown."""

    async def stop(self, node: str) -> bool:
        """Send SIGTERM, and SIGKILL at `Lifecycle.stop`. Waits for the exit, and returns whether it took SIGKILL."""


@runtime_checkable
class RunsPrograms(Processes, Protocol):
    """On `processes`: nodes that run several named programs."""

    def only(self, program: str) -> Processes:
        """Return the same interface, with the same capabilities, for one program of each node."""


@runtime_checkable
class LimitsProcesses(Processes, Protocol):
    """On `processes`: CPU and memory limits."""

    async def limit_cpu(self, node: str, share: float) -> None:
        """Limit the node to a fraction of one core, such as 0.1; 0 removes the limit."""

    async def limit_memory(self, node: str, mebibytes: int) -> None:
        """Limit the node's memory to `mebibytes`, killing a process that exceeds it; 0 removes the limit."""

    async def limits(self, node: str) -> Mapping[str, float]:
        """Query the operating system for the active limits, to verify a fault.

        Returns:
            "cpu_share" and "memory_mib" (0 for no limit), "memory_used_mib" if it is known, "throttled_ms" so far, and
            "frozen" (0 or 1).
        """


@runtime_checkable
class FreezesMachines(LimitsProcesses, Protocol):
    """On `processes`: freezing a whole machine."""

    async def freeze(self, node: str) -> None:
        """Suspend every process of the machine until `thaw`. It does not respond to probes meanwhile."""

    async def thaw(self, node: str) -> None:
        """Resume the machine."""


@runtime_checkable
class BreaksDisks(Disks, Protocol):
    """On `disks`: disk faults other than power loss."""

    async def break_disk(self, node: str, kind: str, nth: int = 1) -> str:
        """Inject a disk failure and return evidence as text, such as the error of a test write.

        Args:
            kind: "full", "read-only", "slow", "hung", "error" or "lying-fsync", or the failure of a single call:
                "write-EIO", "write-ENOSPC", "sync-EIO" or "sync-ENOSPC".
            nth: For the failure of a single call, which of the next such calls fails (1 = the next).

        Raises:
            InfrastructureError: The type is not supported, or the fault did not take effect.
        """

    async def repair_disk(self, node: str) -> DiskRepair:
        """Undo `break_disk`. Idempotent."""

    async def corrupt(self, node: str, path: str, kind: str, amount: int, seed: int) -> str:
        """Corrupt a file permanently, and return a description.

        Args:
            path: A glob pattern in the node's data directory.
            kind: "truncate" or "bitflip".
            amount: The number of bytes to corrupt.
            seed: Picks the file and the offset.

        Raises:
            InfrastructureError: No file matches `path`.
        """


@runtime_checkable
class OutlastsCrashes(Protocol):
    """On `disks`: the `lasting_failures` among its failure types stay while a server crashes and starts again."""

    lasting_failures: frozenset[str]


class DiskRepair(NamedTuple):
    """The evidence that a disk works again, and whether its server had to be killed for that."""

    evidence: str
    killed_server: bool = False


class PowerLoss(NamedTuple):
    """The effect of a power loss on a disk.

    Attributes:
        lost_bytes: The total over all files, each counted from its first lost byte to its end.
        damage: The files that lost writes and the directory changes that were rolled back, each as a phrase.
        limitation: The part of the power loss that could not be simulated, and why; "" if none.
    """

    lost_bytes: int
    damage: Sequence[str] = ()
    limitation: str = ""


@runtime_checkable
class TearsWrites(Protocol):
    """On `disks`: a real file system, whose plain power loss (`power_off`) preserves more than POSIX requires."""

    def watch_names(self) -> None:
        """From now on, a power loss may roll back unsynced directory changes. Idempotent."""

    async def hold_at_sync(self, node: str) -> None:
        """Wait briefly until the server is about to sync, and hold it there. A power loss must follow."""

    async def power_off_tearing(self, node: str, seed: int) -> PowerLoss:
        """Simulate a power loss. The seed selects which unsynced writes and directory changes survive."""


@runtime_checkable
class FindsUsedFiles(Protocol):
    """On `disks`: evidence that a disk fault touches what the server uses."""

    async def used_files(self, node: str) -> Sequence[str]:
        """List the non-empty files that the server has open or has written, relative to its data directory."""


@runtime_checkable
class DriftsClocks(Clocks, Protocol):
    """On `clocks`: wall clocks that run fast, slow, or not at all."""

    async def set_rate_ppm(self, node: str, ppm: int) -> None:
        """Speed up the wall clock by `ppm` parts per million: 1_000_000 is twice as fast, and 0 is normal."""

    async def freeze_clock(self, node: str, on: bool) -> None:
        """Stop the wall clock if `on` is set, else let it run again."""


@runtime_checkable
class InterceptsConnections(Protocol):
    """A network that can put a proxy between an application and one of its dependencies."""

    async def intercept(self, node: str, sources: Sequence[str], settings: tuple[Any, ...]) -> int | None:
        """Disturb the connections to a node with these `harness.faults.connections.Settings`.

        Args:
            sources: The nodes that open the connections; empty for all but the node's replicas.

        Returns:
            How many open connections it had to reset; None if the node accepts none, so that nothing was changed.
        """

    async def release(self, node: str) -> tuple[int, Sequence[tuple[float, str, str, str]]]:
        """End the fault. Returns how many messages it has disturbed, and an `Exchange` for the latest of them."""


def list_capabilities(*interfaces: type) -> frozenset[str]:
    """Return the names in `CAPABILITIES` of the protocols that any of these classes implements."""
    names = set()
    for name, capability in CAPABILITIES.items():
        if any(issubclass(interface, capability) for interface in interfaces):
            names.add(name)
    return frozenset(names)


CAPABILITIES: Final[Mapping[str, type]] = {
    "shapes": ShapesLinks,
    "clogs": ClogsLinks,
    "ports": BlocksPorts,
    "connections": InterceptsConnections,
    "stops": StopsProcesses,
    "limits": LimitsProcesses,
    "freezes": FreezesMachines,
    "disk-failures": BreaksDisks,
    "rates": DriftsClocks,
}
"""Capabilities by the name that faults use to require them."""
CLIENTS: Final = "clients"
"""The capability that clients connect over real TCP, so that a proxy can intercept them."""
POWER_OFF: Final = "power off"
"""The capability to discard unsynced data. An environment reports it as unavailable if this machine cannot."""
TRACER: Final = "tracer"
"""In `FaultKind.uses`: on real nodes the fault traces the servers, so a plan that has it cannot trace their files."""


class Proxy(Protocol):
    """A proxy between the clients and the nodes (`faults/client_proxy.py`).

    Attributes:
        cluster: The cluster with the proxy's addresses.
    """

    cluster: Cluster

    def on_event(self, op: Op) -> None:
        """Receive the next event of the history."""


class Cluster:
    """Nodes that are up, with the system started on them. Each environment has a subclass.

    Attributes:
        nodes: Names, in order, without the nodes of groups.
        group_roles: The role of each node of a group (`splitbrain/plan/groups.py`).
        net, processes, clocks, disks: The fault interfaces; None where the environment has none.
        files: None unless real servers are traced.
        proxy: None unless the plan has faults between clients and servers. The controller sets it.
        undo_log: The run's undo log; None outside a run. The controller sets it.
        members: The nodes as the system sees them, for the whole run; None in the simulation.
        image: The servers' container image; None if the harness did not choose an image.
        upgrade_image: The image that a rolling upgrade installs; the same as `image` if it installs no other.
        faulty_port: The port that the fault `port` blocks; 0 for the client port.
        key_prefix: Separates this run's keys from those of earlier runs; "" for a new cluster.
        aliases: The names by which the servers know each node, if they are not "n1" and "n2".
        offline: The nodes that have no network now, because their server is stopped.
        unlinked: The nodes outside the network in which faults act. Their links cannot be probed.
        backend_nodes: The dependencies of an application, if `Plan.is_application`. No client connects to them.
    """

    nodes: tuple[str, ...] = ()
    group_roles: Mapping[str, str] = MappingProxyType({})
    net: Net | None = None
    processes: Processes | None = None
    clocks: Clocks | None = None
    disks: Disks | None = None
    files: Files | None = None
    proxy: Proxy | None = None
    undo_log: UndoLog | None = None
    members: Members | None = None
    image: Image | None = None
    upgrade_image: Image | None = None
    faulty_port: int = 0
    key_prefix: str = ""
    aliases: Mapping[str, Sequence[str]] = MappingProxyType({})
    offline: Set[str] = frozenset()
    unlinked: Set[str] = frozenset()
    backend_nodes: Set[str] = frozenset()

    @property
    def client_facing_nodes(self) -> tuple[str, ...]:
        """The nodes that clients connect to, as in `Plan.client_facing_nodes`."""
        application = tuple(node for node, role in self.group_roles.items() if role == APPLICATION)
        return application or tuple(node for node in self.nodes if node not in self.backend_nodes)

    @property
    def all_nodes(self) -> tuple[str, ...]:
        """`nodes`, followed by the nodes of the groups."""
        return (*self.nodes, *self.group_roles)

    async def wait_for_groups(self, timeout_s: float) -> None:
        """Return once the nodes of all groups are ready. Raises `SetupError` if one exits, or after `timeout_s`."""

    def address(self, node: str) -> tuple[str, int]:
        """Return the host and port where a client reaches the node's server."""
        raise NotImplementedError

    def for_clients(self) -> Cluster:
        """Return the cluster whose addresses clients get: this one, unless there is a proxy."""
        return self if self.proxy is None else self.proxy.cluster

    @property
    def outlives_run(self) -> bool:
        """Whether the servers are the user's, so that every change must be recorded in `undo_log`."""
        return self.undo_log is not None and bool(self.undo_log.targets)

    def describe_location(self, node: str) -> Mapping[str, str]:
        """Return what `cleanup` needs to find the node's current address; nothing if its address is permanent."""
        return {}

    async def undo_faults(self) -> None:
        """If the cluster outlives the run, undo all that was done through its fault interfaces, without evidence."""

    async def collect_logs(self, directory: Path) -> None:
        """Write every node's logs to `directory/<node>/`. For an unreachable node, write a note instead of raising."""
        raise NotImplementedError

    async def exited(self, node: str) -> str | None:
        """Describe a node's exited programs by exit code and last log lines; None if all run, or that is unknown."""
        return None

    def list_exits(self) -> list[ServerExit] | None:
        """List the unexpected exits so far; None if this environment cannot detect exits."""
        return None

    def list_slow_stops(self) -> list[Overrun]:
        """List the stops so far that took longer than their limit, and so ended with a kill."""
        return []

    async def notice_exits(self, node: str) -> None:
        """Return once `list_exits` has all exits of this node that have happened."""

    def install_upgrade(self, node: str) -> None:
        """Make a stopped node run the version that the options `upgrade_…` name, from its next start on."""
        raise InfrastructureError(f"{node}: this environment cannot upgrade a server.")

    async def run_in_upgrade_image(self, command: Sequence[str]) -> str:
        """Run a command in `upgrade_image`, and return its output; "" if it fails, or there is no such image."""
        return ""

    def stop_preloading(self, node: str) -> bool:
        """Start a node's programs without libfaketime from now on. Returns whether they had it."""
        return False

    def find_host_failure(self) -> str:
        """Return a sentence if the machine that runs the nodes has failed (a full disk); "" if not, or unknown."""
        return ""

    def log_tail(self, node: str) -> str:
        """Return the end of a server's log; "" if it cannot be read during the run. Called from another thread."""
        return ""


@runtime_checkable
class ObservesNodes(Protocol):
    """A cluster that reports its nodes' actions synchronously, so that a fault can be injected at an exact step."""

    def listen(self, listener: Callable[[str, str, str], None]) -> None:
        """Call `listener(node, event, text)` at every event.

        The text is the line for "log", the path for disk events ("append", "sync", ...), and the destination for "send"
        and "sent".
        """

    def crash_now(self, node: str, *, power: bool) -> None:
        """Kill the node's process in the middle of its current step; with `power`, also lose unsynced data."""

    def block_links_now(self, links: Iterable[Link]) -> None:
        """Block these links immediately, until the next `Net.cut`."""


@runtime_checkable
class Traced(Protocol):
    """A simulation. Its runs have a digest: with equal seeds and worlds, the digests are equal."""

    def digest(self) -> str:
        """Return a hash of everything that has happened so far, in order."""

    def streams(self) -> Streams:
        """Return the random streams of the latest event loop. All randomness in the run must come from them."""

    def note(self, op: Op) -> None:
        """Add this event of the history to the digest."""

    def configure(self, fields: Mapping[str, Any]) -> None:
        """Apply a plan's `world` to all later event loops. Raises PlanError for an unknown field."""


# ── systems under test ───────────────────────────────────────────────────────────────────────────────────────────────


class Option(msgspec.Struct, frozen=True):
    """A command-line option of a system, a workload or an environment.

    Attributes:
        name: With underscores: "heartbeat_ms" is typed as `--heartbeat-ms`.
        default: Its type is the option's type. An integer whose name ends in "_ms" also takes times such as "2s".
        help: One line for `--help`, which adds the default.
        choices: The allowed values of a string; empty allows any.
        maximum, minimum: The bounds of a number, inclusive.
        metavar: The value's placeholder in `--help`; by default, the name of its type. A float with the placeholder
            TIME is in seconds, and also takes times such as "2m".
        is_implicit: Whether a plan omits it while it has its default.
        separator: Between the items of a list-valued string, usually ",". Repeating the flag then adds to the list.
        applies: The condition under which the option has an effect. Setting it for another run is an error.
    """

    name: str
    default: str | int | float | bool
    help: str
    choices: tuple[str, ...] = ()
    maximum: int = 1_000_000_000
    minimum: int = -1_000_000_000
    metavar: str = ""
    is_implicit: bool = False
    separator: str = ""
    applies: Condition | None = None


class Disk(Protocol):
    """A node's files. The simulated implementation can lose unsynced data. Paths are relative and '/'-separated."""

    def read(self, path: str) -> bytes:
        """Return the whole file. Raises `FileNotFoundError` if there is none."""

    def append(self, path: str, data: bytes) -> None:
        """Add to the end of a file, and create it if needed. Raises `OSError` with ENOSPC if the disk is full."""

    def write(self, path: str, data: bytes) -> None:
        """Replace the whole content (not atomic; write a temporary file, `sync`, then `rename`)."""

    def truncate(self, path: str, size: int) -> None:
        """Shorten the file to `size` bytes. Raises `ValueError` if it is shorter than that."""

    def rename(self, old: str, new: str) -> None:
        """Atomically replace `new` by `old`."""

    def remove(self, path: str) -> None:
        """Delete a file. Raises `FileNotFoundError` if there is none."""

    def sync(self, path: str) -> None:
        """Make the file and its directory entry durable (fsync)."""

    def list(self) -> list[str]:
        """List all file names, sorted."""


class Machine(Protocol):
    """A server's access to disk, clocks and randomness. It is injected, so the server also runs in the simulation."""

    @property
    def name(self) -> str:
        """The name of the node, such as "n1"."""

    @property
    def disk(self) -> Disk:
        """The node's files, which outlive its process."""

    @property
    def random(self) -> Random:
        """The server's only source of randomness. In the simulation, it is derived from the run's seed."""

    def monotonic_ns(self) -> int:
        """Read the monotonic clock, in nanoseconds. Only differences are meaningful."""

    def wall_ns(self) -> int:
        """Read the node's wall clock, in nanoseconds since 1970. Clock faults change it."""

    def log(self, message: str) -> None:
        """Write one line to the node's log."""


@runtime_checkable
class Simulated(Protocol):
    """A system whose server can run inside the simulation."""

    def program(
        self, machine: Machine, addresses: Mapping[str, tuple[str, int]], options: Mapping[str, Any]
    ) -> Awaitable[None]:
        """Serve forever on `machine`, with the system's `options`. `addresses` has each node's (host, port).

        When the node is killed, it is cancelled without cleanup: code after an await may never run.
        """

    @property
    def port(self) -> int:
        """Where each simulated node listens."""


@runtime_checkable
class SwitchesOver(Protocol):
    """A system whose leader hands over to a follower on request."""

    def switch_over(self, leader: Node, follower: Node) -> Any:
        """Ask the leader to hand over, and raise if it refuses. It may be a coroutine or a plain function."""


@runtime_checkable
class ChangesMembers(Protocol):
    """A system whose nodes can be removed from and added to a running cluster."""

    async def members(self, cluster: Cluster) -> tuple[str, ...] | None:
        """Return the members according to the leader; None while there is no leader."""

    async def remove_node(self, cluster: Cluster, node: str) -> str | None:
        """Remove a node from the cluster. Returns None on success, else the system's error message."""

    async def add_node(self, cluster: Cluster, node: str) -> str | None:
        """Add a node to the cluster. Returns None on success, else the system's error message."""


# ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────────


class Nemesis(Protocol):
    """Injects and heals faults."""

    async def invoke(self, op: Op) -> Op:
        """Inject or heal a fault. The completion is an `ok` with evidence in its value, or else has an error."""


Progress = Callable[[str], None]
"""Called with a line about the current step."""
