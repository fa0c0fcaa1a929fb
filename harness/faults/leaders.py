"""Tracks the leader, so that a fault can target it without querying the cluster first.

It uses the first of these sources that works:

    log       in the simulation, the line that the system writes when it is elected
    status    the system's `status`, or `--leader-command`
    traffic   the node that takes part in nearly all traffic between the nodes: followers hardly talk to each other
    answers   the only node that acknowledges writes
    turns     no leader can be seen, so faults target each node in turn

Each change is an event of the history (`LEADER_SEEN`), and so is each change in which nodes claim to be leaders
(`CLAIMS`). Only a status can show several leaders (`shards.py`). Nothing is
inferred if the history suggests several leaders: if nodes accept writes concurrently, each for its own keys, or if the
busiest node is merely the one that a client has just contacted.

>>> star = {("n2", "n1"): Traffic(40, 9000), ("n1", "n2"): Traffic(40, 3000), ("n2", "n3"): Traffic(40, 9000)}
>>> find_hubs(star)
['n2']

Limitations: an inferred leader is a guess. If it is wrong, a fault affects the wrong node.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Set
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from statistics import fmean
from typing import Any, Final

from splitbrain.base.errors import InfrastructureError, SplitbrainError
from splitbrain.harness.faults.shards import Shards
from splitbrain.history.functions import may_write
from splitbrain.history.op import CLAIMS, LEADER_SEEN, NEMESIS, Op, encode_canonical
from splitbrain.interfaces.protocols import Cluster, Link, ObservesNodes, ReadsFilters, Traffic
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.observations.profile import INFERRED
from splitbrain.verdicts.fault_facts import find_facts

FindClusterStatus = Callable[[], Awaitable[ClusterStatus]]
"""Queries the cluster's leader and status."""
Links = Mapping[Link, Traffic]

POLL_S: Final = 0.05
STEADY_POLL_S: Final = 0.15
"""The pause between two traffic samples while no new leader is expected. Each one starts a program on every node."""
POLL_S_MAX: Final = 0.5
WATCH_S: Final = 1.0
"""The pause between two queries if only the report needs the leader."""
OUTAGE_POLL_SHARE: Final = 0.1
"""While no write is acknowledged, polls take at most this fraction of the time. The first write ends the pause."""
LEARN_S: Final = 2.0
"""How long to look for a first leader before faults take the nodes in turn."""
WINDOW_S: Final = 1.0
"""Older traffic says nothing about the current leader."""
PACKETS_MIN: Final = 12
"""Fewer packets may be a request for votes."""
CLEAR_PACKETS: Final = 40
CLEAR_RATIO: Final = 1.3
"""In a pair that has exchanged this many packets, the node that sends this many times more bytes is the leader."""
HUB_SHARE: Final = 0.85
"""A leader takes part in all packets, apart from some gossip. In a mesh of three, each node has two thirds."""
PARTNER_SHARE: Final = 0.25
"""A follower has at least this fraction of the packets of the busiest one. A node with fewer only gossips."""
WRITES_MIN: Final = 5
"""How many writes in a row one node must acknowledge to count as the leader."""
RESPONSES_S: Final = 1.0
"""How long to rely on traffic alone at first. Acknowledgements may mislead: a client may use only one node."""
LEADER_SHARE_MIN: Final = 0.76
SHARES_MIN: Final = 8
"""A guess is withdrawn if its mean fraction of packets over this many later fault-free samples is too low."""
OWNER_MATCHES_MIN: Final = 10
"""How often an additional client of a key must reach that key's node. Fewer matches may be coincidence."""
NO_TRAFFIC: Final = Traffic(packets=0, bytes=0)


