"""The object workloads and their checkers, run against an in-memory store."""

from collections import Counter

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.generator import BUSY, clients, limit
from splitbrain.generator.context import ThreadContext
from splitbrain.generator.simulate import simulate
from splitbrain.harness.analysis.suites import suite_of
from splitbrain.history import History
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Streams
from splitbrain.workloads.append import WORKLOAD as APPEND
from splitbrain.workloads.counter import WORKLOAD as COUNTER
from splitbrain.workloads.lock import WORKLOAD as LOCK
from splitbrain.workloads.queue import FAILED_DEQUEUES_MAX, Drain
from splitbrain.workloads.queue import WORKLOAD as QUEUE
from splitbrain.workloads.set import WORKLOAD as SET
from splitbrain.workloads.txn import WORKLOAD as TXN
from tests.support.oracle.verification import verify

WORKLOADS = pytest.mark.parametrize("workload", [COUNTER, QUEUE, LOCK, APPEND, SET, TXN], ids=lambda load: load.name)


def make_options(workload, **changed):
    return {option.name: option.default for option in workload.options} | changed


class FakeStore:
    """A correct store. Every `info_every`th operation is indeterminate, and half of those take effect."""

    def __init__(self, info_every=0):
        self.values = {}
        self.tokens = 0
        self.number = 0
        self.info_every = info_every

    def __call__(self, op):
        self.number += 1
        if self.info_every and self.number % self.info_every == 0:
            if self.number % 2:
                self.answer(op)
            return op.info("timeout")
        return self.answer(op)

    def complete(self, op):
        """Return the completion, and its latency in nanoseconds."""
        return self(op), 10 + self.number % 7

    def answer(self, op):
        held = self.values.get(op.key)
        if op.f == "increment":
            self.values[op.key] = (held or 0) + op.value
            return op.ok(self.values[op.key])
        if op.f in ("enqueue", "append", "add"):
            self.append(op.key, op.value)
            return op.ok()
        if op.f == "dequeue":
            if not held:
                return op.fail("empty")
            self.values[op.key] = held[1:]
            return op.ok(held[0])
        if op.f == "txn":
            return op.ok([self.step(*step) for step in op.value])
        return getattr(self, op.f)(op, held)

    def append(self, key, element):
        self.values[key] = [*self.values.get(key, ()), element]

    def acquire(self, op, held):
        if held:
            return op.fail("held")
        self.tokens += 1
        self.values[op.key] = self.tokens
        return op.ok(self.tokens)

    def release(self, op, held):
        if held != op.value:
            return op.fail("not-holder")
        self.values[op.key] = None
        return op.ok()

    def read(self, op, held):
        return op.ok(held)

    def step(self, f, key, value):
        if f == "r":
            return [f, key, self.values.get(key)]
        if f == "w":
            self.values[key] = value
        else:
            self.append(key, value)
        return [f, key, value]


def run_workload(workload, plan, store, count=800):
    """Return the history of `count` operations by five workers on the store, followed by the final reads."""
    main = simulate(clients(limit(count, workload.generator(plan))), store.complete, 5, plan.seed)
    final = simulate(clients(workload.final_reads(plan, main)), store.complete, 5, plan.seed)
    # Both simulations number their events and processes from 0.
    return main + [msgspec.structs.replace(op, index=op.index + len(main), process=op.process + 10_000) for op in final]


def check(workload, plan, events):
    history = History(workload.header(plan), events)
    checker = workload.checkers(plan)[0]
    return checker.check(history, Budget(10))


@WORKLOADS
@pytest.mark.parametrize("info_every", [0, 23], ids=["determinate", "indeterminate"])
def test_a_correct_store_is_valid_and_gets_every_operation_type(workload, info_every):
    plan = Plan(workload=workload.name, options=make_options(workload), seed=info_every)
    events = run_workload(workload, plan, FakeStore(info_every))
    assert {op.f for op in events} == workload.operations
    verdict = check(workload, plan, events)
    assert verdict.answer == "valid", verdict
    assert verify(History(workload.header(plan), events), verdict) == []


class ForgetfulStore(FakeStore):
    """Acknowledges every 50th operation without applying it."""

    def answer(self, op):
        before = dict(self.values)
        answered = super().answer(op)
        if self.number % 50 == 0:
            self.values = before
        return answered


@WORKLOADS
def test_a_store_that_loses_writes_is_detected(workload):
    plan = Plan(workload=workload.name, options=make_options(workload), seed=1)
    verdict = check(workload, plan, run_workload(workload, plan, ForgetfulStore()))
    assert verdict.answer == "invalid"
    lengths = [len(anomaly.ops) for anomaly in verdict.anomalies]
    if workload.name == "txn":
        # The weakest type of cycle is shown first, even where another is shorter.
        assert min(lengths) <= 4
    else:
        assert max(lengths) <= 4


