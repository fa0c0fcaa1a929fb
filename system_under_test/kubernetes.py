"""The Kubernetes control plane (https://kubernetes.io), laid out as kubeadm does it.

    splitbrain run kubernetes
    splitbrain run kubernetes --workload pod-networks --nemesis pause --target lease-holder:manager

Each node runs etcd, an API server that uses only that etcd, and a controller manager that uses only that API server.
There is no kubelet, so no Pod runs. There are two leaders: `--target leader` is etcd's, and `--target lease-holder` is
the node whose manager holds the Lease. docs/reference/systems.md has the rest.
"""

from __future__ import annotations

import asyncio
import dataclasses
import hashlib
import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from urllib3 import HTTPConnectionPool

from splitbrain.base.blocking_calls import call
from splitbrain.base.errors import PlanError
from splitbrain.harness import products as sb
from splitbrain.interfaces.protocols import Cluster
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.system_under_test import etcd
from splitbrain.system_under_test.kubernetes_client import (
    NAMESPACE,
    NODES,
    READ,
    ApiSession,
    ConfigMapStore,
    KubernetesClient,
    open_api,
    send_request,
)

LEASE_TIMES = {
    "short": {"lease-duration": "6s", "renew-deadline": "4s", "retry-period": "1s"},
    "default": {"lease-duration": "15s", "renew-deadline": "10s", "retry-period": "2s"},
}
LEASE = sb.Option(
    name="lease",
    default="short",
    help="how long the managers' Lease lasts: 6 s, or Kubernetes' default of 15 s",
    choices=tuple(LEASE_TIMES),
)
LEASE_PATH = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
FATAL_EXIT_CODES = (1, 255)
"""The exit statuses of a program that gives up, after an error or a fatal line in its log. A panic exits with 2."""
PROBE = "splitbrain-probe"
"""The Node that shows at the end of a run whether a manager works."""
PROBE_S = 20.0
"""How long an API server may take to create or show that Node."""
QUERY_TIMEOUT_S = 0.8
"""How long a program may take to respond to the harness, which itself waits for a second."""

# The files of a node.
CERTIFICATE = "certificate.pem"
KEY = "key.pem"
SIGNING_KEY = "service-accounts.pem"
TOKENS = "tokens.csv"
KUBECONFIG = "kubeconfig.json"


def format_url(node: sb.Node, port: str) -> str:
    """Format the named port of a node. All of them speak TLS."""
    return f"https://{node.host}:{node.ports[port]}"


def format_command(program: str, flags: Mapping[str, Any]) -> list[str]:
    """Build a command line with long flags."""
    return [program, *(f"--{flag}={value}" for flag, value in flags.items())]


def format_etcd_command(node: sb.Node, cluster: sb.Members) -> list[str]:
    """etcd admits only peers and clients that have the run's certificate."""
    flags = {
        "name": node.name,
        "data-dir": f"{node.data}/etcd",
        "listen-client-urls": format_url(node, "etcd"),
        "advertise-client-urls": format_url(node, "etcd"),
        "listen-peer-urls": format_url(node, "peer"),
        "initial-advertise-peer-urls": format_url(node, "peer"),
        "initial-cluster": ",".join(f"{peer.name}={format_url(peer, 'peer')}" for peer in cluster.nodes),
    }
    for prefix in ("", "peer-"):
        flags[f"{prefix}cert-file"] = f"{node.files}/{CERTIFICATE}"
        flags[f"{prefix}key-file"] = f"{node.files}/{KEY}"
        flags[f"{prefix}trusted-ca-file"] = f"{node.files}/{CERTIFICATE}"
        flags[f"{prefix}client-cert-auth"] = "true"
    return format_command("etcd", flags)


def format_api_server_command(node: sb.Node) -> list[str]:
    """The API server admits only clients that have the run's token."""
    flags = {
        "bind-address": node.host,
        "advertise-address": node.host,
        "secure-port": node.ports["client"],
        "tls-cert-file": f"{node.files}/{CERTIFICATE}",
        "tls-private-key-file": f"{node.files}/{KEY}",
        "token-auth-file": f"{node.files}/{TOKENS}",
        "anonymous-auth": "false",
        "authorization-mode": "AlwaysAllow",
        "etcd-servers": format_url(node, "etcd"),
        "etcd-cafile": f"{node.files}/{CERTIFICATE}",
        "etcd-certfile": f"{node.files}/{CERTIFICATE}",
        "etcd-keyfile": f"{node.files}/{KEY}",
        # It refuses to start without these, although there are no Pods and no Services.
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": f"{node.files}/{SIGNING_KEY}",
        "service-account-signing-key-file": f"{node.files}/{SIGNING_KEY}",
        "service-cluster-ip-range": "192.168.255.0/24",
        # These two save writes and time at every start.
        "endpoint-reconciler-type": "none",
        "enable-priority-and-fairness": "false",
    }
    return format_command("kube-apiserver", flags)


