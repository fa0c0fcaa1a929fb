"""Streaming checkers against the offline checkers and brute force, on small random histories."""

from collections import Counter

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes import LinearizableCounter
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.checkers.streaming import StreamingCounter, StreamingRegister, StreamingSessions
from splitbrain.harness.history import Header, History
from tests.support.oracle.guarantees import SUBSETS
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.streams import countable, counter_events, register_events


def find_first_violation(checker, events):
    """Return the index of the event that completes a violation, or None, and the final answers."""
    violation_at = next((op.index for op in events if checker.event(op)), None)
    answers = [verdict.answer for verdict in checker.verdicts()]
    return violation_at, answers


def judge_offline(checker, header, events):
    return checker.check(History(header, events), Budget(60)).answer


def agrees_on_prefixes(offline, header, events, violation_at):
    """Whether the offline checker finds its first violation at the same event, or none if that is None."""
    if violation_at is None:
        return judge_offline(offline, header, events) == "valid"
    answer_before = judge_offline(offline, header, events[:violation_at])
    answer_after = judge_offline(offline, header, events[: violation_at + 1])
    return answer_before != "invalid" and answer_after == "invalid"


def compare_register_stream(seeds, sweep, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.linearizability.register_stream.SWEEP_EVERY", sweep)
    header = Header(splitbrain=1, model="cas-register", fail_cas="returned")
    counts = Counter()
    for seed in seeds[sweep % 2 :: 2]:
        events = register_events(seed)
        violation_at, (answer,) = find_first_violation(StreamingRegister(header), events)
        expected = "valid" if violation_at is None else "invalid"
        assert answer == expected, seed
        assert agrees_on_prefixes(Linearizability(), header, events, violation_at), seed
        counts[answer] += 1
    seeds.note(counts["invalid"], counts.total())
    assert counts["invalid"] > 0.1 * counts.total()


def as_adds(events):
    """Rewrite increments without a result as adds that echo their amount, as other tools record them."""
    rewritten = []
    for op in events:
        if op.f == "increment":
            amount = 1 if op.type in ("invoke", "ok") else op.value
            rewritten.append(msgspec.structs.replace(op, f="add", value=amount))
        else:
            rewritten.append(op)
    return rewritten


def compare_counter_stream(seeds, tells):
    """`tells` says whether an increment returns the new value."""
    header = Header(splitbrain=1, model="counter", initial=0)
    counts = Counter()
    for seed in seeds[::2]:
        events = counter_events(seed, tells)
        violation_at, (answer,) = find_first_violation(StreamingCounter(header), events)
        if violation_at is None:
            assert countable(events), seed
        else:
            assert countable(events[:violation_at]), seed
            assert not countable(events[: violation_at + 1]), seed
        expected = "valid" if violation_at is None else "invalid"
        assert answer == expected, seed
        if tells:
            assert agrees_on_prefixes(LinearizableCounter(), header, events, violation_at), seed
        else:
            assert find_first_violation(StreamingCounter(header), as_adds(events)) == (violation_at, [answer]), seed
        counts[answer] += 1
    seeds.note(counts["invalid"], counts.total())
    assert counts["invalid"] > 0.1 * counts.total()


def compare_session_stream(seeds):
    header = Header(splitbrain=1, model="register")
    counts = Counter()
    for seed in seeds:
        versions = ("global", "key")[seed // 2 % 2]
        events = Replicas(seed).history(most=12, keys=2, versions=versions)
        trace = build_trace(History(header, events))
        if not len(trace) or not trace.believed[trace.keys].all():
            continue
        asked = SUBSETS[seed % len(SUBSETS)]
        violation_at, (answer,) = find_first_violation(StreamingSessions(header, asked), events)
        if answer == "valid":
            assert judge_offline(Sessions(asked), header, events) == "valid", seed
        elif answer == "invalid":
            assert judge_offline(Sessions(asked), header, events[:violation_at]) != "invalid", seed
            assert judge_offline(Sessions(asked), header, events[: violation_at + 1]) == "invalid", seed
        counts[answer] += 1
    seeds.note(counts["invalid"], counts.total())
    assert counts["valid"] > 0.2 * counts.total()
    assert counts["invalid"] > 0.2 * counts.total()
    assert counts["unknown"] < 0.2 * counts.total()
