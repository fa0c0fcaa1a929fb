"""Finds the faults of a failing run, and rewrites some of them as a short sequence that can be repeated.

In another run, another node may be the leader, and elections take more or less time. So a sequence names its targets by
the roles that they had, and its faults wait for each other instead of for fixed times.

Limitations: a fault keeps its target if the roles of its nodes are unknown.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.targets import (
    ALL_COORDINATORS,
    FOLLOWER,
    ONE_APPLICATION,
    ONE_COORDINATOR,
    SPARED,
    VOTER,
)
from splitbrain.history.op import Op
from splitbrain.observations.circumstances import ELECTING, LEADER, LEASE_HOLDER, OLD_LEADER
from splitbrain.observations.faults import FaultWindow, fault_windows
from splitbrain.observations.holders import LOCK_HOLDER
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, split_target

PAUSE_S_MIN: Final = 0.1
PAUSE_S_MAX: Final = 1.0
"""The bounds of the pause before a scenario, in which clients write."""
_BY_ROLE: Final = (SAME_NODE, LEADER, VOTER, SPARED, LOCK_HOLDER, LEASE_HOLDER, "followers", "all")
"""Targets that are roles already, and so mean the same in every run."""


@dataclass(frozen=True)
class Suspect:
    """A fault that was injected in the failing run.

    Attributes:
        planned: As the plan listed it, or as it was sampled.
        position: Its index in that list.
        window: Which nodes it affected, and when.
        start_s, stop_s: When it was active, in seconds of the main phase.
        offset_s: How long after the first fault of its scenario it began.
    """

    planned: PlannedFault
    position: int
    window: FaultWindow
    start_s: float
    stop_s: float
    offset_s: float = 0.0

    def list_milder(self) -> list[Suspect]:
        """List its milder forms: another fault type, as a kill for a power loss, and the fault without its trigger."""
        fault = self.planned
        milder = []
        if kind := find_fault(fault.kind).milder:
            milder.append(replace(fault, kind=kind))
        if fault.after is not None:
            milder.append(replace(fault.without_trigger(), at_s=self.start_s))
        return [dataclasses.replace(self, planned=planned) for planned in milder]


Suspects = tuple[Suspect, ...]
"""Some faults of the failing run, in the order in which they began."""


def find_suspects(plan: Plan, events: Sequence[Op]) -> Suspects:
    """Return the faults that a run injected.

    Args:
        plan: Lists the run's faults, as its exact plan does.
        events: The history, or its fault events.
    """
    faults = plan.faults or ()
    positions = {}  # of each fault in the plan, by its id in the history
    for op in events:
        if op.starts and isinstance(op.value, dict) and "planned" in op.value:
            positions[op.value.get("fault")] = op.value["planned"]
    suspects = []
    scenario_starts_s: dict[str, float] = {}
    for window in fault_windows(events):
        position = positions.get(window.id)
        if position is None or position >= len(faults):
            continue
        start_s = window.start_ns / 1e9
        stop_s = plan.time_limit_s if window.stop_ns is None else window.stop_ns / 1e9
        fault = faults[position]
        scenario_start_s = scenario_starts_s.setdefault(fault.scenario, start_s) if fault.scenario else start_s
        suspect = Suspect(
            planned=fault,
            position=position,
            window=window,
            start_s=start_s,
            stop_s=max(start_s, stop_s),
            offset_s=start_s - scenario_start_s,
        )
        suspects.append(suspect)
    return tuple(suspects)


def guess_causes(suspects: Suspects, first_s: float, last_s: float) -> list[Suspects]:
    """Return the sets of faults that may reproduce a finding, the most promising first.

    Args:
        first_s, last_s: The last evidence that all was well, and the first of the damage.
    """
    # A burst stays whole, and the last resort has all faults: a write may be missed long before a fault destroys it.
    all_bursts = group_bursts(suspects)
    bursts = [burst for burst in all_bursts if burst[0].start_s <= last_s]
    if not bursts:
        return list(dict.fromkeys([(), suspects]))
    first = sum(_find_end_s(burst) < first_s for burst in bursts)  # the first burst that was active in between
    first = min(first, len(bursts) - 1)
    # Often one burst causes the damage, and the next one reveals it.
    choices = [
        [bursts[first]],
        bursts[-1:],
        bursts[max(0, first - 1) : first + 1],
        bursts[-2:],
        bursts[max(0, first - 2) :],
        bursts,
        [],
        all_bursts,
        *([burst] for burst in reversed(bursts)),
    ]
    guesses = []
    for choice in choices:
        chosen = [fault for burst in choice for fault in burst]
        guesses.append(tuple(fault for fault in suspects if fault in chosen or _is_background(fault, chosen)))
    return list(dict.fromkeys(guesses))


def group_bursts(faults: Suspects) -> list[Suspects]:
    """Group faults by their scenario. Without scenarios, group those that overlap."""
    has_scenarios = any(fault.planned.scenario for fault in faults)
    bursts: dict[str | int, list[Suspect]] = {}
    previous: list[Suspect] = []
    for fault in faults:
        if previous and not has_scenarios and fault.start_s <= _find_end_s(previous):
            previous.append(fault)
        else:
            previous = bursts.setdefault(fault.planned.scenario or fault.position, [])
            previous.append(fault)
    return [tuple(burst) for burst in bursts.values()]


def _is_background(fault: Suspect, chosen: Sequence[Suspect]) -> bool:
    """Whether a fault outside the scenarios, such as a slow link or a crash point, was active with a chosen one."""
    overlaps = any(fault.start_s <= other.stop_s and other.start_s <= fault.stop_s for other in chosen)
    return overlaps and not fault.planned.scenario


def _find_end_s(faults: Sequence[Suspect]) -> float:
    return max(fault.stop_s for fault in faults)


# ── from suspects to a plan's faults ─────────────────────────────────────────────────────────────────────────────────


def close_gaps(suspects: Suspects) -> Suspects:
    """Move faults earlier, so that no more than PAUSE_S_MAX passes between two bursts, and before the first.

    Within a scenario, the time of an omitted fault stays. Otherwise, a fault that only gave the log time to grow
    would seem necessary.
    """
    moved = []
    shift_s = 0.0
    end_s = 0.0
    for suspect in suspects:
        shift_s += max(0.0, suspect.start_s - suspect.offset_s - end_s - PAUSE_S_MAX)
        end_s = max(end_s, suspect.stop_s)
        moved.append(dataclasses.replace(suspect, start_s=suspect.start_s - shift_s, stop_s=suspect.stop_s - shift_s))
    return tuple(moved)


def build_sequence(suspects: Suspects, nodes: Sequence[str]) -> tuple[PlannedFault, ...]:
    """Return a plan's list of only these faults, without the idle time between them."""
    moved = close_gaps(suspects)
    # Timed faults become scenarios, since those wait until the cluster serves. If there are scenarios already, they
    # stay timed, because one may overlap several.
    may_join = not any(suspect.planned.scenario for suspect in moved)
    targeted = dict(zip(moved, target_by_roles(suspects, nodes), strict=True))
    faults = []
    scenarios = 0
    for burst in group_bursts(moved):
        previous = None
        for suspect in burst:
            fault = targeted[suspect]
            if fault.wait_s:  # only a run's first failover may wait so long
                fault = replace(fault, wait_s=0.0, until="", duration_s=suspect.stop_s - suspect.start_s)
            if fault.scenario or (may_join and fault.is_timed and fault.duration_s is not None):
                scenarios += previous is None
                fault = replace(_place_in_scenario(fault, suspect, previous), scenario=str(scenarios))
                previous = suspect
            elif fault.after is None:
                fault = replace(fault, at_s=suspect.start_s)
            else:  # the trigger is armed a little before it fired
                fault = replace(fault, at_s=min(fault.at_s, max(0.0, suspect.start_s - PAUSE_S_MAX / 2)))
            duration_s = None if fault.duration_s is None else round(fault.duration_s, 3)
            faults.append(replace(fault, at_s=round(fault.at_s, 3), duration_s=duration_s, hit=""))
    return tuple(faults)


