"""The object workloads and their checkers, run against an in-memory store."""

from collections import Counter

import msgspec
import pytest

from splitbrain.checkers.protocol import Budget
from splitbrain.harness.generator import BUSY, clients, limit
from splitbrain.harness.generator.context import ThreadContext
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import History
from splitbrain.harness.history.op import Op
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness.streams import Streams
from splitbrain.harness.runs.suites import suite_of
from splitbrain.workloads.append import WORKLOAD as APPEND
from splitbrain.workloads.counter import WORKLOAD as COUNTER
from splitbrain.workloads.lock import WORKLOAD as LOCK
from splitbrain.workloads.queue import PATIENCE, Drain
from splitbrain.workloads.queue import WORKLOAD as QUEUE
from splitbrain.workloads.set import WORKLOAD as SET
from splitbrain.workloads.txn import WORKLOAD as TXN
from tests.support.oracle.rechecked import verify

WORKLOADS = pytest.mark.parametrize("workload", [COUNTER, QUEUE, LOCK, APPEND, SET, TXN], ids=lambda load: load.name)


def settings(workload, **changed):
    return {option.name: option.default for option in workload.options} | changed


class FakeStore:
    """A correct store. Every `info_every`th operation is indeterminate, and half of those take effect."""

    def __init__(self, info_every=0):
        self.held = {}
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
        """The answer, and how long it takes."""
        return self(op), 10 + self.number % 7

    def answer(self, op):
        held = self.held.get(op.key)
        if op.f == "increment":
            self.held[op.key] = (held or 0) + op.value
            return op.ok(self.held[op.key])
        if op.f in ("enqueue", "append", "add"):
            self.held[op.key] = [*(held or ()), op.value]
            return op.ok()
        if op.f == "dequeue":
            if not held:
                return op.fail("empty")
            self.held[op.key] = held[1:]
            return op.ok(held[0])
        if op.f == "txn":
            return op.ok([self.step(*step) for step in op.value])
        return getattr(self, op.f)(op, held)

    def acquire(self, op, held):
        if held:
            return op.fail("held")
        self.tokens += 1
        self.held[op.key] = self.tokens
        return op.ok(self.tokens)

    def release(self, op, held):
        if held != op.value:
            return op.fail("not-holder")
        self.held[op.key] = None
        return op.ok()

    def read(self, op, held):
        return op.ok(held)

    def step(self, f, key, value):
        if f == "r":
            return [f, key, self.held.get(key)]
        self.held[key] = value if f == "w" else [*(self.held.get(key) or ()), value]
        return [f, key, value]


def run_workload(workload, plan, store, count=800):
    """Some operations of five workers on the store, then the final reads, as one history."""
    main = simulate(clients(limit(count, workload.generator(plan))), store.complete, 5, plan.seed)
    rest = simulate(clients(workload.final_reads(plan, main)), store.complete, 5, plan.seed)
    return main + [moved(op, len(main)) for op in rest]


def moved(op, by):
    """A copy of `op` with a later index and another process."""
    return msgspec.structs.replace(op, index=op.index + by, process=op.process + 10_000)


def check(workload, plan, events):
    history = History(workload.header(plan), events)
    checker = workload.checkers(plan)[0]
    return checker.check(history, Budget(10))


@WORKLOADS
@pytest.mark.parametrize("info_every", [0, 23], ids=["determinate", "indeterminate"])
def test_a_correct_store_is_valid_and_gets_every_kind_of_operation(workload, info_every):
    plan = Plan(workload=workload.name, options=settings(workload), seed=info_every)
    events = run_workload(workload, plan, FakeStore(info_every))
    assert {op.f for op in events} == workload.operations
    verdict = check(workload, plan, events)
    assert verdict.answer == "valid", verdict
    assert verify(History(workload.header(plan), events), verdict) == []


class ForgetfulStore(FakeStore):
    """Acknowledges every 50th operation without applying it."""

    def answer(self, op):
        before = dict(self.held)
        answered = super().answer(op)
        if self.number % 50 == 0:
            self.held = before
        return answered


@WORKLOADS
def test_a_store_that_loses_writes_is_detected(workload):
    plan = Plan(workload=workload.name, options=settings(workload), seed=1)
    verdict = check(workload, plan, run_workload(workload, plan, ForgetfulStore()))
    assert verdict.answer == "invalid"
    lengths = [len(anomaly.ops) for anomaly in verdict.anomalies]
    # Of transactions the weakest kind of cycle is shown first, even where another is shorter.
    assert (min if workload.name == "txn" else max)(lengths) <= 4


