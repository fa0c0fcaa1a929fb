"""The nemesis of a run: injects and lifts the faults of a list, and keeps them out of each other's way.

Each fault has a runner with a random stream of its own, so what one of them draws does not depend on the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.encounters import Encounters, with_evidence
from splitbrain.harness.faults.fault import FaultContext, FaultKind
from splitbrain.harness.faults.partition import Partition
from splitbrain.harness.faults.runner import FaultRunner
from splitbrain.harness.faults.targets import NO_ROLES, VOTER, Scene, needs_leader, resolve_cuts
from splitbrain.harness.history.circumstances import LEADER, LEASE_HOLDER, OLD_LEADER, Situation
from splitbrain.harness.history.fault_families import CLOCK, NETWORK
from splitbrain.harness.history.faults import NOTHING_TO_LIFT
from splitbrain.harness.history.holders import LOCK_HOLDER
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.interfaces.protocols import Cluster, RunsPrograms
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import THERE, PlannedFault, split_target
from splitbrain.harness.randomness.streams import Streams

Look = Callable[[], Awaitable[Situation]]
Holder = Callable[[], str | None]
"""Which node serves the client that holds a lock."""
HEAD_START_S: Final = 0.02
"""On real nodes, a fault of an episode waits this long, so that it strikes amid the clients' rush (`timing.py`)."""


