"""Executes episodes at the pace of the system. Like all generators, the script is an immutable value.

    cut the leader ├── successor elected ── its first write ── duration_s ──┤ first write ── pause ──├ next episode

The script learns of leaders from the events `LEADER_SEEN`, and of service from acknowledged writes. After a long
outage it pauses about as long, so a system that recovers slowly gets fewer faults, and still serves. Every wait is
bounded, so a system that never elects or never recovers gets faults all the same.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from splitbrain.harness.faults.schedule.script import FAR, RETRY_NS, SECOND_NS, State
from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history.faults import NOTHING_TO_LIFT
from splitbrain.harness.history.functions import is_write
from splitbrain.harness.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.harness.interfaces.product_protocol import Patience
from splitbrain.harness.plan.script import PlannedFault

WAIT_SHARE: Final = 1 / 3
"""The largest share of the main phase that one wait may take."""
ELECTION_NS_MAX: Final = 120 * SECOND_NS
USUAL_OUTAGE_NS: Final = SECOND_NS
"""An outage up to this length earns no extra pause."""
REST_DECAY: Final = 2 / 3
"""The share of an extra pause that is kept for the next episode. Otherwise long and short pauses would alternate."""
BLIND_SHARE: Final = 0.2
"""Where no leader can be seen, an election is assumed to take at least this share of the longest wait for one."""


class FaultProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of one fault of the current episode. Times are those of the history; None means not yet.

    Attributes:
        index: Its position in the plan's list.
        tried_ns: The first attempt to start it.
        retry_ns: No attempt is made before this time.
        began_ns, ended_ns: When it took effect, and when it was lifted. Both are set when it is given up.
        node: The first node that it hit.
        leader: Who led when it took effect.
        elected_ns, served_ns: When another leader was seen, and when a write was acknowledged after that.
    """

    index: int
    state: State = "waiting"
    tried_ns: int | None = None
    retry_ns: int = 0
    began_ns: int | None = None
    ended_ns: int | None = None
    node: str | None = None
    leader: str | None = None
    elected_ns: int | None = None
    served_ns: int | None = None


