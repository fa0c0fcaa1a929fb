"""PostgreSQL under Patroni (https://patroni.readthedocs.io), with etcd on the same nodes.

    splitbrain run --system patroni --nemesis partition --target leader --duration 30 --time-limit 60

Three programs share a node: etcd, Patroni, and the PostgreSQL that Patroni starts. A fault hits all of them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.system_under_test.postgres import ACCESS_RULES, STANDBY_LAGS, WEAK_ISOLATION, PostgresClients

PROGRAMS = ("patroni", "postgresql-15", "python3-psycopg2", "python3-etcd", "etcd-server")
MODES = ("async", "sync")
ETCD_SECTIONS = {"v2": "etcd", "v3": "etcd3"}
ETCD, REST, TTL_S = 2379, 8008, 20
SCRIPT = """
etcd --name "$1" --data-dir "$3/etcd" --initial-cluster "$4" --initial-cluster-state new --enable-v2 \
    --listen-peer-urls "http://$2:2380" --initial-advertise-peer-urls "http://$2:2380" \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$2:2379" &
exec patroni "$5"
"""


class Patroni(PostgresClients):
    summary = "PostgreSQL whose primary is chosen by Patroni and etcd"
    name, version, data = "patroni", "3.0", "/var/lib/postgresql"
    versions = {"3.0": sb.apt(*PROGRAMS, path="/usr/lib/postgresql/15/bin")}
    ports, patience = {"client": 5432, "rest": REST, "peer": 2380}, sb.Patience(start_s=240, elect_s=40, recover_s=60)
    events = {"elected": "promoted self to leader", "deposed": "demoted self"}
    options = (
        *sb.Sql.options,
        sb.Option("replication", "async", "whether a commit waits for a standby: Patroni's synchronous_mode", MODES),
        sb.Option("etcd_api", "v3", "the API of etcd that Patroni uses", tuple(ETCD_SECTIONS)),
    )
    promises = sb.PromiseTable(
        {
            "replication": MODES[::-1],
            "read": ("primary", "auto", "replica"),
            "isolation": ("serializable", "repeatable-read", "read-committed"),
        },
        sb.Break(
            "durability linearizability transactions read-your-writes monotonic-reads",
            "the primary acknowledges alone, and unreplicated commits are lost when a standby takes over",
            faults="partition kill pause",
            replication=["async"],
        ),
        sb.Break("linearizability transactions", STANDBY_LAGS, read=["replica"]),
        sb.Break("read-your-writes monotonic-reads", STANDBY_LAGS, read=["auto", "replica"]),
        WEAK_ISOLATION,
    )

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        """Start etcd and Patroni. The configuration is written as JSON, which is valid YAML."""
        peers = ",".join(f"{each.name}=http://{each.host}:2380" for each in cluster.nodes)
        words = [node.name, node.host, node.data, peers, f"{node.files}/patroni.yml"]
        settings = {
            "scope": "splitbrain",
            "name": node.name,
            "restapi": {"listen": f"0.0.0.0:{REST}", "connect_address": f"{node.host}:{REST}"},
            ETCD_SECTIONS[options["etcd_api"]]: {"host": f"127.0.0.1:{ETCD}"},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL_S,
                    "loop_wait": 2,
                    "retry_timeout": 5,
                    "maximum_lag_on_failover": 1 << 30,
                    "synchronous_mode": options["replication"] == "sync",
                    "postgresql": {"use_pg_rewind": True, "parameters": {"wal_log_hints": "on", "wal_keep_size": 512}},
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{node.host}:5432",
                "data_dir": f"{node.data}/db",
                "pg_hba": list(ACCESS_RULES),
                "authentication": {each: {"username": "postgres"} for each in ("superuser", "replication", "rewind")},
            },
        }
        files = {"patroni.yml": json.dumps(settings)}
        return sb.Start(["sh", "-c", SCRIPT, "node", *words], files, user="postgres", shared_memory_mib=128)

    def status(self, node: sb.Node) -> sb.Status:
        """Ask Patroni's REST API."""
        _, answer = sb.Http(node, 1, "rest").get("/patroni")
        leads, state = answer["role"] in ("master", "primary"), answer["state"]
        missing = "" if state == "running" else f"PostgreSQL is {state}"
        if leads and len(answer.get("replication", ())) < len(node.members.nodes) - 1:
            missing = "not every standby follows"
        elif leads and not node.members.formed and self._lacks_synchronous_standby(node):
            missing = "no standby is synchronous yet"
        return sb.Status(leads, int(answer.get("timeline", 0)), missing, answer["patroni"]["version"])

    def _lacks_synchronous_standby(self, leader: sb.Node) -> bool:
        """In synchronous mode, Patroni cannot fail over until it has chosen a standby. A test must wait for that."""
        http = sb.Http(leader, 1, "rest")
        if not http.get("/config")[1].get("synchronous_mode"):
            return False
        return all(member["role"] != "sync_standby" for member in http.get("/cluster")[1]["members"])


SYSTEM = Patroni()
