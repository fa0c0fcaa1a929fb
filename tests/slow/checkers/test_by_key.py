"""A check that worker processes divide by key gives the same answer, counts and anomalies as a single check.

The tests that start no process are in tests/fast.
"""

from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.judging.by_key import check_by_key
from tests.support.oracle.rechecked import verify


def append_operation(events, f, key, argument, result):
    events.append(Op(index=len(events), process=0, type="invoke", f=f, key=key, value=argument))
    events.append(Op(index=len(events), process=0, type="ok", f=f, key=key, value=result))


def history(keys, broken=()):
    """Return two writes and a read per key, one key after another. The keys in `broken` get a stale read."""
    events = [Op(index=0, process=NEMESIS, type="info", f="start-kill")]
    for key in range(keys):
        append_operation(events, "write", key, 1, 1)
        append_operation(events, "write", key, 2, 2)
        seen = 1 if key in broken else 2
        append_operation(events, "read", key, None, seen)
    return History(Header(model="register"), events)


def test_worker_processes_find_the_same_violations_as_a_single_check():
    whole = history(40, broken={7, 30})
    with ProcessPoolExecutor(2, get_context("spawn")) as workers:  # a fork could inherit a lock of another thread
        verdict = check_by_key(whole, Linearizability("register"), Budget(60), workers)
    alone = Linearizability("register").check(whole, Budget(60))
    assert verdict.answer == alone.answer
    assert verdict.anomalies == alone.anomalies
    assert verdict.counts == alone.counts
    assert verdict.summary == alone.summary == "2 of 40 keys are not linearizable."
    assert verify(whole, verdict) == []
