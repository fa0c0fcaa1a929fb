"""Builds short plans from the faults of a failing run on a real cluster.

Such a run is not deterministic: next time, another node leads. So a plan names its targets by the roles that they
had, and keeps the triggers of its faults. It has only some of the faults, and lasts only as long as these need.

Limits: a fault keeps its target if the roles of its nodes are unknown.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.faults.schedule.pacing import WAIT_SHARE
from splitbrain.harness.faults.targets import FOLLOWER, VOTER
from splitbrain.harness.history.circumstances import ELECTING, LEADER, LEASE_HOLDER, OLD_LEADER
from splitbrain.harness.history.faults import FaultWindow, fault_windows
from splitbrain.harness.history.holders import LOCK_HOLDER
from splitbrain.harness.history.op import Op
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import THERE, PlannedFault, split_target

LEAD_IN_S: Final = 1.5
"""How long clients work before the first fault of a short plan."""
TAIL_S: Final = 1.0
"""How long they work after the last one, at least."""
TAIL_MAX_S: Final = 4.0
EPISODE_GAP_S: Final = 0.25
"""Faults that name no episode are taken for one if they overlap, or if one follows the other within this time."""
_BY_ROLE: Final = (THERE, LEADER, VOTER, LOCK_HOLDER, LEASE_HOLDER, "followers", "all")
"""Targets that need no other name."""


@dataclass(frozen=True)
class Suspect:
    """A fault that was injected in the failing run.

    Attributes:
        planned: As the plan listed it, or as it was drawn.
        position: Its index in that list.
        window: What it hit, and when.
        start_s, stop_s: When it was active, in seconds of the main phase.
    """

    planned: PlannedFault
    position: int
    window: FaultWindow
    start_s: float
    stop_s: float


@dataclass(frozen=True)
class Excerpt:
    """Some faults of the failing run, and the part of its main phase that is played again.

    Attributes:
        faults: In the order in which they began.
        start_s, stop_s: Seconds of the failing run's main phase.
    """

    faults: tuple[Suspect, ...]
    start_s: float
    stop_s: float

    def without(self, fault: Suspect) -> Excerpt:
        """The control of an experiment: everything else stays as it is."""
        rest = tuple(other for other in self.faults if other is not fault)
        return Excerpt(rest, self.start_s, self.stop_s)


def find_suspects(plan: Plan, events: Sequence[Op]) -> list[Suspect]:
    """Return the faults that a run injected, by time.

    Args:
        plan: Lists the run's faults, as its exact plan does.
        events: The history, or its fault events.
    """
    faults = plan.faults or ()
    positions = {}
    for op in events:
        if op.f.startswith("start-") and isinstance(op.value, dict) and "planned" in op.value:
            positions[op.value.get("fault")] = op.value["planned"]
    suspects = []
    for window in fault_windows(events):
        position = positions.get(window.id)
        if position is None or position >= len(faults):
            continue
        start_s = window.start_ns / 1e9
        stop_s = plan.time_limit_s if window.stop_ns is None else min(window.stop_ns / 1e9, plan.time_limit_s)
        suspects.append(Suspect(faults[position], position, window, start_s, max(start_s, stop_s)))
    return suspects


def guess_excerpts(suspects: Sequence[Suspect], first_s: float, last_s: float, length_s: float) -> list[Excerpt]:
    """Return the excerpts that may repeat a failure, the most promising first.

    Args:
        suspects: All faults of the run.
        first_s, last_s: When the first operation of the witness began, and when its last one ended.
        length_s: The length of the main phase.
    """
    episodes = _group_episodes([fault for fault in suspects if fault.start_s <= last_s])
    before = [episode for episode in episodes if _end_s(episode) < first_s]
    during = episodes[len(before) :]
    # A write is most often lost in the episode that it ran into, and a read is most often wrong in its own.
    choices = [
        during[:1],  # the episode in which the witness begins
        before[-1:] + during[:1],  # that one, and the one before it
        during[-1:],  # the episode in which the witness ends
        during[:2],
        during[-2:],
        before[-2:] + during,
    ]
    guesses = [cut_around([fault for episode in choice for fault in episode], last_s) for choice in choices]
    everything = tuple(fault for episode in episodes for fault in episode)
    # The last guess keeps the beginning, since a server may first have to fill its log.
    guesses.append(Excerpt(everything, 0.0, min(length_s, last_s + TAIL_S)))
    if not during and before:
        # Try the last episode before the witness first, and the run without faults second.
        guesses.insert(0, guesses[1])
    return list(dict.fromkeys(guesses))


def cut_around(faults: Sequence[Suspect], last_s: float) -> Excerpt:
    """The shortest excerpt with these faults. It goes on until the witness's end `last_s`, if that follows soon."""
    if not faults:
        return Excerpt((), 0.0, LEAD_IN_S + TAIL_MAX_S)
    # A trigger counts its events from the planned time on.
    begins_s = min(fault.start_s if fault.planned.after is None else fault.planned.at_s for fault in faults)
    end_s = _end_s(faults)
    follows_soon = end_s < last_s < end_s + TAIL_MAX_S - TAIL_S
    stop_s = (last_s if follows_soon else end_s) + TAIL_S
    if any(fault.planned.after is not None for fault in faults):
        stop_s += 2 * TAIL_S  # next time, the event may come later
    return Excerpt(tuple(faults), max(0.0, begins_s - LEAD_IN_S), stop_s)


