"""Sets where a plan's random draws come from: its seed, or the recorded draws (`memory`) of an earlier run.

    noted = with_recording(plan)          # the same run, but its draws are recorded
    same = with_memory(plan, memory)      # the same run again, whatever the seed
    without_memory(same) == plan

Limitations: simulation only. `splitbrain/randomness/timed_draws.py` implements these settings.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.plan import Plan
from splitbrain.randomness.timed_draws import (
    Memory,
    format_memory,
    format_skips,
    parse_memory,
    parse_skips,
    with_skip,
)

RecordedDraw = tuple[str, tuple[int, int], int]
"""(stream, key, value). The key is (virtual time in nanoseconds, number of earlier draws at that time)."""
DRAW_SETTINGS: Final = ("draws", "remembered", "skips")
"""The settings of `Plan.world` that control random draws."""


def has_time_keyed_draws(plan: Plan) -> bool:
    """Whether random draws depend on the virtual time, so that deleting an element doesn't shift later draws."""
    return plan.world.get("draws") == "by-moment"


def with_recording(plan: Plan) -> Plan:
    """Return a plan for the same run that also records every draw."""
    return replace(plan, world={**plan.world, "draws": "noted"})


def with_memory(plan: Plan, memory: str) -> Plan:
    """Return a plan that replays the draws in `memory` at their virtual times, and takes all others from the seed."""
    if not memory:  # skips only serve to line the run up with a memory
        return replace(plan, world={**without_memory(plan).world, "draws": "by-moment"})
    return replace(plan, world={**plan.world, "draws": "by-moment", "remembered": memory})


def list_streams(plan: Plan) -> list[str]:
    """List the random streams that have recorded draws."""
    return list(_read_memory(plan))


def with_streams(plan: Plan, kept: Sequence[str]) -> Plan:
    """Keep only the recorded draws of these streams."""
    memory = {stream: values for stream, values in _read_memory(plan).items() if stream in kept}
    return with_memory(plan, format_memory(memory))


def list_draws(plan: Plan) -> list[RecordedDraw]:
    """List the recorded draws of all streams."""
    remembered = []
    for stream, values in _read_memory(plan).items():
        remembered += [(stream, time_key, value) for time_key, value in values.items()]
    return remembered


def with_draws(plan: Plan, kept: Sequence[RecordedDraw]) -> Plan:
    """Keep only these recorded draws."""
    memory: dict[str, dict[tuple[int, int], int]] = {}
    for stream, time_key, value in kept:
        memory.setdefault(stream, {})[time_key] = value
    return with_memory(plan, format_memory(memory))


def _read_memory(plan: Plan) -> Memory:
    return parse_memory(str(plan.world.get("remembered", "")))


def without_memory(plan: Plan) -> Plan:
    """Return a plan whose draws come from its seed alone, in sequence."""
    return replace(plan, world={name: setting for name, setting in plan.world.items() if name not in DRAW_SETTINGS})


def with_gaps(plan: Plan, gaps: Sequence[tuple[float, float]], started_ns: int) -> Plan:
    """Record that time was removed from a plan, so that later events still get their original draws.

    Args:
        plan: The shortened plan. It is returned unchanged unless its draws depend on the time.
        gaps: (end, length) of each removed span, in seconds of the original main phase, ascending.
        started_ns: The virtual time at which the main phase begins.
    """
    if not has_time_keyed_draws(plan) or not gaps:
        return plan
    skips = parse_skips(str(plan.world.get("skips", "")))
    removed_ns = 0
    for at_s, length_s in gaps:
        length_ns = round(length_s * 1e9)
        skips = with_skip(skips, started_ns + round(at_s * 1e9) - removed_ns, length_ns)
        removed_ns += length_ns
    return replace(plan, world={**plan.world, "skips": format_skips(skips)})
