"""Decides whether a set converged, and finds the elements that became visible late.

A final read must show every element that was known to be there when it began: its add was acknowledged, or an earlier
read that is not final showed it. No read may show an element that no client can have added by then. An indeterminate
add may take effect at any time, so final reads may differ about it. Order and duplicates within a read are ignored.

Cost: one pass over the elements of all reads, and a lookup for each element and final read.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.base.words import format_count
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.verdict_builders import record_anomaly
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.eventual.final_reads import describe_read
from splitbrain.history import History
from splitbrain.history.op import process_name
from splitbrain.verdicts.verdict import Anomaly


def find_anomalies(
    history: History, adds: Sequence[Call], reads: Sequence[Call], final_reads: Sequence[Call]
) -> Iterator[Anomaly]:
    """Check one set, with at most one anomaly of each type per element.

    Args:
        adds: All adds, in order of invocation.
        reads, final_reads: The reads that succeeded, and the final ones among them.
    """
    initial = _index_elements(history.header.initial)
    attempted = {to_token(add.argument): add.argument for add in adds}
    first_adds: dict[Token, Call] = {}  # only adds that may have happened
    for add in adds:
        if add.ok or add.indeterminate:
            first_adds.setdefault(to_token(add.argument), add)

    # Report invented elements. For each other one, find its *witness*: the first call to end that shows it is there.
    witnesses = _find_acknowledgements(adds)
    final_invocations = {read.invoke for read in final_reads}
    invented: set[Token] = set()
    for read in with_deadline_checks(reads):
        is_final = read.invoke in final_invocations
        for token, element in _index_elements(read.result).items():
            if token in initial:
                continue
            if token not in first_adds or first_adds[token].invoke > read.response:
                if token not in invented:
                    invented.add(token)
                    yield _report_invented(read, element, was_attempted=token in attempted)
            elif not is_final and (token not in witnesses or read.response < witnesses[token].response):
                witnesses[token] = read

    # A final read must show the initial elements, and all whose witness ended before it began.
    shown = [set(_index_elements(read.result)) for read in final_reads]
    for token, element in with_deadline_checks((attempted | initial).items()):
        if token in initial:
            witness = None
        elif token in witnesses:
            witness = witnesses[token]
        else:
            continue
        missing_from = [read for read, tokens in zip(final_reads, shown, strict=True) if token not in tokens]
        wrong = [read for read in missing_from if witness is None or witness.response < read.invoke]
        if wrong:
            showing_count = len(final_reads) - len(missing_from)
            yield _report_missing(history, wrong[0], element, first_adds.get(token), witness, showing_count)


def pair_lagging(adds: Sequence[Call], reads: Sequence[Call]) -> Iterator[tuple[Call, Call]]:
    """For each acknowledged element that a later read misses, yield its add and the last such read to begin."""
    waiting = _find_acknowledgements(adds)
    for read in with_deadline_checks(reads[::-1]):
        for token in waiting.keys() - _index_elements(read.result).keys():
            add = waiting.pop(token)  # the remaining reads began earlier, so they add nothing
            if add.response < read.invoke:
                yield add, read


def _index_elements(elements: Any) -> dict[Token, Any]:
    """Return the elements of a list by their tokens. Anything but a list has none."""
    if not isinstance(elements, list | tuple):
        return {}
    return {to_token(element): element for element in elements}


def _find_acknowledgements(adds: Sequence[Call]) -> dict[Token, Call]:
    """For each element, return the add that was acknowledged first."""
    acknowledgements: dict[Token, Call] = {}
    for add in sorted((add for add in adds if add.ok), key=lambda add: add.response):
        acknowledgements.setdefault(to_token(add.argument), add)
    return acknowledgements


def _report_invented(read: Call, element: Any, *, was_attempted: bool) -> Anomaly:
    reason = (
        "although every add of it so far had failed, or none had begun" if was_attempted else "which was never added"
    )
    sentence = f"A read by {process_name(read.process)} shows {format_value(element)}, {reason}."
    return record_anomaly("invented-element", "eventual:invented", [], read, sentence, element=element)


def _report_missing(
    history: History, read: Call, element: Any, add: Call | None, witness: Call | None, showing_count: int
) -> Anomaly:
    """Report an element missing from a final read. `showing_count` is the number of final reads that have it."""
    is_acknowledged = add is not None and add.ok and add.response < read.invoke
    if witness is not None and witness.f == "read" and is_acknowledged:
        witness = add  # an acknowledgement is the simpler proof
    if witness is None:
        reason = "was there from the start"
    elif witness.f == "read":
        reason = f"{process_name(witness.process)} had read earlier"
    else:
        reason = "was acknowledged before it began"

    if showing_count:
        name = "missing-element"
        others = f"It is in {format_count(showing_count, 'other final read')}."
    else:
        name = "lost-element"
        others = "No final read shows it."
    sentence = f"{describe_read(history, read, 'set')} lacks {format_value(element)}, which {reason}. {others}"
    return record_anomaly(name, "eventual:missing", [add, witness], read, sentence, element=element)
