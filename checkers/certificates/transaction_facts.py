"""The reads and writes of each transaction in a history. Keys and values are JSON text.

A key is a list if a transaction appended to it or read a list from it. Otherwise it is a register.

A range or predicate read counts as one read of each key. "x is not above 100" reads the virtual key
{"key": "x", "is": [">", 100]}, which every write of x also writes. The virtual key holds its initial value while the
predicate gives the same result as at the start. Otherwise it holds null, or 1 if its initial value is null.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec

from splitbrain.base.deadline import require_time, with_deadline_checks
from splitbrain.checkers.certificates.events import Operation, json_of, json_of_each, operations, stream_operations
from splitbrain.history import History

MICRO_OP_OF_FUNCTION: Final = {"read": "r", "append": "append", "write": "w"}
"""Operations that count as a transaction of one micro-op."""
WRITES: Final = ("w", "append")
SCANS: Final = ("rr", "rp")
"""A range read and a predicate read."""
FACTS_EVENTS_PER_S: Final = 40_000
"""A low estimate of how fast a `TxnHistory` is built. One that times out wastes about 2 kB per event."""


class KeyMicroOp(msgspec.Struct, frozen=True, gc=False):
    """The effect of a micro-operation on one key.

    Attributes:
        number: The position of the micro-op in its transaction. All parts of a scan have the same.
        f: "r", "w" or "append". A scan also makes the reads "absent", for a key that it did not return, and "stray",
            for one that does not match its query.
        value: As in the history, not as JSON text.
    """

    number: int
    f: str
    key: bytes
    value: Any


class ExternalRead(msgspec.Struct, frozen=True, gc=False):
    """A read of other transactions' writes. A list is a tuple, without initial elements and own appends."""

    micro_op: int
    key: bytes
    value: tuple[bytes, ...] | bytes

    @property
    def elements(self) -> tuple[bytes, ...]:
        """The elements of a list, or the one value of a register."""
        return self.value if isinstance(self.value, tuple) else (self.value,)


class Txn:
    """One transaction.

    Attributes:
        invoke, response, kind, session: See `Operation`.
        micro_ops: Only a transaction that ended ok has reads among them.
        wrote: For each key, the values that it wrote, in order.
        inconsistent_keys: Keys in which it missed its own writes or the initial elements.
        truncated_keys: Lists in which it missed the initial elements.
    """

    def __init__(self, op: Operation, micro_ops: Iterator[KeyMicroOp]) -> None:
        self.invoke = op.invoke
        self.response = op.response
        self.kind = op.kind
        self.session = op.session
        self.micro_ops = [micro_op for micro_op in micro_ops if micro_op.f in WRITES or op.kind == "ok"]
        self.reads: list[ExternalRead] = []
        self.wrote: dict[bytes, list[bytes]] = {}
        self.inconsistent_keys: tuple[bytes, ...] = ()
        self.truncated_keys: tuple[bytes, ...] = ()

    def replay(self, lists: set[bytes], initial_elements: Mapping[bytes, list[bytes]]) -> None:
        """Separate its external reads from its own writes."""
        for micro_op in self.micro_ops:
            key = micro_op.key
            if micro_op.f in WRITES:
                self.wrote.setdefault(key, []).append(json_of(micro_op.value))
            elif key in lists and isinstance(micro_op.value, list | tuple | None):
                self._replay_list_read(micro_op, initial_elements[key])
            elif key in lists or key not in self.wrote:
                self.reads.append(ExternalRead(micro_op=micro_op.number, key=key, value=json_of(micro_op.value)))
            elif self.wrote[key][-1] != json_of(micro_op.value):
                self.inconsistent_keys += (key,)

    def _replay_list_read(self, micro_op: KeyMicroOp, initial: list[bytes]) -> None:
        """The list must be: the initial elements, the appends of others at [start:end], its own appends so far."""
        elements = json_of_each(micro_op.value or ())
        own = self.wrote.get(micro_op.key, [])
        start = len(initial)
        end = len(elements) - len(own)
        if elements[:start] != initial:
            self.truncated_keys += (micro_op.key,)
            self.inconsistent_keys += (micro_op.key,)
        elif end < start or elements[end:] != own:
            self.inconsistent_keys += (micro_op.key,)
        else:
            self.reads.append(
                ExternalRead(micro_op=micro_op.number, key=micro_op.key, value=tuple(elements[start:end]))
            )

    def reads_of(self, key: bytes) -> list[ExternalRead]:
        return [read for read in self.reads if read.key == key]

    def values_read(self, key: bytes) -> set[Any]:
        """The distinct values of its reads of a key."""
        return {read.value for read in self.reads if read.key == key}

    def precedes_in_session(self, other: Txn) -> bool:
        """Whether it committed, and comes before another transaction of its session."""
        return self.kind == "ok" and self.session == other.session and self.response < other.invoke

    def conflicts_with(self, other: Txn) -> bool:
        """Whether both write some key."""
        return not self.wrote.keys().isdisjoint(other.wrote)


