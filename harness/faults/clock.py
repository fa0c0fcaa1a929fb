"""Clock faults: wall clocks jump, drift or freeze. Monotonic clocks are not affected.

The evidence is each clock's measured offset; drift shows in two readings, LOOK_S apart. The other nodes' clocks are
read as well: if all of them move alike, it was not the node's own clock that was changed.

A jump has any order of magnitude, because what breaks at 50 ms need not break at 5 s, and the other way round (some
systems refuse large steps). A system that measures its timeouts on a monotonic clock notices none of this.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import Evidence, FaultContext, FaultKind, Nodes, on_each_node, repeat_until_lifted
from splitbrain.harness.interfaces.protocols import Clocks, DriftsClocks

MILLISECOND_NS: Final = 1_000_000
JUMP_MS: Final = (20, 5_000)
COMMON_SHARE: Final = 0.5
"""Probability that all targets jump by the same offset, as if they shared a faulty time server."""
TOLERANCE_MS: Final = 10
"""How far an offset that is read back may be from the one that was set; smaller than any jump."""
LOOK_S: Final = 0.3
RATES_PPM: Final = (100_000, 1_000_000)
"""Range of the speed-up. A slow clock loses half as much, so it runs at half speed or faster."""
FROZEN_PPM: Final = -1_000_000
STROBE_MS: Final = (50.0, 2_000.0)
STROBE_PAUSE_S: Final = (0.01, 0.3)
Offsets = Mapping[str, int]
"""By node, its wall clock minus that of the harness, in nanoseconds."""


class Jump:
    """Shifts wall clocks by up to several seconds, either independently or all by the same offset."""

    def __init__(self, context: FaultContext) -> None:
        self._clocks, self._random, self._nodes = context.interface(Clocks), context.random, context.cluster.nodes
        self._offset_ms = context.planned.offset_ms

    async def inject(self, nodes: Nodes) -> Evidence:
        common = self._draw_ns() if self._random.random() < COMMON_SHARE else None
        offsets = {node: self._draw_ns() if common is None else common for node in nodes}
        return await self._set(offsets, format_offsets(offsets))

    async def lift(self, nodes: Nodes) -> Evidence:
        return await self._set(dict.fromkeys(nodes, 0))

    async def _set(self, offsets: Offsets, detail: str = "") -> Evidence:
        """Set the offsets, then read all clocks back."""
        before = await read_offsets(self._clocks, tuple(offsets))
        await on_each_node(tuple(offsets), lambda node: self._clocks.set_offset_ns(node, offsets[node]))
        after = await read_offsets(self._clocks, self._nodes)
        changed = {node: after[node] for node in offsets}
        others = {node: offset for node, offset in after.items() if node not in offsets}
        text = f"read back: {format_offsets(changed)}; before: {format_offsets(before)}"
        if others:
            text += f"; others: {format_offsets(others)}"
        proven = all(is_near(changed[node], offset) for node, offset in offsets.items())
        return Evidence(text, proven, detail, {"clocks_ms": clocks_ms({**after, **before}, after)})

    def _draw_ns(self) -> int:
        """The offset in the plan; else a random one, uniform over orders of magnitude."""
        if self._offset_ms is not None:
            return round(self._offset_ms * 1e6)
        size_ms = math.exp(self._random.uniform(*map(math.log, JUMP_MS)))
        return int(self._random.choice((-1, 1)) * size_ms * MILLISECOND_NS)


@dataclass(frozen=True)
class DriftSample:
    """Two readings of a clock's offset.

    Attributes:
        least_ms, most_ms: Bounds on the time between the readings, which themselves take time.
    """

    first_ns: int
    last_ns: int
    least_ms: float
    most_ms: float

    @property
    def gained_ms(self) -> float:
        """How far the clock moved away from ours."""
        return (self.last_ns - self.first_ns) / MILLISECOND_NS

    def fits(self, ppm: int) -> bool:
        """Whether the clock drifted measurably, and by an amount consistent with `ppm`."""
        low_ms, high_ms = sorted((self.least_ms * ppm / 1_000_000, self.most_ms * ppm / 1_000_000))
        is_wrong = abs(self.gained_ms) > TOLERANCE_MS
        return is_wrong and low_ms - TOLERANCE_MS <= self.gained_ms <= high_ms + TOLERANCE_MS


class WrongRate:
    """Wall clocks that run fast or slow, or stand still."""

    def __init__(self, context: FaultContext) -> None:
        self._freezes = context.kind == "clock-freeze"
        self._clocks, self._random, self._nodes = context.interface(DriftsClocks), context.random, context.cluster.nodes

    async def inject(self, nodes: Nodes) -> Evidence:
        ppm = FROZEN_PPM if self._freezes else self._draw_ppm()
        await self._set(nodes, ppm)
        others = [node for node in self._nodes if node not in nodes]
        samples, other_samples = await asyncio.gather(
            on_each_node(nodes, self._measure_drift), on_each_node(others, self._measure_drift)
        )
        all_alike = bool(other_samples) and all(sample.fits(ppm) for sample in other_samples)
        text = ", ".join(
            f"{node} gained {sample.gained_ms:+.0f} ms in {sample.least_ms:.0f} to {sample.most_ms:.0f} ms"
            for node, sample in zip(nodes, samples, strict=True)
        )
        text += "; all other clocks moved alike" if all_alike else "; the other clocks did not move like that"
        detail = f"{' '.join(nodes)} {'stand still' if self._freezes else f'{ppm:+d} ppm'}"
        by_node = dict(zip([*nodes, *others], [*samples, *other_samples], strict=True))
        first = {node: sample.first_ns for node, sample in by_node.items()}
        last = {node: sample.last_ns for node, sample in by_node.items()}
        proven = all(sample.fits(ppm) for sample in samples) and not all_alike
        return Evidence(text, proven, detail, {"clocks_ms": clocks_ms(first, last)})

    async def lift(self, nodes: Nodes) -> Evidence:
        before = await read_offsets(self._clocks, nodes)
        await self._set(nodes, 0)
        return await reset_clocks(self._clocks, nodes, before)

    async def _set(self, nodes: Nodes, ppm: int) -> None:
        if self._freezes:
            await on_each_node(nodes, lambda node: self._clocks.freeze_clock(node, ppm == FROZEN_PPM))
        else:
            await on_each_node(nodes, lambda node: self._clocks.set_rate_ppm(node, ppm))

    async def _measure_drift(self, node: str) -> DriftSample:
        """Read a clock twice, and time the readings with the harness's clock."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        first_ns = await self._clocks.offset_ns(node)
        first_read_s = loop.time()
        await asyncio.sleep(LOOK_S)
        slept_s = loop.time()
        last_ns = await self._clocks.offset_ns(node)
        return DriftSample(first_ns, last_ns, (slept_s - first_read_s) * 1000, (loop.time() - began_s) * 1000)

    def _draw_ppm(self) -> int:
        fast = math.exp(self._random.uniform(*map(math.log, RATES_PPM)))
        return int(fast if self._random.random() < 0.5 else -fast / 2)


