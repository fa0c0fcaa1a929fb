"""Puts the kinds of anomalies into words.

Each verdict carries the headlines and phrases for its kinds of anomalies. A kind that no verdict describes gets phrases
that are built from its name.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from splitbrain.harness.base.words import format_number
from splitbrain.harness.verdicts.verdict import AnomalyKind, Verdict, flatten_verdicts
from splitbrain.reports.story.structure import AnomalyGroup
from splitbrain.reports.text import NAME_LIMIT, TITLE_LIMIT, sanitize

# The story finds these in the history itself, where they explain a checker's anomalies more simply.
LOST_APPEND: Final = AnomalyKind(
    name="lost-append",
    headline="Appended values disappeared",
    single="An appended value disappeared",
    one="appended value is gone",
    many="appended values are gone",
    severity=97,
)
MISSED_APPEND: Final = AnomalyKind(
    name="missed-append",
    headline="Appended values were missed",
    single="An appended value was missed",
    one="appended value was missed by a later read",
    many="appended values were missed by a later read",
    severity=96,
)
UNDELETED: Final = AnomalyKind(
    name="undeleted",
    headline="Deleted values came back",
    single="A deleted value came back",
    one="read shows a deleted value",
    many="reads show a deleted value",
)
MISSED_PUT: Final = AnomalyKind(
    name="missed-put",
    headline="Finished writes were missed",
    single="A finished write was missed",
    one="answer missed a finished write",
    many="answers missed a finished write",
)
REFUSED_PUT: Final = AnomalyKind(
    name="aborted-read",
    headline="A failed write was read",
    one="read shows a failed write",
    many="reads show a failed write",
)
NEVER_PUT: Final = AnomalyKind(
    name="garbage-read",
    headline="A value appeared that was never written",
    one="read shows a value that was never written",
    many="reads show a value that was never written",
)
LOCK_ORDER: Final = AnomalyKind(
    name="lock-order",
    headline="A lock was given out of order",
    one="grant of a lock is out of order",
    many="grants of locks are out of order",
    severity=88,
)


def find_kind(name: str, guarantee: str = "", verdicts: Iterable[Verdict] = ()) -> AnomalyKind:
    """Look a kind up in the verdicts. If none describes it, make up phrases from its name and its guarantee."""
    for verdict in flatten_verdicts(verdicts):
        for kind in verdict.kinds:
            if kind.name == name:
                return msgspec.structs.replace(
                    kind,
                    headline=sanitize(kind.headline, TITLE_LIMIT),
                    single=sanitize(kind.single, TITLE_LIMIT),
                    one=sanitize(kind.one, TITLE_LIMIT),
                    many=sanitize(kind.many, TITLE_LIMIT),
                )
    promise = sanitize(guarantee or name, NAME_LIMIT).replace("-", " ")
    words = sanitize(name, NAME_LIMIT).replace("-", " ")
    return AnomalyKind(
        name=name,
        headline=f"{promise[:1].upper()}{promise[1:]} was broken",
        one=f"case of {words}",
        many=f"cases of {words}",
    )


def with_count(
    group: AnomalyGroup, kind: AnomalyKind, count: int, total: int = 0, *, at_least: bool = False
) -> AnomalyGroup:
    """Return the group with this number of anomalies, and with the words for it.

    Args:
        total: Out of how many, as in "8 of 29 … are gone"; 0 if that is unknown.
        at_least: Whether the count is a lower bound.
    """
    if total >= count > 0:
        phrase = f"of {format_number(total)} {kind.many}"
    elif count == 1:
        phrase = kind.one
    else:
        phrase = kind.many
    text = f"{format_number(count)} {phrase}"
    if at_least:
        text = f"at least {text}"
    return msgspec.structs.replace(
        group,
        name=kind.name,
        count=count,
        at_least=at_least,
        headline=kind.single if count == 1 and kind.single else kind.headline,
        phrase=phrase,
        text=text,
    )
