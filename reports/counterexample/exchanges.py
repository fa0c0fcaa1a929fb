"""Quotes the HTTP exchanges of a counterexample, and the exchanges with dependencies that faults disturbed."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec import ValidationError, convert

from splitbrain.history import History
from splitbrain.observations.faults import EXCHANGES
from splitbrain.plan.plan import HTTP_REFUSED, Fields
from splitbrain.reports.counterexample.examples import AnomalyExample
from splitbrain.reports.counterexample.structure import CounterexampleOperation
from splitbrain.reports.text import PARAGRAPH_LIMIT, format_time, sanitize

DISTURBED_MAX: Final = 3
SKEW_NS: Final = 20_000_000
"""The largest error of a disturbance's timestamp."""


class _Disturbed(NamedTuple):
    time_ns: int
    key_words: Sequence[str]
    text: str


def list_http_exchanges(operations: Sequence[CounterexampleOperation], history: History) -> tuple[str, ...]:
    """Return the request and the response of each operation that has a step."""
    lines = []
    for operation in sorted(operations, key=lambda operation: operation.moment):
        exchange = None if operation.stop_event is None else history.events[operation.stop_event].http_exchange
        if exchange and operation.moment:
            lines.append(f"step {operation.moment}: {sanitize(exchange, PARAGRAPH_LIMIT)}")
    return tuple(lines)


def describe_refusal(example: AnomalyExample, history: History, options: Fields) -> str:
    """Name `http_refused` if the example assumes that a write with such a status took no effect; else return ""."""
    if not str(options.get("client")).startswith("http"):
        return ""
    refused = str(options.get("http_refused", HTTP_REFUSED))
    writes = [history.events[call.end] for call in example.calls if call.end is not None and not call.is_read]
    if history.header.model == "counter":  # a count does not show which increments it includes
        key = history.events[example.decisive.index].key
        writes = [op for op in history.events[: example.decisive.end] if op.key == key and op.f != "read"]
    for op in writes:
        if op.type == "fail" and str(op.exchange_status) in refused:
            default = "" if "http_refused" in options else "the default "
            return (
                f"A write with status {op.exchange_status} counts as failed because of {default}"
                f'http_refused = "{sanitize(refused)}". If such a write can take effect, remove the status there.'
            )
    return ""


def list_disturbed(example: AnomalyExample | None, history: History) -> tuple[str, ...]:
    """Describe the disturbed exchanges that are nearest to an example. Without one, take the last."""
    disturbed = sorted(_read_disturbed(history), reverse=True)
    total = len(disturbed)
    if example is not None and not example.fault:  # a slow recovery has no particular operation as its cause
        end_ns = example.audit.time_ns if example.audit else example.decisive.stop_ns
        disturbed = _find_related(disturbed, example, end_ns or history.last_ns or 0)
    lines = [f"{format_time(each.time_ns)}, {each.text}" for each in sorted(disturbed[:DISTURBED_MAX])]
    if 0 < len(lines) < total:
        lines.append(f"and {total - len(lines):,} more in the history, of which any may be the cause")
    return tuple(lines)


def _find_related(disturbed: Sequence[_Disturbed], example: AnomalyExample, end_ns: int) -> list[_Disturbed]:
    """Return those from the example's write until its end. Those of its key come first, then the nearest."""
    writes = [call for call in example.calls if not call.is_read]
    origin = example.missed or (writes[0] if writes else example.decisive)
    begin_ns = 0 if origin is example.decisive else origin.start_ns or 0
    earlier = [each for each in disturbed if each.time_ns <= end_ns + SKEW_NS]
    candidates = [each for each in earlier if each.time_ns >= begin_ns] or earlier  # a connection may stay broken
    exact = [each for each in candidates if each.key_words == [origin.key, str(origin.argument)]]  # as in a job's ID

    def rank(each: _Disturbed) -> tuple[bool, int]:
        is_of_other_key = origin is not example.decisive and each.key_words[:1] not in ([], [origin.key])
        return is_of_other_key, abs(each.time_ns - (origin.start_ns or 0))

    return sorted(exact or candidates, key=rank)


def _read_disturbed(history: History) -> Iterator[_Disturbed]:
    for event in history.fault_events:
        if not isinstance(event.value, dict) or event.time is None:
            continue
        with suppress(ValidationError, OverflowError):  # a stored history is not trusted
            rows = convert(event.value.get(EXCHANGES, []), list[tuple[float, str, str, str, str]])
            for ago_s, source, dependency, key, text in rows:
                link = f"{source} → {dependency}{f' ({key})' if key else ''}"
                words = re.findall("[A-Za-z0-9]+", key)
                yield _Disturbed(event.time - round(ago_s * 1e9), words, sanitize(f"{link}: {text}"))
