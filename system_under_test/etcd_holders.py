"""An application that relies on etcd's lock to be the only active one.

    splitbrain run etcd-lock --fencing on

Each node runs two programs: `etcd`, and the application `holder`, which is `lease_holder.py`. The leader is the node
whose application holds the lock, whichever node is etcd's leader. The default fault, `etcd-lock-pause`, pauses the
application alone; all others affect the whole node unless `--target` specifies a program.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.faults.process import PAUSE
from splitbrain.system_under_test.etcd import Etcd, EtcdStore

PROGRAM = Path(__file__).with_name("lease_holder.py")
FENCING = sb.Option(
    name="fencing",
    default="off",
    help="whether etcd rejects the writes of a holder that was replaced",
    choices=("on", "off"),
)


class HolderStore(EtcdStore):
    """Sends increments to the application on a node, and reads from the etcd beside it."""

    def __init__(self, node: sb.Node, timeout_s: float) -> None:
        super().__init__(node, serializable=False, timeout_s=timeout_s)
        self.holder = sb.open_http(node, timeout_s=timeout_s, port="holder")

    def increment(self, key: str, number: int) -> int:
        """Add `number` to a counter, and return the sum."""
        status, response = sb.request_json(self.holder, "POST", "/increment", {"key": key, "number": number})
        if status == HTTPStatus.OK:
            return int(response)
        if status == HTTPStatus.CONFLICT:  # the application wrote nothing
            raise sb.Refused(response)
        raise OSError(response)

    def close(self) -> None:
        self.holder.close()
        super().close()


class EtcdLock(Etcd):
    """etcd with an application beside each member."""

    name = "etcd-lock"
    summary = "processes that increment counters under an etcd lock"
    image = ""  # etcd's official image has no Python
    versions = {"3.5.16": sb.apt("etcd-server", "python3", suite="trixie")}
    programs = ("etcd", "holder")
    executables = ["etcd", "python3"]

    ports = {**Etcd.ports, "holder": 8080}
    # A new holder has to wait for the old lease to expire, and perhaps for an etcd election before that.
    lifecycle = sb.Lifecycle(start_s=60, elect_s=8, recover_s=30, are_estimates=True)
    events = {
        "elected": "acquired the lease",
        "deposed": "lost the lease",
    }

    options = (FENCING,)
    hunt_options = {"fencing": FENCING.choices}
    operations = frozenset({"increment", "read"})
    reads_ranges = False
    has_versions = False  # the application does not report the revisions of its writes

    defaults = {
        "workload": "counter",
        "nemesis": ("etcd-lock-pause",),
        "duration_s": 8.0,  # the 3 s lease expires, and the next holder has time to write
        "rate": 40.0,
    }
    guarantees = sb.GuaranteeTable(
        {"fencing": FENCING.choices},
        sb.AllowedViolation(
            guarantees="linearizability unique-ids",
            reason="a lease can expire before its holder notices, and etcd still accepts the holder's writes",
            faults="partition kill pause etcd-lock-pause",
            anomalies="duplicate-id lost-increment lost-update conflicting-updates stale-read non-linearizable",
            fencing=["off"],
        ),
        workloads=["ids"],
        guarantees=["linearizability", "unique-ids"],
    )

    def release_recipe(self, version: str) -> sb.Recipe | None:
        return None  # an image from etcd's Go module lacks Python, which the holder needs

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> Any:
        """Start both programs concurrently. The application retries until its etcd responds."""
        settings = {
            "host": node.host,
            "ports": dict(node.ports),
            "is_fenced": options["fencing"] == "on",
        }
        holder = sb.Start(
            command=["python3", f"{node.files}/{PROGRAM.name}", f"{node.files}/settings.json"],
            files={PROGRAM.name: PROGRAM, "settings.json": json.dumps(settings)},
        )
        return {"etcd": super().start(node, cluster, options), "holder": holder}

    def status(self, node: sb.Node) -> sb.Status:
        """Report who holds the lease. A later holder has a higher fencing token, so the token serves as the term."""
        _, token = sb.request_json(sb.open_http(node, timeout_s=1, port="holder"), "GET", "/status")
        etcd = super().status(node)
        return sb.Status(
            is_leader=token > 0,
            term=token,
            not_ready_reason=etcd.not_ready_reason,
            version=f"on etcd {etcd.version}",
        )

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> EtcdStore:
        return HolderStore(node, timeout_s)


LOCK = EtcdLock()
PAUSE_LOCK_HOLDER = dataclasses.replace(
    PAUSE,
    summary="the lock holder is paused",
    needs={*PAUSE.needs, f"system {LOCK.name}"},
    target="leader:holder",
    noun="",  # reports call it by its name
    real_event="A client stalls while it holds a lock, in a long garbage collection.",
)
