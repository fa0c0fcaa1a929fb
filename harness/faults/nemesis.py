"""The nemesis of a run: injects and heals the faults of a list, and prevents conflicts between them.

Each fault has a runner with its own random stream, so what one of them samples does not depend on the others.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from splitbrain.base.errors import InfrastructureError, UndoError
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.encounters import EncounterResult, Encounters, build_encounters, with_evidence
from splitbrain.harness.faults.fault import FaultContext, FaultKind
from splitbrain.harness.faults.leaders import FindClusterStatus
from splitbrain.harness.faults.partition import Partition
from splitbrain.harness.faults.phases import NodePhases
from splitbrain.harness.faults.runner import FaultRunner
from splitbrain.harness.faults.targets import NO_ROLES, SPARED, VOTER, ClusterView, needs_leader, resolve_links
from splitbrain.history.op import Op, build_fault_op
from splitbrain.interfaces.protocols import Cluster, Link, RunsPrograms, TearsWrites
from splitbrain.observations.circumstances import LEADER, LEASE_HOLDER, OLD_LEADER, ClusterStatus, Shard
from splitbrain.observations.faults import NOTHING_TO_HEAL
from splitbrain.observations.holders import LOCK_HOLDER
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, split_target
from splitbrain.randomness.streams import Streams

FindLockHolder = Callable[[], str | None]
"""Returns the node that serves the client that holds a lock."""
HEAD_START_S: Final = 0.02
"""On real nodes, a fault of a scenario waits this long, so that it starts during the clients' burst (`timing.py`)."""


