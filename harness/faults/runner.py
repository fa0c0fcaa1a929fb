"""The frame of every fault: choose targets, inject, prove, lift, prove again.

A fault that could not be injected does not abort the run: it is recorded as unproven, and lifted all the same.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.faults.fault import (
    ChoosesTargets,
    Evidence,
    FaultContext,
    FaultKind,
    Nodes,
    NotNow,
    SparesNodes,
)
from splitbrain.harness.faults.targets import Scene, resolve
from splitbrain.harness.history.op import Op


class FaultRunner:
    """Injects and lifts one fault, and records the evidence.

    Attributes:
        name: Name of the fault in the history: "partition-3".
        kind: What the fault needs, and with which other faults it collides.
        context: The arguments from which the fault was created.
        fault: What it does.
        active: The fault in force, as recorded in the history; None if it is not in force.
    """

    def __init__(self, name: str, kind: FaultKind, context: FaultContext) -> None:
        self.name = name
        self.kind = kind
        self.fault = kind.make(context)
        self.active: dict[str, Any] | None = None
        self.context = context

    async def inject(self, op: Op, scene: Scene) -> Op:
        """Choose targets, inject, and prove it.

        Returns:
            An `ok` whose value has the evidence and says whether it is enough, or a `fail` if nothing was done.
        """
        try:
            nodes = self._choose_targets(scene)
            kind = self.context.kind
            self.active = {"fault": self.name, "kind": kind, "nodes": list(nodes), "detail": " ".join(nodes)}
            if program := self.context.program:
                self.active["program"] = program
            evidence = await self.fault.inject(nodes)
        except NotNow as reason:
            self.active = None
            return op.fail(f"no-target: {reason}")
        except InfrastructureError as error:
            evidence = Evidence(str(error), proven=False)
        assert self.active is not None
        if evidence.detail:
            self.active["detail"] = evidence.detail
        if self.context.program:
            self.active["detail"] = f"{self.context.program} on {self.active['detail']}"
        return _build_completion(op, self.active, evidence)

    async def lift(self, op: Op, scene: Scene) -> Op:
        """Undo the fault, and prove that it is gone. What could not be lifted stays in force."""
        fault = self.active
        if fault is None:
            return op.fail("nothing-to-lift")
        if isinstance(self.fault, ChoosesTargets):
            self.fault.scene = scene
        try:
            evidence = await self.fault.lift(fault["nodes"])
        except NotNow as reason:
            return op.fail(f"not-now: {reason}")
        except InfrastructureError as error:
            return op.info(f"not-lifted: {error}")
        self.active = None
        return _build_completion(op, fault, evidence)

    async def heal(self) -> None:
        """Lift what is in force, without evidence."""
        fault = self.active
        self.active = None
        if fault is not None:
            if isinstance(self.fault, ChoosesTargets):
                self.fault.scene = Scene()
            with contextlib.suppress(NotNow):
                await self.fault.lift(fault["nodes"])

    def _choose_targets(self, scene: Scene) -> Nodes:
        if isinstance(self.fault, ChoosesTargets):
            self.fault.scene = scene
            return self.fault.choose_targets()
        context = self.context
        targets = resolve(context.target, context.cluster.nodes, scene.leader, context.random, scene.roles)
        if not targets:
            raise NotNow(f"the cluster has no {context.target}")
        if isinstance(self.fault, SparesNodes):
            targets = tuple(node for node in targets if node in self.fault.may_hit)
            if not targets:
                raise NotNow(f"this fault may only hit {' '.join(sorted(self.fault.may_hit))}")
        taken = scene.taken | scene.struck if self.kind.needs_process else scene.taken
        free = tuple(node for node in targets if node not in taken)
        if not free:
            raise NotNow(f"another fault holds {' '.join(targets)}")
        return free


def _build_completion(op: Op, fault: Mapping[str, Any], evidence: Evidence) -> Op:
    text = f"{fault['program']}: {evidence.text}" if "program" in fault else evidence.text
    return op.ok(value={**fault, "proven": evidence.proven, "evidence": text, **evidence.figures})
