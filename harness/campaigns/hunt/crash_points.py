"""Chooses the file calls at which a hunt crashes servers, from those that earlier rounds have seen.

The rarest calls come first. A call that a server makes all the time is soon hit by an ordinary kill, but one that it
makes once for each snapshot is not.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Final, Literal

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.plan.script import THERE, FileOperation, PlannedFault, Trigger
from splitbrain.harness.verdicts.fault_facts import name_fault
from splitbrain.harness.verdicts.hunt import Column

KNOWN_MAX: Final = 200
"""The most crash points to remember. A server that gives each file a random name has no end of them."""
TRIED_MAX: Final = 12
"""Rounds crash at only this many of the rarest ones."""
ALL: Final = "all"
KILL: Final = False
POWER: Final = True
"""The values of `FaultKind.loses_unsynced`."""
CRASH_WEIGHTS: Final[dict[tuple[bool, str, Literal["before", "after"]], float]] = {
    (KILL, ALL, "after"): 1.0,
    (KILL, ALL, "before"): 0.8,
    (POWER, ALL, "after"): 0.7,
    (KILL, THERE, "after"): 0.5,
    (KILL, THERE, "before"): 0.4,
    (POWER, ALL, "before"): 0.3,
    (POWER, THERE, "after"): 0.2,
}
"""The weight of each crash, target and moment. If only one node dies, the others usually repair what it lost."""
CALL_WEIGHTS: Final = {"rename": 1.0, "truncate": 0.9, "remove": 0.6, "sync": 0.4}
"""The weight of each call. A sync changes nothing that a restarted server could see, unless the power fails."""
TEMPORARY: Final = re.compile(r"\b(tmp|temp)\b")
TEMPORARY_SHARE: Final = 0.3
"""Servers usually ignore temporary files when they start."""


@dataclass(frozen=True, kw_only=True)
class Crash:
    """One way to crash at one file operation."""

    kind: str
    target: str
    trigger: Trigger

    def describe(self) -> str:
        """Return a phrase such as "kill of all nodes just after `dump` is renamed"."""
        nodes = "all nodes" if self.target == ALL else "one node"
        return f"{name_fault(self.kind)} of {nodes} {self.trigger.describe()}"

    def plan(self, at_s: float, duration_s: float) -> PlannedFault:
        """Plan the fault, which waits for the file call from `at_s` on."""
        return PlannedFault(kind=self.kind, target=self.target, after=self.trigger, at_s=at_s, duration_s=duration_s)


@dataclass
class _Sightings:
    """The most calls in one round, and the server settings of the rounds that had any."""

    count: int = 0
    settings: set[Column] = field(default_factory=set)


class CrashPointCatalog:
    """The crash points that rounds have seen so far. A point is (call, file), such as ("rename", "dump")."""

    def __init__(self) -> None:
        self._points: dict[tuple[str, str], _Sightings] = {}
        self._watched: set[Column] = set()
        self._rounds = 0

    def learn(self, operations: Sequence[FileOperation], settings: Collection[Column]) -> None:
        """Add the file calls that a round saw while its server had these settings."""
        self._rounds += 1
        self._watched.update(settings)
        for operation in operations:
            point = (operation.event, operation.file)
            if point in self._points or len(self._points) < KNOWN_MAX:
                sightings = self._points.setdefault(point, _Sightings())
                sightings.count = max(sightings.count, operation.count)
                sightings.settings.update(settings)

    def wants_to_watch(self, settings: Collection[Column]) -> bool:
        """Whether a round with these settings may show something new. Watching slows a server down."""
        return not self._points or not self._watched.issuperset(settings)

    def weigh(self, kinds: Collection[str]) -> dict[Crash, float]:
        """Return the weight of each crash with one of these kinds of faults, the rarest crash point first."""
        weights = {}
        for rank, (event, file) in enumerate(self._list_rarest()):
            for ((loses_unsynced, target, when), share), kind in product(CRASH_WEIGHTS.items(), kinds):
                if find_fault(kind).loses_unsynced != loses_unsynced:
                    continue
                crash = Crash(kind=kind, target=target, trigger=Trigger(event=event, file=file, when=when))
                # The weight falls with the rank, to about half for the last point that is tried.
                weights[crash] = share * CALL_WEIGHTS[event] / (1 + rank / TRIED_MAX)
                if TEMPORARY.search(file) and event != "rename":
                    weights[crash] *= TEMPORARY_SHARE
        return weights

    def find_settings_without(self, crashes: Sequence[Crash]) -> set[Column]:
        """Return the settings under which the server was watched, but never made the call of one of these crashes."""
        settings: set[Column] = set()
        for crash in crashes:
            settings |= self._watched - self._points[crash.trigger.event, crash.trigger.file].settings
        return settings

    def describe(self) -> str:
        """List the file calls in a sentence; "" if no round has watched them."""
        if not self._rounds:
            return ""
        if not self._points:
            return "No server renamed, synced, truncated or removed a file in its data folder."
        calls = [f"{event} {file} ({self._points[event, file].count:,})" for event, file in self._list_rarest()]
        return f"File operations, with the most calls in one round: {', '.join(calls)}."

    def _list_rarest(self) -> list[tuple[str, str]]:
        return sorted(self._points, key=lambda point: (self._points[point].count, point))[:TRIED_MAX]
