"""Keeps fault schedules that reached a new state, and mutates them to reach more.

A mutant is a kept schedule after one to three steps: splice, shift, stretch, duplicate, delete or retarget. So once a
rare situation has occurred, it is tried many times with different continuations. Mallory (CCS 2023) found more states
with such feedback than without.

    corpus = Corpus()
    corpus.learn(faults)
    faults = corpus.mutant(draw)

All randomness comes from the given `Draw`, and schedules are learned in the order of the runs. So the mutants don't
depend on how many runs execute in parallel.

Limits: only faults are mutated, not operations. The corpus drops duplicates, and its oldest schedule when it is full.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

import msgspec

from splitbrain.harness.campaigns.explore.templates import FAULTS_MAX, LONGEST_UNITS, SHORTEST_UNITS, Draw, sort_faults
from splitbrain.harness.plan.script import THERE, PlannedFault

replace = msgspec.structs.replace
KEPT_MAX: Final = 64
STEPS_MAX: Final = 3

Schedule = tuple[PlannedFault, ...]
Step = Callable[[list[PlannedFault], Schedule, Draw], list[PlannedFault]]
"""A mutation. Takes the faults to change, a second schedule of the corpus, and the source of randomness."""


class Corpus:
    """The schedules that are kept, oldest first."""

    def __init__(self) -> None:
        self._kept: dict[Schedule, None] = {}

    def __len__(self) -> int:
        return len(self._kept)

    def learn(self, faults: Schedule) -> None:
        """Keep a schedule that led to something new."""
        if faults:
            self._kept.pop(faults, None)
            self._kept[faults] = None
            if len(self._kept) > KEPT_MAX:
                del self._kept[next(iter(self._kept))]

    def mutant(self, draw: Draw) -> Schedule:
        """Mutate a random schedule of the corpus, which must not be empty."""
        kept = list(self._kept)
        faults, other = list(draw.random.choice(kept)), draw.random.choice(kept)
        for _ in range(draw.random.randint(1, STEPS_MAX)):
            faults = draw.random.choice(STEPS)(faults, other, draw) or faults
        return sort_faults(faults)[:FAULTS_MAX]


def splice(faults: list[PlannedFault], other: Schedule, draw: Draw) -> list[PlannedFault]:
    """Join the beginning of one schedule to the end of another. Triggered faults all come from one of the two.

    Args:
        faults: Supplies the beginning.
        other: Supplies the end.
        draw: Chooses the time of the cut.
    """
    at_s = draw.random.uniform(0.0, draw.length_s)
    own_triggers = draw.random.random() < 0.5
    head = [fault for fault in faults if (own_triggers if fault.after is not None else fault.at_s < at_s)]
    tail = [fault for fault in other if (not own_triggers if fault.after is not None else fault.at_s >= at_s)]
    return head + tail


def shift(faults: list[PlannedFault], _other: Schedule, draw: Draw) -> list[PlannedFault]:
    """Move one of `faults` by a random `draw`: change its time, or the count of its trigger."""

    def move(fault: PlannedFault) -> PlannedFault:
        if fault.after is not None:
            count = max(1, round(fault.after.count * math.exp(draw.random.uniform(-0.7, 0.7))))
            return replace(fault, after=replace(fault.after, count=count))
        direction = draw.random.choice((-1, 1))
        at_s = fault.at_s + direction * draw.log_uniform(SHORTEST_UNITS, LONGEST_UNITS / 4) * draw.unit_s
        return replace(fault, at_s=round(min(max(0.0, at_s), draw.length_s), 6))

    return _change_one(faults, move, draw)


def stretch(faults: list[PlannedFault], _other: Schedule, draw: Draw) -> list[PlannedFault]:
    """Give one of `faults` a new duration from `draw`."""
    return _change_one(faults, lambda fault: replace(fault, duration_s=draw.lasting_s()), draw)


def duplicate(faults: list[PlannedFault], _other: Schedule, draw: Draw) -> list[PlannedFault]:
    """Repeat one of `faults`, with a new seed and time from `draw`."""
    fault = draw.random.choice(faults)
    copy = replace(fault, draw=draw.random.getrandbits(32), hit="")
    return [*faults, *shift([copy], (), draw)]


def delete(faults: list[PlannedFault], _other: Schedule, draw: Draw) -> list[PlannedFault]:
    """Remove one of `faults`, chosen by `draw`."""
    index = draw.random.randrange(len(faults))
    return [*faults[:index], *faults[index + 1 :]]


def retarget(faults: list[PlannedFault], _other: Schedule, draw: Draw) -> list[PlannedFault]:
    """Aim one of `faults` at a new target from `draw`."""

    def aim(fault: PlannedFault) -> PlannedFault:
        there = (THERE,) if fault.after is not None else ()
        targets = (draw.one(), "leader", "followers", "minority", "majority", "random", *there)
        target = draw.random.choice(targets)
        return replace(fault, target=target, cuts=None, draw=draw.random.getrandbits(32), hit="")

    return _change_one(faults, aim, draw)


STEPS: Final[tuple[Step, ...]] = (splice, shift, stretch, duplicate, delete, retarget)


def _change_one(
    faults: list[PlannedFault], change: Callable[[PlannedFault], PlannedFault], draw: Draw
) -> list[PlannedFault]:
    index = draw.random.randrange(len(faults))
    return [*faults[:index], change(faults[index]), *faults[index + 1 :]]
