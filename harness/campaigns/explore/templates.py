"""Templates for fault schedules that tend to find bugs. Every run draws a new schedule from one of them.

Durations are log-uniform between 0.1 and 20 election timeouts, because both very short and very long faults break
systems. Each run uses a random subset of the fault kinds that its plan allows (swarm testing: Groce et al., ISSTA
2012). Many short, balanced splits soon separate every pair of nodes (Majumdar and Niksic, POPL 2018).

>>> from splitbrain.harness.randomness.streams import Streams
>>> random = Streams(1).stream("templates")
>>> [fault.partition for fault in swarm("ring", (), Draw(("n1", "n2", "n3"), 0.3, 1.0, random))][:1]
['majorities-ring']

Limits: one fault of a kind at a time.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import cycle, permutations
from typing import Final

import msgspec

from splitbrain.harness.faults.catalogue import general_faults
from splitbrain.harness.history.circumstances import OLD_LEADER
from splitbrain.harness.plan.script import THERE, PlannedFault, Trigger
from splitbrain.harness.randomness.streams import Random

replace = msgspec.structs.replace
BLOCKS: Final = 3
SHORTEST_UNITS: Final = 0.1
LONGEST_UNITS: Final = 20.0
FAULTS_MAX: Final = 24


@dataclass(frozen=True)
class Draw:
    """The input of a template: the nodes, the system's time unit, the length of the main phase and a random stream."""

    nodes: tuple[str, ...]
    unit_s: float
    length_s: float
    random: Random

    def log_uniform(self, low: float, high: float) -> float:
        """Draw a number between `low` and `high` whose logarithm is uniform."""
        return math.exp(self.random.uniform(math.log(low), math.log(high)))

    def lasting_s(self) -> float:
        """Draw the duration of a fault: at most half of the main phase."""
        return round(min(self.log_uniform(SHORTEST_UNITS, LONGEST_UNITS) * self.unit_s, self.length_s / 2), 6)

    def pause_s(self) -> float:
        """Draw a pause between two faults: 0.5 to 3 time units."""
        return self.random.uniform(0.5, 3.0) * self.unit_s

    def fault(self, kind: str, at_s: float, duration_s: float, target: str, partition: str = "auto") -> PlannedFault:
        """Create a fault with its own random seed.

        Args:
            kind: The name of the fault, such as "kill".
            at_s: Its start, in seconds of the main phase.
            duration_s: How long it lasts.
            target: Node names or a role.
            partition: Its shape, if it is a partition.
        """
        return PlannedFault(
            kind=kind,
            at_s=round(at_s, 6),
            duration_s=duration_s,
            target=target,
            partition=partition,
            draw=self.random.getrandbits(32),
        )

    def one(self) -> str:
        """Draw a target of one node: the leader, or a node by name."""
        return self.random.choice(("leader", self.random.choice(self.nodes)))


Template = Callable[[Draw], list[PlannedFault]]


def _repeat(draw: Draw, kind: str, target: Callable[[], str], partition: str = "auto") -> list[PlannedFault]:
    """Repeat a fault with pauses until the main phase ends."""
    faults: list[PlannedFault] = []
    at_s = draw.pause_s()
    while at_s < draw.length_s and len(faults) < FAULTS_MAX:
        lasting_s = draw.lasting_s()
        faults.append(draw.fault(kind, at_s, lasting_s, target(), partition))
        at_s += lasting_s + draw.pause_s()
    return faults


def _rolling_kill(draw: Draw) -> list[PlannedFault]:
    """Kill the nodes in turn."""
    order = list(draw.nodes)
    draw.random.shuffle(order)
    turns = cycle(order)
    return _repeat(draw, "kill", lambda: next(turns))


def _kill_in_partition(draw: Draw) -> list[PlannedFault]:
    """Isolate the leader, and kill a node during the partition or just after it."""
    faults: list[PlannedFault] = []
    for cut in _repeat(draw, "partition", lambda: "leader", "isolate"):
        length_s = cut.duration_s or 0.0
        faults.append(cut)
        faults.append(draw.fault("kill", cut.at_s + draw.random.uniform(0.2, 1.2) * length_s, draw.unit_s, draw.one()))
    return faults[:FAULTS_MAX]


def _triggered_fault(draw: Draw, kind: str, trigger: Trigger, target: str, partition: str = "auto") -> PlannedFault:
    return replace(draw.fault(kind, 0.0, draw.lasting_s(), target, partition), after=trigger)


