"""Puts the kinds of anomalies into words."""

from __future__ import annotations

from typing import Final

import msgspec

from splitbrain.harness.verdicts.verdict import AnomalyKind
from splitbrain.reports.story.structure import AnomalyGroup
from splitbrain.reports.text import TITLE_LIMIT, sanitize

# The story finds these in the history itself, where they explain a checker's anomalies more simply.
LOST_APPEND: Final = AnomalyKind(
    name="lost-append",
    headline="Appended values disappeared",
    single="An appended value disappeared",
    one="appended value is gone",
    many="appended values are gone",
    severity=97,
    cause="missing at the end",
    witness="lost change",
)
MISSED_APPEND: Final = AnomalyKind(
    name="missed-append",
    headline="Appended values were missed",
    single="An appended value was missed",
    one="appended value was missed by a later read",
    many="appended values were missed by a later read",
    severity=96,
    cause="stale read",
)
UNDELETED: Final = AnomalyKind(
    name="undeleted",
    headline="Deleted values came back",
    single="A deleted value came back",
    one="read shows a deleted value",
    many="reads show a deleted value",
    cause="stale read",
)
MISSED_PUT: Final = AnomalyKind(
    name="missed-put",
    headline="Finished writes were missed",
    single="A finished write was missed",
    one="answer missed a finished write",
    many="answers missed a finished write",
    cause="stale read",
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
    cause="lost write",
)
OWN_KINDS: Final = (LOST_APPEND, MISSED_APPEND, UNDELETED, MISSED_PUT, REFUSED_PUT, NEVER_PUT, LOCK_ORDER)


def with_count(
    group: AnomalyGroup, kind: AnomalyKind, count: int, total: int = 0, *, at_least: bool = False
) -> AnomalyGroup:
    """Return the group with this number of anomalies, and with the words for it.

    Args:
        total: Out of how many, as in "8 of 29 … are gone"; 0 if that is unknown.
        at_least: Whether the count is a lower bound.
    """
    return msgspec.structs.replace(
        group,
        name=kind.name,
        count=count,
        at_least=at_least,
        headline=sanitize(kind.choose_headline(count), TITLE_LIMIT),
        phrase=sanitize(kind.choose_phrase(count, total), TITLE_LIMIT),
        text=sanitize(kind.describe_count(count, total, at_least=at_least), TITLE_LIMIT),
    )
