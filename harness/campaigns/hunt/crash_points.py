"""Weights the file operations at which a hunt crashes servers, by what earlier runs observed in each phase.

A call that a server makes once for each snapshot is missed by an ordinary kill, so the rarest calls weigh most. But
the window just before a frequent call, such as the sync of the log, is short too. So those get a separate share.
Until a phase has been traced, its crash points name no file.

A name that has just appeared is what a restarted server expects least: an empty log, or a directory without its files
(Pillai et al., All File Systems Are Not Created Equal, OSDI 2014). So real servers crash once at each such place first.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Final, Literal, NamedTuple

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.plan.script import CREATE, SAME_NODE, SERVING, START, FileOperation, PlannedFault, Trigger
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.hunt import Column

KNOWN_MAX: Final = 500
"""The maximum number of crash points to track."""
LISTED_MAX: Final = 12
"""Reports list this many of the rarest calls, and the frequent ones. The weight of a call halves over so many ranks."""
FREQUENT_MIN: Final = 100
"""A call that was made this often in one run is frequent."""
SIBLINGS_MIN: Final = 3
"""If this many names differ in one word, and none of them recurred in another run, that word is random."""
WORD: Final = re.compile(r"(?:[^\W_]|#)+")
RANDOM_WORD_MIN: Final = 5
ALL: Final = "all"
KILL: Final = False
POWER: Final = True
"""The values of `FaultKind.loses_unsynced`."""
Weights = dict[tuple[bool, str, Literal["before", "after"]], float]
CRASH_WEIGHTS: Final[Weights] = {
    (KILL, ALL, "after"): 1.0,
    (POWER, ALL, "after"): 0.7,
    (KILL, ALL, "before"): 0.6,
    (KILL, SAME_NODE, "after"): 0.5,
    (KILL, SAME_NODE, "before"): 0.3,
    (POWER, ALL, "before"): 0.3,
    (POWER, SAME_NODE, "after"): 0.2,
}
"""The weight of each crash, target and timing. If only one node dies, the others usually repair what it lost."""
SYNC_WEIGHTS: Final[Weights] = {
    (POWER, ALL, "before"): 1.0,
    (POWER, SAME_NODE, "before"): 0.5,
    (KILL, ALL, "before"): 0.4,
    (KILL, SAME_NODE, "before"): 0.3,
    (POWER, ALL, "after"): 0.3,
    (KILL, ALL, "after"): 0.2,
}
"""The same for a sync, which changes nothing that a restarted server could see, unless the power fails."""
ONE_NODE_SHARE: Final = 3.0
"""Phases other than serving mostly involve one node, so a crash of only that node gets this much more weight."""
CALL_WEIGHTS: Final = {"rename": 1.0, CREATE: 1.0, "truncate": 0.9, "remove": 0.6, "sync": 0.4}
NAMING_CALLS: Final = (CREATE, "rename")
RARE_MAX: Final = 5
"""If no run has made a call more often, each node may make it only once."""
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


@dataclass(frozen=True, kw_only=True)
class Crash:
    """One way to crash at one file operation."""

    kind: str
    target: str
    trigger: Trigger

    @property
    def point(self) -> Point:
        """Its file system call."""
        return Point(self.trigger.event, self.trigger.file, self.trigger.phase or SERVING)

    def describe(self) -> str:
        """Return a phrase such as "kill of all nodes just after `dump` is renamed"."""
        nodes = "all nodes" if self.target == ALL else "one node"
        return f"{name_fault(self.kind)} of {nodes} {self.trigger.describe()}"

    def plan(self, at_s: float, duration_s: float) -> PlannedFault:
        """Plan the fault, which waits for the file system call from `at_s` on."""
        return PlannedFault(kind=self.kind, target=self.target, after=self.trigger, at_s=at_s, duration_s=duration_s)


def weigh_crashes(point: Point, kinds: Collection[str]) -> dict[Crash, float]:
    """Return the weight of each way to crash at a point, with these fault types."""
    shares = SYNC_WEIGHTS if point.event == "sync" else CRASH_WEIGHTS
    phase = "" if point.phase == SERVING else point.phase  # a call of a serving node is as good in any other phase
    weights = {}
    for ((loses_unsynced, target, when), share), kind in product(shares.items(), kinds):
        if find_fault(kind).loses_unsynced == loses_unsynced:
            trigger = Trigger(event=point.event, file=point.file, when=when, phase=phase)
            crash = Crash(kind=kind, target=target, trigger=trigger)
            weights[crash] = share * ONE_NODE_SHARE if phase and target == SAME_NODE else share
    return weights


@dataclass
class _CallStats:
    """The most calls in one run, how many runs had any, and their server settings."""

    count: int = 0
    runs: int = 0
    settings: set[Column] = field(default_factory=set)


class CrashPointCatalog:
    """The crash points that runs have seen so far.

    Args:
        events: The calls that the environment can see.
    """

    def __init__(self, events: Collection[str] = tuple(CALL_WEIGHTS)) -> None:
        self._events = events
        self._points: dict[Point, _CallStats] = {}
        self._patterns: set[str] = set()  # names of files with "*" for a random word
        self._watched: set[Column] = set()
        self._runs = 0

    def learn(self, operations: Sequence[FileOperation], settings: Collection[Column]) -> None:
        """Add the file system calls that a run saw while its server had these settings."""
        self._runs += 1
        self._watched.update(settings)
        for operation in operations:
            point = Point(operation.event, operation.file, operation.phase)
            self._add(point, _CallStats(count=operation.count, runs=1, settings=set(settings)))
        if self._runs > 1 and self._find_random_words():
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
            sightings.settings.update(seen.settings)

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

    def should_trace(self, settings: Collection[Column]) -> bool:
        """Whether a run with these settings may show something new. Tracing slows a server down."""
        return not self._points or not self._watched.issuperset(settings)

    def weigh_rare(self, phase: str) -> dict[Point, float]:
        """Return the weight of each point of a phase, the rarest first, without the frequent calls of serving."""
        points = [point for point in self._list_rarest() if point.phase == phase and not self._is_frequent(point)]
        if not points:
            return self._weigh_unknown(phase)
        return {point: self._weigh_place(point) / (1 + rank / LISTED_MAX) for rank, point in enumerate(points)}

    def weigh_names(self, phase: str) -> dict[Point, float]:
        """Return the weight of each place of a phase at which a name appears or a file is emptied, however often.

        Another phase has only its own places. A call that serving nodes make too would mostly come before them,
        unless the node is only starting.
        """
        weights = {}
        for point in self._list_rarest():
            is_own = phase == START or not self._is_also_serving_call(point)
            if point.phase == phase and point.event in (*NAMING_CALLS, "truncate") and is_own:
                weights[point] = self._weigh_place(point)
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

    def list_files(self, event: str, phase: str) -> tuple[str, ...]:
        """List the files on which servers are known to make a call in a phase, or while they serve."""
        points = [point for point in self._points if point.event == event and point.phase in (phase, SERVING)]
        return tuple(sorted({point.file for point in points}))

    def is_rare(self, point: Point) -> bool:
        """Whether a call is known, and was made only a few times in each run."""
        return point in self._points and self._points[point].count <= RARE_MAX

    @property
    def has_frequent_sync(self) -> bool:
        """Whether serving nodes are known to sync a file all the time."""
        return any(point.event == "sync" and self._is_frequent(point) for point in self._points)

    @property
    def is_empty(self) -> bool:
        """Whether no call is known yet."""
        return not self._points

    def weigh_frequent(self) -> dict[Point, float]:
        """Return the weight of each call that serving nodes make all the time, the most frequent first."""
        points = [point for point in reversed(self._list_rarest()) if self._is_frequent(point)]
        return {point: 1 / rank for rank, point in enumerate(points, 1)} or {Point("sync", "", SERVING): 1.0}

    def is_ordinary(self, phase: str) -> bool:
        """Whether a phase has been traced, and had only calls that serving nodes make too."""
        points = [point for point in self._points if point.phase == phase]
        return bool(points) and all(point._replace(phase=SERVING) in self._points for point in points)

    def _weigh_unknown(self, phase: str) -> dict[Point, float]:
        return {Point(event, "", phase): CALL_WEIGHTS[event] for event in CALL_WEIGHTS if event in self._events}

    def _is_frequent(self, point: Point) -> bool:
        return point.phase == SERVING and self._points[point].count >= FREQUENT_MIN

    def find_settings_without(self, crashes: Sequence[Crash]) -> set[Column]:
        """Return the settings under which the server was traced, but never made the call of one of these crashes."""
        settings: set[Column] = set()
        for crash in crashes:
            sightings = self._points.get(crash.point)
            if sightings is not None:
                settings |= self._watched - sightings.settings
        return settings

    def list_points(self) -> list[Point]:
        """List the calls of serving nodes that reports list: the rarest, and then the frequent ones."""
        serving = [point for point in self._list_rarest() if point.phase == SERVING]
        frequent = [point for point in serving if self._is_frequent(point)]
        return list(dict.fromkeys([*serving[:LISTED_MAX], *frequent[-LISTED_MAX:]]))

    def describe(self) -> str:
        """List the file system calls in a sentence; "" if no run has traced them."""
        if not self._runs:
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