def _delay_s(draw: Draw) -> float:
    """Draw the delay of a trigger: zero, or up to half a time unit."""
    return draw.random.choice((0.0, round(draw.random.uniform(0, 0.5) * draw.unit_s, 6)))


def _hit_the_elected(draw: Draw, kind: str, partition: str = "auto") -> list[PlannedFault]:
    """Hit the leader to force an election, then hit each new leader soon after it is elected."""
    first = draw.fault(kind, draw.pause_s(), 2 * draw.unit_s, "leader", partition)
    elections = [Trigger("elected", count=count, delay_s=_delay_s(draw)) for count in range(1, 5)]
    return [first, *(_triggered_fault(draw, kind, election, THERE, partition) for election in elections)]


def _kill_after_acknowledging(draw: Draw) -> list[PlannedFault]:
    """A leader dies right after it acknowledged a write."""
    counts = sorted(draw.random.sample(range(1, 200), 6))
    return [
        _triggered_fault(draw, "kill", Trigger("acknowledged", "leader", count, _delay_s(draw)), THERE)
        for count in counts
    ]


def _at_the_disk(kind: str) -> Template:
    """Make a template that hits nodes just before they append to, sync or rename a file."""

    def template(draw: Draw) -> list[PlannedFault]:
        faults = []
        for _ in range(draw.random.randint(1, 4)):
            event = draw.random.choice(("sync", "append", "rename"))
            node = draw.random.choice(("leader", "", draw.random.choice(draw.nodes)))
            count = round(draw.log_uniform(1, 300))
            faults.append(_triggered_fault(draw, kind, Trigger(event, node, count), THERE))
        return faults

    return template


def _split_in_three(draw: Draw) -> list[PlannedFault]:
    """Split the nodes into three random groups of about equal size."""
    faults = []
    for fault in _repeat(draw, "partition", lambda: "random"):
        order = list(draw.nodes)
        draw.random.shuffle(order)
        block = {node: index % BLOCKS for index, node in enumerate(order)}
        cuts = tuple((one, other) for one in draw.nodes for other in draw.nodes if block[one] != block[other])
        faults.append(replace(fault, cuts=cuts))
    return faults


