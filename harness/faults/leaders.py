"""Follows who leads during a run, so that faults can be aimed without asking first. The first way that works is used:

    log       in the simulation, the line that the system writes when it is elected
    status    the system's `status`, or `--leader-command`
    traffic   the node that takes part in nearly all traffic between the nodes: followers hardly talk to each other
    answers   the only node that acknowledges writes
    turns     no leader can be seen; faults target each node in turn

Each change is an event of the history (`LEADER_SEEN`).

>>> star = {("n2", "n1"): Traffic(40, 9000), ("n1", "n2"): Traffic(40, 3000), ("n2", "n3"): Traffic(40, 9000)}
>>> find_hubs(star)
['n2']

Limits: an inferred leader is a guess. A wrong guess costs a fault its aim.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Set
from contextlib import asynccontextmanager, suppress
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.history.circumstances import Situation
from splitbrain.harness.history.fault_families import KILLING, PAUSING
from splitbrain.harness.history.functions import is_write
from splitbrain.harness.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.harness.interfaces.protocols import Cluster, Cut, ObservesNodes, ReadsFilters, Traffic

Look = Callable[[], Awaitable[Situation]]
Links = Mapping[Cut, Traffic]

POLL_S: Final = 0.05
CALM_POLL_S: Final = 0.15
"""Between two looks at the traffic while no new leader is expected. Each look starts a program on every node."""
POLL_S_MAX: Final = 0.5
LEARN_S: Final = 2.0
"""How long to look for a first leader before faults take the nodes in turn."""
WINDOW_S: Final = 1.0
"""Older traffic says nothing about the present leader."""
PACKETS_MIN: Final = 12
"""Fewer packets may be a request for votes."""
CLEAR_PACKETS: Final = 40
CLEAR_RATIO: Final = 1.3
"""Of a pair with so many packets, the node that sends this many times as many bytes leads, whoever led before."""
HUB_SHARE: Final = 0.85
"""A leader takes part in all packets, apart from some gossip. In a mesh of three, each node has two thirds."""
WRITES_MIN: Final = 5
"""How many writes in a row one node must acknowledge to count as the leader."""
ANSWERS_S: Final = 1.0
"""How long the traffic gets to show a first leader. It is the better sign, since a client may ask only one node."""
NO_TRAFFIC: Final = Traffic(packets=0, bytes=0)


class Leaders:
    """Knows who leads a cluster.

    Args:
        cluster: The nodes.
        ask: Asks the system.
        elected: The regular expression of the log line of a new leader; "" if the log is not to be read.

    Attributes:
        leader: The node that was last seen to lead.
        known_by: See the module docstring; "" until something is known.
    """

    def __init__(self, cluster: Cluster, ask: Look, elected: str = "") -> None:
        self.leader: str | None = None
        self.known_by = ""
        self._cluster = cluster
        self._ask = ask
        self._elected = elected
        self._logged: str | None = None
        self._announce: Callable[[Op], None] | None = None
        self._latest: Situation | None = None
        self._samples: deque[tuple[float, Links]] = deque()
        self._acknowledgers: deque[str | None] = deque(maxlen=WRITES_MIN)
        self._silenced: dict[str, Set[str]] = {}
        self._changes = 0
        self._expects_leader = True
        if elected and isinstance(cluster, ObservesNodes):
            cluster.listen(self._read_log)

    async def situation(self) -> Situation:
        """The answer of the last poll, which takes no time. Without one, the system is asked."""
        if self.known_by == "turns":
            return Situation(None, is_known=False)
        return self._latest or await self._ask()

    @asynccontextmanager
    async def follow(self, announce: Callable[[Op], None], *, is_optional: bool = False) -> AsyncIterator[None]:
        """While inside, call `announce` with an event for each new leader.

        Args:
            announce: Records the event.
            is_optional: Do nothing if the system can be asked who leads.
        """
        polling = None
        if self._logged is not None:
            # Polling would send messages, and so change the simulation.
            self._announce = announce
            self._note(self._logged, "log")
        elif not (first := await self._ask()).is_known or not is_optional:
            if not first.is_known:
                await self._measure_traffic()  # this installs the counters, which must not race with a cut
            self._announce = announce
            self._latest = Situation(first.leader)
            self._note(first.leader, "status")
            polling = asyncio.create_task(self._poll(can_ask=first.is_known), name="follow the leader")
        try:
            yield
        finally:
            self._announce = None
            self._latest = None
            if polling is not None:
                polling.cancel()
                with suppress(asyncio.CancelledError):
                    await polling

    def event(self, op: Op) -> None:
        """Learn from an event of the history which node acknowledges writes, and which ones cannot lead."""
        if op.type != "ok":
            return
        if is_write(op):
            self._acknowledgers.append(op.node)
        elif op.process == NEMESIS and isinstance(op.value, dict):
            self._changes += 1
            self._expects_leader = op.f.startswith("start-") or self._expects_leader
            self._samples.clear()
            self._acknowledgers.clear()
            if op.f in {f"start-{kind}" for kind in KILLING | PAUSING}:
                self._silenced[op.value["fault"]] = set(op.value["nodes"])
            else:
                self._silenced.pop(op.value.get("fault", ""), None)

    def _note(self, leader: str | None, known_by: str) -> None:
        is_news = leader not in (None, self.leader) or (known_by == "turns" and self.known_by != "turns")
        if is_news and self._announce is not None:
            self.leader = leader
            self.known_by = known_by
            self._expects_leader = False
            self._announce(
                Op(process=NEMESIS, type="info", f=LEADER_SEEN, value={"node": leader, "known_by": known_by})
            )

    def _read_log(self, node: str, event: str, text: str) -> None:
        if event == "log" and re.search(self._elected, text):
            self._logged = node
            self._note(node, "log")

    async def _poll(self, *, can_ask: bool) -> None:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        while True:
            asked_s = loop.time()
            with suppress(InfrastructureError):  # a node that cannot be reached is reported by the fault that needs it
                if can_ask:
                    self._latest = await self._ask()
                    self._note(self._latest.leader, "status")
                else:
                    await self._infer(may_use_answers=asked_s - began_s >= ANSWERS_S)
                    self._latest = Situation(self.leader)
            if self.leader is None and loop.time() - began_s >= LEARN_S:
                self._note(None, "turns")
                if not can_ask:
                    return  # under faults, a system without a leader would seem to have one
            pause_s = POLL_S if can_ask or self._expects_leader else CALM_POLL_S
            # Poll less often if polling is slow, so that it does not starve the servers.
            await asyncio.sleep(min(POLL_S_MAX, max(pause_s, 2 * (loop.time() - asked_s))))

    async def _infer(self, *, may_use_answers: bool) -> None:
        writers = set(self._acknowledgers)
        only_writer = writers.pop() if len(writers) == 1 and len(self._acknowledgers) == WRITES_MIN else None
        if self.known_by != "answers":
            links = await self._measure_traffic()
            self._note(choose_hub(links, self.leader, only_writer), "traffic")
        if self.known_by != "traffic" and may_use_answers:
            self._note(only_writer, "answers")

    async def _measure_traffic(self) -> Links:
        """The most recent traffic between running servers that is enough to judge by; {} if there is too little."""
        net = self._cluster.net
        if not isinstance(net, ReadsFilters):
            return {}
        changes = self._changes
        totals = await net.count_traffic()
        if changes != self._changes:
            return {}  # a fault began or ended meanwhile
        now_s = asyncio.get_running_loop().time()
        earlier_samples = list(reversed(self._samples))
        self._samples.append((now_s, totals))
        while len(self._samples) > 1 and now_s - self._samples[0][0] > WINDOW_S:
            self._samples.popleft()
        # The kernel of a dead or paused server still answers packets.
        silenced = {node for nodes in self._silenced.values() for node in nodes}
        for _, earlier in earlier_samples:
            links = _subtract(totals, earlier, silenced)
            if any(traffic.packets < 0 for traffic in links.values()):
                break  # new rules have reset the counters
            if sum(traffic.packets for traffic in links.values()) >= PACKETS_MIN:
                return links
        return {}


def _subtract(totals: Links, earlier: Links, silenced: Set[str]) -> Links:
    links = {}
    for link, total in totals.items():
        if silenced.isdisjoint(link):
            before = earlier.get(link, NO_TRAFFIC)
            links[link] = Traffic(packets=total.packets - before.packets, bytes=total.bytes - before.bytes)
    return links


def find_hubs(links: Links) -> list[str]:
    """List the nodes that send or receive nearly all packets: one in a star, two if only a pair talks, else none."""
    shares: Counter[str] = Counter()
    for link, traffic in links.items():
        for node in link:
            shares[node] += traffic.packets
    total = sum(traffic.packets for traffic in links.values())
    return sorted(node for node, packets in shares.items() if packets and packets >= HUB_SHARE * total)


def choose_hub(links: Links, leader: str | None, only_writer: str | None) -> str | None:
    """Return the node that the traffic shows to lead; None if it shows none.

    Args:
        links: Recent traffic by (source, destination).
        leader: The leader so far.
        only_writer: The node that has acknowledged all recent writes, if there is one.
    """
    hubs = find_hubs(links)
    if len(hubs) <= 1:
        return hubs[0] if hubs else None
    # Only a pair talks, as when one of three nodes is cut off. Its leader may still keep the third node alive.
    outside = {hub: _count_packets(links, hub, without=hubs) for hub in hubs}
    talkers = [hub for hub in hubs if outside[hub] >= PACKETS_MIN / 2]
    if len(talkers) == 1:
        return talkers[0]
    # A leader sends entries, and gets short confirmations.
    first, second = hubs
    sent = links.get((first, second), NO_TRAFFIC)
    received = links.get((second, first), NO_TRAFFIC)
    louder = first if sent.bytes >= received.bytes else second
    is_clear = max(sent.bytes, received.bytes) >= CLEAR_RATIO * min(sent.bytes, received.bytes)
    if is_clear and sent.packets + received.packets >= CLEAR_PACKETS and only_writer not in hubs:
        return louder
    if leader in hubs:
        return leader
    return only_writer if only_writer in hubs else louder


def _count_packets(links: Links, node: str, without: list[str]) -> int:
    """The packets between a node and those that are not in `without`."""
    return sum(traffic.packets for link, traffic in links.items() if node in link and not set(link) <= set(without))
