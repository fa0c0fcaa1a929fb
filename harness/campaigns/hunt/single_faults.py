"""Lists the injection points of a run: the moments at which a single fault can make a difference.

A node affects the world only through its disk and its messages. Killing it anywhere between two such effects is the
same as killing it just before the second. So it is enough to kill it before each disk access, before each message, and
after a message if nothing else follows in the same instant. A link is cut before a message, which is then lost, and
after it, so that the message arrives and its answer doesn't.

    faults = list_single_faults(find_injection_points(plan), ("kill", "partition"), duration_s=0.2)

A point is identified by counting events in the main phase, such as "the 7th sync of n2". The counted run has a fault
that never triggers, so a run with a real fault matches it step by step up to the point.

A round begins with a warm-up, which gives it the successes that a valid run needs. These cannot come after the faults,
because later writes would overwrite the damage before the final reads see it.

Limits: the first fault changes the run, so the second fault of a pair may trigger at another moment, or never.
"""

from __future__ import annotations

import asyncio
import dataclasses
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from splitbrain.base.errors import InfrastructureError, UsageError
from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.faults.catalogue import find_fault, general_faults
from splitbrain.harness.health.evidence import SUCCESSES_MIN
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.resolve import Test, resolve
from splitbrain.harness.shrink.edits import unit_s, with_faults
from splitbrain.interfaces.protocols import Cluster, ObservesNodes
from splitbrain.plan import Plan
from splitbrain.plan.script import DISK_EVENTS, SEND, SENT, THERE, PlannedFault, Trigger
from splitbrain.randomness.streams import Random, Streams
from splitbrain.verdicts.verdict import FAILED

"""The kinds of faults that can be placed at an injection point."""
UNREACHABLE_COUNT: Final = 1_000_000_000
"""A count of events that no run reaches."""


@dataclass(frozen=True, slots=True)
class InjectionPoint:
    """A moment at which a fault can be triggered.

    Attributes:
        event: What the node is about to do, or "sent" just after a message.
        node: The node that does it.
        count: Which of the node's events of this kind it is (1 = first).
        link: Sender and receiver of a message between two nodes; otherwise None.
        is_last: Whether the node does nothing more in that instant.
    """

    event: str
    node: str
    count: int
    link: tuple[str, str] | None
    is_last: bool


