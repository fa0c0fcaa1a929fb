"""Breaks down the duration of a run on real nodes.

Each second belongs to one part: a phase of the run or, in the main phase, one of the four states of its faults.

    pause ──▶ injecting and healing ──▶ under faults ──▶ injecting and healing ──▶ waiting for service ──▶ pause
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from splitbrain.base import clock
from splitbrain.harness.runs.observer import Observer
from splitbrain.history.functions import may_write
from splitbrain.history.op import NEMESIS, Op

UNDER_FAULTS: Final = "under faults"
CHANGING: Final = "injecting and healing"
AWAITING_SERVICE: Final = "waiting for service"
PAUSES: Final = "pauses"
REST: Final = "workers and reports"
"""The overhead of a run: starting its worker, and writing reports."""
PHASES: Final = {
    "provision": "starting nodes",
    "set up": "first leader",
    "main": PAUSES,
    "heal": CHANGING,
    "recover": "last recovery",
    "quiet": "quiet period",
    "confirm": "last recovery",
    "collect logs": "teardown",
    "tear down": "teardown",
    "analyze": "checking",
}
"""The part that a phase begins with, unless it has the name of the phase."""


class Stopwatch(Observer):
    """Adds up the seconds of each part of one run."""

    def __init__(self) -> None:
        self._seconds: defaultdict[str, float] = defaultdict(float)
        self._part = ""
        self._began_ns = 0
        self._is_main_phase = False
        self._faults_in_force = 0
        self._has_served = True  # since the last fault began or ended
        self._writers: set[int | str] = set()  # the processes that have begun a write since then

    def stop(self) -> dict[str, float]:
        """End the last part, and return the seconds of each."""
        self._begin("")
        return dict(self._seconds)

    def on_phase(self, name: str) -> None:
        self._is_main_phase = name == "main"
        self._begin(PHASES.get(name, name))

    def on_event(self, op: Op) -> None:
        if not self._is_main_phase:
            return
        if op.process == NEMESIS:
            if op.starts or op.stops:
                self._follow_fault(op)
        elif self._part == AWAITING_SERVICE and may_write(op):
            if op.type == "invoke":
                self._writers.add(op.process)
            elif op.type == "ok" and op.process in self._writers:
                self._has_served = True
                self._begin(PAUSES)

    def _follow_fault(self, op: Op) -> None:
        if op.type == "invoke":
            self._begin(CHANGING)
            return
        if op.type == "ok":
            self._faults_in_force += 1 if op.starts else -1
            self._has_served = False
            self._writers.clear()
        if self._faults_in_force > 0:
            self._begin(UNDER_FAULTS)
        else:
            self._begin(PAUSES if self._has_served else AWAITING_SERVICE)

    def _begin(self, part: str) -> None:
        now_ns = clock.monotonic_ns()
        if self._part:
            self._seconds[self._part] += (now_ns - self._began_ns) / 1e9
        self._part = part
        self._began_ns = now_ns
