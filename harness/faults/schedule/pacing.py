"""Executes episodes at the pace of the system. Like all generators, the script is an immutable value.

    cut the leader ├── successor elected ── its first write ── duration_s ──┤ first write ── pause ──├ next episode

The script learns of leaders from `LEADER_SEEN` events, and knows that the system serves when a write is acknowledged.
After a long outage it pauses about as long, so a system that recovers slowly gets fewer faults, and still has time to
serve. Every wait is bounded, so even a system that never elects or never recovers gets faults.

`plan/script.py` explains the fields `cue` and `until`, which say what a fault waits for.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from splitbrain.harness.faults.schedule.script import AWAITING_TRIGGER, RETRY_NS, SECOND_NS, Stage
from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history.faults import NOTHING_TO_LIFT
from splitbrain.harness.history.functions import may_write
from splitbrain.harness.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.harness.interfaces.product_protocol import Patience
from splitbrain.harness.plan.script import PlannedFault

WAIT_SHARE: Final = 1 / 3
"""The largest share of the main phase that one wait may take."""
ELECTION_NS_MAX: Final = 120 * SECOND_NS
USUAL_OUTAGE_NS: Final = SECOND_NS
"""An outage up to this length causes no extra pause."""
REST_DECAY: Final = 2 / 3
"""The share of an extra pause that is kept for the next episode. Otherwise long and short pauses would alternate."""
HIDDEN_ELECTION_SHARE: Final = 0.2
"""Where no leader can be seen, an election is assumed to take at least this share of the longest wait for one."""


class FaultProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of one fault of the current episode. Times are on the history's clock; None means not yet.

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
    stage: Stage = "waiting"
    tried_ns: int | None = None
    retry_ns: int = 0
    began_ns: int | None = None
    ended_ns: int | None = None
    node: str | None = None
    leader: str | None = None
    elected_ns: int | None = None
    served_ns: int | None = None


class Pace(msgspec.Struct, frozen=True, kw_only=True):
    """How fast the system has been so far, and how long the script therefore waits. Times are in nanoseconds.

    Attributes:
        wait_max_ns: The limit of every wait.
        elect_ns: How long to wait for a successor.
        recover_ns: How long to wait for service after an episode.
        elects: Whether the system replaces a leader by itself.
        longest_election_ns: None before the first election.
        written_ns: When the last write was acknowledged.
        outage_ns: The longest time between two acknowledged writes since the last recovery.
        rest_ns: The extra pause before the next episode, because of recent outages.
    """

    wait_max_ns: int
    elect_ns: int
    recover_ns: int
    elects: bool = True
    longest_election_ns: int | None = None
    written_ns: int = 0
    outage_ns: int = 0
    rest_ns: int = 0

    @property
    def spare_ns(self) -> int:
        """Ample time for one more election."""
        return 3 * (self.longest_election_ns or 0) + USUAL_OUTAGE_NS

    def limit_wait_ns(self, fault: PlannedFault) -> int:
        """Return how long a fault waits for its `until` event."""
        if fault.until == "elected" and self.longest_election_ns is not None:
            # Not every such fault causes an election, so it waits only as long as one would take.
            return min(self.elect_ns, 2 * self.longest_election_ns)
        return self.elect_ns

    def with_election(self, took_ns: int) -> Pace:
        longest_ns = max(took_ns, self.longest_election_ns or 0)
        elect_ns = max(self.elect_ns, 2 * longest_ns)
        return replace(self, longest_election_ns=longest_ns, elect_ns=min(elect_ns, self.wait_max_ns))

    def without_election(self) -> Pace:
        """Wait twice as long next time, unless the system has shown how long it needs, or never elects."""
        if self.longest_election_ns is not None or not self.elects:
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
        episode_index: The position of the current episode in `episodes`.
        steps: The progress of each of its faults; empty after the last episode.
        healed_ns: When the previous episode ended.
        recovered_ns: When a write succeeded after that; None if none has.
        leader: The leader that was seen last.
        is_leader_hidden: Whether no leader can be seen in this system.
        writers: The processes whose write began after the last fault was injected or lifted. Only their success shows
            that the system serves now.
    """

    faults: tuple[PlannedFault, ...]
    episodes: tuple[tuple[int, ...], ...]
    pace: Pace
    end_ns: int
    episode_index: int = -1
    steps: tuple[FaultProgress, ...] = ()
    healed_ns: int = 0
    recovered_ns: int | None = None
    leader: str | None = None
    is_leader_hidden: bool = False
    writers: frozenset[int | str] = frozenset()

    @classmethod
    def of(cls, faults: Sequence[PlannedFault], patience: Patience, time_limit_s: float) -> EpisodeScript:
        """Build the script for a system with this `patience`, and a main phase of this length."""
        indexes = [index for index, fault in enumerate(faults) if fault.episode]
        groups = groupby(indexes, key=lambda index: faults[index].episode)
        episodes = tuple(tuple(group) for _, group in groups)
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
        """Emit the next start or stop."""
        if not self.steps:
            return None
        if not ctx.is_free(NEMESIS):
            return BUSY, self
        candidates = []
        for position, step in enumerate(self.steps):
            due_ns = self._find_due_ns(position)
            if due_ns is not None:
                at_ns = max(due_ns, step.retry_ns, ctx.time_ns)
                is_start = step.stage == "waiting"
                # At equal times, stops sort first: a start may need what they release.
                candidates.append((at_ns, is_start, due_ns, position))
        if not candidates:
            return AWAITING_TRIGGER, self

        at_ns, is_start, _, position = min(candidates)
        step = self.steps[position]
        kind = self._fault_at(position).kind
        if is_start:
            op = Op(process=NEMESIS, time=at_ns, f=f"start-{kind}", value=self._build_start_value(position))
            tried_ns = at_ns if step.tried_ns is None else step.tried_ns
            step = replace(step, stage="starting", tried_ns=tried_ns)
        else:
            op = Op(process=NEMESIS, time=at_ns, f=f"stop-{kind}", value={"planned": step.index})
            step = replace(step, stage="stopping")
        return op, self._with_step(position, step)

    def _find_due_ns(self, position: int) -> int | None:
        """Return when a step starts or stops, unless an event comes first; None if it waits for another step."""
        stage = self.steps[position].stage
        if stage == "in force":
            return self._find_stop_ns(position)
        if stage != "waiting":
            return None
        if position == 0:
            return self._find_episode_start_ns()
        return self._find_start_ns(position)

    def _find_episode_start_ns(self) -> int:
        """Return when the first fault starts: a pause after the system serves again, or after that wait times out."""
        ready_ns = self.recovered_ns
        if ready_ns is None:
            ready_ns = self.healed_ns + self.pace.recover_ns
        pause_ns = max(_to_ns(self._fault_at(0).at_s), self.pace.rest_ns)
        return ready_ns + min(pause_ns, self.pace.wait_max_ns)

    def _find_start_ns(self, position: int) -> int | None:
        """Return when a later fault starts: `at_s` after its cue, which is an event of the fault before it."""
        if self._waits_for_its_kind(position):
            return None
        fault = self._fault_at(position)
        previous = self.steps[position - 1]
        delay_ns = _to_ns(fault.at_s)
        if fault.cue == "replaced":
            if previous.served_ns is None:
                # If the previous fault ends without a successor, this one is due at once, and is then given up.
                return previous.ended_ns
            start_ns = previous.served_ns + delay_ns
            if fault.until and start_ns + self.pace.spare_ns > self.end_ns:
                # The final heal would lift it before the election, and a store without a disk need not survive that.
                return None
            return start_ns
        cue_ns = previous.began_ns if fault.cue == "started" else previous.ended_ns
        if cue_ns is None:
            return None
        return cue_ns + delay_ns

    def _waits_for_its_kind(self, position: int) -> bool:
        """Whether an earlier fault of the same kind has not ended. Two cuts, for example, cannot be told apart."""
        kind = self._fault_at(position).kind
        return any(self.faults[step.index].kind == kind and step.ended_ns is None for step in self.steps[:position])

    def _find_stop_ns(self, position: int) -> int | None:
        """Return when an active fault is lifted: `duration_s` after its `until` event."""
        until_ns = self._find_until_ns(position)
        if until_ns is None:
            return None
        return until_ns + _to_ns(self._fault_at(position).duration_s or 0.0)

    def _find_until_ns(self, position: int) -> int | None:
        """Return when an active fault's `until` event happened, or when the wait for it times out."""
        step = self.steps[position]
        fault = self._fault_at(position)
        assert step.began_ns is not None
        if not fault.until:
            return step.began_ns
        if fault.until == "last":
            return self.steps[-1].began_ns
        # If no leader can be seen, an acknowledged write is the only sign of an election.
        waits_for_election = fault.until == "elected" and not self.is_leader_hidden
        happened_ns = step.elected_ns if waits_for_election else step.served_ns
        if happened_ns is None:
            return step.began_ns + self.pace.limit_wait_ns(fault)
        if self.is_leader_hidden:
            return max(happened_ns, step.began_ns + round(self.pace.elect_ns * HIDDEN_ELECTION_SHARE))
        return happened_ns

    def _build_start_value(self, position: int) -> dict[str, Any]:
        """Return the value of the operation that starts a fault. `FaultNemesis` explains its fields."""
        value: dict[str, Any] = {"planned": self.steps[position].index}
        if position > 0 and self.steps[position - 1].node is not None:
            value["node"] = self.steps[position - 1].node
        if self._has_missed_its_cue(position):
            value["missed"] = "no successor of the leader was seen"
        return value

    def _has_missed_its_cue(self, position: int) -> bool:
        if position == 0 or self._fault_at(position).cue != "replaced":
            return False
        previous = self.steps[position - 1]
        return previous.elected_ns is None or previous.served_ns is None

    # ── what has happened ────────────────────────────────────────────────────────────────────────────────────────────

    def update(self, ctx: Context, event: Op) -> Generator:
        if not self.steps:
            return self
        if may_write(event):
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
        if self.recovered_ns is None and self.steps[0].stage == "waiting":  # the first success between two episodes
            return replace(self, pace=pace.with_recovery(), recovered_ns=now_ns)
        steps = []
        for step in self.steps:
            has_successor = step.elected_ns is not None or self.is_leader_hidden
            if step.stage == "in force" and has_successor and step.served_ns is None:
                step = replace(step, served_ns=now_ns)
            steps.append(step)
        return replace(self, pace=pace, steps=tuple(steps))

    def _follow_leader(self, leader: str | None, now_ns: int) -> EpisodeScript:
        pace = self.pace
        steps = []
        for step in self.steps:
            is_successor = leader is not None and leader != step.leader
            if step.stage == "in force" and step.elected_ns is None and is_successor:
                step = replace(step, elected_ns=now_ns)
                if step.began_ns is not None and self.faults[step.index].until in ("elected", "served"):
                    pace = pace.with_election(now_ns - step.began_ns)
            steps.append(step)
        return replace(self, leader=leader, is_leader_hidden=leader is None, pace=pace, steps=tuple(steps))

    def _follow_fault(self, position: int, event: Op) -> EpisodeScript:
        """Handle the completion of a step's start or stop."""
        step = self.steps[position]
        now_ns = event.time or 0
        pace = self.pace
        is_refused = event.type == "fail" and event.error != NOTHING_TO_LIFT
        if step.stage == "starting" and is_refused:
            step = self._step_after_refused_start(position, now_ns)
        elif step.stage == "starting":
            step = self._step_after_start(step, event)
        elif is_refused:  # it could not be lifted
            step = replace(step, stage="in force", retry_ns=now_ns + RETRY_NS)
        else:
            has_waited_in_vain = self._fault_at(position).until == "served" and step.elected_ns is None
            if has_waited_in_vain and not self.is_leader_hidden:
                pace = pace.without_election()
            step = replace(step, stage="over", ended_ns=now_ns)

        script = self._with_step(position, step)
        script = replace(script, pace=pace, writers=frozenset())
        if all(step.ended_ns is not None for step in script.steps):
            return script._begin_next_episode(now_ns)
        return script

    def _step_after_refused_start(self, position: int, now_ns: int) -> FaultProgress:
        """Retry for as long as an election may take. Then give the fault up."""
        step = self.steps[position]
        trying_ns = now_ns - (step.tried_ns or 0)
        if self._has_missed_its_cue(position) or trying_ns >= self.pace.elect_ns:
            return replace(step, stage="refused", began_ns=now_ns, ended_ns=now_ns)
        return replace(step, stage="waiting", retry_ns=now_ns + RETRY_NS)

    def _step_after_start(self, step: FaultProgress, completion: Op) -> FaultProgress:
        now_ns = completion.time or 0
        nodes = completion.value.get("nodes")
        node = nodes[0] if nodes else None
        # A successor may have been seen during the injection. Then the leader that was hit is already replaced.
        has_hit_leader = completion.value.get("roles") == ["leader"]
        leader = node if has_hit_leader else self.leader
        step = replace(step, stage="in force", began_ns=now_ns, node=node, leader=leader)
        if self.leader is not None and self.leader != leader:
            step = replace(step, elected_ns=now_ns)
        return step

    def _begin_next_episode(self, now_ns: int) -> EpisodeScript:
        episode_index = self.episode_index + 1
        steps: tuple[FaultProgress, ...] = ()
        if episode_index < len(self.episodes):
            steps = tuple(FaultProgress(index=index) for index in self.episodes[episode_index])
        return replace(self, episode_index=episode_index, steps=steps, healed_ns=now_ns, recovered_ns=None)

    def _fault_at(self, position: int) -> PlannedFault:
        return self.faults[self.steps[position].index]

    def _with_step(self, position: int, step: FaultProgress) -> EpisodeScript:
        steps = list(self.steps)
        steps[position] = step
        return replace(self, steps=tuple(steps))


def _to_ns(seconds: float) -> int:
    return round(seconds * SECOND_NS)
