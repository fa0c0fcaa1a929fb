"""Confirms a serial order or a schedule by executing its transactions, in one pass over the events.

Definition (Papadimitriou, "The serializability of concurrent database updates", 1979). In a serial order,

1. every acknowledged transaction occurs once, each indeterminate one at most once, and none that failed;
2. no transaction follows one that began after it had completed, if the level respects real time, or else their session;
3. each read of an acknowledged transaction returns the current value of its key.

Such an order satisfies every level. It mostly follows the history, so few transactions wait in memory.

A schedule of snapshot isolation (Berenson et al., "A critique of ANSI SQL isolation levels", 1995) separates the start
of a transaction from its commit. It reads at its start, others see its writes from its commit on, and two writers of a
key do not overlap.

This only confirms. `transaction_orders` decides about all other certificates, and explains what is wrong.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from splitbrain.checkers.certificates.events import Operation, json_of, stream_operations
from splitbrain.checkers.certificates.transaction_facts import SCANS, get_initial, is_transaction, parse_micro_ops
from splitbrain.checkers.certificates.transaction_levels import LevelDefinition
from splitbrain.history import History


def is_serial_order(history: History, order: Iterable[int], level: LevelDefinition) -> bool:
    """Whether these invocations are a serial order. Also False with scans, or a key that is a list and a register."""
    return is_schedule(history, ((index, is_commit) for index in order for is_commit in (0, 1)), level)


def is_schedule(history: History, schedule: Iterable[Sequence[int]], level: LevelDefinition) -> bool:
    """Whether these [invocation, is_commit] are a schedule of snapshot isolation that respects the level's order."""
    if level.order == "real-time" and history.header.order == "session":
        return False
    unread = (op for op in stream_operations(history) if op.kind != "fail" and is_transaction(op))
    waiting: dict[int, Operation] = {}
    running: dict[int, tuple[Operation, dict[bytes, Any]]] = {}  # each with its writes
    latest_invoke: dict[Any, int] = {}  # of those that have started: by session, or under None for all
    is_by_session = level.order == "session"
    store = _Store(history.header.initial)
    for index, is_commit in schedule:
        if is_commit:
            if index not in running:
                return False
            ended, written = running.pop(index)
            if level.order and ended.response < latest_invoke[ended.session if is_by_session else None]:
                return False
            store.commit(written)
            continue

        while index not in waiting:
            op = next(unread, None)
            if op is None:
                return False
            waiting[op.invoke] = op
        op = waiting.pop(index)
        scope = op.session if is_by_session else None
        if op.invoke > latest_invoke.get(scope, -1):
            latest_invoke[scope] = op.invoke
        writes = store.start(op)
        if writes is None:
            return False
        running[index] = (op, writes)
    is_complete = not running and all(op.kind != "ok" for op in (*waiting.values(), *unread))
    return is_complete and store.lists.isdisjoint(store.registers)


class _Store:
    """The committed value of each key, and which keys were used as lists and as registers."""

    def __init__(self, initial: Any) -> None:
        self._initial = initial
        self._values: dict[bytes, Any] = {}
        self._locked: set[bytes] = set()  # the keys that running transactions write
        self.lists: set[bytes] = set()
        self.registers: set[bytes] = set()

    def start(self, op: Operation) -> dict[bytes, Any] | None:
        """Execute a transaction, and return its writes: the value of each register, and the new elements of each list.

        Returns None if a read is not confirmed, or if a running transaction writes one of the same keys.
        """
        values = self._values
        writes: dict[bytes, Any] = {}
        for f, name, value in parse_micro_ops(op):
            key = json_of(name)
            if key not in values:
                values[key] = get_initial(self._initial, name)
            if f == "append":
                if not self._use_as_list(key):
                    return None
                writes.setdefault(key, []).append(value)
            elif f == "w":
                self.registers.add(key)
                writes[key] = value
            elif f in SCANS:
                return None
            elif op.kind == "ok":
                state = values[key]
                if key in writes:
                    state = writes[key] if key in self.registers else state + writes[key]
                if json_of(value) != json_of(state):
                    are_both_empty = value in (None, []) and state in (None, [])
                    if not are_both_empty or not self._use_as_list(key):
                        return None
        if not self._locked.isdisjoint(writes):
            return None
        self._locked.update(writes)
        return writes

    def commit(self, writes: dict[bytes, Any]) -> None:
        """Make the writes of a running transaction visible."""
        for key, value in writes.items():
            self._locked.remove(key)
            if key in self.registers:
                self._values[key] = value
            else:
                self._values[key] += value

    def _use_as_list(self, key: bytes) -> bool:
        if key in self.registers:
            return False
        if key not in self.lists:
            if not isinstance(self._values[key], list | None):
                return False
            self._values[key] = list(self._values[key] or ())  # keys may share their initial value
            self.lists.add(key)
        return True
