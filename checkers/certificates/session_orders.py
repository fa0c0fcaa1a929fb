"""Verifies valid verdicts on session guarantees. `session_guarantees` has the definition (Terry et al., 1994).

Every read reflects the writes that the field `attribution` gives it, or else the only ones that produce its value. An
order of writes explains the reads if

1. it has every write that was acknowledged or read, once, and nothing but writes;
2. the writes of a key are in the order of their versions, if they have any; the level `causal` does not guarantee this;
3. each write comes after the writes that the guarantees make it follow, and in the variant "real-time" also after those
   that ended before it began;
4. each read reflects all writes of its object that it sees after its source, and its appends are in this order.

The certificate's field `by` says where the order is:

    order      in the field `order`, as names of accesses
    versions   the versions give it
    orders     in the field `orders`, as [session, order] for each session; only in the variant "weak"
    closure    there is none; only for the level `causal`, where it is enough that
               5. no read returned a value that it sees overwritten, or puts an append before one of its causes, and
               6. no write is its own cause. Real time shows that; without it, `order` meets the clauses 1 and 3
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from itertools import pairwise
from operator import or_
from typing import Any, TypeAlias

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates.events import NEVER, group, json_of, timeline
from splitbrain.checkers.certificates.session_accesses import Access, Reflection, SessionAccesses
from splitbrain.checkers.certificates.session_guarantees import (
    CAUSAL_VARIANT,
    MONOTONIC_READS,
    MONOTONIC_WRITES,
    READ_YOUR_WRITES,
    WRITES_FOLLOW_READS,
    SessionVariant,
    expand_levels,
    parse_variant,
)

_WriteSet: TypeAlias = int
"""A set of writes, with one bit for each position in the order: 0b101 has the first and the third write.

