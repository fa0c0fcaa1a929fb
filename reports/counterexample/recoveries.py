"""Finds the operations that show a slow recovery, or the start of an outage. Their checkers name no operations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np

from splitbrain.base.words import format_count
from splitbrain.history import History
from splitbrain.history.operations import OK
from splitbrain.reports.counterexample.calls import ClientCall, read_call
from splitbrain.reports.counterexample.examples import ROWS_MAX, AnomalyExample, sort_calls
from splitbrain.reports.text import PARAGRAPH_LIMIT, SENTENCE_LIMIT, sanitize
from splitbrain.verdicts.result import FaultEvidence
from splitbrain.verdicts.verdict import Anomaly

LAST_OPERATIONS: Final = 50
"""These show how a service that has not recovered fails."""
ONSET_SHARE: Final = 0.75
"""An outage begins where failures become at least this frequent, relative to the end of the run."""


def find_slow_recoveries(
    history: History, anomalies: Sequence[Anomaly], faults: Sequence[FaultEvidence]
) -> Iterator[AnomalyExample]:
    """Yield an example for each slow recovery: the first response after healing, and the first success."""
    healed_ns = {fault.fault: fault.stop_ns for fault in faults if fault.stop_ns is not None}
    for anomaly in anomalies:
        fault = anomaly.certificate.get("fault")
        if anomaly.ops or not isinstance(fault, str) or fault not in healed_ns:
            continue
        calls = _list_until_success(history, healed_ns[fault])
        if not calls:
            continue
        summary = sanitize(anomaly.sentence, SENTENCE_LIMIT) + _describe_failures(history, calls)
        first_and_last = calls if len(calls) == 1 else [calls[0], calls[-1]]
        yield AnomalyExample(calls=sort_calls(first_and_last), decisive=calls[-1], summary=summary, fault=fault)


def find_outage(history: History, anomaly: Anomaly) -> Iterator[AnomalyExample]:
    """Yield an example for a service that never recovered: the failure with which its outage began."""
    operations = history.operations
    rows = np.flatnonzero(operations.completion >= 0)
    has_failed = operations.status[rows] != OK
    if not has_failed[-LAST_OPERATIONS:].any():
        return
    threshold = ONSET_SHARE * has_failed[-LAST_OPERATIONS:].mean()
    excess_failures = np.cumsum((has_failed - threshold)[::-1])[::-1]  # from each operation to the end
    onset = int(np.argmax(excess_failures))
    first = read_call(operations, int(rows[onset]))
    share = f"From then on, {has_failed[onset:].sum():,} of {len(rows) - onset:,} operations did not succeed."
    summary = f"{share} {sanitize(anomaly.sentence, PARAGRAPH_LIMIT)}"
    yield AnomalyExample(calls=(first,), decisive=first, summary=summary)


def _list_until_success(history: History, since_ns: int) -> list[ClientCall]:
    """Return the operations that were sent from then on, in the order of their responses, up to the first success."""
    rows = np.flatnonzero(history.operations.invoke_ns >= since_ns)[:ROWS_MAX]
    completions = history.operations.completion[rows]
    calls = []
    for row in rows[np.argsort(completions)].tolist():
        call = read_call(history.operations, row)
        if call.end is not None:
            calls.append(call)
        if call.status == "ok":
            break
    return calls


def _describe_failures(history: History, calls: Sequence[ClientCall]) -> str:
    completions = [call.end for call in calls if call.status != "ok" and call.end is not None]
    errors = Counter(history.events[index].error for index in completions)
    if not errors:
        return ""
    error, count = errors.most_common(1)[0]
    which = f', {count:,} of them with "{sanitize(error, limit=80)}"' if error else ""
    return f" Meanwhile {format_count(errors.total(), 'operation')} did not succeed{which}."