class Leaders:
    """Tracks the leader of one cluster.

    Args:
        elected: A regular expression for the log line of a new leader; "" to ignore the logs.

    Attributes:
        leader: The node that was last seen as leader; of several, the newest.
        known_by: The source of that knowledge (see the module docstring); "" until something is known.
        had_single_leaders: Whether the system reported exactly one leader for each shard before the first fault.
        record_claims: Gets each `CLAIMS` event.
    """

    def __init__(self, cluster: Cluster, query_status: FindClusterStatus, elected: str = "") -> None:
        self.leader: str | None = None
        self.known_by = ""
        self.had_single_leaders = False
        self.record_claims: Callable[[Op], object] = lambda _event: None
        self._claims: dict[str, list[str]] = {}  # the value of the last such event
        self._cluster = cluster
        self._query_status = query_status
        self._election_pattern = elected
        self._logged_leader: str | None = None
        self._announce: Callable[[Op], None] | None = None  # set while `follow` is active
        self._latest: ClusterStatus | None = None  # the result of the last poll
        self._shards = Shards()
        self._announced_shards: dict[str, int] = {}  # leader → its shard
        self._targets_by_fault: dict[str, Set[str]] = {}  # fault → its nodes
        self._threatened: dict[str, Set[str]] = {}  # the same for the faults that may depose a leader
        self._is_confirmed = False  # whether a serving cluster has shown its leader since the last change of faults
        self._has_served = False  # whether a write was acknowledged since the last poll began

        # For inferring the leader.
        self._samples: deque[tuple[float, Links]] = deque()  # (time, total traffic so far), oldest first
        self._acknowledgers: deque[str | None] = deque(maxlen=WRITES_MIN)  # the nodes of the latest successful writes
        self._silenced: dict[str, Set[str]] = {}  # fault → the nodes that it has killed or paused
        self._fault_changes = 0  # how often a fault has been injected or healed
        self._expects_leader = True  # at the start and after a fault, until a new leader is seen
        self._owners = KeyOwners()  # since the last fault ended
        self._shares: deque[float] = deque(maxlen=4 * SHARES_MIN)  # the guess's fraction of each calm sample of traffic

        if elected and isinstance(cluster, ObservesNodes):
            cluster.listen(self._read_log)

    async def cluster_status(self) -> ClusterStatus:
        """Return the result of the last poll, without waiting. If nothing polls, query the system."""
        if self.known_by == "turns":
            return ClusterStatus(None, is_known=False)
        return self._latest or await self.query()

    @asynccontextmanager
    async def follow(self, announce: Callable[[Op], None], *, is_optional: bool = False) -> AsyncIterator[None]:
        """Call `announce` with an event for each new leader while the block runs.

        Args:
            is_optional: Do nothing if the system reports its leader, and has only one.
        """
        polling = None
        if self._logged_leader is not None:
            # Polling would send messages, and so change the simulation.
            self._announce = announce
            self._note(self._logged_leader, "log")
        else:
            first = await self.query()
            can_query = first.is_known or self._shards.all_lead
            if not can_query:
                await self._measure_traffic()  # this installs the counters, which must not race with a partition
            if first.shards or not (can_query and is_optional):
                self._announce = announce
                self._latest = ClusterStatus(first.leader, shards=first.shards)
                self._note_status(first)
                polling = asyncio.create_task(self._poll(can_query=can_query), name="follow the leader")
        try:
            yield
        finally:
            self._announce = None
            self._latest = None
            if polling is not None:
                polling.cancel()
                with suppress(asyncio.CancelledError):
                    await polling

    async def watch(self, announce: Callable[[Op], None]) -> None:
        """Announce the leaders that the system reports until this is cancelled, unless `follow` does so already."""
        leader = None
        while self._announce is None:
            with suppress(SplitbrainError):  # whoever needs the leader reports this
                status = await self.query()
                if not status.is_known:
                    return
                if status.leader not in (None, leader):
                    leader = status.leader
                    announce(
                        Op(process=NEMESIS, type="info", f=LEADER_SEEN, value={"node": leader, "known_by": "status"})
                    )
            await asyncio.sleep(WATCH_S)

    def on_event(self, op: Op) -> None:
        """Learn from an event of the history which node acknowledges writes, and which ones cannot be the leader."""
        if op.type != "ok":
            return
        if may_write(op):
            self._has_served = True
            self._acknowledgers.append(op.node)
            if not self._targets_by_fault and self.known_by in ("", *INFERRED):
                self._owners.note_write(op)
        elif op.process == NEMESIS and isinstance(op.value, dict):
            self._fault_changes += 1
            if op.starts:
                self._expects_leader = True
                self._targets_by_fault[op.value.get("fault", "")] = set(op.value.get("nodes", ()))
                if find_facts(op.starts).effect not in ("degrades", "shifts clocks"):
                    self._threatened[op.value.get("fault", "")] = set(op.value.get("nodes", ()))
            else:
                self._targets_by_fault.pop(op.value.get("fault", ""), None)
                self._threatened.pop(op.value.get("fault", ""), None)
            # What was measured before this fault began or ended says nothing about the leader after it.
            self._is_confirmed = False
            self._samples.clear()
            self._acknowledgers.clear()
            self._owners = KeyOwners()
            if op.starts and find_facts(op.starts).silences:
                self._silenced[op.value["fault"]] = set(op.value["nodes"])
            else:
                self._silenced.pop(op.value.get("fault", ""), None)

    async def query(self) -> ClusterStatus:
        """Query the system now, and record which nodes claim to be leaders."""
        status = self._find_shards(await self._query_status())
        if not status.is_known:
            return status
        if status.claims and not self._fault_changes:
            self.had_single_leaders |= len(status.claims) == max(1, len(status.shards))
        claims = {"nodes": sorted(status.claims), "replaced": sorted(status.claims & status.claimants)}
        if claims != self._claims:
            self._claims = claims
            self.record_claims(Op(process=NEMESIS, type="info", f=CLAIMS, value=claims))
        return status

    def _find_shards(self, status: ClusterStatus) -> ClusterStatus:
        """If each node reports its own role, distinguish shards from deposed leaders."""
        if not status.answers and len(self._shards.leaders) < 2:
            return status
        targeted = {node for nodes in self._targets_by_fault.values() for node in nodes}
        is_calm = self._announce is not None and not self._fault_changes  # faults are seen only while following
        self._shards.update(status.answers, targeted, is_calm=is_calm)
        if self._shards.all_lead:
            return ClusterStatus(None, is_known=False)
        shards = self._shards.describe()
        newest_leader = shards[-1].leader if shards else None
        replaced = frozenset(self._shards.replaced)
        if len(shards) > 1:
            return replace(status, leader=newest_leader, claimants=replaced, shards=shards)
        # The newest claim wins over a vote: in a split brain, most nodes may still follow the old leader.
        voted = None if status.leader in replaced else status.leader
        return replace(status, leader=newest_leader or voted, claimants=replaced)

    def _note_status(self, status: ClusterStatus) -> None:
        if self._shards.all_lead:
            if self.known_by != "turns":
                self._record({"node": None, "known_by": "turns", "all_lead": True})
            return
        if not status.shards:
            self._note(status.leader, "status")
            return
        leaders = {node: shard for shard, node in self._shards.leaders.items()}
        new_leaders = [node for node in leaders if node not in self._announced_shards]
        if new_leaders:
            self._announced_shards = leaders
            self._record({"node": new_leaders[-1], "known_by": "status", "leaders": leaders})

    def _note(self, leader: str | None, known_by: str) -> None:
        """Announce a new leader, or that faults take turns from now on. `leader` is None if none was seen."""
        is_new_leader = leader is not None and leader != self.leader
        if leader is not None or known_by == "status":
            self._is_confirmed = leader is not None and len(self._acknowledgers) == WRITES_MIN
        begins_turns = known_by == "turns" and self.known_by != "turns"
        if is_new_leader or begins_turns:
            self._record({"node": leader, "known_by": known_by})

    def _record(self, value: dict[str, Any]) -> None:
        if self._announce is None:
            return
        self.leader = value["node"]
        self.known_by = value["known_by"]
        self._expects_leader = False
        self._announce(Op(process=NEMESIS, type="info", f=LEADER_SEEN, value=value))

    def _read_log(self, node: str, event: str, text: str) -> None:
        if event == "log" and re.search(self._election_pattern, text):
            self._logged_leader = node
            self._note(node, "log")

    async def _poll(self, *, can_query: bool) -> None:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        while True:
            polled_s = loop.time()
            self._has_served = False
            with suppress(InfrastructureError):  # a node that cannot be reached is reported by the fault that needs it
                if can_query:
                    self._latest = await self.query()
                    self._note_status(self._latest)
                else:
                    await self._infer(may_use_responses=polled_s - began_s >= RESPONSES_S)
                    self._latest = ClusterStatus(self.leader)
            if self.leader is None and loop.time() - began_s >= LEARN_S:
                self._note(None, "turns")
            if self.known_by == "turns" and not can_query:
                return  # under faults, a system without a leader would seem to have one
            pause_s = POLL_S if can_query or self._expects_leader else STEADY_POLL_S
            # Poll less often if polling is slow, so that it does not starve the servers.
            poll_took_s = loop.time() - polled_s
            await asyncio.sleep(min(POLL_S_MAX, max(pause_s, 2 * poll_took_s)))
            while loop.time() < polled_s + self._choose_period_s(poll_took_s):  # noqa: ASYNC110 - it ends within 0.5 s
                await asyncio.sleep(POLL_S)

    def _choose_period_s(self, poll_took_s: float) -> float:
        """Return the least time from the start of the last poll to the next."""
        if self._is_settled():
            return POLL_S_MAX
        if self._has_served or self.leader is None:
            return 0.0
        return min(POLL_S_MAX, poll_took_s / OUTAGE_POLL_SHARE)

    def _is_settled(self) -> bool:
        """Whether no new leader is likely. Each poll starts programs, which may cost more CPU time than the servers."""
        is_unproven_guess = self.known_by in INFERRED and len(self._shares) < SHARES_MIN and not self._threatened
        is_threatened = any(self.leader in nodes for nodes in self._threatened.values())
        has_shards = bool(self._announced_shards)
        return self._is_confirmed and not (is_unproven_guess or is_threatened or has_shards)

    async def _infer(self, *, may_use_responses: bool) -> None:
        """Guess the leader from traffic or from acknowledgements. Once either has shown a leader, use only that."""
        # An application takes part in most traffic and acknowledges every write, but is not the leader.
        if self._cluster.backend_nodes or self._owners.are_sharded or self._is_guess_refuted():
            self._note(None, "turns")
            return
        only_writer = None
        if len(self._acknowledgers) == WRITES_MIN and len(set(self._acknowledgers)) == 1:
            only_writer = self._acknowledgers[0]
        if only_writer in self._cluster.group_roles:
            only_writer = None
        if self.known_by != "answers":
            links = await self._measure_traffic()
            hub = choose_hub(links, self.leader, only_writer)
            is_serving = len(self._acknowledgers) == WRITES_MIN
            if self.leader is not None and links and is_serving and not self._targets_by_fault:
                self._shares.append(_measure_share(links, self.leader))
            # The first guess waits for several requests, since a single one makes a star around any node.
            is_clear = (is_serving or may_use_responses) and self._reaches_most_nodes(hub, links)
            if self.leader is not None or is_clear:
                self._note(hub, "traffic")
        is_distinct = self.leader is not None or len(self._owners.nodes) < 2
        if self.known_by != "traffic" and may_use_responses and is_distinct:
            self._note(only_writer, "answers")

    def _is_guess_refuted(self) -> bool:
        return len(self._shares) >= SHARES_MIN and fmean(self._shares) < LEADER_SHARE_MIN

    def _reaches_most_nodes(self, hub: str | None, links: Links) -> bool:
        """Whether a hub and its active peers form a majority. The leader of one shard has fewer."""
        packets: Counter[str] = Counter()
        for link, traffic in links.items():
            if hub in link:
                packets.update({node: traffic.packets for node in link if node != hub})
        busiest = max(packets.values(), default=0)
        partners = [node for node, count in packets.items() if count and count >= PARTNER_SHARE * busiest]
        return 2 * (1 + len(partners)) > len(self._cluster.nodes)

    async def _measure_traffic(self) -> Links:
        """Return the latest traffic between running servers that is enough to infer from; {} if there is too little."""
        net = self._cluster.net
        if not isinstance(net, ReadsFilters):
            return {}
        fault_changes_before = self._fault_changes
        totals = await net.count_traffic()
        if self._fault_changes != fault_changes_before:
            return {}  # a fault began or ended meanwhile

        now_s = asyncio.get_running_loop().time()
        earlier_samples = list(reversed(self._samples))
        if self.leader is None:
            earlier_samples.reverse()  # a first guess uses all samples
        self._samples.append((now_s, totals))
        while len(self._samples) > 1 and now_s - self._samples[0][0] > WINDOW_S:
            self._samples.popleft()

        # The kernel of a dead or paused server still replies to packets. Only the traffic between replicas counts.
        silenced = set(self._cluster.group_roles)
        for nodes in self._silenced.values():
            silenced.update(nodes)
        # Go back one sample at a time, until the traffic since then is enough.
        for _, earlier in earlier_samples:
            links = _subtract(totals, earlier, silenced)
            if any(traffic.packets < 0 for traffic in links.values()):
                break  # new rules have reset the counters
            if sum(traffic.packets for traffic in links.values()) >= PACKETS_MIN:
                return links
        return {}


