"""Requires that a run gets the failover that it waits for."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from typing import ClassVar, Final

from splitbrain.harness.faults.schedule.script import NO_SUCCESSOR
from splitbrain.harness.health.recorded_run import CoverageRequirement, RecordedRun
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import SILENT_S
from splitbrain.history.op import CLAIMS, LEADER_SEEN, Op
from splitbrain.observations.circumstances import LEADER
from splitbrain.observations.profile import is_guess
from splitbrain.plan import Plan
from splitbrain.verdicts.result import CoverageGap

ADVICE_ELECTS: Final = "If the system has no automatic failover, set elects = false (--elects false)."


def _need_a_failover(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report an isolated leader that got no successor. Shards are skipped, since they may be too small to elect."""
    if run.changes_of_leader != 0 or run.shard_count or run.has_fixed_leader:
        return
    heals = [op for op in run.history.fault_events if op.stops and isinstance(op.value, dict)]
    timed_out = {op.index for op in heals if op.value.get(NO_SUCCESSOR)}
    partitions = [fault for fault in run.faults if fault.had_effect and fault.sides and fault.roles == (LEADER,)]
    isolations = [fault for fault in partitions if fault.certain_until in timed_out]
    if not isolations and run.plan.failovers and run.plan.can_elect and run.plan.options.get("election_time"):
        isolations = partitions[:1]  # the time limit is too short for the declared election time
    if not isolations:
        return
    lengths = " and again for ".join(f"{(fault.healing_ns - fault.start_ns) / 1e9:.0f} s" for fault in isolations)
    remedy = "raise --election-time" if run.plan.failover_wait_s else "leave out --time-limit"
    yield CoverageGap(
        f"No failover happened. The leader {isolations[0].nodes[0]} was isolated for {lengths}.",
        f"{ADVICE_ELECTS} If it needs longer, {remedy}.",
    )


def _warn_of_stale_claims(run: RecordedRun) -> Iterator[CoverageGap]:
    """Report a replaced leader that counted as the leader again, although it was never seen to step down."""
    if not run.plan.options.get("leader_command"):
        return
    replaced: set[str] = set()
    for op in run.history.fault_events:
        if op.f != CLAIMS or not isinstance(op.value, dict):
            continue
        earlier = replaced
        replaced = set(op.value.get("replaced", ()))
        if returned := earlier.intersection(op.value.get("nodes", ())) - replaced:
            yield CoverageGap(
                f"{min(returned)} still claimed to lead after its successor no longer did. If --leader-command reports"
                " stale roles, the count of failovers is too high, and faults may have missed the leader.",
                is_tolerated=True,
                is_warning=True,
            )
            return


class FailoverMonitor(Monitor):
    """Tells the user when the run waits for a slow failover."""

    requirements: ClassVar[Mapping[str, CoverageRequirement]] = {
        "failover": CoverageRequirement((_need_a_failover, _warn_of_stale_claims))
    }
    _notice: asyncio.TimerHandle | None = None

    @staticmethod
    def applies_to(plan: Plan) -> bool:
        return plan.nodes > 1 and bool(plan.nemesis) and not plan.is_application

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        if self.run.script.faults and not self.run.test.environment.is_simulated:
            self.run.recorder.listeners.append(self._on_event)
        try:
            yield
        finally:
            self._cancel_notice()

    def _on_event(self, event: Op) -> None:
        if event.stops or (event.f == LEADER_SEEN and not is_guess(event.value)):
            self._cancel_notice()
        elif event.starts and event.type == "ok" and (wait_s := self.run.script.faults[event.value["planned"]].wait_s):
            text = f"Waiting up to {wait_s:.0f} s for a successor of {event.value['nodes'][0]}. {ADVICE_ELECTS}"
            self._notice = asyncio.get_running_loop().call_later(SILENT_S, logging.getLogger("schedule").warning, text)

    def _cancel_notice(self) -> None:
        if self._notice is not None:
            self._notice.cancel()
