"""Records how busy this machine was during a real run, and warns if it was overloaded."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from typing import ClassVar

from splitbrain.base.load import BUSY_FRACTION_HIGH, measure_busy_fraction, read_load
from splitbrain.harness.health.recorded_run import CoverageRequirement, RecordedRun
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.history.op import CPU_LOAD, NEMESIS, Op
from splitbrain.verdicts.result import CoverageGap


def _note_busy_machine(run: RecordedRun) -> Iterator[CoverageGap]:
    for op in run.history.fault_events:
        if op.f == CPU_LOAD and isinstance(op.value, float) and op.value >= BUSY_FRACTION_HIGH:
            detail = (
                f"This machine was overloaded: its CPUs were {op.value:.0%} busy."
                " That alone can cause timeouts and elections, but a correct system stays consistent under load."
            )
            yield CoverageGap(detail, is_tolerated=True, is_warning=True)


class CpuLoadMonitor(Monitor):
    """Records `CPU_LOAD` at the end of the main phase."""

    requirements: ClassVar[Mapping[str, CoverageRequirement]] = {"machine": CoverageRequirement([_note_busy_machine])}

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        before = None if self.run.test.environment.is_simulated else read_load()
        yield
        if before is not None and (busy := measure_busy_fraction(before, read_load())) is not None:
            self.run.recorder.record(Op(process=NEMESIS, type="info", f=CPU_LOAD, value=round(busy, 3)))