class KeyOwners:
    """Notes which nodes acknowledge the writes of each key.

    Attributes:
        nodes: All that have acknowledged a write.
    """

    def __init__(self) -> None:
        self.nodes: set[str] = set()
        self._first_writes: dict[bytes, Op] = {}  # by key
        self._owners: list[str] = []  # the node of each write that went where another client's had gone; no repeats
        self._matches: set[tuple[bytes, int | str]] = set()  # the key and the process of these writes
        self._is_shared = False

    @property
    def are_sharded(self) -> bool:
        """Whether several nodes take writes concurrently, and each key has its own node, whichever client writes."""
        has_returned = len(self._owners) > len(set(self._owners))  # n1, n2 may be an election; n1, n2, n1 is none
        return has_returned and len(self._matches) >= OWNER_MATCHES_MIN and not self._is_shared

    def note_write(self, write: Op) -> None:
        if write.node is None:
            return
        self.nodes.add(write.node)
        if write.key is None or self._is_shared or self.are_sharded:
            return
        key = encode_canonical(write.key)
        first = self._first_writes.setdefault(key, write)
        if first.node != write.node:
            self._is_shared = True
        elif first.process != write.process:
            self._matches.add((key, write.process))
            if self._owners[-1:] != [write.node]:
                self._owners.append(write.node)


