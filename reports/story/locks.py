"""Finds locks that two clients held at once, from the clients' point of view.

A client holds a lock from the answer that gives it the lock until it asks to release it:

    p1 gets k2 with token 7                                    p1 asks to release 7
                               p2 gets k2 with token 9         both hold it here

A checker of fencing tokens also reports locks that were given out in an order that contradicts their tokens. That is
wrong too, but does not mean that two clients held the lock at once.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import Operations
from splitbrain.harness.history.operations import NEVER, Interner
from splitbrain.reports.story.calls import ClientCall
from splitbrain.reports.story.examples import AnomalyExample, describe_delay, read_calls_by_key, sort_calls
from splitbrain.reports.text import format_name

HOLDERS_MAX: Final = 50
"""How many earlier holders, and how many releases, are compared with each new grant."""


class _Hold(NamedTuple):
    """A grant, and the index of the event at which its client asked to release the lock; NEVER if it did not."""

    grant: ClientCall
    until: int


def find_double_holders(operations: Operations, keys: Iterable[Any]) -> list[AnomalyExample]:
    """Return an example for every grant of these locks that was made while another client held the lock."""
    examples: list[AnomalyExample] = []
    for calls in read_calls_by_key(operations, keys):
        examples += _find_overlaps(calls)
    return examples


def _find_overlaps(calls: list[ClientCall]) -> Iterator[AnomalyExample]:
    release_index_by_token: dict[Any, int] = {}
    for call in calls:
        if call.f == "release":  # the hold ends with the request, whatever its answer
            release_index_by_token.setdefault(Interner.token(call.argument), call.index)
    by_answer = sorted((call for call in calls if call.status == "ok"), key=lambda call: call.response)
    releases = [call for call in by_answer if call.f == "release"]
    grants = [call for call in by_answer if call.f == "acquire"]

    holds: list[_Hold] = []
    for grant in grants:
        checkpoint()
        holds = [hold for hold in holds if hold.until > grant.response][-HOLDERS_MAX:]
        other_holders = [hold.grant for hold in holds if hold.grant.process != grant.process]
        if other_holders:
            yield _make_example(other_holders[-1], grant, releases)
        until = release_index_by_token.get(Interner.token(grant.result), int(NEVER))
        holds.append(_Hold(grant, until))


def _make_example(holder: ClientCall, grant: ClientCall, releases: Sequence[ClientCall]) -> AnomalyExample:
    lock = "the lock" if grant.key is None else f"lock {format_name(grant.key, 24)}"
    calls = [holder, grant]
    endings = {}
    # A release of somebody else that succeeded between the two grants may have freed the lock.
    first = bisect_right(releases, holder.response, key=lambda release: release.response)
    for release in releases[first : first + HOLDERS_MAX]:
        if _may_free(release, holder, grant):
            calls.append(release)
            endings[release.index] = f", although {holder.client} holds it, and succeeds."
            break
    return AnomalyExample(
        calls=sort_calls(calls),
        decisive=grant,
        summary=f"{holder.client} held {lock}. {describe_delay(holder, grant)} {grant.client} was given it as well.",
        ending=f", while {holder.client} holds it.",
        endings=endings,
    )


def _may_free(release: ClientCall, holder: ClientCall, grant: ClientCall) -> bool:
    """Whether a release can have taken effect between two grants. If all three have versions, those must agree."""
    if release.index > grant.response or release.argument in (holder.result, grant.result):
        return False
    if release.version is None or holder.version is None or grant.version is None:
        return True
    return holder.version < release.version < grant.version
