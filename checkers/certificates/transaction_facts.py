"""The isolation levels, and what each transaction of a history read and wrote. Keys and values are JSON text.

A key is a list if a transaction appended to it or read a list from it. Otherwise it is a register.

A range or predicate read counts as one read of each key. "x is not above 100" reads the virtual key
{"key": "x", "is": [">", 100]}, which every write of x also writes. The virtual key holds its initial value while the
predicate gives the same answer as at the start. Otherwise it holds null, or 1 if its initial value is null.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple

from splitbrain.checkers.certificates.events import Operation, group, json_of, operations
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history import History

SINGLE: Final = {"read": "r", "append": "append", "write": "w"}
"""Operations that count as a transaction of one step."""
WRITES: Final = ("w", "append")
Strength = IntEnum("Strength", "UNCOMMITTED COMMITTED MONOTONIC ATOMIC CAUSAL PARALLEL SNAPSHOT SERIAL")


class Level(NamedTuple):
    """An isolation level, and the order that it must respect: "session", "real-time" or none."""

    strength: Strength
    order: str = ""


LEVELS: Final = {
    "read-uncommitted": Level(Strength.UNCOMMITTED),
    "strong-session-read-uncommitted": Level(Strength.UNCOMMITTED, "session"),
    "strong-read-uncommitted": Level(Strength.UNCOMMITTED, "real-time"),
    "read-committed": Level(Strength.COMMITTED),
    "strong-session-read-committed": Level(Strength.COMMITTED, "session"),
    "strong-read-committed": Level(Strength.COMMITTED, "real-time"),
    "monotonic-atomic-view": Level(Strength.MONOTONIC),
    "monotonic-read-committed": Level(Strength.MONOTONIC, "session"),
    "read-atomic": Level(Strength.ATOMIC),
    "strong-session-read-atomic": Level(Strength.ATOMIC, "session"),
    "causal-cerone": Level(Strength.CAUSAL),
    "causal": Level(Strength.CAUSAL, "session"),
    "parallel-snapshot-isolation": Level(Strength.PARALLEL),
    "strong-session-parallel-snapshot-isolation": Level(Strength.PARALLEL, "session"),
    "snapshot-isolation": Level(Strength.SNAPSHOT),
    "strong-session-snapshot-isolation": Level(Strength.SNAPSHOT, "session"),
    "strong-snapshot-isolation": Level(Strength.SNAPSHOT, "real-time"),
    "serializable": Level(Strength.SERIAL),
    "strong-session-serializable": Level(Strength.SERIAL, "session"),
    "strict-serializable": Level(Strength.SERIAL, "real-time"),
}
LEVELS.update({f"{kind}repeatable-read": LEVELS[f"{kind}serializable"] for kind in ("", "strong-session-")})
LEVELS["strong-repeatable-read"] = LEVELS["strict-serializable"]


class Read(NamedTuple):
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
        steps: (number, function, key, raw value). Only a transaction that ended ok has reads. Besides "r", a scan
            makes the reads "absent" for a key that it did not return, and "stray" for one that it did not ask for.
        wrote: For each key, the values that it wrote, in order.
        torn: Keys in which it missed its own writes or the initial elements.
        short: Lists in which it missed the initial elements.
    """

    def __init__(self, op: Operation, steps: list[Any]) -> None:
        self.invoke, self.response, self.kind, self.session = op.invoke, op.response, op.kind, op.session
        self.steps = [(n, f, json_of(key), value) for n, f, key, value in steps if f in WRITES or op.kind == "ok"]
        self.reads: list[Read] = []
        self.wrote: dict[bytes, list[bytes]] = {}
        self.torn: set[bytes] = set()
        self.short: set[bytes] = set()

    def replay(self, lists: set[bytes], initial_elements: dict[bytes, list[bytes]]) -> None:
        """Separate what it read from others from what it wrote itself."""
        for number, f, key, value in self.steps:
            own = self.wrote.get(key, [])
            if f in WRITES:
                self.wrote.setdefault(key, []).append(json_of(value))
            elif key in lists and isinstance(value, list | tuple | None):
                # The list must be: initial elements, appends of others [start:end], own appends.
                elements = [json_of(element) for element in value or ()]
                start, end = len(initial_elements[key]), len(elements) - len(own)
                if elements[:start] != initial_elements[key]:
                    self.short.add(key)
                if elements[:start] != initial_elements[key] or end < start or elements[end:] != own:
                    self.torn.add(key)
                else:
                    self.reads.append(Read(number, key, tuple(elements[start:end])))
            elif not own or key in lists:
                self.reads.append(Read(number, key, json_of(value)))
            elif own[-1] != json_of(value):
                self.torn.add(key)

    def values_read(self, key: bytes) -> set[Any]:
        """The distinct values of its reads of a key."""
        return {read.value for read in self.reads if read.key == key}

    def precedes(self, other: Txn) -> bool:
        """Whether it committed, and comes before another transaction of its session."""
        return self.kind == "ok" and self.session == other.session and self.invoke < other.invoke

    def conflicts_with(self, other: Txn) -> bool:
        """Whether both write some key."""
        return not self.wrote.keys().isdisjoint(other.wrote)