@WORKLOADS
def test_the_generator_is_busy_while_no_thread_is_free(workload):
    context = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False).busy(0, time_ns=0)
    generator = workload.generator(Plan(options=make_options(workload)))
    assert generator.op(context) == (BUSY, generator)


@WORKLOADS
def test_the_header_names_a_model_that_the_command_can_check(workload):
    plan = Plan(options=make_options(workload))
    header = workload.header(plan)
    checker = workload.checkers(plan)[0]
    assert checker.info.name in [member.info.name for member in suite_of(header)]
    assert header.workload == workload.name
    assert header.plan == plan.digest()


def test_elements_are_new_each_time():
    for workload, f in ((QUEUE, "enqueue"), (APPEND, "append"), (SET, "add")):
        plan = Plan(options=make_options(workload))
        elements = [op.value for op in run_workload(workload, plan, FakeStore()) if op.f == f and op.type == "invoke"]
        assert len(set(elements)) == len(elements) > 100


def test_intruders_try_to_release_the_lock_with_old_tokens():
    plan = Plan(options=make_options(LOCK, intruders=0.5))
    events = run_workload(LOCK, plan, FakeStore())
    refused = [op for op in events if op.error == "not-holder"]
    assert len(refused) > 20


def test_without_intruders_no_release_is_rejected():
    plan = Plan(options=make_options(LOCK, intruders=0.0))
    assert not [op for op in run_workload(LOCK, plan, FakeStore()) if op.error == "not-holder"]


def test_a_lock_with_an_indeterminate_holder_is_replaced():
    generator = LOCK.generator(Plan(options=make_options(LOCK)))
    indeterminate = Op(process=0, f="acquire", key="k0", value="0", type="info")
    context = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False)
    holds = generator.update(context, Op(process=0, f="acquire", key="k2", value=7, type="ok"))
    assert [lock.key for lock in holds.update(context, indeterminate).locks] == ["k3", "k1", "k4"]


def test_a_queue_is_drained_until_it_is_empty():
    context = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False)
    drain = Drain(("k1", "k2"), {"k1": 9, "k2": 9})
    dequeue = Op(process=0, f="dequeue", key="k1")
    drain = drain.update(context, dequeue).update(context, dequeue.ok(7)).update(context, dequeue.fail("no-leader"))
    assert drain.op(context)[0].key == "k1"
    drain = drain.update(context, dequeue.fail("empty"))
    assert drain.op(context)[0].key == "k2"
    for _ in range(FAILED_DEQUEUES_MAX):
        assert drain.op(context) is not None
        drain = drain.update(context, Op(process=0, f="dequeue", key="k2").info("timeout"))
    assert drain.op(context) is None


def list_drained_keys(answer):
    """Enqueue five elements into each of two queues, and return the key of each dequeue that drains them.

    The dequeues at the very end, which go to each node by name, are left out.
    """
    events = []
    for key in ("k1", "k2"):
        events += [Op(process=0, f="enqueue", key=key, value=value) for value in range(5)]
    generator = clients(QUEUE.final_reads(Plan(workload="queue"), events))
    final = simulate(generator, lambda op: (answer(op), 1), 1)
    return [op.key for op in final if op.type == "invoke" and op.node is None]


def test_a_dequeue_that_returns_null_ends_the_draining_of_a_queue():
    assert list_drained_keys(lambda op: op.ok(None)) == ["k1", "k2"]


def test_draining_stops_once_a_queue_has_returned_more_than_was_enqueued():
    assert list_drained_keys(lambda op: op.ok(1)) == ["k1"] * 6 + ["k2"] * 6


def test_transactions_may_write_to_their_own_registers():
    plan = Plan(workload="txn", options=make_options(TXN, writes=0.5))
    events = run_workload(TXN, plan, FakeStore())
    steps = [step for op in events for step in op.value]
    written = {key for f, key, _ in steps if f == "w"}
    appended = {key for f, key, _ in steps if f == "append"}
    assert written
    assert appended
    assert not written & appended


def test_transactions_have_as_many_micro_ops_as_allowed():
    plan = Plan(options=make_options(TXN, steps=3))
    lengths = Counter(len(op.value) for op in run_workload(TXN, plan, FakeStore()))
    assert set(lengths) == {1, 2, 3}


def test_updates_of_registers_read_before_they_write():
    plan = Plan(workload="txn", options=make_options(TXN, writes=1.0, updates=1.0))
    events = run_workload(TXN, plan, FakeStore())
    transactions = [op.value for op in events if op.type == "ok"]
    writes = 0
    for steps in transactions:
        for position, (f, key, _) in enumerate(steps):
            if f == "w":
                writes += 1
                assert position > 0
                assert steps[position - 1][:2] == ["r", key]
    assert writes > 50
    assert check(TXN, plan, events).answer == "valid"