def _end_s(faults: Sequence[Suspect]) -> float:
    return max(fault.stop_s for fault in faults)


def _group_episodes(faults: Sequence[Suspect]) -> list[list[Suspect]]:
    episodes: list[list[Suspect]] = []
    for fault in faults:
        if episodes and _continues(episodes[-1], fault):
            episodes[-1].append(fault)
        else:
            episodes.append([fault])
    return episodes


def _continues(episode: Sequence[Suspect], fault: Suspect) -> bool:
    names = {other.planned.episode for other in episode} - {""}
    if fault.planned.episode and names:
        return fault.planned.episode in names
    return fault.start_s <= _end_s(episode) + EPISODE_GAP_S


# ── from an excerpt to a plan ────────────────────────────────────────────────────────────────────────────────────────


def build_short_plan(plan: Plan, excerpt: Excerpt) -> Plan:
    """Return the failing run's `plan` with only the faults and the length of `excerpt`."""
    shift_s = excerpt.start_s if plan.operations is None else 0.0  # listed operations keep their times
    length_s = excerpt.stop_s - shift_s
    faults = []
    previous = None  # the last fault that belongs to an episode
    for suspect, fault in zip(excerpt.faults, aim_by_roles(excerpt.faults, plan.node_names()), strict=True):
        if fault.episode:
            placed = _place_in_episode(fault, suspect, previous, shift_s)
            previous = suspect
        else:
            # A timed fault may have waited for another one, which is now gone.
            at_s = suspect.start_s if fault.after is None else fault.at_s
            placed = replace(fault, at_s=at_s - shift_s)
        faults.append(replace(placed, at_s=round(max(0.0, placed.at_s), 3), hit=""))
        if fault.until:
            # The length of the run bounds the wait for a successor, and the next election may take longer.
            waited_s = suspect.stop_s - suspect.start_s - (fault.duration_s or 0.0)
            length_s = max(length_s, min(plan.time_limit_s, 1.5 * waited_s / WAIT_SHARE))
    return replace(
        plan,
        faults=tuple(faults),
        time_limit_s=round(length_s, 1),
        stop_on_violation=False,  # a lesser anomaly must not end the run
    )


def _place_in_episode(fault: PlannedFault, suspect: Suspect, previous: Suspect | None, shift_s: float) -> PlannedFault:
    """In an episode, a fault counts from the one before it. If that is gone, it begins about when it began before."""
    if previous is None:
        return replace(fault, cue="started", at_s=suspect.start_s - shift_s)
    if previous.position == suspect.position - 1:
        return fault
    if previous.planned.episode == fault.episode:
        return replace(fault, cue="started", at_s=suspect.start_s - previous.start_s)
    return replace(fault, cue="started", at_s=min(LEAD_IN_S, suspect.start_s - previous.stop_s))