@WORKLOADS
def test_the_generator_is_busy_while_no_thread_is_free(workload):
    ctx = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False).busy(0, time_ns=0)
    generator = workload.generator(Plan(options=settings(workload)))
    assert generator.op(ctx) == (BUSY, generator)


@WORKLOADS
def test_the_header_names_a_model_that_the_command_can_check(workload):
    plan = Plan(options=settings(workload))
    header = workload.header(plan)
    checker = workload.checkers(plan)[0]
    assert checker.info.name in [member.info.name for member in suite_of(header)]
    assert (header.workload, header.plan) == (workload.name, plan.digest())


def test_elements_are_new_each_time():
    for workload, f in ((QUEUE, "enqueue"), (APPEND, "append"), (SET, "add")):
        plan = Plan(options=settings(workload))
        elements = [op.value for op in run_workload(workload, plan, FakeStore()) if op.f == f and op.type == "invoke"]
        assert len(set(elements)) == len(elements) > 100


def test_intruders_release_with_a_token_of_the_past_only():
    plan = Plan(options=settings(LOCK, intruders=0.5))
    events = run_workload(LOCK, plan, FakeStore())
    refused = [op for op in events if op.error == "not-holder"]
    assert len(refused) > 20


def test_without_intruders_no_release_is_refused():
    plan = Plan(options=settings(LOCK, intruders=0.0))
    assert not [op for op in run_workload(LOCK, plan, FakeStore()) if op.error == "not-holder"]


def test_a_lock_with_an_indeterminate_holder_is_replaced():
    generator = LOCK.generator(Plan(options=settings(LOCK)))
    indeterminate = Op(process=0, f="acquire", key="k0", value="0", type="info")
    ctx = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False)
    holds = generator.update(ctx, Op(process=0, f="acquire", key="k2", value=7, type="ok"))
    assert [lock.key for lock in holds.update(ctx, indeterminate).locks] == ["k3", "k1", "k4"]


def test_a_queue_is_drained_until_it_says_that_it_is_empty():
    ctx = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False)
    drain = Drain(("k1", "k2"), {"k1": 9, "k2": 9})
    dequeue = Op(process=0, f="dequeue", key="k1")
    drain = drain.update(ctx, dequeue).update(ctx, dequeue.ok(7)).update(ctx, dequeue.fail("no-leader"))
    assert drain.op(ctx)[0].key == "k1"
    drain = drain.update(ctx, dequeue.fail("empty"))
    assert drain.op(ctx)[0].key == "k2"
    for _ in range(PATIENCE):
        assert drain.op(ctx) is not None
        drain = drain.update(ctx, Op(process=0, f="dequeue", key="k2").info("timeout"))
    assert drain.op(ctx) is None


def drained(answer):
    """The dequeues after five elements were put into each of two queues, before every node is asked once more."""
    events = [Op(process=0, f="enqueue", key=key, value=value) for key in ("k1", "k2") for value in range(5)]
    final = simulate(clients(QUEUE.final_reads(Plan(workload="queue"), events)), lambda op: (answer(op), 1), 1)
    return [op.key for op in final if op.type == "invoke" and op.node is None]


def test_a_dequeue_that_returns_null_ends_the_emptying_of_a_queue():
    assert drained(lambda op: op.ok(None)) == ["k1", "k2"]


def test_draining_stops_once_a_queue_has_returned_more_than_was_enqueued():
    assert drained(lambda op: op.ok(1)) == ["k1"] * 6 + ["k2"] * 6


def test_transactions_may_write_to_registers_of_their_own():
    plan = Plan(workload="txn", options=settings(TXN, writes=0.5))
    events = run_workload(TXN, plan, FakeStore())
    written = {step[1] for op in events for step in op.value if step[0] == "w"}
    appended = {step[1] for op in events for step in op.value if step[0] == "append"}
    assert written and appended and not written & appended


def test_transactions_have_as_many_steps_as_allowed():
    plan = Plan(options=settings(TXN, steps=3))
    lengths = Counter(len(op.value) for op in run_workload(TXN, plan, FakeStore()))
    assert set(lengths) == {1, 2, 3}


def test_updates_of_registers_read_before_they_write():
    plan = Plan(workload="txn", options=settings(TXN, writes=1.0, updates=1.0))
    events = run_workload(TXN, plan, FakeStore())
    writes = [(op.value, i) for op in events for i, step in enumerate(op.value) if op.type == "ok" and step[0] == "w"]
    assert len(writes) > 50
    assert all(i and steps[i - 1][:2] == ["r", steps[i][1]] for steps, i in writes)
    assert check(TXN, plan, events).answer == "valid"
