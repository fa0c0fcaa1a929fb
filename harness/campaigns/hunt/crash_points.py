"""Learns the file operations of each phase, and samples the crashes of a run at them.

An ordinary kill misses a call that a server makes once for each snapshot, so every call gets a share, however rare it
is. A name that has just appeared is what a restarted server expects least: an empty log, or a directory without its
files (Pillai et al., All File Systems Are Not Created Equal, OSDI 2014). Until a phase has been traced, its crash
points name no file.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.campaigns.hunt.sampler import Draw, Sampler
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.crash_points import IN_A_ROW_MAX
from splitbrain.plan.script import (
    CREATE,
    NEXT_SYNC,
    PHASES,
    SAME_NODE,
    SERVING,
    START,
    FileOperation,
    PlannedFault,
    Trigger,
)
from splitbrain.randomness.streams import Random

KNOWN_MAX: Final = 500
"""The maximum number of crash points to track."""
LISTED_MAX: Final = 12
"""Reports list this many of the rarest calls, and the frequent ones."""
FREQUENT_MIN: Final = 100
"""A call that was made this often in one run is frequent."""
SIBLINGS_MIN: Final = 3
"""If this many names differ in one word, and none of them recurred in another run, that word is random."""
WORD: Final = re.compile(r"(?:[^\W_]|#)+")
RANDOM_WORD_MIN: Final = 5
When = Literal["before", "after", "next-sync", "later"]
TARGETS: Final = {"all": 2.0, SAME_NODE: 1.0}
"""The weight of each target. If only one node crashes, the others usually repair what it lost."""
TIMES: Final[dict[str, dict[When, float]]] = {
    CREATE: {"after": 3.0, NEXT_SYNC: 1.0, "later": 2.0},
    "rename": {"after": 2.0, "before": 1.0, "later": 2.0},
    "truncate": {"after": 2.0, NEXT_SYNC: 3.0, "before": 1.0},
    "remove": {"after": 2.0, "before": 1.0},
    "sync": {"after": 1.0, "before": 3.0},
}
"""The weight of each time, by call. A crash just before a create mostly repeats one just after the previous call.
A power loss just after a call has no write to tear. By the next sync, there are writes that rely on the file's size."""
LATER_S: Final = 0.3
"""Some crashes come this long after a create or a rename. By then, acknowledged writes depend on that file."""
CALL_WEIGHTS: Final = {"rename": 1.0, CREATE: 1.6, "truncate": 0.9, "remove": 0.6, "sync": 0.4}
FREQUENT_SHARE: Final = 0.3
"""Frequent calls, such as the sync of the log, get at least this fraction of the other weights. Those are races."""
DOWNTIME_S: Final = 0.05
NAMING_CALLS: Final = (CREATE, "rename")
RARE_MAX: Final = 15
"""Calls that no run has made more often are armed from the start, since they may not recur."""
TEMPORARY: Final = re.compile(r"\b(tmp|temp)\b")
TEMPORARY_SHARE: Final = 0.3
"""Servers usually ignore temporary files when they start."""
ORDINARY_SHARE: Final = 0.25
"""The weight, in another phase, of a call that servers also make while they serve."""


class Point(NamedTuple):
    """A file system call in a phase, as in `Trigger`. `file` is "" for any."""

    event: str
    file: str
    phase: str

    def trigger(self, when: When) -> Trigger:
        """Return the trigger before or after it. A call of a serving node counts in any other phase too."""
        if when == "later":
            return replace(self.trigger("after"), delay_s=LATER_S)
        return Trigger(event=self.event, file=self.file, when=when, phase="" if self.phase == SERVING else self.phase)


@dataclass
class _CallStats:
    """The most calls in one run, and how many runs had any."""

    count: int = 0
    runs: int = 0