class Strobe:
    """Wall clocks that jump back and forth many times a second.

    The first jump and the way back are read back during the injection.
    """

    def __init__(self, context: FaultContext) -> None:
        self._clocks, self._random = context.interface(Clocks), context.random
        self._task: asyncio.Task[None] | None = None
        self._ended = False
        self._jumps = 0

    async def inject(self, nodes: Nodes) -> Evidence:
        size_ms = math.exp(self._random.uniform(*map(math.log, STROBE_MS))) * self._random.choice((-1, 1))
        offset_ns = int(size_ms * MILLISECOND_NS)
        self._ended = False
        self._jumps = 0
        away = await self._jump(nodes, offset_ns)
        back = await self._jump(nodes, 0)
        proven = all(is_near(away[node], offset_ns) and is_near(back[node], 0) for node in nodes)
        self._task = repeat_until_lifted(self._repeat(nodes, offset_ns))
        text = f"read back: {format_offsets(away)}, then {format_offsets(back)}"
        detail = f"{' '.join(nodes)} back and forth by {size_ms:+.0f} ms"
        return Evidence(text, proven, detail, {"clocks_ms": clocks_ms(away, back)})

    async def lift(self, nodes: Nodes) -> Evidence:
        self._ended = True
        task = self._task
        self._task = None
        if task is not None:
            await task
        evidence = await reset_clocks(self._clocks, nodes, await read_offsets(self._clocks, nodes))
        return Evidence(f"{self._jumps} jumps; {evidence.text}", evidence.proven, figures=evidence.figures)

    async def _jump(self, nodes: Nodes, offset_ns: int) -> Offsets:
        """Set the clocks, and read them back."""
        await on_each_node(nodes, lambda node: self._clocks.set_offset_ns(node, offset_ns))
        self._jumps += 1
        return await read_offsets(self._clocks, nodes)

    async def _repeat(self, nodes: Nodes, away_ns: int) -> None:
        while not self._ended:
            await asyncio.sleep(self._random.uniform(*STROBE_PAUSE_S))
            offset_ns = away_ns if self._jumps % 2 == 0 else 0
            try:
                await asyncio.gather(*(self._clocks.set_offset_ns(node, offset_ns) for node in nodes))
            except InfrastructureError:  # lifting finds out what is wrong, and reports it
                return
            self._jumps += 1


