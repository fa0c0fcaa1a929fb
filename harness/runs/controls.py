"""`Controls`: the parts of a running test that drivers, monitors and probes work with."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from splitbrain.archive.store import Run
from splitbrain.formats.recorder import Recorder
from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.harness.runs.run_clients import RunClients
from splitbrain.harness.runs.server_watch import ServerWatch
from splitbrain.history.functions import Access
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan.script import FileOperation


@dataclass(kw_only=True)
class Controls:
    """A run whose cluster is ready and whose history has begun. Use it only on the run's event loop.

    Attributes:
        directory: Where the run writes its files.
        first_leader: The leader when the history began, if the faults have triggers.
        script: The planned faults.
        is_driven: Whether the user's code sends the operations. The system's own clients must not be used then.
        stop: Set when the main phase is to end early.
        stop_reason: Why a monitor has set it; "" if none has.
        listeners: Each is called with every event that is announced.
        probe_callbacks: How the user's code probes a node, if the run `is_driven`. Each returns an error, or "".
        file_operations: The servers' file system calls in the main phase, rarest first, if the plan traces files.
    """

    test: Test
    directory: Run
    cluster: Cluster
    clients: RunClients
    servers: ServerWatch
    leaders: Leaders
    first_leader: str | None
    script: FaultScript
    nemesis: FaultNemesis
    recorder: Recorder
    interpreter: Interpreter
    is_driven: bool
    stop: asyncio.Event
    stop_reason: str = ""
    listeners: list[Callable[[Op], None]] = field(default_factory=list)
    probe_callbacks: dict[Access, Callable[[str], str]] = field(default_factory=dict)
    file_operations: list[FileOperation] = field(default_factory=list)

    def now_s(self) -> float:
        """Return the time on the history's clock."""
        return self.recorder.elapsed_ns() / 1e9

    def announce(self, event: Op) -> None:
        """Pass an event to the generators and to other monitors, without recording it."""
        self.interpreter.announce(event)
        for listener in self.listeners:
            listener(event)

    def end_main_phase(self, reason: str) -> None:
        """End the main phase early because something failed. `reason` is a clause with a full stop."""
        if not self.stop.is_set():
            self.stop_reason = reason
            self.stop.set()