def _place_in_scenario(fault: PlannedFault, suspect: Suspect, previous: Suspect | None) -> PlannedFault:
    """Time a fault by the previous one of its scenario. If that is not its original predecessor, use the history."""
    if previous is None:
        return replace(fault, cue="started", at_s=suspect.offset_s or min(max(fault.at_s, PAUSE_S_MIN), PAUSE_S_MAX))
    if fault.scenario and (previous.position == suspect.position - 1 or fault.cue == "recovered"):
        return fault
    if suspect.start_s < previous.stop_s:
        return replace(fault, cue="started", at_s=suspect.start_s - previous.start_s)
    return replace(fault, cue="healed", at_s=suspect.start_s - previous.stop_s)


def target_by_roles(suspects: Sequence[Suspect], nodes: Sequence[str]) -> list[PlannedFault]:
    """Return the faults, each targeting the roles that its nodes had among these faults."""
    former_leader = ""
    followers: list[str] = []

    def name_role(node: str, role: str) -> str:
        if role == LEADER:
            return LEADER
        if node == former_leader:
            return OLD_LEADER
        if node not in followers:
            followers.append(node)
        # Followers are numbered from 1 in order of appearance. If leaders change, more nodes may have been followers
        # than there are followers at any one time, so the numbers wrap around.
        number = followers.index(node) % (len(nodes) - 1) + 1
        return f"follower-{number}"

    positions = {suspect.position for suspect in suspects}
    faults = []
    for suspect in suspects:
        window = suspect.window
        roles = dict(zip(window.nodes, window.roles, strict=False))
        if _needs_role_target(suspect, positions) and _knows_roles(suspect, nodes):
            faults.append(_target_roles(suspect, [name_role(node, role) for node, role in roles.items()], nodes))
        else:
            faults.append(suspect.planned)
        leaders = [node for node, role in roles.items() if role == LEADER]
        if leaders:
            former_leader = leaders[0]
    return faults


