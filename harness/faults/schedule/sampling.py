"""Samples the faults of a plan without the failover schedule (`failovers.py`), before the run starts.

Pauses and durations vary between 0.5 and 1.5 times their mean, so that faults do not synchronize with the system's
timers. By default one fault is active at a time. With `combine`, each type has its own schedule, and faults may
overlap. Every kind that the plan names is sampled at least once. A plan with `scenarios` samples those instead.

Random targets may miss the leader, and a random duration may be too short for an election. So on real nodes, the
default target begins with a partition of the leader, whose duration counts from when a successor serves.

>>> from splitbrain.plan import Plan
>>> from splitbrain.randomness.streams import Streams
>>> [fault.kind for fault in sample_faults(Plan(nemesis=("kill",), time_limit_s=7), Streams(1))]
['kill']
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import cycle

import msgspec

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.schedule.scenarios import FAULTS_MAX, find_scenario, sample_scenarios
from splitbrain.harness.faults.shapes import COORDINATOR_SHAPES, FROM_COORDINATORS, FROM_REPLICAS
from splitbrain.harness.faults.targets import GROUP_TARGETS
from splitbrain.plan.groups import COORDINATOR
from splitbrain.plan.plan import AUTO_TARGET, Plan
from splitbrain.plan.script import PlannedFault, split_target
from splitbrain.randomness.streams import Random, Streams


def sample_faults(plan: Plan, streams: Streams, *, is_real: bool = False) -> tuple[PlannedFault, ...]:
    """Return the plan's listed faults, or sample a list in chronological order. `is_real`: the nodes are real."""
    if plan.faults is not None:
        return plan.faults
    if not plan.nemesis or split_target(plan.target)[0] == "none":
        return ()
    scenarios = [name for name in plan.scenarios if find_scenario(name).kinds.issubset(plan.nemesis)]
    if scenarios:
        return sample_scenarios(scenarios, plan.time_limit_s, streams.stream("schedule"), plan.nodes)
    if not plan.combine:
        return tuple(_sample_sequence(plan, plan.nemesis, streams.stream("schedule"), is_real))
    faults = []
    for kind in plan.nemesis:
        faults += _sample_sequence(plan, (kind,), streams.stream(f"schedule/{kind}"), is_real)
    return tuple(sorted(faults, key=lambda fault: fault.at_s))


def _sample_sequence(plan: Plan, kinds: tuple[str, ...], random: Random, is_real: bool) -> list[PlannedFault]:
    """Sample consecutive faults up to the time limit. The first ones cover every type, even in a short run."""
    faults: list[PlannedFault] = []
    unused = list(kinds)
    # Coordinators take longer to replace a leader than a fault usually lasts.
    wants_failover = plan.target == AUTO_TARGET or (plan.target == "leader" and plan.has_role(COORDINATOR))
    is_automatic = wants_failover and plan.partition == "auto" and not plan.is_application
    begins_with_leader = is_real and is_automatic and "partition" in kinds
    time_s = _sample_around(plan.interval_s, random)
    while (time_s < plan.time_limit_s or unused) and len(faults) < FAULTS_MAX:
        if begins_with_leader and not faults:
            kind = unused.pop(unused.index("partition"))
        elif unused:
            kind = unused.pop(random.randrange(len(unused)))
        else:
            kind = kinds[random.randrange(len(kinds))]
        duration_s = _sample_around(plan.duration_s, random)
        fault = PlannedFault(
            kind=kind,
            at_s=time_s,
            duration_s=duration_s,
            target="random" if plan.target == AUTO_TARGET else plan.target,
            partition=plan.partition,
            draw=random.getrandbits(32),
        )
        faults.append(fault)
        time_s += duration_s + _sample_around(plan.interval_s, random)
    if plan.groups:
        faults = _include_groups(faults, plan)
    if begins_with_leader:
        until = "served" if plan.can_elect else ""
        faults[0] = msgspec.structs.replace(faults[0], target="leader", until=until)
    if faults[-1].at_s >= plan.time_limit_s:
        return _scale_times(faults, plan.time_limit_s / time_s)
    return faults


def _include_groups(faults: Sequence[PlannedFault], plan: Plan) -> list[PlannedFault]:
    """Let the faults of each type take turns among the replicas and the groups, where the plan leaves that open."""
    shapes = [plan.partition]
    if plan.partition == "auto" and plan.has_role(COORDINATOR):
        shapes += {AUTO_TARGET: COORDINATOR_SHAPES, "leader": (FROM_COORDINATORS, FROM_REPLICAS)}.get(plan.target, ())
    targets = ["random"]
    targets += [name for name, (count, role) in GROUP_TARGETS.items() if count == "one" and plan.fault_targets(role)]
    turns = {kind: cycle(shapes if kind == "partition" else targets) for kind in plan.nemesis}
    varied = []
    for fault in faults:
        if fault.kind == "partition":
            varied.append(msgspec.structs.replace(fault, partition=next(turns[fault.kind])))
        elif plan.target == AUTO_TARGET and find_fault(fault.kind).suits_any_server:
            varied.append(msgspec.structs.replace(fault, target=next(turns[fault.kind])))
        else:
            varied.append(fault)
    return varied


def _scale_times(faults: Sequence[PlannedFault], share: float) -> list[PlannedFault]:
    """Multiply all times by `share`, to fit the faults into a run that is too short for them."""
    scaled = []
    for fault in faults:
        at_s = round(fault.at_s * share, 6)
        duration_s = round((fault.duration_s or 0) * share, 6)
        scaled.append(msgspec.structs.replace(fault, at_s=at_s, duration_s=duration_s))
    return scaled


def _sample_around(mean_s: float, random: Random) -> float:
    """Sample 0.5 to 1.5 times the mean, rounded to microseconds so that a stored plan reproduces it exactly."""
    return round(mean_s * (0.5 + random.random()), 6)