def now_ns() -> int:
    """Return the virtual time. Inside a node, the loop's `time` would read that node's clock, which may drift."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, BaseLoop), "only a simulated run has injection points"
    return loop.now_ns()


class PointCollector(Observer):
    """Collects the injection points of a run, after the first `warm_up_s` of its main phase."""

    def __init__(self, warm_up_s: float = 0.0) -> None:
        self._warm_up_ns = round(warm_up_s * 1e9)
        self._warm_up_end_ns = 0
        self._counting = False
        self._seen: list[tuple[int, InjectionPoint]] = []  # with its virtual time; `is_last` is not known yet
        self._counts: Counter[tuple[str, str]] = Counter()  # by (event, node)

    def on_cluster(self, cluster: Cluster) -> None:
        """Start listening to the nodes. A cluster that cannot be observed has no points."""
        if not isinstance(cluster, ObservesNodes):
            return
        nodes = cluster.nodes

        def count_event(node: str, event: str, detail: str) -> None:
            is_message = event in (SEND, SENT)
            if not self._counting or not (is_message or event in DISK_EVENTS):
                return
            # Triggers count from the start of the main phase, so the events of the warm-up count too.
            self._counts[event, node] += 1
            if now_ns() < self._warm_up_end_ns:
                return
            # The detail of a message is its receiver, which may be a client.
            link = (node, detail) if is_message and detail in nodes else None
            point = InjectionPoint(event=event, node=node, count=self._counts[event, node], link=link, is_last=False)
            self._seen.append((now_ns(), point))

        cluster.listen(count_event)

    def on_phase(self, name: str) -> None:
        """Count only during the main phase, where faults begin."""
        self._counting = name == "main"
        if self._counting:
            self._warm_up_end_ns = now_ns() + self._warm_up_ns

    def list_points(self) -> list[InjectionPoint]:
        """Return the points in order of time."""
        points = []
        next_event_ns: dict[str, int] = {}  # by node
        for at_ns, point in reversed(self._seen):
            is_last = next_event_ns.get(point.node) != at_ns
            points.append(dataclasses.replace(point, is_last=is_last))
            next_event_ns[point.node] = at_ns
        points.reverse()
        return points


@dataclass(frozen=True)
class SingleFaultRounds:
    """The faults of each round, and a line for the user that counts the points and the faults."""

    faults: list[tuple[PlannedFault, ...]]
    summary: str


def list_rounds(test: Test, round_count: int | None) -> SingleFaultRounds:
    """List the faults of each round: one fault at every injection point of a run without faults.

    Args:
        round_count: None for one round at each point. With fewer rounds than that, the faults are thinned
            out evenly. With more, random pairs follow.

    Raises:
        UsageError: The test is not simulated, it has a kind of fault that is not instant, or it has no point.
    """
    plan = test.plan
    kinds = _choose_kinds(test)
    points = find_injection_points(with_warm_up(plan), _warm_up_s(plan))
    all_faults = list_single_faults(points, kinds, duration_s=2 * unit_s(plan))
    if not all_faults:
        raise UsageError(f"--single-faults found no place for a fault of the kinds {', '.join(kinds)} in this run.")
    round_count = round_count or len(all_faults)
    singles = [(fault,) for fault in pick_evenly(all_faults, round_count)]
    pairs = sample_pairs(all_faults, round_count - len(singles), Streams(plan.seed).stream("pairs"))

    disk_accesses = sum(point.event in DISK_EVENTS for point in points)
    messages = sum(point.event == SEND for point in points)
    summary = (
        f"{disk_accesses} disk accesses, {messages} messages, {' and '.join(kinds)}: "
        f"{len(singles)} of {len(all_faults)} single faults, {len(pairs)} pairs"
    )
    return SingleFaultRounds(faults=[*singles, *pairs], summary=summary)


def _choose_kinds(test: Test) -> Sequence[str]:
    """Return the kinds of faults that the plan asks for. Raises UsageError if the test does not suit single faults."""
    plan = test.plan
    if not test.environment.is_simulated:
        raise UsageError(f"--single-faults repeats one run exactly, which is impossible on {plan.on}: leave it out.")
    if plan.target != Plan().target or plan.partition != Plan().partition:
        raise UsageError("--single-faults hits every node and every link: leave out --target and --partition.")
    instant = {name: kind for name, kind in general_faults().items() if kind.is_instant}
    possible = sorted(instant, key=lambda name: (instant[name].is_partition, instant[name].loses_unsynced))
    kinds = [kind for kind in possible if kind in plan.nemesis]
    others = [kind for kind in plan.nemesis if kind not in kinds]
    if others or not kinds:
        asked = ", ".join(others) or "none"
        raise UsageError(f"--single-faults needs --nemesis with some of {', '.join(possible)}, not {asked}.")
    return kinds


def with_warm_up(plan: Plan) -> Plan:
    """Lengthen the main phase by the warm-up."""
    return replace(plan, time_limit_s=plan.time_limit_s + _warm_up_s(plan))


def _warm_up_s(plan: Plan) -> float:
    return round(2 * SUCCESSES_MIN / plan.rate, 3)  # twice as long as needed, since some operations fail


def find_injection_points(plan: Plan, warm_up_s: float = 0.0) -> list[InjectionPoint]:
    """Run the plan without faults, and return its injection points after the first `warm_up_s`, in order.

    Raises:
        InfrastructureError: That run failed.
    """
    collector = PointCollector(warm_up_s)
    result = execute_in_scratch(resolve(with_reference_fault(plan)), [collector]).result
    if result.outcome in FAILED:
        raise InfrastructureError(f"The run without faults failed: {result.reason}")
    return collector.list_points()


def with_reference_fault(plan: Plan) -> Plan:
    """Return the plan of the reference run, whose only fault never triggers."""
    # The kind does not matter, but the simulation must have it.
    never = PlannedFault(kind="kill", after=Trigger(SENT, count=UNREACHABLE_COUNT), target=THERE)
    return with_faults(plan, (never,))


def list_single_faults(points: Sequence[InjectionPoint], kinds: Sequence[str], duration_s: float) -> list[PlannedFault]:
    """List every possible single fault, in the order in which they would trigger.

    Args:
        points: The injection points of the run without faults.
        kinds: Instant kinds of faults (`FaultKind.is_instant`).
    """
    return [fault for point in points for fault in _faults_at(point, kinds, duration_s)]


def _faults_at(point: InjectionPoint, kinds: Sequence[str], duration_s: float) -> Iterator[PlannedFault]:
    after = Trigger(event=point.event, node=point.node, count=point.count)
    # A crash just after a message equals a crash just before the node's next event, if there is one in that instant.
    is_distinct_crash = point.event != SENT or point.is_last
    for kind in kinds:
        if find_fault(kind).is_plain_crash and is_distinct_crash:
            yield PlannedFault(kind=kind, after=after, duration_s=duration_s, target=THERE)
        elif find_fault(kind).is_partition and point.link is not None:
            sender, receiver = point.link
            cuts = ((sender, receiver), (receiver, sender))
            yield PlannedFault(kind=kind, after=after, duration_s=duration_s, target=THERE, cuts=cuts)


def pick_evenly(faults: Sequence[PlannedFault], limit: int) -> list[PlannedFault]:
    """Pick at most `limit` faults, evenly spaced."""
    count = min(limit, len(faults))
    return [faults[index * len(faults) // count] for index in range(count)]


def sample_pairs(faults: Sequence[PlannedFault], count: int, random: Random) -> list[tuple[PlannedFault, PlannedFault]]:
    """Draw up to `count` distinct pairs of faults. Each pair is in the order of `faults`."""
    total = len(faults) * (len(faults) - 1) // 2
    numbers = sorted(random.sample(range(total), min(count, total)))
    return [(faults[first], faults[second]) for first, second in map(_nth_pair, numbers)]


def _nth_pair(number: int) -> tuple[int, int]:
    """Return an element of the sequence (0, 1), (0, 2), (1, 2), (0, 3), ..., counting from 0."""
    # The first pair that ends in s has the number s * (s - 1) / 2. Solve that for s: number 4 gives s = 3, so (1, 3).
    second = (1 + math.isqrt(1 + 8 * number)) // 2
    return number - second * (second - 1) // 2, second


def with_overlapping_faults(plan: Plan, *faults: PlannedFault) -> Plan:
    """Return the plan with these faults, which may overlap."""
    return replace(with_faults(plan, faults), combine=len(faults) > 1)


def describe_faults(faults: Sequence[PlannedFault]) -> str:
    """Label a run by its faults, such as "kill at the disk", "partition at a message" or "pair"."""
    if len(faults) > 1:
        return "pair"
    (fault,) = faults
    if fault.after is not None and fault.after.event in DISK_EVENTS:
        return f"{fault.kind} at the disk"
    return f"{fault.kind} at a message"
