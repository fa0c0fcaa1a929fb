"""PostgreSQL under Patroni (https://patroni.readthedocs.io), with etcd on the same nodes.

    splitbrain run patroni --nemesis partition --target leader --fault-duration 30 --time-limit 60

Each node runs two programs, `etcd` and `patroni`. Patroni starts PostgreSQL itself, so that is part of the program
`patroni`. A fault affects both programs, unless its target specifies one, as `--target leader:etcd` does.

Anyone who can change Patroni's settings can run programs. So its REST API requires the run's password for changes, and
etcd, which stores the settings, requires the run's certificate.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from urllib3 import make_headers

from splitbrain.harness import products as sb
from splitbrain.system_under_test.postgres import (
    ACCESS_RULES,
    ISOLATION_LEVELS,
    SHARED_MEMORY_MIB,
    STANDBY_LAGS,
    SUPERUSER,
    PostgresClients,
)

PACKAGES = ("patroni", "postgresql-15", "python3-psycopg2", "python3-etcd", "etcd-server")
CERTIFICATE = "certificate.pem"
KEY = "key.pem"
ETCD_SECTIONS = {"v2": "etcd", "v3": "etcd3"}
"""The section of Patroni's configuration that selects each version of etcd's API."""

REPLICATION = sb.Option(
    name="replication",
    default="async",
    help="whether a commit waits for a standby: Patroni's synchronous_mode",
    choices=("async", "sync"),
)
ETCD_API = sb.Option(
    name="etcd_api",
    default="v3",
    help="the etcd API that Patroni uses",
    choices=tuple(ETCD_SECTIONS),
)
GUARANTEES = sb.GuaranteeTable(
    {  # the safest value of each option comes first
        "replication": ("sync", "async"),
        "read": ("primary", "auto", "replica"),
        "isolation": ("serializable", "repeatable-read", "read-committed"),
    },
    sb.AllowedViolation(
        guarantees="durability linearizability transactions read-your-writes monotonic-reads",
        reason="the primary acknowledges unreplicated commits, which are lost when a standby takes over",
        faults="partition kill pause",
        replication=["async"],
    ),
    sb.AllowedViolation(guarantees="linearizability transactions", reason=STANDBY_LAGS, read=["replica"]),
    sb.AllowedViolation(guarantees="read-your-writes monotonic-reads", reason=STANDBY_LAGS, read=["auto", "replica"]),
    isolation=ISOLATION_LEVELS,
)


def format_address(node: sb.Node, port: str) -> str:
    """Format the named port of a node as "host:number"."""
    return f"{node.host}:{node.ports[port]}"


def format_etcd_command(node: sb.Node, cluster: sb.Members) -> list[str]:
    """Build the command line of the node's etcd member, in which Patroni keeps its leader lock."""
    client_url = f"https://{format_address(node, 'etcd')}"
    peer_url = f"https://{format_address(node, 'peer')}"
    members = [f"{peer.name}=https://{format_address(peer, 'peer')}" for peer in cluster.nodes]
    command = [
        "etcd",
        f"--name={node.name}",
        f"--data-dir={node.data}/etcd",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_url}",
        # A member that has data ignores these three.
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster={','.join(members)}",
        "--initial-cluster-state=new",
        "--enable-v2",  # for --etcd-api v2; it is off by default
    ]
    for prefix in ("", "peer-"):
        command += [
            f"--{prefix}cert-file={node.files}/{CERTIFICATE}",
            f"--{prefix}key-file={node.files}/{KEY}",
            f"--{prefix}trusted-ca-file={node.files}/{CERTIFICATE}",
            f"--{prefix}client-cert-auth",
        ]
    return command


