"""A check that is divided by key gives the same answer, counts and anomalies as a check of the whole history."""

from concurrent.futures import Executor, Future, ThreadPoolExecutor
from random import Random

from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.judging.by_key import check_by_key, merge_verdicts, split_by_key
from splitbrain.harness.verdicts.verdict import Verdict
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


def test_the_parts_share_the_keys_and_keep_the_indices():
    whole = history(40)
    parts = split_by_key(whole, 16)
    assert len(parts) == 16
    client_indices = []
    for part in parts:
        assert all(part.events[op.index] is op for op in part.events)
        assert len(set(part.operations.key.tolist())) in (2, 3)
        client_indices += [op.index for op in part.events if op.is_client()]
    assert sorted(client_indices) == list(range(1, 241))  # 40 keys with 6 events each


def test_valid_parts_merge_into_a_valid_verdict_that_can_be_verified():
    whole = history(40)
    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(whole, Linearizability("register"), Budget(60), workers)
    assert verdict.answer == "valid"
    assert verdict.counts["keys_decided"] == 40
    assert verify(whole, verdict) == []


def test_the_summary_covers_all_parts_and_the_certificate_names_the_model():
    events = []
    for key in range(3):
        append_operation(events, "enqueue", key, 1, 1)
    queues = History(Header(model="queue"), events)
    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(queues, Linearizability(), Budget(60), workers)
    assert verdict == run_checker(queues, Linearizability(), Budget(60))
    assert verdict.summary == "All 3 keys are linearizable."


def test_the_error_of_a_failed_worker_is_reported():
    class FailingChecker(Linearizability):
        def check(self, history, budget):
            if 0 in history.operations.keys:
                raise MemoryError("gone")
            return super().check(history, budget)

    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(history(20), FailingChecker("register"), Budget(60), workers)
    assert verdict.answer == "unknown"
    assert "gone" in verdict.reason
    assert "linearizable" not in verdict.summary


def test_the_division_does_not_depend_on_the_order_of_keys():
    """Key k has k writes. No two keys have the same size, because a tie may be broken either way."""

    def keys_of_parts(keys):
        events = []
        for key in keys:
            for value in range(key):
                append_operation(events, "write", key, value, value)
        parts = split_by_key(History(Header(model="register"), events), 3)
        return [{op.key for op in part.events} for part in parts]

    for seed in range(10):
        assert keys_of_parts(Random(seed).sample(range(1, 11), 10)) == [{10, 5, 4}, {9, 6, 3}, {8, 7, 2, 1}]


def test_one_key_is_not_divided():
    with ThreadPoolExecutor(2) as workers:
        verdict = check_by_key(history(1, broken={0}), Linearizability("register"), Budget(60), workers)
    assert verdict.answer == "invalid"


def test_undecided_keys_of_all_parts_are_counted_together():
    def part(decided, *undecided):
        counts = {"keys": decided + len(undecided), "keys_decided": decided, "anomalies": 0}
        if not undecided:
            return Verdict("linearizability", "valid", counts=counts)
        return Verdict("linearizability", "unknown", counts=counts, reason="Time ran out.", undecided_keys=undecided)

    whole = merge_verdicts(Linearizability(), [part(3), part(2, "a"), part(0, "b", "c", "d")])
    assert whole.undecided_keys == ("a", "b", "c", "d")
    assert whole.reason == "5 of 9 keys were decided; not a, b, c and 1 more. One of the processes says: Time ran out."


def test_a_broken_executor_makes_a_checker_unknown():
    class BrokenExecutor(Executor):
        def submit(self, *_):
            future = Future()
            future.set_exception(OSError("the cluster is gone"))
            return future

    verdict = check_by_key(history(4), Linearizability(), Budget(60), BrokenExecutor())
    assert verdict.answer == "unknown"
    assert verdict.reason == "the checker failed with OSError: the cluster is gone."
