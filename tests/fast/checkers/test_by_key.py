"""A checker's work divided by key: the same answer, counts and anomalies as on the whole."""

from concurrent.futures import Executor, Future, ThreadPoolExecutor
from random import Random

from splitbrain.checkers.by_key import check_by_key, merge_verdicts, split_by_key
from splitbrain.checkers.compose import run_checker
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.verdict import Verdict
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


def test_the_parts_share_the_keys_and_keep_the_indices():
    whole = history(40)
    parts = split_by_key(whole, 16)
    assert len(parts) == 16
    assert all(part.events[op.index] is op for part in parts for op in part.events)
    assert sorted(op.index for part in parts for op in part.events if op.is_client()) == list(range(1, 241))
    assert all(len(set(part.operations.key.tolist())) in (2, 3) for part in parts)


def test_valid_parts_merge_into_a_valid_verdict_that_can_be_verified():
    whole = history(40)
    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(whole, Linearizability("register"), Budget(60), workers)
    assert (verdict.answer, verdict.counts["keys_decided"]) == ("valid", 40)
    assert verify(whole, verdict) == []


def test_the_summary_covers_all_parts_and_the_certificate_names_the_model():
    queues = History(Header(model="queue"), [
        Op(index, None, 0, kind, "enqueue", key, 1)
        for index, (key, kind) in enumerate((key, kind) for key in range(3) for kind in ("invoke", "ok"))
    ])  # fmt: skip
    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(queues, Linearizability(), Budget(60), workers)
    assert verdict == run_checker(queues, Linearizability(), Budget(60))
    assert verdict.summary == "All 3 keys are linearizable."


def test_the_error_of_a_failed_worker_is_reported():
    class Dying(Linearizability):
        def check(self, history, budget):
            if 0 in history.operations.keys:
                raise MemoryError("gone")
            return super().check(history, budget)

    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(history(20), Dying("register"), Budget(60), workers)
    assert verdict.answer == "unknown"
    assert "gone" in verdict.reason
    assert "linearizable" not in verdict.summary


def test_the_division_does_not_depend_on_the_order_of_keys():
    """Key k has k writes. No two keys have the same size, because a tie may be broken either way."""

    def keys_of_parts(keys):
        steps = [(key, value, kind) for key in keys for value in range(key) for kind in ("invoke", "ok")]
        events = [Op(index, None, 0, kind, "write", key, value) for index, (key, value, kind) in enumerate(steps)]
        return [{op.key for op in part.events} for part in split_by_key(History(Header(model="register"), events), 3)]

    for seed in range(10):
        assert keys_of_parts(Random(seed).sample(range(1, 11), 10)) == [{10, 5, 4}, {9, 6, 3}, {8, 7, 2, 1}]


def test_one_key_is_not_divided():
    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(history(1, broken={0}), Linearizability("register"), Budget(60), workers)
    assert verdict.answer == "invalid"


def test_undecided_keys_of_all_parts_are_counted_together():
    def part(decided, *left):
        counts = {"keys": decided + len(left), "keys_decided": decided, "anomalies": 0}
        answer, reason = ("unknown", "Time ran out.") if left else ("valid", "")
        return Verdict("linearizability", answer, counts=counts, reason=reason, undecided_keys=left)

    whole = merge_verdicts(Linearizability(), [part(3), part(2, "a"), part(0, "b", "c", "d")])
    assert whole.undecided_keys == ("a", "b", "c", "d")
    assert whole.reason == "5 of 9 keys were decided; not a, b, c and 1 more. One of the processes says: Time ran out."


def test_a_broken_executor_makes_a_checker_unknown():
    class Gone(Executor):
        def submit(self, *_):
            future = Future()
            future.set_exception(OSError("the cluster is gone"))
            return future

    verdict = check_by_key(history(4), Linearizability(), Budget(60), Gone())
    assert (verdict.answer, verdict.reason) == ("unknown", "the checker failed with OSError: the cluster is gone.")