class FaultNemesis:
    """Injects and lifts planned faults. An operation names one by its index in the list: `{"planned": 3}`.

    A start may also name the "node" that the target `THERE` means, or say which cue the fault has "missed".

    Args:
        situation: Asks the cluster who leads, and what it is doing.
        holder: Which node serves the client that holds a lock.
        head_start_s: How long each fault of an episode waits before it strikes.

    Attributes:
        turn: Held while a fault is injected or lifted. A rolling upgrade holds it while it replaces a node.
    """

    def __init__(
        self,
        plan: Plan,
        faults: Sequence[PlannedFault],
        cluster: Cluster,
        situation: Look,
        holder: Holder = lambda: None,
        head_start_s: float = 0.0,
    ) -> None:
        self.turn = asyncio.Lock()
        self._head_start_s = head_start_s
        self._plan = plan
        self._faults = faults
        self._cluster = cluster
        self._situation = situation
        self._holder = holder
        self._runners: dict[int, FaultRunner] = {}
        self._encounters: dict[FaultRunner, Encounters] = {}
        self._lifted_s: float | None = None
        self._probed: set[str] = set()
        self._turn = -1
        self._leaders: tuple[str | None, str | None] = (None, None)
        """The current and the previous leader, as far as they are known."""

    async def invoke(self, op: Op) -> Op:
        async with self.turn:
            return await self._start_or_stop(op)

    def find_occupied(self) -> frozenset[str]:
        """The nodes whose programs, disks or membership a fault controls now. Nobody else may restart them."""
        return _nodes_hit_by(runner for runner in self._runners.values() if runner.context.kind not in NETWORK | CLOCK)

    async def _start_or_stop(self, op: Op) -> Op:
        index = op.value["planned"]
        starts = op.f.startswith("start-")
        if "missed" in op.value:
            return op.fail(f"no-target: {op.value['missed']}")
        if starts:
            self._runners[index] = self._new_runner(index, op.value.get("node"))
        runner = self._runners.get(index)
        if runner is None:
            return op.fail(NOTHING_TO_LIFT)
        others = [other for other in self._runners.values() if other is not runner and other.active is not None]
        if frozen := _nodes_hit_by(other for other in others if other.context.kind == "freeze"):
            return op.fail(f"not-now: {' '.join(sorted(frozen))} stands still, so no fault can be changed")
        completion = await (self._inject if starts else self._lift)(runner, op, others)
        if completion.type != "ok":
            return completion
        value = {**completion.value, "planned": index}
        if episode := self._faults[index].episode:
            value["episode"] = episode
        return replace(completion, value=value)

    def overdue_ops(self, struck: Iterable[tuple[int, str]]) -> list[Op]:
        """Operations that record and prove faults which a trigger injected just before the main phase ended.

        Args:
            struck: Each fault's index in the list, and the node that it hit.
        """
        return [
            Op(process=NEMESIS, f=f"start-{self._faults[index].kind}", value={"planned": index, "node": node})
            for index, node in struck
            if index not in self._runners
        ]

    def lifting_ops(self) -> list[Op]:
        """Operations that lift all active faults, ordered so that each can be proven."""
        indexes = [index for index, runner in self._runners.items() if runner.active is not None]
        indexes.sort(key=lambda index: lifting_order(self._runners[index].kind))
        return [
            Op(process=NEMESIS, f=f"stop-{self._faults[index].kind}", value={"planned": index}) for index in indexes
        ]

    async def heal(self) -> None:
        """Lift everything, without evidence."""
        for runner in self._runners.values():
            await runner.heal()

    def _new_runner(self, index: int, node: str | None) -> FaultRunner:
        """Create the runner of a fault. `node` is where its trigger fired, if it has one."""
        fault = self._faults[index]
        kind = find_fault(fault.kind)
        target, program = split_target(kind.target or fault.target)
        if target == THERE:
            target = node or (LEADER if fault.episode else "none")  # the fault before it may have been deleted
        if not kind.hits_programs or not isinstance(self._cluster.processes, RunsPrograms):
            program = ""
        random = Streams(fault.draw).stream(f"faults/{fault.kind}")
        context = FaultContext(fault.kind, fault, target, self._plan, self._cluster, random, program, self._probed)
        return FaultRunner(f"{fault.kind}-{index + 1}", kind, context)

    async def _inject(self, runner: FaultRunner, op: Op, others: Sequence[FaultRunner]) -> Op:
        """Inject the fault, and record which roles the nodes had, and in which phase the cluster was."""
        slot = runner.kind.slot
        rivals = [other for other in others if slot and other.kind.slot == slot]
        has_exact_cuts = isinstance(runner.fault, Partition) and runner.fault.exact_cuts is not None
        if rivals and runner.kind.sets_links and not has_exact_cuts:
            return op.fail(f"in-force: {rivals[0].name} is not lifted yet")
        if self._head_start_s and runner.context.planned.episode:
            await asyncio.sleep(self._head_start_s)
        situation = await self._look(runner.context.planned)
        now_s = asyncio.get_running_loop().time()
        lifted_ago_s = None if self._lifted_s is None else now_s - self._lifted_s
        leader = situation.leader
        aim = replace(runner.context.planned, target=runner.context.target, after=None)
        if not situation.is_known and needs_leader(aim):
            leader = self._take_turn(runner, others)
        roles = self._update_roles(leader, situation.lease_holder, others)
        scene = _build_scene(self._cluster, others, leader, roles, _nodes_hit_by(rivals))
        if has_exact_cuts and (rival := _find_rival(runner, rivals, scene)) is not None:
            return op.fail(f"in-force: {rival.name} is not lifted yet")
        encounters = Encounters(self._cluster, runner.kind.needs)
        injected = await runner.inject(op, scene)
        if runner.active is None:
            return injected
        injected = _with_crash_point(injected, runner, op.value.get("node"))
        self._encounters[runner] = encounters
        if isinstance(runner.fault, Partition) and runner.fault.probing is not None:
            runner.fault.after_probes = partial(encounters.injected, runner.active["nodes"])
        else:
            await encounters.injected(runner.active["nodes"])
        if not situation.is_known:
            return injected
        hit = [situation.role(node, roles.get(OLD_LEADER)) for node in injected.value["nodes"]]
        return replace(injected, value={**injected.value, "roles": hit, "phase": situation.phase(lifted_ago_s)})

    async def _look(self, fault: PlannedFault) -> Situation:
        """Ask just before a fault is aimed, so that the leader still leads. A crash point cannot wait for that."""
        is_held = self._cluster.files is not None and fault.after is not None and fault.after.is_file_call
        if is_held and split_target(fault.target)[0] in (THERE, "all"):
            return Situation(leader=None, is_known=False)
        return await self._situation()

    async def _lift(self, runner: FaultRunner, op: Op, others: Sequence[FaultRunner]) -> Op:
        """Lift the fault, and record whether the servers ran into it, if that can be counted."""
        encounters = self._encounters.get(runner)
        reached = None
        if encounters is not None and runner.active is not None:
            reached = await encounters.until_now(runner.active["nodes"])
        lifted = await runner.lift(op, _build_scene(self._cluster, others))
        if lifted.type != "ok":
            return lifted
        self._lifted_s = asyncio.get_running_loop().time()
        return lifted if reached is None else replace(lifted, value=with_evidence(lifted.value, reached))

    def _take_turn(self, runner: FaultRunner, others: Sequence[FaultRunner]) -> str:
        """The node that stands in for a leader that nobody can see. Each fault that aims at it takes the next one."""
        if runner.context.target == LEADER or not others:
            self._turn += 1
        return self._cluster.nodes[self._turn % len(self._cluster.nodes)]

    def _update_roles(
        self, leader: str | None, lease_holder: str | None, others: Sequence[FaultRunner]
    ) -> Mapping[str, str]:
        """Note who leads now. Returns the nodes with other roles."""
        now, before = self._leaders
        if leader not in (None, now):
            self._leaders = now, before = leader, now
        hit = _nodes_hit_by(others)
        voter = next((node for node in self._cluster.nodes if node != leader and node not in hit), None)
        roles = {OLD_LEADER: before, VOTER: voter, LOCK_HOLDER: self._holder(), LEASE_HOLDER: lease_holder}
        return {role: node for role, node in roles.items() if node is not None}


