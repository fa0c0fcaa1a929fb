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
from typing import Any, Final

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import Operations
from splitbrain.harness.history.operations import NEVER, Interner
from splitbrain.reports.story.calls import ClientCall
from splitbrain.reports.story.examples import AnomalyExample, describe_delay, read_calls_by_key
from splitbrain.reports.text import format_name

HOLDERS_MAX: Final = 50
"""Earlier holders that are compared with each new one."""


def find_double_holders(operations: Operations, keys: Iterable[Any]) -> list[AnomalyExample]:
    """An example for every grant of these locks that was made while another client held the lock."""
    return [example for calls in read_calls_by_key(operations, keys) for example in _find_overlaps(calls)]


def _find_overlaps(calls: list[ClientCall]) -> Iterator[AnomalyExample]:
    released: dict[Any, ClientCall] = {}
    for call in calls:
        if call.f == "release":  # the hold ends with the request, whatever its answer
            released.setdefault(Interner.token(call.argument), call)
    releases = [call for call in calls if call.f == "release" and call.status == "ok"]
    releases.sort(key=lambda call: call.response)
    grants = [call for call in calls if call.f == "acquire" and call.status == "ok" and call.end is not None]
    grants.sort(key=lambda call: call.response)
    holders: list[tuple[int, ClientCall]] = []
    for grant in grants:
        checkpoint()
        release = released.get(Interner.token(grant.result))
        until = NEVER if release is None else release.index
        holders = [holder for holder in holders if holder[0] > grant.response][-HOLDERS_MAX:]
        others = [holder for _, holder in holders if holder.process != grant.process]
        if others:
            yield _make_example(others[-1], grant, releases)
        holders.append((int(until), grant))


def _make_example(holder: ClientCall, grant: ClientCall, releases: Sequence[ClientCall]) -> AnomalyExample:
    lock = "the lock" if grant.key is None else f"lock {format_name(grant.key, 24)}"
    summary = f"{holder.client} held {lock}. {describe_delay(holder, grant)} {grant.client} was given it as well."
    ending = f", while {holder.client} holds it."
    # A release of somebody else that succeeded between the two grants may have freed the lock.
    first = bisect_right(releases, holder.response, key=lambda release: release.response)
    foreign = [release for release in releases[first : first + HOLDERS_MAX] if _may_free(release, holder, grant)][:1]
    calls = tuple(sorted((holder, *foreign, grant), key=lambda call: call.index))
    endings = {release.index: f", although {holder.client} holds it, and succeeds." for release in foreign}
    return AnomalyExample(calls, grant, summary, ending, endings=endings)


def _may_free(release: ClientCall, holder: ClientCall, grant: ClientCall) -> bool:
    """Whether a release can have taken effect between two grants, also by their versions."""
    if release.index > grant.response or release.argument in (holder.result, grant.result):
        return False
    if release.version is None or holder.version is None or grant.version is None:
        return True
    return holder.version < release.version < grant.version
