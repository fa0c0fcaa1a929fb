"""The final reads reach every node, in parallel and in bounded time."""

from collections import Counter
from itertools import product

import pytest

from splitbrain.base import registry
from splitbrain.generator import clients, limit
from splitbrain.generator.simulate import simulate
from splitbrain.history.op import FINAL_READS_TIMED_OUT, Op
from splitbrain.plan import Plan
from splitbrain.workloads import read_back
from splitbrain.workloads.read_back import FinalRead
from splitbrain.workloads.register import WORKLOAD as REGISTER

MS = 1_000_000
PLAN = Plan(nodes=3)
NODES = {"n1", "n2", "n3"}


def hot_keys(count):
    return [FinalRead(Op(f="read", key=f"k{number}")) for number in range(count)]


def write_once_keys(count):
    return [FinalRead(Op(f="read", key=f"w{number}"), expected=number) for number in range(count)]


def answer_correctly(op):
    """Respond with the number in the key's name, which is the value that a write-once key should have."""
    return op.ok(int(op.key[1:]))


def ask(questions, answer, *, latency_ms=1, concurrency=2):
    generator = clients(read_back.read_back(PLAN, questions))
    return simulate(generator, lambda op: (answer(op), latency_ms * MS), concurrency=concurrency)


def answer_only_at(node, other_answer):
    """Return a function that responds correctly at `node`, and with `other_answer(op)` at all other nodes."""

    def answer(op):
        if op.node == node:
            return answer_correctly(op)
        return other_answer(op)

    return answer


def invocations(events):
    return [op for op in events if op.type == "invoke"]


def test_one_client_reads_a_hot_key_from_every_node():
    asked = invocations(ask(hot_keys(2), answer_correctly, concurrency=1))
    assert sorted((op.key, op.node) for op in asked) == list(product(["k0", "k1"], sorted(NODES)))


def test_write_once_keys_cost_one_read_each_and_are_distributed_among_the_clients():
    events = ask(write_once_keys(100), answer_correctly, concurrency=10)
    assert len(invocations(events)) == 100
    assert events[-1].time <= 11 * MS


def test_a_write_once_key_is_abandoned_only_when_it_is_missing_on_every_node():
    events = ask(write_once_keys(1), lambda op: op.ok(None))
    assert {op.node for op in invocations(events)} >= NODES
    events = ask(write_once_keys(1), answer_only_at("n3", lambda op: op.ok(None)))
    assert events[-1].node == "n3"
    assert events[-1].value == 0


def test_a_node_that_fails_once_is_retried():
    asked = Counter()

    def answer(op):
        asked[op.node] += 1
        if op.node == "n2" and asked["n2"] == 1:
            return op.fail("busy")
        return answer_correctly(op)

    assert {op.node for op in ask(hot_keys(1), answer) if op.type == "ok"} == NODES


def test_followers_that_serve_no_reads_are_soon_left_out():
    events = ask(hot_keys(50) + write_once_keys(200), answer_only_at("n2", lambda op: op.fail("not-leader")))
    assert len({op.key for op in events if op.type == "ok"}) == 250
    assert len(invocations(events)) < 270
    assert events[-1].time < 1000 * MS


def test_the_reads_outlast_an_election():
    def answer(op):
        if op.time <= 1200 * MS:
            return op.fail("no-leader")
        return answer_correctly(op)

    events = ask(hot_keys(5), answer)
    assert len({(op.key, op.node) for op in events if op.type == "ok"}) == 5 * len(NODES)


def test_a_dead_cluster_is_not_queried_for_every_key():
    events = ask(write_once_keys(10_000), lambda op: op.fail("refused"), concurrency=10)
    assert len({op.key for op in events}) < 30
    assert all(op.f != FINAL_READS_TIMED_OUT for op in events), "the time did not run out"


def plan_of(workload, **options):
    defaults = {option.name: option.default for option in workload.options}
    return Plan(workload=workload.name, nodes=3, concurrency=2, rate=1e9, options=defaults | options)


def test_a_slow_system_is_queried_for_a_sample_of_the_whole_run_until_the_time_is_up():
    plan = plan_of(REGISTER, **{"ops-per-key": 10})
    main = simulate(clients(limit(2000, REGISTER.generator(plan))), lambda op: (op.ok(), MS), concurrency=2)
    final = simulate(
        clients(REGISTER.final_reads(plan, main)), lambda op: (answer_correctly(op), 1000 * MS), concurrency=2
    )
    assert [op.f for op in final].count(FINAL_READS_TIMED_OUT) == 1
    assert final[-1].time <= (read_back.READ_BACK_S + 3) * 1000 * MS
    written = [op.value for op in invocations(main) if op.key.startswith("w")]
    read = [int(op.key[1:]) for op in invocations(final) if op.key.startswith("w")]
    assert 270 < len(written) == len(set(written)) < 330
    assert 30 < len(read) < 60
    quarters = {4 * written.index(value) // len(written) for value in read}
    assert quarters == {0, 1, 2, 3}


@pytest.mark.parametrize("name", registry.names("workloads"))
def test_every_workload_queries_every_node_in_the_end(name):
    workload = registry.load("workloads", name)
    plan = plan_of(workload)

    def answer(op):
        completion = op.ok() if op.f in ("write", "drain") else op.fail("empty")
        return completion, 200 * MS

    main = simulate(clients(limit(40, workload.generator(plan))), answer, concurrency=2)
    final = simulate(clients(workload.final_reads(plan, main)), answer, concurrency=2)
    assert {op.node for op in invocations(final)} >= NODES


def test_on_real_nodes_the_slowest_failed_writes_are_looked_for(monkeypatch):
    monkeypatch.setattr("splitbrain.workloads.read_back.FAILED_WRITES_MAX", 2)
    events = []
    for number, wait_ms in enumerate([1, 300, 2, 900]):
        write = Op(process=number, f="write", key=f"w{number}", value=number, time=0)
        events += [write, Op(process=number, type="fail", f="write", key=write.key, value=number, time=wait_ms * MS)]
    reads = REGISTER.final_reads(Plan(nodes=3, on="local"), events)
    history = simulate(clients(reads), lambda op: (op.ok(None), MS))
    assert {op.key for op in history} == {"w1", "w3"}


def test_only_the_newest_keys_of_transactions_are_read_from_every_node(monkeypatch):
    monkeypatch.setattr("splitbrain.workloads.txn.KEYS_ON_EVERY_NODE", 2)
    main = [Op(process=0, f="txn", value=[["append", f"k{number}", 1]]) for number in range(8, 12)]
    reads = clients(registry.load("workloads", "txn").final_reads(PLAN, main))
    final = simulate(reads, lambda op: (op.fail("down") if op.node == "n1" else op.ok(op.value), MS), concurrency=2)
    assert Counter(op.value[0][1] for op in final if op.type == "ok") == {"k8": 1, "k9": 1, "k10": 2, "k11": 2}


@pytest.mark.parametrize("error", ["throttled: 429", "aborted: could not serialize access"])
@pytest.mark.parametrize(("failing_s", "last"), [(20, "ok"), (1000, "fail")])
def test_throttled_and_aborted_reads_are_retried_until_the_time_is_up(error, failing_s, last):
    def answer(op):
        return op.fail(error) if op.time < failing_s * 1e9 else answer_correctly(op)

    assert ask(write_once_keys(1), answer)[-1].type == last