def configure_cluster(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that the first leader stores in etcd, for all nodes."""
    return {
        # The leader lock lasts for `ttl` seconds, and Patroni accepts no less than 20. It requires
        # loop_wait + 2 * retry_timeout <= ttl, so that an isolated leader steps down before its lock expires.
        "ttl": 20,
        "loop_wait": 2,  # seconds between two renewals of the lock
        "retry_timeout": 5,  # seconds for which a failed request to etcd is repeated
        "maximum_lag_on_failover": 1024**3,  # bytes; so many that a standby may take over however far it lags
        "synchronous_mode": options["replication"] == "sync",
        "postgresql": {
            "use_pg_rewind": True,  # a deposed primary discards its last commits, and follows the new one
            "parameters": {
                "wal_log_hints": "on",  # pg_rewind needs it
                "wal_keep_size": 512,  # MiB; retains the WAL that a disconnected standby needs
            },
        },
    }


def configure_patroni(node: sb.Node, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the contents of a node's patroni.yml."""
    etcd_section = ETCD_SECTIONS[options["etcd_api"]]
    account = {"username": SUPERUSER, "password": node.members.password}
    return {
        "scope": "splitbrain",  # the name of the cluster
        "name": node.name,
        "restapi": {
            "listen": format_address(node, "rest"),
            "connect_address": format_address(node, "rest"),
            "authentication": account,
        },
        etcd_section: {
            "host": format_address(node, "etcd"),
            "protocol": "https",
            "cacert": f"{node.files}/{CERTIFICATE}",
            "cert": f"{node.files}/{CERTIFICATE}",
            "key": f"{node.files}/{KEY}",
        },
        "bootstrap": {
            "dcs": configure_cluster(options),
            "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],  # keys sort by their bytes
        },
        "postgresql": {
            "listen": format_address(node, "client"),
            "connect_address": format_address(node, "client"),
            "data_dir": f"{node.data}/db",
            "pg_hba": list(ACCESS_RULES),
            "authentication": {"superuser": account, "replication": account, "rewind": account},
            # By default these two are in directories that all nodes of a machine share.
            "pgpass": f"{node.data}/pgpass",
            "parameters": {"unix_socket_directories": ""},
        },
    }


class Patroni(PostgresClients):
    """PostgreSQL, whose primary is the node that holds a lock in etcd."""

    name = "patroni"
    summary = "PostgreSQL whose primary is chosen by Patroni and etcd"
    version = "3.0"
    data = "/var/lib/postgresql"
    # There is no official image.
    versions = {"3.0": sb.apt(*PACKAGES, path="/usr/lib/postgresql/15/bin")}
    programs = ("etcd", "patroni")
    executables = ["etcd", "patroni", "postgres", "initdb", "pg_ctl", "pg_basebackup", "pg_rewind"]
    uses_libc_clock = False  # etcd is written in Go, so libfaketime cannot shift its clock
    search_path = ("/usr/lib/postgresql/*/bin",)  # Debian keeps the server's programs off PATH

    # "client" is PostgreSQL's, "rest" is Patroni's, and the other two are etcd's.
    ports = {"client": 5432, "rest": 8008, "etcd": 2379, "peer": 2380}
    internal_ports = ("peer", "etcd")
    # A failover begins only when the leader lock has expired, after up to 20 s.
    lifecycle = sb.Lifecycle(start_s=240, elect_s=40, recover_s=60, are_estimates=True)
    defaults = {"time_limit_s": 120.0}  # a fault waits a third of the run for a failover
    events = {
        "elected": "promoted self to leader",
        "deposed": "demoted self",
    }

    options = (*sb.Sql.options, REPLICATION, ETCD_API)
    hunt_options = {**sb.Sql.hunt_options, "replication": ("sync", "async"), "etcd_api": ("v3", "v2")}
    guarantees = GUARANTEES

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> dict[str, sb.Start]:
        """Start both programs concurrently. Patroni waits for etcd on its own."""
        user = "postgres"  # PostgreSQL refuses to run as root, and both programs share the data directory
        tls = sb.make_certificate(cluster)
        etcd = sb.Start(
            command=format_etcd_command(node, cluster),
            files={CERTIFICATE: tls.certificate, KEY: tls.key},
            user=user,
        )
        patroni = sb.Start(
            command=["patroni", f"{node.files}/patroni.yml"],
            files={"patroni.yml": json.dumps(configure_patroni(node, options))},  # JSON is valid YAML
            user=user,
            shared_memory_mib=SHARED_MEMORY_MIB,
        )
        return {"etcd": etcd, "patroni": patroni}

    def status(self, node: sb.Node) -> sb.Status:
        """Query Patroni's REST API."""
        _, response = sb.request_json(sb.open_http(node, timeout_s=1, port="rest"), "GET", "/patroni")
        is_primary = response["role"] in ("master", "primary")  # Patroni 4 says "primary"
        followers = response.get("replication", ())

        not_ready_reason = ""
        if is_primary and len(followers) < len(node.members.nodes) - 1:
            not_ready_reason = "not every standby follows"
        elif is_primary and not node.members.formed and is_synchronous_standby_missing(node):
            not_ready_reason = "no standby is synchronous yet"
        elif response["state"] != "running":
            not_ready_reason = f"PostgreSQL is {response['state']}"
        return sb.Status(
            is_leader=is_primary,
            term=int(response.get("timeline", 0)),
            not_ready_reason=not_ready_reason,
            version=response["patroni"]["version"],
        )

    def switch_over(self, leader: sb.Node, follower: sb.Node) -> None:
        """Request a switchover. In synchronous mode, Patroni accepts only the synchronous standby."""
        login = make_headers(basic_auth=f"{SUPERUSER}:{leader.members.password}")
        body = json.dumps({"leader": leader.name, "candidate": follower.name})
        with sb.open_http(leader, timeout_s=25, port="rest") as http:
            response = http.request("POST", "/switchover", body=body, headers=login)
        if response.status != 200:
            raise OSError(response.data.decode(errors="replace"))


def is_synchronous_standby_missing(leader: sb.Node) -> bool:
    """Whether Patroni is in synchronous mode, and has not chosen its standby yet. Until then it cannot fail over."""
    http = sb.open_http(leader, timeout_s=1, port="rest")
    _, settings = sb.request_json(http, "GET", "/config")
    if not settings.get("synchronous_mode"):
        return False
    _, cluster = sb.request_json(http, "GET", "/cluster")
    roles = [member["role"] for member in cluster["members"]]
    return "sync_standby" not in roles


SYSTEM = Patroni()
