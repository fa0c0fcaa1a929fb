"""Clock faults: wall clocks jump, drift or freeze. Monotonic clocks are not affected.

The evidence is each clock's measured offset. Drift shows in two readings, READING_INTERVAL_S apart. The other nodes'
clocks are read as well: if all of them move alike, the fault did not change the node's own clock.

Jumps range over several orders of magnitude, because what breaks at 50 ms need not break at 5 s, and vice versa (some
systems reject large steps). A system that measures its timeouts on a monotonic clock notices none of this.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import (
    Evidence,
    FaultContext,
    FaultKind,
    Nodes,
    describe_nodes,
    on_each_node,
    repeat_until_healed,
    sample_log_uniform,
)
from splitbrain.interfaces.protocols import Clocks, DriftsClocks
from splitbrain.plan import Plan
from splitbrain.verdicts.fault_facts import CLOCK_IS_RESET, Verbs

MILLISECOND_NS: Final = 1_000_000
JUMP_MS: Final = (20, 5_000)
COMMON_SHARE: Final = 0.5
"""Probability that all targets jump by the same offset, as if they shared a faulty time server."""
TOLERANCE_MS: Final = 10
"""How far an offset that is read back may be from the one that was set; smaller than any jump."""
READING_INTERVAL_S: Final = 0.3
RATES_PPM: Final = (100_000, 1_000_000)
"""Range of the speed-up. A slow clock loses half as much, so it runs at half speed or faster."""
FROZEN_PPM: Final = -1_000_000
STROBE_MS: Final = (50.0, 2_000.0)
STROBE_PAUSE_S: Final = (0.01, 0.3)
Offsets = Mapping[str, int]
"""By node, its wall clock minus the harness's clock, in nanoseconds."""


class Jump:
    """Shifts wall clocks by up to several seconds, either independently or all by the same offset."""

    def __init__(self, context: FaultContext) -> None:
        self._clocks = context.interface(Clocks)
        self._random = context.random
        self._nodes = context.all_nodes
        self._offset_ms = context.planned.offset_ms
        self._limit_ns = _find_limit_ns(context.plan)

    async def inject(self, nodes: Nodes) -> Evidence:
        # If every clock of the cluster jumped by the same offset, there would be no skew.
        if self._random.random() < COMMON_SHARE and len(nodes) < len(self._nodes):
            offsets = dict.fromkeys(nodes, self._choose_offset_ns())
        else:
            offsets = {node: self._choose_offset_ns() for node in nodes}
        spread_ns = max([0, *offsets.values()]) - min([0, *offsets.values()])
        if spread_ns > self._limit_ns:
            offsets = {node: int(offset * self._limit_ns / spread_ns) for node, offset in offsets.items()}
        return await self._set(offsets, detail=format_offsets(offsets))

    async def heal(self, nodes: Nodes) -> Evidence:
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
        first_readings = {**after, **before}  # the other nodes were read only once
        return Evidence(
            text, proven=proven, detail=detail, figures={"clocks_ms": encode_offsets_ms(first_readings, after)}
        )

    def _choose_offset_ns(self) -> int:
        """Return the offset in the plan, or else sample one."""
        if self._offset_ms is not None:
            return round(self._offset_ms * 1e6)
        size_ms = sample_log_uniform(self._random, JUMP_MS)
        sign = self._random.choice((-1, 1))
        return int(sign * size_ms * MILLISECOND_NS)


@dataclass(frozen=True)
class DriftSample:
    """Two readings of a clock's offset.

    Attributes:
        min_ms, max_ms: Bounds on the time between the readings, which themselves take time.
    """

    first_ns: int
    last_ns: int
    min_ms: float
    max_ms: float

    @property
    def gained_ms(self) -> float:
        """How far the clock moved away from ours."""
        return (self.last_ns - self.first_ns) / MILLISECOND_NS

    def fits(self, ppm: int) -> bool:
        """Whether the clock drifted measurably, and by an amount consistent with `ppm`."""
        expected_ms = (self.min_ms * ppm / 1_000_000, self.max_ms * ppm / 1_000_000)
        has_drifted = abs(self.gained_ms) > TOLERANCE_MS
        return has_drifted and min(expected_ms) - TOLERANCE_MS <= self.gained_ms <= max(expected_ms) + TOLERANCE_MS


