"""Requires that the cluster converges after its faults: it has one leader, and no replica lags."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import ClassVar

from msgspec.structs import replace

from splitbrain.base.errors import InfrastructureError
from splitbrain.base.words import join_words
from splitbrain.harness.health.node_exemptions import may_stay_down
from splitbrain.harness.health.recorded_run import CoverageRequirement, RecordedRun
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import InconclusiveProbeError, Probe
from splitbrain.observations.faults import fault_windows
from splitbrain.observations.servers import ONE_LEADER
from splitbrain.plan import Plan
from splitbrain.verdicts.result import CoverageGap


class OneLeader(Probe):
    """No replaced leader still claims to be the leader."""

    name = ONE_LEADER
    phase = "quiet"

    async def check(self, node: str) -> str:
        try:
            status = await self.run.leaders.query()
        except InfrastructureError as error:
            raise InconclusiveProbeError(str(error)) from error
        claims = status.claims.intersection(_list_intact_nodes(self.run))
        has_rivals = len(claims) > max(1, len(status.shards)) and not claims.isdisjoint(status.claimants)
        return f"{join_words(sorted(claims))} each claim to be the leader" if has_rivals else ""


class NoLag(Probe):
    """If one node returns the latest write, every node that serves reads does. If none does, the checkers decide."""

    name = "no lag"
    phase = "quiet"

    def begin(self) -> None:
        self._latest = self.run.test.workload.find_latest_write(self.run.recorder.events)

    async def check(self, node: str) -> str:
        latest = self._latest
        if latest is None:
            return ""
        nodes = [name for name in _list_intact_nodes(self.run) if name in self.run.cluster.client_facing_nodes]
        reads = [self.run.clients.unrecorded.send(name, replace(latest.op, node=name)) for name in nodes]
        served = [read for read in await asyncio.gather(*reads) if read.type == "ok"]
        lagging = [str(read.node) for read in served if read.value != latest.expected]
        if 0 < len(lagging) < len(served):
            return f"the latest write is missing on {join_words(sorted(set(lagging)))}"
        return ""


def _list_intact_nodes(run: Controls) -> list[str]:
    """List the nodes that no exemption allows to stay down."""
    faults = fault_windows(run.recorder.events)
    exits = run.servers.list_exits() or ()
    return [node for node in run.cluster.nodes if not may_stay_down(node, faults, exits)]


def _need_convergence(run: RecordedRun) -> Iterator[CoverageGap]:
    for result in run.probes:
        if result.probe in (OneLeader.name, NoLag.name) and result.ending == "timed out":
            yield CoverageGap(
                f"The cluster had not converged {result.waited_s:.0f} s after the last fault: {result.problem}.",
                "If it needs longer, raise --recovery-limit. If it need not converge, add --converges false.",
            )


class ConvergenceMonitor(Monitor):
    """Delays the final reads until the cluster has converged, or the recovery time is over."""

    requirements: ClassVar[Mapping[str, CoverageRequirement]] = {
        "convergence": CoverageRequirement((_need_convergence,))
    }

    @staticmethod
    def applies_to(plan: Plan) -> bool:
        return plan.nodes > 1 and bool(plan.nemesis) and not plan.is_application

    def list_probes(self) -> Sequence[Probe]:
        run = self.run
        if run.is_driven or run.stop.is_set() or not run.test.system.lifecycle.converges:
            return []
        return [OneLeader(run), NoLag(run)] if run.leaders.had_single_leaders else [NoLag(run)]
