"""The operations that the workloads generate. The generators run without a cluster."""

from collections import Counter

import pytest

from splitbrain.generator import BUSY, clients, time_limit
from splitbrain.generator.context import ThreadContext
from splitbrain.generator.simulate import simulate
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Streams
from splitbrain.workloads import read_back, register, session
from splitbrain.workloads.register import WORKLOAD as REGISTER
from splitbrain.workloads.session import WORKLOAD as SESSION
from tests.support.imperfect import imperfect


def make_options(workload, **changed):
    return {option.name: option.default for option in workload.options} | changed


def unthrottled_plan(**fields):
    """A plan whose rate lets every operation begin as soon as it is requested."""
    return Plan(rate=1e12, **fields)


def generate(workload, count, plan):
    """Return the first `count` operations. Each succeeds immediately, and a read returns 0."""
    context = ThreadContext.start(4, Streams(plan.seed).stream("generator"))
    generator = workload.generator(plan)
    ops = []
    for time in range(count):
        op, generator = generator.op(context.at(time))
        ops.append(op)
        value = 0 if op.value is None else op.value
        generator = generator.update(context, op.ok(value=value))
    return ops


def written_value(op):
    """Return the value of a write, or the new value of a compare-and-set."""
    return op.value[1] if op.f == "cas" else op.value


@pytest.mark.parametrize("workload", [REGISTER, SESSION])
def test_written_values_are_new_each_time(workload):
    plan = unthrottled_plan(options=make_options(workload))
    written = [written_value(op) for op in generate(workload, 500, plan) if op.f in ("write", "cas")]
    assert len(written) > 100
    assert len(set(written)) == len(written)


@pytest.mark.parametrize("workload", [REGISTER, SESSION])
def test_only_announced_operations_are_requested(workload):
    ops = generate(workload, 500, unthrottled_plan(options=make_options(workload)))
    assert {op.f for op in ops} == workload.operations


@pytest.mark.parametrize("workload", [REGISTER, SESSION])
def test_the_generator_is_busy_while_no_thread_is_free(workload):
    context = ThreadContext.start(1, Streams(1).stream("generator"), nemesis=False).busy(0, time_ns=0)
    generator = workload.generator(Plan(options=make_options(workload)))
    assert generator.op(context) == (BUSY, generator)


def test_small_values_are_sampled_from_the_given_range():
    plan = Plan(options=make_options(REGISTER, values=3))
    assert {op.value for op in generate(REGISTER, 300, plan) if op.f == "write" and op.key[0] == "k"} == {0, 1, 2}


def test_compare_and_set_can_be_left_out():
    plan = Plan(options=make_options(REGISTER, cas=False))
    assert {op.f for op in generate(REGISTER, 300, plan)} == {"read", "write"}


def test_a_compare_and_set_expects_the_last_seen_value():
    ops = generate(REGISTER, 300, Plan(options=make_options(REGISTER, **{"keys": 1, "write-once": 0})))
    seen = None
    for op in ops:
        if op.f == "cas":
            assert op.value[0] == seen
        seen = 0 if op.f == "read" else written_value(op)


def test_keys_retire_after_their_operation_limit():
    plan = Plan(options=make_options(REGISTER, **{"keys": 2, "ops-per-key": 50, "write-once": 0}))
    per_key = Counter(op.key for op in generate(REGISTER, 1000, plan))
    assert max(per_key.values()) <= 50
    assert len(per_key) >= 20


def test_sessions_switch_between_all_nodes():
    plan = unthrottled_plan(nodes=3, options=make_options(SESSION))
    assert {op.node for op in generate(SESSION, 200, plan) if op.f == "read"} == {"n1", "n2", "n3"}


def test_a_session_reads_what_it_wrote_from_another_node_as_soon_as_the_write_has_ended():
    plan = Plan(nodes=3, rate=200.0, options=make_options(SESSION))

    def answer(op):
        latency_ns = 20_000_000  # longer than the gap between operations at that rate
        if op.f == "write" and op.value % 10 == 0:
            return op.info("timeout"), latency_ns
        return op.ok(node=op.node or "n1"), latency_ns

    events = simulate(clients(time_limit(5.0, SESSION.generator(plan))), answer, concurrency=4)
    last = {}
    reads = 0
    writes = 0
    for op in events:
        before = last.get(op.process)
        if op.type == "invoke" and before is not None and before.f == "write":
            assert op.f == "read"
            assert op.key == before.key
            assert op.time == before.time
            assert op.node != before.node
            reads += 1
        if op.f == "write" and op.type == "ok":
            writes += 1
        last[op.process] = op
    assert writes > 100
    assert reads >= writes - 4  # the last of each worker may come after the end


def test_final_reads_cover_every_written_key_and_each_acknowledged_write_once_key():
    acknowledged = Op(process=0, f="write", key="w2", value=2)
    refused = Op(process=0, f="write", key="w3", value=3)
    events = [
        Op(process=0, f="write", key="k10", value=1),
        Op(process=0, f="cas", key="k9", value=[None, 1]),
        Op(process=0, f="read", key="k3"),
        acknowledged,
        acknowledged.ok(),
        refused,
        refused.fail("busy"),
        Op(process=NEMESIS, f="start-kill"),
    ]
    final = REGISTER.final_reads(Plan(nodes=1), events)
    simulated = simulate(clients(final), lambda op: (op.ok(2), 1), concurrency=1)
    reads = [op for op in simulated if op.type == "invoke"]
    assert [(op.f, op.key) for op in reads] == [("read", "k9"), ("read", "w2"), ("read", "k10")]


def test_a_final_read_that_fails_is_tried_again_but_not_forever():
    final = clients(REGISTER.final_reads(Plan(nodes=1), [Op(process=0, f="write", key="k1", value=1)]))
    ends = [op.type for op in imperfect(final, concurrency=1) if op.type != "invoke"]
    assert ends == ["fail", "info", "ok"]
    refused = simulate(final, lambda op: (op.fail("no leader"), 1_000_000), concurrency=1)
    assert [op.type for op in refused].count("fail") == read_back.ROUNDS_MAX
    assert refused[-1].time > (read_back.ROUNDS_MAX - 1) * read_back.PAUSE_S * 1e9


@pytest.mark.parametrize("module", [register, session])
def test_the_header_names_the_model_and_the_plan(module):
    plan = Plan(options=make_options(module.WORKLOAD))
    header = module.WORKLOAD.header(plan)
    assert header.model in ("register", "cas-register")
    assert header.plan == plan.digest()
