"""Eventually consistent sets.

A final read must show every element that was known to be there when it began: its add was acknowledged, or an earlier
read that is not final showed it. No read may show an element that nobody can have added by then. An indeterminate add
may take effect at any time, so final reads may differ about it. Order and repetition within a read mean nothing.

Takes time linear in the size of the history.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.eventual.final_reads import describe_read
from splitbrain.checkers.finding import finding
from splitbrain.checkers.json_values import Token, token_of
from splitbrain.checkers.wording import format_count, format_value
from splitbrain.harness.base.deadline import with_checkpoints
from splitbrain.harness.history import History
from splitbrain.harness.history.op import process_name
from splitbrain.harness.history.verdict import Anomaly


def find_anomalies(
    history: History, adds: Sequence[Call], reads: Sequence[Call], final_reads: Sequence[Call]
) -> Iterator[Anomaly]:
    """Judge one set, with at most one anomaly of each kind per element.

    Args:
        adds: All adds, in order of invocation.
        reads, final_reads: The reads that succeeded, and the final ones among them.
    """
    initial = _index(history.header.initial)
    first_adds: dict[Token, Call] = {}
    for add in adds:
        if add.ok or add.indeterminate:
            first_adds.setdefault(token_of(add.argument), add)
    witnesses = _find_acknowledgements(adds)
    elements = {token_of(add.argument): add.argument for add in adds}
    final = {read.invoke for read in final_reads}
    invented: set[Token] = set()
    for read in with_checkpoints(reads):
        for token, element in _index(read.result).items():
            if token in initial:
                continue
            if token not in first_adds or first_adds[token].invoke > read.response:
                if token not in invented:
                    invented.add(token)
                    yield _report_invented(read, element, is_tried=token in elements)
            elif read.invoke not in final and (token not in witnesses or read.response < witnesses[token].response):
                witnesses[token] = read

    shown = [set(_index(read.result)) for read in final_reads]
    for token, element in with_checkpoints((elements | initial).items()):
        witness = None if token in initial else witnesses.get(token)
        if witness is None and token not in initial:
            continue
        lacking = [read for read, tokens in zip(final_reads, shown, strict=True) if token not in tokens]
        obliged = [read for read in lacking if witness is None or witness.response < read.invoke]
        if obliged:
            showing = len(final_reads) - len(lacking)
            yield _report_missing(history, obliged[0], element, first_adds.get(token), witness, showing)


def pair_lagging(adds: Sequence[Call], reads: Sequence[Call]) -> Iterator[tuple[Call, Call]]:
    """For each acknowledged element that a later read lacks: its add, and the last such read to begin."""
    waiting = _find_acknowledgements(adds)
    for read in with_checkpoints(reads[::-1]):
        for token in waiting.keys() - _index(read.result).keys():
            add = waiting.pop(token)  # the remaining reads began earlier, so they tell nothing more
            if add.response < read.invoke:
                yield add, read


def _index(elements: Any) -> dict[Token, Any]:
    """The elements of a list by their tokens. Anything else has none."""
    return {token_of(element): element for element in elements} if isinstance(elements, list | tuple) else {}


def _find_acknowledgements(adds: Sequence[Call]) -> dict[Token, Call]:
    """For each element, the add that was acknowledged first."""
    acknowledgements: dict[Token, Call] = {}
    for add in sorted((add for add in adds if add.ok), key=lambda add: add.response):
        acknowledgements.setdefault(token_of(add.argument), add)
    return acknowledgements


def _report_invented(read: Call, element: Any, *, is_tried: bool) -> Anomaly:
    reason = "although every add of it so far had failed, or none had begun" if is_tried else "which was never added"
    sentence = f"A read by {process_name(read.process)} shows {format_value(element)}, {reason}."
    return finding("invented-element", "eventual:invented", [], read, sentence, element=element)


def _report_missing(
    history: History, read: Call, element: Any, add: Call | None, witness: Call | None, showing: int
) -> Anomaly:
    """`showing` is the number of final reads that have the element."""
    if witness is None:
        known = "was there from the start"
    elif witness.f == "read" and not (add and add.ok and add.response < read.invoke):
        known = f"{process_name(witness.process)} had read earlier"
    else:
        witness = add if witness.f == "read" else witness
        known = "was acknowledged before it began"
    others = f"It is in {format_count(showing, 'other final read')}." if showing else "No final read shows it."
    sentence = f"{describe_read(history, read, 'set')} lacks {format_value(element)}, which {known}. {others}"
    name = "missing-element" if showing else "lost-element"
    return finding(name, "eventual:missing", [add, witness], read, sentence, element=element)
