"""etcd for clients that rely on leases: `splitbrain run --system etcd-leases`

A lease expires if it isn't renewed for four seconds. Here, values last as long as a lease that one client keeps
alive. For locks, see `etcd_holders.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import cycle
from threading import Thread
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.base import clock
from splitbrain.system_under_test.etcd import Etcd, Store, ask

TTL_S = 4
PAUSE_S = 0.5


class Lease:
    """A lease that is renewed as in client libraries: through one member until it fails, then through the next."""

    number = "1"

    def __init__(self, nodes: Sequence[sb.Node]) -> None:
        ask(sb.Http(nodes[0], TTL_S), "lease/grant", ID=self.number, TTL=TTL_S)
        self._renewed_ns, self._ended_ns = clock.monotonic_ns(), 0
        Thread(target=self._keep_alive, args=(nodes,), daemon=True).start()

    @property
    def is_lapsed(self) -> bool:
        """Whether etcd was entitled to revoke the lease, because no member confirmed a renewal in time."""
        return self._age_s() > TTL_S

    def _keep_alive(self, nodes: Sequence[sb.Node]) -> None:
        for node in cycle(nodes):
            with suppress(OSError, sb.Refused):
                self._renew(sb.Http(node, PAUSE_S))
                break
            if self._age_s() > 5 * TTL_S:  # a new leader extends all leases, so a late renewal may still succeed
                break
            clock.sleep_s(PAUSE_S / 10)
        self._ended_ns = clock.monotonic_ns()

    def _renew(self, http: sb.Http) -> None:
        """Renew the lease until the member says that it has expired."""
        while True:
            sent_ns = clock.monotonic_ns()
            answer = ask(http, "lease/keepalive", ID=self.number)
            if "result" not in answer:  # a stream reports its errors with status 200
                raise OSError(str(answer))
            if "TTL" not in answer["result"]:
                return
            self._renewed_ns = sent_ns
            clock.sleep_s(PAUSE_S)

    def _age_s(self) -> float:
        """The time from the last renewal until now, or until the renewals ended."""
        return ((self._ended_ns or clock.monotonic_ns()) - self._renewed_ns) / 1e9


class LeasingStore(Store):
    def __init__(self, node: sb.Node, lease: Lease, *settings: Any) -> None:
        super().__init__(node, *settings)
        self.kept = lease
        self.lease_id = lease.number

    def read(self, key: str, serializable: bool) -> tuple[str | None, int]:
        result = super().read(key, serializable)
        if self.kept.is_lapsed:
            raise sb.Refused("the lease could not be renewed in time")
        return result


class EtcdLeases(Etcd):
    summary = "etcd, with values that last as long as a lease"
    name = "etcd-leases"
    defaults = {"workload": "set"}

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Grant the lease, and start renewing it through the leader."""
        self.kept = Lease(sorted(cluster.nodes, key=lambda node: not self.status(node).leads))

    def connect(self, node: sb.Node, options: Mapping[str, Any], deadline_s: float) -> Store:
        return LeasingStore(node, self.kept, options["read"] == "serializable", deadline_s)


SYSTEM = EtcdLeases()
