"""The states that a hunt tries to reach, and which of them a run has reached.

A state is named by a clause, such as "a server crashed during catch-up".
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from splitbrain.harness.faults.schedule.scenarios import LAG_WRITES
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.history.faults import fault_windows
from splitbrain.interfaces.options import unprefix_options
from splitbrain.interfaces.system import Deployment
from splitbrain.plan import Plan
from splitbrain.plan.script import CATCH_UP, PHASES, START, FileOperation, describe_phase

LAGGED: Final = "a follower lagged by many writes"
SENT_SNAPSHOT: Final = "a follower installed a snapshot"
SNAPSHOT_LOG: Final = re.compile(
    r"\b(installing|installed|receiving|received|sending|sent|getting|replaced by)\b[\w ]{0,30}snapshot|full resync",
    re.IGNORECASE,
)
"""How servers usually log that one sends its whole state to another."""
LAG_WRITES_MAX: Final = 5_000
"""No run waits for more writes."""
LAG_FACTORS: Final = (1, 2, 4)
"""While no snapshot is seen, runs try these multiples of the expected lag in turn."""


def name_crash(phase: str) -> str:
    """Return the state of a crash in a phase."""
    return f"a server crashed {describe_phase(phase)}"


def find_states(finished: FinishedRun) -> frozenset[str]:
    """Return the states that a run has reached."""
    states = {name_crash(phase) for phase in finished.crashed_in}
    if _has_lagged(finished):
        states.add(LAGGED)
        if _shows_snapshot(finished.file_operations) or any(map(SNAPSHOT_LOG.search, _read_logs(finished))):
            states.add(SENT_SNAPSHOT)
    return frozenset(states)


def _has_lagged(finished: FinishedRun) -> bool:
    faults = finished.plan.faults or ()
    if finished.history is None or not any(fault.writes for fault in faults):
        return False
    events = finished.history.events
    effective = [window for window in fault_windows(events) if window.had_effect]
    return any(faults[events[window.start_index].value["planned"]].writes for window in effective)


def _shows_snapshot(operations: Sequence[FileOperation]) -> bool:
    """Whether a node that caught up has put a file in place that no node did at any other time."""
    renames = [operation for operation in operations if operation.event == "rename"]
    in_catch_up = {rename.file for rename in renames if rename.phase == CATCH_UP}
    usual = {rename.file for rename in renames if rename.phase != CATCH_UP}
    return bool(in_catch_up - usual)


def _read_logs(finished: FinishedRun) -> Iterator[str]:
    if finished.logs:
        for lines in finished.logs.values():
            yield from lines
        return
    for path in sorted(finished.run.path.glob("nodes/*/*.log")):
        with path.open(encoding="utf-8", errors="replace") as log:
            yield from log


class ReachedStates:
    """The states that the runs of one hunt have reached."""

    def __init__(self) -> None:
        self._reached: set[str] = set()
        self._lags_without_snapshot = 0

    def learn(self, states: frozenset[str]) -> None:
        """Add the states of a run."""
        self._reached |= states
        if LAGGED in states and SENT_SNAPSHOT not in states:
            self._lags_without_snapshot += 1

    def choose_lag_writes(self, system: Deployment, plan: Plan) -> int:
        """Return by how many writes a follower is to lag in a run with this plan."""
        expected = system.find_snapshot_lag(unprefix_options(plan.options, system.name))
        if expected is None or expected > LAG_WRITES_MAX:
            expected = LAG_WRITES
        return min(LAG_WRITES_MAX, expected * LAG_FACTORS[self._lags_without_snapshot % len(LAG_FACTORS)])

    def describe_unreached(self, phases: Sequence[str], *, has_followers: bool) -> str:
        """List the states that no run has reached, in a sentence; "" if there is none.

        Args:
            phases: The phases that the hunt's scenarios can cause.
        """
        others = [phase for phase in phases if phase not in PHASES]
        wanted = [name_crash(phase) for phase in (START, *others)]
        if has_followers:
            wanted = [SENT_SNAPSHOT, name_crash(CATCH_UP), *wanted]
        unreached = [state for state in wanted if state not in self._reached]
        return f"No run reached these states: {'; '.join(unreached)}." if unreached else ""
