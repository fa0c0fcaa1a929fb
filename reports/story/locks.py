"""Finds locks that two clients held at once, from the clients' point of view.

A client holds a lock from the answer that gives it the lock until it asks to release it:

    p1 gets k2 with token 7                                    p1 asks to release 7
                               p2 gets k2 with token 9         both hold it here

A checker of fencing tokens also reports locks that were given out in an order that contradicts their tokens. That is
wrong too, but does not mean that two clients held the lock at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import Operations
from splitbrain.harness.history.operations import NEVER, Interner
from splitbrain.reports.story.calls import Call
from splitbrain.reports.story.examples import Example, calls_by_key, later
from splitbrain.reports.text import name_text

HOLDERS_MAX: Final = 50
"""Earlier holders that are compared with each new one."""


def double_holders(operations: Operations, keys: Iterable[Any]) -> list[Example]:
    """An example for every grant of these locks that was made while another client held the lock."""
    return [example for calls in calls_by_key(operations, keys) for example in _find_overlaps(calls)]


def _find_overlaps(calls: list[Call]) -> Iterator[Example]:
    released: dict[Any, Call] = {}
    for call in calls:
        if call.f == "release":  # the hold ends with the request, whatever its answer
            released.setdefault(Interner.token(call.argument), call)
    grants = [call for call in calls if call.f == "acquire" and call.status == "ok" and call.end is not None]
    grants.sort(key=lambda call: call.response)
    holders: list[tuple[int, Call]] = []
    for grant in grants:
        checkpoint()
        release = released.get(Interner.token(grant.result))
        until = NEVER if release is None else release.index
        holders = [holder for holder in holders if holder[0] > grant.response][-HOLDERS_MAX:]
        others = [holder for _, holder in holders if holder.process != grant.process]
        if others:
            yield _make_example(others[-1], grant)
        holders.append((int(until), grant))


def _make_example(holder: Call, grant: Call) -> Example:
    lock = "the lock" if grant.key is None else f"lock {name_text(grant.key, 24)}"
    summary = f"{holder.client} held {lock}. {later(holder, grant)} {grant.client} was given it as well."
    ending = f", while {holder.client} holds it."
    calls = tuple(sorted((holder, grant), key=lambda call: call.index))
    return Example(calls, grant, summary, ending)
