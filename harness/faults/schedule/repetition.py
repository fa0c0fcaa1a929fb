"""Repeats a plan's list of faults until its time limit, for `repeat_faults = true`.

A bug that needs a fault at just the right moment shows in few runs. With many attempts in one run, each with slightly
different timing, it shows in most.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count, islice
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.faults.fault import sample_log_uniform
from splitbrain.harness.faults.schedule.scenarios import FAULTS_MAX
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Random, Streams

DURATION_FACTORS: Final = (0.5, 2.0)
DELAY_FACTORS: Final = (0.25, 2.0)
"""In a repetition, each duration, and each delay within a scenario, is multiplied by a random factor in its range."""
PERIOD_S_MIN: Final = 0.1


def repeat_faults(faults: Sequence[PlannedFault], time_limit_s: float, seed: int) -> tuple[PlannedFault, ...]:
    """Return the faults, followed by enough repetitions to fill the main phase even if the system recovers at once.

    Scenarios follow one another. The other faults repeat as soon as the last of them has ended. A fault that is never
    healed happens once.

    >>> kill = PlannedFault(kind="kill", at_s=1.0, duration_s=0.5)
    >>> [fault.at_s for fault in repeat_faults([kill], time_limit_s=3, seed=1)]
    [1.0, 2.5]
    """
    random = Streams(seed).stream("repetitions")
    in_scenarios = [fault for fault in faults if fault.scenario]
    timed = [fault for fault in faults if not fault.scenario and fault.duration_s is not None]
    return (
        *faults,
        *islice(_repeat_scenarios(in_scenarios, time_limit_s, random), FAULTS_MAX),
        *islice(_repeat_timed(timed, time_limit_s, random), FAULTS_MAX),
    )


def _repeat_scenarios(faults: Sequence[PlannedFault], time_limit_s: float, random: Random) -> Iterator[PlannedFault]:
    shortest_s = 0.0  # of the repetitions so far, if the system never keeps them waiting
    for number in count(2):
        if not faults or shortest_s >= time_limit_s:
            return
        varied = []
        for fault in faults:
            at_s = _vary(fault.at_s, DELAY_FACTORS, random)
            duration_s = _vary(fault.duration_s, DURATION_FACTORS, random)
            varied.append(replace(fault, at_s=at_s, duration_s=duration_s, scenario=f"{fault.scenario}#{number}"))
        yield from varied
        shortest_s += _find_length_s(varied)


def _repeat_timed(faults: Sequence[PlannedFault], time_limit_s: float, random: Random) -> Iterator[PlannedFault]:
    start_s = _find_length_s(faults)
    while faults and start_s < time_limit_s:
        varied = [replace(fault, duration_s=_vary(fault.duration_s, DURATION_FACTORS, random)) for fault in faults]
        for fault in varied:
            if start_s + fault.at_s < time_limit_s:
                yield replace(fault, at_s=round(start_s + fault.at_s, 3))
        start_s += _find_length_s(varied)


def _find_length_s(faults: Sequence[PlannedFault]) -> float:
    """Return how long one pass takes at least."""
    return max([PERIOD_S_MIN, *(fault.at_s + (fault.duration_s or 0.0) for fault in faults)])


def _vary(seconds: float | None, factors: tuple[float, float], random: Random) -> float:
    return round((seconds or 0.0) * sample_log_uniform(random, factors), 3)