class FaultNemesis:
    """Injects and heals planned faults. An operation names one by its index in the list: `{"planned": 3}`.

    The value of a start may have two more fields. "node" is the node that the target `SAME_NODE` stands for. "missed"
    says which awaited event never occurred; such a fault is not injected.

    Args:
        head_start_s: How long each fault of a scenario waits before it is injected.
        query_status: As in `FaultContext`; by default `find_cluster_status`.

    Attributes:
        lock: Held while a fault is injected or healed. A rolling upgrade holds it while it replaces a node.
        phases: The phase that the faults have put each node in.
    """

    def __init__(
        self,
        plan: Plan,
        faults: Sequence[PlannedFault],
        cluster: Cluster,
        find_cluster_status: FindClusterStatus,
        find_lock_holder: FindLockHolder = lambda: None,
        head_start_s: float = 0.0,
        query_status: FindClusterStatus | None = None,
    ) -> None:
        self.lock = asyncio.Lock()
        self.phases = NodePhases(faults)
        self._plan = plan
        self._faults = list(faults)
        self._cluster = cluster
        self._targetable_nodes = plan.fault_targets() if plan.services else cluster.nodes
        self._find_cluster_status = find_cluster_status
        self._query_status = query_status or find_cluster_status
        self._find_lock_holder = find_lock_holder
        self._head_start_s = head_start_s

        self._runners: dict[int, FaultRunner] = {}  # by index in `faults`
        self._encounters: dict[FaultRunner, Encounters] = {}
        self._probed: set[str] = set()  # see `FaultContext.probed`
        self._blocked: dict[str, dict[object, tuple[Link, ...]]] = {}  # by type; see `FaultContext.blocked`
        self._last_healed_s: float | None = None
        self._leader: str | None = None
        self._old_leader: str | None = None
        self._stand_in_index = -1
        self._shard_of_scenario: dict[str, int] = {}
        self._scenario = ""  # the latest one that has injected a fault
        self._first_targets: Sequence[str] = ()  # of that scenario
        self._times_targeted: Counter[int] = Counter()  # by shard
        kinds = [fault.kind for fault in faults] or plan.nemesis  # without a list, `add` brings the faults
        if isinstance(cluster.disks, TearsWrites) and any(find_fault(kind).loses_unsynced for kind in kinds):
            cluster.disks.watch_names()  # only now: the set-up stands for an installation that was made long ago

    def add(self, fault: PlannedFault) -> int:
        """Append a fault without a trigger to the list, and return its index."""
        self._faults.append(fault)
        return len(self._faults) - 1

    async def invoke(self, op: Op) -> Op:
        async with self.lock:
            return await self._start_or_stop(op)

    def find_occupied(self) -> frozenset[str]:
        """Return the nodes whose programs, disks or membership a fault controls now. Nothing else may restart them."""
        runners = self._runners.values()
        return _nodes_targeted_by(runner for runner in runners if _occupies_nodes(runner.kind))

    def overdue_ops(self) -> list[Op]:
        """Return operations that record and verify the faults which a trigger injected as the main phase ended."""
        ops = []
        for index, node in self.phases.direct_injections.items():
            if index not in self._runners:
                kind = self._faults[index].kind
                ops.append(build_fault_op("start", kind, {"planned": index, "node": node}))
        return ops

    def healing_ops(self) -> list[Op]:
        """Return operations that heal all active faults, ordered so that each can be verified."""
        indexes = [index for index, runner in self._runners.items() if runner.active is not None]
        indexes.sort(key=lambda index: self._runners[index].outlasts_crashes)  # these wait for the crashes
        indexes.sort(key=lambda index: healing_order(self._runners[index].kind))
        ops = []
        for index in indexes:
            kind = self._faults[index].kind
            ops.append(build_fault_op("stop", kind, {"planned": index}))
        return ops

    async def heal(self) -> None:
        """Heal everything, without evidence."""
        for runner in self._runners.values():
            await runner.heal_unverified()

    async def undo(self) -> None:
        """After an interrupted run, heal the faults that would outlive it. The undo log reports what fails."""
        runners = [runner for runner in self._runners.values() if runner.active is not None and runner.outlives_run]
        if runners:
            with suppress(InfrastructureError):
                await self._cluster.undo_faults()
        for runner in runners:
            if (runner.kind.is_custom or runner.change is not None) and not runner.has_failed_to_heal:
                with suppress(InfrastructureError):
                    await runner.heal_unverified()

    def require_healed(self) -> None:
        """Raise `UndoError` if a failure to heal has ended the injection of faults, even if a retry succeeded."""
        for runner in self._runners.values():
            if runner.has_failed_to_heal:
                raise UndoError(f"{runner.name} was not healed at the first attempt, so no more faults were injected.")

    async def _start_or_stop(self, op: Op) -> Op:
        index = op.value["planned"]
        is_start = bool(op.starts)
        if "missed" in op.value:
            return op.fail(f"no-target: {op.value['missed']}")
        if is_start:
            for other in self._runners.values():
                if other.has_failed_to_heal:
                    return op.fail(f"in-force: {other.name} could not be healed, so no more faults are injected")
            self._runners[index] = self._create_runner(index, op.value.get("node"))
        runner = self._runners.get(index)
        if runner is None:
            return op.fail(NOTHING_TO_HEAL)

        others = [other for other in self._runners.values() if other is not runner and other.active is not None]
        frozen_nodes = _nodes_targeted_by(other for other in others if "freezes" in other.kind.needs)
        # If a trigger has already injected the fault, it must be recorded, so that it gets healed.
        has_happened = is_start and index in self.phases.direct_injections
        if frozen_nodes and not has_happened:
            return op.fail(f"not-now: {' '.join(sorted(frozen_nodes))} is frozen, so no fault can be changed")

        if is_start:
            completion = await self._inject(runner, op, others)
        else:
            completion = await self._heal(runner, op, others)
        if completion.type != "ok":
            return completion
        value = {**completion.value, "planned": index}
        scenario = self._faults[index].scenario
        if scenario:
            value["scenario"] = scenario
        return replace(completion, value=value)

    def _create_runner(self, index: int, trigger_node: str | None) -> FaultRunner:
        """Create the runner of a fault. `trigger_node` is the node that the target `SAME_NODE` stands for, if any."""
        fault = self._faults[index]
        kind = find_fault(fault.kind)
        target, program = split_target(kind.target or fault.target)
        if target == SAME_NODE:
            # In a scenario, SAME_NODE is where the previous fault affected. That fault may have been deleted from the
            # list.
            fallback = LEADER if fault.scenario else "none"
            target = trigger_node or fallback
        if not kind.targets_programs or not isinstance(self._cluster.processes, RunsPrograms):
            program = ""
        context = FaultContext(
            kind=fault.kind,
            planned=fault,
            target=target,
            plan=self._plan,
            cluster=self._cluster,
            random=Streams(fault.draw).stream(f"faults/{fault.kind}"),
            program=program,
            probed=self._probed,
            blocked=self._blocked.setdefault(fault.kind, {}),
            query_status=self._query_status,
        )
        return FaultRunner(f"{fault.kind}-{index + 1}", kind, context, self.phases)

    async def _inject(self, runner: FaultRunner, op: Op, others: Sequence[FaultRunner]) -> Op:
        """Inject the fault. Record which roles its nodes had, and in which phase the cluster was."""
        planned = runner.context.planned
        if planned.after is not None:
            # The fault that causes its phase does not protect the node, as a stop otherwise would.
            others = [other for other in others if other.context.kind != planned.after.phase]
        if runner.kind.is_plain_crash:
            others = [other for other in others if not other.outlasts_crashes]

        # Faults conflict if they change the same setting. Two of them may share the network only if their links are
        # known to differ.
        slot = runner.kind.slot
        conflicting = [other for other in others if slot and other.kind.slot == slot and not _takes_over(runner, other)]
        has_exact_links = isinstance(runner.fault, Partition) and runner.fault.exact_links is not None
        if conflicting and runner.kind.sets_links and not has_exact_links:
            return op.fail(f"in-force: {conflicting[0].name} is not healed yet")
        if self._head_start_s and planned.scenario:
            await asyncio.sleep(self._head_start_s)

        # Choose the targets.
        cluster_status = await self._find_cluster_status_before(planned)
        healed_ago_s = None
        if self._last_healed_s is not None:
            healed_ago_s = asyncio.get_running_loop().time() - self._last_healed_s
        if cluster_status.shards:
            shard = self._choose_shard(planned, cluster_status.shards)
            cluster_status = dataclasses.replace(cluster_status, leader=shard.leader)
            leader = shard.leader
            self._old_leader = shard.old_leader
            roles = self._find_roles_in_shard(shard, cluster_status, others)
        else:
            leader = self._choose_leader(runner, cluster_status, others)
            self._note_leader(leader)
            roles = self._find_roles(self._list_others(leader), cluster_status.lease_holder, others)
        view = _build_view(self._cluster, others, leader=leader, roles=roles, taken=_nodes_targeted_by(conflicting))
        view = dataclasses.replace(view, healed_ago_s=healed_ago_s)
        if has_exact_links:
            conflict = _find_conflicting_fault(runner, conflicting, view)
            if conflict is not None:
                return op.fail(f"in-force: {conflict.name} is not healed yet")

        # Inject, and begin to count how often the servers run into the fault.
        encounters = build_encounters(self._cluster, runner.kind.needs, self._find_bystanders(runner))
        completion = await runner.inject(op, view)
        if runner.active is None:
            return completion
        completion = _with_crash_point(completion, runner, op.value.get("node"))
        self._encounters[runner] = encounters
        if planned.scenario not in ("", self._scenario):
            self._scenario = planned.scenario
            self._first_targets = runner.active["nodes"]
        if isinstance(runner.fault, Partition) and runner.fault.probing is not None:
            # Our own probes are still running, and must not count as the servers' traffic.
            runner.fault.after_probes = partial(encounters.start_counting, runner.active["nodes"])
        else:
            await encounters.start_counting(runner.active["nodes"])

        if not cluster_status.is_known:
            return completion
        self._times_targeted.update(
            shard.number for shard in cluster_status.shards if shard.leader in completion.value["nodes"]
        )
        groups = self._plan.find_node_groups()
        target_roles = [
            groups[node].role if node in groups else cluster_status.role(node, roles.get(OLD_LEADER))
            for node in completion.value["nodes"]
        ]
        value = {**completion.value, "roles": target_roles, "phase": cluster_status.phase(healed_ago_s)}
        return replace(completion, value=value)

    def _find_bystanders(self, runner: FaultRunner) -> set[str]:
        """Return the services that clients do not call, and that neither the plan nor this fault targets."""
        planned = runner.context.planned
        named = {*runner.context.target.split(","), *(end for link in planned.links or () for end in link)}
        services = self._plan.find_services() if self._plan.is_application else {}
        return {node for node, service in services.items() if not service.is_called and not service.is_hit} - named

    async def _heal(self, runner: FaultRunner, op: Op, others: Sequence[FaultRunner]) -> Op:
        """Heal the fault, and record whether the servers ran into it, if that can be counted."""
        encounters = self._encounters.get(runner)
        encountered = None
        if encounters is not None and runner.active is not None:
            encountered = await encounters.find_result(runner.active["nodes"])
        completion = await runner.heal(op, _build_view(self._cluster, others))
        if completion.type != "ok":
            return completion
        self._last_healed_s = asyncio.get_running_loop().time()
        if encountered is None and runner.needs_encounter:
            encountered = EncounterResult(reached=None, evidence="the affected packets could not be counted")
        if encountered is None:
            return completion
        return replace(completion, value=with_evidence(completion.value, encountered))

    async def _find_cluster_status_before(self, fault: PlannedFault) -> ClusterStatus:
        """Query the cluster just before choosing targets, so that the status is still current at the injection.

        At a crash point, a server is held in a file system call and cannot wait. So skip the query if the target allows
        it.
        """
        is_crash_point = self._cluster.files is not None and fault.after is not None and fault.after.is_file_syscall
        target, _ = split_target(fault.target)
        if is_crash_point and target in (SAME_NODE, "all"):
            return ClusterStatus(leader=None, is_known=False)
        return await self._find_cluster_status()

    def _choose_leader(
        self, runner: FaultRunner, cluster_status: ClusterStatus, others: Sequence[FaultRunner]
    ) -> str | None:
        """Return the leader. If the fault needs one and it cannot be known, the nodes take turns standing in for it."""
        scenario = runner.context.planned.scenario
        related = [other for other in others if scenario and other.context.planned.scenario == scenario]
        partitioned = _nodes_targeted_by(other for other in related if other.kind.effect == "partitions")
        if cluster_status.is_known and runner.kind.effect == "shifts clocks" and self._leader in partitioned:
            return self._leader  # the skew belongs to this failover, even if its leader has already been replaced
        targeted_fault = replace(runner.context.planned, target=runner.context.target, after=None)
        if cluster_status.is_known or not needs_leader(targeted_fault):
            return cluster_status.leader
        # The faults of a scenario share their stand-in, unless two of them are meant to replace a leader.
        is_shared = bool(related) and not (_replaces_leader(runner) and any(map(_replaces_leader, related)))
        if not others or (runner.context.target == LEADER and not is_shared):
            self._stand_in_index += 1
        # An application has no leader, so the services behind it stand in.
        behind = self._cluster.backend_nodes - self._cluster.unlinked
        nodes = [node for node in self._targetable_nodes if node in behind] or self._targetable_nodes
        return nodes[self._stand_in_index % len(nodes)]

    def _choose_shard(self, fault: PlannedFault, shards: Sequence[Shard]) -> Shard:
        """Choose the shard whose leader was targeted least often. All faults of a scenario target the same one."""
        for shard in shards:
            if shard.number == self._shard_of_scenario.get(fault.scenario):
                return shard
        # Short runs would all begin with the same shard, if the fault's seed did not decide among equals.
        shuffled = sorted(shards, key=lambda shard: shard.number)
        Streams(fault.draw).stream("shards").shuffle(shuffled)
        chosen = min(shuffled, key=lambda shard: (shard.leader is None, self._times_targeted[shard.number]))
        if fault.scenario:
            self._shard_of_scenario[fault.scenario] = chosen.number
        return chosen

    def _find_roles_in_shard(
        self, shard: Shard, cluster_status: ClusterStatus, others: Sequence[FaultRunner]
    ) -> Mapping[str, str]:
        """Like `_find_roles`. The followers are the nodes that lead no shard, those of this shard first."""
        followers = [node for node in self._targetable_nodes if cluster_status.role(node) != LEADER]
        followers.sort(key=lambda node: node not in shard.members)
        numbered = {f"follower-{number}": node for number, node in enumerate(followers, 1)}
        return {**self._find_roles(followers, cluster_status.lease_holder, others), **numbered}

    def _list_others(self, leader: str | None) -> list[str]:
        return [node for node in self._targetable_nodes if node != leader]

    def _note_leader(self, leader: str | None) -> None:
        if leader is not None and leader != self._leader:
            self._old_leader = self._leader
            self._leader = leader

    def _find_roles(
        self, followers: Sequence[str], lease_holder: str | None, others: Sequence[FaultRunner]
    ) -> Mapping[str, str]:
        """Return the node of each role other than leader. A role that no node has is omitted."""
        # A node with slow links, slow syncs or a wrong clock still votes.
        affected_nodes = _nodes_targeted_by(
            other
            for other in others
            if (other.kind.holds and not other.outlasts_crashes) or not other.kind.is_condition
        )
        healthy_followers = [node for node in followers if node not in affected_nodes]
        roles = {
            OLD_LEADER: self._old_leader,
            VOTER: healthy_followers[0] if healthy_followers else None,
            SPARED: min(healthy_followers, key=lambda node: node in self._first_targets, default=None),
            LOCK_HOLDER: self._find_lock_holder(),
            LEASE_HOLDER: lease_holder,
        }
        return {role: node for role, node in roles.items() if node is not None}