async def read_offsets(clocks: Clocks, nodes: Nodes) -> Offsets:
    """Read all these clocks at once."""
    return dict(zip(nodes, await on_each_node(nodes, clocks.offset_ns), strict=True))


async def reset_clocks(clocks: Clocks, nodes: Nodes, before: Offsets) -> Evidence:
    """Set the clocks' offsets to zero, and check that they stay there.

    Args:
        clocks: The fault interface. Rates must be back to normal already.
        nodes: The nodes to reset.
        before: Their offsets during the fault, in nanoseconds, for the evidence.
    """
    await on_each_node(nodes, lambda node: clocks.set_offset_ns(node, 0))
    first = await read_offsets(clocks, nodes)
    await asyncio.sleep(LOOK_S)
    last = await read_offsets(clocks, nodes)
    proven = all(is_near(offset, 0) for offset in [*first.values(), *last.values()])
    text = f"stood at {format_offsets(before)}; read back: {format_offsets(last)}"
    return Evidence(text, proven, figures={"clocks_ms": clocks_ms(before, last)})


def is_near(offset_ns: int, wanted_ns: int) -> bool:
    """Whether a clock that was read back is where it was set."""
    return abs(offset_ns - wanted_ns) <= TOLERANCE_MS * MILLISECOND_NS


def clocks_ms(first: Offsets, last: Offsets) -> dict[str, list[float]]:
    """Offsets as they are stored in the history: by node, the first and the last one, in ms.

    >>> clocks_ms({"n1": 0}, {"n1": 1_500_000})
    {'n1': [0.0, 1.5]}
    """
    return {node: [round(offsets[node] / MILLISECOND_NS, 3) for offsets in (first, last)] for node in sorted(last)}


def format_offsets(offsets: Offsets) -> str:
    """Format offsets like "n1 +20 ms, n2 +0 ms"."""
    return ", ".join(f"{node} {round(offset / MILLISECOND_NS):+d} ms" for node, offset in offsets.items())


CLOCK: Final = FaultKind("let wall clocks jump", {"clocks"}, Jump, slot="clock")
CLOCK_DRIFT: Final = FaultKind("let wall clocks run fast or slow", {"clocks", "rates"}, WrongRate, slot="clock")
CLOCK_FREEZE: Final = FaultKind("let wall clocks stand still", {"clocks", "rates"}, WrongRate, slot="clock")
CLOCK_STROBE: Final = FaultKind("let wall clocks jump back and forth", {"clocks"}, Strobe, slot="clock")
