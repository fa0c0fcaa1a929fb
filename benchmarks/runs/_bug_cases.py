"""For each seeded bug of `leader-follower`: a real system that had it, and a setting in which it must be detected.

The benchmarks and the tests check that every bug is found, and that the correct store passes in the same settings.
"""

from dataclasses import asdict, dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class BugSetting:
    """The workload, faults and options with which to search for a bug. The correct store is run with the same ones.

    The attributes are the same as in a plan, except:

    Attributes:
        options: Options of the store and the workload, as (name, value).
        world: Settings of the simulation, as (name, value).
    """

    workload: str = "register"
    nodes: int = 3
    nemesis: tuple[str, ...] = ("partition", "kill")
    target: str = "random"
    partition: str = "auto"
    combine: bool = False
    options: tuple[tuple[str, str | float | bool], ...] = ()
    world: tuple[tuple[str, str | int | float | bool], ...] = ()
    interval_s: float = 0.2
    duration_s: float = 0.35
    time_limit_s: float = 6.0
    quiet_s: float = 1.5
    rate: float = 120.0
    concurrency: int = 6
    check_timeout_s: float = 20.0

    def as_fields(self, bug: str, seed: int) -> dict[str, Any]:
        """Return the fields of the plan of one run. `bug` is "" for the correct store."""
        fields = asdict(self)
        fields["seed"] = seed
        fields["options"] = {**dict(self.options), "bug": bug}
        fields["world"] = dict(self.world)
        if not self.nemesis:
            for name in ("target", "partition", "interval_s", "duration_s", "combine"):
                del fields[name]
        return fields


_FAST_FAILOVER = (("heartbeat_ms", 20), ("election_timeout_ms", 100), ("wait_ms", 300))
"""Failover in a fraction of a second, so that a short run sees several."""
_LEASE = (("read", "lease"), ("lease", "monotonic"), ("lease_ms", 400))
"""Leases that outlast an election."""
_AUTOPILOT = (("autopilot_ms", 60),)
"""Removes a member after three missed heartbeats."""
_CONTESTED = (("heartbeat_ms", 15), ("election_timeout_ms", 60), ("wait_ms", 300))
"""Makes nodes that start together become candidates within milliseconds of each other."""


def _rapid_faults(*, options: tuple[tuple[str, str | float | bool], ...] = (), **fields: Any) -> BugSetting:
    """Build a setting with short faults in quick succession, by default on the leader, and fast failover."""
    fields.setdefault("target", "leader")
    return BugSetting(options=(*_FAST_FAILOVER, *options), **fields)


