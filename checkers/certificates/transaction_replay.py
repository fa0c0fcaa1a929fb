"""Confirms a serial order by executing its transactions, in one pass over the events.

Definition (Papadimitriou, "The serializability of concurrent database updates", 1979). In a serial order,

1. every acknowledged transaction occurs once, each indeterminate one at most once, and none that failed;
2. no transaction follows one that began after it had completed, if the level respects real time, or else their session;
3. each read of an acknowledged transaction returns the current value of its key.

Such an order satisfies every level. It mostly follows the history, so few transactions wait in memory.

This only confirms. `transaction_orders` decides about all other certificates, and explains what is wrong.
"""

from collections.abc import Iterable
from typing import Any

from splitbrain.checkers.certificates.events import Operation, json_of, stream_operations
from splitbrain.checkers.certificates.transaction_facts import SCANS, get_initial, is_transaction, parse_micro_ops
from splitbrain.checkers.certificates.transaction_levels import LevelDefinition
from splitbrain.history import History


def is_serial_order(history: History, order: Iterable[int], level: LevelDefinition) -> bool:
    """Whether these invocations are a serial order. Also False with scans, or a key that is a list and a register."""
    if level.order == "real-time" and history.header.order == "session":
        return False
    unread = (op for op in stream_operations(history) if op.kind != "fail" and is_transaction(op))
    waiting: dict[int, Operation] = {}
    latest_invoke: dict[Any, int] = {}  # by session, or under None for all
    store = _Store(history.header.initial)
    for index in order:
        while index not in waiting:
            op = next(unread, None)
            if op is None:
                return False
            waiting[op.invoke] = op
        op = waiting.pop(index)

        scope = op.session if level.order == "session" else None
        latest = latest_invoke.get(scope, -1)
        if op.invoke > latest:
            latest_invoke[scope] = op.invoke
        elif level.order and op.response < latest:
            return False
        if not store.execute(op):
            return False
    is_complete = all(op.kind != "ok" for op in (*waiting.values(), *unread))
    return is_complete and store.lists.isdisjoint(store.registers)


class _Store:
    """The current value of each key, and which keys were used as lists and as registers."""

    def __init__(self, initial: Any) -> None:
        self._initial = initial
        self._values: dict[bytes, Any] = {}
        self.lists: set[bytes] = set()
        self.registers: set[bytes] = set()

    def execute(self, op: Operation) -> bool:
        """Apply a transaction, and return whether its reads are confirmed."""
        values = self._values
        for f, name, value in parse_micro_ops(op):
            key = json_of(name)
            if key not in values:
                values[key] = get_initial(self._initial, name)
            if f == "append":
                if not self._use_as_list(key):
                    return False
                values[key].append(value)
            elif f == "w":
                self.registers.add(key)
                values[key] = value
            elif f in SCANS:
                return False
            elif op.kind == "ok" and json_of(value) != json_of(values[key]):
                are_both_empty = value in (None, []) and values[key] in (None, [])
                if not are_both_empty or not self._use_as_list(key):
                    return False
        return True

    def _use_as_list(self, key: bytes) -> bool:
        if key in self.registers:
            return False
        if key not in self.lists:
            if not isinstance(self._values[key], list | None):
                return False
            self._values[key] = list(self._values[key] or ())  # keys may share their initial value
            self.lists.add(key)
        return True
