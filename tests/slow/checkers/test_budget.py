"""Every check ends soon after its time limit, and keeps the violations that it has found.

Each history here needs a search of minutes or more, in the checker, in its explanation, or in the verifier.
"""

import gc
import time

import msgspec
import pytest

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import VERIFICATION_HARD_LIMIT, Budget, CheckerInfo
from splitbrain.checkers.core.recheck import TOO_LONG, recheck
from splitbrain.checkers.datatypes.counter import LinearizableCounter
from splitbrain.checkers.datatypes.grow_only import AppendOnly
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.verdict import Verdict
from tests.support.oracle.sequential import OBJECTS, crowded_history
from tests.support.oracle.verification import verify

BUDGET_S = 0.3
AT_MOST_S = 10.0
"""CPU time: much more than the budget, as one step can be long; much less than the searches take."""


@pytest.fixture(autouse=True)
def no_garbage_collection():
    """One full collection of what earlier tests left behind could use up a budget."""
    gc.disable()
    yield
    gc.enable()


def history_of(events, model, initial=None):
    header = Header(splitbrain=1, model=model, initial=initial)
    return History(header, [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)])


def crowded(name, calls, seed):
    """Calls that are nearly all concurrent."""
    spec = OBJECTS[name]
    return history_of(crowded_history(Random(seed), spec, calls, calls), name, spec.header(name).initial)


def busy_string_history(last):
    """Fourteen clients append a or b to a string, and read it. At the end, one more client reads `last`."""
    random = Random(1)
    events = []
    state = ""
    pending = {}
    for _ in range(400):
        process = random.randrange(14)
        if process in pending:
            events.append(pending.pop(process))
            continue
        if random.random() < 0.5:
            op = Op(process=process, f="get")
            pending[process] = op.ok(state)
        else:
            op = Op(process=process, f="append", value=random.choice("ab"))
            state += op.value
            pending[process] = op.ok(op.value)
        events.append(op)
    events += [*pending.values(), Op(process=99, f="get"), Op(process=99, type="ok", f="get", value=last)]
    return history_of(events, "kv", "")


def blind_writes(transactions):
    """Transactions of twenty clients that write without reading first; some read what was long overwritten."""
    random = Random(1)
    state = {}
    versions = [{}]
    events = []
    pending = {}
    for number in range(transactions):
        process = random.randrange(20)
        if process in pending:
            events.append(pending.pop(process))
        seen = random.choice(versions) if random.random() < 0.3 else dict(state)
        reads = [["r", key, seen.get(key)] for key in random.sample(range(10), 3)]
        written_keys = random.sample(range(10), 3)
        writes = [["w", key, 10 * number + position] for position, key in enumerate(written_keys)]
        state |= {key: value for _, key, value in writes}
        versions.append(dict(state))
        invocation = Op(process=process, f="txn", value=[["r", key, None] for _, key, _ in reads] + writes)
        events.append(invocation)
        pending[process] = invocation.ok(reads + writes)
    return history_of([*events, *pending.values()], "rw-register")


def mixed_amounts():
    """400 clients change a counter by different amounts concurrently. A read then returns their sum plus one."""
    random = Random(1)
    adds = [(number, random.choice((3, 5, 7, 11, -2, -13))) for number in range(400)]
    events = [Op(process=process, f="increment", value=amount) for process, amount in adds]
    total = sum(amount for _, amount in adds)
    events += [Op(process=process, type="info", f="increment", value=amount) for process, amount in adds[:200]]
    events += [Op(process=500, f="read"), Op(process=500, type="ok", f="read", value=total + 1)]
    return history_of(events, "counter")


CASES = {
    "a string": (Linearizability("kv"), busy_string_history("b" * 41)),
    "a counter": (Linearizability("counter"), crowded("counter", 400, 0)),
    "amounts": (LinearizableCounter(), mixed_amounts()),
    "a queue": (Linearizability("queue"), crowded("queue", 300, 0)),
    "a stack": (Linearizability("stack"), crowded("stack", 1000, 0)),
    "a log": (Linearizability("log"), crowded("log", 100, 0)),
    "a list": (AppendOnly(), crowded("log", 400, 2)),
    "a lock": (Linearizability("mutex"), crowded("mutex", 300, 0)),
    "transactions": (Transactions(), blind_writes(400)),
    "serializable transactions": (Transactions("serializable"), blind_writes(3000)),
}


