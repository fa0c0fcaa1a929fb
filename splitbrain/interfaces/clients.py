"""The client side of a test. It is the system's own, a URL (`harness/clients/urls.py`) or a program."""

from __future__ import annotations

from collections.abc import Awaitable, Collection, Mapping, Sequence
from typing import Any, Final, Literal

from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import Digest, Node
from splitbrain.interfaces.protocols import Client, Cluster
from splitbrain.observations.circumstances import ClusterStatus

LARGE_VALUE: Final = "large-value"
"""Among a system's operations, this declares support for large string values."""
SLOW_REQUEST: Final = "slow-request"
"""Among a system's operations, this declares that its clients honour the option `slow_request_ms`."""
RANGE_READ: Final = "range-read"
"""Among the operations of a client program, this lets hunts send it transactions that read ranges."""
VALUE_BYTES_MAX: Final = 1_000_000

ReplicaMethod = Literal["read_replica", "digest_replica", "make_leader"]


class ClientFactory:
    """Creates the clients of a run, and declares what they can do. Only `client` must be implemented.

    A run calls `set_up_clients`, `check_clients`, `client` for each process, and `close_clients`.

    Attributes:
        operations: The `f` values that its clients understand; a family sets this. It may also list `LARGE_VALUE`
            and `SLOW_REQUEST`.
        value_bytes_max: The maximum size of a value in bytes, if it lists `LARGE_VALUE`.
        follows_node: Whether its client sends an operation to the node that the operation names. If not, the final
            reads open a client for each node.
        keeps_sessions: Whether a client remains usable after it has returned `info`, and still knows what its session
            has seen. In the workload `session`, patient clients then continue their session as a new process.
        why_no_proxy: A clause that explains why its clients cannot use a proxy; "" if they can. Hunts and default runs
            then leave out the faults between clients and servers.
        compares_by_reading: Whether its client detects a compare-and-set mismatch with a read. If reads may be stale,
            so may that result.
        reads_ranges: Whether its transactions can read ranges of keys.
        isolates_runs: Whether its clients use a new namespace in each run, so that their keys need no prefix.
        client_options: The names of the system's options that only its own clients use, and not its servers.
        only_leader_answers: Whether its clients send every request to the leader.
        queries_roles: Whether to call `query_leaders` when the servers' `Deployment` cannot name the leader.
        may_take_large_values: Whether large values may work although it does not list `LARGE_VALUE`.
        measured_value_bytes: The size of the largest value that a trial has written and read back; 0 if none.
        derived_conditions: The success conditions that `set_up_clients` has guessed, by request.
    """

    operations: frozenset[str] = frozenset()
    value_bytes_max: int = VALUE_BYTES_MAX
    follows_node: bool = False
    keeps_sessions: bool = False
    why_no_proxy: str = ""
    compares_by_reading: bool = False
    reads_ranges: bool = False
    isolates_runs: bool = False
    client_options: Collection[str] = ("read", "isolation")
    only_leader_answers: bool = False
    queries_roles: bool = False
    may_take_large_values: bool = False
    measured_value_bytes: int = 0
    derived_conditions: Mapping[str, str] = {}

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> Client:
        """Create the client of one process. It must not connect yet.

        Args:
            home: The node that receives requests, unless an operation names another.
            options: The value of each of `System.options`, by name, and "deadline_s": the seconds that one operation
                may take.
            seed: For any random choice of the client, so that simulated runs are reproducible.
        """
        raise NotImplementedError

    async def set_up_clients(self, cluster: Cluster, options: Mapping[str, Any], deadline_s: float) -> None:
        """Return once clients can be served. Called when the servers are ready: at the start, and after the faults.

        Raises:
            SetupError: They are not served by `deadline_s`, a time on the event loop's clock.
        """

    async def check_clients(self, cluster: Cluster, options: Mapping[str, Any]) -> None:
        """Raise `PlanError` if the clients violate the client protocol. Called once, just before the history begins."""

    def on_event(self, event: Op) -> None:
        """Called with each event of the history, so that clients can follow the leaders and the faults."""

    async def close_clients(self) -> None:
        """Stop whatever closed clients have left running. Called once, after the last operation."""

    def open_for_trial(self, cluster: Cluster, home: str, options: Mapping[str, Any], change: str) -> Client:
        """Create a client that tries large values with the operation `change`. Its failures are not the run's."""
        return self.client(cluster, home, {**options, "change": change}, 0)

    async def query_leaders(self, cluster: Cluster) -> ClusterStatus:
        """Ask each node for its role, through the client protocol. See `queries_roles`."""
        raise NotImplementedError

    def find_declared_operations(self) -> frozenset[str] | None:
        """Return the `f` values that the clients declare; None for programs that have not done so yet."""
        return self.operations

    def find_operations(self) -> frozenset[str] | None:
        """Return the declared operations, with `LARGE_VALUE` if a trial has shown that it works."""
        declared = self.find_declared_operations()
        return declared | {LARGE_VALUE} if declared and self.measured_value_bytes else declared

    def find_value_bytes_max(self) -> int:
        """Return the maximum size of a value in bytes."""
        return self.measured_value_bytes or self.value_bytes_max

    def find_level(self, options: Mapping[str, Any]) -> str:
        """Return the isolation level that transactions request; "" for the strongest, or if that is unknown."""
        return ""

    def are_nodes_assumed(self) -> bool:
        """Whether the clients cannot tell which node responded."""
        return False

    # ── optional access to single replicas, for the audits ───────────────────────────────────────────────────────────

    def read_replica(
        self, node: Node, keys: Sequence[str], options: Mapping[str, Any]
    ) -> Mapping[str, Any] | Awaitable[Mapping[str, Any]]:
        """Read up to 100 keys from a node's own copy, without contacting other nodes. The audits compare these.

        Without this method, they read through a client at each node, and see only what that shows.

        Returns:
            The value of each key that exists, in any form that is equal on equal replicas.
        """
        raise NotImplementedError

    def digest_replica(self, node: Node) -> Digest | Awaitable[Digest]:
        """Return a digest of a node's local data, for a system that cannot read the keys of every node."""
        raise NotImplementedError

    def make_leader(self, node: Node) -> bool | Awaitable[bool]:
        """Try to make a node the leader, and return whether it is. Calls may be repeated.

        Implement it together with `digest_replica` if `read_replica` works only on the leader. Where digests differ at
        the end of a run, each node is then made the leader in turn, so that the report can name the keys.
        """
        return False

    def has_replica_method(self, name: ReplicaMethod) -> bool:
        """Whether it implements one of the three methods above."""
        return getattr(type(self), name) is not getattr(ClientFactory, name)
