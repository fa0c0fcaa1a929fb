"""Builds short plans from the faults of a failing run on a real cluster.

Such a run is not deterministic: next time, another node may be the leader. So a plan names its targets by the roles
that they had, and keeps the triggers of its faults. It has only some of the faults, and lasts only as long as these
need.

Limitations: a fault keeps its target if the roles of its nodes are unknown.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.schedule.pacing import WAIT_SHARE
from splitbrain.harness.faults.targets import (
    ALL_COORDINATORS,
    FOLLOWER,
    ONE_APPLICATION,
    ONE_COORDINATOR,
    SPARED,
    VOTER,
)
from splitbrain.history.circumstances import ELECTING, LEADER, LEASE_HOLDER, OLD_LEADER
from splitbrain.history.faults import FaultWindow, fault_windows
from splitbrain.history.holders import LOCK_HOLDER
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault, split_target

LEAD_IN_S: Final = 1.5
"""How long clients work before the first fault of a short plan."""
TAIL_S: Final = 1.0
"""How long they work after the last one, at least."""
TAIL_MAX_S: Final = 4.0
"""How long they may work after the last one, if the witness ended that late."""
SCENARIO_GAP_S: Final = 0.25
"""Faults that name no scenario are grouped into one if they overlap, or if one follows the other within this time."""
LAST_SCENARIOS: Final = 3
_BY_ROLE: Final = (SAME_NODE, LEADER, VOTER, LOCK_HOLDER, LEASE_HOLDER, "followers", "all")
"""Targets that are roles already, and so mean the same in every run."""


@dataclass(frozen=True)
class Suspect:
    """A fault that was injected in the failing run.

    Attributes:
        planned: As the plan listed it, or as it was sampled.
        position: Its index in that list.
        window: Which nodes it affected, and when.
        start_s, stop_s: When it was active, in seconds of the main phase.
    """

    planned: PlannedFault
    position: int
    window: FaultWindow
    start_s: float
    stop_s: float


@dataclass(frozen=True)
class Excerpt:
    """Some faults of the failing run, and the part of its main phase that is rerun.

    Attributes:
        faults: In the order in which they began.
        start_s, stop_s: Seconds of the failing run's main phase.
    """

    faults: tuple[Suspect, ...]
    start_s: float
    stop_s: float

    def without(self, fault: Suspect) -> Excerpt:
        """Return the control of an experiment: the same span of time without one fault."""
        rest = tuple(other for other in self.faults if other is not fault)
        return Excerpt(rest, self.start_s, self.stop_s)


def find_suspects(plan: Plan, events: Sequence[Op]) -> list[Suspect]:
    """Return the faults that a run injected, by time.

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
    for window in fault_windows(events):
        position = positions.get(window.id)
        if position is None or position >= len(faults):
            continue
        start_s = window.start_ns / 1e9
        stop_s = plan.time_limit_s
        if window.stop_ns is not None:
            stop_s = min(window.stop_ns / 1e9, stop_s)
        suspect = Suspect(
            planned=faults[position], position=position, window=window, start_s=start_s, stop_s=max(start_s, stop_s)
        )
        suspects.append(suspect)
    return suspects


def guess_excerpts(suspects: Sequence[Suspect], first_s: float, last_s: float, length_s: float) -> list[Excerpt]:
    """Return the excerpts that may reproduce a failure, the most promising first.

    Args:
        suspects: All faults of the run.
        first_s, last_s: When the first operation of the witness began, and when its last one ended.
        length_s: The length of the main phase.
    """
    scenarios = _group_scenarios([fault for fault in suspects if fault.start_s <= last_s])
    before = [scenario for scenario in scenarios if _end_s(scenario) < first_s]
    during = scenarios[len(before) :]
    # The cause is most often in the scenario in which the witness begins or ends, or just before.
    choices = [
        during[:1],  # the scenario in which the witness begins
        before[-1:] + during[:1],  # that one, and the one before it
        during[-1:],  # the scenario in which the witness ends
        during[:2],
        during[-2:],
        before[-2:] + during,
    ]
    guesses = [excerpt_around(_flatten(choice), last_s) for choice in choices]
    # The last guess keeps the beginning, since a server may first have to fill its log.
    guesses.append(Excerpt(_flatten(scenarios), start_s=0.0, stop_s=min(length_s, last_s + TAIL_S)))
    if not during and before:
        # Try the last scenario before the witness first, and the run without faults second.
        guesses.insert(0, guesses[1])
    if len(scenarios) > 2 * LAST_SCENARIOS:  # one burst of a long run often causes what another one reveals
        guesses.insert(0, excerpt_around(_flatten(scenarios[-LAST_SCENARIOS:]), last_s))
    return list(dict.fromkeys(guesses))