def _parse_steps(op: Operation) -> list[Any]:
    value = op.result if op.kind == "ok" else op.argument
    return [[*step, None][:3] for step in value] if op.f == "txn" else [[SINGLE[op.f], op.begin.key, value]]


def _get_initial(initial: Any, key: Any) -> Any:
    return initial.get(key if isinstance(key, str) else json_of(key).decode()) if isinstance(initial, dict) else initial


class _RangeExpander:
    """Turns range and predicate reads into reads of single keys; see the module docstring."""

    def __init__(self, all_steps: Sequence[Any], initial: Any) -> None:
        self.initial = initial
        self.predicates = {json_of(target): target for f, target, _ in all_steps if f == "rp"}
        self.used = {target for _, target, _ in all_steps if type(target) in (str, int)}
        bounds = {target[0] for f, target, _ in all_steps if f == "rr"}
        self.has_numbers = any(type(key) is int for key in self.used | bounds)
        names = {name for f, _, rows in all_steps if f in ("rr", "rp") for name in rows or ()}
        names.update(initial if isinstance(initial, dict) else ())
        self.keys = self.used | {self._key_of(name) for name in names}

    def _key_of(self, name: Any) -> Any:
        """In a history with number keys, a row called "7" is the key 7, unless a step uses the string itself."""
        is_number = re.fullmatch(r"0|-?[1-9][0-9]{0,99}", str(name)) is not None
        return int(name) if is_number and self.has_numbers and name not in self.used else name

    def expand(self, steps: Sequence[Any]) -> Iterator[tuple[Any, ...]]:
        """Yield (number of the step, function, key, value)."""
        for number, (f, target, value) in enumerate(steps):
            if f not in ("rr", "rp"):
                yield number, f, target, value
                for predicate in self.predicates.values() if f == "w" and type(target) in (str, int) else ():
                    yield number, "w", *self._virtual(target, predicate, _passes(value, *predicate))
            elif value is not None:
                rows = {self._key_of(name): row for name, row in value.items()}
                for key in self.keys:
                    is_asked = _is_between(key, *target) if f == "rr" else _passes(rows.get(key), *target)
                    if rows.get(key) is not None:
                        yield number, "r" if is_asked else "stray", key, rows[key]
                    elif is_asked or f == "rp":
                        yield number, "absent", *((key, None) if f == "rr" else self._virtual(key, target, False))

    def _virtual(self, key: str | int, predicate: Any, passes: bool) -> tuple[Any, Any]:
        unchanged = _get_initial(self.initial, virtual := {"key": key, "is": predicate})
        changed = 1 if unchanged is None else None
        return virtual, unchanged if passes == _passes(_get_initial(self.initial, key), *predicate) else changed


def _is_between(key: Any, first: Any, last: Any) -> bool:
    return type(key) is type(first) and bool(first <= key <= last)


def _passes(value: Any, comparison: str, limit: float) -> bool:
    """Whether a value is a number for which a comparison such as "<=" is true."""
    return type(value) in (int, float) and ("<" if value < limit else ">" if value > limit else "=") in comparison


