"""Tells the fault script when the cluster is ready for the next fault."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.faults.schedule.script import CLUSTER_READY
from splitbrain.harness.runs.background import run_in_background
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.history.functions import may_write
from splitbrain.history.op import NEMESIS, Op

POLL_S: Final = 0.3


class ReadinessMonitor(Monitor):
    """Announces `CLUSTER_READY` once all faults are healed, a write has succeeded, and the system reports readiness."""

    def __init__(self, run: Controls) -> None:
        super().__init__(run)
        self._is_recovering = False
        self._has_written = asyncio.Event()  # during this recovery

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        if not self.run.script.awaits_ready:
            yield
            return
        self.run.recorder.listeners.append(self._on_event)
        async with run_in_background(self._poll(), name="wait for readiness"):
            yield

    def _on_event(self, op: Op) -> None:
        if op.starts or op.stops:
            self._is_recovering = op.type != "invoke" and not self.run.nemesis.healing_ops()
            self._has_written.clear()
        elif self._is_recovering and op.type == "ok" and may_write(op):
            self._has_written.set()

    async def _poll(self) -> None:
        system = self.run.test.system
        while await self._has_written.wait():
            with suppress(InfrastructureError):  # an unreachable node is reported by the fault that needs it
                is_ready = not (system.reports_readiness and await system.explain_not_ready(self.run.cluster))
                if is_ready and self._has_written.is_set():  # unless a fault has begun meanwhile
                    self._is_recovering = False
                    self._has_written.clear()
                    now_ns = self.run.recorder.elapsed_ns()
                    self.run.announce(Op(process=NEMESIS, type="info", f=CLUSTER_READY, value={}, time=now_ns))
            await asyncio.sleep(POLL_S)