def excerpt_around(faults: Sequence[Suspect], last_s: float) -> Excerpt:
    """Return the shortest excerpt with these faults. It lasts until the witness's end `last_s` if that follows soon."""
    if not faults:
        return Excerpt((), start_s=0.0, stop_s=LEAD_IN_S + TAIL_MAX_S)
    first_s = min(_find_armed_s(fault) for fault in faults)
    end_s = _end_s(faults)
    if end_s < last_s < end_s + TAIL_MAX_S - TAIL_S:
        end_s = last_s
    stop_s = end_s + TAIL_S
    if any(fault.planned.after is not None for fault in faults):
        stop_s += 2 * TAIL_S  # next time, the trigger's event may come later
    return Excerpt(tuple(faults), start_s=max(0.0, first_s - LEAD_IN_S), stop_s=stop_s)


def _find_armed_s(fault: Suspect) -> float:
    """Return when a fault began or, if it has a trigger, when that began to count its events."""
    return fault.start_s if fault.planned.after is None else fault.planned.at_s


def _flatten(scenarios: Sequence[Sequence[Suspect]]) -> tuple[Suspect, ...]:
    return tuple(fault for scenario in scenarios for fault in scenario)


def _end_s(faults: Sequence[Suspect]) -> float:
    return max(fault.stop_s for fault in faults)


def _group_scenarios(faults: Sequence[Suspect]) -> list[list[Suspect]]:
    scenarios: list[list[Suspect]] = []
    for fault in faults:
        if scenarios and _belongs_to(scenarios[-1], fault):
            scenarios[-1].append(fault)
        else:
            scenarios.append([fault])
    return scenarios


def _belongs_to(scenario: Sequence[Suspect], fault: Suspect) -> bool:
    names = {other.planned.scenario for other in scenario} - {""}
    if fault.planned.scenario and names:
        return fault.planned.scenario in names
    return fault.start_s <= _end_s(scenario) + SCENARIO_GAP_S


# ── from an excerpt to a plan ────────────────────────────────────────────────────────────────────────────────────────


def build_short_plan(plan: Plan, excerpt: Excerpt) -> Plan:
    """Return the failing run's `plan` with only the faults and the length of `excerpt`."""
    shift_s = excerpt.start_s if plan.operations is None else 0.0  # listed operations keep their times
    length_s = excerpt.stop_s - shift_s
    faults = []
    previous = None  # the last fault that belongs to a scenario
    for suspect, fault in zip(excerpt.faults, target_by_roles(excerpt.faults, plan.node_names()), strict=True):
        if fault.scenario:
            placed = _place_in_scenario(fault, suspect, previous, shift_s)
            previous = suspect
        else:
            # A timed fault may have waited for another one, which is now gone.
            placed = replace(fault, at_s=_find_armed_s(suspect) - shift_s)
        faults.append(replace(placed, at_s=round(max(0.0, placed.at_s), 3), hit=""))
        if fault.until:
            # A fault waits for a new leader for at most `WAIT_SHARE` of the run. Leave room for an election that takes
            # 50% longer than this one did.
            waited_s = suspect.stop_s - suspect.start_s - (fault.duration_s or 0.0)
            length_s = max(length_s, min(plan.time_limit_s, 1.5 * waited_s / WAIT_SHARE))
    return replace(
        plan,
        faults=tuple(faults),
        time_limit_s=round(length_s, 1),
        stop_on_violation=False,  # a lesser anomaly must not end the run
    )


def _place_in_scenario(fault: PlannedFault, suspect: Suspect, previous: Suspect | None, shift_s: float) -> PlannedFault:
    """In a scenario, a fault counts from the one before it. If that is gone, it begins about when it began before."""
    if previous is None:
        return replace(fault, cue="started", at_s=suspect.start_s - shift_s)
    if previous.position == suspect.position - 1:
        return fault
    if previous.planned.scenario == fault.scenario:
        return replace(fault, cue="started", at_s=suspect.start_s - previous.start_s)
    return replace(fault, cue="started", at_s=min(LEAD_IN_S, suspect.start_s - previous.stop_s))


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
    noun = f"a {kind.noun}" if kind.noun else f"the fault {fault.kind}"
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