def _with_crash_point(injected: Op, runner: FaultRunner, node: str | None) -> Op:
    """If the fault has waited for a file call of this node, say so in the record of its injection and its lifting."""
    trigger = runner.context.planned.after
    if trigger is None or not trigger.is_file_call:
        return injected
    assert runner.active is not None
    where = "" if runner.active["nodes"] == [node] else f" on {node}"
    words = {"crash_point": trigger.describe(), "detail": f"{runner.active['detail']}, {trigger.describe()}{where}"}
    runner.active |= words
    return replace(injected, value={**injected.value, **words})


def _nodes_hit_by(runners: Iterable[FaultRunner]) -> frozenset[str]:
    """The nodes that these faults hit."""
    return frozenset(node for runner in runners if runner.active is not None for node in runner.active["nodes"])


def _build_scene(
    cluster: Cluster,
    others: Sequence[FaultRunner],
    leader: str | None = None,
    roles: Mapping[str, str] = NO_ROLES,
    taken: frozenset[str] = frozenset(),
) -> Scene:
    """What a fault has to know about the cluster and the other faults in force."""
    held = _nodes_hit_by(other for other in others if other.kind.holds)
    offline = _nodes_hit_by(other for other in others if other.context.kind == "power")
    if held:
        offline |= cluster.offline
    return Scene(leader, held, offline, roles, taken)


def _find_rival(runner: FaultRunner, rivals: Sequence[FaultRunner], scene: Scene) -> FaultRunner | None:
    """A fault in force on one of the links that this one is to cut; a fault whose links are not known counts, too."""
    assert isinstance(runner.fault, Partition) and runner.fault.exact_cuts is not None
    wanted = resolve_cuts(runner.fault.exact_cuts, runner.fault.nodes, scene)
    if isinstance(wanted, str):  # no node has this role: the fault itself will refuse
        return None
    links = {frozenset(cut) for cut in wanted}
    for rival in rivals:
        cuts = rival.fault.cuts if isinstance(rival.fault, Partition) else ()
        if not cuts or links & {frozenset(cut) for cut in cuts}:
            return rival
    return None


def lifting_order(kind: FaultKind) -> tuple[bool, bool, bool, bool]:
    """Sort key that puts a fault before those whose evidence it would hide.

    Nothing can be changed on a frozen node, and no probe passes a node without power or a cut link. Members come last,
    because they need a leader.
    """
    return "freezes" not in kind.needs, not kind.holds, kind.slot != "cut", kind.slot == "members"
