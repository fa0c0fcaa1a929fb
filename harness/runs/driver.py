"""Lets code outside the harness, such as a pytest test, replace a run's generators.

The controller starts the cluster, heals it, watches it and tears it down as in any run. The driver decides which
operations and faults happen in between, and when.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.history.recorder import Recorder
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan import Plan


@dataclass(frozen=True)
class Controls:
    """The parts of a run that a driver works with. Use them only on the run's event loop."""

    cluster: Cluster
    leaders: Leaders
    nemesis: FaultNemesis
    recorder: Recorder
    interpreter: Interpreter


class Driver(Protocol):
    """Makes the operations and the faults of a run."""

    async def run_main_phase(self, controls: Controls) -> None:
        """Return when the main phase is over. The controller then lifts the faults that are left."""

    async def run_final_reads(self) -> None:
        """Return when the final reads are over."""

    def describe(self, plan: Plan) -> Plan:
        """Return the plan with the faults and the operations that were made so far."""