class ClockDrift:
    """Wall clocks that run fast or slow, or freeze."""

    def __init__(self, context: FaultContext, *, freezes: bool) -> None:
        self._freezes = freezes
        self._clocks = context.interface(DriftsClocks)
        self._random = context.random
        self._nodes = context.all_nodes

    async def inject(self, nodes: Nodes) -> Evidence:
        ppm = FROZEN_PPM if self._freezes else self._sample_ppm()
        await self._set(nodes, ppm)
        others = [node for node in self._nodes if node not in nodes]
        samples, other_samples = await asyncio.gather(
            on_each_node(nodes, self._measure_drift), on_each_node(others, self._measure_drift)
        )
        others_drift_too = bool(other_samples) and all(sample.fits(ppm) for sample in other_samples)
        proven = all(sample.fits(ppm) for sample in samples) and not others_drift_too

        gains = []
        for sample in samples:
            gains.append(f"gained {sample.gained_ms:+.0f} ms in {sample.min_ms:.0f} to {sample.max_ms:.0f} ms")
        comparison = "all other clocks moved alike" if others_drift_too else "the other clocks did not move like that"
        rate = "stand still" if self._freezes else f"{ppm:+d} ppm"
        samples_by_node = dict(zip([*nodes, *others], [*samples, *other_samples], strict=True))
        first = {node: sample.first_ns for node, sample in samples_by_node.items()}
        last = {node: sample.last_ns for node, sample in samples_by_node.items()}
        return Evidence(
            f"{describe_nodes(nodes, gains)}; {comparison}",
            proven=proven,
            detail=f"{' '.join(nodes)} {rate}",
            figures={"clocks_ms": encode_offsets_ms(first, last)},
        )

    async def heal(self, nodes: Nodes) -> Evidence:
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
        await asyncio.sleep(READING_INTERVAL_S)
        slept_s = loop.time()
        last_ns = await self._clocks.offset_ns(node)
        return DriftSample(
            first_ns=first_ns,
            last_ns=last_ns,
            min_ms=(slept_s - first_read_s) * 1000,
            max_ms=(loop.time() - began_s) * 1000,
        )

    def _sample_ppm(self) -> int:
        speed_up_ppm = sample_log_uniform(self._random, RATES_PPM)
        if self._random.random() < 0.5:
            return int(speed_up_ppm)
        return int(-speed_up_ppm / 2)


class Strobe:
    """Wall clocks that jump back and forth many times a second.

    The first jump and the way back are read back during the injection.
    """

    def __init__(self, context: FaultContext) -> None:
        self._clocks = context.interface(Clocks)
        self._random = context.random
        self._limit_ms = _find_limit_ns(context.plan) / MILLISECOND_NS
        self._task: asyncio.Task[None] | None = None
        self._ended = False
        self._jumps = 0

    async def inject(self, nodes: Nodes) -> Evidence:
        size_ms = min(self._limit_ms, sample_log_uniform(self._random, STROBE_MS)) * self._random.choice((-1, 1))
        offset_ns = int(size_ms * MILLISECOND_NS)
        self._ended = False
        self._jumps = 0
        away = await self._jump(nodes, offset_ns)
        back = await self._jump(nodes, 0)
        proven = all(is_near(away[node], offset_ns) and is_near(back[node], 0) for node in nodes)
        self._task = repeat_until_healed(self._repeat(nodes, offset_ns))
        text = f"read back: {format_offsets(away)}, then {format_offsets(back)}"
        detail = f"{' '.join(nodes)} back and forth by {size_ms:+.0f} ms"
        return Evidence(text, proven=proven, detail=detail, figures={"clocks_ms": encode_offsets_ms(away, back)})

    async def heal(self, nodes: Nodes) -> Evidence:
        self._ended = True
        task = self._task
        self._task = None
        if task is not None:
            await task
        before = await read_offsets(self._clocks, nodes)
        evidence = await reset_clocks(self._clocks, nodes, before)
        return Evidence(f"{self._jumps} jumps; {evidence.text}", proven=evidence.proven, figures=evidence.figures)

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
            except InfrastructureError:  # healing finds out what is wrong, and reports it
                return
            self._jumps += 1