So `writes >= bit` means that the set has the write with this bit, or a later one.
"""


@dataclass(frozen=True)
class _Attributed:
    """The fields of `SessionAccesses` that an order is checked against, and what each read reflects."""

    by_name: Mapping[int, Access]
    timed: bool
    shows_order: bool
    list_parts: Callable[[Access], Sequence[Access]]
    reflections: Mapping[Access, Reflection]


def check_write_order(recorded: SessionAccesses, claimed: set[str], certificate: Mapping[str, Any]) -> str:
    """Describe why a certificate does not show the `claimed` guarantees and levels, or return ""."""
    variant = parse_variant(certificate)
    is_causal = claimed == {"causal"}
    if variant.guarantees != expand_levels(claimed) or (is_causal and variant != CAUSAL_VARIANT):
        return "its certificate is about other guarantees."
    if READ_YOUR_WRITES in variant.guarantees and not all(access.wrote for access in recorded.left_out.values()):
        return "a read lacks a write of its own transaction."
    reflections = {}
    for read, reflection in _list_claimed_reflections(recorded, certificate):
        if read.wrote or not recorded.produces(reflection, read):
            return f"the writes that it gives the read {read.invoke} do not produce its value."
        reflections[read] = reflection
    for read in with_deadline_checks(recorded.by_name.values()):
        if not read.wrote and read not in reflections:
            only = next(recorded.list_reflections(read), None)
            if only is None:
                return f"no writes explain the read {read.invoke}."
            reflections[read] = only
    accesses = _Attributed(recorded.by_name, recorded.timed, recorded.shows_order, recorded.list_parts, reflections)

    match certificate["by"]:
        case "order":
            return _check_order(accesses, variant, certificate["order"], must_match_versions=not is_causal)
        case "versions" if recorded.by_key.keys() - recorded.versioned:
            return "the versions are missing or contradict each other."
        case "versions":
            return _check_version_order(accesses, variant)
        case "orders" if variant.order == "weak":
            return _check_order_per_session(accesses, variant, certificate["orders"])
        case "closure" if is_causal:
            return _check_causes(accesses, variant, certificate) or _check_nothing_overwritten(accesses, variant)
    return f"a certificate by {certificate['by']!r} does not show these guarantees."


def _list_claimed_reflections(
    accesses: SessionAccesses, certificate: Mapping[str, Any]
) -> Iterator[tuple[Access, Reflection]]:
    """Read the columns of `attribution`: each read reflects its source, unless that is -1, and updates[start:stop]."""
    if "attribution" not in certificate:
        return
    columns = certificate["attribution"]
    updates = [accesses.by_name[name] for name in columns["updates"]]
    rows = zip(columns["reads"], columns["sources"], columns["starts"], columns["stops"], strict=True)
    for read, source, start, stop in rows:
        check_deadline()
        yield (
            accesses.by_name[read],
            Reflection(None if source == -1 else accesses.by_name[source], updates[start:stop]),
        )


def _check_version_order(accesses: _Attributed, variant: SessionVariant) -> str:
    writes = [op for op in accesses.by_name.values() if op.wrote and op.version is not None]
    writes.sort(key=lambda write: write.version or ())
    # These two do not relate writes of different keys, and per-key orders that respect real time can be merged.
    if variant.guarantees <= {READ_YOUR_WRITES, MONOTONIC_READS}:
        variant = replace(variant, per_key=True)
    return _check_order(accesses, variant, [write.name for write in writes])


def _check_order_per_session(accesses: _Attributed, variant: SessionVariant, pairs: Sequence[Any]) -> str:
    orders = {json_of(session): order for session, order in pairs}
    readers = {json_of(op.operation.session) for op in accesses.by_name.values() if not op.wrote}
    for session in readers:
        if problem := _check_order(accesses, variant, orders[session], only_session=session):
            return problem
    return ""


def _check_order(
    accesses: _Attributed,
    variant: SessionVariant,
    order: Sequence[int],
    *,
    only_session: bytes | None = None,
    must_match_versions: bool = True,
) -> str:
    """Check that an order of writes explains the reads of all sessions, or of the one whose JSON text is given."""
    ops = accesses.by_name

    # 1. The order has the right writes.
    positions = {index: position for position, index in enumerate(order)}
    if len(positions) < len(order) or not all(ops[index].wrote for index in order):
        return "the order names a write twice, or an operation that is not a write."
    acknowledged = {op.name for op in ops.values() if op.wrote and op.response != NEVER}
    returned = {write.name for reflection in accesses.reflections.values() for write in reflection.writes}
    missing = (acknowledged | returned) - positions.keys()
    if missing:
        return f"the order leaves out the write {min(missing)}."

    # 2. It agrees with the versions.
    if must_match_versions:
        writes = (ops[index] for index in order)
        versions = group((write.key, write.version) for write in writes if write.version is not None)
        for of_key in versions.values():
            if any(earlier >= later for earlier, later in pairwise(of_key)):
                return "the order contradicts the versions."

    if not variant.per_key:
        return _replay_order(accesses, variant, order, only_session)
    # The keys are independent. Replaying each on its own keeps the sets of writes small.
    orders = group((ops[name].scope, name) for name in order)
    for scope, of_scope in group((op.scope, op) for op in ops.values()).items():
        reflections = {op: accesses.reflections[op] for op in of_scope if not op.wrote}
        part = replace(accesses, by_name={op.name: op for op in of_scope}, reflections=reflections)
        if problem := _replay_order(part, variant, orders.get(scope, ()), only_session):
            return problem
    return ""


def _replay_order(
    accesses: _Attributed, variant: SessionVariant, order: Sequence[int], only_session: bytes | None
) -> str:
    """Check clauses 3 and 4."""
    positions = {index: position for position, index in enumerate(order)}
    sets = _WriteSets(accesses, positions)
    for op, required in _list_requirements(accesses, variant, sets):
        check_deadline()
        if op.wrote:
            # 3. A write comes after all that it must follow.
            if op.name in positions and required >= sets.bit(op):
                return f"the write {op.invoke} does not come after all that it has to follow."
        elif only_session is None or only_session == json_of(op.operation.session):
            # 4. A read sees nothing newer than it returned. Every write is newer than the initial value.
            reflection = accesses.reflections[op]
            shown = [positions[write.name] for write in reflection.writes]
            if accesses.shows_order and shown != sorted(shown):
                return f"the read {op.invoke} has its appends in another order."
            first_newer = 1 if reflection.source is None else sets.bit(reflection.source) << 1
            if (required & sets.of_key(op.key)) - sum(map(sets.bit, reflection.updates)) >= first_newer:
                return f"the read {op.invoke} returned something older than it had to see."
    return ""


def _check_causes(accesses: _Attributed, variant: SessionVariant, certificate: Mapping[str, Any]) -> str:
    """Check clause 6. No session has an empty JSON text, so no read is checked."""
    if accesses.timed:
        return ""
    return _check_order(accesses, variant, certificate["order"], only_session=b"", must_match_versions=False)


def _check_nothing_overwritten(accesses: _Attributed, variant: SessionVariant) -> str:
    """Check clause 5. The positions only give each write a bit; their order means nothing."""
    positions = {index: position for position, index in enumerate(accesses.by_name)}
    sets = _WriteSetsWithOverwrites(accesses, positions)
    for op, seen in _list_requirements(accesses, variant, sets):
        if op.wrote:
            continue
        check_deadline()
        source, updates = accesses.reflections[op]
        others = (seen & sets.of_key(op.key)) - sum(map(sets.bit, updates))
        if source is None and others:  # any write comes after the initial value
            return f"the read {op.invoke} lacks a write that it had to see."
        if updates and accesses.shows_order:
            overwritten = [write for write in accesses.by_name.values() if others & sets.bit(write)] if others else []
            causes = reduce(or_, (sets.implied[write.name] for write in overwritten), 0)
            for write in accesses.reflections[op].writes:
                if causes & sets.bit(write):
                    return f"the read {op.invoke} puts a write before one of its causes."
                causes |= sets.implied[write.name]
        elif source is not None and seen & sets.mark_overwritten(sets.bit(source)):
            return f"the read {op.invoke} returned what its session knew to be overwritten."
    return ""


# ── what each operation must see or follow ───────────────────────────────────────────────────────────────────────────


class _WriteSets:
    """Builds sets of writes.

    Attributes:
        implied: For each write, by name, the other writes that a read sees if it sees this one.
    """

    def __init__(self, accesses: _Attributed, positions: Mapping[int, int]) -> None:
        self.positions = positions
        self.implied: dict[int, _WriteSet] = {}
        # Each object's set is stored without the zeros before its first write. A long run has many short-lived keys.
        self._shifted_by_key: dict[bytes, tuple[int, _WriteSet]] = {}
        writes = (op for op in accesses.by_name.values() if op.wrote and op.name in positions)
        for key, of_key in group((write.key, positions[write.name]) for write in writes).items():
            first = min(of_key)
            self._shifted_by_key[key] = (first, sum(1 << (position - first) for position in of_key))

    def of_key(self, key: bytes) -> _WriteSet:
        """The set of all writes of an object."""
        first, shifted = self._shifted_by_key.get(key, (0, 0))
        return shifted << first

    def bit(self, write: Access) -> _WriteSet:
        """The set with only this write; empty if the write is not in the order."""
        if write.name not in self.positions:
            return 0
        return 1 << self.positions[write.name]

    def seen_with(self, write: Access) -> _WriteSet:
        """The writes that are visible to any read that sees this write."""
        return self.bit(write) | self.implied.get(write.name, 0)


class _WriteSetsWithOverwrites(_WriteSets):
    """Sets that also say which of their writes are overwritten, with a second row of bits above the first.

    With three positions, 0b001_011 has the first and the second write, and the first is overwritten.
    """

    def mark_overwritten(self, writes: _WriteSet) -> _WriteSet:
        return writes << len(self.positions)

    def seen_with(self, write: Access) -> _WriteSet:
        # A write overwrites the writes of its key that it had seen.
        overwritten = self.implied.get(write.name, 0) & self.of_key(write.key)
        return super().seen_with(write) | self.mark_overwritten(overwritten)


def _list_requirements(
    accesses: _Attributed, variant: SessionVariant, sets: _WriteSets
) -> Iterator[tuple[Access, _WriteSet]]:
    """Yield each write with the writes that it must directly follow, and each read with the writes that it sees."""
    if not accesses.timed:
        # Without real time, a read may be listed before its write. Replay until `implied` stops growing.
        before = None
        while before != sets.implied:
            check_deadline()
            before = dict(sets.implied)
            for _ in _SessionReplay(accesses, variant, sets).run():
                pass
    return _SessionReplay(accesses, variant, sets).run()


@dataclass(slots=True)
class _SessionPast:
    """The completed writes and reads of a session.

    Attributes:
        written, read: The writes that it performed and that it read, each with the writes that they imply.
        precedes_next_write: The writes that its next write must directly follow.
    """

    written: _WriteSet = 0
    read: _WriteSet = 0
    precedes_next_write: _WriteSet = 0


class _SessionReplay:
    """One pass over the events, which applies the four guarantees. It adds to `sets.implied`."""

    def __init__(self, accesses: _Attributed, variant: SessionVariant, sets: _WriteSets) -> None:
        self.accesses = accesses
        self.variant = variant
        self.sets = sets
        self.acknowledged: _WriteSet = 0
        self.seen_by_pending_read: dict[int, _WriteSet] = {}
        self.readers_left = Counter(source for source, _ in accesses.reflections.values())
        self.may_forget = accesses.timed and not any(updates for _, updates in accesses.reflections.values())

    def run(self) -> Iterator[tuple[Access, _WriteSet]]:
        pasts = defaultdict[Any, _SessionPast](_SessionPast)
        events = timeline(self.accesses.by_name.values())
        events_left = Counter(op.operation.session for _, op in events)
        for index, op in events:
            session = op.operation.session
            past = pasts[session]
            events_left[session] -= 1
            if not events_left[session]:  # its sets are large, and each indeterminate write may end a session
                del pasts[session]
            if op.wrote and index == op.invoke:
                yield op, self._begin_write(op, past)
            elif op.wrote:
                self._end_write(op, past)
            elif index == op.invoke:
                self._begin_read(op, past)
            elif op is (parts := self.accesses.list_parts(op))[0]:
                seen = reduce(or_, (self._end_read(part, past) for part in parts))
                yield from ((part, seen) for part in parts)

    def _begin_write(self, write: Access, past: _SessionPast) -> _WriteSet:
        """Record what the write implies, and return the writes that it must directly follow."""
        implied = self.sets.implied.get(write.name, 0)
        if MONOTONIC_WRITES in self.variant.guarantees:
            implied |= past.written
        if WRITES_FOLLOW_READS in self.variant.guarantees:
            implied |= past.read
        self.sets.implied[write.name] = implied
        if self.variant.order == "real-time":
            return past.precedes_next_write | self.acknowledged
        return past.precedes_next_write

    def _end_write(self, write: Access, past: _SessionPast) -> None:
        bit = self.sets.bit(write)
        self.acknowledged |= bit
        past.written |= self.sets.seen_with(write)
        if MONOTONIC_WRITES in self.variant.guarantees:
            past.precedes_next_write |= bit
        self._forget_if_unused(write, now=write.response)

    def _begin_read(self, read: Access, past: _SessionPast) -> None:
        seen = 0
        if READ_YOUR_WRITES in self.variant.guarantees:
            seen |= past.written
        if MONOTONIC_READS in self.variant.guarantees:
            seen |= past.read
        self.seen_by_pending_read[read.name] = seen

    def _end_read(self, read: Access, past: _SessionPast) -> _WriteSet:
        """Return the writes that the read sees: because of its session's past, and because of what it returned."""
        seen = self.seen_by_pending_read.pop(read.name)
        for write in self.accesses.reflections[read].writes:
            seen_with_write = self.sets.seen_with(write)
            seen |= seen_with_write
            past.read |= seen_with_write
            if WRITES_FOLLOW_READS in self.variant.guarantees:
                past.precedes_next_write |= self.sets.bit(write)
            self.readers_left[write] -= 1
            self._forget_if_unused(write, now=read.response)
        return seen

    def _forget_if_unused(self, write: Access, now: int) -> None:
        """Save memory: the sets are large, and with real time the history is replayed only once."""
        if self.may_forget and write.response <= now and not self.readers_left[write]:
            del self.sets.implied[write.name]
