"""Fault scenarios: short sequences of targeted, overlapping faults. Each targets a class of replication bugs.

Default runs and hunts sample their faults from this table. A fault targets a role, which is resolved when it starts,
and most faults last until a successor serves. So the same list suits fast and slow systems (`pacing.py`).

>>> from splitbrain.randomness.streams import Streams
>>> faults = sample_scenarios(["kill-in-partition"], 10.0, Streams(1).stream("schedule"))
>>> [(fault.scenario, fault.kind, fault.target) for fault in faults[:2]]
[('kill-in-partition#1', 'partition', 'leader'), ('kill-in-partition#1', 'kill', 'there')]
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final, Literal, NamedTuple, TypeVar

from msgspec.structs import replace

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.fault import sample_log_uniform
from splitbrain.harness.faults.shapes import FROM_COORDINATORS, FROM_REPLICAS, NO_QUORUM
from splitbrain.harness.faults.targets import ALL_COORDINATORS, DEPENDENCIES, ONE_APPLICATION, ONE_COORDINATOR, VOTER
from splitbrain.observations.profile import GUESS_S
from splitbrain.plan import Plan
from splitbrain.plan.groups import APPLICATION, COORDINATOR
from splitbrain.plan.script import SAME_NODE, START, Cue, PlannedFault, Until
from splitbrain.randomness.streams import Random

FAULTS_MAX: Final = 100_000
"""Bounds the list of a very long run."""
PAUSE_S: Final = (0.4, 0.7)
"""Range of the shortest pause between two scenarios. During it, clients read back the recent writes."""
STALE_READS_S: Final = 0.4
"""How long clients need to read from an old leader after its successor has written."""
ELECTION_S_MIN: Final = 0.4
PHASE_S: Final = 0.5
"""How long a fault that is a phase lasts after its injection. Servers may finish the work in the background."""
JUMP_MS: Final = (2_000.0, 30_000.0)
"""How far a clock jumps: further than a lease lasts."""
MINOR: Final = 0.3
"""The weight of a scenario that adds little to the others."""
BREAK_CONNECTIONS: Final = "break-connections"
CONNECTION_KINDS: Final = "lost-response truncated-response held-response lost-request client-delay client-reset"
DISTURBANCE_S: Final = (2.0, 4.0)
"""How long a connection fault lasts. An application must reconnect, and some of its requests must time out."""
OUTAGE_S: Final = (1.0, 4.0)
"""How long a service is away: longer than many timeouts of applications, and shorter than their retry periods."""
RECONNECT_S: Final = (1.0, 2.0)
"""How long an application gets to connect again before the next service is targeted."""
QUORUM_NODES: Final = 3
"""The smallest cluster that can lose a node and still have a majority."""
FIRST_SCENARIOS: Final = (
    "mute-services",
    "partition-services",
    "partition-leader",
    "kill-leader",
    "kill-coordinator",
    "kill-application",
    "clock-in-partition",
    "partition-follower",
    "power-all",
    "deaf-leader",
    "pause-leader",
    "kill-all-after-partition",
    "lagging-successor",
    "restart-voter",
    "lost-replies",
    "partition-successors",
)
"""The scenarios that come first, because a run has time for about a dozen. Each provokes a different bug."""

Item = TypeVar("Item")


@dataclass(frozen=True)
class FaultMaker:
    """Samples the faults of a scenario.

    Attributes:
        election_s: The time that an election takes.
        nodes: The size of the cluster.
    """

    election_s: float
    random: Random
    nodes: int = QUORUM_NODES

    def followers(self, count: int) -> str:
        """Sample a target of `count` followers."""
        numbers = sorted(self.random.sample(range(1, max(self.nodes, 2)), count))
        return ",".join(f"follower-{number}" for number in numbers)

    def elections(self, low: float, high: float) -> float:
        """Sample a duration between `low` and `high` election times, log-uniformly. Returns seconds."""
        count = sample_log_uniform(self.random, (low, high))
        return round(count * self.election_s, 6)

    def fault(
        self,
        kind: str,
        target: str,
        duration_s: float,
        *,
        until: Until = "",
        cue: Cue = "started",
        at_s: float = 0.0,
        shape: str = "auto",
    ) -> PlannedFault:
        """Create a fault with its own seed. `plan/script.py` explains the arguments."""
        return PlannedFault(
            kind=kind,
            target=target,
            duration_s=duration_s,
            until=until,
            cue=cue,
            at_s=at_s,
            partition=shape,
            draw=self.random.getrandbits(32),
        )

    def replace_leader(self, kind: str, *, cue: Cue = "started", at_s: float = 0.0) -> PlannedFault:
        """Target the leader until a successor serves, and a little longer, so that clients can see both."""
        duration_s = max(STALE_READS_S, self.elections(0.7, 1.5))
        return self.fault(kind, "leader", duration_s, until="served", cue=cue, at_s=at_s)


Chain = Callable[[FaultMaker], list[PlannedFault]]
Suits = Literal["replicas", "services", "both", "failovers"]


class SampledScenario(NamedTuple):
    """The faults of one scenario. `pause_s` is the least pause before it."""

    name: str
    faults: Sequence[PlannedFault]
    pause_s: float = 0.0


@dataclass(frozen=True)
class Scenario:
    """One scenario of the table.

    Attributes:
        build: Draws its faults, in order.
        weight: How often a hunt tries it. One that is mostly contained in others has less than 1, and one that
            hunts compose from a single fault and an overlap or a follow-up has 0.
        needs_disk: Whether a correct system survives it only if its nodes keep their data when they restart.
        needs_successor: Whether one of its faults starts only after a failover.
        nodes_min: The smallest cluster in which it makes sense.
        causes: The phase into which it puts a node, for crash points (`faults/phases.py`); "" for none.
        suits: Whether it is for replicas of one server, for services (`Plan.is_application`), or for both.
            One for "failovers" is sampled only by the failover schedule (`failovers.py`).
        role: The role that one of the plan's groups must have; "" for none.
    """

    kinds: frozenset[str]
    build: Chain
    weight: float = 1.0
    needs_disk: bool = False
    needs_successor: bool = False
    nodes_min: int = 1
    causes: str = ""
    suits: Suits = "both"
    role: str = ""

    def fits(self, plan: Plan, *, elects: bool) -> bool:
        """Whether the scenario can run: the plan has its nodes, and the system elects if it needs a successor."""
        if self.needs_successor and not elects:
            return False
        return plan.nodes >= self.nodes_min and (not self.role or plan.has_role(self.role))


SCENARIOS: Final[dict[str, Scenario]] = {}
"""By name. `find_scenario` also has one for every other fault type."""


def _scenario(
    name: str,
    kinds: str,
    *,
    weight: float = 1.0,
    needs_disk: bool = False,
    needs_successor: bool = False,
    nodes_min: int = 2,
    causes: str = "",
    suits: Suits = "replicas",
    role: str = "",
) -> Callable[[Chain], Chain]:
    """Return a decorator that adds a function to SCENARIOS. `kinds` are separated by spaces."""

    def enter(build: Chain) -> Chain:
        SCENARIOS[name] = Scenario(
            kinds=frozenset(kinds.split()),
            build=build,
            weight=weight,
            needs_disk=needs_disk,
            needs_successor=needs_successor,
            nodes_min=nodes_min,
            causes=causes,
            suits=suits,
            role=role,
        )
        return build

    return enter


# ── the leader is replaced ───────────────────────────────────────────────────────────────────────────────────────────


@_scenario("partition-leader", "partition", suits="both")
def _partition_leader(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate the leader until its successor serves.

    The old leader may continue reading, or acknowledge what it has not replicated. The new one may serve before it has
    applied its log.
    """
    return [maker.fault("partition", "leader", maker.elections(1.0, 2.5), until="served")]


