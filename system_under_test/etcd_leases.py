"""etcd for clients that rely on leases.

    splitbrain run etcd-leases

A lease expires if it isn't renewed for four seconds. Here, values last as long as a lease that one client keeps
alive. For locks, see `etcd_holders.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import cycle
from threading import Thread
from typing import Any

from urllib3 import HTTPConnectionPool

from splitbrain.base import clock
from splitbrain.harness import products as sb
from splitbrain.system_under_test.etcd import Etcd, EtcdStore, send_request

LEASE_ID = "1"
TTL_S = 4
RENEW_EVERY_S = 0.5
RENEWAL_TIMEOUT_S = 0.5
"""Short, so that a silent member leaves time to try the others before the lease expires."""
NEXT_MEMBER_AFTER_S = 0.05
GIVE_UP_AFTER_S = 5 * TTL_S
"""A new leader extends all leases, so a renewal may still succeed long after `TTL_S`."""


class Lease:
    """A lease that is renewed as in client libraries: through one member until it fails, then through the next."""

    def __init__(self, nodes: Sequence[sb.Node]) -> None:
        send_request(sb.open_http(nodes[0], TTL_S), "lease/grant", ID=LEASE_ID, TTL=TTL_S)
        self._renewed_ns = clock.monotonic_ns()
        self._ended_ns: int | None = None
        Thread(target=self._keep_alive, args=(nodes,), daemon=True).start()

    @property
    def is_lapsed(self) -> bool:
        """Whether etcd was entitled to revoke the lease, because no member acknowledged a renewal in time."""
        return self._age_s() > TTL_S

    def _keep_alive(self, nodes: Sequence[sb.Node]) -> None:
        for node in cycle(nodes):
            with suppress(OSError, sb.Refused):
                self._renew_until_expired(sb.open_http(node, RENEWAL_TIMEOUT_S))
                break
            if self._age_s() > GIVE_UP_AFTER_S:
                break
            clock.sleep_s(NEXT_MEMBER_AFTER_S)
        self._ended_ns = clock.monotonic_ns()

    def _renew_until_expired(self, http: HTTPConnectionPool) -> None:
        """Renew the lease through one member, until it reports the lease as expired. Raises if the member fails."""
        while True:
            # etcd restarts the lease's time at some point after this, so the lease lasts at least `TTL_S` from here.
            sent_ns = clock.monotonic_ns()
            response = send_request(http, "lease/keepalive", ID=LEASE_ID)
            if "result" not in response:  # a stream reports its errors with status 200
                raise OSError(str(response))
            if "TTL" not in response["result"]:  # the gateway omits a TTL of zero
                return
            self._renewed_ns = sent_ns
            clock.sleep_s(RENEW_EVERY_S)

    def _age_s(self) -> float:
        """Return the time from the last renewal until now, or until the renewals ended.

        The age stops increasing once the renewals have ended. So a lease that etcd revoked too early never counts as
        lapsed, and the values that vanished with it count as lost.
        """
        until_ns = clock.monotonic_ns() if self._ended_ns is None else self._ended_ns
        return (until_ns - self._renewed_ns) / 1e9


class LeasingStore(EtcdStore):
    """A connection that attaches every value to the lease."""

    lease_id = LEASE_ID

    def __init__(self, node: sb.Node, lease: Lease, serializable: bool, timeout_s: float) -> None:
        super().__init__(node, serializable=serializable, timeout_s=timeout_s)
        self.lease = lease

    def read(self, key: str, serializable: bool) -> tuple[str | None, int]:
        """Read, but discard the result if etcd had the right to delete the value."""
        result = super().read(key, serializable)
        if self.lease.is_lapsed:
            raise sb.Refused("the lease could not be renewed in time")
        return result


class EtcdLeases(Etcd):
    """etcd, with one lease that all clients share."""

    name = "etcd-leases"
    summary = "etcd, with values that last as long as a lease"
    defaults = {"workload": "set"}  # it reports every element that vanishes

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Grant the lease, and start renewing it through the leader."""
        leader_first = sorted(cluster.nodes, key=lambda node: not self.status(node).is_leader)
        self.lease = Lease(leader_first)

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> EtcdStore:
        return LeasingStore(node, self.lease, serializable=options["read"] == "serializable", timeout_s=timeout_s)


SYSTEM = EtcdLeases()
