"""Names the smallest explanation of a counterexample's example, and shows a repeated write as what it is.

A write that is applied again covers all later ones, so a checker reports those as lost. The counterexample then shows
the repeated write instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.base.words import format_count
from splitbrain.history import Operations
from splitbrain.reports.counterexample.calls import ClientCall, format_call_value, read_call
from splitbrain.reports.counterexample.examples import AnomalyExample, describe_delay, sort_calls, written_value
from splitbrain.reports.counterexample.relations import Relations
from splitbrain.reports.counterexample.sources import FindDeviations
from splitbrain.reports.rows import find_rows
from splitbrain.reports.text import LABEL_LIMIT, format_name, sanitize
from splitbrain.verdicts.deviation import Deviation
from splitbrain.verdicts.verdict import AnomalyKind

KEYS_MAX: Final = 5
"""If a finding has more keys, only that of the example is explained."""
ALTERNATIVES_MAX: Final = 2
"""If more deviations fit, the history says nothing about the cause."""
REPEATED_HEADLINE: Final = "Duplicate write: a write was applied twice"


@dataclass(frozen=True)
class SmallestExplanation:
    """A counterexample's description of the deviation.

    Attributes:
        example: The example to show.
        text: One or two sentences; "" if no single deviation explains the example's key.
        headline: Replaces that of the finding; "" to keep it.
    """

    example: AnomalyExample
    text: str = ""
    headline: str = ""


def explain_example(
    relations: Relations, kind: AnomalyKind, keys: Sequence[Any], operations: Operations, find: FindDeviations
) -> SmallestExplanation:
    """Explain the key of an example of this `kind`. `keys` are all keys of its finding."""
    example = relations.example
    key = example.decisive.key
    deviations = [] if example.fault or kind.cause == "corruption" else _select(find(key), kind)
    if relations.is_loss_logged:  # the logs decide between deviations that fit the history alike
        deviations = [deviation for deviation in deviations if deviation.form == "lost writes"]
    elif relations.is_explained:
        deviations = deviations[:1]
    elif len(keys) > KEYS_MAX and any(deviation.form == "lost writes" for deviation in deviations):
        # A client that retries does not explain so many keys. A log that is applied again would, but renews versions.
        deviations = [deviation for deviation in deviations if deviation.form != "repeated write"]
    if not 0 < len(deviations) <= ALTERNATIVES_MAX:
        return SmallestExplanation(example)
    first, *others = deviations
    clauses = [_describe(deviation, operations) for deviation in deviations]
    subject = "" if key is None else f" for {format_name(key, 24)}"
    text = f"Simplest explanation{subject}: {', or else '.join(clauses)}."
    if first.form != "repeated write" or others or relations.is_explained:
        return SmallestExplanation(example, text)

    other_keys = [other for other in keys if other != key]
    is_same_everywhere = len(other_keys) < KEYS_MAX and all(
        [deviation.form for deviation in _select(find(other), kind)] == [first.form] for other in other_keys
    )
    headline = REPEATED_HEADLINE if is_same_everywhere else ""
    return SmallestExplanation(_show_repetition(first, operations), text, headline)


def _select(deviations: Sequence[Deviation], kind: AnomalyKind) -> list[Deviation]:
    """A change that is permanently lost was not merely missed by one node, if a loss explains it too."""
    if kind.witness == "lost change" and any(deviation.form != "stale node" for deviation in deviations):
        return [deviation for deviation in deviations if deviation.form != "stale node"]
    return list(deviations)


def _describe(deviation: Deviation, operations: Operations) -> str:
    if deviation.form == "stale node":
        return f"only the reads of {sanitize(deviation.node, LABEL_LIMIT)} are wrong"
    count = len(deviation.missed)
    if deviation.form == "repeated write":
        assert deviation.source is not None
        write = _name_write(_read(operations, deviation.source).argument)
        covered = format_count(count, "later write")
        return f"the {write} was applied again over {covered}, for example by a client's automatic retry"
    first_value = written_value(_read(operations, deviation.missed[0]))
    if count == 1:
        return f"the {_name_write(first_value)} was undone"
    first = "a deletion" if first_value is None else f"that of {format_call_value(first_value)}"
    return f"{count:,} writes in a row were undone, from {first} on"


def _name_write(value: object) -> str:
    return "deletion" if value is None else f"write of {format_call_value(value)}"


def _show_repetition(deviation: Deviation, operations: Operations) -> AnomalyExample:
    """Show the write, the last one that it covered, and the operation that found its value again."""
    assert deviation.source is not None
    write = _read(operations, deviation.source)
    covered = _read(operations, deviation.missed[-1])
    decisive_op = _read(operations, deviation.decisive_op)
    value = format_call_value(write.argument)
    summary = (
        f"{write.client}'s write of {value} was overwritten with {format_call_value(written_value(covered))}."
        f" {describe_delay(covered, decisive_op)} {decisive_op.client} found {value} again."
    )
    return AnomalyExample(
        calls=sort_calls([write, covered, decisive_op]),
        decisive=decisive_op,
        summary=summary,
        ending=f": {value} again." if decisive_op.is_read else "",
        repeated=write,
    )


def _read(operations: Operations, index: int) -> ClientCall:
    [row] = find_rows(operations, [index])
    return read_call(operations, row)
