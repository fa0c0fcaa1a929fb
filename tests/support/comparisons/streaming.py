"""Streaming checkers against the offline checkers and brute force, on small random histories."""

from collections import Counter

import msgspec

from splitbrain.checkers.datatypes import LinearizableCounter
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.checkers.streaming import StreamingCounter, StreamingRegister, StreamingSessions
from splitbrain.harness.history import Header, History
from tests.support.oracle.guarantees import SUBSETS
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.streams import countable, counter_events, register_events


def first_violation(checker, events):
    """Return the index of the event that completes a violation, or None, and the final answers."""
    at = next((op.index for op in events if checker.event(op)), None)
    answers = [verdict.answer for verdict in checker.verdicts()]
    return at, answers


def agrees_on_prefixes(offline, header, events, at):
    """Whether the offline checker finds nothing before that event, and something with it."""
    if at is None:
        return offline.check(History(header, events), Budget(60)).answer == "valid"
    before = offline.check(History(header, events[:at]), Budget(60)).answer
    return before != "invalid" and offline.check(History(header, events[: at + 1]), Budget(60)).answer == "invalid"


def compare_register_stream(seeds, sweep, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.linearizability.register_stream.SWEEP_EVERY", sweep)
    header = Header(1, "cas-register", None, "returned")
    seen = Counter()
    for seed in seeds[sweep % 2 :: 2]:
        events = register_events(seed)
        at, (answer,) = first_violation(StreamingRegister(header), events)
        assert answer == ("valid" if at is None else "invalid"), seed
        assert agrees_on_prefixes(Linearizability(), header, events, at), seed
        seen[answer] += 1
    seeds.note(seen["invalid"], seen.total())
    assert seen["invalid"] > 0.1 * seen.total()


def as_adds(events):
    """Rewrite increments without a result as adds that echo their amount, as other tools record them."""
    return [
        msgspec.structs.replace(op, f="add", value=1 if op.type in ("invoke", "ok") else op.value)
        if op.f == "increment"
        else op
        for op in events
    ]


def compare_counter_stream(seeds, tells):
    header = Header(1, "counter", 0)
    seen = Counter()
    for seed in seeds[::2]:
        events = counter_events(seed, tells)
        at, (answer,) = first_violation(StreamingCounter(header), events)
        assert countable(events if at is None else events[:at]), seed
        assert at is None or not countable(events[: at + 1]), seed
        assert answer == ("valid" if at is None else "invalid"), seed
        if tells:
            assert agrees_on_prefixes(LinearizableCounter(), header, events, at), seed
        else:
            assert first_violation(StreamingCounter(header), as_adds(events)) == (at, [answer]), seed
        seen[answer] += 1
    seeds.note(seen["invalid"], seen.total())
    assert seen["invalid"] > 0.1 * seen.total()


def compare_session_stream(seeds):
    header = Header(1, "register")
    seen = Counter()
    for seed in seeds:
        events = Replicas(seed).history(12, 2, ("global", "key")[seed // 2 % 2])
        trace = build_trace(History(header, events))
        if not len(trace) or not trace.believed[trace.keys].all():
            continue
        asked = SUBSETS[seed % len(SUBSETS)]
        at, (answer,) = first_violation(StreamingSessions(header, asked), events)
        if answer == "valid":
            assert Sessions(asked).check(History(header, events), Budget(60)).answer == "valid", seed
        elif answer == "invalid":
            assert Sessions(asked).check(History(header, events[: at + 1]), Budget(60)).answer == "invalid", seed
            assert Sessions(asked).check(History(header, events[:at]), Budget(60)).answer != "invalid", seed
        seen[answer] += 1
    seeds.note(seen["invalid"], seen.total())
    assert min(seen["valid"], seen["invalid"]) > 0.2 * seen.total()
    assert seen["unknown"] < 0.2 * seen.total()
