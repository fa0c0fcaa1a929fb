"""The base class of monitors."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import ClassVar

from splitbrain.harness.health.recorded_run import CoverageRequirement
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.probe_loop import Probe
from splitbrain.plan import Plan


class Monitor:
    """A feature that runs beside the workload. Each run creates its own instance. Every member has a default.

    Attributes:
        requirements: The coverage requirements of a run with this monitor, by their name in reports. They are checked
            after the run, also by `splitbrain check`, so they see only what was recorded.
        guarantee: The one guarantee for which it collects evidence; "" if it has other jobs. The trials of `shrink`
            omit the monitor, unless their finding violates that guarantee.
    """

    requirements: ClassVar[Mapping[str, CoverageRequirement]] = {}
    guarantee: ClassVar[str] = ""

    def __init__(self, run: Controls) -> None:
        self.run = run

    @staticmethod
    def applies_to(plan: Plan) -> bool:  # noqa: ARG004 - subclasses use it
        """Whether runs of this plan get the monitor."""
        return True

    def during_run(self) -> AbstractAsyncContextManager[object]:
        """Return a context that is entered before the first operation, and left after the last probe."""
        return nullcontext()

    def during_main(self) -> AbstractAsyncContextManager[object]:
        """Return a context that is entered before the first operation, and left before the last faults are healed."""
        return nullcontext()

    def list_probes(self) -> Sequence[Probe]:
        """Return further probes for the recovery."""
        return ()

    async def before_tear_down(self) -> None:
        """Use the cluster of a completed run. The history and the logs are stored, so no checker sees this."""
