"""The list of monitors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from splitbrain.harness.runs.monitors.audits import AuditMonitor
from splitbrain.harness.runs.monitors.convergence import ConvergenceMonitor
from splitbrain.harness.runs.monitors.cpu_load import CpuLoadMonitor
from splitbrain.harness.runs.monitors.early_stop import StopAtViolation
from splitbrain.harness.runs.monitors.failovers import FailoverMonitor
from splitbrain.harness.runs.monitors.leaders import LeaderMonitor
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.monitors.readiness import ReadinessMonitor
from splitbrain.harness.runs.monitors.service import ServiceMonitor
from splitbrain.harness.runs.monitors.triggers import TriggerMonitor
from splitbrain.harness.runs.monitors.upgrades import UpgradeMonitor
from splitbrain.plan import Plan

MONITORS: Final[Sequence[type[Monitor]]] = (
    LeaderMonitor,
    TriggerMonitor,
    StopAtViolation,
    UpgradeMonitor,
    AuditMonitor,
    FailoverMonitor,
    ConvergenceMonitor,
    ReadinessMonitor,
    CpuLoadMonitor,
    ServiceMonitor,
)
"""They start in this order, and end in the reverse order."""


def choose_monitors(plan: Plan) -> list[type[Monitor]]:
    """Return the monitors of a plan's runs."""
    return [monitor for monitor in MONITORS if monitor.applies_to(plan)]