def format_manager_command(node: sb.Node, lease: str) -> list[str]:
    """The manager runs one controller, which gives each Node a /24 of the cluster's network."""
    flags = {
        "kubeconfig": f"{node.files}/{KUBECONFIG}",
        "secure-port": "0",
        "controllers": "node-ipam-controller",
        "allocate-node-cidrs": "true",
        "cluster-cidr": "10.0.0.0/8",
    }
    for name, duration in LEASE_TIMES[lease].items():
        flags[f"leader-elect-{name}"] = duration
    return format_command("kube-controller-manager", flags)


def format_files(node: sb.Node, cluster: sb.Members) -> dict[str, str | bytes]:
    """Return the secrets of the run, by file name. The token is its password."""
    certificate = sb.make_certificate(cluster)
    server = {"server": format_url(node, "client"), "certificate-authority": f"{node.files}/{CERTIFICATE}"}
    kubeconfig = {
        "clusters": [{"name": "own", "cluster": server}],
        "users": [{"name": "splitbrain", "user": {"token": cluster.password}}],
        "contexts": [{"name": "own", "context": {"cluster": "own", "user": "splitbrain"}}],
        "current-context": "own",
    }
    return {
        CERTIFICATE: certificate.certificate,
        KEY: certificate.key,
        SIGNING_KEY: make_signing_key(cluster.password),
        TOKENS: f"{cluster.password},splitbrain,splitbrain,system:masters\n",
        KUBECONFIG: json.dumps(kubeconfig),
    }


def make_signing_key(password: str) -> bytes:
    """Derive the key of service accounts, as PEM. It cannot be the certificate's key, since Ed25519 is rejected."""

    digest = hashlib.sha224(f"service accounts {password}".encode()).digest()  # less than the curve's order
    key = ec.derive_private_key(int.from_bytes(digest), ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())


def fetch_etcd_status(node: sb.Node) -> sb.Status:
    """Return the status of a node's etcd."""
    with sb.open_http(node, QUERY_TIMEOUT_S, port="etcd", tls=sb.make_tls_context(node.members)) as http:
        return etcd.read_status(http)


def read_lease(node: sb.Node) -> tuple[int, str]:
    """Return the Lease's transition count and its holder. The cache serves this even without a quorum."""
    with open_api(node, QUERY_TIMEOUT_S) as api:
        lease = send_request(api, "GET", f"{LEASE_PATH}?resourceVersion=0")["spec"]
    # A manager calls itself HOSTNAME_UUID, and a container's host name is its node's name.
    holder, _, _ = lease["holderIdentity"].partition("_")
    return lease["leaseTransitions"], holder


def explain_not_ready(api: HTTPConnectionPool, *, is_new: bool) -> str:
    """Return why an API server is not ready; "" if it is. A new cluster has yet to create two objects."""
    status, _ = sb.request_json(api, "GET", "/readyz")
    if status != HTTPStatus.OK:
        return "the API server is not ready"
    if is_new and send_request(api, "GET", LEASE_PATH, unless=(HTTPStatus.NOT_FOUND,)) is None:
        return "no manager has taken the Lease"
    if is_new and send_request(api, "GET", NAMESPACE, unless=(HTTPStatus.NOT_FOUND,)) is None:
        return "there is no namespace yet"
    return ""


def has_working_manager(node: sb.Node) -> bool:
    """Create the Node `PROBE` at this API server unless it exists, and return whether it has a pod network yet."""
    with open_api(node, PROBE_S) as api:
        send_request(api, "POST", NODES, {"metadata": {"name": PROBE}}, unless=(HTTPStatus.CONFLICT,))
        return "podCIDR" in send_request(api, "GET", f"{NODES}/{PROBE}")["spec"]


