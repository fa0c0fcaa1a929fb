"""Slow, lossy, bandwidth-limited and clogged links.

A fault affects both directions of every link between its targets and the other nodes. The evidence comes from round
trips before, during and after the fault: delay and limited bandwidth raise the median, and loss leaves probes
unanswered. Bursts of numbered probes reveal duplicates and reordering. A clogged link lets no probe through until it is
released. On real nodes, probes take longer than a clog or a delay in a scenario lasts. There the evidence is
the number of the servers' packets that were held (`encounters.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from statistics import median
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import asdict

from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow, sample_log_uniform
from splitbrain.interfaces.protocols import ClogsLinks, Link, LinkShape, Net, ReadsFilters, ShapesLinks
from splitbrain.verdicts.fault_facts import Verbs

RoundTrips = Sequence[float | None]
"""Milliseconds; None for a probe that never came back."""

RANGES: Final = {
    "delay_ms": (10.0, 400.0),
    "loss": (0.1, 0.4),
    "corrupt": (0.1, 0.4),
    "reorder": (0.1, 0.5),
    "rate_kbit": (32.0, 256.0),
    "duplicate": (0.1, 0.5),
}
"""The range from which each field of `LinkShape` is sampled."""
DELAYING_KINDS: Final = ("latency", "packet", "packet-reorder")
"""The fault types that take a `PlannedFault.delay_ms`."""
PROBES: Final = 30
"""If a link loses a tenth of all packets in each direction, 30 round trips all succeed once in 500 times."""
PROBES_PER_BATCH: Final = 6
PROBE_BYTES: Final = 84
"""The size of a ping, with its headers."""
PROBED_LINKS: Final = 2
"""How many of a fault's links are measured."""
BURSTS_MAX: Final = 3
BURST_DELAYS: Final = 1.5
"""How long a burst lasts, in delays of the link: longer than one, so that late replies arrive before the last probe."""
PROBE_TRIES: Final = 4
VISIBLE_SHARE: Final = 0.5
"""The fraction of the requested delay that must show in the median."""
LATENCY_TOLERANCE_MS: Final = 5.0
"""By how much the median of an undisturbed link may vary."""
SWIZZLE_PAUSE_S: Final = (0.05, 0.6)
"""Range of the time between two steps of a swizzle."""


@runtime_checkable
class ProbesOrder(Protocol):
    """A `Net` that can measure duplicates and packets out of order."""

    async def echoes(self, source: str, destination: str, count: int, over_ms: float = 0.0) -> list[int]:
        """Send numbered probes, and return the numbers of the responses in the order of their arrival.

        Args:
            count: How many probes to send; the first has the number 1.
            over_ms: How long to take for sending them. Replies that arrive long after the last probe may be missed.
        """


