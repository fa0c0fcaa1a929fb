"""Says more exactly why a get of the model `kv` is not linearizable, where a few operations show it.

    put x → ok, then delete → ok, then get → x        a deleted value came back
    put x → ok, then put y → ok, then get → x         a finished write was missed
    get → x, and nobody put x                         a value appeared that was never written

Limits: keys with appends are not explained, since a value may then have many writers.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from splitbrain.harness.history import History
from splitbrain.harness.verdicts.verdict import Anomaly, AnomalyKind
from splitbrain.reports.story.calls import ClientCall, format_call_value
from splitbrain.reports.story.examples import AnomalyExample, describe_delay, read_calls_by_key
from splitbrain.reports.story.kinds import MISSED_PUT, NEVER_PUT, REFUSED_PUT, UNDELETED
from splitbrain.reports.text import format_key


def explain_gets(history: History, anomalies: Sequence[Anomaly]) -> Iterator[tuple[AnomalyKind, AnomalyExample]]:
    """Yield the kind and an example for each anomaly whose culprit is a get that one of the rules explains."""
    for anomaly in anomalies:
        for calls in read_calls_by_key(history.operations, [anomaly.key]):
            get = next((call for call in calls if call.index == anomaly.culprit and call.f == "get"), None)
            if get is None or any(call.f == "append" for call in calls):
                continue
            explanation = _explain_get(get, calls, history.header.initial)
            if explanation is not None:
                kind, example = explanation
                yield kind, replace(example, anomaly=anomaly)


def _explain_get(
    get: ClientCall, calls: Sequence[ClientCall], initial: Any
) -> tuple[AnomalyKind, AnomalyExample] | None:
    """Apply the rules to a get, given all operations on its key."""
    value = _normalize(get.result)
    changes = [call for call in calls if call.f != "get" and call.index < get.response]
    attempts = [change for change in changes if _value_after(change) == value]
    writers = [change for change in attempts if change.status != "fail"]
    key = "the key" if get.key is None else format_key(get.key)
    observation = f"{get.client} read {key} and found {format_call_value(get.result)}"

    if not writers and value != _normalize(initial):
        if attempts:
            summary = f"{observation}, but that change had been refused."
            return REFUSED_PUT, AnomalyExample(calls=(attempts[-1], get), decisive=get, summary=summary)
        summary = f"{observation}, but nobody had written that."
        return NEVER_PUT, AnomalyExample(calls=(get,), decisive=get, summary=summary)

    # The get missed the last finished change if every write of its value was over before that change began.
    finished = [change for change in changes if change.status == "ok" and change.response < get.index]
    if not finished or any(writer.response > finished[-1].index for writer in writers):
        return None
    missed = finished[-1]
    if missed.f == "delete":
        kind = UNDELETED
        change = f"deletion of {key}"
        ending = f": {format_call_value(get.result)}, the deleted value."
    else:
        kind = MISSED_PUT
        change = f"write of {format_call_value(missed.argument)} to {key}"
        ending = ""
    summary = f"{missed.client}'s {change} was acknowledged. {describe_delay(missed, get)} {observation}."
    return kind, AnomalyExample(calls=(*writers[-1:], missed, get), decisive=get, summary=summary, ending=ending)


def _value_after(change: ClientCall) -> Any:
    return "" if change.f == "delete" else _normalize(change.argument)


def _normalize(value: Any) -> Any:
    """Treat null as the empty string, as the model does."""
    return "" if value is None else value
