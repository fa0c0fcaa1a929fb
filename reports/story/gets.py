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
from splitbrain.harness.history.verdict import Anomaly, AnomalyKind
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
            if (explained := _explain(get, calls, history.header.initial)) is not None:
                kind, example = explained
                yield kind, replace(example, anomaly=anomaly)


def _explain(get: ClientCall, calls: Sequence[ClientCall], initial: Any) -> tuple[AnomalyKind, AnomalyExample] | None:
    changes = [call for call in calls if call.f != "get" and call.index < get.response]
    attempts = [call for call in changes if _string(_left_by(call)) == _string(get.result)]
    writers = [call for call in attempts if call.status != "fail"]
    key = "the key" if get.key is None else format_key(get.key)
    found = f"{get.client} read {key} and found {format_call_value(get.result)}"
    if not writers and _string(get.result) != _string(initial):
        if attempts:
            return REFUSED_PUT, AnomalyExample((attempts[-1], get), get, f"{found}, but that change had been refused.")
        return NEVER_PUT, AnomalyExample((get,), get, f"{found}, but nobody had written that.")

    finished = [call for call in changes if call.status == "ok" and call.response < get.index]
    if not finished or any(writer.response > finished[-1].index for writer in writers):
        return None
    missed = finished[-1]
    shown = (*writers[-1:], missed, get)
    if missed.f == "delete":
        summary = f"{missed.client}'s deletion of {key} was acknowledged. {describe_delay(missed, get)} {found}."
        return UNDELETED, AnomalyExample(
            shown, get, summary, ending=f": {format_call_value(get.result)}, the deleted value."
        )
    summary = f"{missed.client}'s write of {format_call_value(missed.argument)} to {key} was acknowledged."
    return MISSED_PUT, AnomalyExample(shown, get, f"{summary} {describe_delay(missed, get)} {found}.")


def _left_by(change: ClientCall) -> Any:
    return None if change.f == "delete" else change.argument


def _string(value: Any) -> Any:
    """Treat null as the empty string, as the model does."""
    return "" if value is None else value