def _subtract(totals: Links, earlier: Links, silenced: Set[str]) -> Links:
    """Return the traffic since an earlier sample, on the links without a silenced end."""
    links = {}
    for link, total in totals.items():
        if silenced.isdisjoint(link):
            before = earlier.get(link, NO_TRAFFIC)
            links[link] = Traffic(packets=total.packets - before.packets, bytes=total.bytes - before.bytes)
    return links


def _measure_share(links: Links, node: str) -> float:
    """Return the fraction of the packets that a node has sent or received."""
    own = sum(traffic.packets for link, traffic in links.items() if node in link)
    return own / sum(traffic.packets for traffic in links.values())


def find_hubs(links: Links) -> list[str]:
    """List the nodes that send or receive nearly all packets: one in a star, two if only a pair talks, else none."""
    shares: Counter[str] = Counter()
    for link, traffic in links.items():
        for node in link:
            shares[node] += traffic.packets
    total = sum(traffic.packets for traffic in links.values())
    return sorted(node for node, packets in shares.items() if packets and packets >= HUB_SHARE * total)


def choose_hub(links: Links, leader: str | None, only_writer: str | None) -> str | None:
    """Infer the leader from the traffic; None if it is inconclusive.

    Args:
        links: Recent traffic by (source, destination).
        only_writer: The node that has acknowledged all recent writes, if there is one.
    """
    hubs = find_hubs(links)
    if not hubs:
        return None
    if len(hubs) == 1:
        return hubs[0]

    # Only a pair talks, as when one of three nodes is isolated. The leader may still send heartbeats to the third.
    talking_to_others = [hub for hub in hubs if _count_packets_outside(links, hub, hubs) >= PACKETS_MIN / 2]
    if len(talking_to_others) == 1:
        return talking_to_others[0]

    # A leader sends entries, and gets short acknowledgements.
    first, second = hubs
    sent = links.get((first, second), NO_TRAFFIC)
    received = links.get((second, first), NO_TRAFFIC)
    larger_sender = first if sent.bytes >= received.bytes else second
    is_lopsided = max(sent.bytes, received.bytes) >= CLEAR_RATIO * min(sent.bytes, received.bytes)
    has_many_packets = sent.packets + received.packets >= CLEAR_PACKETS
    if is_lopsided and has_many_packets and only_writer not in hubs:
        return larger_sender
    if leader in hubs:
        return leader
    if only_writer in hubs:
        return only_writer
    return larger_sender


def _count_packets_outside(links: Links, hub: str, hubs: list[str]) -> int:
    """Count the packets between a hub and the nodes that are not hubs."""
    count = 0
    for link, traffic in links.items():
        if hub in link and any(end not in hubs for end in link):
            count += traffic.packets
    return count