def _with_crash_point(completion: Op, runner: FaultRunner, trigger_node: str | None) -> Op:
    """Record the fault's crash point, if any, in its completion, and in `runner.active` for when it is healed."""
    trigger = runner.context.planned.after
    if trigger is None or not trigger.is_file_syscall:
        return completion
    assert runner.active is not None
    crash_point = trigger.describe()
    if runner.active["nodes"] != [trigger_node]:
        crash_point += f" on {trigger_node}"
    detail = f"{runner.active['detail']}, {crash_point}"
    fields = {"crash_point": crash_point, "detail": detail}
    runner.active |= fields
    return replace(completion, value={**completion.value, **fields})


def _takes_over(runner: FaultRunner, other: FaultRunner) -> bool:
    """Whether a partition takes over from an earlier one without a gap, in which a lagging node would catch up."""
    new = runner.context.planned
    old = other.context.planned
    are_partitions = isinstance(runner.fault, Partition) and old.kind == new.kind
    return are_partitions and old.scenario == new.scenario and old.until == "last"


def _replaces_leader(runner: FaultRunner) -> bool:
    return runner.context.target == LEADER and runner.kind.effect != "shifts clocks"


def _occupies_nodes(kind: FaultKind) -> bool:
    return not kind.facts.hits_network and kind.effect not in ("shifts clocks", "disturbs clients")


