"""Searches for an execution of a key-value store that explains the writes and the events of a history.

    put a → revision 2, delete a → timeout, delete a → "no such key" at revision 3     the first delete got revision 3

Most writes are fixed: their answer tells their revision. The others are floating. The search places a floating write
only to reach a goal, and there are three kinds of goals:

    a revision      an event shows it, so some write must have got it
    a `Write`       it was acknowledged without a revision, so it must have happened somewhere
    a `Fact`        a key had a certain state at some point, so the last write before that must have left it

A placed write can bring new facts and disturb old ones. At a dead end, the search undoes the latest placement that has
a share in it, and skips those between (Prosser's conflict-directed backjumping). So unrelated timeouts cost nothing.
Takes O(n log n), plus a search that is exponential at worst in the number of floating writes that compete.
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

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.json_values import Token
from splitbrain.checkers.wording import format_plain, format_value
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history.operations import NEVER

Position = tuple[int, int | Fraction]
"""A place in the order of writes: (revision, rank).

(5, AT) is the write that got revision 5. (5, IDLE) are the writes that changed nothing while the store was at 5. Higher
ranks are floating writes in the unused revisions after 5; they get their numbers when the search is over.
"""
AT: Final = 0
IDLE: Final = 1
FIRST: Final[Position] = (-1, AT)
LAST: Final[Position] = (NEVER, AT)

_position: Final = attrgetter("position")
_floor: Final = attrgetter("floor")
_invoke: Final = attrgetter("call.invoke")


class Presence(Enum):
    """What may be known of a key instead of its value."""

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
        what = "the deletion of" if self.state is ABSENT else f"the put of {format_value(self.value)} to"
        return f"{what} {format_plain(self.key)} at revision {self.revision}"


class KeyEffect(NamedTuple):
    """What a write does to one key. `existed` is the answer to a delete, if there is one."""

    state: Token
    existed: bool | None = None

    @property
    def is_change(self) -> bool:
        """Whether it certainly changes the key."""
        return self.state is not ABSENT or self.existed is True


class Write(msgspec.Struct, gc=False, eq=False):
    """A put, delete or txn that did not fail.

    Attributes:
        revision: The revision in its answer.
        floor: The highest revision that any client had seen when it began.
        ceiling: For a floating write, the first position of a fixed write that began after it had ended.
        position: None while it is not placed.
        is_idle: Whether it is placed as a write that changes nothing.
    """

    call: Call
    steps: dict[str, KeyEffect]
    revision: int | None
    floor: int = -1
    ceiling: Position = LAST
    position: Position | None = None
    is_idle: bool = False

    @property
    def is_change(self) -> bool:
        """Whether it certainly changes a key, if it happens."""
        return any(step.is_change for step in self.steps.values())


class Fact(msgspec.Struct, gc=False, eq=False):
    """The state of a key just before a position.

    Attributes:
        state: A token, ABSENT or PRESENT. The token None also stands for ABSENT, as a previous value does.
        source: The write whose placement implies it, or the event that tells it.
        value: The previous value in that event.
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


