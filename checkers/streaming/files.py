"""Judges a history file of any length in bounded memory, with streaming checkers.

    check_stream(Path("history.jsonl"), {"model": "session"}).outcome

The result looks like any other, but has no certificates, because verifying them needs the whole history.

Limits: only the models in MODELS can be streamed, and their streaming checkers may decide less than the offline ones.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.untimed import weaken_verdict
from splitbrain.checkers.core.verdict_facts import with_facts
from splitbrain.checkers.datatypes.counter_stream import StreamingCounter
from splitbrain.checkers.health.coverage import STATUSES, Activity
from splitbrain.checkers.judge import build_stream_result
from splitbrain.checkers.linearizability.register_stream import StreamingRegister
from splitbrain.checkers.sessions.stream import StreamingSessions
from splitbrain.checkers.streaming.protocol import StreamingChecker
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.streaming import EventStream, StreamError
from splitbrain.harness.verdicts.result import Counts, Result
from splitbrain.harness.verdicts.verdict import Answer, Verdict, withdraw_answer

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
        HistoryError: The file is not well-formed.
        StreamError: Only the whole file can decide.
    """
    stream = EventStream(path, changes)
    header = stream.header
    if not header.model:
        raise StreamError("no --model is given")
    if header.model not in MODELS:
        raise StreamError(f"it is of the model {header.model}, and only {', '.join(MODELS)} can be")
    checker = MODELS[header.model](header)
    summary = _FileSummary(header)
    why_stopped = ""
    for events in stream:
        if budget is not None and budget.spent():
            why_stopped = f"the budget of {budget.seconds:g} s was spent after {summary.event_count:,} events"
            break
        for op in events:
            checker.event(op)
            summary.add(op)

    verdicts = _collect_verdicts(checker, stream.header)
    if why_stopped:
        verdicts = [_mark_incomplete(verdict, why_stopped) for verdict in verdicts]
    return build_stream_result(
        verdicts,
        path.name,
        summary.count_operations(),
        summary.faults,
        activity=summary.activity,
        duration_ns=summary.last_ns,
        truncated=stream.truncated,
    )


def _collect_verdicts(checker: StreamingChecker, header: Header) -> list[Verdict]:
    """Return the checker's verdicts. Without real time, they may claim only what session order can show."""
    info = checker.info
    verdicts = checker.verdicts()
    if header.order == "session":
        verdicts = [weaken_verdict(verdict) for verdict in verdicts]
        if isinstance(checker, StreamingRegister):
            from splitbrain.checkers.sessions import Sequential

            info = Sequential.info  # what is linearizable in the order of the file is sequentially consistent
    return [with_facts(verdict, info) for verdict in verdicts]


def _mark_incomplete(verdict: Verdict, why: str) -> Verdict:
    """Adapt a verdict on a prefix of the file: a violation remains, but "valid" becomes "unknown"."""
    parts = tuple(_mark_incomplete(part, why) for part in verdict.parts)
    guarantees: dict[str, Answer] = {
        name: "unknown" if answer == "valid" else answer for name, answer in verdict.guarantees.items()
    }
    verdict = msgspec.structs.replace(verdict, parts=parts, guarantees=guarantees)
    if verdict.answer != "valid":
        return verdict
    return withdraw_answer(verdict, f"{why}; nothing was wrong so far.")


class _FileSummary:
    """Counts events and collects faults for the result."""

    def __init__(self, header: Header) -> None:
        self.activity = Activity.before(header)
        self.event_count = 0
        self.faults: list[Op] = []
        self.last_ns = 0
        self._client_events = {"invoke": 0, "ok": 0, "fail": 0, "info": 0}  # counts, by type

    def add(self, op: Op) -> None:
        self.event_count += 1
        self.last_ns = op.time or self.last_ns
        if op.process == NEMESIS:
            self.faults.append(op)
            return
        self._client_events[op.type] += 1
        if op.type != "invoke":  # no model that is streamed has transactions, so the argument does not matter
            self.activity.take(op.f, STATUSES[op.type], None, op.value)
        errors = self.activity.errors
        if op.error and (op.error in errors or len(errors) < ERRORS_MAX):
            errors[op.error] += 1

    def count_operations(self) -> Counts:
        events = self._client_events
        completed = events["ok"] + events["fail"] + events["info"]
        return Counts(
            operations=events["invoke"],
            ok=events["ok"],
            fail=events["fail"],
            info=events["info"],
            running=events["invoke"] - completed,
        )
