"""The steps that all faults share: choose targets, inject, verify, heal, and verify again.

A fault that could not be injected does not abort the run: it is recorded as unverified, and healed anyway.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Mapping
from typing import Any

from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import MANUAL, Change, UndoEntry
from splitbrain.harness.faults.disk import BrokenDisk
from splitbrain.harness.faults.fault import (
    ChecksNodes,
    ChoosesTargets,
    Evidence,
    FaultContext,
    FaultKind,
    FaultRefused,
    Nodes,
    NotNow,
    RestrictsTargets,
)
from splitbrain.harness.faults.phases import JOIN, NodePhases
from splitbrain.harness.faults.targets import ClusterView, describe_missing
from splitbrain.history.op import Op
from splitbrain.observations.faults import REFUSED
from splitbrain.plan.script import BRIEF_LAG_WRITES, CATCH_UP, START


class FaultRunner:
    """Injects and heals one fault, and records the evidence.

    Attributes:
        name: Name of the fault in the history: "partition-3".
        kind: What the fault needs, and with which other faults it collides.
        active: The active fault, as recorded in the history; None if it is not active.
        phases: Notified when the fault makes its nodes start, catch up, or do other work.
        outlasts_crashes: Whether a kill or a power loss may target the nodes that it holds.
        outlives_run: Whether the fault changes something that the run does not tear down.
        change: The undo log entry of such a fault, unless it records its own changes.
        has_failed_to_heal: Whether an attempt to heal such a fault has failed.
        needs_encounter: As in the `Evidence` of the injection.
    """

    def __init__(self, name: str, kind: FaultKind, context: FaultContext, phases: NodePhases | None = None) -> None:
        self.phases = phases or NodePhases()
        self.name = name
        self.kind = kind
        self.fault = kind.make(context)
        self.active: dict[str, Any] | None = None
        self.context = context
        self.outlasts_crashes = isinstance(self.fault, BrokenDisk) and self.fault.outlasts_crashes
        runs_on_host = kind.is_custom and context.plan.list_custom_faults()[context.kind].on == "host"
        self.outlives_run = runs_on_host or context.cluster.outlives_run
        self.change: Change | None = None
        self.has_failed_to_heal = False
        self.needs_encounter = False

    async def inject(self, op: Op, view: ClusterView) -> Op:
        """Choose targets, inject the fault, and verify it.

        Returns:
            An `ok` whose value has the evidence and says whether it is enough, or a `fail` if nothing was done.
        """
        try:
            nodes = self._choose_targets(view)
            self.active = {
                "fault": self.name,
                "kind": self.context.kind,
                "nodes": list(nodes),
                "detail": " ".join(nodes),
            }
            if self.context.program:
                self.active["program"] = self.context.program
            self._record_change(nodes)
            evidence = await self._inject_on(nodes)
        except NotNow as reason:
            self._deactivate(is_undone=True)
            code = REFUSED if isinstance(reason, FaultRefused) else "no-target"
            return op.fail(f"{code}: {reason}")
        except InfrastructureError as error:
            evidence = Evidence(str(error), proven=False)
        assert self.active is not None
        self.needs_encounter = evidence.needs_encounter
        if evidence.detail:
            self.active["detail"] = evidence.detail
        if self.context.program:
            self.active["detail"] = f"{self.context.program} on {self.active['detail']}"
        return _build_completion(op, self.active, evidence)

    async def heal(self, op: Op, view: ClusterView) -> Op:
        """Undo the fault, and verify that it is gone. A fault that could not be healed stays active."""
        record = self.active
        if record is None:
            return op.fail("nothing-to-heal")
        if self.outlasts_crashes and not view.held.isdisjoint(record["nodes"]):
            return op.fail("not-now: healing would start a server that another fault holds")
        if isinstance(self.fault, ChoosesTargets):
            self.fault.view = view
        try:
            evidence = await self._heal_on(record["nodes"])
        except NotNow as reason:
            return op.fail(f"not-now: {reason}")
        except InfrastructureError as error:
            self._note_failed_heal(str(error))
            return op.info(f"not-healed: {error}")
        self._deactivate(is_undone=evidence.proven)
        return _build_completion(op, record, evidence)

    async def heal_unverified(self) -> None:
        """Heal the fault if it is active, without evidence."""
        record = self.active
        if record is None:
            return
        if isinstance(self.fault, ChoosesTargets):
            self.fault.view = ClusterView()
        is_undone = False
        with contextlib.suppress(NotNow):
            is_undone = (await self.fault.heal(record["nodes"])).proven
        self._deactivate(is_undone=is_undone)

    def _record_change(self, nodes: Nodes) -> None:
        cluster = self.context.cluster
        if cluster.undo_log is not None and cluster.outlives_run and not self.kind.records_changes:
            name = f"the fault {self.context.kind} on {' '.join(nodes)} ({self.kind.summary})"
            self.change = cluster.undo_log.add(UndoEntry(MANUAL, name, "check these nodes, and repair them manually"))

    def _deactivate(self, *, is_undone: bool) -> None:
        self.active = None
        if self.change is not None and is_undone:
            self.change.mark_undone()
        elif self.change is not None:
            self._note_failed_heal("there is no evidence that it was healed")

    def _note_failed_heal(self, reason: str) -> None:
        if self.change is not None:
            self.change.mark_failed(reason)
        if self.outlives_run and not self.has_failed_to_heal:
            self.has_failed_to_heal = True
            logging.getLogger("faults").warning("%s could not be healed, so no more faults are injected.", self.name)

    async def _inject_on(self, nodes: Nodes) -> Evidence:
        if isinstance(self.fault, ChecksNodes):
            await self.fault.check_nodes(nodes)
        if self.kind.is_phase:
            return await self.phases.perform(nodes, self.context.kind, self.fault.inject)
        if self.kind.is_plain_crash:
            self.phases.crashed_in.update(self.phases.find(node) for node in nodes)
        if self.kind.effect == "restarts":
            await self.phases.enter(nodes, START)
            self.phases.note_rejoin(nodes)
        return await self.fault.inject(nodes)

    async def _heal_on(self, nodes: Nodes) -> Evidence:
        self.phases.leave(nodes, self.context.kind)
        if self.kind.changes_members:
            # A new member makes its files only once. They must not count as those of a node that serves or restarts.
            await self.phases.enter(nodes, JOIN)
        has_lagged = self.context.planned.writes > BRIEF_LAG_WRITES
        if has_lagged or self.kind.effect == "kills":
            # A node that crashed while it caught up has to continue catching up.
            behind = [node for node in nodes if has_lagged or self.phases.find(node) == CATCH_UP]
            await self.phases.enter(behind, CATCH_UP)
            await self.phases.enter([node for node in nodes if node not in behind], START)
        injections_before = len(self.phases.direct_injections)
        try:
            evidence = await self.fault.heal(nodes)
        finally:
            self.phases.note_rejoin(nodes)
        if self.kind.holds and not evidence.proven and len(self.phases.direct_injections) > injections_before:
            return Evidence(f"started, and ran into a crash point: {evidence.text}", proven=True)
        return evidence

    def _choose_targets(self, view: ClusterView) -> Nodes:
        if isinstance(self.fault, ChoosesTargets):
            self.fault.view = view
            return self.fault.choose_targets()
        context = self.context
        targets = context.choose_nodes(view)
        if not targets:
            raise NotNow(describe_missing(context.target, view))
        if isinstance(self.fault, RestrictsTargets):
            targets = tuple(node for node in targets if node in self.fault.eligible_nodes)
            if not targets:
                raise NotNow(f"this fault may only hit {' '.join(sorted(self.fault.eligible_nodes))}")
        unavailable = view.taken
        if self.kind.needs_process:
            unavailable |= view.held
        free = tuple(node for node in targets if node not in unavailable)
        if not free:
            raise NotNow(f"another fault holds {' '.join(targets)}")
        return free


def _build_completion(op: Op, record: Mapping[str, Any], evidence: Evidence) -> Op:
    text = evidence.text
    if "program" in record:
        text = f"{record['program']}: {text}"
    return op.ok(value={**record, "proven": evidence.proven, "evidence": text, **evidence.figures})