@_scenario("partition-then-kill", "partition kill", weight=MINOR, needs_successor=True, nodes_min=QUORUM_NODES)
def _partition_then_kill(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate the leader, then kill its successor.

    This is the one kill that a store without a disk must survive. The partition shows that it can replace a leader at
    all. The dead node returns empty only after the others have elected and committed without it, so its forgotten vote
    and log decide nothing.
    """
    cut = maker.replace_leader("partition")
    assert cut.duration_s is not None
    kill_at_s = round(cut.duration_s + maker.elections(0.5, 1.5), 6)
    return [cut, maker.replace_leader("kill", cue="replaced", at_s=kill_at_s)]


@_scenario("kill-leader", "kill", weight=0.6, needs_disk=True, nodes_min=1, suits="both")
def _kill_leader(maker: FaultMaker) -> list[PlannedFault]:
    """Kill the leader, and start it again when another is elected."""
    return [maker.fault("kill", "leader", maker.elections(0.1, 1.0), until="elected")]


@_scenario("clock-in-partition", "partition clock-skew")
def _clock_in_partition(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate the leader and set its clock back, so that a lease on the wall clock outlives the election."""
    cut = maker.fault("partition", "leader", maker.elections(1.0, 2.0), until="served")
    assert cut.duration_s is not None
    jump = maker.fault("clock-skew", SAME_NODE, cut.duration_s, until="served")
    offset_ms = -round(maker.random.uniform(*JUMP_MS))
    return [cut, replace(jump, offset_ms=offset_ms)]


@_scenario("partition-successors", "partition")
def _partition_successors(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate the leader, then each successor as soon as it is elected.

    The logs diverge, and entries of old generations are committed or overwritten (figure 8 of the Raft paper).
    """
    first = maker.fault("partition", "leader", maker.elections(0.02, 0.5), until="elected")
    second = maker.fault("partition", "leader", maker.elections(0.02, 0.5), until="elected", cue="healed")
    return [first, second, maker.replace_leader("partition", cue="healed")]


@_scenario("pause-leader", "pause", nodes_min=1)
def _pause_leader(maker: FaultMaker) -> list[PlannedFault]:
    """Pause the leader until its successor serves. It resumes with old requests, believing it is still the leader."""
    return [maker.replace_leader("pause")]


@_scenario("wake-in-partition", "pause partition", weight=0.0)
def _wake_in_partition(maker: FaultMaker) -> list[PlannedFault]:
    """Pause the leader, and resume it inside a partition, where it cannot learn of its successor."""
    pause = maker.fault("pause", "leader", maker.elections(0.2, 0.5), until="served")
    cut = maker.fault("partition", SAME_NODE, maker.elections(1.2, 2.0), until="served")
    return [pause, cut]


@_scenario("lagging-minority", "partition", nodes_min=QUORUM_NODES, suits="failovers")
def _lagging_minority(maker: FaultMaker) -> list[PlannedFault]:
    """Let a minority miss some writes, and isolate the leader as the minority returns. A lagging node must not win."""
    lag = maker.fault("partition", maker.followers(max(1, (maker.nodes - 1) // 2)), 0.0, until="last")
    return [lag, maker.replace_leader("partition", at_s=maker.elections(0.3, 1.6))]


@_scenario("evicted-follower", "partition", nodes_min=QUORUM_NODES, suits="failovers")
def _evicted_follower(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate a follower until the leader stops waiting for it, and then isolate the leader."""
    lag = maker.fault("partition", maker.followers(1), 0.0, until="last")
    return [lag, maker.replace_leader("partition", cue="suspected", at_s=maker.elections(1.0, 2.0))]


@_scenario("leader-keeps-follower", "partition", nodes_min=QUORUM_NODES, suits="failovers")
def _leader_keeps_follower(maker: FaultMaker) -> list[PlannedFault]:
    """Partition the leader together with some followers, whose acknowledgements must not make a quorum."""
    kept = maker.nodes // 2 - 1
    if kept < 1:  # one follower would give it a majority, so both sides share that follower
        return _bridge(maker)
    return [replace(maker.replace_leader("partition"), target=f"leader,{maker.followers(kept)}")]


# ── nodes restart ────────────────────────────────────────────────────────────────────────────────────────────────────


def _crash_all_after_partition(maker: FaultMaker, kind: str) -> list[PlannedFault]:
    cut = maker.replace_leader("partition")
    crash = maker.fault(kind, "all", maker.elections(0.05, 0.3), cue="healed", at_s=maker.elections(0.05, 1.5))
    return [cut, crash]


@_scenario("kill-all-after-partition", "partition kill", weight=MINOR, needs_disk=True)
def _kill_all_after_partition(maker: FaultMaker) -> list[PlannedFault]:
    """Kill all nodes right after a partition, while the old leader repairs its log. Each must recover from disk."""
    return _crash_all_after_partition(maker, "kill")


@_scenario("power-all", "power", needs_disk=True, nodes_min=1, causes=START)
def _power_all(maker: FaultMaker) -> list[PlannedFault]:
    """Power off all nodes under load. What was acknowledged before it was synced is gone."""
    return [maker.fault("power", "all", maker.elections(0.05, 0.3))]


@_scenario("restart-voter", "partition kill", weight=0.6, needs_disk=True, needs_successor=True, nodes_min=QUORUM_NODES)
def _restart_voter(maker: FaultMaker) -> list[PlannedFault]:
    """Restart the node that has voted for a successor, then isolate the successor instead of the old leader.

    A voter that forgets its generation obeys the old leader again.
    """
    cut = maker.fault("partition", "leader", maker.elections(0.4, 0.8), until="served")
    restart = maker.fault("kill", VOTER, maker.elections(0.8, 1.0), cue="replaced", at_s=maker.elections(0.1, 0.3))
    # The voter is still down when the partition moves, so the successor cannot remind it.
    moved = maker.fault("partition", "leader", maker.elections(3.0, 4.0), at_s=maker.elections(0.7, 0.8))
    return [cut, restart, moved]


@_scenario("lagging-successor", "partition kill", weight=0.6, needs_disk=True, nodes_min=QUORUM_NODES)
def _lagging_successor(maker: FaultMaker) -> list[PlannedFault]:
    """Let a follower fall far behind and catch up, perhaps from a snapshot. Then make it the leader."""
    behind = maker.fault("kill", "follower-1", maker.elections(4.0, 8.0))
    # The other follower misses the last writes, so it cannot win the election.
    duration_s = maker.elections(0.5, 0.7)
    rival = maker.fault("partition", "follower-2", duration_s, cue="healed", at_s=maker.elections(2.0, 3.0))
    return [behind, rival, maker.replace_leader("kill", at_s=maker.elections(0.3, 0.4))]


@_scenario("kill-in-partition", "partition kill", weight=0.6, needs_disk=True)
def _kill_in_partition(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate the leader, and restart it inside the partition, with entries that no other node has."""
    cut = maker.fault("partition", "leader", maker.elections(1.0, 2.0), until="served")
    restart = maker.fault("kill", SAME_NODE, maker.elections(0.05, 0.5), at_s=maker.elections(0.2, 1.2))
    return [cut, restart]


@_scenario("restart-in-election", "partition kill", weight=MINOR, needs_disk=True, nodes_min=QUORUM_NODES)
def _restart_in_election(maker: FaultMaker) -> list[PlannedFault]:
    """Restart a voter quickly during an election. One that forgets its vote votes twice."""
    cut = maker.replace_leader("partition")
    restart = maker.fault("kill", VOTER, duration_s=0.0, at_s=maker.elections(0.5, 1.2))
    return [cut, restart]


@_scenario("kill-all", "kill", needs_disk=True, nodes_min=1, causes=START, suits="both")
def _kill_all(maker: FaultMaker) -> list[PlannedFault]:
    """Kill all nodes under load."""
    return [maker.fault("kill", "all", maker.elections(0.05, 0.5))]


@_scenario("kill-successors", "kill", weight=0.6, needs_disk=True)
def _kill_successors(maker: FaultMaker) -> list[PlannedFault]:
    """Kill the leader, then each successor as soon as it is elected."""
    first = maker.fault("kill", "leader", duration_s=0.0, until="elected")
    second = maker.fault("kill", "leader", duration_s=0.0, until="elected", cue="healed")
    return [first, second, maker.replace_leader("kill", cue="healed")]


@_scenario("power-all-after-partition", "partition power", weight=MINOR, needs_disk=True)
def _power_all_after_partition(maker: FaultMaker) -> list[PlannedFault]:
    """Power off all nodes right after a partition. A vote or a repair of the log that was not synced is undone."""
    return _crash_all_after_partition(maker, "power")


@_scenario("power-followers", "partition power", weight=MINOR, needs_disk=True, nodes_min=QUORUM_NODES)
def _power_followers(maker: FaultMaker) -> list[PlannedFault]:
    """Power off the followers, and let them elect without the leader. They must have what they acked."""
    power_failure = maker.fault("power", "followers", maker.elections(0.3, 0.5))
    return [power_failure, maker.replace_leader("partition")]


# ── partial link failures ─────────────────────────────────────────────────────────────────────────────────────────────


@_scenario("lost-replies", "partition", weight=0.6)
def _lost_replies(maker: FaultMaker) -> list[PlannedFault]:
    """Drop what the leader sends, briefly and then permanently.

    It executes forwarded requests, but its replies are lost, so followers retry.
    """
    brief = maker.fault("partition", "leader", maker.elections(0.3, 0.8), shape="mute")
    duration_s = maker.elections(0.3, 1.0)
    at_s = maker.elections(0.3, 0.8)
    lasting = maker.fault("partition", "leader", duration_s, until="served", cue="healed", at_s=at_s, shape="mute")
    return [brief, lasting]


@_scenario("deaf-leader", "partition")
def _deaf_leader(maker: FaultMaker) -> list[PlannedFault]:
    """Drop what the leader receives. Followers store its entries, but it never sees their acknowledgements."""
    return [maker.fault("partition", "leader", maker.elections(0.5, 1.5), until="elected", shape="deaf")]


@_scenario("bridge", "partition", weight=MINOR, nodes_min=QUORUM_NODES)
def _bridge(maker: FaultMaker) -> list[PlannedFault]:
    """Let two sides see each other only through one follower, so that each can have a majority."""
    return [maker.fault("partition", VOTER, maker.elections(0.5, 1.5), until="elected", shape="bridge")]


@_scenario("partition-follower", "partition", weight=MINOR)
def _partition_follower(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate a follower, and the leader as soon as the follower is back. The follower must not serve or win."""
    behind = maker.fault("partition", VOTER, maker.elections(1.0, 3.0))
    return [behind, maker.replace_leader("partition", cue="healed")]


@_scenario("splits", "partition", weight=MINOR)
def _splits(maker: FaultMaker) -> list[PlannedFault]:
    """Split the cluster three times in a row, at random. That soon separates every pair (Majumdar and Niksic, 2018)."""
    shapes = ("random-halves", "random-halves", "majorities-ring", "blocks", "one-way")
    splits = []
    for _ in range(3):
        duration_s = maker.elections(0.5, 4.0)
        shape = maker.random.choice(shapes)
        splits.append(maker.fault("partition", "random", duration_s, cue="healed", shape=shape))
    return splits


@_scenario("skew-clocks", "partition clock-skew", weight=0.6)
def _skew_clocks(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate the leader while the clocks of the others are wrong. Leases end early, and timestamps go backwards."""
    jump = maker.fault("clock-skew", "followers", maker.elections(1.0, 2.0), until="served")
    offset_ms = maker.random.choice((-1, 1)) * round(maker.random.uniform(*JUMP_MS))
    return [replace(jump, offset_ms=offset_ms), maker.replace_leader("partition")]


@_scenario("partition-with-slow-links", "partition latency")
def _partition_with_slow_links(maker: FaultMaker) -> list[PlannedFault]:
    """Replace the leader while links are slow, which widens every gap between storing, committing and applying."""
    slow = maker.fault("latency", "all", maker.elections(1.0, 2.0), until="served")
    return [slow, maker.replace_leader("partition", at_s=maker.elections(0.5, 1.0))]


@_scenario("partition-everyone", "partition")
def _partition_everyone(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate every node. The leader abandons its pending writes, but may be re-elected and commit them after all."""
    return [maker.fault("partition", "all", maker.elections(1.0, 3.0))]


# ── a node that has missed writes returns to an election ─────────────────────────────────────────────────────────────


@_scenario("stale-candidate", "partition pause", nodes_min=QUORUM_NODES)
def _stale_candidate(maker: FaultMaker) -> list[PlannedFault]:
    """Pause a follower, and wake it up just after the leader is isolated. It has had no time to catch up."""
    behind = maker.fault("pause", VOTER, maker.elections(0.02, 0.5), until="last")
    return [behind, maker.replace_leader("partition", at_s=maker.elections(0.7, 1.5))]


@_scenario("stale-after-restart", "partition kill pause", needs_disk=True, nodes_min=QUORUM_NODES)
def _stale_after_restart(maker: FaultMaker) -> list[PlannedFault]:
    """After an election, isolate a follower and restart all nodes. It returns just when the next leader is paused.

    If generations start again after the restart, the follower's old log looks newer than the others. This needs the
    election: without it, the old log may have only the first generation, too.
    """
    election = maker.fault("pause", "leader", maker.elections(0.1, 0.3), until="served")
    caught_up_s = maker.elections(0.5, 1.0)
    behind = maker.fault("partition", VOTER, maker.elections(0.02, 0.3), until="last", cue="healed", at_s=caught_up_s)
    restart = maker.fault("kill", "all", maker.elections(0.05, 0.3), at_s=maker.elections(0.2, 0.5))
    return [election, behind, restart, maker.replace_leader("pause", cue="healed", at_s=maker.elections(2.5, 3.5))]


@_scenario("kill-in-membership-change", "membership kill", weight=0.6, needs_disk=True, nodes_min=QUORUM_NODES)
def _kill_in_membership_change(maker: FaultMaker) -> list[PlannedFault]:
    """Remove a follower, restart the leader, which must remember the change, and then re-add the follower."""
    removal = maker.fault("membership", "follower-1", maker.elections(3.0, 4.0), until="last")
    return [removal, maker.fault("kill", "leader", maker.elections(0.05, 0.3), at_s=maker.elections(0.01, 0.3))]


# ── coordinators, and an application in front of the replicas ─────────────────────────────────────────────────────────


@_scenario("leader-loses-coordinators", "partition", weight=2.0, nodes_min=1, role=COORDINATOR)
def _leader_loses_coordinators(maker: FaultMaker) -> list[PlannedFault]:
    """Separate the leader from only its coordinators. They replace it, while its followers still acknowledge it."""
    return [replace(maker.replace_leader("partition"), partition=FROM_COORDINATORS)]


@_scenario("leader-loses-followers", "partition", weight=2.0, role=COORDINATOR)
def _leader_loses_followers(maker: FaultMaker) -> list[PlannedFault]:
    """Separate the leader from only its followers, and then isolate it. Its coordinators may not know of the lag."""
    lag = maker.fault("partition", "leader", 0.0, until="last", shape=FROM_REPLICAS)
    return [lag, maker.replace_leader("partition", at_s=maker.elections(2.0, 6.0))]


@_scenario("coordinators-lose-quorum", "partition", nodes_min=1, role=COORDINATOR)
def _coordinators_lose_quorum(maker: FaultMaker) -> list[PlannedFault]:
    """Take the coordinators' quorum away for as long as an election would take. The leader cannot renew its lease."""
    return [maker.fault("partition", ALL_COORDINATORS, maker.elections(0.5, 1.5), until="elected", shape=NO_QUORUM)]


@_scenario("kill-coordinator", "kill", nodes_min=1, role=COORDINATOR)
def _kill_coordinator(maker: FaultMaker) -> list[PlannedFault]:
    """Kill one coordinator. The replicas that use it must move their sessions to another."""
    return [maker.fault("kill", ONE_COORDINATOR, maker.elections(1.0, 6.0))]


@_scenario("kill-coordinators", "kill", weight=0.6, needs_disk=True, nodes_min=1, role=COORDINATOR)
def _kill_coordinators(maker: FaultMaker) -> list[PlannedFault]:
    """Kill all coordinators. They must remember which replica is the leader."""
    return [maker.fault("kill", ALL_COORDINATORS, maker.elections(0.5, 6.0))]


@_scenario("pause-coordinator", "pause", weight=0.6, nodes_min=1, role=COORDINATOR)
def _pause_coordinator(maker: FaultMaker) -> list[PlannedFault]:
    """Pause one coordinator. It resumes with expired timers, and may depose a healthy leader."""
    return [maker.fault("pause", ONE_COORDINATOR, maker.elections(2.0, 10.0))]


@_scenario("kill-application", "kill", weight=0.6, nodes_min=1, role=APPLICATION)
def _kill_application(maker: FaultMaker) -> list[PlannedFault]:
    """Kill one node of the application. After its restart, it must find the leader before it forwards requests."""
    return [maker.fault("kill", ONE_APPLICATION, maker.elections(0.5, 3.0))]


# ── an application loses the services behind it ──────────────────────────────────────────────────────────────────────


def _hit_services(maker: FaultMaker, kind: str, shape: str = "auto") -> list[PlannedFault]:
    """Inject three faults, and let the application reconnect in between. Without a leader, the nodes take turns."""
    faults = []
    for target in ("leader", "leader", "one"):
        duration_s = round(sample_log_uniform(maker.random, OUTAGE_S), 6)
        pause_s = round(maker.random.uniform(*RECONNECT_S), 6)
        faults.append(maker.fault(kind, target, duration_s, cue="healed", at_s=pause_s, shape=shape))
    return faults


@_scenario("mute-services", "partition", weight=3.0, suits="services")
def _mute_services(maker: FaultMaker) -> list[PlannedFault]:
    """Drop what one service after another sends. It executes requests, but the application retries them."""
    return _hit_services(maker, "partition", "mute")


@_scenario("partition-services", "partition", weight=2.0, suits="services")
def _partition_services(maker: FaultMaker) -> list[PlannedFault]:
    """Isolate one service after another. A cache misses an invalidation, and a standby falls behind."""
    return _hit_services(maker, "partition")


@_scenario("pause-services", "pause", weight=1.5, suits="services")
def _pause_services(maker: FaultMaker) -> list[PlannedFault]:
    """Pause one service after another. It wakes up and executes requests that the application has given up."""
    return _hit_services(maker, "pause")


@_scenario(BREAK_CONNECTIONS, CONNECTION_KINDS, weight=20.0, suits="services")
def _break_connections(maker: FaultMaker) -> list[PlannedFault]:
    """Disturb the connections to the dependencies in each way. A driver reuses a broken one, or a job is dropped."""
    kinds = CONNECTION_KINDS.split()
    maker.random.shuffle(kinds)
    faults = []
    for kind in kinds:
        duration_s = round(maker.random.uniform(*DISTURBANCE_S), 6)
        pause_s = round(maker.random.uniform(*RECONNECT_S), 6)
        faults.append(maker.fault(kind, DEPENDENCIES, duration_s, cue="healed", at_s=pause_s))
    return faults


@_scenario("kill-services", "kill", weight=3.0, needs_disk=True, suits="services")
def _kill_services(maker: FaultMaker) -> list[PlannedFault]:
    """Kill one service after another, and then all. A job is lost with its worker, or with the broker."""
    *separately, last = _hit_services(maker, "kill")
    return [*separately, replace(last, target="all")]


# ── sampling─────────────────────────────────────────────────────────────────────────────────────────────────────────


def find_scenario(name: str) -> Scenario:
    """Return a scenario of the table, or the one that injects a single fault of the type `name`.

    Raises:
        PlanError: There is neither.
    """
    if name in SCENARIOS:
        return SCENARIOS[name]
    try:
        kind = find_fault(name)
    except PlanError as error:
        raise PlanError(f"There is no scenario {name!r}.{suggest_name(name, SCENARIOS)}") from error

    def sample_single_fault(maker: FaultMaker) -> list[PlannedFault]:
        target = maker.random.choice(("leader", "leader", "one"))  # the leader two times in three
        if kind.effect == "disturbs clients":
            target = "all"  # clients may call any node, or never the leader
        duration_s = PHASE_S if kind.is_phase else maker.elections(0.5, 6.0)
        return [maker.fault(name, target, duration_s)]

    ends_process = kind.facts.crashes or (kind.holds and kind.effect != "pauses")
    loses_node = kind.changes_members or (kind.effect == "kills" and kind.damage == "permanent")
    nodes_min = 2 if "net" in kind.needs or (kind.effect == "fails over" and not kind.is_custom) else 1
    return Scenario(
        kinds=frozenset({name}),
        build=sample_single_fault,
        needs_disk=ends_process or "disks" in kind.needs,
        nodes_min=QUORUM_NODES if loses_node else nodes_min,
        causes=name if kind.is_phase else "",
    )


def list_feasible(kinds: Collection[str], plan: Plan, *, keeps_data: bool, elects: bool) -> list[str]:
    """List the scenarios that a correct system survives, and that need only these fault types.

    Args:
        kinds: The fault types that may happen.
        plan: Gives the size of the cluster, and the roles of its nodes.
        keeps_data: Whether a node is meant to have its data after a restart.
        elects: As in `Lifecycle`.
    """
    names = []
    for name in (*SCENARIOS, *sorted(kinds)):
        scenario = find_scenario(name)
        is_survivable = scenario.fits(plan, elects=elects) and (keeps_data or not scenario.needs_disk)
        is_suitable = scenario.suits in ("both", "services" if plan.is_application else "replicas")
        if is_survivable and is_suitable and scenario.kinds.issubset(kinds):
            names.append(name)
    return names


def choose_scenarios(kinds: Collection[str], plan: Plan, *, keeps_data: bool, elects: bool) -> tuple[str, ...]:
    """Return the scenarios of the table that the system should survive, the most useful ones first."""
    feasible = list_feasible(kinds, plan, keeps_data=keeps_data, elects=elects)
    feasible = [name for name in feasible if name in SCENARIOS]
    preferred = list(FIRST_SCENARIOS)
    if not keeps_data:
        preferred.insert(0, "partition-then-kill")  # the only kill that such a system must survive
    if plan.is_application:
        preferred.insert(1, "kill-all")  # a scenario for services takes long, and a short run should kill, too
    first = [name for name in preferred if name in feasible]
    others = [name for name in feasible if name not in preferred]
    return (*first, *others)


def sample_scenarios(
    names: Sequence[str], length_s: float, random: Random, nodes: int = QUORUM_NODES
) -> tuple[PlannedFault, ...]:
    """Sample the faults of a run: more scenarios than fit, because their durations are unknown.

    The scenarios come in the given order first, and then in shuffled passes. So none is repeated before all were tried.

    Args:
        names: The scenarios, as `find_scenario` takes them.
        length_s: The length of the main phase.
    """
    if not names:
        return ()
    maker = FaultMaker(election_s=GUESS_S, random=random, nodes=nodes)
    scenarios = (SampledScenario(name, find_scenario(name).build(maker)) for name in repeat_shuffled(names, random))
    return join_scenarios(scenarios, length_s, random, count_min=len(names))


def repeat_shuffled(items: Sequence[Item], random: Random) -> Iterator[Item]:
    """Yield the items in order, and then endlessly in shuffled passes."""
    yield from items
    while items:
        yield from random.sample(items, len(items))


def join_scenarios(
    scenarios: Iterable[SampledScenario], length_s: float, random: Random, *, count_min: int
) -> tuple[PlannedFault, ...]:
    """Number more scenarios than fit into `length_s`, at least `count_min`, and put a pause before each."""
    # With its pause, hardly any scenario is shorter than two elections.
    count = max(count_min, math.ceil(length_s / (2 * GUESS_S)))
    faults: list[PlannedFault] = []
    for number, scenario in enumerate(islice(scenarios, count), 1):
        if len(faults) >= FAULTS_MAX:
            break
        first, *others = scenario.faults
        pause_s = max(scenario.pause_s, random.uniform(*PAUSE_S))
        if faults:  # before the first scenario, no node has anything to recover from
            pause_s = max(pause_s, GUESS_S)
        chain = [replace(first, at_s=round(pause_s, 6), cue="started"), *others]
        faults += [replace(fault, scenario=f"{scenario.name}#{number}") for fault in chain]
    return tuple(faults)
