"""The fault interface: a fault changes nodes, and verifies that the change took effect.

    class Louder:
        async def inject(self, nodes):
            ...
            return Evidence("n1 at volume 11", proven=True)

        async def heal(self, nodes):
            ...
            return Evidence("n1 at volume 5", proven=True)

    LOUDER = FaultKind("nodes are louder", needs={"processes"}, make=lambda context: Louder())

`runner.py` chooses the nodes, and records the evidence.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Any, Final, Protocol, TypeVar, runtime_checkable

import msgspec

from splitbrain.base.errors import PlanError
from splitbrain.harness.faults.targets import GROUP_TARGETS, ClusterView, resolve
from splitbrain.interfaces.protocols import POWER_OFF, Cluster, Link, RunsPrograms
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.fault_facts import Damage, Effect, Family, FaultFacts, Verbs

ActionResult = TypeVar("ActionResult")
Interface = TypeVar("Interface")
Nodes = Sequence[str]
INTERFACES: Final = ("net", "processes", "disks", "clocks")
SYSTEM_NEEDS: Final = frozenset({"membership", "switchover"})
"""The needs that a system's API satisfies, or the plan's table of the same name."""
REPEATING_TASK_NAME: Final = "repeated fault"
"""The name of the background tasks of repeating faults, such as a crash loop."""


@dataclass(frozen=True)
class Evidence:
    """The measurements taken after a fault was injected or healed.

    Attributes:
        proven: Whether it shows that the fault took effect, or that it is gone.
        detail: What exactly was done, if that was chosen at random.
        figures: More fields for the completion, which programs read. For example, `clocks_ms` has each node's first and
            last clock offset.
        needs_encounter: Whether nothing was measured, so that the fault counts only if a server is seen to run into it.
    """

    text: str
    proven: bool
    detail: str = ""
    figures: Mapping[str, Any] = field(default_factory=dict)
    needs_encounter: bool = False


class NotNow(Exception):  # noqa: N818 (it is a result, not an error)
    """The fault cannot be injected or healed at the moment, for example because another fault hides the evidence."""


class FaultRefused(NotNow):
    """The system refused a fault that it performs itself, such as a switchover, or the check before it failed."""


class Fault(Protocol):
    """One injection of a fault type. `FaultKind.make` creates a new instance for each."""

    async def inject(self, nodes: Nodes) -> Evidence:
        """Inject the fault into these nodes, and measure whether it took effect.

        Raises:
            NotNow: It cannot be injected now. Raise this only before anything was changed.
        """

    async def heal(self, nodes: Nodes) -> Evidence:
        """Undo whatever part of the fault is active, and measure whether it is gone.

        Raises:
            NotNow: It cannot be healed now. `heal` is called again later.
        """


@runtime_checkable
class ChoosesTargets(Protocol):
    """A fault that chooses its targets itself: a partition, for example, targets links and not nodes.

    Attributes:
        view: The leader and the other active faults. The runner sets it before `inject` and `heal`.
    """

    view: ClusterView

    def choose_targets(self) -> Nodes:
        """Return the nodes that the fault targets now. Raises `NotNow` if there are none."""


@runtime_checkable
class ChecksNodes(Protocol):
    """A fault that has to query its nodes first, before they enter its phase."""

    async def check_nodes(self, nodes: Nodes) -> None:
        """Raise `NotNow` if it cannot be injected on them."""


@runtime_checkable
class RestrictsTargets(Protocol):
    """A fault that may only target some nodes, whatever its target is."""

    eligible_nodes: frozenset[str]


async def _report_unknown_status() -> ClusterStatus:
    return ClusterStatus(None, is_known=False)


@dataclass(frozen=True)
class FaultContext:
    """The arguments from which `FaultKind.make` creates a fault.

    Attributes:
        kind: The name under which the type is registered.
        planned: The fault as listed in the plan, with exact links or offsets.
        target: The target nodes, in the terms of `targets.resolve`.
        random: A seeded stream. Use it for every random choice, so that the run is reproducible.
        program: The only program of these nodes to target; "" for all.
        probed: The types of partitions that have been verified with real traffic in this run. All faults of a run share
            the set.
        blocked: The links of each active partition of this type. Two overlap while one replaces the other.
        query_status: Asks the system for its leader now. The response is never cached or inferred.
    """

    kind: str
    planned: PlannedFault
    target: str
    plan: Plan
    cluster: Cluster
    random: Random
    program: str = ""
    probed: set[str] = field(default_factory=set)
    blocked: dict[object, tuple[Link, ...]] = field(default_factory=dict)
    query_status: Callable[[], Awaitable[ClusterStatus]] = _report_unknown_status

    @property
    def all_nodes(self) -> tuple[str, ...]:
        """The nodes of the cluster, including those of the plan's groups."""
        return (*self.cluster.nodes, *self.plan.find_node_groups())

    def choose_nodes(self, view: ClusterView) -> tuple[str, ...]:
        """Return the nodes that the target stands for now. A group or a role covers only eligible nodes."""
        if self.target in GROUP_TARGETS:
            target, role = GROUP_TARGETS[self.target]
            eligible = self.plan.fault_targets(role)
            return resolve(target, eligible, None, self.random) if eligible else ()
        nodes = self.all_nodes
        if self.plan.services and not set(self.target.split(",")).intersection(nodes):
            nodes = self.plan.fault_targets()
        return resolve(self.target, nodes, view.leader, self.random, view.roles)

    def interface(self, protocol: type[Interface]) -> Interface:
        """Return the fault interface of the cluster that implements a protocol, such as `Net` or `ShapesLinks`.

        There is always one, because `prepare_test` has rejected plans whose environment lacks it.
        """
        cluster = self.cluster
        processes = cluster.processes
        if self.program:
            assert isinstance(processes, RunsPrograms)
            processes = processes.only(self.program)
        interfaces = (cluster.net, processes, cluster.disks, cluster.clocks)
        return next(interface for interface in interfaces if isinstance(interface, protocol))


