"""Runs the plan's rolling upgrade (`harness/runs/upgrade.py`)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import ClassVar

from splitbrain.harness.faults.catalogue import find_needs
from splitbrain.harness.health.recorded_run import CoverageRequirement
from splitbrain.harness.health.upgrade import UPGRADED
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.probe_loop import Probe
from splitbrain.harness.runs.upgrade import RollingUpgrade
from splitbrain.plan import Plan


class UpgradeMonitor(Monitor):
    """Upgrades one node at a time during the main phase."""

    requirements: ClassVar[Mapping[str, CoverageRequirement]] = {"upgrade": UPGRADED}

    def __init__(self, run: Controls) -> None:
        super().__init__(run)
        self._upgrade = RollingUpgrade(
            run.test.plan,
            run.test.system,
            run.cluster,
            run.nemesis,
            run.leaders.cluster_status,
            run.recorder.record,
            shifts_clocks="clocks" in find_needs(run.test.plan),
        )

    @staticmethod
    def applies_to(plan: Plan) -> bool:
        return bool(plan.upgrade_options)

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        await self._upgrade.begin()
        async with self._upgrade.rolling(self.run.announce, lambda: self.run.end_main_phase("the upgrade failed.")):
            yield

    def list_probes(self) -> Sequence[Probe]:
        return [_Upgraded(self.run, self._upgrade)]


class _Upgraded(Probe):
    """The node that was replaced last has reported its version."""

    name = "upgraded"
    phase = "quiet"

    def __init__(self, run: Controls, upgrade: RollingUpgrade) -> None:
        super().__init__(run)
        self._upgrade = upgrade

    async def check(self, node: str) -> str:
        return "" if await self._upgrade.confirm_last() else "the new version does not respond"

    def has_time(self, *, is_within_limit: bool) -> bool:
        return is_within_limit and not self.run.servers.dead