class Version(NamedTuple):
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
        rivals: The placed writes that stood in the way.
    """

    goal: Goal
    before: Version | None
    rivals: list[Write]


class _Placement(NamedTuple):
    write: Write
    position: Position
    is_idle: bool = False


@dataclass
class _ChoicePoint:
    """A goal, and the ways to reach it that are left.

    Attributes:
        blame: The earlier placements because of which the goal exists, or one of its options failed.
        write: The write of the option that is being tried.
    """

    goal: Goal
    rest: Agenda
    options: Iterator[_Placement]
    blame: set[Write]
    write: Write | None = None
    dead_end: DeadEnd | None = None


class _FloatingWrites:
    """Floating writes, which are added in order of invocation. So their floors grow."""

    def __init__(self) -> None:
        self.acknowledged: list[Write] = []
        self.indeterminate: list[Write] = []
        self._ceilings: list[Position] = []  # for each acknowledged write, the highest ceiling so far

    def add(self, write: Write) -> None:
        if write.call.ok:
            self.acknowledged.append(write)
            self._ceilings.append(max([write.ceiling, *self._ceilings[-1:]]))
        else:
            self.indeterminate.append(write)

    def list_between(self, after: Position, before: Position) -> Iterator[Write]:
        """Yield those that real time may allow there: first the acknowledged, then the others from the latest on."""
        first = bisect_left(self._ceilings, after)
        yield from self.acknowledged[first : bisect_right(self.acknowledged, before[0], key=_floor)]
        yield from reversed(self.indeterminate[: bisect_right(self.indeterminate, before[0], key=_floor)])


@dataclass
class _KeyTimeline:
    """The versions of a key and the facts about it, both by position."""

    versions: list[Version] = field(default_factory=lambda: [Version(FIRST, ABSENT, None)])
    facts: list[Fact] = field(default_factory=list)
    floating: _FloatingWrites = field(default_factory=_FloatingWrites)

    def version_before(self, position: Position) -> Version:
        return self.versions[max(1, bisect_left(self.versions, position, key=_position)) - 1]


class StoreSearch:
    """The search for one history.

    Args:
        writes: In order of invocation, with their floors. The fixed ones have their positions.
        known: The known changes, by revision and key.
        facts: What the events tell.
        is_watched: Whether a stream would have delivered a change of this key at this revision.
        edges: The revisions after which a stream begins or ends.
    """

    def __init__(
        self,
        writes: Sequence[Write],
        known: Mapping[int, Mapping[str, Change]],
        facts: Iterable[Fact],
        is_watched: Callable[[str, int], bool],
        edges: Iterable[int],
    ) -> None:
        self._writes = writes
        self._known = known
        self._is_watched = is_watched
        self._edges = edges
        self._floating = [write for write in writes if write.position is None]
        self._keys: defaultdict[str, _KeyTimeline] = defaultdict(_KeyTimeline)
        self._makers: defaultdict[tuple[str, Token], _FloatingWrites] = defaultdict(_FloatingWrites)
        self._owned: set[int] = set()  # the revisions of fixed writes
        self._by_position: list[Write] = []  # the floating writes that are placed
        self._by_invoke: list[Write] = []  # the same

        for revision, changes in with_checkpoints(known.items()):
            for change in changes.values():
                self._keys[change.key].versions.append(Version((revision, AT), change.state, change))
        for fact in facts:
            self._keys[fact.key].facts.append(fact)
        self._set_ceilings()
        self._index_writes()
        for key in self._keys.values():
            key.versions.sort(key=_position)
            key.facts.sort(key=_position)
        self._ends = sorted(write.call.response for write in self._floating if write.call.ok)

    def _index_writes(self) -> None:
        """Note the effects of the fixed writes, and index the floating ones."""
        for write in with_checkpoints(self._writes):
            if write.position is None:
                for name, step in write.steps.items():
                    self._keys[name].floating.add(write)
                    self._makers[name, step.state].add(write)
                continue
            if not write.is_idle:
                self._owned.add(write.position[0])
            for name, version in self._list_versions(write):
                self._keys[name].versions.append(version)
            for fact in self._list_facts(_Placement(write, write.position, write.is_idle)):
                self._keys[fact.key].facts.append(fact)

    def _set_ceilings(self) -> None:
        ceiling = LAST
        fixed = [write for write in self._writes if write.position is not None]
        for write in sorted(self._floating, key=attrgetter("call.response"), reverse=True):
            while fixed and fixed[-1].call.invoke > write.call.response:
                ceiling = min(ceiling, _position(fixed.pop()))
            write.ceiling = ceiling

    def search(self) -> DeadEnd | None:
        """Place the floating writes that are needed. Returns None if every goal is reached."""
        goals: list[Goal] = [*(self._known.keys() - self._owned)]
        goals += [write for write in self._floating if write.call.ok]
        goals += [fact for key in self._keys.values() for fact in key.facts if not self._is_reached(fact)]
        agenda = _push(sorted(goals, key=_find_end), None)
        choices: list[_ChoicePoint] = []
        while agenda:
            goal, agenda = agenda
            if self._is_reached(goal):
                continue
            blame: set[Write] = set()
            choices.append(_ChoicePoint(goal=goal, rest=agenda, options=self._list_options(goal, blame), blame=blame))
            while (placement := next(choices[-1].options, None)) is None:
                dead_end = self._jump_back(choices)
                if not choices:
                    return dead_end
            choices[-1].write = placement.write
            agenda = _push(self._place(placement), choices[-1].rest)
        return None

    def list_execution(self) -> list[list[int]]:
        """After a search that succeeded: [invocation, revision] of each write that happened, in order."""
        execution = []
        revision = -1
        for write in sorted((write for write in self._writes if write.position is not None), key=_position):
            base, rank = _position(write)
            revision = max(revision, base)
            if rank > IDLE and not write.is_idle:
                revision += 1
            execution.append([write.call.invoke, revision])
        return execution

    def list_makers(self, change: Change) -> list[Write]:
        """The floating writes that would leave a key as this change did."""
        pool = self._makers[change.key, change.state]
        return [*reversed(pool.indeterminate), *reversed(pool.acknowledged)]

    def find_misfit(self, write: Write, revision: int) -> str | None:
        """Name a key whose events rule out that a write got this revision."""
        changes = self._known.get(revision, {})
        for name, change in changes.items():
            step = write.steps.get(name)
            if step is None or step.state != change.state or step.existed is False:
                return name
        for name, step in write.steps.items():
            if step.is_change and name not in changes and self._is_watched(name, revision):
                return name
        return None

    # ── choices ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _is_reached(self, goal: Goal) -> bool:
        if isinstance(goal, Fact):
            return goal.allows(self._keys[goal.key].version_before(goal.position).state)
        if isinstance(goal, Write):
            return goal.position is not None
        return bool(self._list_placed((goal, AT), (goal, IDLE)))

    def _jump_back(self, choices: list[_ChoicePoint]) -> DeadEnd:
        """Drop the last choice, which has no option left, and undo all up to the latest placement that it blames."""
        checkpoint()
        failed = choices.pop()
        dead_end = failed.dead_end
        if dead_end is None:
            goal = failed.goal
            before = self._keys[goal.key].version_before(goal.position) if isinstance(goal, Fact) else None
            dead_end = DeadEnd(goal=goal, before=before, rivals=sorted(failed.blame, key=_invoke))
        while choices:
            choice = choices[-1]
            assert choice.write is not None
            self._remove(choice.write)
            if choice.write in failed.blame:
                choice.blame |= failed.blame - {choice.write}
                # If a write was only tried to explain a fact, the report is about that fact and not about the write.
                is_own = isinstance(dead_end.goal, Fact) and dead_end.goal.source is choice.write
                if choice.dead_end is None and not (is_own and isinstance(choice.goal, Fact)):
                    choice.dead_end = dead_end
                break
            choices.pop()
        return dead_end

    def _list_options(self, goal: Goal, blame: set[Write]) -> Iterator[_Placement]:
        """Yield each placement that would reach a goal, and add to `blame` what rules out the others."""
        writes: Iterable[Write]
        if isinstance(goal, Fact):
            key = self._keys[goal.key]
            version = key.version_before(goal.position)
            for source in (goal.source, version.source):
                if isinstance(source, Write) and source in self._floating_set:
                    blame.add(source)
            after = version.position
            before = goal.position
            pool = key.floating if goal.state in (PRESENT, None) else self._makers[goal.key, goal.state]
            writes = (write for write in pool.list_between(after, before) if goal.allows(write.steps[goal.key].state))
        elif isinstance(goal, Write):
            writes = [goal]
            after = FIRST
            before = LAST
        else:
            change = next(iter(self._known[goal].values()))
            after = (goal - 1, NEVER)
            before = (goal, IDLE)
            writes = self._makers[change.key, change.state].list_between(after, before)

        tried = set()
        for write in writes:
            if write.ceiling < after:
                continue
            if write.position is not None:
                blame.add(write)
                continue
            placements = self._list_placements(write, after, before, may_be_idle=write is goal)
            for placement in self._put_easy_first(placements):
                checkpoint()
                # Of indeterminate writes that are alike, try only the latest: the others fit wherever it does.
                alike = (self._classify(write), placement.position, placement.is_idle)
                if alike in tried:
                    continue
                rivals = self._list_rivals(placement)
                blame.update(rivals)
                if not rivals:
                    tried.add(alike)
                    yield placement

    def _put_easy_first(self, placements: Iterable[_Placement]) -> Iterator[_Placement]:
        """Hold back the placements that need further writes, lest they use up one that is needed elsewhere."""
        hard = []
        for placement in placements:
            if all(map(self._is_reached, self._list_facts(placement))):
                yield placement
            else:
                hard.append(placement)
        yield from hard

    def _classify(self, write: Write) -> object:
        if write.call.ok:
            return write
        return frozenset(write.steps.items()), bisect_left(self._ends, write.call.invoke)

    def _list_placements(
        self, write: Write, after: Position, before: Position, *, may_be_idle: bool
    ) -> Iterator[_Placement]:
        """Yield the placements strictly between two positions that the fixed writes and the streams allow."""
        lowest = max(write.floor, after[0])
        if write.revision is not None:
            lowest = max(lowest, write.revision - 1)
            before = min(before, (write.revision, IDLE + 1))
        for index in range(bisect_left(self._cuts, lowest), len(self._cuts) - 1):
            cut = self._cuts[index]
            if (cut, AT) >= min(before, write.ceiling):
                return
            placements = self._list_changes_after(write, cut)
            if may_be_idle and not write.is_change:
                placements = self._list_idles_after(write, cut) + placements
            for placement in placements:
                if after < placement.position < before and placement.position <= write.ceiling:
                    yield placement

    def _list_changes_after(self, write: Write, cut: int) -> list[_Placement]:
        revision = cut + 1
        if revision in self._owned or write.revision not in (None, revision):
            return []
        if all(step.existed is False for step in write.steps.values()):
            return []
        if self.find_misfit(write, revision) is not None:
            return []
        if revision in self._known:
            return [_Placement(write, (revision, AT))]
        return [_Placement(write, position) for position in self._list_openings(cut)]

    def _list_idles_after(self, write: Write, cut: int) -> list[_Placement]:
        positions: list[Position] = []
        if write.revision in (None, cut):
            positions.append((cut, IDLE))
        if write.revision is None and cut + 1 not in self._known:
            positions += self._list_openings(cut)
        return [_Placement(write, position, is_idle=True) for position in positions]

    def _list_openings(self, cut: int) -> list[Position]:
        """The positions before, between and after the writes in the unused revisions that follow a cut."""
        ranks = [_position(write)[1] for write in self._list_placed((cut, IDLE), (cut + 1, AT))]
        bounds = [IDLE, *(rank for rank in ranks if rank > IDLE), IDLE + 1]
        return [(cut, Fraction(low + high, 2)) for low, high in pairwise(bounds)]

    def _list_rivals(self, placement: _Placement) -> list[Write]:
        """The placed writes that rule a placement out: by real time, or because they use up the revisions."""
        call = placement.write.call
        position = placement.position
        for write in self._by_position[bisect_right(self._by_position, position, key=_position) :]:
            if write.call.response < call.invoke:
                return [write]
        for write in self._by_invoke[bisect_right(self._by_invoke, call.response, key=_invoke) :]:
            if _position(write) < position:
                return [write]
        if placement.is_idle:
            return []
        cut, rank = position
        if rank == AT:
            return self._list_placed(position, (cut, IDLE))
        users = [write for write in self._list_placed((cut, IDLE), (cut + 1, AT)) if not write.is_idle]
        room = self._cuts[bisect_right(self._cuts, cut)] - cut
        return users if len(users) >= room else []

    def _list_placed(self, first: Position, before: Position) -> list[Write]:
        start = bisect_left(self._by_position, first, key=_position)
        return self._by_position[start : bisect_left(self._by_position, before, key=_position)]

    @cached_property
    def _floating_set(self) -> frozenset[Write]:
        return frozenset(self._floating)

    @cached_property
    def _cuts(self) -> list[int]:
        """The revisions after which something changes for a floating write. Between two cuts, all are alike."""
        cuts = {-1, NEVER, *self._edges, *(write.floor for write in self._floating)}
        for revision in [*self._known, *(write.revision for write in self._writes)]:
            if revision is not None:
                cuts.update((revision - 1, revision))
        return sorted(cut for cut in cuts if cut >= -1)

    # ── placing and removing ─────────────────────────────────────────────────────────────────────────────────────────

    def _list_versions(self, write: Write) -> Iterator[tuple[str, Version]]:
        """Yield the versions that a placed write adds to the known changes."""
        position: Position = _position(write)
        known = self._known.get(position[0], {}) if position[1] == AT else {}
        for name, step in write.steps.items():
            if not write.is_idle and name not in known and step.existed is not False:
                yield name, Version(position, step.state, write)

    def _list_facts(self, placement: _Placement) -> Iterator[Fact]:
        """Yield what the deletes of a write imply about their keys."""
        write, position, is_idle = placement
        revision = position[0] if position[1] == AT else position[0] + 1
        for name, step in write.steps.items():
            if step.state is not ABSENT:
                continue
            if step.existed:
                yield Fact(name, position, PRESENT, write)
            elif step.existed is False or is_idle:
                yield Fact(name, position, ABSENT, write)
            elif name not in self._known.get(revision, {}) and self._is_watched(name, revision):
                yield Fact(name, position, ABSENT, write)  # else there would be an event

    def _place(self, placement: _Placement) -> list[Goal]:
        """Place a write, and return the facts that it adds or may disturb."""
        write = placement.write
        write.position = placement.position
        write.is_idle = placement.is_idle
        insort(self._by_position, write, key=_position)
        insort(self._by_invoke, write, key=_invoke)
        goals: list[Goal] = []
        for fact in self._list_facts(placement):
            insort(self._keys[fact.key].facts, fact, key=_position)
            goals.append(fact)
        for name, version in self._list_versions(write):
            key = self._keys[name]
            index = bisect_left(key.versions, version.position, key=_position)
            until = key.versions[index].position if index < len(key.versions) else LAST
            key.versions.insert(index, version)
            first = bisect_right(key.facts, version.position, key=_position)
            goals += key.facts[first : bisect_right(key.facts, until, key=_position)]
        return goals

    def _remove(self, write: Write) -> None:
        for name in write.steps:
            _remove_from(self._keys[name].versions, write)
            _remove_from(self._keys[name].facts, write)
        first = bisect_left(self._by_position, _position(write), key=_position)
        del self._by_position[self._by_position.index(write, first)]
        del self._by_invoke[bisect_left(self._by_invoke, write.call.invoke, key=_invoke)]
        write.position = None
        write.is_idle = False


def _remove_from(items: list[Any], write: Write) -> None:
    """Remove the versions or facts that a placed write has added."""
    first = bisect_left(items, _position(write), key=_position)
    end = bisect_right(items, _position(write), key=_position)
    items[first:end] = [item for item in items[first:end] if item.source is not write]


def _find_end(goal: Goal) -> Position:
    """The last position that a goal concerns. The search takes goals in this order, so related ones are close."""
    if isinstance(goal, Fact):
        return goal.position
    if isinstance(goal, Write):
        return goal.ceiling
    return goal, AT


def _push(goals: Sequence[Goal], agenda: Agenda) -> Agenda:
    for goal in reversed(goals):
        agenda = (goal, agenda)
    return agenda
