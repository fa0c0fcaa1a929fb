"""Judges a history file of any length in bounded memory, with streaming checkers.

    check_stream(Path("history.jsonl"), {"model": "session"}).outcome

The result is like that of any other check, but without certificates, as checking those needs the whole history.

Limits: the models in MODELS, and what their streaming checkers can decide.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.checkers.coverage import STATUSES, Activity
from splitbrain.checkers.datatypes.counter_stream import StreamingCounter
from splitbrain.checkers.facts import with_facts
from splitbrain.checkers.judge import stream_result
from splitbrain.checkers.linearizability.register_stream import StreamingRegister
from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.sessions.stream import StreamingSessions
from splitbrain.checkers.streaming.protocol import StreamingChecker
from splitbrain.checkers.untimed import weaken_verdict
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.result import Counts, Result
from splitbrain.harness.history.streaming import EventStream, StreamError
from splitbrain.harness.history.verdict import Answer, Verdict, as_unknown

ERRORS_MAX: Final = 1000
"""How many different errors are counted."""
MODELS: Final[dict[str, Callable[[Header], StreamingChecker]]] = {
    "session": StreamingSessions,
    "register": StreamingRegister,
    "cas-register": StreamingRegister,
    "counter": StreamingCounter,
}


def check_stream(path: Path, changes: Mapping[str, Any] | None = None, budget: Budget | None = None) -> Result:
    """Judge a file event by event.

    Args:
        path: One JSON operation per line, with or without a header.
        changes: Overrides for fields of the header.
        budget: Reading stops when it is spent. None means no limit.

    Raises:
        HistoryError: the file is not well-formed; one sentence.
        StreamError: Only the whole file can decide.
    """
    stream = EventStream(path, changes)
    model = stream.header.model
    if model not in MODELS:
        problem = f"it is of the model {model}, and only {', '.join(MODELS)} can be" if model else "no --model is given"
        raise StreamError(problem)
    checker = MODELS[model](stream.header)
    tally = _FileSummary(stream.header)
    unread = ""
    for events in stream:
        if budget is not None and budget.spent():
            unread = f"the budget of {budget.seconds:g} s was spent after {tally.events:,} events"
            break
        for op in events:
            checker.event(op)
            tally.take(op)
    info = checker.info
    verdicts = checker.verdicts()
    if stream.header.order == "session":
        verdicts = [weaken_verdict(verdict) for verdict in verdicts]
        if isinstance(checker, StreamingRegister):
            from splitbrain.checkers.sessions import Sequential

            info = Sequential.info  # what is linearizable in the order of the file is sequentially consistent
    verdicts = [with_facts(verdict, info) for verdict in verdicts]
    return stream_result(
        [_mark_incomplete(verdict, unread) if unread else verdict for verdict in verdicts],
        path.name,
        tally.counts(),
        tally.faults,
        activity=tally.activity,
        duration_ns=tally.last_ns,
        truncated=stream.truncated,
    )


def _mark_incomplete(verdict: Verdict, why: str) -> Verdict:
    """Adapt a verdict on a prefix of the file: a violation remains, but "valid" becomes "unknown"."""
    parts = tuple(_mark_incomplete(part, why) for part in verdict.parts)
    guarantees: dict[str, Answer] = {
        name: "unknown" if answer == "valid" else answer for name, answer in verdict.guarantees.items()
    }
    verdict = msgspec.structs.replace(verdict, parts=parts, guarantees=guarantees)
    if verdict.answer != "valid":
        return verdict
    return as_unknown(verdict, f"{why}; nothing was wrong so far.")


class _FileSummary:
    """Counts events and collects faults for the result."""

    def __init__(self, header: Header) -> None:
        self.activity = Activity.before(header)
        self.events = 0
        self.ended = {"invoke": 0, "ok": 0, "fail": 0, "info": 0}
        self.faults: list[Op] = []
        self.last_ns = 0

    def take(self, op: Op) -> None:
        """Count an event."""
        self.events += 1
        if op.process == NEMESIS:
            self.faults.append(op)
        else:
            self.ended[op.type] += 1
            if op.type != "invoke":  # no model that is streamed has transactions, so the argument does not matter
                self.activity.take(op.f, STATUSES[op.type], None, op.value)
            if op.error and (op.error in self.activity.errors or len(self.activity.errors) < ERRORS_MAX):
                self.activity.errors[op.error] += 1
        self.last_ns = op.time or self.last_ns

    def counts(self) -> Counts:
        """Operations by how they ended."""
        begun, ok, fail, info = (self.ended[kind] for kind in ("invoke", "ok", "fail", "info"))
        return Counts(begun, ok, fail, info, begun - ok - fail - info)