def _nodes_targeted_by(runners: Iterable[FaultRunner]) -> frozenset[str]:
    nodes: set[str] = set()
    for runner in runners:
        if runner.active is not None:
            nodes.update(runner.active["nodes"])
    return frozenset(nodes)


def _build_view(
    cluster: Cluster,
    others: Sequence[FaultRunner],
    *,
    leader: str | None = None,
    roles: Mapping[str, str] = NO_ROLES,
    taken: frozenset[str] = frozenset(),
) -> ClusterView:
    """Collect what a fault has to know about the cluster and the other active faults."""
    held = _nodes_targeted_by(other for other in others if other.kind.holds)
    offline = _nodes_targeted_by(other for other in others if other.kind.loses_unsynced)
    if held:
        offline |= cluster.offline
    offline |= cluster.unlinked
    disturbed: frozenset[str] = frozenset()
    for other in others:
        if other.kind.effect not in ("shifts clocks", "disturbs clients"):
            disturbed |= _nodes_targeted_by([other]) or frozenset(cluster.nodes)  # a command may name no node
    return ClusterView(leader=leader, held=held, offline=offline, roles=roles, taken=taken, disturbed=disturbed)


def _find_conflicting_fault(
    runner: FaultRunner, conflicting: Sequence[FaultRunner], view: ClusterView
) -> FaultRunner | None:
    """Return an active fault on a link that this partition will block. A fault with unknown links counts too."""
    assert isinstance(runner.fault, Partition) and runner.fault.exact_links is not None
    links = resolve_links(runner.fault.exact_links, runner.fault.nodes, view)
    if isinstance(links, str):  # no node has this role: the fault itself will raise `NotNow`
        return None
    pairs = {frozenset(link) for link in links}  # without direction
    for conflict in conflicting:
        if not isinstance(conflict.fault, Partition) or not conflict.fault.links:
            return conflict
        if any(frozenset(link) in pairs for link in conflict.fault.links):
            return conflict
    return None


def healing_order(kind: FaultKind) -> tuple[bool, bool, bool, bool]:
    """Return a sort key that puts a fault before those whose evidence it would hide. False sorts first."""
    return (
        "freezes" not in kind.needs,  # first freezes: nothing can be changed on a frozen node
        not kind.holds,  # then process faults: no probe reaches a node without power
        kind.slot != "cut",  # then partitions: no probe passes a blocked link
        kind.slot == "members",  # membership changes come last: they need a leader
    )
