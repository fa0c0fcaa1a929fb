"""Opens the clients of a run: those of the workload, and those whose operations are not recorded."""

from __future__ import annotations

from functools import partial

from splitbrain.harness.clients.fresh_keys import UNSUPPORTED, FreshKeys
from splitbrain.harness.clients.urls import is_program
from splitbrain.harness.planning.plan_guarantees import checks_sessions
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.clients_by_node import ClientsByNode
from splitbrain.harness.runs.unrecorded import UnrecordedClients
from splitbrain.interfaces.protocols import Client, Cluster
from splitbrain.randomness.streams import Streams


class RunClients:
    """The clients of one run.

    Attributes:
        key_prefix: The prefix of each key, to keep it apart from those of earlier runs; "" if nothing.
        unrecorded: For probes and audits. They have their own random streams, so they don't change the workload.
    """

    def __init__(self, test: Test, cluster: Cluster, streams: Streams, run_id: str) -> None:
        plan = test.plan
        self._test = test
        self._cluster = cluster
        self._streams = streams
        # If a checker treats a process as one session, the process must keep its client program when it changes nodes.
        self._hops = test.workload.switches_nodes or (is_program(plan.options) and checks_sessions(test))
        self.key_prefix = _choose_key_prefix(test, cluster, run_id)
        open_unrecorded = partial(self._open, Streams(plan.seed), hops=False, timeout_s=plan.op_timeout_s)
        self.unrecorded = UnrecordedClients(open_unrecorded, plan.op_timeout_s)

    def open_for_worker(self, worker: int, process: int, timeout_s: float) -> Client:
        """Open the client of one of the workload's processes."""
        open_at_node = partial(self._open, self._streams, process=process, hops=self._hops, timeout_s=timeout_s)
        home = self._test.plan.find_home_node(worker)
        if self._hops or self._test.clients.follows_node:  # a session that switches nodes must stay with one client
            return open_at_node(home)
        return ClientsByNode(open_at_node, home)

    def _open(self, streams: Streams, home: str, process: int, *, hops: bool, timeout_s: float) -> Client:
        """Open a client that connects to `home`. With `hops`, operations name other nodes throughout the run."""
        test = self._test
        options = test.settings | {"deadline_s": timeout_s, "hops": hops}
        seed = streams.stream(f"client/{process}").getrandbits(32)
        client = test.clients.client(self._cluster.for_clients(), home, options, seed)
        workload = test.workload.without(find_unsupported_operations(test))
        client = workload.wrap_client(client, test.plan, test.clients.find_value_bytes_max())
        return FreshKeys(client, self.key_prefix) if self.key_prefix else client


def find_unsupported_operations(test: Test) -> frozenset[str]:
    """Return the workload's optional operations that the system or its client program lacks."""
    return test.workload.find_optional(test.plan).difference(test.clients.find_operations() or ())


def _choose_key_prefix(test: Test, cluster: Cluster, run_id: str) -> str:
    if test.clients.isolates_runs:
        return ""
    if cluster.key_prefix:
        return cluster.key_prefix
    can_prefix_keys = not test.workload.operations & UNSUPPORTED
    return f"{run_id}-" if test.system.may_hold_old_data and can_prefix_keys else ""
