"""Finds locks that two clients held concurrently, from the clients' point of view.

A client holds a lock from the response that grants it until it invokes the release:

    p1 gets k2 with token 7                                    p1 invokes release 7
                               p2 gets k2 with token 9         both hold it here

A checker of fencing tokens also reports locks that were granted in an order that contradicts their tokens. That is
wrong too, but does not mean that two clients held the lock concurrently.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.kinds import LOCK_ORDER, TWO_HOLDERS
from splitbrain.checkers.core.symptoms import read_calls_by_key
from splitbrain.history import History
from splitbrain.history.operations import NEVER, Interner
from splitbrain.verdicts.verdict import Symptom, SymptomCase, Verdict

HOLDERS_MAX: Final = 50
"""How many earlier holders, and how many releases, are compared with each new grant."""
_RULES_OF_TOKENS: Final = ("lock-order", "lock-unreleased")
"""The rules by which the checker of fencing tokens finds two holders."""


class _Hold(NamedTuple):
    """A grant, and the index of the event at which its client invoked the release; NEVER if it did not."""

    grant: Call
    until: int


def find_double_holders(history: History, verdict: Verdict) -> list[Symptom]:
    """Find every grant that was made while another client held the lock, on the locks that had "two holders".

    If there is none, the symptom says that the grants are merely out of order.
    """
    keys = [anomaly.key for anomaly in verdict.anomalies if anomaly.name == TWO_HOLDERS.name]
    has_tokens = any(anomaly.rule in _RULES_OF_TOKENS for anomaly in verdict.anomalies)
    if not keys or not has_tokens:  # without tokens, a release does not say whose hold it ends
        return []
    cases: list[SymptomCase] = []
    for calls in read_calls_by_key(history.operations, keys):
        cases += _find_overlaps(history, calls)
    if not cases:
        return [Symptom(kind=LOCK_ORDER, relation="replaces", anomaly=TWO_HOLDERS.name)]
    lock = "the lock" if None in keys else "lock $name"
    symptom = Symptom(
        kind=TWO_HOLDERS,
        relation="replaces",
        anomaly=TWO_HOLDERS.name,
        cases=tuple(cases),
        summary=f"$earlier_client held {lock}. $delay $client was given it as well.",
        ending=", while $earlier_client holds it.",
        context_ending=", although $earlier_client holds it, and succeeds.",
    )
    return [symptom]


def _find_overlaps(history: History, calls: list[Call]) -> Iterator[SymptomCase]:
    release_index_by_token: dict[Any, int] = {}
    for call in calls:
        if call.f == "release":  # the hold ends with the request, whatever its response
            release_index_by_token.setdefault(Interner.token(call.argument), call.invoke)
    by_response = sorted((call for call in calls if call.ok), key=lambda call: call.response)
    releases = [call for call in by_response if call.f == "release"]
    grants = [call for call in by_response if call.f == "acquire"]

    holds: list[_Hold] = []
    for grant in grants:
        check_deadline()
        holds = [hold for hold in holds if hold.until > grant.response][-HOLDERS_MAX:]
        other_holders = [hold.grant for hold in holds if hold.grant.process != grant.process]
        if other_holders:
            holder = other_holders[-1]
            release = _find_release_between(history, holder, grant, releases)
            yield SymptomCase(decisive_op=grant.invoke, earlier=holder.invoke, context=release, key=grant.key)
        until = release_index_by_token.get(Interner.token(grant.result), int(NEVER))
        holds.append(_Hold(grant, until))


def _find_release_between(history: History, holder: Call, grant: Call, releases: Sequence[Call]) -> int | None:
    """Return the invocation of another client's release that may have freed the lock between the two grants."""
    first = bisect_right(releases, holder.response, key=lambda release: release.response)
    for release in releases[first : first + HOLDERS_MAX]:
        if _may_free(history, release, holder, grant):
            return release.invoke
    return None


def _may_free(history: History, release: Call, holder: Call, grant: Call) -> bool:
    """Whether a release can have taken effect between two grants. If all three have versions, those must agree."""
    if release.invoke > grant.response or release.argument in (holder.result, grant.result):
        return False
    held_at = history.events[holder.response].version
    released_at = history.events[release.response].version
    granted_at = history.events[grant.response].version
    if held_at is None or released_at is None or granted_at is None:
        return True
    return held_at < released_at < granted_at