SETTINGS: dict[str, BugSetting] = {
    "leader isolated": _rapid_faults(workload="register", nemesis=("partition",)),
    "leader isolated, members replaced": _rapid_faults(workload="register", nemesis=("partition",), options=_AUTOPILOT),
    "leader killed, busy": _rapid_faults(
        workload="register",
        nemesis=("kill",),
        options=(("keys", 1), ("write-once", 0)),
        rate=800.0,
        time_limit_s=2.5,
        duration_s=0.2,
    ),
    "partitions and kills": _rapid_faults(
        workload="register", nemesis=("partition", "kill"), target="random", combine=True
    ),
    "contested elections": BugSetting(
        nemesis=("kill",), target="all", options=_CONTESTED, interval_s=0.15, duration_s=0.05, time_limit_s=4.0
    ),
    "power loss": _rapid_faults(workload="register", nemesis=("power",), target="majority", duration_s=0.1),
    "one key, no faults": BugSetting(
        nemesis=(), options=(("keys", 1),), rate=1500.0, concurrency=8, time_limit_s=0.5, quiet_s=0.3
    ),
    "sessions": _rapid_faults(
        workload="session", nemesis=("partition", "kill"), target="random", combine=True, options=(("read", "session"),)
    ),
    "sessions, leader isolated": _rapid_faults(
        workload="session", nemesis=("partition",), options=(("read", "session"),)
    ),
    "sessions, halves of five": _rapid_faults(
        workload="session", nemesis=("partition",), nodes=5, partition="halves", options=(("read", "session"),)
    ),
    "leader isolated, low load": _rapid_faults(
        workload="register",
        nemesis=("partition",),
        options=(("keys", 1),),
        interval_s=0.01,
        duration_s=0.22,
        time_limit_s=20.0,
        rate=30.0,
    ),
    "leader in a one-way partition": _rapid_faults(workload="register", nemesis=("partition",), partition="one-way"),
    "leader isolated and killed": _rapid_faults(
        workload="register", nemesis=("partition", "kill"), combine=True, concurrency=10
    ),
    "snapshots": _rapid_faults(
        workload="register", nemesis=("kill",), target="majority", options=(("snapshot_entries", 10),), rate=300.0
    ),
    "sessions, snapshots": _rapid_faults(
        workload="session",
        nemesis=("kill",),
        target="random",
        options=(("snapshot_entries", 20), ("read", "session")),
        interval_s=0.1,
        duration_s=0.1,
        time_limit_s=4.0,
        rate=300.0,
    ),
    "transactions": _rapid_faults(workload="txn", nemesis=("kill",), time_limit_s=2.0),
    "leases": _rapid_faults(workload="register", nemesis=("partition",), options=_LEASE),
    "leases, clocks": _rapid_faults(
        workload="register",
        nemesis=("partition", "clock-skew"),
        target="random",
        combine=True,
        options=(*_LEASE, ("lease_ms", 1000)),  # outlasts an election and a client's wait at the old leader
        duration_s=1.0,
        time_limit_s=8.0,
        rate=80.0,
    ),
    "counters": _rapid_faults(workload="counter", nemesis=("kill",), rate=500.0, time_limit_s=2.0),
    "counters retried": _rapid_faults(
        workload="counter", nemesis=("kill",), options=(("exactly_once", True),), time_limit_s=4.0
    ),
    "leader isolated occasionally, one client": _rapid_faults(
        workload="register",
        nemesis=("partition",),
        options=(("recovery_limit", 1.5),),
        concurrency=1,
        interval_s=6.0,
        duration_s=0.1,
        time_limit_s=30.0,
        quiet_s=0.5,
        rate=20.0,
    ),
    "sets, corrupt reads": _rapid_faults(
        workload="set",
        nemesis=("kill",),
        target="all",
        world=(("flipped_reads", 0.1),),
        interval_s=0.3,
        duration_s=0.05,
        time_limit_s=5.0,
    ),
    "queues": _rapid_faults(workload="queue", nemesis=("kill",), rate=500.0, time_limit_s=2.0),
    "locks": _rapid_faults(workload="lock", nemesis=("kill",), rate=300.0, time_limit_s=2.0),
}


@dataclass(frozen=True, slots=True)
class BugCase:
    """The origin of a seeded bug, and how to find it.

    Attributes:
        seen_in: A real system that had this bug, and the report that describes it.
        setting: The key of the entry in `SETTINGS` with which the bug must be found.
    """

    seen_in: str
    setting: str