class Facts:
    """All transactions of a history.

    Attributes:
        txns: By the index of their invocation.
        initial, initial_elements: For each key, its initial value, and the elements if that is a list.
        lists: The keys that hold lists.
        writers: (key, value) → the transactions that wrote it and may have committed.
        failed: The same for aborted transactions.
        seen: Every (key, value or element) that a read returned.
    """

    def __init__(self, history: History) -> None:
        initial, self.real_time = history.header.initial, history.header.order != "session"
        parsed = {
            op: _parse_steps(op) for op in with_checkpoints(operations(history)) if op.f == "txn" or op.f in SINGLE
        }
        expander = _RangeExpander([step for steps in parsed.values() for step in steps], initial)
        txns = [Txn(op, [*expander.expand(steps)]) for op, steps in with_checkpoints(parsed.items())]
        self.txns = {txn.invoke: txn for txn in txns}
        steps = [step for txn in txns for step in txn.steps]
        starts = {key: _get_initial(initial, json.loads(key)) for key in {key for _, _, key, _ in steps}}
        self.initial = {key: json_of(start) for key, start in starts.items()}
        self.lists = {key for key, start in starts.items() if isinstance(start, list)}
        self.initial_elements = {key: [*map(json_of, starts[key])] if key in self.lists else [] for key in starts}
        self.lists |= {key for _, f, key, value in steps if f == "r" and isinstance(value, list | tuple)}
        self.lists -= {key for _, f, key, _ in steps if f == "w"}
        self.lists |= {key for _, f, key, _ in steps if f == "append"}
        for txn in txns:
            checkpoint()
            txn.replay(self.lists, self.initial_elements)
        writes = [((key, value), txn) for txn in txns for key, values in txn.wrote.items() for value in {*values}]
        self.writers = group((write, txn) for write, txn in writes if txn.kind != "fail")
        self.failed = group((write, txn) for write, txn in writes if txn.kind == "fail")
        self.seen = {(read.key, element) for txn in txns for read in txn.reads for element in read.elements}

    def allow_phantoms(self, txn: Txn) -> None:
        """Repeatable read: forget the keys that a transaction's scans missed, if some committed state explains that."""
        for number, _, key, value in (step for step in txn.steps if step[1] == "absent"):
            left = (other.wrote[key][-1] for other in self.writers.get((key, json_of(value)), ()) if other is not txn)
            if json_of(value) == self.initial[key] or json_of(value) in left:
                txn.reads = [read for read in txn.reads if (read.step, read.key) != (number, key)]

    def happened(self, txn: Txn) -> bool:
        """Whether a transaction ended ok, or a read returned something that only it can have written."""
        writes = ((key, value) for key, values in txn.wrote.items() for value in values)
        return txn.kind == "ok" or any(write in self.seen and self.writers.get(write) == [txn] for write in writes)

    def sources(self, read: Read) -> list[Any]:
        """The transactions that may have written a read's value or last element; [None] for the initial state."""
        writers = self.writers.get((read.key, *read.elements[-1:]), [])
        return [None] if not writers and read.value in ((), self.initial[read.key]) else writers

    def lists_read(self, key: bytes) -> set[tuple[bytes, ...]]:
        """Every list that was read from a key."""
        return {value for txn in self.txns.values() for value in txn.values_read(key) if isinstance(value, tuple)}

    def without_dirty(self, key: bytes, elements: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """The elements of a list that acknowledged transactions appended."""
        return tuple(e for e in elements if any(txn.kind == "ok" for txn in self.writers.get((key, e), ())))

    def overwritten_by(self, txn: Txn, key: bytes) -> list[Txn]:
        """The acknowledged sole writers of the values that `txn` read from a register which it then wrote."""
        if key in self.lists or key not in txn.wrote:
            return []
        overwritten = []
        for value in txn.values_read(key) - {self.initial[key]}:
            writers = [*self.writers.get((key, value), ()), *self.failed.get((key, value), ())]
            if len(writers) == 1 and writers[0].kind == "ok" and writers[0] is not txn:
                overwritten += writers
        return overwritten