class ShapedLinks:
    """Slow, lossy or bandwidth-limited links. `field` is the field of `LinkShape` to set; "" samples one or two."""

    def __init__(self, context: FaultContext, field: str) -> None:
        self._field = field
        self._delay_ms = context.planned.delay_ms
        self._random = context.random
        self._nodes = context.all_nodes
        self._net = context.interface(ShapesLinks)
        self._is_probed = _needs_probes(context) or field != "delay_ms"  # the others change only some of the packets
        # What was measured before the fault, on the links that are probed.
        self._before: dict[Link, RoundTrips] = {}
        self._duplicates_before: dict[Link, int] = {}  # empty unless the fault duplicates or reorders packets

    async def inject(self, nodes: Nodes) -> Evidence:
        links = links_of(nodes, self._nodes)
        shape = self._sample_shape()
        settings = ", ".join(f"{name} {value:g}" for name, value in asdict(shape).items() if value)
        detail = f"{' '.join(nodes)}: {settings}"
        if not self._is_probed:
            await self._net.shape(dict.fromkeys(links, shape))
            return Evidence("the packet queues delay the links", proven=True, detail=detail, needs_encounter=True)
        open_links = await find_open_links(self._net, links)
        self._before = await self._measure(open_links[:PROBED_LINKS])
        self._duplicates_before = {}
        if shape.duplicate or shape.reorder:
            for link in self._before:
                duplicates, _ = await self._send_burst(link, shape)
                self._duplicates_before[link] = duplicates

        await self._net.shape(dict.fromkeys(links, shape))

        during = await self._measure_until_visible(shape)
        order_text, order_matches = await self._measure_order(shape)
        text = f"{format_round_trips(during)}{order_text}; before: {format_round_trips(self._before)}"
        proven = order_matches and self._all_match(shape, during)
        return Evidence(text, proven=proven, detail=detail)

    async def heal(self, nodes: Nodes) -> Evidence:
        await self._net.shape({})
        if not self._is_probed:
            return Evidence("the packet queues pass the links again", proven=True)
        open_links = await find_open_links(self._net, links_of(nodes, self._nodes))
        after = await self._measure(open_links[:PROBED_LINKS])
        order_text, order_matches = await self._measure_order(LinkShape())
        all_undisturbed = all(is_undisturbed(self._before.get(link, [0.0]), after[link]) for link in after)
        return Evidence(f"{format_round_trips(after)}{order_text}", proven=order_matches and all_undisturbed)

    def _sample_shape(self) -> LinkShape:
        """Sample a shape of this type, from the fields that the environment supports."""
        if self._field:
            return self._sample_field(self._field)
        supported = [name for name in RANGES if name in self._net.shapes()]
        count = self._random.randint(1, min(2, len(supported)))
        names = self._random.sample(supported, count)
        # Merge the shapes. A field that a shape doesn't set is 0, so the maximum is the sampled value.
        shapes = [asdict(self._sample_field(name)) for name in names]
        merged = {}
        for name in shapes[0]:
            merged[name] = max(shape[name] for shape in shapes)
        return LinkShape(**merged)

    def _sample_field(self, name: str) -> LinkShape:
        """Sample one field and its companion: a delay may come with jitter, and reordering needs a delay."""
        if name == "reorder":
            return LinkShape(delay_ms=self._sample_value("delay_ms"), reorder=self._sample_value("reorder"))
        value = self._sample_value(name)
        if name != "delay_ms":
            return LinkShape(**{name: value})
        jitter_ms = 0.0
        if "jitter_ms" in self._net.shapes():
            jitter_ms = value * self._random.choice((0.0, 0.2))
        return LinkShape(delay_ms=value, jitter_ms=jitter_ms)

    def _sample_value(self, name: str) -> float:
        """Sample a value in the field's range, rounded to two significant digits."""
        if name == "delay_ms" and self._delay_ms is not None:
            return self._delay_ms
        value = sample_log_uniform(self._random, RANGES[name])
        return float(f"{value:.2g}")

    def _all_match(self, shape: LinkShape, during: Mapping[Link, RoundTrips]) -> bool:
        return all(matches_shape(shape, self._before[link], during[link]) for link in during)

    async def _measure(self, links: Iterable[Link], count: int = PROBES) -> dict[Link, RoundTrips]:
        links = list(links)
        trips = await asyncio.gather(*(self._net.round_trip_ms(*link, count) for link in links))
        return dict(zip(links, trips, strict=True))

    async def _measure_until_visible(self, shape: LinkShape) -> dict[Link, RoundTrips]:
        """Measure in batches, and stop as soon as the shape shows, because every lost probe takes seconds."""
        trips: dict[Link, RoundTrips] = {link: [] for link in self._before}
        for _ in range(PROBES // PROBES_PER_BATCH):
            batch = await self._measure(trips, PROBES_PER_BATCH)
            for link, new_trips in batch.items():
                trips[link] = [*trips[link], *new_trips]
            if self._all_match(shape, trips):
                break
        return trips

    async def _measure_order(self, shape: LinkShape) -> tuple[str, bool]:
        """Count duplicated and reordered packets. Returns the counts as text, and whether they match the shape."""
        text = ""
        matches = True
        for link, duplicates_before in self._duplicates_before.items():
            sent = 0
            duplicates = 0
            overtakers = 0
            for _ in range(BURSTS_MAX):
                new_duplicates, new_reordered = await self._send_burst(link, shape)
                sent += PROBES
                duplicates += new_duplicates
                overtakers += new_reordered
                lacks_duplicates = shape.duplicate and not duplicates
                lacks_reordering = shape.reorder and not overtakers
                if not lacks_duplicates and not lacks_reordering:
                    break
            # Duplicates that the shape doesn't ask for are acceptable only if the link had some before the fault.
            has_stray_duplicates = duplicates and not shape.duplicate and not duplicates_before
            if lacks_duplicates or lacks_reordering or has_stray_duplicates:
                matches = False
            source, destination = link
            text += f"; {source}→{destination} of {sent} probes {duplicates} came again, {overtakers} overtook"
        return text, matches

    async def _send_burst(self, link: Link, shape: LinkShape) -> tuple[int, int]:
        """Send a burst of probes. Returns how many responses were duplicates, and how many were reordered."""
        if not isinstance(self._net, ProbesOrder):
            return 0, 0
        responses = await self._net.echoes(*link, PROBES, BURST_DELAYS * shape.delay_ms)
        duplicates = len(responses) - len(set(responses))
        return duplicates, count_reordered(responses)


class Clog:
    """Links that hold back all messages, and deliver them in a burst when they are released."""

    def __init__(self, context: FaultContext) -> None:
        self._nodes = context.all_nodes
        self._random = context.random
        self._net = context.interface(ClogsLinks)
        self._is_probed = _needs_probes(context)
        self._probed_links: Sequence[Link] = ()

    async def inject(self, nodes: Nodes) -> Evidence:
        await self._choose_probed_links(nodes)
        await self._net.clog(links_of(nodes, self._nodes))
        return await self._verify_held()

    async def heal(self, nodes: Nodes) -> Evidence:
        await self._net.clog(())
        return await self._verify_released()

    async def _choose_probed_links(self, nodes: Nodes) -> None:
        if self._is_probed:
            open_links = await find_open_links(self._net, links_of(nodes, self._nodes))
            self._probed_links = open_links[: 2 * PROBED_LINKS]  # each in both directions

    async def _verify_held(self, detail: str = "") -> Evidence:
        if not self._is_probed:
            return Evidence("the packet queues hold the links", proven=True, detail=detail, needs_encounter=True)
        passed = await self._probe()
        return Evidence(f"{len(passed)} links probed, {sum(passed)} pass", proven=not any(passed), detail=detail)

    async def _verify_released(self, prefix: str = "") -> Evidence:
        if not self._is_probed:
            return Evidence(f"{prefix}the packet queues pass the links again", proven=True)
        passed = await self._probe()
        return Evidence(f"{prefix}{len(passed)} links probed, {sum(passed)} pass again", proven=all(passed))

    async def _probe(self) -> list[bool]:
        return await asyncio.gather(*(any_probe_arrives(self._net, link) for link in self._probed_links))


class Swizzle(Clog):
    """Clogs the nodes' links one by one, and releases them in a different order.

    FoundationDB's tests found this to be the most effective pattern ("swizzle-clog" in its documentation).
    """

    async def inject(self, nodes: Nodes) -> Evidence:
        order = self._random.sample(list(nodes), len(nodes))
        await self._choose_probed_links(nodes)
        await self._clog_in_steps([order[: count + 1] for count in range(len(order))])
        return await self._verify_held(", ".join(order))

    async def heal(self, nodes: Nodes) -> Evidence:
        order = self._random.sample(list(nodes), len(nodes))
        await self._clog_in_steps([order[count + 1 :] for count in range(len(order))])
        return await self._verify_released(f"released {', '.join(order)}; ")

    async def _clog_in_steps(self, steps: Sequence[Nodes]) -> None:
        """At each step, exactly the links of that step's nodes are clogged."""
        for number, nodes in enumerate(steps):
            if number > 0:
                await asyncio.sleep(self._random.uniform(*SWIZZLE_PAUSE_S))
            await self._net.clog(links_of(nodes, self._nodes))


def _needs_probes(context: FaultContext) -> bool:
    return not (context.planned.scenario and isinstance(context.cluster.net, ReadsFilters))


async def find_open_links(net: Net, links: Sequence[Link]) -> list[Link]:
    """Return some links over which traffic passes both ways. `links` must contain both directions of each.

    Raises:
        NotNow: There is none: another fault blocks them all, or an end of each has no power.
    """
    passing: set[Link] = set()
    for _ in range(PROBE_TRIES):  # a lossy link may drop some probes, but each try waits long for a blocked one
        silent = [link for link in links if link not in passing]
        responses = await asyncio.gather(*(net.reaches(*link) for link in silent))
        passing.update(link for link, has_arrived in zip(silent, responses, strict=True) if has_arrived)
        if open_links := [link for link in links if link in passing and link[::-1] in passing]:
            return open_links
    nodes = dict.fromkeys(source for source, _ in links)
    raise NotNow(f"nothing passes between {' '.join(nodes)} now")


async def any_probe_arrives(net: Net, link: Link) -> bool:
    """Probe a link several times, since a lossy link may drop some probes."""
    for _ in range(PROBE_TRIES):
        if await net.reaches(*link):
            return True
    return False


def links_of(nodes: Nodes, all_nodes: Nodes) -> list[Link]:
    """Return the links between these nodes and all others, in both directions, each once."""
    links = []
    for node in nodes:
        for other in all_nodes:
            if other != node:
                links += [(node, other), (other, node)]
    return list(dict.fromkeys(links))


def matches_shape(shape: LinkShape, before: RoundTrips, during: RoundTrips) -> bool:
    """Whether the round trips over a link are consistent with a shape.

    Args:
        shape: The shape that was applied in both directions.
        before, during: Round-trip times in milliseconds without and with the fault; None for a lost probe.
    """
    lost = sum(trip is None for trip in during)
    if (shape.loss or shape.corrupt) and not lost:
        return False
    if shape.reorder and lost:
        # After a response that skipped the delay, ping stops waiting for the delayed ones and counts them as lost.
        # The burst of numbered probes must still show packets that overtake others.
        return True
    answered = [trip for trip in during if trip is not None]
    added_one_way_ms = shape.delay_ms
    if shape.rate_kbit:
        added_one_way_ms += PROBE_BYTES * 8 / shape.rate_kbit
    if not answered or not added_one_way_ms:  # there is no delay to measure
        return bool(lost) or bool(answered and shape.duplicate)

    # If many packets overtake others, few are delayed. Then the slowest shows the delay, and the median does not.
    many_are_reordered = shape.reorder >= VISIBLE_SHARE / 2
    typical_ms = max(answered) if many_are_reordered else median(answered)
    min_increase_ms = VISIBLE_SHARE * 2 * added_one_way_ms - 2 * shape.jitter_ms
    return typical_ms - _median(before) >= min_increase_ms


def is_undisturbed(before: RoundTrips, after: RoundTrips) -> bool:
    """Whether a link has recovered: no probe is lost, and the median is close to what it was."""
    return None not in after and _median(after) <= _median(before) * 2 + LATENCY_TOLERANCE_MS


def _median(trips: RoundTrips) -> float:
    answered = [trip for trip in trips if trip is not None]
    return median(answered) if answered else 0.0


def count_reordered(responses: Sequence[int]) -> int:
    """Count the responses that arrived before the response to an earlier probe. Duplicates are ignored.

    >>> count_reordered([1, 3, 2, 2, 4])
    1
    """
    arrivals = list(dict.fromkeys(responses))
    count = 0
    for index, number in enumerate(arrivals):
        if any(later < number for later in arrivals[index + 1 :]):
            count += 1
    return count


def format_round_trips(measured: Mapping[Link, RoundTrips]) -> str:
    """Format the median of each link, and how many of its probes were lost."""
    texts = []
    for (source, destination), trips in measured.items():
        lost = sum(trip is None for trip in trips)
        typical = f"{_median(trips):.1f} ms" if lost < len(trips) else "nothing came back"
        texts.append(f"{source}→{destination} {typical}, {lost} of {len(trips)} lost")
    return "; ".join(texts)


ONLY_BETWEEN_NODES: Final = "Only packets between nodes are affected, not those of clients."


def _shaping_kind(summary: str, field: str, real_event: str, differs: str = ONLY_BETWEEN_NODES) -> FaultKind:
    return FaultKind(
        summary,
        needs={"net", "shapes"},
        records_changes=True,
        make=partial(ShapedLinks, field=field),
        slot="shape",
        effect="degrades",
        real_event=real_event,
        differs=differs,
    )


PACKET: Final = _shaping_kind(
    "apply one or two packet faults, chosen at random",
    field="",
    real_event="A link is overloaded or faulty.",
)
LATENCY: Final = _shaping_kind(
    "delay packets",
    field="delay_ms",
    real_event="Packets take a longer route, or wait in full queues.",
)
LOSS: Final = _shaping_kind(
    "drop packets",
    field="loss",
    real_event="A congested or faulty link drops some packets.",
    differs="Only packets between nodes are affected, not those of clients. Real losses often come in bursts.",
)
BANDWIDTH: Final = _shaping_kind(
    "limit network bandwidth",
    field="rate_kbit",
    real_event="Other traffic takes most of a link.",
)
PACKET_REORDER: Final = _shaping_kind(
    "reorder packets",
    field="reorder",
    real_event="Packets take routes of different lengths.",
)
PACKET_DUPLICATE: Final = _shaping_kind(
    "duplicate packets",
    field="duplicate",
    real_event="A loop or a retransmission below IP delivers packets twice.",
)
PACKET_CORRUPT: Final = _shaping_kind(
    "corrupt packets",
    field="corrupt",
    real_event="Faulty hardware flips bits in packets.",
    differs=(
        "Only packets between nodes are affected, not those of clients. Checksums are not adjusted, so"
        " TCP drops the packets."
    ),
)
HELD_BACK: Final = Verbs(
    start=("has its messages held back", "have their messages held back"),
    end=("has its messages delivered", "have their messages delivered"),
)
CLOG: Final = FaultKind(
    "buffer all messages on a link, then deliver them in a burst",
    needs={"net", "clogs"},
    records_changes=True,
    make=Clog,
    slot="cut",
    effect="partitions",
    verbs=HELD_BACK,
    real_event="A switch or a virtual network stalls, and then empties its buffers.",
    differs="Only packets between nodes are affected, not those of clients.",
)
SWIZZLE: Final = FaultKind(
    "clog nodes one at a time, and unclog them in a different order",
    needs={"net", "clogs"},
    records_changes=True,
    make=Swizzle,
    slot="cut",
    effect="partitions",
    verbs=HELD_BACK,
    real_event="Several links stall, and recover in another order.",
    differs="Only packets between nodes are affected, not those of clients.",
)
