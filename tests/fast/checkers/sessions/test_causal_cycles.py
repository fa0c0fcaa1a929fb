"""Without real time, a read may be listed before its write. Still, no write can causally precede itself."""

from collections import Counter

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis.suites import create_checkers
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.verification import verify

ORACLES = {
    "causal": lambda events: oracle.causal(events, convergent=False, timed=False),
    "causal-convergent": lambda events: oracle.causal(events, convergent=True, timed=False),
    oracle.WFR: lambda events: oracle.holds(events, [oracle.WFR], "convergent", timed=False),
}


def make_events(random):
    """A few operations of up to three sessions. A read returns any write of its key, earlier or later."""
    calls = [(random.randrange(3), random.choice(("read", "write")), random.choice("xy")) for _ in range(6)]
    events = []
    for number, (process, f, key) in enumerate(calls):
        written = [value for value, (_, other, its_key) in enumerate(calls) if (other, its_key) == ("write", key)]
        value = number if f == "write" else random.choice(written or [None])
        argument = value if f == "write" else None
        events.append(Op(index=2 * number, process=process, f=f, key=key, value=argument))
        events.append(Op(index=2 * number + 1, process=process, type="ok", f=f, key=key, value=value))
    return events


@pytest.mark.parametrize("name", ORACLES)
def test_histories_without_real_time_agree_with_brute_force(name):
    (checker,) = create_checkers([name])
    answers = Counter()
    for seed in range(200):
        events = make_events(Random(seed))
        history = History(Header(1, "session", order="session"), events)
        verdict = checker.check(history, Budget(600))
        assert verdict.answer == ("valid" if ORACLES[name](events) else "invalid"), seed
        assert verify(history, verdict) == [], seed
        answers[verdict.answer] += 1
    assert min(answers["valid"], answers["invalid"]) > 20