def concurrent_writes(f, values, reads):
    """Write all values concurrently, then read sequentially."""
    invocations = [Op(process=process, f=f, value=value) for process, value in enumerate(values)]
    events = invocations + [op.ok(op.value) for op in invocations]
    for read in reads:
        events += [Op(process=50, f="read"), Op(process=50, type="ok", f="read", value=read)]
    return events


REGISTER = history_of(concurrent_writes("write", [1, 1, 2], [1, 2, 1, 2]), "register")
LIST = history_of(concurrent_writes("append", [1, 2], []) + concurrent_writes("append", [1], [[1, 1, 2]]), "log")
KEYS = history_of(concurrent_writes("write", [1, 2], [1, 2, 1]), "rw-register")


@pytest.mark.extended
@pytest.mark.parametrize("name", CASES)
def test_a_check_returns_soon_after_its_time_limit(name):
    checker, history = CASES[name]
    began = time.process_time()
    budget = Budget(BUDGET_S)
    verdict = run_checker(history, checker, budget)
    problem, _ = recheck(history, verdict, checker, budget.limit_s(VERIFICATION_HARD_LIMIT))
    assert time.process_time() - began < AT_MOST_S
    assert problem == ""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("checker", "broken", "explain"),
    [
        (Linearizability("log"), LIST, "splitbrain.checkers.linearizability.by_model._find_witness"),
        (AppendOnly(), LIST, "splitbrain.checkers.linearizability.by_model._find_witness"),
        (Linearizability("register"), REGISTER, "splitbrain.checkers.linearizability.by_register.find_small_witness"),
        (Transactions(), KEYS, "splitbrain.checkers.transactions.checker._IsolationCheck._check_weaker_levels"),
    ],
)
def test_a_violation_is_reported_even_without_time_to_explain_it(checker, broken, explain, monkeypatch):
    """The witness is then the whole prefix of the history, or only some of the anomalies."""
    calls = []

    def endless(*_):
        calls.append(explain)
        while True:
            check_deadline()

    monkeypatch.setattr(explain, endless)
    verdict = run_checker(broken, checker, Budget(1.0))
    assert verdict.answer == "invalid"
    assert calls
    assert verify(broken, verdict, checker) == []


def test_a_verifier_that_gives_up_refutes_nothing():
    history = busy_string_history("b" * 41)
    verdict = run_checker(history, Linearizability("kv"), Budget(10.0))
    assert verdict.answer == "invalid"
    for seconds in (0.001, 0.0):
        assert recheck(history, verdict, Linearizability("kv"), seconds) == ("", f"not verified: {TOO_LONG}")


def test_a_verifier_that_fails_refutes_nothing_either():
    class FailingVerifier(Linearizability):
        def verify(self, history, verdict):
            raise MemoryError("no room")

    message = "not verified: the verifier failed with MemoryError: no room"
    assert recheck(history_of([], "register"), Verdict("linearizability", "valid"), FailingVerifier(), 5.0) == (
        "",
        message,
    )


class IgnoresBudget:
    """A checker that never checks its deadline."""

    info = CheckerInfo("deaf")

    def check(self, history, budget):
        while True:
            pass


def test_a_checker_that_does_not_poll_its_budget_is_stopped():
    verdict = run_checker(history_of([], "register"), IgnoresBudget(), Budget(0.05))
    assert verdict.answer == "unknown"
    assert "its time limit of 0.05 s" in verdict.reason


def test_a_violation_of_one_key_is_not_lost_to_the_search_of_another():
    slow = [msgspec.structs.replace(op, key="slow") for op in crowded("counter", 400, 0).events]
    wrong = [Op(process=9_999, key="wrong", f="read"), Op(process=9_999, type="ok", key="wrong", f="read", value=5)]
    for checker in (Linearizability("counter"), LinearizableCounter()):
        verdict = run_checker(history_of([*slow, *wrong], "counter"), checker, Budget(BUDGET_S))
        assert "wrong" in [anomaly.key for anomaly in verdict.anomalies], checker
