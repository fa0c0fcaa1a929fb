"""Explains why a get of the model `kv` is not linearizable, where a few operations show it.

    put x → ok, then delete → ok, then get → x        a deleted value came back
    put x → ok, then put y → ok, then get → x         a stale read
    get → x, and x was never put                         a value appeared that was never written

Limitations: keys with appends are not explained, since a value may then have many writers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.kinds import ABORTED_READ, GARBAGE_READ
from splitbrain.checkers.core.symptoms import read_calls_by_key
from splitbrain.history import Header, History
from splitbrain.history.operations import FAIL
from splitbrain.verdicts.verdict import AnomalyKind, Symptom, SymptomCase, Verdict

UNDELETED: Final = AnomalyKind(
    name="undeleted",
    headline="Resurrected values",
    single="Resurrected value",
    one="read shows a deleted value",
    many="reads show a deleted value",
    cause="stale read",
)
MISSED_PUT: Final = AnomalyKind(
    name="missed-put",
    headline="Stale reads",
    single="Stale read",
    one="stale read",
    many="stale reads",
    cause="stale read",
)

_ANOMALY: Final = "non-linearizable"
_GET: Final = "$client read $key and found $answer"
_SUMMARIES: Final = {
    UNDELETED: f"$earlier_client's deletion of $key was acknowledged. $delay {_GET}.",
    MISSED_PUT: f"$earlier_client's write of $value to $key was acknowledged. $delay {_GET}.",
    ABORTED_READ: f"{_GET}, but that change had been rejected.",
    GARBAGE_READ: f"{_GET}, but that value was never written.",
}
_ENDINGS: Final = {UNDELETED: ": $answer, the deleted value."}


def find_wrong_gets(history: History, verdict: Verdict) -> list[Symptom]:
    """Sort the anomalies whose decisive operation is a get by the rule that explains it."""
    if history.header.model != "kv":
        return []
    cases_by_kind: dict[AnomalyKind, list[SymptomCase]] = {}
    anomalies = [anomaly for anomaly in verdict.anomalies if anomaly.name == _ANOMALY]
    for anomaly in anomalies:
        for calls in read_calls_by_key(history.operations, [anomaly.key]):
            get = next((call for call in calls if call.invoke == anomaly.decisive_op and call.f == "get"), None)
            if get is None or any(call.f == "append" for call in calls):
                continue
            explanation = _explain_get(get, calls, history.header)
            if explanation is not None:
                kind, case = explanation
                cases_by_kind.setdefault(kind, []).append(case)
    return [_make_symptom(kind, cases) for kind, cases in cases_by_kind.items()]


def _make_symptom(kind: AnomalyKind, cases: Sequence[SymptomCase]) -> Symptom:
    return Symptom(
        kind=kind,
        relation="splits",
        anomaly=_ANOMALY,
        cases=tuple(cases),
        summary=_SUMMARIES[kind],
        ending=_ENDINGS.get(kind, ""),
    )


def _explain_get(get: Call, calls: Sequence[Call], header: Header) -> tuple[AnomalyKind, SymptomCase] | None:
    """Apply the rules to a get, given all operations on its key."""
    value = _normalize(get.result)
    changes = [call for call in calls if call.f != "get" and call.invoke < get.response]
    attempts = [change for change in changes if _value_after(change) == value]
    writers = [change for change in attempts if change.status != FAIL]
    case = SymptomCase(decisive_op=get.invoke, key=get.key)

    if not writers and not header.initial_unknown and value != _normalize(header.initial):
        if attempts:
            return ABORTED_READ, replace(case, earlier=attempts[-1].invoke)
        return GARBAGE_READ, case

    # The get missed the last completed change if every write of its value completed before that change began.
    finished = [change for change in changes if change.ok and change.response < get.invoke]
    if not finished or any(writer.response > finished[-1].invoke for writer in writers):
        return None
    missed = finished[-1]
    last_writer = writers[-1].invoke if writers else None
    kind = UNDELETED if missed.f == "delete" else MISSED_PUT
    return kind, replace(case, earlier=missed.invoke, context=last_writer, value=_find_written(missed))


def _value_after(change: Call) -> Any:
    return "" if change.f == "delete" else _normalize(_find_written(change))


def _find_written(change: Call) -> Any:
    return change.argument[1] if change.f == "cas" else change.argument


def _normalize(value: Any) -> Any:
    """Treat null as the empty string, as the model does."""
    return "" if value is None else value
