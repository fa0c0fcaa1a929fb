"""Seeded bugs: each is one safeguard of the store that can be disabled by name.

    splitbrain run --bug no-fencing --nemesis partition --target leader
    python benchmarks/runs/seeded_bugs.py no-fencing

Seeded bugs test the harness itself. Each entry names a safeguard, a real system that lacked it, and a setting in which
the bug must be detected. The benchmark checks that every bug is found, and that the correct store passes in the same
settings.

In the code, each bug is a condition such as `if configuration.has_bug("no-fencing")`, which is true only if the `bug`
option lists it. If a second safeguard would mask the bug, both are disabled, and the description says so.

>>> BUGS["no-fencing"].setting
'leader isolated'

Limitations: only one known bug is seeded at a time, and only in this store. Finding them all shows that these workloads
and faults expose such bugs. It says nothing about other types.
"""

from __future__ import annotations

from collections.abc import Iterable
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
class Bug:
    """One seeded bug.

    Attributes:
        name: The value of `--bug`.
        safeguard: One sentence that describes what the store does wrong.
        seen_in: A real system that had this bug, and the report that describes it.
        setting: The key of the entry in `SETTINGS` with which the bug must be found.
    """

    name: str
    safeguard: str
    seen_in: str
    setting: str


_ALL_BUGS = (
    Bug(
        name="no-fencing",
        safeguard=("Followers accept entries from any leader, and a leader ignores a newer one or a lost quorum."),
        seen_in="Redis Sentinel: a demoted master kept taking writes beside the new one (Jepsen, Redis, 2013)",
        setting="leader isolated",
    ),
    Bug(
        name="apply-before-commit",
        safeguard="A follower applies entries when it receives them, before they are committed.",
        seen_in="MongoDB: reads showed writes that were later rolled back (Jepsen, MongoDB stale reads, 2015)",
        setting="sessions, halves of five",
    ),
    Bug(
        name="reordered-apply",
        safeguard="A follower that has several committed entries to apply applies the newest first.",
        seen_in="MySQL: parallel appliers without slave_preserve_commit_order commit in another order than the source",
        setting="sessions",
    ),
    Bug(
        name="divergent-tail-kept",
        safeguard="A follower whose log disagrees with the leader's keeps its own entries.",
        seen_in="Apache Kafka: replicas diverged after failover, truncating by high watermark only (KIP-101, 2016)",
        setting="sessions, leader isolated",
    ),
    Bug(
        name="ack-on-receive",
        safeguard="A follower acknowledges entries when it receives them, before they are on its disk.",
        seen_in=(
            "NATS JetStream: acknowledged before fsync, lost on coordinated power loss (Jepsen, NATS 2.12.1, 2025)"
        ),
        setting="power loss",
    ),
    Bug(
        name="minority-quorum",
        safeguard="A majority is half of the nodes, rounded down.",
        seen_in="akka-raft: quorum computed wrongly (Scott et al., Minimizing Faulty Executions, NSDI 2016)",
        setting="contested elections",
    ),
    Bug(
        name="no-up-to-date-check",
        safeguard="A node votes for a candidate whose log is behind its own.",
        seen_in="Apache Kafka: unclean election of a replica that was behind (Jepsen, Kafka, 2013)",
        setting="partitions and kills",
    ),
    Bug(
        name="longest-log-wins",
        safeguard="A voter compares lengths of logs only, not the generations of their last entries.",
        seen_in=(
            "MongoDB: protocol version 0 elected by newest timestamp, without terms (Jepsen, MongoDB 3.4.0-rc3, 2017)"
        ),
        setting="leader isolated and killed",
    ),
    Bug(
        name="votes-twice",
        safeguard="A node votes for more than one candidate in a generation.",
        seen_in="Zeebe: two leaders elected in one term (camunda issue 5356, 2020)",
        setting="contested elections",
    ),
    Bug(
        name="vote-not-persisted",
        safeguard="Generation and vote are not persisted, so a restarted node forgets them.",
        seen_in=(
            "PySyncObj: term and vote were reset at every start, and logs diverged (PySyncObj pull request 202, 2026)"
        ),
        setting="contested elections",
    ),
    Bug(
        name="trial-votes-counted",
        safeguard="Late pre-vote responses count as votes in the real election.",
        seen_in="Canonical raft (dqlite): pre-vote results taken for votes (canonical/raft issue 196, 2021)",
        setting="contested elections",
    ),
    Bug(
        name="old-generation-counted",
        safeguard=(
            "A new leader appends no no-op entry, and commits an older leader's entries once a majority has them."
        ),
        seen_in="PySyncObj: entries of older terms committed by counting (PySyncObj issue 169, 2022)",
        setting="leader isolated, low load",
    ),
    Bug(
        name="read-without-confirmation",
        safeguard=(
            "A leader serves reads locally, without contacting a majority, and stays the leader without a quorum."
        ),
        seen_in="etcd and Consul: stale reads from a replaced leader (Jepsen, etcd and Consul, 2014)",
        setting="leader isolated",
    ),
    Bug(
        name="read-before-own-entry",
        safeguard="A new leader serves reads immediately, before it has committed an entry of its own generation.",
        seen_in="Consul: stale consistent reads while a new leader replays its log (consul issue 2644, 2017)",
        setting="leader killed, busy",
    ),
    Bug(
        name="token-ignored",
        safeguard="A session read is served immediately, ignoring the session's token.",
        seen_in=(
            "MongoDB: causal sessions below majority concern broke session guarantees (Jepsen, MongoDB 3.6.4, 2018)"
        ),
        setting="sessions",
    ),
    Bug(
        name="token-without-generation",
        safeguard=(
            "A session read waits only until the node's log reaches its token's index, ignoring the generation"
            " and what has been applied."
        ),
        seen_in="Apache Kafka: positions compared by offset, without leader epoch (KIP-320, 2018)",
        setting="sessions",
    ),
    Bug(
        name="stale-hints",
        safeguard=(
            "A node always redirects to the first leader that it followed, and clients follow such hints indefinitely."
        ),
        seen_in=(
            "CockroachDB: hints to a leader that had crashed, followed in an endless loop (cockroach issue 3163, 2015)"
        ),
        setting="leader isolated occasionally, one client",
    ),
    Bug(
        name="cas-outside-log",
        safeguard="The leader evaluates a compare-and-set when the request arrives, and logs a plain write.",
        seen_in="MariaDB Galera: lost updates in a healthy cluster (Jepsen, MariaDB Galera Cluster 12.1.2, 2026)",
        setting="one key, no faults",
    ),
    Bug(
        name="doubt-told-as-rejection",
        safeguard="A leader that steps down or times out reports a write as failed, although it is in the log.",
        seen_in="Redis-Raft: writes reported as failed were seen later (Jepsen, Redis-Raft 1b3fbf6, 2020)",
        setting="leader in a one-way partition",
    ),
    Bug(
        name="ack-before-fsync",
        safeguard="An entry counts as durable when it is written, before it is synced.",
        seen_in="NATS JetStream: synced every two minutes, acknowledged immediately (Jepsen, NATS 2.12.1, 2025)",
        setting="power loss",
    ),
    Bug(
        name="torn-tail-accepted",
        safeguard="A torn frame at the end of the log is not truncated, and new ones are written after it.",
        seen_in="LevelDB: logs damaged by appends that a crash had torn (Pillai et al., All File Systems, OSDI 2014)",
        setting="power loss",
    ),
    Bug(
        name="checksum-ignored",
        safeguard="A starting node does not verify the checksums of its log and its snapshot.",
        seen_in="Redis: damaged append-only files were loaded and sent to replicas (Ganesan et al., FAST 2017)",
        setting="sets, corrupt reads",
    ),
    Bug(
        name="increment-outside-log",
        safeguard="The leader computes an increment when the request arrives, and logs the sum.",
        seen_in="MariaDB Galera: increments lost in a healthy cluster (Jepsen, MariaDB Galera Cluster 12.1.2, 2026)",
        setting="counters",
    ),
    Bug(
        name="duplicate-on-retry",
        safeguard="Retried requests are not deduplicated, so they are applied again.",
        seen_in="Apache Kafka: producers' retries appended twice before idempotent producers (KIP-98, 2016)",
        setting="counters retried",
    ),
    Bug(
        name="dequeue-outside-log",
        safeguard=("The leader returns the head of a queue on request, before the entry that removes it is committed."),
        seen_in="RabbitMQ: a queue's one message, used as a mutex, held by several (Jepsen, RabbitMQ, 2014)",
        setting="queues",
    ),
    Bug(
        name="lock-released-by-other",
        safeguard="Any client can release a lock, with any token.",
        seen_in="Redis: locks deleted by clients that no longer held them (Redis documentation, distributed locks)",
        setting="locks",
    ),
    Bug(
        name="partial-transaction",
        safeguard="The last key that a transaction wrote changes only after the next entry.",
        seen_in="MongoDB: read skew, transactions seen in part (Jepsen, MongoDB 4.2.6, 2020)",
        setting="transactions",
    ),
    Bug(
        name="snapshot-loses-last-entry",
        safeguard="A snapshot claims to hold one entry more than it does.",
        seen_in="Redis-Raft: logs and snapshots that did not fit together (RedisLabs raft issue 49, 2021)",
        setting="snapshots",
    ),
    Bug(
        name="snapshot-wrong-generation",
        safeguard="A node that loads a snapshot gives its last entry the node's current generation.",
        seen_in="CCF: the index of a snapshot was given the term of the node that began with it (CCF issue 2648, 2021)",
        setting="sessions, snapshots",
    ),
    Bug(
        name="changes-overlap",
        safeguard="A membership change starts while another one is uncommitted.",
        seen_in="Redis-Raft: several concurrent configuration changes (redisraft pull request 20, 2020)",
        setting="leader isolated, members replaced",
    ),
    Bug(
        name="lease-too-long",
        safeguard="A leader trusts its lease four times as long as its followers promised.",
        seen_in="YugabyteDB: stale reads by a leader whose lease was over (yugabyte-db issue 16, 2018)",
        setting="leases",
    ),
    Bug(
        name="lease-on-wall-clock",
        safeguard="Leases are measured on wall clocks, which jump.",
        seen_in="TiKV: leader leases were not measured on a monotonic clock (tikv issue 964, 2016)",
        setting="leases, clocks",
    ),
    Bug(
        name="lease-not-honoured",
        safeguard="Followers help to elect another leader although they promised the old one a lease.",
        seen_in="Consul: a replaced leader could serve stale reads in its lease (consul issue 54, 2014)",
        setting="leases",
    ),
)

BUGS: dict[str, Bug] = {bug.name: bug for bug in _ALL_BUGS}
"""Every seeded bug by its name."""


def reject_unknown(names: Iterable[str]) -> None:
    """Raise ValueError for the first name that is not a seeded bug."""
    for name in sorted(names):
        if name not in BUGS:
            raise ValueError(f"there is no seeded bug {name!r}; there are {', '.join(BUGS)}")