class TxnHistory:
    """All transactions of a history, or those among `ops`, which are in order of invocation.

    Attributes:
        has_real_time: Whether the events are in real-time order.
        txns: Those that a certificate may name, by the index of their invocation.
        initial, initial_elements: For each key, its initial value, and the elements if that is a list.
        lists: The keys that hold lists.
    """

    def __init__(self, history: History, ops: Sequence[Operation] | None = None) -> None:
        self.has_real_time = history.header.order != "session"
        self.txns = _parse_transactions(operations(history) if ops is None else ops, history.header.initial)
        self._all_txns = list(self.txns.values())
        self.initial: dict[bytes, bytes] = {}
        self.initial_elements: dict[bytes, list[bytes]] = {}
        self.lists: set[bytes] = set()
        self._classify_keys(history.header.initial)
        for txn in with_deadline_checks(self._all_txns):
            txn.replay(self.lists, self.initial_elements)
        self._phantoms: list[ExternalRead] = []  # the reads that `allow_phantoms` took from their transactions

    # The replay of an order needs none of the next three, and they are large.

    @cached_property
    def writers(self) -> dict[tuple[bytes, bytes], list[Txn]]:
        """(key, value) → the transactions that wrote it and may have committed."""
        return _index_writers(txn for txn in self._all_txns if txn.kind != "fail")

    @cached_property
    def aborted_writers(self) -> dict[tuple[bytes, bytes], list[Txn]]:
        """(key, value) → the transactions that wrote it and failed."""
        return _index_writers(txn for txn in self._all_txns if txn.kind == "fail")

    @cached_property
    def seen(self) -> set[tuple[bytes, bytes]]:
        """Every (key, value or element) that a read returned."""
        reads = [read for txn in self._all_txns for read in txn.reads]
        seen = set()
        for read in with_deadline_checks(reads + self._phantoms):
            for element in read.elements:
                seen.add((read.key, element))
        return seen

    def _classify_keys(self, initial: Any) -> None:
        """Find the initial value of each key, and whether it is a list. Writes take precedence over reads."""
        micro_ops = [micro_op for txn in self._all_txns for micro_op in txn.micro_ops]
        for key in {micro_op.key for micro_op in micro_ops}:
            value = get_initial(initial, json.loads(key))
            self.initial[key] = json_of(value)
            self.initial_elements[key] = []
            if isinstance(value, list):
                self.initial_elements[key] = [json_of(element) for element in value]
                self.lists.add(key)
        self.lists |= {
            micro_op.key for micro_op in micro_ops if micro_op.f == "r" and isinstance(micro_op.value, list | tuple)
        }
        self.lists -= {micro_op.key for micro_op in micro_ops if micro_op.f == "w"}
        self.lists |= {micro_op.key for micro_op in micro_ops if micro_op.f == "append"}

    def allow_phantoms(self, txn: Txn) -> None:
        """Repeatable read: forget the keys that a transaction's scans missed, if some committed state explains that."""
        for micro_op in txn.micro_ops:
            if micro_op.f != "absent":
                continue
            value = json_of(micro_op.value)
            writers = self.writers.get((micro_op.key, value), ())
            is_left_by_another = any(other is not txn and other.wrote[micro_op.key][-1] == value for other in writers)
            if value == self.initial[micro_op.key] or is_left_by_another:
                phantoms = [read for read in txn.reads if (read.micro_op, read.key) == (micro_op.number, micro_op.key)]
                txn.reads = [read for read in txn.reads if read not in phantoms]
                self._phantoms += phantoms

    def happened(self, txn: Txn) -> bool:
        """Whether a transaction ended ok, or a read returned something that only it can have written."""
        if txn.kind == "ok":
            return True
        for key, values in txn.wrote.items():
            for value in values:
                if (key, value) in self.seen and self.writers.get((key, value)) == [txn]:
                    return True
        return False

    def may_be_aborted_read(self, reader: Txn, key: bytes, element: bytes) -> bool:
        """Whether a failed transaction wrote an element, and may have begun before the reader ended."""
        writers = self.aborted_writers.get((key, element), ())
        return any(not self.has_real_time or writer.invoke < reader.response for writer in writers)

    def is_initial(self, read: ExternalRead) -> bool:
        """Whether a read returned the initial value, or a list to which nothing was appended."""
        return read.value in ((), self.initial[read.key])

    def sources(self, read: ExternalRead) -> list[Any]:
        """The transactions that may have written a read's value or last element; [None] for the initial state."""
        writers = self.writers.get((read.key, read.elements[-1]), []) if read.elements else []
        if not writers and self.is_initial(read):
            return [None]
        return writers

    def lists_read(self, key: bytes) -> set[tuple[bytes, ...]]:
        """Every list that was read from a key."""
        return {value for txn in self._all_txns for value in txn.values_read(key) if isinstance(value, tuple)}

    def keep_acknowledged(self, key: bytes, elements: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """The elements of a list that acknowledged transactions appended."""
        kept = []
        for element in elements:
            if any(txn.kind == "ok" for txn in self.writers.get((key, element), ())):
                kept.append(element)
        return tuple(kept)

    def overwritten_by(self, txn: Txn, key: bytes) -> list[Txn]:
        """The acknowledged sole writers of the values that `txn` read from a register which it then wrote."""
        if key in self.lists or key not in txn.wrote:
            return []
        overwritten = []
        for value in txn.values_read(key) - {self.initial[key]}:
            writers = [*self.writers.get((key, value), ()), *self.aborted_writers.get((key, value), ())]
            if len(writers) == 1 and writers[0].kind == "ok" and writers[0] is not txn:
                overwritten.append(writers[0])
        return overwritten


def _index_writers(txns: Iterable[Txn]) -> dict[tuple[bytes, bytes], list[Txn]]:
    writers: dict[tuple[bytes, bytes], list[Txn]] = {}
    for txn in with_deadline_checks(txns):
        for key, values in txn.wrote.items():
            for value in set(values):
                writers.setdefault((key, value), []).append(txn)
    return writers


# ── reading the events ───────────────────────────────────────────────────────────────────────────────────────────────


def read_related(history: History, invocations: Iterable[int]) -> TxnHistory | None:
    """Read only the transactions that share a key with the given ones. Every fact about those keys is then complete.

    Returns None if the history has scans, which read keys without naming them.
    """
    events = [history.events[index] for index in sorted(invocations)]
    keys = {json_of(event.key) for event in events if event.f != "txn"}
    keys |= {json_of(micro_op[1]) for event in events if event.f == "txn" for micro_op in event.value}
    related = []
    for op in filter(is_transaction, stream_operations(history)):
        is_related = False
        for f, key, _ in parse_micro_ops(op):
            if f in SCANS:
                return None
            is_related = is_related or json_of(key) in keys
        if is_related:
            related.append(op)
    require_time(2 * len(related) / FACTS_EVENTS_PER_S)
    facts = TxnHistory(history, sorted(related, key=lambda op: op.invoke))
    # The facts about other keys are incomplete. So looking up a transaction that uses one must fail.
    facts.txns = {index: txn for index, txn in facts.txns.items() if all(each.key in keys for each in txn.micro_ops)}
    return facts


def is_transaction(op: Operation) -> bool:
    """Whether an operation is a transaction, or counts as one."""
    return op.f == "txn" or op.f in MICRO_OP_OF_FUNCTION


def _parse_transactions(ops: Sequence[Operation], initial: Any) -> dict[int, Txn]:
    micro_ops_of = {op: parse_micro_ops(op) for op in with_deadline_checks(ops) if is_transaction(op)}
    all_micro_ops = [micro_op for micro_ops in micro_ops_of.values() for micro_op in micro_ops]
    expander = _ScanExpander(all_micro_ops, initial)
    return {
        op.invoke: Txn(op, expander.expand(micro_ops)) for op, micro_ops in with_deadline_checks(micro_ops_of.items())
    }


def parse_micro_ops(op: Operation) -> list[Any]:
    """Return [function, target, value] for each micro-op. The target is a key, a range or a predicate."""
    value = op.result if op.kind == "ok" else op.argument
    if op.f != "txn":
        return [[MICRO_OP_OF_FUNCTION[op.f], op.begin.key, value]]
    for micro_op in value:
        if len(micro_op) != 3:  # a read may leave out its value
            return [[*each, None][:3] for each in value]
    return list(value)


def get_initial(initial: Any, key: Any) -> Any:
    """The header has one initial value for all keys, or a JSON object with one for each."""
    if not isinstance(initial, dict):
        return initial
    name = key if isinstance(key, str) else json_of(key).decode()
    return initial.get(name)


class _ScanExpander:
    """Turns range and predicate reads into reads of single keys; see the module docstring.

    A range is [first key, last key], and a predicate is [comparison, limit]. A scan returns {name of key: value}.
    """

    def __init__(self, all_micro_ops: Sequence[Any], initial: Any) -> None:
        self.initial = initial
        self.predicates = {json_of(target): target for f, target, _ in all_micro_ops if f == "rp"}
        self.named_keys = {target for _, target, _ in all_micro_ops if _is_scannable(target)}
        range_starts = {target[0] for f, target, _ in all_micro_ops if f == "rr"}
        self.has_number_keys = any(type(key) is int for key in self.named_keys | range_starts)
        row_names = set(initial) if isinstance(initial, dict) else set()
        for f, _, rows in all_micro_ops:
            if f in SCANS:
                row_names.update(rows or ())
        self.keys = self.named_keys | {self._key_of(name) for name in row_names}

    def _key_of(self, name: Any) -> Any:
        """In a history with number keys, a row called "7" is the key 7, unless a micro-op uses the string itself."""
        is_number = re.fullmatch(r"0|-?[1-9][0-9]{0,99}", str(name)) is not None
        if is_number and self.has_number_keys and name not in self.named_keys:
            return int(name)
        return name

    def expand(self, micro_ops: Sequence[Any]) -> Iterator[KeyMicroOp]:
        for number, (f, target, value) in enumerate(micro_ops):
            if f in SCANS:
                if value is not None:
                    yield from self._expand_scan(number, f, target, value)
                continue
            yield KeyMicroOp(number=number, f=f, key=json_of(target), value=value)
            if f == "w" and _is_scannable(target):
                for predicate in self.predicates.values():
                    yield self._make_virtual_micro_op(number, "w", target, predicate, passes=_passes(value, *predicate))

    def _expand_scan(self, number: int, f: str, target: Any, result: Mapping[Any, Any]) -> Iterator[KeyMicroOp]:
        rows = {self._key_of(name): value for name, value in result.items()}
        for key in self.keys:
            value = rows.get(key)
            matches_query = _is_between(key, *target) if f == "rr" else _passes(value, *target)
            if value is not None:
                yield KeyMicroOp(number=number, f="r" if matches_query else "stray", key=json_of(key), value=value)
            elif f == "rp":
                yield self._make_virtual_micro_op(number, "absent", key, target, passes=False)
            elif matches_query:
                yield KeyMicroOp(number=number, f="absent", key=json_of(key), value=None)

    def _make_virtual_micro_op(
        self, number: int, f: str, key: str | int, predicate: Any, *, passes: bool
    ) -> KeyMicroOp:
        """A micro-op on the virtual key that says whether `key` passes a predicate."""
        virtual_key = {"key": key, "is": predicate}
        value = get_initial(self.initial, virtual_key)
        passed_at_first = _passes(get_initial(self.initial, key), *predicate)
        if passes != passed_at_first:
            value = 1 if value is None else None
        return KeyMicroOp(number=number, f=f, key=json_of(virtual_key), value=value)


def _is_scannable(key: Any) -> bool:
    return type(key) in (str, int)


def _is_between(key: Any, first: Any, last: Any) -> bool:
    return type(key) is type(first) and bool(first <= key <= last)


def _passes(value: Any, comparison: str, limit: float) -> bool:
    """Whether a value is a number for which a comparison such as "<=" is true."""
    if type(value) not in (int, float):
        return False
    if value < limit:
        return "<" in comparison
    if value > limit:
        return ">" in comparison
    return "=" in comparison