class CrashPointCatalog:
    """The crash points that runs have seen so far.

    Attributes:
        runs: How many traced runs it has learned from.
    """

    def __init__(self, *, is_simulated: bool = False) -> None:
        self.runs = 0
        self._is_simulated = is_simulated
        self._points: dict[Point, _CallStats] = {}
        self._patterns: set[str] = set()  # names of files with "*" for a random word
        self._sampler = Sampler()

    def sample(
        self,
        kind: str,
        phase: str,
        targets: Collection[str],
        count: int,
        length_s: float,
        random: Random,
        *,
        crash_s: float = 0.0,
    ) -> list[PlannedFault]:
        """Sample `count` crashes in a phase, spread over a run. Real servers also crash at names that no run has seen.

        Args:
            kind: The fault type.
            targets: Those of `TARGETS` that the system must survive.
            crash_s: How long a crash and its recovery have taken. More crashes may be planned than fit, and then the
                frequent calls would always come first. So these get at most their share of the time.
        """
        gap_s = length_s / (count + 1)
        crash = PlannedFault(kind=kind, target=next(iter(targets)), duration_s=DOWNTIME_S)
        faults = []
        if self.runs and not self._is_simulated:
            for event in NAMING_CALLS:
                faults.append(replace(crash, after=self._limit_to_new(Point(event, "", phase).trigger("after"))))

        weights = self.weigh(phase)
        armed = set()
        has_rare_calls = not all(map(self._is_frequent, weights))
        frequent_gap_s = crash_s / FREQUENT_SHARE
        next_frequent_s = min(frequent_gap_s, length_s / 2)
        for position in range(count):
            draws: list[Draw] = []
            point = self._sampler.draw(weights, draws, random)
            when = self._sampler.draw(self._weigh_times(point, targets, [kind]), draws, random)
            target = self._sampler.draw({name: TARGETS[name] for name in targets}, draws, random)
            trigger = point.trigger(when)
            if not point.file and phase not in PHASES:  # or a routine call of the serving node would come first
                trigger = self._limit_to_new(trigger)
            at_s = (position + random.uniform(0.4, 0.8)) * gap_s
            if phase == START:  # each of a group causes the start for the next, so no election is needed in between
                at_s = (position - position % IN_A_ROW_MAX + 0.5) * gap_s
                target = crash.target if (position + 1) % IN_A_ROW_MAX else target
            if self._is_frequent(point) and has_rare_calls:
                if at_s < next_frequent_s:
                    continue
                next_frequent_s = at_s + frequent_gap_s
            if self._may_come_once(point) and point not in armed:
                at_s = 0.0
            armed.add(point)
            faults.append(replace(crash, after=trigger, target=target, at_s=round(at_s, 3)))
        return [replace(fault, draw=random.getrandbits(32)) for fault in faults]

    def _limit_to_new(self, trigger: Trigger) -> Trigger:
        """Let a trigger wait for a file that neither its node nor an earlier run knows."""
        known = [point for point in self._points if point.phase in (trigger.phase, SERVING)]
        files = {point.file for point in known if point.event == trigger.event}
        return replace(trigger, only_new=True, besides=tuple(sorted(files)))

    def _may_come_once(self, point: Point) -> bool:
        if point.phase == SERVING:
            return point in self._points and self._points[point].count <= RARE_MAX
        return point.phase != START  # every crash causes another start

    def learn(self, operations: Sequence[FileOperation]) -> None:
        """Add the file system calls that a run saw."""
        self.runs += 1
        for operation in operations:
            point = Point(operation.event, operation.file, operation.phase)
            self._add(point, _CallStats(count=operation.count, runs=1))
        if self.runs > 1 and self._find_random_words():
            known, self._points = self._points, {}
            for point, sightings in known.items():
                self._add(point, sightings)

    def _add(self, point: Point, seen: _CallStats) -> None:
        pattern = next((pattern for pattern in _blank_each_word(point.file) if pattern in self._patterns), point.file)
        point = point._replace(file=pattern)
        if point in self._points or len(self._points) < KNOWN_MAX:
            sightings = self._points.setdefault(point, _CallStats())
            sightings.count = max(sightings.count, seen.count)
            sightings.runs += seen.runs

    def _find_random_words(self) -> bool:
        """Add a pattern for each family of names that never recur. Returns whether there is a new one."""
        returning = {point.file for point, sightings in self._points.items() if sightings.runs > 1}
        families = defaultdict(set)  # by pattern and length: random words are equally long
        for point in self._points:
            for pattern in _blank_each_word(point.file):
                families[pattern, len(point.file.replace("#", ""))].add(point.file)
        patterns = set()
        for (pattern, _), files in families.items():
            if len(files) >= SIBLINGS_MIN and returning.isdisjoint(files):
                patterns.add(pattern)
        is_new = not patterns.issubset(self._patterns)
        self._patterns |= patterns
        return is_new

    def weigh(self, phase: str) -> dict[Point, float]:
        """Return the weight of each crash point of a phase."""
        weights = {point: self._weigh_place(point) for point in self._list_rarest() if point.phase == phase}
        if not weights:
            events = [event for event in CALL_WEIGHTS if event != CREATE or not self._is_simulated]
            return {Point(event, "", phase): CALL_WEIGHTS[event] for event in events}
        frequent = [point for point in weights if self._is_frequent(point)]
        total = sum(weights.values())
        for point in frequent:
            weights[point] = max(weights[point], FREQUENT_SHARE * total / len(frequent))
        return weights

    def _weigh_place(self, point: Point) -> float:
        weight = CALL_WEIGHTS[point.event]
        if TEMPORARY.search(point.file) and point.event != "rename":
            weight *= TEMPORARY_SHARE
        if self._is_also_serving_call(point):
            weight *= ORDINARY_SHARE
        return weight

    def _is_also_serving_call(self, point: Point) -> bool:
        """Whether it is a call of another phase that servers also make while they serve."""
        return point.phase != SERVING and point._replace(phase=SERVING) in self._points

    def _is_frequent(self, point: Point) -> bool:
        if point not in self._points:  # it stands for any file
            return point.phase == SERVING and point.event == "sync"
        return point.phase == SERVING and self._points[point].count >= FREQUENT_MIN

    def list_points(self) -> list[Point]:
        """List the calls of serving nodes that reports list: the rarest, and then the frequent ones."""
        serving = [point for point in self._list_rarest() if point.phase == SERVING]
        frequent = [point for point in serving if self._is_frequent(point)]
        return list(dict.fromkeys([*serving[:LISTED_MAX], *frequent[-LISTED_MAX:]]))

    def list_triggers(self, targets: Collection[str], kinds: Collection[str]) -> list[Trigger]:
        """List the triggers that `sample` can choose for these fault types at the calls of `list_points`."""
        return [
            point.trigger(when) for point in self.list_points() for when in self._weigh_times(point, targets, kinds)
        ]

    def _weigh_times(self, point: Point, targets: Collection[str], kinds: Collection[str]) -> dict[When, float]:
        times = dict(TIMES[point.event])
        is_temporary = TEMPORARY.search(point.file)
        # Delayed crashes may follow each other without a recovery, so the system must survive the loss of all nodes.
        if is_temporary or "all" not in targets or point.phase == START:
            times.pop("later", None)
        if is_temporary or self._is_simulated or not any(find_fault(kind).loses_unsynced for kind in kinds):
            times.pop(NEXT_SYNC, None)
        return times

    def describe(self) -> str:
        """List the file system calls in a sentence; "" if no run has traced them."""
        if not self.runs:
            return ""
        if not self._points:
            return "No server created, renamed, synced, truncated or removed a file in its data directory."
        listed = self.list_points() or self._list_rarest()[:LISTED_MAX]
        calls = [f"{point.event} {point.file} ({self._points[point].count:,})" for point in listed]
        seen = {(point.event, point.file) for point in self._points}
        if unlisted := seen - {(point.event, point.file) for point in listed}:
            calls.append(f"and {len(unlisted)} more")
        return f"File operations, with the maximum calls per run: {', '.join(calls)}."

    def _list_rarest(self) -> list[Point]:
        return sorted(self._points, key=lambda point: (self._points[point].count, point))


def _blank_each_word(file: str) -> list[str]:
    """Return the name once for each of its words that could be random, with "*" in its place.

    >>> _blank_each_word("tables/kq#xwzvt.sst")
    ['*/kq#xwzvt.sst', 'tables/*.sst']
    """
    words = [word for word in WORD.finditer(file) if len(word[0]) >= RANDOM_WORD_MIN]
    return [f"{file[: word.start()]}*{file[word.end() :]}" for word in words]
