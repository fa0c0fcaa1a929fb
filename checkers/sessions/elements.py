"""Traces the reads of lists, strings and sets to the writes of their elements.

    append 7, append 8, read → [7, 8]                 reflects both appends, in this order
    put "a", append "b", put "c", get → "ab"          reflects the first put and the append

A read is impossible if no writes that had begun produce its value, and ambiguous if several choices of them do.

Cost: linear in the size of the history for lists and sets with unique elements. Other reads are parsed one by one.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import Any, Final, NamedTuple

import numpy as np

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.sessions.columns import (
    Column,
    expand_ranges,
    number_tokens,
    pair_codes,
    running_max,
    split_groups,
)
from splitbrain.checkers.sessions.trace import INITIAL, ImpossibleRead, ReadTrace
from splitbrain.checkers.sessions.updates import Chain, Updates
from splitbrain.history.operations import NEVER
from splitbrain.history.values import rank_numbers

_NO_LIST: Final = {"is a list": False}
"""Stands for the elements of a value that has none. It makes the read doubtful, since nobody writes it."""


def trace_elements(trace: ReadTrace) -> ReadTrace:
    """Trace the reads of the objects that are not registers, which `build_trace` leaves ambiguous."""
    if not trace.accesses.is_collection[trace.key[trace.ambiguous]].any():
        return trace
    if trace.accesses.datatype != "string":
        trace = _trace_unique_elements(trace)
    reads = trace.ambiguous[trace.accesses.is_collection[trace.key[trace.ambiguous]]]
    traced = {}
    impossible = []
    for of_key in split_groups(reads, trace.key):
        parser = Parser(trace, int(trace.key[of_key[0]]))
        for read in of_key.tolist():
            check_deadline()
            problem = parser.find_unwritten_element(read)
            if not problem and parser.has_repeated_element(read):
                continue
            parses = [] if problem else list(islice(parser.parse(read), 2))
            if not parses:
                impossible.append(problem or trace.classify_impossible(read, trace.value(read)))
            elif len(parses) == 1:
                traced[read] = parses[0]
    return apply_parses(trace, traced).with_impossible(impossible)


def apply_parses(trace: ReadTrace, parses: Mapping[int, Parse]) -> ReadTrace:
    """Let some reads reflect these writes."""
    chains: list[Chain] = []
    longest: tuple[int, ...] = ()
    for read in sorted(parses, key=parses.__getitem__, reverse=True):  # a prefix comes after what extends it
        source, updates = parses[read]
        if not chains or source != INITIAL or longest[: len(updates)] != updates:
            chains.append(Chain(list(updates), [], []))
            longest = updates if source == INITIAL else ()
        chains[-1].reads.append(read)
        chains[-1].lengths.append(len(updates))
    return trace.attribute({read: parse.source for read, parse in parses.items()}, chains)


# ── unique elements ──────────────────────────────────────────────────────────────────────────────────────────────────


def _trace_unique_elements(trace: ReadTrace) -> ReadTrace:
    """Trace each read of an object that only grows from empty, if each element has one write, which had begun."""
    is_plain = trace.accesses.is_collection & np.array(
        [trace.accesses.values[code] in (None, []) for code in trace.accesses.initial.tolist()]
    )
    is_plain[trace.key[trace.overwrites]] = False
    reads = trace.ambiguous[is_plain[trace.key[trace.ambiguous]]]
    values = list(trace.accesses.values)
    _, examples, state = np.unique(
        pair_codes(trace.code[reads], trace.key[reads]), return_index=True, return_inverse=True
    )
    found = map(values.__getitem__, trace.code[reads[examples]].tolist())
    contents = _to_tokens([value if type(value) is list else [] if value is None else [_NO_LIST] for value in found])
    chains = _build_chains(trace.key[reads[examples]], contents, is_set=trace.accesses.datatype == "set")

    items = _find_only_writes(trace, values, chains)
    if (
        trace.accesses.datatype == "set"
    ):  # of the elements that appear together, the first to be acknowledged goes first
        batch = np.cumsum(np.bincount(chains.stop, minlength=len(items) + 1))[:-1]
        items = items[np.lexsort((items, trace.response[items], batch))]
    updates = Updates.of_ranges(len(trace), items, reads, chains.start[state], chains.stop[state])
    traced = reads[~np.isin(reads, _find_doubtful_reads(trace, updates))]
    updates = Updates.of_ranges(len(trace), updates.items, traced, updates.start[traced], updates.stop[traced])
    source = trace.source.copy()
    source[traced] = INITIAL
    ambiguous = trace.ambiguous[source[trace.ambiguous] != INITIAL]
    return replace(trace, source=source, updates=updates, ambiguous=ambiguous)


def _to_tokens(lists: list[list[Any]]) -> list[list[Token]]:
    if set(map(type, chain.from_iterable(lists))) <= {int, str}:
        return lists
    return [list(map(to_token, elements)) for elements in with_deadline_checks(lists)]


class _ElementChains(NamedTuple):
    """Like `Updates`, with the key and the token of each item. `start` and `stop` have an entry for each value."""

    keys: Column
    tokens: list[Token]
    start: Column
    stop: Column


def _build_chains(key: Column, contents: Sequence[list[Token]], *, is_set: bool) -> _ElementChains:
    """Take the values of each object from short to long. One that does not extend the last one starts a new chain."""
    order = np.argsort(pair_codes(key, np.fromiter(map(len, contents), np.int64, len(contents))), kind="stable")
    tokens: list[Token] = []
    starts = []
    stops = []
    start = 0
    last_key = -1
    last: Any = None
    for own_key, number in with_deadline_checks(zip(key[order].tolist(), order.tolist(), strict=True)):
        elements: Any = set(contents[number]) if is_set else contents[number]
        if own_key != last_key or not (last <= elements if is_set else last == elements[: len(last)]):
            start = len(tokens)
            tokens += elements
        elif len(elements) > len(last):
            tokens += elements - last if is_set else elements[len(last) :]
        last_key = own_key
        last = elements
        starts.append(start)
        stops.append(len(tokens))
    stop = np.array(stops, np.int64)
    keys = np.repeat(key[order], np.diff(stop, prepend=0))
    inverse = np.argsort(order)
    return _ElementChains(keys, tokens, np.array(starts, np.int64)[inverse], stop[inverse])


def _find_only_writes(trace: ReadTrace, values: Sequence[Any], chains: _ElementChains) -> Column:
    """Return the write of each element in the chains, or -1 if it has none or several."""
    writes = trace.writes[~trace.overwrites[trace.writes]]
    written = [values[code] for code in trace.code[writes].tolist()]
    [tokens] = _to_tokens([written])
    codes = number_tokens(tokens + chains.tokens)
    element, distinct = rank_numbers(pair_codes(np.append(trace.key[writes], chains.keys), codes))
    write_of = np.full(len(distinct), -1)
    write_of[element[: len(writes)]] = writes
    write_of[np.bincount(element[: len(writes)], minlength=len(distinct)) > 1] = -1
    return write_of[element[len(writes) :]]


def _find_doubtful_reads(trace: ReadTrace, updates: Updates) -> Column:
    """Find the reads with an element that has no single write, occurs twice, or was written too late."""
    reads = updates.readers
    if not updates:
        return reads
    _, first_positions = np.unique(pair_codes(updates.chain, updates.items + 1), return_index=True)
    is_wrong = np.ones(len(updates.items), np.int64)
    is_wrong[first_positions] = updates.items[first_positions] < 0
    last = updates.stop[reads] - 1
    is_doubtful = running_max(updates.chain, is_wrong)[last] > 0
    is_doubtful |= running_max(updates.chain, trace.invoke[updates.items])[last] > trace.deadline[reads]

    # The appends of its own transaction have been removed from a read, so the rest must come from others.
    row = trace.row[reads]
    number, own = expand_ranges(np.searchsorted(trace.row, row), np.searchsorted(trace.row, row, side="right"))
    number, own = number[~trace.reads[own]], own[~trace.reads[own]]
    is_doubtful[number[updates.locate(reads[number], own) <= last[number]]] = True
    return reads[is_doubtful]


# ── any other read ───────────────────────────────────────────────────────────────────────────────────────────────────


class Parse(NamedTuple):
    """Writes that produce the value of a read: an overwrite or INITIAL, and then appends."""

    source: int
    updates: tuple[int, ...]


class Parser:
    """Splits the values of one list or string into the values that were written to it.

    Attributes:
        sources: INITIAL and each overwrite, with its content, in the order of the responses.
        appended: The content of each append.
        only_grows: Whether there is no overwrite.
    """

    def __init__(self, trace: ReadTrace, key: int) -> None:
        self._trace = trace
        writes = trace.writes_of.get(key, np.empty(0, np.int64))
        writes = writes[np.argsort(trace.response[writes], kind="stable")]
        # These are in the order of the responses.
        self._appends: list[int] = writes[~trace.overwrites[writes]].tolist()
        self.appended = {write: self.content(write) for write in self._appends}
        self._appends_of = defaultdict[Any, list[int]](list)
        self.sources = [(INITIAL, self._to_sequence(trace.accesses.values[trace.accesses.initial[key]]))]
        for write in writes.tolist():
            if trace.overwrites[write]:
                self.sources.append((write, self.content(write)))
            else:
                self._appends_of[self.appended[write]].append(write)
        self._lengths = sorted(set(map(len, self._appends_of)))
        self.only_grows = len(self.sources) == 1

    def content(self, access: int) -> Sequence[Any]:
        """What an access read, wrote or appended: a string, or a tuple of tokens."""
        trace = self._trace
        is_element = trace.accesses.datatype != "string" and not trace.reads[access] and not trace.overwrites[access]
        return (to_token(trace.value(access)),) if is_element else self._to_sequence(trace.value(access))

    def _to_sequence(self, value: Any) -> Sequence[Any]:
        if self._trace.accesses.datatype == "string":
            if isinstance(value, str | None):
                return value or ""
        elif isinstance(value, list | None):
            return tuple(map(to_token, value or ()))
        return (("nothing can be appended to", to_token(value)),)

    def count_elements(self, access: int) -> Counter[Any]:
        """How often each element or character occurs in what an access appended, or read beyond the initial value."""
        check_deadline()
        initial = self.sources[0][1] if self._trace.reads[access] else ()
        return Counter(self.content(access)[len(initial) :])

    def find_unwritten_element(self, read: int) -> ImpossibleRead | None:
        """Find an element that a list or set has more often than it was written. This spares a long search."""
        trace = self._trace
        value = trace.value(read)
        if trace.accesses.datatype == "string" or not self.only_grows or not isinstance(value, list):
            return None
        counts = self.count_elements(read)
        for token, element in dict(zip(self.content(read), value, strict=True)).items():
            writes = self._appends_of.get((token,), [])
            available = sum(1 for _ in islice(filter(partial(trace.may_reflect, read), writes), counts[token]))
            if counts[token] and not available:
                return trace.classify_impossible(read, element, late_write=writes[0] if writes else -1)
            if counts[token] > available and trace.accesses.datatype == "list":
                return ImpossibleRead(read, "duplicate-element", element, int(trace.row[writes[0]]))
        return None

    def has_repeated_element(self, read: int) -> bool:
        """Whether a list that grows from empty has an element with several writes. This spares parsing it twice."""
        if not self.only_grows or self.sources[0][1] or self._trace.accesses.datatype != "list":
            return False
        for token in set(self.content(read)):
            writes = self._appends_of.get((token,), ())
            if len(writes) > 1 and all(self._trace.may_reflect(read, write) for write in writes[:2]):
                return True
        return False

    def parse(self, read: int, seen: Set[int] = frozenset(), *, in_real_time: bool = False) -> Iterator[Parse]:
        """Yield each choice of writes that produces the value of a read, the likely ones first.

        Args:
            seen: Writes that the read has to see. Each must be in the choice, unless its source can overwrite it.
            in_real_time: Whether a write has to follow those that had ended before it began.
        """
        trace = self._trace
        content = self.content(read)
        for source, prefix in reversed(self.sources):
            if content[: len(prefix)] != prefix or not (source == INITIAL or trace.may_reflect(read, source)):
                continue
            required = seen
            if source != INITIAL:
                required = {write for write in seen if in_real_time and trace.response[source] < trace.invoke[write]}
            if not trace.overwrites[list(required)].any():
                for updates in self._parse_appends(read, source, content[len(prefix) :], required, in_real_time):
                    yield Parse(source, updates)

    def _parse_appends(
        self, read: int, source: int, rest: Any, required: Set[int], in_real_time: bool
    ) -> Iterator[tuple[int, ...]]:
        """A depth-first search. It uses no recursion, because lists can be long."""
        trace = self._trace
        chosen: dict[int, None] = {}  # an ordered set
        # How often each element or character can still come from an append that is not required.
        spare = Counter(rest)
        spare.subtract(chain.from_iterable(self.appended[write] for write in required))
        if min(spare.values(), default=0) < 0:
            return

        def list_next(position: int, last_invoke: int, unused: int) -> Iterator[tuple[int, int, int, int]]:
            """Yield each append that may come next, and the arguments for the one after it."""
            appends = self._appends
            while unused < len(appends) and (
                appends[unused] in chosen or trace.response[appends[unused]] < last_invoke
            ):
                if in_real_time and appends[unused] in required and appends[unused] not in chosen:
                    return iter(())
                unused += 1
            first_response = trace.response[appends[unused]] if unused < len(appends) else NEVER
            fitting = [
                (write, position + length, max(last_invoke, int(trace.invoke[write])), unused)
                for length in self._lengths
                if position + length <= len(rest)
                for write in self._appends_of.get(rest[position : position + length], ())
                if write not in chosen
                and (write in required or spare[rest[position]] > 0)
                and not (in_real_time and trace.response[write] < last_invoke)
                and trace.may_reflect(read, write)
            ]
            # An append is unlikely to come next if an unused one had ended before it began.
            return iter(sorted(fitting, key=lambda option: trace.invoke[option[0]] > first_response))

        if not rest:
            yield ()
        stack = [list_next(0, -1 if source == INITIAL else int(trace.invoke[source]), 0)]
        while stack:
            check_deadline()
            if len(chosen) == len(stack):
                write, _ = chosen.popitem()
                spare.update(() if write in required else self.appended[write])
            option = next(stack[-1], None)
            if option is None:
                stack.pop()
                continue
            write, position, last_invoke, unused = option
            chosen[write] = None
            spare.subtract(() if write in required else self.appended[write])
            if position < len(rest):
                stack.append(list_next(position, last_invoke, unused))
            elif required <= chosen.keys():
                yield tuple(chosen)
