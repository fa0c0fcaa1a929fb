"""Checks the isolation level during a run, in bounded memory, so that the run can stop at the first violation.

Every EVERY transactions, the last WINDOW are judged as a history of their own. Removing reads and writes never creates
a violation, as long as each remaining read keeps all its possible writers. So a read stays in the window only if

- no forgotten transaction wrote its key, which is usual for workloads that rotate their keys, or
- the key was overwritten after all forgotten transactions and before the read.

An indeterminate transaction can take effect at any later time. Up to WINDOW of them are therefore kept in addition.

Limits: a violation is reported up to EVERY transactions late. One that involves forgotten transactions is left to the
check after the run. So are all levels that ignore real time: there a transaction that has not begun yet may still
explain a read.
"""

from __future__ import annotations

import math
import zlib
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.checkers.by_key import EventSubset
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.levels import REAL_TIME
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.scans import SCANS, WRITES
from splitbrain.harness.history.verdict import Anomaly, Verdict

WINDOW: Final = 1_200
EVERY: Final = 200
CHECK_S: Final = 1.0
SINGLE_STEPS: Final = {"read": "r", "write": "w", "append": "append"}
"""Operations that count as a transaction of one step."""
SLOTS: Final = 1 << 20
"""Size of the hash table of forgotten keys. A collision only removes some reads from the window."""


class StreamingTransactions:
    """Judges a sliding window of transactions."""

    def __init__(self, header: Header) -> None:
        self._header, self._checker = header, Transactions()
        self.info = self._checker.info
        self._running: dict[Any, Op] = {}
        self._window: deque[tuple[Op, Op]] = deque()
        self._indeterminate: list[tuple[Op, Op]] = []
        self._forgotten = bytearray(SLOTS)
        self._is_timed = self._checker.choose_level(header).order == REAL_TIME and header.order != "session"
        # Every forgotten write took effect before the event with this index.
        self._horizon: float = 0
        self._unjudged = self._total = 0
        self._verdict = Verdict(self.info.name, "unknown", reason="no transaction was judged yet.")

    def event(self, op: Op) -> Sequence[Anomaly]:
        """Record an event. Every EVERY transactions, return the anomalies in the window."""
        if op.f in SINGLE_STEPS:
            step = [SINGLE_STEPS[op.f], op.key, op.value]
            repeats = op.f != "read" and op.type != "invoke"  # only the invocation of a write must have its value
            op = replace(op, f="txn", key=None, value=self._running[op.process].value if repeats else [step])
        if op.f != "txn" or not self._is_timed or self._verdict.answer == "invalid":
            return ()
        if op.type == "invoke":
            self._running[op.process] = op
            return ()
        self._window.append((self._running.pop(op.process), op))
        self._unjudged += 1
        self._total += 1
        if len(self._window) > WINDOW:
            self._forget(*self._window.popleft())
        return self._judge() if self._unjudged >= EVERY else ()

    def verdicts(self) -> Sequence[Verdict]:
        """Return the verdict on the window. It is "valid" only if the window holds the whole run."""
        if self._unjudged:
            self._judge()
        return (self._verdict,)

    def held(self) -> int:
        """Count the transactions in memory."""
        return len(self._window) + len(self._indeterminate) + len(self._running)

    def _judge(self) -> Sequence[Anomaly]:
        self._unjudged = 0
        events = {op.index: op for op in self._list_events()}
        window = History(self._header, EventSubset(events, max(events) + 1))
        verdict = self._checker.check(window, Budget(CHECK_S))
        # A certificate fits only the window.
        anomalies = tuple(replace(anomaly, rule="", certificate={}) for anomaly in verdict.anomalies)
        if anomalies or self._total <= WINDOW:
            self._verdict = replace(verdict, anomalies=anomalies)
        else:
            self._verdict = Verdict(
                self.info.name, "unknown", reason=f"only the last {WINDOW:,} transactions were judged."
            )
        return anomalies

    def _forget(self, invocation: Op, completion: Op) -> None:
        if completion.type == "info" and len(self._indeterminate) < WINDOW:
            self._indeterminate.append((invocation, completion))
        elif completion.type != "fail":
            self._horizon = max(self._horizon, completion.index if completion.type == "ok" else math.inf)
            for f, key, *_ in invocation.value:
                if f in WRITES:
                    self._forgotten[_hash(token_of(key))] = True

    def _list_events(self) -> Iterator[Op]:
        """Yield the events in memory, without the reads that may have seen a forgotten write."""
        unfinished = [*self._running.values(), *chain(*self._indeterminate)]
        yield from unfinished
        keys = {token_of(key) for op in chain(unfinished, *self._window) for key in _list_keys(op)}
        if isinstance(self._header.initial, dict):  # scans cover these keys too
            keys.update(self._header.initial)
        safe_from = {key: math.inf if self._forgotten[_hash(key)] else -1 for key in keys}
        for invocation, completion in self._window:
            if completion.type == "ok" and invocation.index > self._horizon:
                for key in (token_of(step[1]) for step in completion.value if step[0] == "w"):
                    safe_from[key] = min(safe_from[key], completion.index)
        scans_safe_from = max(safe_from.values(), default=-1)

        def is_safe(step: Sequence[Any], start: int) -> bool:
            return step[0] in WRITES or start > (scans_safe_from if step[0] in SCANS else safe_from[token_of(step[1])])

        for pair in self._window:
            for op in pair:
                yield replace(op, value=[step for step in op.value or () if is_safe(step, pair[0].index)])


def _list_keys(op: Op) -> Iterator[Any]:
    for step in op.value or ():
        yield from (step[2] or ()) if step[0] in SCANS else step[1:2]


def _hash(token: object) -> int:
    text = str(token)  # a scan returns the key 7 as "7", so both must share a slot
    return zlib.crc32(repr(text).encode()) % SLOTS  # unlike `hash`, the same in every process