@dataclass(frozen=True)
class FaultKind:
    """One fault type.

    Attributes:
        summary: What it does, in a few words.
        needs: Fault interfaces and their capabilities (`interfaces.protocols.CAPABILITIES`); one of `SYSTEM_NEEDS`;
            "system NAME" if the fault belongs to one system.
        holds: Whether it controls a node's process. A second such fault on the same node could not be verified.
        slot: The setting that it changes: "cut", "shape", "clock", ... Faults with the same slot never target the same
            node, and link faults with the same slot never overlap. "" if the fault conflicts with no other.
        target: A fixed target that overrides the plan's; "" for none.
        has_shape: Whether the plan's `partition` decides which links it blocks.
        targets_programs: Whether it can target one program of a node, if the target names one.
        uses: The parts of a capability that it uses, if some machines lack just those: "memory limit", or "disk " and
            a breakage, as in "disk full".
        is_instant: Whether it is a plain kill, power loss or partition, which the simulation can inject inside the very
            call that triggers it.
        is_phase: Whether it makes servers do work that a crash can interrupt, such as a stop or a compaction. Its name
            is then a phase for crash points, which lasts until it is healed. Its injection may be cancelled.
        is_tailored: Whether it was written to show one known bug. A hunt samples it only if the user names it.
        is_custom: Whether it is a custom fault, which only the plan that declares it can use.
        records_changes: Whether all that it changes is in the undo log, as when it acts only through the cluster's
            fault interfaces. If not, a killed run tells the user to check its nodes.
        milder: A fault type that does only part of what this one does, which `shrink` tries in its place; "" for none.
        timeout_s: The time limit for injecting or healing it, in seconds; 0 for the default.
        real_event: The production failure that it models, as a sentence.
        differs: Where the injected fault does more or less than that; "" if no difference is known.
        effect, damage, voids_guarantees, loses_unsynced, noun, verbs, family: What the analysis and the reports know of
            it; see `FaultFacts`.

    Raises:
        PlanError: One of these facts has a value that it cannot have.
    """

    summary: str
    needs: Set[str]
    make: Callable[[FaultContext], Fault]
    holds: bool = False
    slot: str = ""
    target: str = ""
    targets_programs: bool = False
    uses: Set[str] = frozenset()
    is_instant: bool = False
    is_phase: bool = False
    is_tailored: bool = False
    is_custom: bool = False
    records_changes: bool = False
    timeout_s: float = 0.0
    effect: Effect = "other"
    damage: Damage = "none"
    voids_guarantees: bool = False
    loses_unsynced: bool = False
    noun: str = ""
    verbs: Verbs | None = None
    family: Family | None = None
    real_event: str = ""
    differs: str = ""
    has_shape: bool = False
    milder: str = ""

    def __post_init__(self) -> None:
        try:
            msgspec.convert(msgspec.to_builtins(self.facts), FaultFacts)
        except msgspec.ValidationError as error:
            raise PlanError(f"The fault {self.summary!r} has an invalid attribute: {error}.") from error

    @property
    def facts(self) -> FaultFacts:
        """The facts about this type that a run stores."""
        return FaultFacts(
            summary=self.summary,
            effect=self.effect,
            damage=self.damage,
            voids_guarantees=self.voids_guarantees,
            loses_unsynced=self.loses_unsynced,
            noun=self.noun,
            verbs=self.verbs,
            family=self.family,
        )

    def why_unavailable(self, lacking: Mapping[str, str]) -> str:
        """Return the reason in an environment's `find_unavailable` that rules this type out; "" if none does."""
        requirements = [*sorted(self.needs), *sorted(self.uses)]
        if self.loses_unsynced:
            requirements.append(POWER_OFF)
        return next((lacking[name] for name in requirements if name in lacking), "")

    @property
    def needs_process(self) -> bool:
        """Whether it cannot target a node whose process another fault holds."""
        return self.holds or self.system != ""

    @property
    def system(self) -> str:
        """The system that it belongs to; "" if it works with all systems."""
        for need in self.needs:
            if need.startswith("system "):
                return need.removeprefix("system ")
        return ""

    @property
    def is_partition(self) -> bool:
        """Whether it is a plain partition, in the shape that the plan names."""
        return self.is_instant and self.effect == "partitions"

    @property
    def suits_any_server(self) -> bool:
        """Whether a schedule may aim it at a coordinator or an application, of which it knows nothing."""
        is_general = not self.is_custom and not self.system_needs and self.effect != "disturbs clients"
        return is_general and self.damage == "none" and "disks" not in self.needs and not self.loses_unsynced

    @property
    def is_plain_crash(self) -> bool:
        """Whether it is a kill or a power loss, and nothing more."""
        return self.is_instant and self.effect == "kills"

    @property
    def changes_members(self) -> bool:
        """Whether it removes a node from the cluster, and adds it again without its data."""
        return "membership" in self.needs

    @property
    def system_needs(self) -> frozenset[str]:
        """Those of its `needs` that a system satisfies. The others are up to the environment."""
        return frozenset(need for need in self.needs if need in SYSTEM_NEEDS or need.startswith("system "))

    @property
    def is_condition(self) -> bool:
        """Whether it only makes the links, clocks, disks or machines worse, so that hunts overlay other faults."""
        if self.is_custom:
            return False  # the user wants to see what it does by itself
        worsens_machine = self.effect == "other" and not self.needs.isdisjoint({"disk-failures", "limits"})
        return self.effect in ("degrades", "shifts clocks") or worsens_machine or self.damage == "permanent"

    @property
    def sets_links(self) -> bool:
        """Whether its slot is shared by the whole network rather than kept per node."""
        return self.slot in ("cut", "shape")