class Pace(msgspec.Struct, frozen=True, kw_only=True):
    """What the run has shown of the system so far, in nanoseconds.

    Attributes:
        wait_max_ns: Bounds every wait.
        elect_ns, recover_ns: How long to wait for a successor, and for service after an episode.
        elects: Whether the system replaces a leader by itself.
        election_ns: The longest election; None before the first.
        written_ns: When the last write was acknowledged.
        outage_ns: The longest time between two acknowledged writes since the last recovery.
        rest_ns: The pause that the last outages have earned.
    """

    wait_max_ns: int
    elect_ns: int
    recover_ns: int
    elects: bool = True
    election_ns: int | None = None
    written_ns: int = 0
    outage_ns: int = 0
    rest_ns: int = 0

    @property
    def spare_ns(self) -> int:
        """Ample time for one more election."""
        return 3 * (self.election_ns or 0) + USUAL_OUTAGE_NS

    def limit_wait_ns(self, fault: PlannedFault) -> int:
        """How long a fault waits for what it lasts `until`."""
        if fault.until == "elected" and self.election_ns is not None:
            # Not every such fault causes an election, so it waits only as long as one would take.
            return min(self.elect_ns, 2 * self.election_ns)
        return self.elect_ns

    def with_election(self, took_ns: int) -> Pace:
        longest_ns = max(took_ns, self.election_ns or 0)
        return replace(self, election_ns=longest_ns, elect_ns=min(self.wait_max_ns, max(self.elect_ns, 2 * longest_ns)))

    def without_election(self) -> Pace:
        """Wait twice as long next time, unless the system has shown how long it needs, or never elects."""
        if self.election_ns is not None or not self.elects:
            return self
        return replace(self, elect_ns=min(2 * self.elect_ns, self.wait_max_ns, ELECTION_NS_MAX))

    def with_write(self, now_ns: int) -> Pace:
        return replace(self, written_ns=now_ns, outage_ns=max(self.outage_ns, now_ns - self.written_ns))

    def with_recovery(self) -> Pace:
        rest_ns = max(self.outage_ns - USUAL_OUTAGE_NS, round(self.rest_ns * REST_DECAY))
        return replace(self, outage_ns=0, rest_ns=min(rest_ns, self.wait_max_ns // 2))


class EpisodeScript(msgspec.Struct, frozen=True, kw_only=True):
    """The faults of a list that belong to episodes. Build it with `of`.

    Attributes:
        episodes: The indexes of each episode's faults.
        end_ns: When the main phase ends.
        number: The position of the current episode.
        steps: The progress of its faults.
        healed_ns: When the episode before it ended.
        recovered_ns: When a write succeeded after that; None if none has.
        leader: The leader that was seen last.
        is_blind: Whether no leader can be seen in this system.
        writers: The processes whose write began after the last fault was injected or lifted.
    """

    faults: tuple[PlannedFault, ...]
    episodes: tuple[tuple[int, ...], ...]
    pace: Pace
    end_ns: int
    number: int = -1
    steps: tuple[FaultProgress, ...] = ()
    healed_ns: int = 0
    recovered_ns: int | None = None
    leader: str | None = None
    is_blind: bool = False
    writers: frozenset[int | str] = frozenset()

    @classmethod
    def of(cls, faults: Sequence[PlannedFault], patience: Patience, time_limit_s: float) -> EpisodeScript:
        """Build the script for a system with this `patience`, and a main phase of this length."""
        indexes = [index for index, fault in enumerate(faults) if fault.episode]
        episodes = tuple(tuple(group) for _, group in groupby(indexes, key=lambda index: faults[index].episode))
        wait_max_ns = _to_ns(time_limit_s * WAIT_SHARE)
        pace = Pace(
            wait_max_ns=wait_max_ns,
            elect_ns=min(wait_max_ns, _to_ns(patience.elect_s)),
            recover_ns=min(wait_max_ns, _to_ns(patience.recover_s)),
            elects=patience.elects,
        )
        script = cls(faults=tuple(faults), episodes=episodes, pace=pace, end_ns=_to_ns(time_limit_s))
        return script._begin_next_episode(0)

    # ── what happens next ────────────────────────────────────────────────────────────────────────────────────────────

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """The next start or stop."""
        if not self.steps:
            return None
        if not ctx.is_free(NEMESIS):
            return BUSY, self
        due = []
        for position, step in enumerate(self.steps):
            due_ns = self._find_due_ns(position)
            if due_ns is not None:
                # Of all that is due now, stops come first: a start may need what they release.
                due.append((max(due_ns, step.retry_ns, ctx.time_ns), step.state == "waiting", due_ns, position))
        if not due:
            return FAR, self
        at_ns, starts, _, position = min(due)
        step = self.steps[position]
        fault = self.faults[step.index]
        if starts:
            op = Op(process=NEMESIS, time=at_ns, f=f"start-{fault.kind}", value=self._describe_start(position))
            tried_ns = at_ns if step.tried_ns is None else step.tried_ns
            return op, self._with_step(position, replace(step, state="starting", tried_ns=tried_ns))
        op = Op(process=NEMESIS, time=at_ns, f=f"stop-{fault.kind}", value={"planned": step.index})
        return op, self._with_step(position, replace(step, state="stopping"))

    def _find_due_ns(self, position: int) -> int | None:
        """When a step starts or stops unless an event brings that forward; None if it waits for another step."""
        step = self.steps[position]
        fault = self.faults[step.index]
        if step.state == "in force":
            release_ns = self._find_release_ns(step)
            return None if release_ns is None else release_ns + _to_ns(fault.duration_s or 0.0)
        if step.state != "waiting":
            return None
        if position == 0:
            ready_ns = self.healed_ns + self.pace.recover_ns if self.recovered_ns is None else self.recovered_ns
            return ready_ns + min(self.pace.wait_max_ns, max(_to_ns(fault.at_s), self.pace.rest_ns))
        if self._waits_for_its_kind(position):
            return None
        before = self.steps[position - 1]
        if fault.cue == "started":
            cue_ns = before.began_ns
        elif fault.cue == "replaced" and before.served_ns is not None:
            cue_ns = before.served_ns
            if fault.until and cue_ns + _to_ns(fault.at_s) + self.pace.spare_ns > self.end_ns:
                # The final heal would lift it before the election, and a store without a disk need not survive that.
                return None
        elif fault.cue == "replaced":
            return before.ended_ns  # to be given up
        else:
            cue_ns = before.ended_ns
        return None if cue_ns is None else cue_ns + _to_ns(fault.at_s)

    def _waits_for_its_kind(self, position: int) -> bool:
        """Whether an earlier fault of the same kind is in force. Two cuts, for example, cannot be told apart."""
        kind = self.faults[self.steps[position].index].kind
        return any(self.faults[step.index].kind == kind and step.ended_ns is None for step in self.steps[:position])

    def _find_release_ns(self, step: FaultProgress) -> int | None:
        """When the duration of a fault in force begins to count; None if it waits for another step."""
        assert step.began_ns is not None
        fault = self.faults[step.index]
        if not fault.until:
            return step.began_ns
        if fault.until == "last":
            return self.steps[-1].began_ns
        happened_ns = step.elected_ns if fault.until == "elected" and not self.is_blind else step.served_ns
        if happened_ns is None:
            return step.began_ns + self.pace.limit_wait_ns(fault)
        if self.is_blind:
            return max(happened_ns, step.began_ns + round(self.pace.elect_ns * BLIND_SHARE))
        return happened_ns

    def _describe_start(self, position: int) -> dict[str, Any]:
        """The value of the operation that starts a fault; see `FaultNemesis`."""
        value: dict[str, Any] = {"planned": self.steps[position].index}
        if position > 0 and self.steps[position - 1].node is not None:
            value["node"] = self.steps[position - 1].node
        if self._has_missed_its_cue(position):
            value["missed"] = "no successor of the leader was seen"
        return value

    def _has_missed_its_cue(self, position: int) -> bool:
        if position == 0 or self.faults[self.steps[position].index].cue != "replaced":
            return False
        before = self.steps[position - 1]
        return before.elected_ns is None or before.served_ns is None

    # ── what has happened ────────────────────────────────────────────────────────────────────────────────────────────

    def update(self, ctx: Context, event: Op) -> Generator:
        if not self.steps:
            return self
        if is_write(event):
            return self._follow_write(event)
        if event.process != NEMESIS or event.type == "invoke" or not isinstance(event.value, dict):
            return self
        if event.f == LEADER_SEEN:
            return self._follow_leader(event.value["node"], event.time or 0)
        for position, step in enumerate(self.steps):
            if step.index == event.value.get("planned"):
                return self._follow_fault(position, event)
        return self

    def _follow_write(self, event: Op) -> EpisodeScript:
        if event.type == "invoke":
            return replace(self, writers=self.writers | {event.process})
        if event.type != "ok":
            return replace(self, writers=self.writers - {event.process})
        now_ns = event.time or 0
        pace = self.pace.with_write(now_ns)
        if event.process not in self.writers:
            return replace(self, pace=pace)
        if self.recovered_ns is None and self.steps[0].state == "waiting":
            return replace(self, pace=pace.with_recovery(), recovered_ns=now_ns)
        steps = []
        for step in self.steps:
            has_successor = step.elected_ns is not None or self.is_blind
            is_served = step.state == "in force" and has_successor and step.served_ns is None
            steps.append(replace(step, served_ns=now_ns) if is_served else step)
        return replace(self, pace=pace, steps=tuple(steps))

    def _follow_leader(self, leader: str | None, now_ns: int) -> EpisodeScript:
        pace = self.pace
        steps = []
        for step in self.steps:
            is_replaced = step.state == "in force" and step.elected_ns is None and leader not in (None, step.leader)
            steps.append(replace(step, elected_ns=now_ns) if is_replaced else step)
            if is_replaced and step.began_ns is not None and self.faults[step.index].until in ("elected", "served"):
                pace = pace.with_election(now_ns - step.began_ns)
        return replace(self, leader=leader, is_blind=leader is None, pace=pace, steps=tuple(steps))

    def _follow_fault(self, position: int, event: Op) -> EpisodeScript:
        step = self.steps[position]
        now_ns = event.time or 0
        pace = self.pace
        is_refused = event.type == "fail" and event.error != NOTHING_TO_LIFT
        if step.state == "starting" and is_refused:
            is_hopeless = self._has_missed_its_cue(position) or now_ns - (step.tried_ns or 0) >= pace.elect_ns
            if is_hopeless:
                step = replace(step, state="refused", began_ns=now_ns, ended_ns=now_ns)
            else:
                step = replace(step, state="waiting", retry_ns=now_ns + RETRY_NS)
        elif step.state == "starting":
            nodes = event.value.get("nodes") or [None]
            # If a successor was seen during the injection, the leader that was hit is the one to be replaced.
            hit_leader = event.value.get("roles") == ["leader"]
            leader = nodes[0] if hit_leader else self.leader
            step = replace(step, state="in force", began_ns=now_ns, node=nodes[0], leader=leader)
            if self.leader not in (None, leader):
                step = replace(step, elected_ns=now_ns)
        elif is_refused:
            step = replace(step, state="in force", retry_ns=now_ns + RETRY_NS)
        else:
            if self.faults[step.index].until == "served" and step.elected_ns is None and not self.is_blind:
                pace = pace.without_election()
            step = replace(step, state="over", ended_ns=now_ns)
        script = replace(self._with_step(position, step), pace=pace, writers=frozenset())
        if all(each.ended_ns is not None for each in script.steps):
            return script._begin_next_episode(now_ns)
        return script

    def _begin_next_episode(self, now_ns: int) -> EpisodeScript:
        number = self.number + 1
        indexes = self.episodes[number] if number < len(self.episodes) else ()
        steps = tuple(FaultProgress(index=index) for index in indexes)
        return replace(self, number=number, steps=steps, healed_ns=now_ns, recovered_ns=None)

    def _with_step(self, position: int, step: FaultProgress) -> EpisodeScript:
        return replace(self, steps=(*self.steps[:position], step, *self.steps[position + 1 :]))


def _to_ns(seconds: float) -> int:
    return round(seconds * SECOND_NS)
