"""Lists the choices of writes that an ambiguous read may reflect, for `checkers.sessions.attribution`.

A likely choice comes first: one that fits what the session has seen, and obliges its later reads to as little as
possible. A choice is left out only if it contradicts the session's past, or if an equivalent one is listed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain
from typing import Any, NamedTuple, Protocol

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.sessions.bounds import Past, RegisterWrites
from splitbrain.checkers.sessions.counters import list_amounts, list_subsets
from splitbrain.checkers.sessions.definition import MW, WFR, Rules
from splitbrain.checkers.sessions.elements import Parse, Parser, apply_parses
from splitbrain.checkers.sessions.likely_order import find_known_ranks, rank_writes_by_time
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, ReadTrace
from splitbrain.checkers.sessions.updates import Chain
from splitbrain.history.operations import NEVER

Choice = Any
"""What a read reflects, in a hashable form that depends on the type of its object."""


class Choices(Protocol):
    """The choices for the reads of one type of object."""

    def of_traced(self, read: int) -> Choice:
        """The only choice of a read that is not ambiguous."""

    def list_for(self, read: int, past: Past, earlier: Sequence[Choice]) -> Iterator[Choice]:
        """Yield the choices for a read that has to see the writes of its past, and those of some earlier choices."""

    def list_binding_writes(self, past: Past) -> list[int]:
        """The writes of a past because of which `list_for` may leave out a choice."""

    def apply(self, trace: ReadTrace, chosen: Mapping[int, Choice]) -> ReadTrace:
        """Attribute some reads, which are in the order of their invocations."""


class _RankedWrites(NamedTuple):
    """The writes of one value in their likely order.

    Attributes:
        last_responses, first_invokes: The maximum up to each write, and the minimum from it on, for bisection.
        unranked: The indeterminate writes that need not have happened, the latest first.
    """

    writes: list[int]
    last_responses: list[int]
    first_invokes: list[int]
    unranked: list[int]


class RegisterChoices:
    """A choice is a write, or INITIAL."""

    def __init__(self, trace: ReadTrace, rules: Rules) -> None:
        self._trace = trace
        self._candidates = RegisterWrites(trace)
        self._invoke: list[int] = trace.invoke.tolist()
        self._response: list[int] = np.where(rules.definition.order == "real-time", trace.response, NEVER).tolist()
        rank = rank_writes_by_time(trace)
        self._rank: list[int] = rank.tolist()
        known = find_known_ranks(trace, rules, rank, trace.ambiguous)
        self._known = dict(zip(trace.ambiguous.tolist(), known.tolist(), strict=True))
        self._ranked: dict[int, _RankedWrites] = {}

    def of_traced(self, read: int) -> int:
        return int(self._trace.source[read])

    def list_binding_writes(self, past: Past) -> list[int]:
        return past.last_writes

    def list_for(self, read: int, past: Past, earlier: Sequence[int]) -> Iterator[int]:
        seen = [write for write in (*earlier, *past.last_writes) if write != INITIAL]
        floor = max((self._invoke[write] for write in seen), default=-1)
        known = max([self._known[read], *(self._rank[write] for write in seen)])
        writes, last_responses, first_invokes, unranked = self._rank_writes(self._candidates.of(read))
        start = bisect_left(last_responses, floor)
        stop = bisect_left(first_invokes, int(self._trace.deadline[read]))
        middle = bisect_left(writes, known, start, max(start, stop), key=self._rank.__getitem__)
        initial = [INITIAL] if not seen and self._candidates.may_be_initial(read) else []
        if known == NOTHING:
            yield from initial
        # The oldest write that needs no change of the likely order, then the smallest change of it.
        positions = chain(range(middle, stop), range(middle - 1, start - 1, -1))
        repeated = [write for write in seen if self._rank[write] == NOTHING and write in unranked]
        for write in chain(repeated, map(writes.__getitem__, positions), unranked):
            if self._response[write] > floor and self._trace.may_reflect(read, write):
                yield write
        if known != NOTHING:
            yield from initial

    def _rank_writes(self, writes: list[int]) -> _RankedWrites:
        if id(writes) not in self._ranked:
            ranked = sorted((write for write in writes if self._rank[write] > NOTHING), key=self._rank.__getitem__)
            self._ranked[id(writes)] = _RankedWrites(
                writes=ranked,
                last_responses=list(accumulate((self._response[write] for write in ranked), max)),
                first_invokes=list(accumulate((self._invoke[write] for write in reversed(ranked)), min))[::-1],
                unranked=[write for write in reversed(writes) if self._rank[write] == NOTHING],
            )
        return self._ranked[id(writes)]

    def apply(self, trace: ReadTrace, chosen: Mapping[int, int]) -> ReadTrace:
        return trace.attribute(chosen, ())


class _LikelyLog:
    """The appends after one source, as a leader probably ordered them. It grows with the reads that are given to it.

    The next append is one that no unused write had to precede. Of several equal ones, it is the most urgent.
    """

    def __init__(self, trace: ReadTrace, parser: Parser, key: int, source: int, prefix: Sequence[Any]) -> None:
        self._trace = trace
        self._parser = parser
        self.content = prefix
        self._writes: list[int] = []
        self._count_at = {len(prefix): 0}  # by the length of a content, how many writes it takes
        writes = trace.writes_of[key]
        self._source_ended = -1
        if source != INITIAL:
            self._source_ended = int(trace.response[source])
            writes = writes[trace.response[writes] > trace.invoke[source]]
        self._later = writes
        self._pending: list[int] = []

    def explain(self, read: int, content: Sequence[Any], next_reads: Mapping[int, int]) -> tuple[int, ...] | None:
        """Return the appends of a read that extends the log or is a prefix of it, or None if none fit."""
        trace = self._trace
        appended = self._parser.appended

        def rank_by_urgency(write: int) -> tuple[bool, int]:
            """An append cannot wait if the next read of its session has no later place for it."""
            can_wait = (
                write not in next_reads or appended[write][0] in self._parser.content(next_reads[write])[size + 1 :]
            )
            return can_wait, int(trace.response[write])

        while (size := len(self.content)) < len(content):
            check_deadline()
            blocker = self._admit_writes()
            fitting = [
                write
                for write in self._pending
                if write in appended
                and content[size : size + len(appended[write])] == appended[write]
                and trace.may_reflect(read, write)
            ]
            if fitting:
                write = min(fitting, key=rank_by_urgency) if len(fitting) > 1 else fitting[0]
                self._pending = [
                    other for other in self._pending if other != write and trace.response[other] > trace.invoke[write]
                ]
                self._writes.append(write)
                self.content = content[: size + len(appended[write])]
                self._count_at[len(self.content)] = len(self._writes)
            elif blocker is not None and self._parser.only_grows:
                self._pending.remove(blocker)  # it was lost
            else:
                return None
        writes = self._writes[: self._count_at.get(len(content), 0)]
        is_in_time = (trace.invoke[writes] < trace.deadline[read]) & (trace.row[writes] != trace.row[read])
        return tuple(writes) if len(content) in self._count_at and is_in_time.all() else None

    def _admit_writes(self) -> int | None:
        """Make the writes pending that may come next. Returns the pending write that all the others have to follow."""
        trace = self._trace
        while len(self._later):
            for write in self._pending:
                if self._source_ended < trace.invoke[write] and trace.response[write] < trace.invoke[self._later[0]]:
                    return write
            self._pending.append(int(self._later[0]))
            self._later = self._later[1:]
        return None


class SequenceChoices:
    """A choice is a `Parse` of a list or a string."""

    def __init__(self, trace: ReadTrace, rules: Rules, pasts: Mapping[int, Past]) -> None:
        self._trace = trace
        self._logs: dict[tuple[int, int], _LikelyLog] = {}  # by key and source
        self._next_reads: dict[int, int] = {}  # by write, the first read of its session that has to see it
        for read, past in pasts.items():
            for position in reversed(range(past.write_count)):
                if self._next_reads.setdefault(past.all_writes[position], read) != read:
                    break
        self._in_real_time = rules.definition.order == "real-time"
        self._parsers: dict[int, Parser] = {}

    def of_traced(self, read: int) -> Parse:
        return Parse(int(self._trace.source[read]), tuple(self._trace.updates.of(read).tolist()))

    def list_binding_writes(self, past: Past) -> list[int]:
        return past.writes

    def list_for(self, read: int, past: Past, earlier: Sequence[Parse]) -> Iterator[Parse]:
        trace = self._trace
        key = int(trace.key[read])
        if key not in self._parsers:
            self._parsers[key] = Parser(trace, key)
        seen = set(past.writes).union(*((source, *updates) for source, updates in earlier)) - {INITIAL}
        yield from self._guess(read, key, seen)
        yield from self._parsers[key].parse(read, seen, in_real_time=self._in_real_time)

    def _guess(self, read: int, key: int, seen: set[int]) -> Iterator[Parse]:
        """Yield the choices that fit one log in real-time order, the oldest first."""
        trace = self._trace
        parser = self._parsers[key]
        content = parser.content(read)
        last_overwrite = max((trace.invoke[write] for write in seen if write not in parser.appended), default=-1)
        for source, prefix in parser.sources:
            ended = -1 if source == INITIAL else trace.response[source]
            if ended < last_overwrite or content[: len(prefix)] != prefix:
                continue
            if source != INITIAL and not trace.may_reflect(read, source):
                continue
            log = self._logs.get((key, source))
            if log is None or log.content[: len(content)] != content[: len(log.content)]:
                log = self._logs[key, source] = _LikelyLog(trace, parser, key, source, prefix)
            updates = log.explain(read, content, self._next_reads)
            if updates is not None and all(trace.invoke[write] < ended for write in seen.difference(updates)):
                yield Parse(source, updates)

    def apply(self, trace: ReadTrace, chosen: Mapping[int, Parse]) -> ReadTrace:
        return apply_parses(trace, chosen)


class _Increments(NamedTuple):
    """Some increments of a counter: a bit for each, by its position among them, and the sum of their amounts."""

    bits: int
    total: int


class CounterChoices:
    """A choice is a set of increments."""

    def __init__(self, trace: ReadTrace, rules: Rules) -> None:
        self._trace = trace
        self._amounts = list_amounts(trace)
        self._writes_have_dependencies = MW in rules or WFR in rules

    def of_traced(self, read: int) -> _Increments:
        return _Increments(0, 0)

    def list_binding_writes(self, past: Past) -> list[int]:
        return past.writes

    def list_for(self, read: int, past: Past, earlier: Sequence[_Increments]) -> Iterator[_Increments]:
        trace = self._trace
        writes = trace.writes_of[int(trace.key[read])]
        first = earlier[0] if earlier else _Increments(0, 0)
        seen = _to_bits(np.searchsorted(writes, past.writes + ([read - 1] if trace.follows_increment[read] else [])))
        for choice in earlier:
            seen |= choice.bits
        total = int(self._amounts[read])
        left = total - first.total - int(self._amounts[writes[_from_bits(seen & ~first.bits)]].sum())
        begun = int(np.searchsorted(writes, np.searchsorted(trace.invoke, trace.deadline[read])))
        positions = _from_bits(~seen & ((1 << begun) - 1))

        # The session's own increments come first, because it may have to see them later.
        is_own = (trace.session[writes[positions]] == trace.session[read]) & (
            trace.response[writes[positions]] != NEVER
        )
        is_own_pending = is_own & (trace.invoke[writes[positions]] < trace.response[read])
        order = np.argsort(~is_own_pending, kind="stable")
        positions = positions[order]
        amounts = self._amounts[writes[positions]]
        # Without dependencies, only the amount of another session's increment matters.
        kinds = np.where(is_own[order] | self._writes_have_dependencies, -positions, amounts)
        for subset in list_subsets(amounts.tolist(), left, kinds.tolist()):
            yield _Increments(seen | _to_bits(positions[subset]), total)

    def apply(self, trace: ReadTrace, chosen: Mapping[int, _Increments]) -> ReadTrace:
        chains = []
        latest: dict[tuple[int, int], tuple[int, Chain]] = {}  # by session and key: the bits of a chain, and the chain
        for read, (bits, _) in chosen.items():
            session, key = int(trace.session[read]), int(trace.key[read])
            if (session, key) not in latest or latest[session, key][0] & ~bits:
                chains.append(Chain([], [], []))
                latest[session, key] = (0, chains[-1])
            known, extended = latest[session, key]
            extended.writes.extend(trace.writes_of[key][_from_bits(bits & ~known)].tolist())
            extended.reads.append(read)
            extended.lengths.append(len(extended.writes))
            latest[session, key] = (bits, extended)
        return trace.attribute(dict.fromkeys(chosen, INITIAL), chains)


def _to_bits(positions: Any) -> int:
    return int.from_bytes(np.packbits(np.bincount(positions) > 0, bitorder="little").tobytes(), "little")


def _from_bits(bits: int) -> Any:
    packed = np.frombuffer(bits.to_bytes((bits.bit_length() + 7) // 8, "little"), np.uint8)
    return np.flatnonzero(np.unpackbits(packed, bitorder="little").view(np.bool_))