def _swizzled_cuts(draw: Draw) -> list[PlannedFault]:
    """Cut one-way links one by one, then restore them in another order."""
    links = list(permutations(draw.nodes, 2))
    cut = draw.random.sample(links, draw.random.randint(2, min(len(links), FAULTS_MAX // 3)))
    back = draw.random.sample(cut, len(cut))
    # With cut = [a, b, c] and back = [b, a, c], the steps are a, ab, abc, ac, c.
    steps = [cut[: count + 1] for count in range(len(cut))] + [back[count + 1 :] for count in range(len(cut) - 1)]
    faults, at_s = [], draw.pause_s()
    for links_now in steps:
        lasting_s = min(draw.lasting_s(), draw.length_s / len(steps))
        fault = draw.fault("partition", at_s, lasting_s, "random")
        faults.append(replace(fault, cuts=tuple(sorted(links_now))))
        at_s += lasting_s
    return faults


def _isolate_old_leader(draw: Draw) -> list[PlannedFault]:
    """Isolate the leader, then repeatedly isolate the previous leader."""
    targets = iter(("leader", *[OLD_LEADER] * FAULTS_MAX))
    return _repeat(draw, "partition", lambda: next(targets), "isolate")


def _followers(_draw: Draw) -> str:
    return "followers"


def _nest(outer: str, inner: str, target: Callable[[Draw], str]) -> Template:
    """Make a template that injects `inner` at `target` while `outer` is active on the leader."""

    def template(draw: Draw) -> list[PlannedFault]:
        faults: list[PlannedFault] = []
        for fault in _repeat(draw, outer, lambda: "leader", "isolate"):
            at_s = fault.at_s + draw.random.uniform(0.1, 0.9) * (fault.duration_s or 0.0)
            faults += [fault, draw.fault(inner, at_s, draw.lasting_s(), target(draw))]
        return faults[:FAULTS_MAX]

    return template


def _cut_between_append_and_sync(draw: Draw) -> list[PlannedFault]:
    """Isolate the leader just before it syncs an entry that it has written."""
    counts = sorted(round(draw.log_uniform(1, 300)) for _ in range(4))
    return [_triggered_fault(draw, "partition", Trigger("sync", "leader", count), THERE, "isolate") for count in counts]


def _repeat_anywhere(kind: str) -> Template:
    """Make a template that repeats one kind of fault with varying targets."""
    return lambda draw: _repeat(draw, kind, lambda: draw.random.choice(("leader", "one", "random", "minority")))


def _needs(kinds: str, template: Template) -> tuple[frozenset[str], Template]:
    return frozenset(kinds.split()), template


TEMPLATES: Final[dict[str, tuple[frozenset[str], Template]]] = {
    "split": _needs("partition", lambda draw: _repeat(draw, "partition", lambda: "random", "random-halves")),
    "split-in-three": _needs("partition", _split_in_three),
    "isolate-leader": _needs("partition", lambda draw: _repeat(draw, "partition", lambda: "leader", "isolate")),
    "isolate-old-leader": _needs("partition", _isolate_old_leader),
    "isolate-one": _needs("partition", lambda draw: _repeat(draw, "partition", lambda: "one", "isolate")),
    "ring": _needs("partition", lambda draw: _repeat(draw, "partition", lambda: "random", "majorities-ring")),
    "bridge": _needs("partition", lambda draw: _repeat(draw, "partition", draw.one, "bridge")),
    "one-way": _needs("partition", lambda draw: _repeat(draw, "partition", draw.one, "one-way")),
    "swizzled-cuts": _needs("partition", _swizzled_cuts),
    "cut-the-elected": _needs("partition", lambda draw: _hit_the_elected(draw, "partition", "isolate")),
    "cut-between-append-and-sync": _needs("partition", _cut_between_append_and_sync),
    "kill-leader": _needs("kill", lambda draw: _repeat(draw, "kill", lambda: "leader")),
    "kill-some": _needs("kill", lambda draw: _repeat(draw, "kill", lambda: "random")),
    "kill-all": _needs("kill", lambda draw: _repeat(draw, "kill", lambda: "all")),
    "rolling-kill": _needs("kill", _rolling_kill),
    "kill-the-elected": _needs("kill", lambda draw: _hit_the_elected(draw, "kill")),
    "kill-after-acknowledging": _needs("kill", _kill_after_acknowledging),
    "kill-at-the-disk": _needs("kill", _at_the_disk("kill")),
    "kill-in-partition": _needs("partition kill", _kill_in_partition),
    "pause": _needs("pause", lambda draw: _repeat(draw, "pause", draw.one)),
    "kill-in-pause": _needs("pause kill", _nest("pause", "kill", _followers)),
    "power-majority": _needs("power", lambda draw: _repeat(draw, "power", lambda: "majority")),
    "power-some": _needs("power", lambda draw: _repeat(draw, "power", lambda: "random")),
    "power-at-the-disk": _needs("power", _at_the_disk("power")),
    "power-in-partition": _needs("partition power", _nest("partition", "power", _followers)),
    "clock": _needs("clock", lambda draw: _repeat(draw, "clock", lambda: "random")),
    "clock-in-partition": _needs("partition clock", _nest("partition", "clock", _followers)),
    "clogged-leader": _needs("clog", lambda draw: _repeat(draw, "clog", lambda: "leader")),
    "reset-leader": _needs("reset", lambda draw: _repeat(draw, "reset", lambda: "leader", "isolate")),
    "kill-with-slow-links": _needs("latency kill", _nest("latency", "kill", Draw.one)),
}
"""By name: the fault kinds that a template needs, and the template."""
TEMPLATES.update(
    (kind, _needs(kind, _repeat_anywhere(kind)))
    for kind in general_faults()
    if kind not in ("partition", "kill", "power", *TEMPLATES)
)


def feasible(kinds: Iterable[str]) -> list[str]:
    """List the templates that need only these fault kinds."""
    offered = frozenset(kinds)
    return [name for name, (needed, _) in TEMPLATES.items() if needed <= offered]


def swarm(name: str, kinds: Sequence[str], source: Draw) -> tuple[PlannedFault, ...]:
    """Draw a schedule from a template, and mix in other kinds of faults at random.

    Args:
        name: The main template.
        kinds: Each kind that the main template doesn't use adds a template of its own, with probability 0.3.
        source: The input of the templates.
    """
    faults = list(TEMPLATES[name][1](source))
    for kind in kinds:
        if kind not in TEMPLATES[name][0] and source.random.random() < 0.3:
            others = feasible((kind,))
            if others:
                faults += TEMPLATES[source.random.choice(others)][1](source)
    return sort_faults(faults)


def sort_faults(faults: Sequence[PlannedFault]) -> tuple[PlannedFault, ...]:
    """Sort faults by time, with triggered faults last."""
    return tuple(sorted(faults, key=lambda fault: (fault.after is not None, fault.at_s)))
