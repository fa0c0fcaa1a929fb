"""States the facts that decide a violation, but that no step shows. They depend on the operations, not the checker."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from typing import Final

from splitbrain.base.words import join_words
from splitbrain.formats.validate import is_pair
from splitbrain.history import Header, History
from splitbrain.reports.counterexample.calls import ClientCall, format_call_value, normalize_micro_ops
from splitbrain.reports.counterexample.examples import AnomalyExample, find_first_fault, written_value
from splitbrain.reports.counterexample.sources import CheckPrefix
from splitbrain.reports.counterexample.structure import Step
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind

NEEDS_NO_FAULT: Final = "This happened before the first fault, so it needs no fault."


def list_deciding_facts(
    example: AnomalyExample, kind: AnomalyKind, steps: Sequence[Step], history: History
) -> Iterator[str]:
    """Yield sentences on an overlap that seems to explain the example, on doubtful failures, and on the start."""
    numbers = {step.operation: step.number for step in steps}
    decisive = example.decisive
    changes = [call for call in example.shown_calls if not call.is_read]
    found = decisive.result if decisive.is_read else decisive.observed
    is_observing = decisive.is_read or found is not None
    sources = [call for call in changes if is_observing and call is not decisive and written_value(call) == found]

    swaps = [call for call in sources if call.f == "cas" and call.status != "fail" and is_pair(call.argument)]
    writes = [call for call in changes if call.f in ("write", "put", "cas") and call.status == "ok"]
    for swap, write in product(swaps, writes):
        if swap.overlaps(write) and written_value(write) not in swap.argument:
            yield (
                f"Step {numbers[swap.index]} overlaps step {numbers[write.index]}, but cannot directly follow it:"
                f" it expects {format_call_value(swap.argument[0])}."
            )
            break

    # Our own clients record a failure only if it is certain, as when a connection times out before the request.
    doubtful = [call for call in changes if call.is_doubtful_failure and not history.header.plan]
    for call in doubtful[:1]:
        yield (
            f"Step {numbers[call.index]} is recorded as fail, which means that it had no effect. If its error leaves"
            " that open, record it as info."
        )

    if not history.header.plan:
        yield from _describe_recording_errors(decisive, changes)

    if example.anomaly and "asked" in example.anomaly.certificate:
        yield from _describe_session_fields(example, history)

    if not any(call.index < decisive.response for call in sources):
        yield from _describe_start(example, kind, history.header)


def _describe_recording_errors(decisive: ClientCall, changes: Sequence[ClientCall]) -> Iterator[str]:
    """Point out results that the client may have recorded in the wrong form."""
    increments = [call for call in changes if call.f == "increment" and call.status == "ok"]
    if increments and all(call.result == call.argument for call in increments):
        yield "The result of an increment is the new count. If it only repeats the amount, add --names add=increment."
    elements = decisive.result if isinstance(decisive.result, list | tuple) else [decisive.result]
    numbers = [call.argument for call in changes if type(call.argument) is int and str(call.argument) in elements]
    if decisive.is_read and numbers:
        yield f'The read returned the string "{numbers[0]}", which is not the number {numbers[0]}.'


def _describe_session_fields(example: AnomalyExample, history: History) -> Iterator[str]:
    """Name the fields of a file on which the violation of a session guarantee rests."""
    operations = history.operations
    decisive = example.decisive
    session = operations.session[decisive.row]
    own = [call for call in example.calls if operations.session[call.row] == session]
    clients = list(dict.fromkeys(call.client for call in own))
    if len(clients) > 1:
        yield f"{join_words(clients)} are in the same session, {format_call_value(operations.names[session])}."
    if history.header.plan:
        return
    if decisive.version and any(call.version and call.version > decisive.version for call in own):
        yield "The read has a lower version. If that field does not order the writes, add --names ignore=version."


def _describe_start(example: AnomalyExample, kind: AnomalyKind, header: Header) -> Iterator[str]:
    """Name the initial value, unless the example does not depend on it, or one of our runs has set it up."""
    decisive = example.decisive
    if header.plan or header.initial_unknown:
        return
    if header.initial is not None:
        yield f"The initial value is {format_call_value(header.initial)}."
    elif "counter" in header.model and decisive.is_read:
        yield "The counter is assumed to start at 0; --initial gives another value."
    elif kind.cause == "corruption" and len(example.shown_calls) == 1 and _finds_data(decisive):
        yield "The data is assumed to start empty. If it did not, record the earlier writes, or use --initial."


def _finds_data(call: ClientCall) -> bool:
    """Whether an operation found a value or an element that was there before it."""
    if call.f != "txn":
        return call.f in ("read", "get", "cas", "dequeue", "pop") and not isinstance(call.result, dict | None)
    first_accesses = {repr(key): (f, value) for f, key, value in reversed(normalize_micro_ops(call.result))}
    return any(f == "r" and value not in (None, []) for f, value in first_accesses.values())


def needs_no_fault(example: AnomalyExample, kind: AnomalyKind, history: History, check_prefix: CheckPrefix) -> bool:
    """Whether an example ended before the first fault, and the events until then prove the anomaly.

    Its operations alone do not show that. For example, only a later read may put two of its writes into their order.
    """
    if example.audit is not None and example.anomaly is not None:
        return is_proven_before_faults(example.anomaly, kind, history)
    fault = find_first_fault(history, kind)
    if fault is None or not example.ends_before(fault.index):
        return False
    if fault.time is not None and any((call.stop_ns or 0) >= fault.time for call in example.calls):
        return False
    names = check_prefix(fault.index)
    return bool(names) if example.anomaly is None else example.anomaly.name in names


def is_proven_before_faults(anomaly: Anomaly, kind: AnomalyKind, history: History) -> bool:
    """Like `needs_no_fault`, for an anomaly without operations, such as a crash."""
    fault = find_first_fault(history, kind)
    return fault is not None and 0 < (anomaly.proven_ns or 0) < (fault.time or 0)
