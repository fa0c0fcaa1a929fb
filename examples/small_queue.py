"""Declares a custom model: a queue that is full at two elements.

    splitbrain check examples/histories/small-queue.jsonl --plugin examples/small_queue.py
    .venv/bin/python examples/small_queue.py

Two offers were accepted and nothing was taken, so the third offer cannot have been accepted.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from splitbrain import (
    IMPOSSIBLE,
    UNKNOWN,
    AnomalyKind,
    Budget,
    Call,
    Checker,
    Decision,
    Header,
    History,
    Linearizability,
    Model,
    Op,
    UniqueIds,
    build_anomaly_from_calls,
    verify,
)


def step(queue: tuple[Any, ...], call: Call) -> Any:
    """Return the queue after a call, or IMPOSSIBLE if the call cannot have had its result."""
    if call.f == "offer":
        has_room = len(queue) < 2
        if not may_have_returned(call, has_room):
            return IMPOSSIBLE
        if has_room:
            return (*queue, call.argument)
        return queue
    # A take removes the oldest element, and returns it.
    if queue and may_have_returned(call, queue[0]):
        return queue[1:]
    return IMPOSSIBLE


def may_have_returned(call: Call, result: Any) -> bool:
    """Whether the history allows this result. An indeterminate call may have returned anything."""
    return call.result is UNKNOWN or call.result == result


def count_elements(calls: Sequence[Call], _initial: Any) -> Decision:
    """Find three offers that were accepted before any take began. Leave all other queues to the search."""
    first_take = min((call.invoke for call in calls if call.f == "take"), default=float("inf"))
    accepted = [call for call in calls if call.f == "offer" and call.ok and call.result is True]
    early = [call for call in accepted if call.response < first_take]
    if len(early) < 3:
        return Decision(inapplicable="the queue was not overfull before the first take")
    sentence = "Three offers were accepted before anything was taken."
    return Decision(anomalies=[build_anomaly_from_calls("overfull", early[:2], early[2], sentence)])


OVERFULL = AnomalyKind(
    name="overfull",
    headline="A queue held more than it can",
    one="queue accepted an element although it was full",
    many="queues accepted elements although they were full",
)


def choose_checkers(_header: Header, functions: Collection[str]) -> list[Checker]:
    """Our clients offer each element once, so no element may be taken twice either."""
    if "take" in functions:
        return [Linearizability(), UniqueIds(f="take")]
    return [Linearizability()]


SMALL_QUEUE = Model(
    name="small-queue",
    fs=("offer", "take"),
    step=step,
    initial=(),
    summary="a queue that holds two: offer, take",
    # The rest is optional.
    fast_rule=count_elements,
    kinds=(OVERFULL,),
    checkers=choose_checkers,
)
MODELS = {"small-queue": SMALL_QUEUE}


def record_offers(elements: str) -> History:
    """Generate the history of one client that offers these elements, one after another. All are accepted."""
    events: list[Op] = []
    for element in elements:
        events.append(Op(index=len(events), process=0, type="invoke", f="offer", value=element))
        events.append(Op(index=len(events), process=0, type="ok", f="offer", value=True))
    return History(Header(splitbrain=1), events)


def main() -> None:
    """Check a history with two offers, and one with three. `verify` checks each verdict again, independently."""
    for elements in ("ab", "abc"):
        history = record_offers(elements)
        checker = Linearizability(SMALL_QUEUE)
        verdict = checker.check(history, Budget(60))
        problems = verify(history, verdict, checker)
        sentences = [anomaly.sentence for anomaly in verdict.anomalies]
        print(verdict.answer, *sentences, *problems)


if __name__ == "__main__":
    main()