CASES = {
    "no-fencing": BugCase(
        seen_in="Redis Sentinel: a demoted master kept taking writes beside the new one (Jepsen, Redis, 2013)",
        setting="leader isolated",
    ),
    "apply-before-commit": BugCase(
        seen_in="MongoDB: reads showed writes that were later rolled back (Jepsen, MongoDB stale reads, 2015)",
        setting="sessions, halves of five",
    ),
    "reordered-apply": BugCase(
        seen_in="MySQL: parallel appliers without slave_preserve_commit_order commit in another order than the source",
        setting="sessions",
    ),
    "divergent-tail-kept": BugCase(
        seen_in="Apache Kafka: replicas diverged after failover, truncating by high watermark only (KIP-101, 2016)",
        setting="sessions, leader isolated",
    ),
    "ack-on-receive": BugCase(
        seen_in="NATS JetStream: acknowledged before fsync, lost on coordinated power loss (Jepsen, NATS 2.12.1, 2025)",
        setting="power loss",
    ),
    "minority-quorum": BugCase(
        seen_in="akka-raft: quorum computed wrongly (Scott et al., Minimizing Faulty Executions, NSDI 2016)",
        setting="contested elections",
    ),
    "no-up-to-date-check": BugCase(
        seen_in="Apache Kafka: unclean election of a replica that was behind (Jepsen, Kafka, 2013)",
        setting="partitions and kills",
    ),
    "longest-log-wins": BugCase(
        seen_in=(
            "MongoDB: protocol version 0 elected by newest timestamp, without terms (Jepsen, MongoDB 3.4.0-rc3, 2017)"
        ),
        setting="leader isolated and killed",
    ),
    "votes-twice": BugCase(
        seen_in="Zeebe: two leaders elected in one term (camunda issue 5356, 2020)",
        setting="contested elections",
    ),
    "vote-not-persisted": BugCase(
        seen_in=(
            "PySyncObj: term and vote were reset at every start, and logs diverged (PySyncObj pull request 202, 2026)"
        ),
        setting="contested elections",
    ),
    "trial-votes-counted": BugCase(
        seen_in="Canonical raft (dqlite): pre-vote results taken for votes (canonical/raft issue 196, 2021)",
        setting="contested elections",
    ),
    "old-generation-counted": BugCase(
        seen_in="PySyncObj: entries of older terms committed by counting (PySyncObj issue 169, 2022)",
        setting="leader isolated, low load",
    ),
    "read-without-confirmation": BugCase(
        seen_in="etcd and Consul: stale reads from a replaced leader (Jepsen, etcd and Consul, 2014)",
        setting="leader isolated",
    ),
    "read-before-own-entry": BugCase(
        seen_in="Consul: stale consistent reads while a new leader replays its log (consul issue 2644, 2017)",
        setting="leader killed, busy",
    ),
    "token-ignored": BugCase(
        seen_in=(
            "MongoDB: causal sessions below majority concern broke session guarantees (Jepsen, MongoDB 3.6.4, 2018)"
        ),
        setting="sessions",
    ),
    "token-without-generation": BugCase(
        seen_in="Apache Kafka: positions compared by offset, without leader epoch (KIP-320, 2018)",
        setting="sessions",
    ),
    "stale-hints": BugCase(
        seen_in=(
            "CockroachDB: hints to a leader that had crashed, followed in an endless loop (cockroach issue 3163, 2015)"
        ),
        setting="leader isolated occasionally, one client",
    ),
    "cas-outside-log": BugCase(
        seen_in="MariaDB Galera: lost updates in a healthy cluster (Jepsen, MariaDB Galera Cluster 12.1.2, 2026)",
        setting="one key, no faults",
    ),
    "doubt-told-as-rejection": BugCase(
        seen_in="Redis-Raft: writes reported as failed were seen later (Jepsen, Redis-Raft 1b3fbf6, 2020)",
        setting="leader in a one-way partition",
    ),
    "ack-before-fsync": BugCase(
        seen_in="NATS JetStream: synced every two minutes, acknowledged immediately (Jepsen, NATS 2.12.1, 2025)",
        setting="power loss",
    ),
    "torn-tail-accepted": BugCase(
        seen_in="LevelDB: logs damaged by appends that a crash had torn (Pillai et al., All File Systems, OSDI 2014)",
        setting="power loss",
    ),
    "checksum-ignored": BugCase(
        seen_in="Redis: damaged append-only files were loaded and sent to replicas (Ganesan et al., FAST 2017)",
        setting="sets, corrupt reads",
    ),
    "increment-outside-log": BugCase(
        seen_in="MariaDB Galera: increments lost in a healthy cluster (Jepsen, MariaDB Galera Cluster 12.1.2, 2026)",
        setting="counters",
    ),
    "duplicate-on-retry": BugCase(
        seen_in="Apache Kafka: producers' retries appended twice before idempotent producers (KIP-98, 2016)",
        setting="counters retried",
    ),
    "dequeue-outside-log": BugCase(
        seen_in="RabbitMQ: a queue's one message, used as a mutex, held by several (Jepsen, RabbitMQ, 2014)",
        setting="queues",
    ),
    "lock-released-by-other": BugCase(
        seen_in="Redis: locks deleted by clients that no longer held them (Redis documentation, distributed locks)",
        setting="locks",
    ),
    "partial-transaction": BugCase(
        seen_in="MongoDB: read skew, transactions seen in part (Jepsen, MongoDB 4.2.6, 2020)",
        setting="transactions",
    ),
    "snapshot-loses-last-entry": BugCase(
        seen_in="Redis-Raft: logs and snapshots that did not fit together (RedisLabs raft issue 49, 2021)",
        setting="snapshots",
    ),
    "snapshot-wrong-generation": BugCase(
        seen_in="CCF: the index of a snapshot was given the term of the node that began with it (CCF issue 2648, 2021)",
        setting="sessions, snapshots",
    ),
    "changes-overlap": BugCase(
        seen_in="Redis-Raft: several concurrent configuration changes (redisraft pull request 20, 2020)",
        setting="leader isolated, members replaced",
    ),
    "lease-too-long": BugCase(
        seen_in="YugabyteDB: stale reads by a leader whose lease was over (yugabyte-db issue 16, 2018)",
        setting="leases",
    ),
    "lease-on-wall-clock": BugCase(
        seen_in="TiKV: leader leases were not measured on a monotonic clock (tikv issue 964, 2016)",
        setting="leases, clocks",
    ),
    "lease-not-honoured": BugCase(
        seen_in="Consul: a replaced leader could serve stale reads in its lease (consul issue 54, 2014)",
        setting="leases",
    ),
}
