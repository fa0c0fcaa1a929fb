"""Compares the replicas between fault scenarios, and before the final reads (`harness/runs/audit.py`)."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext

from splitbrain.harness.runs.audit import Auditor, can_audit, limit_final_audit_s
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import Probe
from splitbrain.observations.servers import AGREES
from splitbrain.verdicts.hierarchy import CONVERGENCE


class AuditMonitor(Monitor):
    """Audits a system whose replicas should agree, and can be read."""

    guarantee = CONVERGENCE

    def __init__(self, run: Controls) -> None:
        super().__init__(run)
        test = run.test
        self._auditor = None
        if can_audit(test):
            self._auditor = Auditor(
                test.plan,
                test.system,
                test.clients,
                test.workload,
                run.cluster,
                run.recorder,
                options=test.settings,
                clients=run.clients.unrecorded,
                key_prefix=run.clients.key_prefix,
            )

    def during_main(self) -> AbstractAsyncContextManager[object]:
        test = self.run.test
        # An upgrade restarts servers unannounced, and a range read would find the audit's marks. In a simulation,
        # audits would delay faults by a time that changes whenever an operation is removed from the plan.
        is_disturbing = test.plan.upgrade_options or test.workload.reads_ranges or test.environment.is_simulated
        if self._auditor is None or is_disturbing:
            return nullcontext()
        return self._auditor.between_scenarios(self.run.announce)

    def list_probes(self) -> Sequence[Probe]:
        return [] if self._auditor is None or self.run.stop_reason else [Agrees(self.run, self._auditor)]


class Agrees(Probe):
    """The replicas hold the same data. `harness/health/replicas.py` analyzes the audit that this records."""

    name = AGREES
    phase = "quiet"

    def __init__(self, run: Controls, auditor: Auditor) -> None:
        super().__init__(run)
        self._auditor = auditor

    def begin(self) -> None:
        test = self.run.test
        self._deadline_s = self.run.now_s() + limit_final_audit_s(test.system.lifecycle, test.plan.nodes)

    async def check(self, node: str) -> str:
        return "" if await self._auditor.continue_final_audit() else "the replicas differ"

    def has_time(self, *, is_within_limit: bool) -> bool:
        """A replica gets more time while it makes progress."""
        return not self._auditor.has_ended and self.run.now_s() < self._deadline_s
