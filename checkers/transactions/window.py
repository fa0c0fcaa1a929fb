"""Checks the isolation level during a run, in bounded memory, so that the run can stop at the first violation.

Every CHECK_INTERVAL transactions, the last WINDOW are checked as a separate history. Removing reads and writes never
creates a violation, as long as each remaining read keeps all its possible writers. So a read stays in the window only
if

- no evicted transaction wrote its key, which is usual for workloads that rotate their keys, or
- the key was overwritten after all evicted transactions and before the read.

An indeterminate transaction can take effect at any later time. Up to WINDOW of them are therefore kept in addition.

Limitations: a violation is reported up to CHECK_INTERVAL transactions late. One that involves evicted transactions is
left to the check after the run. So are all levels that ignore real time: there a transaction that has not begun yet may
still explain a read.
"""

from __future__ import annotations

import math
import zlib
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.transactions.table import SINGLE_MICRO_OPS
from splitbrain.history import Header, History
from splitbrain.history.events import EventSubset
from splitbrain.history.op import Op
from splitbrain.history.scans import SCANS, WRITES
from splitbrain.verdicts.verdict import Anomaly

WINDOW: Final = 1_200
CHECK_INTERVAL: Final = 200
CHECK_S: Final = 1.0
"""The time for checking one window."""
SLOTS: Final = 1 << 20
"""Size of the hash table of evicted keys. A collision only removes some reads from the window."""


class _FinishedTransaction(NamedTuple):
    invocation: Op
    completion: Op


class TransactionWindow:
    """Checks a sliding window of transactions. It is a `checkers.core.watching.Watch`.

    Args:
        respects_real_time: Whether the level and the history respect real time. If not, nothing is checked.
    """

    def __init__(self, checker: Checker, header: Header, *, respects_real_time: bool) -> None:
        self._checker = checker
        self._header = header
        self._keeps_real_time = respects_real_time
        self._has_found_violation = False
        self._unchecked_count = 0

        self._pending: dict[Any, Op] = {}  # invocations, by process
        self._window: deque[_FinishedTransaction] = deque()
        self._indeterminate: list[_FinishedTransaction] = []  # those that have left the window
        # Whether an evicted transaction wrote a key, by the key's slot.
        self._has_evicted_write = bytearray(SLOTS)
        # Every evicted write took effect before the event with this index.
        self._horizon: float = 0

    def event(self, op: Op) -> Sequence[Anomaly]:
        """Record an event. Every CHECK_INTERVAL transactions, return the anomalies in the window."""
        if op.f in SINGLE_MICRO_OPS:
            op = self._wrap_single_micro_op(op)
        if op.f != "txn" or not self._keeps_real_time or self._has_found_violation:
            return ()
        if op.type == "invoke":
            self._pending[op.process] = op
            return ()
        self._window.append(_FinishedTransaction(self._pending.pop(op.process), op))
        self._unchecked_count += 1
        if len(self._window) > WINDOW:
            self._evict(self._window.popleft())
        return self._check() if self._unchecked_count >= CHECK_INTERVAL else ()

    def held(self) -> int:
        """Count the transactions in memory."""
        return len(self._window) + len(self._indeterminate) + len(self._pending)

    def _wrap_single_micro_op(self, op: Op) -> Op:
        """Turn an event of a single read, write or append into a transaction's event."""
        if op.f == "read" or op.type == "invoke":
            micro_ops = [[SINGLE_MICRO_OPS[op.f], op.key, op.value]]
        else:
            micro_ops = self._pending[op.process].value  # only the invocation of a write must have its value
        return replace(op, f="txn", key=None, value=micro_ops)

    def _check(self) -> Sequence[Anomaly]:
        self._unchecked_count = 0
        events = {op.index: op for op in self._walk_events()}
        window = History(self._header, EventSubset(events, max(events) + 1))
        verdict = self._checker.check(window, Budget(CHECK_S))
        self._has_found_violation = bool(verdict.anomalies)
        return verdict.anomalies

    def _evict(self, txn: _FinishedTransaction) -> None:
        """Record the possible writes of a transaction that leaves the window, and when they took effect."""
        outcome = txn.completion.type
        if outcome == "fail":
            return
        if outcome == "info" and len(self._indeterminate) < WINDOW:
            self._indeterminate.append(txn)
            return
        took_effect_by = txn.completion.index if outcome == "ok" else math.inf
        self._horizon = max(self._horizon, took_effect_by)
        for f, key, *_ in txn.invocation.value:
            if f in WRITES:
                self._has_evicted_write[_find_slot(to_token(key))] = True

    def _walk_events(self) -> Iterator[Op]:
        """Yield the events in memory, without the reads that may have seen an evicted write."""
        outside_window = [*self._pending.values(), *chain(*self._indeterminate)]
        yield from outside_window
        safe_after = self._find_safe_indices(outside_window)
        scans_safe_after = max(safe_after.values(), default=-1)

        def is_safe(micro_op: Sequence[Any], began: int) -> bool:
            if micro_op[0] in WRITES:
                return True
            if micro_op[0] in SCANS:
                return began > scans_safe_after
            return began > safe_after[to_token(micro_op[1])]

        for txn in self._window:
            for op in txn:
                yield replace(
                    op, value=[micro_op for micro_op in op.value or () if is_safe(micro_op, txn.invocation.index)]
                )

    def _find_safe_indices(self, outside_window: list[Op]) -> dict[Any, float]:
        """Return, for each key, the event after which a new read cannot see an evicted write."""
        keys = {to_token(key) for op in chain(outside_window, *self._window) for key in _walk_keys(op)}
        if isinstance(self._header.initial, dict):  # scans cover these keys too
            keys.update(self._header.initial)
        safe_after = {key: math.inf if self._has_evicted_write[_find_slot(key)] else -1 for key in keys}
        for invocation, completion in self._window:
            if completion.type != "ok" or invocation.index <= self._horizon:
                continue
            for micro_op in completion.value:
                if micro_op[0] == "w":
                    key = to_token(micro_op[1])
                    safe_after[key] = min(safe_after[key], completion.index)
        return safe_after


def _walk_keys(op: Op) -> Iterator[Any]:
    """Yield the keys of an event's single micro-ops, and those that its scans returned."""
    for micro_op in op.value or ():
        if micro_op[0] in SCANS:
            yield from micro_op[2] or ()
        else:
            yield from micro_op[1:2]  # a malformed micro-op may have no key


def _find_slot(key: object) -> int:
    name = str(key)  # a scan returns the key 7 as "7", so both must share a slot
    return zlib.crc32(repr(name).encode()) % SLOTS  # unlike `hash`, the same in every process