def repeat_until_healed(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Start the background task of a repeating fault. If the run fails, `cancel_repeating_faults` ends it."""
    return asyncio.create_task(work, name=REPEATING_TASK_NAME)


async def cancel_repeating_faults() -> None:
    """Cancel the tasks of repeating faults that were never healed, because the run failed."""
    tasks = [task for task in asyncio.all_tasks() if task.get_name() == REPEATING_TASK_NAME]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def on_each_node(nodes: Nodes, action: Callable[[str], Awaitable[ActionResult]]) -> list[ActionResult]:
    """Call `action` for all nodes concurrently, and return the results in node order."""
    calls = [action(node) for node in nodes]
    return list(await asyncio.gather(*calls))


def sample_log_uniform(random: Random, bounds: tuple[float, float]) -> float:
    """Sample a number between two positive bounds, so that each order of magnitude is equally likely."""
    low, high = bounds
    return math.exp(random.uniform(math.log(low), math.log(high)))


def describe_nodes(nodes: Nodes, states: Iterable[object]) -> str:
    """Format each node with its state.

    >>> describe_nodes(["n1", "n2"], ["running", "stopped"])
    'n1 running, n2 stopped'
    """
    return ", ".join(f"{node} {state}" for node, state in zip(nodes, states, strict=True))
