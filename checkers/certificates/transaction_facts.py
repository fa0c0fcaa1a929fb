"""What each transaction of a history read and wrote. Keys and values are JSON text.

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

from splitbrain.base.deadline import with_checkpoints
from splitbrain.checkers.certificates.events import Operation, json_of, json_of_each, operations
from splitbrain.history import History

STEP_OF_FUNCTION: Final = {"read": "r", "append": "append", "write": "w"}
"""Operations that count as a transaction of one step."""
WRITES: Final = ("w", "append")
SCANS: Final = ("rr", "rp")
"""A range read and a predicate read."""


class KeyStep(msgspec.Struct, frozen=True, gc=False):
    """What a step of a transaction does to one key.

    Attributes:
        number: The position of the step in its transaction. All parts of a scan have the same.
        f: "r", "w" or "append". A scan also makes the reads "absent", for a key that it did not return, and "stray",
            for one that does not match its query.
        value: As in the history, not as JSON text.
    """

    number: int
    f: str
    key: bytes
    value: Any


class ExternalRead(msgspec.Struct, frozen=True, gc=False):
    """A read of what other transactions wrote. A list is a tuple, without initial elements and own appends."""

    step: int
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
        steps: Only a transaction that ended ok has reads among them.
        wrote: For each key, the values that it wrote, in order.
        inconsistent_keys: Keys in which it missed its own writes or the initial elements.
        truncated_keys: Lists in which it missed the initial elements.
    """

    def __init__(self, op: Operation, steps: Iterator[KeyStep]) -> None:
        self.invoke = op.invoke
        self.response = op.response
        self.kind = op.kind
        self.session = op.session
        self.steps = [step for step in steps if step.f in WRITES or op.kind == "ok"]
        self.reads: list[ExternalRead] = []
        self.wrote: dict[bytes, list[bytes]] = {}
        self.inconsistent_keys: tuple[bytes, ...] = ()
        self.truncated_keys: tuple[bytes, ...] = ()

    def replay(self, lists: set[bytes], initial_elements: Mapping[bytes, list[bytes]]) -> None:
        """Separate what it read from others from what it wrote itself."""
        for step in self.steps:
            key = step.key
            if step.f in WRITES:
                self.wrote.setdefault(key, []).append(json_of(step.value))
            elif key in lists and isinstance(step.value, list | tuple | None):
                self._replay_list_read(step, initial_elements[key])
            elif key in lists or key not in self.wrote:
                self.reads.append(ExternalRead(step=step.number, key=key, value=json_of(step.value)))
            elif self.wrote[key][-1] != json_of(step.value):
                self.inconsistent_keys += (key,)

    def _replay_list_read(self, step: KeyStep, initial: list[bytes]) -> None:
        """The list must be: the initial elements, the appends of others at [start:end], its own appends so far."""
        elements = json_of_each(step.value or ())
        own = self.wrote.get(step.key, [])
        start = len(initial)
        end = len(elements) - len(own)
        if elements[:start] != initial:
            self.truncated_keys += (step.key,)
            self.inconsistent_keys += (step.key,)
        elif end < start or elements[end:] != own:
            self.inconsistent_keys += (step.key,)
        else:
            self.reads.append(ExternalRead(step=step.number, key=step.key, value=tuple(elements[start:end])))

    def reads_of(self, key: bytes) -> list[ExternalRead]:
        return [read for read in self.reads if read.key == key]

    def values_read(self, key: bytes) -> set[Any]:
        """The distinct values of its reads of a key."""
        return {read.value for read in self.reads if read.key == key}

    def precedes_in_session(self, other: Txn) -> bool:
        """Whether it committed, and comes before another transaction of its session."""
        return self.kind == "ok" and self.session == other.session and self.invoke < other.invoke

    def conflicts_with(self, other: Txn) -> bool:
        """Whether both write some key."""
        return not self.wrote.keys().isdisjoint(other.wrote)


class TxnHistory:
    """All transactions of a history.

    Attributes:
        has_real_time: Whether the events are in real-time order.
        txns: By the index of their invocation.
        initial, initial_elements: For each key, its initial value, and the elements if that is a list.
        lists: The keys that hold lists.
    """

    def __init__(self, history: History) -> None:
        self.has_real_time = history.header.order != "session"
        self.txns = _parse_transactions(history)
        self.initial: dict[bytes, bytes] = {}
        self.initial_elements: dict[bytes, list[bytes]] = {}
        self.lists: set[bytes] = set()
        self._classify_keys(history.header.initial)
        for txn in with_checkpoints(self.txns.values()):
            txn.replay(self.lists, self.initial_elements)
        self._phantoms: list[ExternalRead] = []  # the reads that `allow_phantoms` took from their transactions

    # The replay of an order needs none of the next three, and they are large.

    @cached_property
    def writers(self) -> dict[tuple[bytes, bytes], list[Txn]]:
        """(key, value) → the transactions that wrote it and may have committed."""
        return _index_writers(txn for txn in self.txns.values() if txn.kind != "fail")

    @cached_property
    def aborted_writers(self) -> dict[tuple[bytes, bytes], list[Txn]]:
        """(key, value) → the transactions that wrote it and failed."""
        return _index_writers(txn for txn in self.txns.values() if txn.kind == "fail")

    @cached_property
    def seen(self) -> set[tuple[bytes, bytes]]:
        """Every (key, value or element) that a read returned."""
        reads = [read for txn in self.txns.values() for read in txn.reads]
        seen = set()
        for read in with_checkpoints(reads + self._phantoms):
            for element in read.elements:
                seen.add((read.key, element))
        return seen

    def _classify_keys(self, initial: Any) -> None:
        """Find the initial value of each key, and whether it is a list. Writes count for more than reads."""
        steps = [step for txn in self.txns.values() for step in txn.steps]
        for key in {step.key for step in steps}:
            value = _get_initial(initial, json.loads(key))
            self.initial[key] = json_of(value)
            self.initial_elements[key] = []
            if isinstance(value, list):
                self.initial_elements[key] = [json_of(element) for element in value]
                self.lists.add(key)
        self.lists |= {step.key for step in steps if step.f == "r" and isinstance(step.value, list | tuple)}
        self.lists -= {step.key for step in steps if step.f == "w"}
        self.lists |= {step.key for step in steps if step.f == "append"}

    def allow_phantoms(self, txn: Txn) -> None:
        """Repeatable read: forget the keys that a transaction's scans missed, if some committed state explains that."""
        for step in txn.steps:
            if step.f != "absent":
                continue
            value = json_of(step.value)
            writers = self.writers.get((step.key, value), ())
            is_left_by_another = any(other is not txn and other.wrote[step.key][-1] == value for other in writers)
            if value == self.initial[step.key] or is_left_by_another:
                phantoms = [read for read in txn.reads if (read.step, read.key) == (step.number, step.key)]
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
        return {value for txn in self.txns.values() for value in txn.values_read(key) if isinstance(value, tuple)}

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
    for txn in with_checkpoints(txns):
        for key, values in txn.wrote.items():
            for value in set(values):
                writers.setdefault((key, value), []).append(txn)
    return writers


