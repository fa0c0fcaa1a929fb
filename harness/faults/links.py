"""Slow, lossy, bandwidth-limited and clogged links.

A fault affects both directions of every link between its targets and the other nodes. The evidence comes from round
trips before, during and after the fault: delay and limited bandwidth raise the median, and loss leaves probes
unanswered. Bursts of numbered probes reveal duplicates and reordering. A clogged link lets no probe through until it is
released.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Mapping, Sequence
from statistics import median
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import asdict

from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, NotNow
from splitbrain.harness.interfaces.protocols import ClogsLinks, Cut, LinkShape, Net, ShapesLinks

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
"""The range from which each field of `LinkShape` is drawn."""
KINDS: Final = {
    "latency": "delay_ms",
    "loss": "loss",
    "bandwidth": "rate_kbit",
    "packet-reorder": "reorder",
    "packet-duplicate": "duplicate",
    "packet-corrupt": "corrupt",
}
"""The field that each kind of fault sets; the kind "packet" sets any of them, or two."""
PROBES: Final = 30
"""If a link loses a tenth of all packets in each direction, 30 round trips all succeed once in 500 times."""
BATCH: Final = 6
PROBED_LINKS: Final = 2
BURSTS_MAX: Final = 3
BURST_DELAYS: Final = 1.5
"""How long a burst lasts, in delays of the link: longer than one, so that late answers arrive before the last probe."""
SWIZZLE_S: Final = (0.05, 0.6)
PROBE_BYTES: Final = 84
TRIES: Final = 4
SEEN: Final = 0.5
"""What share of the requested delay must show in the median."""
CALM_MS: Final = 5.0
"""By how much the median of an undisturbed link may vary."""


@runtime_checkable
class ProbesOrder(Protocol):
    """A `Net` that can measure duplicates and packets out of order."""

    async def echoes(self, source: str, destination: str, count: int, over_ms: float = 0.0) -> list[int]:
        """Send numbered probes, and return the numbers of the answers in the order of their arrival.

        Args:
            source, destination: The ends of the link.
            count: How many probes to send; the first has the number 1.
            over_ms: How long to take for sending them. Answers that arrive long after the last probe may be missed.
        """


class ShapedLinks:
    """Slow, lossy or bandwidth-limited links."""

    def __init__(self, context: FaultContext) -> None:
        self._kind, self._random, self._nodes = context.kind, context.random, context.cluster.nodes
        self._net = context.interface(ShapesLinks)
        self._before: dict[Cut, RoundTrips] = {}
        self._duplicates_before: dict[Cut, int] = {}

    async def inject(self, nodes: Nodes) -> Evidence:
        links = links_of(nodes, self._nodes)
        shape = self._draw()
        self._before = await self._measure((await passing(self._net, links))[:PROBED_LINKS])
        measures_order = shape.duplicate or shape.reorder
        self._duplicates_before = (
            {link: (await self._burst(link, shape))[0] for link in self._before} if measures_order else {}
        )
        await self._net.shape(dict.fromkeys(links, shape))
        during = await self._measure_until_seen(shape)
        order, order_fits = await self._measure_order(shape)
        proven = order_fits and all(shows(shape, self._before[link], during[link]) for link in during)
        text = f"{format_round_trips(during)}{order}; before: {format_round_trips(self._before)}"
        set_fields = ", ".join(f"{name} {value:g}" for name, value in asdict(shape).items() if value)
        return Evidence(text, proven, f"{' '.join(nodes)}: {set_fields}")

    async def lift(self, nodes: Nodes) -> Evidence:
        await self._net.shape({})
        links = await passing(self._net, links_of(nodes, self._nodes))
        after = await self._measure(links[:PROBED_LINKS])
        order, order_fits = await self._measure_order(LinkShape())
        calm = order_fits and all(is_calm(self._before.get(link, [0.0]), after[link]) for link in after)
        return Evidence(f"{format_round_trips(after)}{order}", calm)

    def _draw(self) -> LinkShape:
        """A shape of this kind, as far as the environment supports it."""
        if self._kind in KINDS:
            return self._draw_field(KINDS[self._kind])
        supported = [name for name in RANGES if name in self._net.shapes()]
        names = self._random.sample(supported, self._random.randint(1, min(2, len(supported))))
        drawn = [asdict(self._draw_field(name)) for name in names]
        return LinkShape(**{name: max(shape[name] for shape in drawn) for name in drawn[0]})

    def _draw_field(self, name: str) -> LinkShape:
        """Draw one field and its companion: a delay may come with jitter, and reordering needs a delay."""
        if name == "reorder":
            return LinkShape(delay_ms=self._draw_value("delay_ms"), reorder=self._draw_value("reorder"))
        value = self._draw_value(name)
        if name != "delay_ms":
            return LinkShape(**{name: value})
        jitter_ms = value * self._random.choice((0.0, 0.2)) if "jitter_ms" in self._net.shapes() else 0.0
        return LinkShape(delay_ms=value, jitter_ms=jitter_ms)

    def _draw_value(self, name: str) -> float:
        """A value in the field's range, uniform over orders of magnitude, with two digits."""
        return float(f"{math.exp(self._random.uniform(*map(math.log, RANGES[name]))):.2g}")

    async def _measure(self, links: Iterable[Cut], count: int = PROBES) -> dict[Cut, RoundTrips]:
        links = list(links)
        trips = await asyncio.gather(*(self._net.round_trip_ms(*link, count) for link in links))
        return dict(zip(links, trips, strict=True))

    async def _measure_until_seen(self, shape: LinkShape) -> dict[Cut, RoundTrips]:
        """Measure in batches until the shape shows, since every lost probe takes seconds."""
        trips: dict[Cut, RoundTrips] = {link: [] for link in self._before}
        for _ in range(PROBES // BATCH):
            for link, more in (await self._measure(trips, BATCH)).items():
                trips[link] = [*trips[link], *more]
            if all(shows(shape, self._before[link], trips[link]) for link in trips):
                break
        return trips

    async def _measure_order(self, shape: LinkShape) -> tuple[str, bool]:
        """Count duplicated and reordered packets. Returns the counts as text, and whether they match the shape."""
        text = ""
        fits = True
        for link, before in self._duplicates_before.items():
            duplicates = overtook = sent = 0
            for _ in range(BURSTS_MAX):
                more, late = await self._burst(link, shape)
                duplicates = duplicates + more
                overtook = overtook + late
                sent = sent + PROBES
                if (duplicates or not shape.duplicate) and (overtook or not shape.reorder):
                    break
            text += f"; {link[0]}→{link[1]} of {sent} probes {duplicates} came again, {overtook} overtook"
            fits = fits and (duplicates > 0 if shape.duplicate else not duplicates or before > 0)
            fits = fits and (overtook > 0 or not shape.reorder)
        return text, fits

    async def _burst(self, link: Cut, shape: LinkShape) -> tuple[int, int]:
        """Send a burst of probes, and count the duplicated and the reordered ones."""
        if not isinstance(self._net, ProbesOrder):
            return 0, 0
        answers = await self._net.echoes(*link, PROBES, BURST_DELAYS * shape.delay_ms)
        return len(answers) - len(set(answers)), count_overtaking(answers)


class Clog:
    """Links that hold back all messages, and deliver them at once when they are released."""

    def __init__(self, context: FaultContext) -> None:
        self._nodes, self._random = context.cluster.nodes, context.random
        self._net = context.interface(ClogsLinks)
        self._probed: Sequence[Cut] = ()

    async def inject(self, nodes: Nodes) -> Evidence:
        links = links_of(nodes, self._nodes)
        self._probed = (await passing(self._net, links))[: 2 * PROBED_LINKS]
        await self._net.clog(links)
        reached = await self._probe()
        return Evidence(f"{len(reached)} links probed, {sum(reached)} pass", not any(reached))

    async def lift(self, nodes: Nodes) -> Evidence:
        await self._net.clog(())
        reached = await self._probe()
        return Evidence(f"{len(reached)} links probed, {sum(reached)} pass again", all(reached))

    async def _probe(self) -> list[bool]:
        return await asyncio.gather(*(reaches(self._net, link) for link in self._probed))


class Swizzle(Clog):
    """Clogs the nodes' links one by one, and releases them in a different order.

    FoundationDB's tests found this to be the most effective pattern ("swizzle-clog" in its documentation).
    """

    async def inject(self, nodes: Nodes) -> Evidence:
        order = self._random.sample(list(nodes), len(nodes))
        self._probed = (await passing(self._net, links_of(nodes, self._nodes)))[: 2 * PROBED_LINKS]
        await self._clog_in_steps([order[: count + 1] for count in range(len(order))])
        reached = await self._probe()
        return Evidence(f"{len(reached)} links probed, {sum(reached)} pass", not any(reached), ", ".join(order))

    async def lift(self, nodes: Nodes) -> Evidence:
        order = self._random.sample(list(nodes), len(nodes))
        await self._clog_in_steps([order[count + 1 :] for count in range(len(order))])
        reached = await self._probe()
        text = f"released {', '.join(order)}; {len(reached)} links probed, {sum(reached)} pass"
        return Evidence(text, all(reached))

    async def _clog_in_steps(self, steps: Sequence[Nodes]) -> None:
        for number, nodes in enumerate(steps):
            if number:
                await asyncio.sleep(self._random.uniform(*SWIZZLE_S))
            await self._net.clog(links_of(nodes, self._nodes))

    async def _probe(self) -> list[bool]:
        return [await reaches(self._net, link) for link in self._probed]


async def passing(net: Net, links: Sequence[Cut]) -> list[Cut]:
    """The links over which traffic passes both ways.

    Raises:
        NotNow: There is none: another fault cuts them all, or an end of each has no power.
    """
    reached = dict(zip(links, await asyncio.gather(*(reaches(net, link) for link in links)), strict=True))
    free = [link for link in links if reached[link] and reached[link[1], link[0]]]
    if not free:
        raise NotNow(f"nothing passes between {' '.join(dict.fromkeys(source for source, _ in links))} now")
    return free


async def reaches(net: Net, link: Cut) -> bool:
    """Whether one of several probes arrives, since a lossy link may drop some."""
    for _ in range(TRIES):
        if await net.reaches(*link):
            return True
    return False


def links_of(nodes: Nodes, all_nodes: Nodes) -> list[Cut]:
    """The links between these nodes and all others, both ways."""
    pairs = [(node, other) for node in nodes for other in all_nodes if other != node]
    return list(dict.fromkeys(link for a, b in pairs for link in ((a, b), (b, a))))


def shows(shape: LinkShape, before: RoundTrips, during: RoundTrips) -> bool:
    """Whether the round trips over a link are consistent with a shape.

    Args:
        shape: What was applied to both directions.
        before, during: Round-trip times in milliseconds without and with the fault; None for a lost probe.
    """
    lost = sum(trip is None for trip in during)
    if (shape.loss or shape.corrupt) and not lost:
        return False
    if shape.reorder and lost:
        # After an answer that skipped the delay, ping stops waiting for the delayed ones and counts them as lost.
        # The burst of numbered probes must still show packets that overtake others.
        return True
    answered = [trip for trip in during if trip is not None]
    one_way_ms = shape.delay_ms + (PROBE_BYTES * 8 / shape.rate_kbit if shape.rate_kbit else 0.0)
    if not answered or not one_way_ms:
        return bool(lost) or bool(answered and shape.duplicate)
    # If many packets overtake others, few of them are delayed: then the slowest shows the delay, and not the median.
    typical_ms = max(answered) if shape.reorder and shape.reorder >= SEEN / 2 else median(answered)
    return typical_ms - _median(before) >= SEEN * 2 * one_way_ms - 2 * shape.jitter_ms


def is_calm(before: RoundTrips, after: RoundTrips) -> bool:
    """Whether a link has recovered: no probe is lost, and the median is close to what it was."""
    return None not in after and _median(after) <= _median(before) * 2 + CALM_MS


def _median(trips: RoundTrips) -> float:
    answered = [trip for trip in trips if trip is not None]
    return median(answered) if answered else 0.0


def count_overtaking(answers: Sequence[int]) -> int:
    """How many answers arrived before one of an earlier probe.

    >>> count_overtaking([1, 3, 2, 2, 4])
    1
    """
    first = list(dict.fromkeys(answers))
    return sum(any(later < number for later in first[index + 1 :]) for index, number in enumerate(first))


def format_round_trips(measured: Mapping[Cut, RoundTrips]) -> str:
    """The median of each link, and how many probes were lost."""
    texts = []
    for (source, destination), trips in measured.items():
        lost = sum(trip is None for trip in trips)
        typical = f"{_median(trips):.1f} ms" if lost < len(trips) else "nothing came back"
        texts.append(f"{source}→{destination} {typical}, {lost} of {len(trips)} lost")
    return "; ".join(texts)


def _shaping_kind(summary: str) -> FaultKind:
    return FaultKind(summary, {"net", "shapes"}, ShapedLinks, slot="shape")


PACKET: Final = _shaping_kind("disturb packets in any of the ways below, or in two at once")
LATENCY: Final = _shaping_kind("delay packets")
LOSS: Final = _shaping_kind("lose packets")
BANDWIDTH: Final = _shaping_kind("limit the bandwidth of links")
PACKET_REORDER: Final = _shaping_kind("let packets overtake others")
PACKET_DUPLICATE: Final = _shaping_kind("deliver packets twice")
PACKET_CORRUPT: Final = _shaping_kind("damage packets on their way")
CLOG: Final = FaultKind(
    "hold back all messages on a link, then deliver them at once", {"net", "clogs"}, Clog, slot="cut"
)
SWIZZLE: Final = FaultKind(
    "clog the links of one node after another, and release them in another order",
    {"net", "clogs"},
    Swizzle,
    slot="cut",
)