def _find_limit_ns(plan: Plan) -> float:
    """Return by how much any two clocks may differ, the harness's included."""
    return float(plan.options.get("max_clock_skew") or math.inf) * 1e9


def explain_unbounded(kind: FaultKind, plan: Plan) -> str:
    """Explain why a fault type would exceed the plan's `--max-clock-skew`; "" if it would not."""
    is_unbounded = "rates" in kind.needs and plan.options.get("max_clock_skew")
    return "a drifting or frozen clock would exceed --max-clock-skew" if is_unbounded else ""


async def read_offsets(clocks: Clocks, nodes: Nodes) -> Offsets:
    """Read all these clocks concurrently."""
    offsets_ns = await on_each_node(nodes, clocks.offset_ns)
    return dict(zip(nodes, offsets_ns, strict=True))


async def reset_clocks(clocks: Clocks, nodes: Nodes, before: Offsets) -> Evidence:
    """Set the clocks' offsets to zero, and check that they stay there.

    Args:
        clocks: The fault interface. Rates must be back to normal already.
        before: The offsets during the fault, for the evidence.
    """
    await on_each_node(nodes, lambda node: clocks.set_offset_ns(node, 0))
    first = await read_offsets(clocks, nodes)
    await asyncio.sleep(READING_INTERVAL_S)
    last = await read_offsets(clocks, nodes)
    proven = all(is_near(offset, 0) for offset in [*first.values(), *last.values()])
    text = f"stood at {format_offsets(before)}; read back: {format_offsets(last)}"
    return Evidence(text, proven=proven, figures={"clocks_ms": encode_offsets_ms(before, last)})


def is_near(offset_ns: int, wanted_ns: int) -> bool:
    """Whether a clock that was read back is where it was set."""
    return abs(offset_ns - wanted_ns) <= TOLERANCE_MS * MILLISECOND_NS


def encode_offsets_ms(first: Offsets, last: Offsets) -> dict[str, list[float]]:
    """Convert offsets to the form in which the history stores them: by node, the first and the last one, in ms.

    >>> encode_offsets_ms({"n1": 0}, {"n1": 1_500_000})
    {'n1': [0.0, 1.5]}
    """
    stored = {}
    for node in sorted(last):
        stored[node] = [round(first[node] / MILLISECOND_NS, 3), round(last[node] / MILLISECOND_NS, 3)]
    return stored


def format_offsets(offsets: Offsets) -> str:
    """Format offsets like "n1 +20 ms, n2 +0 ms"."""
    return ", ".join(f"{node} {round(offset / MILLISECOND_NS):+d} ms" for node, offset in offsets.items())


_clock_fault = partial(FaultKind, records_changes=True, needs={"clocks"}, slot="clock", effect="shifts clocks")

CLOCK_SKEW: Final = _clock_fault(
    "shift wall clocks by a random offset",
    make=Jump,
    noun="clock skew",
    real_event="NTP or an operator sets the clock.",
    differs="Only the server's processes see it. File timestamps, the boot time and kernel timers are unaffected.",
)
CLOCK_DRIFT: Final = _clock_fault(
    "make wall clocks run fast or slow",
    needs={"clocks", "rates"},
    make=partial(ClockDrift, freezes=False),
    verbs=Verbs(start=("has a drifting clock", "have drifting clocks"), end=CLOCK_IS_RESET),
    real_event="A clock runs fast or slow.",
    differs="The drift is far larger than that of real hardware, so that it matters within seconds.",
)
CLOCK_FREEZE: Final = _clock_fault(
    "freeze wall clocks",
    needs={"clocks", "rates"},
    make=partial(ClockDrift, freezes=True),
    verbs=Verbs(start=("has its clock stopped", "have their clocks stopped"), end=CLOCK_IS_RESET),
    real_event="The clock source of a virtual machine gets stuck.",
    differs="Only the server's processes see it, and kernel timers keep running.",
)
CLOCK_STROBE: Final = _clock_fault(
    "rapidly shift wall clocks back and forth",
    make=Strobe,
    verbs=Verbs(start=("has its clock set back and forth", "have their clocks set back and forth"), end=CLOCK_IS_RESET),
    real_event="Two time services disagree, and set the clock in turn.",
    differs="It jumps far more often, and only for the server's processes.",
)