def _needs_role_target(suspect: Suspect, positions: Container[int]) -> bool:
    """Whether a fault's target would mean other nodes in a run that has only the faults at these `positions`."""
    fault = suspect.planned
    target, _ = split_target(fault.target)
    if find_fault(fault.kind).damage == "permanent":  # the plan has chosen a node that may be lost
        return False
    if target == SAME_NODE and fault.after is None:
        return suspect.position - 1 not in positions
    return fault.links is None and target not in _BY_ROLE and not FOLLOWER.fullmatch(target)


def _knows_roles(suspect: Suspect, nodes: Sequence[str]) -> bool:
    window = suspect.window
    if len(nodes) <= 1 or not window.nodes or not set(window.nodes) <= set(nodes):  # the last: a node of a group
        return False
    # During an election, there is no leader and so there are no followers.
    return len(window.roles) == len(window.nodes) and window.phase != ELECTING


def _target_roles(suspect: Suspect, roles: Sequence[str], nodes: Sequence[str]) -> PlannedFault:
    fault = suspect.planned
    target = "all" if len(roles) == len(nodes) else ",".join(roles)
    _, program = split_target(fault.target)
    if program:
        target += f":{program}"
    if len(suspect.window.sides) == 2:
        return replace(fault, target=target, partition="isolate")
    return replace(fault, target=target)


# ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_TARGETS: Final = {
    LEADER: "the leader",
    OLD_LEADER: "the old leader",
    VOTER: "a voter",
    ONE_COORDINATOR: "a coordinator",
    ALL_COORDINATORS: "all coordinators",
    ONE_APPLICATION: "a node of the application",
    SPARED: "another follower",
    "majority": "a majority",
    LEASE_HOLDER: "the leaseholder",
    "all": "all nodes",
    "followers": "the followers",
    "one": "one node",
}


def describe_fault(fault: PlannedFault) -> str:
    """Name a fault as the object of a sentence.

    >>> describe_fault(PlannedFault(kind="partition", target="leader"))
    'a partition that isolates the leader'
    >>> describe_fault(PlannedFault(kind="kill", target="leader,follower-2"))
    'a kill of the leader and a follower'
    """
    kind = find_fault(fault.kind)
    noun = f"a {kind.noun}" if kind.noun else f"a {fault.kind} fault"
    nodes, _ = split_target(fault.target)
    target = _describe_target(nodes)
    if fault.target == SAME_NODE and fault.scenario:
        target = "the same node"
    if fault.links is not None and len(fault.links) > 2:
        text = f"{noun} of {len(fault.links)} one-way links"
    elif fault.links is not None:
        links = ", ".join(f"{source}→{destination}" for source, destination in fault.links)
        text = f"{noun} of the links {links}"
    elif not target:
        text = noun
    elif kind.is_partition and fault.partition in ("auto", "isolate"):
        text = f"{noun} that isolates {target}"
    elif kind.is_partition:
        text = f"{noun} ({fault.partition}) around {target}"
    elif kind.noun:
        text = f"{noun} of {target}"
    else:
        text = f"{noun} on {target}"
    if fault.after is not None:
        text += f" {fault.after.describe()}"
    return text


def _describe_target(target: str) -> str:
    if target in ("random", SAME_NODE):
        return ""
    names = target.split(",")
    followers = sum(name.startswith("follower-") for name in names)
    words = [_TARGETS.get(name, name) for name in names if not name.startswith("follower-")]
    if followers == 1:
        words.append("a follower")
    elif followers > 1:
        words.append(f"{followers} followers")
    return " and ".join(words)
