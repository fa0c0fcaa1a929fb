"""Repeats a plan's list of faults until its time limit, for `repeat_faults = true`.

A bug that needs a fault at just the right moment shows in few runs. With many attempts in one run, each with slightly
different timing, it shows in most.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.faults.fault import sample_log_uniform
from splitbrain.harness.faults.schedule.scenarios import FAULTS_MAX
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Random, Streams

DURATION_FACTORS: Final = (0.5, 2.0)
DELAY_FACTORS: Final = (0.25, 2.0)
"""In a repetition, each duration, and each delay within a scenario, is multiplied by a random factor in its range."""
PERIOD_S_MIN: Final = 0.25


def repeat_faults(faults: Sequence[PlannedFault], time_limit_s: float, seed: int) -> tuple[PlannedFault, ...]:
    """Return the faults, followed by enough repetitions to fill the main phase even if the system recovers at once.

    Scenarios follow one another. The other faults repeat as soon as the last of them has ended. A fault that is never
    healed happens once.

    >>> kill = PlannedFault(kind="kill", at_s=1.0, duration_s=0.5)
    >>> [fault.at_s for fault in repeat_faults([kill], time_limit_s=5, seed=1)]
    [1.0, 2.5, 4.0]
    """
    random = Streams(seed).stream("repetitions")
    in_scenarios = [fault for fault in faults if fault.scenario]
    timed = [fault for fault in faults if not fault.scenario and fault.duration_s is not None]
    repeated = list(faults)

    shortest_s = sum(fault.at_s for fault in in_scenarios if fault is in_scenarios[0] or fault.cue != "started")
    shortest_s += max((fault.duration_s or 0.0 for fault in in_scenarios), default=0.0)
    for number in range(1, _count_repetitions(in_scenarios, shortest_s * min(DELAY_FACTORS), time_limit_s)):
        for fault in in_scenarios:
            at_s = _vary(fault.at_s, DELAY_FACTORS, random)
            duration_s = _vary(fault.duration_s, DURATION_FACTORS, random)
            repeated.append(replace(fault, at_s=at_s, duration_s=duration_s, scenario=f"{fault.scenario}#{number + 1}"))

    period_s = max([PERIOD_S_MIN, *(fault.at_s + (fault.duration_s or 0.0) for fault in timed)])
    for number in range(1, _count_repetitions(timed, period_s, time_limit_s)):
        for fault in timed:
            at_s = round(fault.at_s + number * period_s, 3)
            if at_s < time_limit_s:
                repeated.append(replace(fault, at_s=at_s, duration_s=_vary(fault.duration_s, DURATION_FACTORS, random)))
    return tuple(repeated)


def _count_repetitions(faults: Sequence[PlannedFault], period_s: float, time_limit_s: float) -> int:
    if not faults:
        return 0
    return min(math.ceil(time_limit_s / max(PERIOD_S_MIN, period_s)), FAULTS_MAX // len(faults))


def _vary(seconds: float | None, factors: tuple[float, float], random: Random) -> float:
    return round((seconds or 0.0) * sample_log_uniform(random, factors), 3)
