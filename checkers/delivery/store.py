"""Searches for an execution of a key-value store that explains the writes and the events of a history.

    put a → revision 2, delete a → timeout, delete a → "no such key" at revision 3     the first delete got revision 3

Most writes are *fixed*: their response reports their revision. The others are *floating*. The search places a floating
write only to reach a goal, and there are three types of goal:

    a revision      an event shows it, so some write must have created it
    a `Write`       it was acknowledged without a revision, so it must have happened somewhere
    a `Fact`        a key had a certain state at some point, so the last write before that must have left it

A placed write can add facts and invalidate existing ones. At a dead end, the search undoes the latest placement that
contributed to it, and skips the placements in between. So unrelated timeouts cost nothing.

Cost: O(n log n), plus a search that is exponential at worst in the number of floating writes that compete.
Source: conflict-directed backjumping is from Prosser, Computational Intelligence, 1993.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from fractions import Fraction
from functools import cached_property
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import Token
from splitbrain.checkers.core.wording import format_plain, format_value
from splitbrain.history.operations import NEVER

Position = tuple[int, int | Fraction]
"""A place in the order of writes: (revision, rank).

(5, AT) is the write that got revision 5. (5, NOOP) are the writes that changed nothing while the store was at 5. Higher
ranks are floating writes in the unused revisions after 5; they get their numbers when the search is over.
"""
AT: Final = 0
NOOP: Final = 1
FIRST: Final[Position] = (-1, AT)
LAST: Final[Position] = (NEVER, AT)

_position: Final = attrgetter("position")
_floor: Final = attrgetter("floor")
_invoke: Final = attrgetter("call.invoke")


class Presence(Enum):
    """The state of a key whose value is unknown or absent."""

    ABSENT = "absent"
    PRESENT = "present"


ABSENT: Final = Presence.ABSENT
PRESENT: Final = Presence.PRESENT


class Change(msgspec.Struct, gc=False, eq=False):
    """A change of a key.

    Attributes:
        state: The token of `value`, or ABSENT for a deletion.
        call: The call that revealed it: a write, or a call of `events`.
    """

    key: str
    value: Any
    state: Token
    revision: int
    call: Call

    def __str__(self) -> str:
        action = "the deletion of" if self.state is ABSENT else f"the put of {format_value(self.value)} to"
        return f"{action} {format_plain(self.key)} at revision {self.revision}"


class KeyEffect(NamedTuple):
    """The effect of a write on one key. `existed` is the response to a delete, if there is one."""

    state: Token
    existed: bool | None = None

    @property
    def is_change(self) -> bool:
        """Whether it certainly changes the key."""
        return self.state is not ABSENT or self.existed is True


class Write(msgspec.Struct, gc=False, eq=False):
    """A put, delete or txn that did not fail.

    Attributes:
        effects: What it does to each key.
        revision: The revision in its response, if any.
        floor: The highest revision that any client had seen when it began.
        ceiling: For a floating write, the first position of a fixed write that began after it had ended.
        position: None while it is not placed.
        is_noop: Whether it is placed as a write that changes nothing.
    """

    call: Call
    effects: dict[str, KeyEffect]
    revision: int | None
    floor: int = -1
    ceiling: Position = LAST
    position: Position | None = None
    is_noop: bool = False

    @property
    def is_change(self) -> bool:
        """Whether it certainly changes a key, if it happens."""
        return any(effect.is_change for effect in self.effects.values())

    @property
    def found_nothing(self) -> bool:
        """Whether it only deletes, and its response says that none of its keys existed."""
        return all(effect.existed is False for effect in self.effects.values())


class Fact(msgspec.Struct, gc=False, eq=False):
    """The state of a key just before a position.

    Attributes:
        state: A token, ABSENT or PRESENT. An event's previous value null, the token None, may also mean ABSENT.
        source: The write whose placement implies it, or the event or the read that reports it.
        value: The previous value in that event, or the result of that read.
    """

    key: str
    position: Position
    state: Token
    source: Write | Change
    value: Any = None

    def allows(self, state: Token) -> bool:
        """Whether the fact is true of a key in this state."""
        if self.state is PRESENT:
            return state is not ABSENT
        return bool(state == self.state) or (self.state is None and state is ABSENT)


class KeyVersion(NamedTuple):
    """The state of a key from a position on. Its source is None for the empty store."""

    position: Position
    state: Token
    source: Write | Change | None


Goal = int | Write | Fact
Agenda = tuple[Goal, "Agenda"] | None
"""A linked stack, so that a choice can keep the goals that were left when it was made."""


class DeadEnd(NamedTuple):
    """A goal that cannot be reached.

    Attributes:
        before: For a fact, the version that contradicts it.
        conflicts: The placed writes that conflict with it.
    """

    goal: Goal
    before: KeyVersion | None
    conflicts: list[Write]


class _Placement(NamedTuple):
    """A position for a floating write. A no-op write changes nothing, and so uses up no revision."""

    write: Write
    position: Position
    is_noop: bool = False


@dataclass
class _ChoicePoint:
    """A goal, and the ways to reach it that are left.

    Attributes:
        rest: The goals that were left when this one was taken.
        conflict_set: The placed writes that created the goal, or that made one of its options fail.
        write: The write of the option that is being tried.
        dead_end: The dead end of the first option, which is reported if all options fail.
    """

    goal: Goal
    rest: Agenda
    options: Iterator[_Placement]
    conflict_set: set[Write]
    write: Write | None = None
    dead_end: DeadEnd | None = None


class _FloatingWrites:
    """Floating writes. They are added in order of invocation, so their floors grow."""

    def __init__(self) -> None:
        self.acknowledged: list[Write] = []
        self.indeterminate: list[Write] = []
        self._highest_ceilings: list[Position] = []  # for each prefix of `acknowledged`

    def add(self, write: Write) -> None:
        if not write.call.ok:
            self.indeterminate.append(write)
            return
        self.acknowledged.append(write)
        highest = write.ceiling
        if self._highest_ceilings:
            highest = max(highest, self._highest_ceilings[-1])
        self._highest_ceilings.append(highest)

    def list_between(self, after: Position, before: Position) -> Iterator[Write]:
        """Yield the writes that real time may allow there: acknowledged ones, then the others, latest first."""
        last_revision, _ = before
        first = bisect_left(self._highest_ceilings, after)
        yield from self.acknowledged[first : bisect_right(self.acknowledged, last_revision, key=_floor)]
        yield from reversed(self.indeterminate[: bisect_right(self.indeterminate, last_revision, key=_floor)])


@dataclass
class _KeyTimeline:
    """The versions of a key and the facts about it, both sorted by position, and its floating writes."""

    versions: list[KeyVersion] = field(default_factory=lambda: [KeyVersion(FIRST, ABSENT, None)])
    facts: list[Fact] = field(default_factory=list)
    floating: _FloatingWrites = field(default_factory=_FloatingWrites)

    def find_version_before(self, position: Position) -> KeyVersion:
        earlier_count = bisect_left(self.versions, position, key=_position)
        return self.versions[max(0, earlier_count - 1)]


class StoreSearch:
    """The search for one history.

    Args:
        writes: In order of invocation, with their floors. The fixed ones have their positions.
        known: The known changes, by revision and key.
        facts: The key states that events and historical reads report.
        is_watched: Whether a stream would have delivered a change of this key at this revision.
        bounds: The revisions after which a stream begins or ends, and those that were read.
    """

    def __init__(
        self,
        writes: Sequence[Write],
        known: Mapping[int, Mapping[str, Change]],
        facts: Iterable[Fact],
        is_watched: Callable[[str, int], bool],
        bounds: Iterable[int],
    ) -> None:
        self._writes = writes
        self._known = known
        self._is_watched = is_watched
        self._bounds = bounds
        self._floating = [write for write in writes if write.position is None]
        self._floating_ends = sorted(write.call.response for write in self._floating if write.call.ok)
        self._fixed_revisions: set[int] = set()
        self._timelines: defaultdict[str, _KeyTimeline] = defaultdict(_KeyTimeline)
        # The floating writes that would leave a key in a state.
        self._candidates: defaultdict[tuple[str, Token], _FloatingWrites] = defaultdict(_FloatingWrites)
        # The floating writes that are placed, sorted in two ways.
        self._placed_by_position: list[Write] = []
        self._placed_by_invoke: list[Write] = []

        for revision, changes in with_deadline_checks(known.items()):
            for change in changes.values():
                self._timelines[change.key].versions.append(KeyVersion((revision, AT), change.state, change))
        for fact in facts:
            self._timelines[fact.key].facts.append(fact)
        self._set_ceilings()
        self._index_writes()
        for timeline in self._timelines.values():
            timeline.versions.sort(key=_position)
            timeline.facts.sort(key=_position)

    def _set_ceilings(self) -> None:
        fixed = [write for write in self._writes if write.position is not None]
        ceiling = LAST
        # Invariant: `ceiling` is the lowest position among the fixed writes that began after this write had ended.
        for write in sorted(self._floating, key=attrgetter("call.response"), reverse=True):
            while fixed and fixed[-1].call.invoke > write.call.response:
                ceiling = min(ceiling, _position(fixed.pop()))
            write.ceiling = ceiling

    def _index_writes(self) -> None:
        """Record the effects of the fixed writes, and index the floating ones."""
        for write in with_deadline_checks(self._writes):
            if write.position is None:
                for key, effect in write.effects.items():
                    self._timelines[key].floating.add(write)
                    self._candidates[key, effect.state].add(write)
                continue
            if not write.is_noop:
                revision, _ = write.position
                self._fixed_revisions.add(revision)
            for key, version in self._list_versions(write):
                self._timelines[key].versions.append(version)
            for fact in self._list_facts(_Placement(write, write.position, write.is_noop)):
                self._timelines[fact.key].facts.append(fact)

    def search(self) -> DeadEnd | None:
        """Place the floating writes that are needed. Returns None if every goal is reached."""
        goals: list[Goal] = list(self._known.keys() - self._fixed_revisions)
        goals += [write for write in self._floating if write.call.ok]
        for timeline in self._timelines.values():
            goals += [fact for fact in timeline.facts if not self._is_reached(fact)]
        agenda = _push(sorted(goals, key=_find_last_position), None)
        choices: list[_ChoicePoint] = []
        # Invariant: each choice has placed one write, and every goal that is not reached is on the agenda.
        while agenda:
            goal, agenda = agenda
            if self._is_reached(goal):
                continue
            conflict_set: set[Write] = set()
            choices.append(
                _ChoicePoint(
                    goal=goal, rest=agenda, options=self._list_options(goal, conflict_set), conflict_set=conflict_set
                )
            )
            placement = next(choices[-1].options, None)
            while placement is None:
                dead_end = self._jump_back(choices)
                if not choices:
                    return dead_end
                placement = next(choices[-1].options, None)
            choices[-1].write = placement.write
            agenda = _push(self._place(placement), choices[-1].rest)
        return None

    def list_execution(self) -> list[list[int]]:
        """After a search that succeeded, return [invocation, revision] of each write that happened, in order."""
        happened = [write for write in self._writes if write.position is not None]
        execution = []
        revision = -1
        for write in sorted(happened, key=_position):
            base_revision, rank = _position(write)
            revision = max(revision, base_revision)
            if rank > NOOP and not write.is_noop:  # it takes the next unused revision
                revision += 1
            execution.append([write.call.invoke, revision])
        return execution

    def list_candidates(self, change: Change) -> list[Write]:
        """Return the floating writes that would leave a key as this change did."""
        candidates = self._candidates[change.key, change.state]
        return [*reversed(candidates.indeterminate), *reversed(candidates.acknowledged)]

    def find_incompatibility(self, write: Write, revision: int) -> str | None:
        """Identify a key whose events rule out that a write got this revision."""
        changes = self._known.get(revision, {})
        for key, change in changes.items():
            effect = write.effects.get(key)
            if effect is None or effect.state != change.state or effect.existed is False:
                return key
        for key, effect in write.effects.items():
            if effect.is_change and key not in changes and self._is_watched(key, revision):
                return key
        return None

    # ── choices ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _is_reached(self, goal: Goal) -> bool:
        if isinstance(goal, Fact):
            return goal.allows(self._timelines[goal.key].find_version_before(goal.position).state)
        if isinstance(goal, Write):
            return goal.position is not None
        return bool(self._list_placed((goal, AT), (goal, NOOP)))

    def _jump_back(self, choices: list[_ChoicePoint]) -> DeadEnd:
        """Drop the last, exhausted choice, and backjump to the latest placement in its conflict set."""
        check_deadline()
        failed = choices.pop()
        dead_end = failed.dead_end or self._build_dead_end(failed)
        while choices:
            choice = choices[-1]
            assert choice.write is not None
            self._remove(choice.write)
            if choice.write not in failed.conflict_set:
                choices.pop()
                continue
            choice.conflict_set |= failed.conflict_set - {choice.write}
            # If a write was only tried to explain a fact, the report is about that fact and not about the write.
            fails_by_own_fact = isinstance(dead_end.goal, Fact) and dead_end.goal.source is choice.write
            if choice.dead_end is None and not (fails_by_own_fact and isinstance(choice.goal, Fact)):
                choice.dead_end = dead_end
            break
        return dead_end

    def _build_dead_end(self, choice: _ChoicePoint) -> DeadEnd:
        goal = choice.goal
        before = None
        if isinstance(goal, Fact):
            before = self._timelines[goal.key].find_version_before(goal.position)
        return DeadEnd(goal=goal, before=before, conflicts=sorted(choice.conflict_set, key=_invoke))

    def _list_options(self, goal: Goal, conflict_set: set[Write]) -> Iterator[_Placement]:
        """Yield each placement that would reach a goal, and add to `conflict_set` what rules out the others."""
        writes, after, before = self._find_candidates(goal, conflict_set)
        tried = set()
        for write in writes:
            if write.ceiling < after:
                continue
            if write.position is not None:  # it is used elsewhere
                conflict_set.add(write)
                continue
            placements = self._list_placements(write, after, before, may_be_noop=write is goal)
            for placement in self._put_easy_first(placements):
                check_deadline()
                # Of indeterminate writes that are equivalent, try only the latest: the others fit wherever it does.
                signature = (self._classify(write), placement.position, placement.is_noop)
                if signature in tried:
                    continue
                conflicts = self._list_conflicts(placement)
                conflict_set.update(conflicts)
                if not conflicts:
                    tried.add(signature)
                    yield placement

    def _find_candidates(self, goal: Goal, conflict_set: set[Write]) -> tuple[Iterable[Write], Position, Position]:
        """Return the writes that could reach a goal, and the positions between which one must lie.

        The placed writes that created the goal are added to `conflict_set`.
        """
        if isinstance(goal, Write):
            return [goal], FIRST, LAST
        if isinstance(goal, Fact):
            timeline = self._timelines[goal.key]
            version = timeline.find_version_before(goal.position)
            for source in (goal.source, version.source):
                if isinstance(source, Write) and source in self._floating_set:
                    conflict_set.add(source)
            allows_several_states = goal.state in (PRESENT, None)
            candidates = timeline.floating if allows_several_states else self._candidates[goal.key, goal.state]
            in_time = candidates.list_between(version.position, goal.position)
            writes = (write for write in in_time if goal.allows(write.effects[goal.key].state))
            return writes, version.position, goal.position

        # The goal is a revision. Only (goal, AT) lies between these two positions.
        after = (goal - 1, NEVER)
        before = (goal, NOOP)
        change = next(iter(self._known[goal].values()))
        return self._candidates[change.key, change.state].list_between(after, before), after, before

    def _put_easy_first(self, placements: Iterable[_Placement]) -> Iterator[_Placement]:
        """Defer the placements that need further writes, since they may use up one that is needed elsewhere."""
        hard = []
        for placement in placements:
            if all(map(self._is_reached, self._list_facts(placement))):
                yield placement
            else:
                hard.append(placement)
        yield from hard

    def _classify(self, write: Write) -> object:
        """Return equal values for indeterminate writes that have the same effects and follow the same floating ones."""
        if write.call.ok:
            return write
        return frozenset(write.effects.items()), bisect_left(self._floating_ends, write.call.invoke)

    def _list_placements(
        self, write: Write, after: Position, before: Position, *, may_be_noop: bool
    ) -> Iterator[_Placement]:
        """Yield the placements strictly between two positions that the fixed writes and the streams allow."""
        after_revision, _ = after
        lowest_boundary = max(write.floor, after_revision)
        if write.revision is not None:  # it either got that revision, or was a no-op at it
            lowest_boundary = max(lowest_boundary, write.revision - 1)
            before = min(before, (write.revision, NOOP + 1))
        for index in range(bisect_left(self._boundaries, lowest_boundary), len(self._boundaries) - 1):
            boundary = self._boundaries[index]
            if (boundary, AT) >= min(before, write.ceiling):
                return
            placements = self._list_changes_after(write, boundary)
            if may_be_noop and not write.is_change:
                placements = self._list_noops_after(write, boundary) + placements
            for placement in placements:
                if after < placement.position < before and placement.position <= write.ceiling:
                    yield placement

    def _list_changes_after(self, write: Write, boundary: int) -> list[_Placement]:
        """Return the placements between this boundary and the next at which a write changes the store."""
        revision = boundary + 1
        if revision in self._fixed_revisions or write.revision not in (None, revision):
            return []
        if write.found_nothing or self.find_incompatibility(write, revision) is not None:
            return []
        if revision in self._known:
            return [_Placement(write, (revision, AT))]
        return [_Placement(write, position) for position in self._list_gaps(boundary)]

    def _list_noops_after(self, write: Write, boundary: int) -> list[_Placement]:
        """Return the placements between this boundary and the next at which a write changes nothing."""
        positions: list[Position] = []
        if write.revision in (None, boundary):
            positions.append((boundary, NOOP))
        if write.revision is None and boundary + 1 not in self._known:
            positions += self._list_gaps(boundary)
        return [_Placement(write, position, is_noop=True) for position in positions]

    def _list_gaps(self, boundary: int) -> list[Position]:
        """Return the positions before, between and after the writes in the unused revisions that follow a boundary.

        Their ranks are fractions between NOOP and NOOP + 1. With one write at rank 3/2, they are 5/4 and 7/4.
        """
        placed = self._list_placed((boundary, NOOP), (boundary + 1, AT))
        ranks = [rank for _, rank in map(_position, placed) if rank > NOOP]
        return [(boundary, Fraction(low + high, 2)) for low, high in pairwise([NOOP, *ranks, NOOP + 1])]

    def _list_conflicts(self, placement: _Placement) -> list[Write]:
        """Return placed writes that rule a placement out: by real time, or because they use up the revisions."""
        call = placement.write.call
        position = placement.position
        first_behind = bisect_right(self._placed_by_position, position, key=_position)
        for write in self._placed_by_position[first_behind:]:
            if write.call.response < call.invoke:
                return [write]
        first_invoked_later = bisect_right(self._placed_by_invoke, call.response, key=_invoke)
        for write in self._placed_by_invoke[first_invoked_later:]:
            if _position(write) < position:
                return [write]

        if placement.is_noop:
            return []
        revision, rank = position
        if rank == AT:
            return self._list_placed(position, (revision, NOOP))
        neighbours = self._list_placed((revision, NOOP), (revision + 1, AT))
        changers = [write for write in neighbours if not write.is_noop]
        unused_count = self._boundaries[bisect_right(self._boundaries, revision)] - revision
        return changers if len(changers) >= unused_count else []

    def _list_placed(self, first: Position, before: Position) -> list[Write]:
        """Return the floating writes that are placed from one position up to, but not at, another."""
        start = bisect_left(self._placed_by_position, first, key=_position)
        stop = bisect_left(self._placed_by_position, before, key=_position)
        return self._placed_by_position[start:stop]

    @cached_property
    def _floating_set(self) -> frozenset[Write]:
        return frozenset(self._floating)

    @cached_property
    def _boundaries(self) -> list[int]:
        """The revisions after which something changes for a floating write. Those in between are equivalent."""
        boundaries = {-1, NEVER, *self._bounds}
        boundaries.update(write.floor for write in self._floating)
        acknowledged_revisions = [write.revision for write in self._writes if write.revision is not None]
        for revision in (*self._known, *acknowledged_revisions):
            boundaries.update((revision - 1, revision))
        return sorted(boundary for boundary in boundaries if boundary >= -1)

    # ── placing and removing ─────────────────────────────────────────────────────────────────────────────────────────

    def _list_versions(self, write: Write) -> Iterator[tuple[str, KeyVersion]]:
        """Yield the versions that a placed write adds to the known changes, each with its key."""
        if write.is_noop:
            return
        position: Position = _position(write)
        revision, rank = position
        known = self._known.get(revision, {}) if rank == AT else {}
        for key, effect in write.effects.items():
            if key not in known and effect.existed is not False:
                yield key, KeyVersion(position, effect.state, write)

    def _list_facts(self, placement: _Placement) -> Iterator[Fact]:
        """Yield the facts that the deletes of a write imply."""
        write, position, is_noop = placement
        revision, rank = position
        if rank != AT:
            revision += 1  # the first unused one; the others up to the next boundary are equivalent
        for key, effect in write.effects.items():
            if effect.state is not ABSENT:
                continue
            if effect.existed:
                yield Fact(key, position, PRESENT, write)
            elif effect.existed is False or is_noop:
                yield Fact(key, position, ABSENT, write)
            elif key not in self._known.get(revision, {}) and self._is_watched(key, revision):
                yield Fact(key, position, ABSENT, write)  # otherwise the deletion would have an event

    def _place(self, placement: _Placement) -> list[Goal]:
        """Place a write, and return the facts that it adds or may invalidate."""
        write = placement.write
        write.position = placement.position
        write.is_noop = placement.is_noop
        insort(self._placed_by_position, write, key=_position)
        insort(self._placed_by_invoke, write, key=_invoke)
        goals: list[Goal] = []
        for fact in self._list_facts(placement):
            insort(self._timelines[fact.key].facts, fact, key=_position)
            goals.append(fact)
        for key, version in self._list_versions(write):
            timeline = self._timelines[key]
            index = bisect_left(timeline.versions, version.position, key=_position)
            next_position = timeline.versions[index].position if index < len(timeline.versions) else LAST
            timeline.versions.insert(index, version)
            # The facts up to the next version now refer to this one.
            start = bisect_right(timeline.facts, version.position, key=_position)
            stop = bisect_right(timeline.facts, next_position, key=_position)
            goals += timeline.facts[start:stop]
        return goals

    def _remove(self, write: Write) -> None:
        """Undo `_place`."""
        for key in write.effects:
            _remove_from(self._timelines[key].versions, write)
            _remove_from(self._timelines[key].facts, write)
        first_at_position = bisect_left(self._placed_by_position, _position(write), key=_position)
        del self._placed_by_position[self._placed_by_position.index(write, first_at_position)]
        del self._placed_by_invoke[bisect_left(self._placed_by_invoke, write.call.invoke, key=_invoke)]
        write.position = None
        write.is_noop = False


def _remove_from(items: list[Any], write: Write) -> None:
    """Remove the versions or facts that a placed write has added."""
    first = bisect_left(items, _position(write), key=_position)
    end = bisect_right(items, _position(write), key=_position)
    items[first:end] = [item for item in items[first:end] if item.source is not write]


def _find_last_position(goal: Goal) -> Position:
    """Return the last position that a goal concerns. Goals are taken in this order, so related ones are close."""
    if isinstance(goal, Fact):
        return goal.position
    if isinstance(goal, Write):
        return goal.ceiling
    return goal, AT


def _push(goals: Sequence[Goal], agenda: Agenda) -> Agenda:
    """Put goals on top of an agenda, with the first one uppermost."""
    for goal in reversed(goals):
        agenda = (goal, agenda)
    return agenda
