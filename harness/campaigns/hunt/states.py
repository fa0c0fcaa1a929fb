"""The states that a hunt tries to reach, and which of them a run has reached.

A state is named by a clause, such as "a server crashed during catch-up".
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.plan.script import BRIEF_LAG_WRITES, CATCH_UP, PHASES, START, FileOperation, describe_phase

SENT_SNAPSHOT: Final = "a follower installed a snapshot"
SNAPSHOT_LOG: Final = re.compile(
    r"\b(installing|installed|receiving|received|sending|sent|getting|replaced by)\b[\w ]{0,30}snapshot|full resync",
    re.IGNORECASE,
)
"""How servers usually log that one sends its whole state to another."""


def name_crash(phase: str) -> str:
    """Return the state of a crash in a phase."""
    return f"a server crashed {describe_phase(phase)}"


def find_states(finished: FinishedRun) -> frozenset[str]:
    """Return the states that a run has reached."""
    states = {name_crash(phase) for phase in finished.crashed_in}
    if not _has_lagged(finished):  # a snapshot during the set-up does not count
        return frozenset(states)
    if _shows_snapshot(finished.file_operations) or any(map(SNAPSHOT_LOG.search, _read_logs(finished))):
        states.add(SENT_SNAPSHOT)
    return frozenset(states)


def _has_lagged(finished: FinishedRun) -> bool:
    faults = finished.plan.faults
    if finished.history is None or not faults:
        return False
    starts = (op for op in finished.history.fault_events if op.starts and op.type == "ok")
    return any(faults[op.value["planned"]].writes > BRIEF_LAG_WRITES for op in starts)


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


def describe_unreached(reached: Collection[str], phases: Sequence[str], *, has_followers: bool) -> str:
    """List the states that no run has reached, in a sentence; "" if there is none.

    Args:
        phases: The phases that the hunt's scenarios can cause.
    """
    others = [phase for phase in phases if phase not in PHASES]
    wanted = [name_crash(phase) for phase in (START, *others)]
    if has_followers:
        wanted = [SENT_SNAPSHOT, name_crash(CATCH_UP), *wanted]
    unreached = [state for state in wanted if state not in reached]
    return f"No run reached these states: {'; '.join(unreached)}." if unreached else ""
