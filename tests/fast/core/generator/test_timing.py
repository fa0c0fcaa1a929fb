"""Generators that depend on time."""

from itertools import pairwise

import pytest

from splitbrain.generator import (
    any_,
    clients,
    delay,
    limit,
    nemesis,
    repeat,
    sleep,
    stagger,
    time_limit,
)
from splitbrain.generator.simulate import perfect, quick, simulate
from splitbrain.generator.timing import RUSH_FACTOR, RUSH_NS_MAX, rush_at_faults
from splitbrain.history.op import NEMESIS, Op

MS = 1_000_000


def invocations(history, f=None):
    return [op for op in history if op.type == "invoke" and f in (None, op.f)]


def test_delay_keeps_operations_exactly_apart():
    history = quick(delay(0.01, limit(5, repeat(Op(f="read")))), concurrency=3)
    assert [op.time for op in invocations(history)] == [0, 10 * MS, 20 * MS, 30 * MS, 40 * MS]


def test_delay_catches_up_when_it_is_behind():
    # One worker, busy for 10 ns at a time, wanted every 4 ns.
    history = perfect(clients(delay(4e-9, limit(4, repeat(Op(f="read"))))), concurrency=1)
    assert [op.time for op in invocations(history)] == [0, 10, 20, 30]


def test_stagger_has_the_requested_mean_and_gaps_up_to_twice_it():
    history = quick(clients(stagger(0.01, limit(2000, repeat(Op(f="read"))))), concurrency=10)
    times = [op.time for op in invocations(history)]
    gaps = [later - sooner for sooner, later in pairwise(times)]
    assert 0.0095 < times[-1] / 1e9 / 1999 < 0.0105
    assert max(gaps) < 20 * MS
    assert max(gaps) > 19 * MS
    assert min(gaps) < 1 * MS


def test_sleep_waits_and_then_the_next_one_begins():
    history = quick([Op(f="a"), sleep(2), Op(f="b")], concurrency=1)
    assert [(op.f, op.time) for op in invocations(history)] == [("a", 0), ("b", 2_000_000_000)]


def test_a_sleeping_alternative_wakes_up_though_others_are_busy():
    faults = nemesis([sleep(0.05), Op(f="start", process=NEMESIS), sleep(0.05), Op(f="stop", process=NEMESIS)])
    work = time_limit(0.2, any_(clients(stagger(0.001, repeat(Op(f="read")))), faults))
    history = perfect(work, concurrency=3)
    faults_begun = [(op.f, op.time) for op in invocations(history) if op.process == NEMESIS]
    assert faults_begun[0] == ("start", 50 * MS)
    assert [f for f, _ in faults_begun] == ["start", "stop"]


def test_a_sleep_recreated_by_a_function_is_sampled_once_per_iteration():
    """A schedule is polled many times before it is due. Polling must not restart its sleep."""
    drawn = []

    def fault(ctx):
        drawn.append(ctx.time_ns)
        return [sleep(0.03 + ctx.random.random() * 0.01), Op(f="start", process=NEMESIS)]

    history = perfect(time_limit(0.4, any_(clients(stagger(0.001, repeat(Op(f="read")))), nemesis(fault))))
    starts = invocations(history, "start")
    assert 9 <= len(starts) <= 13
    assert len(drawn) in (len(starts), len(starts) + 1)


def test_time_limit_lets_nothing_begin_at_or_after_its_end():
    history = quick(time_limit(0.1, delay(0.03, repeat(Op(f="read")))), concurrency=2)
    assert [op.time for op in invocations(history)] == [0, 30 * MS, 60 * MS, 90 * MS]


def test_time_limit_counts_from_when_it_is_first_polled():
    part = time_limit(0.1, delay(0.06, repeat(Op(f="read"))))
    history = quick([sleep(1), part], concurrency=2)
    assert [op.time for op in invocations(history)] == [1000 * MS, 1060 * MS]


def test_time_limit_ends_a_sleeping_generator():
    history = quick([time_limit(0.1, sleep(100)), Op(f="after")], concurrency=1)
    assert invocations(history, "after")[0].time == 100 * MS


@pytest.mark.parametrize(("injection_ns", "rush_ns"), [(50 * MS, 50 * MS), (500 * MS, RUSH_NS_MAX)])
def test_clients_speed_up_during_an_injection_and_then_return_to_their_rate(injection_ns, rush_ns):
    def complete(op):
        latency_ns = 0 if op.f == "read" else injection_ns
        return op.ok(), latency_ns

    reads = rush_at_faults(clients(delay(0.1, repeat(Op(f="read")))))
    faults = nemesis([sleep(1), Op(f="start-kill"), sleep(1), Op(f="stop-kill")])
    history = simulate(time_limit(3, any_(reads, faults)), complete)
    times = [op.time for op in invocations(history, "read")]

    rush_start = 1000 * MS
    rush_end = rush_start + rush_ns
    rushed = [time for time in times if rush_start < time <= rush_end]
    assert len(rushed) == RUSH_FACTOR * rush_ns // (100 * MS)
    gaps = {after - before for before, after in pairwise(times) if not rush_start <= before < rush_end}
    assert gaps == {100 * MS}


@pytest.mark.parametrize(("outcome", "hurried"), [("ok", 19), ("fail", 0)])
def test_clients_speed_up_for_the_writes_that_a_fault_awaits_but_not_during_an_outage(outcome, hurried):
    def complete(op):
        return (op.fail("down") if op.f == "write" and outcome == "fail" else op.ok()), 0

    writes = rush_at_faults(clients(delay(0.1, repeat(Op(f="write")))), lags=[20], calm=frozenset({0}))
    faults = nemesis([sleep(1.05), Op(f="start-kill", value={"planned": 0})])
    times = [op.time for op in invocations(simulate(time_limit(3, any_(writes, faults)), complete), "write")]
    assert sum(after - before < 10 * MS for before, after in pairwise(times)) == hurried