class Kubernetes(sb.KeyValue):
    """etcd, an API server and a controller manager on each node."""

    name = "kubernetes"
    summary = "Kubernetes' control plane: etcd, API server and controller manager"
    version = "1.34.3"
    # The official images hold one program each, and a node needs all three.
    versions = {
        "1.34.3": sb.conda(
            "kubernetes-server=1.34.3",
            "bin/kube-apiserver",
            "bin/kube-controller-manager",
            on=etcd.Etcd.versions["3.5.16"],
        ),
    }
    upgrades = sb.Upgrades(reach="next-minor", version_command=("kube-apiserver", "--version"))
    programs = ("etcd", "apiserver", "manager")
    uses_libc_clock = False

    ports = {"client": 6443, "etcd": 2379, "peer": 2380}
    # An API server needs about four seconds of CPU time to start.
    lifecycle = sb.Lifecycle(
        start_s=300,
        elect_s=5,
        recover_s=45,
        are_estimates=True,
        harmless_log="panicked: false",  # after a client has given up
    )
    has_lease = True
    events = {
        **etcd.Etcd.events,
        "acquired": "uccessfully acquired lease",
        "lost": "leaderelection lost",
    }
    defaults = {
        "rate": 30.0,
        # A restart takes seconds, so the usual faults would keep the cluster down.
        "nemesis": ("partition", "kill", "pause"),
        "target": "leader",
        "interval_s": 8.0,
        "duration_s": 6.0,
    }

    options = (READ, LEASE)
    # No increment: the guarantees below could not distinguish counter ids from pod networks.
    operations = (sb.KeyValue.operations - {"increment"}) | {
        "put",
        "delete",
        "read-at",
        "watch",
        "events",
        "generate",
        sb.LARGE_VALUE,
    }
    hunt_options = {"read": READ.choices}
    guarantees = sb.GuaranteeTable(
        {"read": READ.choices},
        sb.stale_reads(read=["any"]),
        sb.AllowedViolation(
            guarantees="linearizability",
            reason="a cache need only be as new as what this client has seen",
            read=["not-older"],
        ),
        sb.AllowedViolation(
            guarantees="unique-ids",
            reason="a manager can lose the Lease before it notices, and the API server still accepts its writes",
            anomalies="duplicate-id",
        ),
        guarantees=("linearizability", "durability", "read-your-writes", "monotonic-reads", "unique-ids"),
    )

    def check_plan(self, plan: Plan) -> None:
        if plan.on != "docker":
            raise PlanError("kubernetes runs only with --on docker, where a manager's host name tells its node.")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> Any:
        """Start all programs concurrently; each waits for the previous one. The harness restarts them like a kubelet.

        An API server exits if etcd does not serve while it starts, and a manager when it has lost the Lease.
        """
        return {
            "etcd": sb.Start(command=format_etcd_command(node, cluster), files=format_files(node, cluster)),
            "apiserver": sb.Start(
                command=format_api_server_command(node), restarts=True, expected_exits=FATAL_EXIT_CODES
            ),
            "manager": sb.Start(
                command=format_manager_command(node, options["lease"]), restarts=True, expected_exits=FATAL_EXIT_CODES
            ),
        }

    def status(self, node: sb.Node) -> sb.Status:
        """Report whether the node's etcd is the leader, and whether Kubernetes is ready there."""
        status = fetch_etcd_status(node)
        with open_api(node, QUERY_TIMEOUT_S) as api:
            version = send_request(api, "GET", "/version")["gitVersion"].removeprefix("v")
            not_ready_reason = status.not_ready_reason or explain_not_ready(api, is_new=not node.members.formed)
        return dataclasses.replace(status, not_ready_reason=not_ready_reason, version=version)

    async def find_stalled(self, cluster: Cluster) -> str:
        """Most workloads need no manager, and one that keeps exiting is restarted. So give the managers some work."""
        nodes = self.members_of(cluster).nodes
        results = await asyncio.gather(*(call(has_working_manager, node) for node in nodes), return_exceptions=True)
        if True in results:  # the others are False, or exceptions
            return ""
        return "no manager gave a new Node its pod network"

    async def cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Find both leaders. Each program is queried separately, since a fault may affect only one."""
        nodes = self.members_of(cluster).nodes
        statuses, leases = await asyncio.gather(
            asyncio.gather(*(call(fetch_etcd_status, node) for node in nodes), return_exceptions=True),
            asyncio.gather(*(call(read_lease, node) for node in nodes), return_exceptions=True),
        )
        # A program that did not respond has an exception in its place.
        results = {}
        for node, status in zip(nodes, statuses, strict=True):
            if isinstance(status, sb.Status):
                results[node.name] = status
        # A cache may be stale, so believe the one that has seen the most transitions.
        known_leases = [lease for lease in leases if isinstance(lease, tuple)]
        _transitions, holder = max(known_leases, default=(0, None))
        return dataclasses.replace(self.find_leaders(results), lease_holder=holder)

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> KubernetesClient:
        return KubernetesClient(self, self.members_of(cluster), home, {**options, "session": ApiSession()})

    def connect(self, node: sb.Node, options: Mapping[str, Any], timeout_s: float) -> ConfigMapStore:
        return ConfigMapStore(open_api(node, timeout_s), read=options["read"], session=options["session"])


SYSTEM = Kubernetes()