def aim_by_roles(suspects: Sequence[Suspect], nodes: Sequence[str]) -> list[PlannedFault]:
    """Return the faults, each aimed at the roles that its nodes had among these faults."""
    former_leader = ""
    followers: list[str] = []

    def name_role(node: str, role: str) -> str:
        if role == LEADER:
            return LEADER
        if node == former_leader:
            return OLD_LEADER
        if node not in followers:
            followers.append(node)
        return f"follower-{followers.index(node) % (len(nodes) - 1) + 1}"

    positions = {suspect.position for suspect in suspects}
    faults = []
    for suspect in suspects:
        window = suspect.window
        roles = dict(zip(window.nodes, window.roles, strict=False))
        if _needs_aim(suspect, positions) and _knows_roles(suspect, nodes):
            faults.append(_aim(suspect, [name_role(node, role) for node, role in roles.items()], nodes))
        else:
            faults.append(suspect.planned)
        former_leader = next((node for node, role in roles.items() if role == LEADER), former_leader)
    return faults


def _needs_aim(suspect: Suspect, positions: Container[int]) -> bool:
    """Whether a fault's target would mean other nodes in a run that has only the faults at these `positions`."""
    fault = suspect.planned
    target = split_target(fault.target)[0]
    if target == THERE and fault.after is None:
        return suspect.position - 1 not in positions
    return fault.cuts is None and target not in _BY_ROLE and not FOLLOWER.fullmatch(target)


def _knows_roles(suspect: Suspect, nodes: Sequence[str]) -> bool:
    window = suspect.window
    # During an election, nobody is a follower of anybody.
    return len(nodes) > 1 and len(window.roles) == len(window.nodes) > 0 and window.phase != ELECTING


def _aim(suspect: Suspect, roles: Sequence[str], nodes: Sequence[str]) -> PlannedFault:
    fault = suspect.planned
    target = "all" if len(roles) == len(nodes) else ",".join(roles)
    if program := split_target(fault.target)[1]:
        target += f":{program}"
    if len(suspect.window.sides) == 2:
        return replace(fault, target=target, partition="isolate")
    return replace(fault, target=target)


# ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_NOUNS: Final = {
    "kill": "a kill",
    "power": "a power failure",
    "pause": "a pause",
    "partition": "a partition",
    "clock": "a jump of the clock",
}
_TARGETS: Final = {
    LEADER: "the leader",
    OLD_LEADER: "the old leader",
    VOTER: "a voter",
    LEASE_HOLDER: "the holder of the lease",
    "all": "all nodes",
    "followers": "the followers",
    "one": "one node",
}


def describe_fault(fault: PlannedFault) -> str:
    """Name a fault as the object of a sentence.

    >>> describe_fault(PlannedFault(kind="partition", target="leader"))
    'a partition that cuts off the leader'
    >>> describe_fault(PlannedFault(kind="kill", target="leader,follower-2"))
    'a kill of the leader and a follower'
    """
    noun = _NOUNS.get(fault.kind, f"the fault {fault.kind}")
    target = _describe_target(split_target(fault.target)[0])
    if fault.target == THERE and fault.episode:
        target = "the same node"
    if fault.cuts is not None and len(fault.cuts) > 2:
        text = f"{noun} of {len(fault.cuts)} one-way links"
    elif fault.cuts is not None:
        text = f"{noun} of the links {', '.join(f'{source}→{destination}' for source, destination in fault.cuts)}"
    elif not target:
        text = noun
    elif fault.kind == "partition" and fault.partition in ("auto", "isolate"):
        text = f"{noun} that cuts off {target}"
    elif fault.kind == "partition":
        text = f"{noun} ({fault.partition}) around {target}"
    else:
        text = f"{noun} {'of' if fault.kind in _NOUNS else 'on'} {target}"
    if fault.after is not None:
        text += f" {fault.after.describe()}"
    return text


def _describe_target(target: str) -> str:
    if target in ("random", THERE):
        return ""
    names = target.split(",")
    followers = sum(name.startswith("follower-") for name in names)
    words = [_TARGETS.get(name, name) for name in names if not name.startswith("follower-")]
    if followers:
        words.append("a follower" if followers == 1 else f"{followers} followers")
    return " and ".join(words)
