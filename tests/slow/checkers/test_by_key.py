"""A checker's work divided by key: the same answer, counts and anomalies as on the whole.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from splitbrain.checkers.by_key import check_by_key
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import NEMESIS, Op
from tests.support.oracle.rechecked import verify


def history(keys, broken=()):
    """Two writes and a read per key, one key after another; where it is broken the read is of the older write."""
    events = [Op(process=NEMESIS, type="info", f="start-kill")]
    for key in range(keys):
        for f, value in (("write", 1), ("write", 2), ("read", 1 if key in broken else 2)):
            events += [Op(process=0, f=f, key=key, value=None if f == "read" else value)]
            events += [Op(process=0, type="ok", f=f, key=key, value=value)]
    numbered = [Op(i, None, op.process, op.type, op.f, op.key, op.value) for i, op in enumerate(events)]
    return History(Header(model="register"), numbered)


def test_worker_processes_find_the_same_violations_as_a_single_check():
    whole = history(40, broken={7, 30})
    with ProcessPoolExecutor(2, get_context("spawn")) as workers:  # a fork could inherit a lock of another thread
        verdict = check_by_key(whole, Linearizability("register"), Budget(60), workers)
    alone = Linearizability("register").check(whole, Budget(60))
    assert (verdict.answer, verdict.anomalies, verdict.counts) == (alone.answer, alone.anomalies, alone.counts)
    assert verdict.summary == alone.summary == "2 of 40 keys are not linearizable."
    assert verify(whole, verdict) == []
