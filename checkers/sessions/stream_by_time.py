"""Read-your-writes or monotonic reads, judged event by event for a system that reports no versions.

Writes are in one order that respects real time. So a value is certainly older than another one if it had been
acknowledged before the write of the other began:

    write 1 |---|   write 2 |---|   a session writes or reads 2, and then reads 1        a violation
    write 1 |-------|
         write 2 |-------|          the same                                             either order is possible

Cost: O(1) for each event.
Source: Terry et al. (PDIS 1994) for the guarantees.
Limits: finds only such direct violations, so it never answers "valid". A process is a session. Only reads and writes
are understood, and every written value must be new. It remembers `REMEMBERED_MAX` writes, and as many pairs of session
and key.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.wording import format_key, format_plain
from splitbrain.checkers.sessions.definition import RYW
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op, process_name
from splitbrain.harness.verdicts.verdict import Anomaly, Verdict

REMEMBERED_MAX: Final = 10_000
ANOMALIES_MAX: Final = 100


@dataclass
class _TimedWrite:
    """A value, and the events at which its write began and was acknowledged; None if it was not."""

    value: Any
    invoke: int
    acknowledged: int | None = None


class StreamingSessionsByTime:
    """Implements `StreamingChecker`; `guarantee` is "read-your-writes" or "monotonic-reads"."""

    def __init__(self, header: Header, guarantee: str) -> None:
        self.info = CheckerInfo("sessions", guarantees=(guarantee,))
        self._guarantee = guarantee
        self._binding_f = "write" if guarantee == RYW else "read"  # what a session must not fall behind afterwards
        self._initial = _TimedWrite(
            value=header.initial, invoke=-2, acknowledged=-1
        )  # as if written before the history
        self._running: dict[int | str, Op] = {}
        self._writes: OrderedDict[tuple[Token, Token], _TimedWrite] = OrderedDict()  # by key and value
        # By process and key: the latest to begin of the writes that the session made (for monotonic reads: saw).
        self._newest: OrderedDict[tuple[int | str, Token], _TimedWrite] = OrderedDict()
        self._anomalies: list[Anomaly] = []

    def event(self, op: Op) -> Sequence[Anomaly]:
        if op.process == NEMESIS:
            return ()
        key = to_token(op.key)
        if op.type == "invoke":
            self._running[op.process] = op
            if op.f == "write":
                _remember(self._writes, (key, to_token(op.value)), _TimedWrite(value=op.value, invoke=op.index))
            return ()
        begun = self._running.pop(op.process, None)
        if begun is None or op.type != "ok":
            return ()
        value = to_token(begun.value if op.f == "write" else op.value)
        write = self._find_write(key, value)
        if write is None:
            return ()
        known = self._newest.get((op.process, key))
        if op.f == self._binding_f and (known is None or known.invoke < write.invoke):
            _remember(self._newest, (op.process, key), write)
        if op.f == "write":
            write.acknowledged = op.index
            return ()
        if known is None or write.acknowledged is None or write.acknowledged > known.invoke:
            return ()
        anomaly = self._explain(begun, known, write)
        if len(self._anomalies) < ANOMALIES_MAX:
            self._anomalies.append(anomaly)
        return (anomaly,)

    def verdicts(self) -> Sequence[Verdict]:
        if self._anomalies:
            return (
                Verdict(self.info.name, "invalid", "A session read an older value.", anomalies=tuple(self._anomalies)),
            )
        reason = "without versions, only the whole history can show that the guarantees held."
        return (Verdict(self.info.name, "unknown", "No violation so far.", reason=reason),)

    def held(self) -> int:
        return len(self._running) + len(self._writes) + len(self._newest)

    def _find_write(self, key: Token, value: Token) -> _TimedWrite | None:
        if value == to_token(self._initial.value):
            return self._initial
        return self._writes.get((key, value))

    def _explain(self, read: Op, known: _TimedWrite, returned: _TimedWrite) -> Anomaly:
        verb = "wrote" if self._guarantee == RYW else "read"
        sentence = (
            f"{process_name(read.process)} {verb} {format_plain(known.value)} at {format_key(read.key)}, and then read"
            f" the older {format_plain(returned.value)}."
        )
        return Anomaly(
            name=self._guarantee,
            guarantee=self._guarantee,
            sentence=sentence,
            key=read.key,
            ops=(known.invoke, read.index),
            culprit=read.index,
        )


def _remember(table: OrderedDict[Any, _TimedWrite], place: Any, write: _TimedWrite) -> None:
    table[place] = write
    if len(table) > REMEMBERED_MAX:
        table.popitem(last=False)
