"""Forks a run at promising moments, so that it continues in several ways (`splitbrain hunt --branch N`).

A moment is promising if a node logs something (an election, a truncated log) while the cluster is in an abstract state
that is new in this run. There the process is forked. Each child continues with other random numbers until its run ends,
judges it, sends the finding to its parent and exits. Its plan is that of the run with a turn in its world, so a branch
can be run, kept, replayed and shrunk like any other run.

    branches = Branches(2, encode)
    judged = run_judged(plan, on_cluster=branches.watch, branches=branches)
    branches.reports                                  # what `encode` made of each child's run

Limits: branches are not forked again. They share their beginnings, so they say nothing about how often runs fail.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.campaigns.explore.states import situation
from splitbrain.harness.environments.ledger import temporary_folder
from splitbrain.harness.environments.simulation.branching import CAN_BRANCH, BranchReport, Child, fork_each, leave
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.world import Turn, format_turns
from splitbrain.harness.interfaces.protocols import Cluster, ObservesNodes
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.controller import Controller
from splitbrain.harness.runs.cost import limit_s
from splitbrain.harness.runs.simulated import Judged

POINTS_MAX: Final = 3
"""The maximum number of moments at which a run is forked."""
PATIENCE: Final = 4
"""A branch's wall-clock limit, in multiples of its processor time limit: other processes share the machine."""


class Branches:
    """The branches of one run.

    Attributes:
        reports: What each child sent, in the order in which they were made.
    """

    def __init__(self, children: int, encode: Callable[[Judged], bytes]) -> None:
        if not CAN_BRANCH:
            raise PlanError("This platform cannot fork a process, so runs cannot be branched.")
        self.reports: list[BranchReport] = []
        self._children = children
        self._encode = encode
        self._seen: set[str] = set()
        self._points = 0
        self._controller: Controller | None = None
        self._child: Child | None = None
        self._parent_contexts = ExitStack()
        """In a child: contexts that only its parent may leave."""

    def watch(self, cluster: Cluster) -> None:
        """Look for promising moments from now on, if the cluster can be observed."""
        loop = asyncio.get_running_loop()
        if not isinstance(cluster, ObservesNodes) or not isinstance(loop, SimLoop):
            return
        observe, nodes = cluster.observe, cluster.nodes
        self._seen.add(situation({node: observe(node) for node in nodes}))

        def on_node_event(_node: str, event: str, _text: str) -> None:
            if event != "log" or self._points >= POINTS_MAX or self._child is not None:
                return
            state = situation({node: observe(node) for node in nodes})
            if state not in self._seen:
                self._seen.add(state)
                self._points += 1
                loop.at_turn(loop.virtual_ns, lambda: self._fork(loop))

        cluster.listen(on_node_event)

    @contextmanager
    def of(self, controller: Controller) -> Iterator[None]:
        """While inside, the run may be forked. A child exits here at the latest."""
        self._controller = controller
        try:
            yield
        finally:
            if self._child is not None:
                leave()

    def over(self, judged: Judged) -> None:
        """The run was judged. A child sends the finding, and exits."""
        if self._child is not None:
            self._child.send(self._encode(judged))

    def _fork(self, loop: SimLoop) -> None:
        controller = self._controller
        assert controller is not None
        if self._child is not None or controller.recorder is None or controller.exact is not None:
            return
        first = len(self.reports)
        salts = [f"b{first + number}" for number in range(self._children)]
        with ExitStack() as cleanup:
            # Each child writes to its own folder, since its parent still writes to the run's history.
            folder = cleanup.enter_context(temporary_folder())
            outcome = fork_each(loop, salts, PATIENCE * limit_s(controller.plan))
            if isinstance(outcome, Child):
                self._child, self._parent_contexts = outcome, cleanup.pop_all()
                self._set_up_child(controller, outcome, folder / outcome.turn.salt)
            else:
                self.reports += outcome

    def _set_up_child(self, controller: Controller, child: Child, folder: Path) -> None:
        """Give a child its own folder, plan and time limit."""
        assert controller.recorder is not None
        signal.setitimer(signal.ITIMER_PROF, limit_s(controller.plan))
        folder.mkdir()
        controller.run = Run(folder)
        controller.plan = turned(controller.plan, child.turn)
        controller.recorder.continue_in(controller.run.history_path, controller.workload.header(controller.plan))


def turned(plan: Plan, turn: Turn) -> Plan:
    """Return the plan that reproduces a branch: its random streams are reseeded at `turn`."""
    before = str(plan.world.get("turns", ""))
    turns = ",".join(part for part in (before, format_turns([turn])) if part)
    return msgspec.structs.replace(plan, world={**plan.world, "turns": turns})