# ── reading the events ───────────────────────────────────────────────────────────────────────────────────────────────


def _parse_transactions(history: History) -> dict[int, Txn]:
    steps_of = {}
    for op in with_checkpoints(operations(history)):
        if op.f == "txn" or op.f in STEP_OF_FUNCTION:
            steps_of[op] = _parse_steps(op)
    all_steps = [step for steps in steps_of.values() for step in steps]
    expander = _ScanExpander(all_steps, history.header.initial)
    return {op.invoke: Txn(op, expander.expand(steps)) for op, steps in with_checkpoints(steps_of.items())}


def _parse_steps(op: Operation) -> list[Any]:
    """Return [function, target, value] for each step. The target is a key, a range or a predicate."""
    value = op.result if op.kind == "ok" else op.argument
    if op.f != "txn":
        return [[STEP_OF_FUNCTION[op.f], op.begin.key, value]]
    return [step if len(step) == 3 else [*step, None][:3] for step in value]  # a read may leave out its value


def _get_initial(initial: Any, key: Any) -> Any:
    """The header has one initial value for all keys, or a JSON object with one for each."""
    if not isinstance(initial, dict):
        return initial
    name = key if isinstance(key, str) else json_of(key).decode()
    return initial.get(name)


class _ScanExpander:
    """Turns range and predicate reads into reads of single keys; see the module docstring.

    A range is [first key, last key], and a predicate is [comparison, limit]. A scan returns {name of key: value}.
    """

    def __init__(self, all_steps: Sequence[Any], initial: Any) -> None:
        self.initial = initial
        self.predicates = {json_of(target): target for f, target, _ in all_steps if f == "rp"}
        self.named_keys = {target for _, target, _ in all_steps if _is_scannable(target)}
        range_starts = {target[0] for f, target, _ in all_steps if f == "rr"}
        self.has_number_keys = any(type(key) is int for key in self.named_keys | range_starts)
        row_names = set(initial) if isinstance(initial, dict) else set()
        for f, _, rows in all_steps:
            if f in SCANS:
                row_names.update(rows or ())
        self.keys = self.named_keys | {self._key_of(name) for name in row_names}

    def _key_of(self, name: Any) -> Any:
        """In a history with number keys, a row called "7" is the key 7, unless a step uses the string itself."""
        is_number = re.fullmatch(r"0|-?[1-9][0-9]{0,99}", str(name)) is not None
        if is_number and self.has_number_keys and name not in self.named_keys:
            return int(name)
        return name

    def expand(self, steps: Sequence[Any]) -> Iterator[KeyStep]:
        for number, (f, target, value) in enumerate(steps):
            if f in SCANS:
                if value is not None:
                    yield from self._expand_scan(number, f, target, value)
                continue
            yield KeyStep(number=number, f=f, key=json_of(target), value=value)
            if f == "w" and _is_scannable(target):
                for predicate in self.predicates.values():
                    yield self._make_virtual_step(number, "w", target, predicate, passes=_passes(value, *predicate))

    def _expand_scan(self, number: int, f: str, target: Any, answer: Mapping[Any, Any]) -> Iterator[KeyStep]:
        rows = {self._key_of(name): value for name, value in answer.items()}
        for key in self.keys:
            value = rows.get(key)
            is_asked_for = _is_between(key, *target) if f == "rr" else _passes(value, *target)
            if value is not None:
                yield KeyStep(number=number, f="r" if is_asked_for else "stray", key=json_of(key), value=value)
            elif f == "rp":
                yield self._make_virtual_step(number, "absent", key, target, passes=False)
            elif is_asked_for:
                yield KeyStep(number=number, f="absent", key=json_of(key), value=None)

    def _make_virtual_step(self, number: int, f: str, key: str | int, predicate: Any, *, passes: bool) -> KeyStep:
        """A step on the virtual key that says whether `key` passes a predicate."""
        virtual_key = {"key": key, "is": predicate}
        value = _get_initial(self.initial, virtual_key)
        passed_at_first = _passes(_get_initial(self.initial, key), *predicate)
        if passes != passed_at_first:
            value = 1 if value is None else None
        return KeyStep(number=number, f=f, key=json_of(virtual_key), value=value)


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
