"""What each combinator of generators guarantees. The tests simulate the clients and need no cluster."""

from collections import Counter

import pytest

from splitbrain.base.errors import SplitbrainError
from splitbrain.generator import (
    BUSY,
    PENDING,
    any_,
    clients,
    lift,
    limit,
    mix,
    nemesis,
    on_threads,
    phases,
    repeat,
    until_ok,
)
from splitbrain.generator.bounds import UntilOk
from splitbrain.generator.context import ThreadContext
from splitbrain.generator.simulate import LATENCY_NS, perfect, quick, simulate
from splitbrain.history.op import NEMESIS, Op
from splitbrain.randomness.streams import Streams

A = Op(f="a")
B = Op(f="b")
C = Op(f="c")


def perfect_info(generator, concurrency):
    """Simulate a run in which every operation times out, so that its process is retired."""
    return simulate(generator, lambda op: (op.info("timeout"), LATENCY_NS), concurrency)


def invocations(history):
    return [op for op in history if op.type == "invoke"]


def names(history):
    return [op.f for op in invocations(history)]


def make_context(concurrency=2, seed=0):
    return ThreadContext.start(concurrency, Streams(seed).stream("generator"))


# ── plain data ───────────────────────────────────────────────────────────────────────────────────────────────────────


def test_none_and_empty_lists_emit_nothing():
    assert quick(None) == []
    assert quick([]) == []
    assert quick([None, [], None]) == []


def test_an_op_is_emitted_once_with_process_and_time_filled_in():
    (invoke, ok) = quick(A, concurrency=1)
    assert invoke.process == 0
    assert invoke.time == 0
    assert invoke.index == 0
    assert ok.process == 0
    assert ok.type == "ok"
    assert ok.index == 1


def test_an_op_that_names_its_process_goes_to_it():
    assert invocations(quick(Op(f="a", process=1), concurrency=3))[0].process == 1
    assert invocations(quick(Op(f="a", process=NEMESIS), concurrency=3))[0].process == NEMESIS


def test_an_op_for_a_retired_process_never_happens():
    history = perfect_info(phases(Op(f="a", process=0), Op(f="b", process=0), C), concurrency=1)
    assert names(history) == ["a", "c"]


def test_a_function_is_called_until_it_returns_none():
    calls = []

    def three_times(ctx):
        calls.append(ctx.time_ns)
        return [A, B] if len(calls) <= 3 else None

    assert names(quick(three_times, concurrency=1)) == ["a", "b"] * 3


def test_a_function_that_returns_an_empty_list_does_not_spin():
    assert quick(lambda ctx: []) == []


def test_a_value_that_is_not_a_generator_is_named_in_the_error():
    with pytest.raises(SplitbrainError, match="but 17 was found"):
        quick([A, 17])


def test_a_generator_can_be_reused_and_depends_only_on_the_seed():
    generator = mix(limit(20, repeat(A)), [B, C] * 10)
    assert perfect(generator, seed=5) == perfect(generator, seed=5)
    assert names(perfect(generator, seed=5)) != names(perfect(generator, seed=6))


# ── sequence ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_list_does_not_wait_for_operations_in_flight():
    history = perfect([limit(2, repeat(A)), limit(2, repeat(B))], concurrency=3)
    assert [op.f for op in history if op.type == "invoke" and op.time == 0] == ["a", "a", "b", "b"]


def test_phases_wait_for_all_threads():
    history = perfect(phases(limit(4, repeat(A)), limit(4, repeat(B))), concurrency=3)
    first_b = [(op.type, op.f) for op in history].index(("invoke", "b"))
    last_a = max(position for position, op in enumerate(history) if op.f == "a")
    assert first_b > last_a


def test_phases_of_none_are_skipped():
    assert names(perfect(phases(None, A, None, B))) == ["a", "b"]
    assert quick(phases()) == []


# ── bounds ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_limit_counts_operations_not_polls():
    assert len(invocations(perfect(limit(7, repeat(A)), concurrency=2))) == 7
    assert quick(limit(0, repeat(A))) == []


def test_repeat_emits_the_first_again():
    assert names(quick(repeat([A, B], 3), concurrency=1)) == ["a", "a", "a"]


def test_until_ok_ends_with_its_own_first_success():
    answers = iter(["fail", "fail", "ok", "ok", "ok"])

    def complete(op):
        completion = op.ok() if next(answers) == "ok" else op.fail("no")
        return completion, LATENCY_NS

    history = simulate(clients(until_ok(repeat(A))), complete, concurrency=1)
    assert [op.type for op in history if op.type != "invoke"] == ["fail", "fail", "ok"]


def test_until_ok_stays_exhausted_if_a_concurrent_operation_fails_after_the_success():
    context = make_context()
    generator = UntilOk(repeat(A), active=frozenset({0, 1}))
    generator = generator.update(context, Op(process=0, f="a").ok())
    generator = generator.update(context, Op(process=1, f="a").fail("no"))
    assert generator.op(context) is None


def test_until_ok_does_not_count_the_success_of_others():
    def complete(op):
        completion = op.ok() if op.f == "b" else op.fail("no")
        return completion, LATENCY_NS

    others = on_threads(frozenset({1}), limit(5, repeat(B)))
    first_thread = on_threads(frozenset({0}), until_ok(limit(4, repeat(A))))
    history = simulate(any_(first_thread, others), complete, concurrency=2)
    assert Counter(names(history)) == {"a": 4, "b": 5}


# ── choice ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_any_exhausts_all_of_its_generators():
    assert Counter(names(quick(any_(limit(3, repeat(A)), limit(4, repeat(B)))))) == {"a": 3, "b": 4}


def test_any_is_fair_at_the_same_time():
    counts = Counter(names(quick(limit(3000, any_(repeat(A), repeat(B), repeat(C))))))
    assert all(850 < counts[f] < 1150 for f in "abc"), counts


def test_any_prefers_an_operation_that_is_ready_now():
    later = Op(f="later", time=50)
    assert names(quick(any_(later, A, B), concurrency=1))[-1] == "later"


def test_mix_samples_uniformly_and_ends_with_the_last():
    counts = Counter(names(quick(mix(limit(1000, repeat(A)), limit(1000, repeat(B))))))
    assert counts == {"a": 1000, "b": 1000}
    assert 430 < Counter(names(quick(limit(1000, mix(repeat(A), repeat(B))))))["a"] < 570


# ── threads ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_clients_and_nemesis_use_only_their_own_threads():
    history = perfect(any_(clients(limit(9, repeat(A))), nemesis(limit(2, repeat(B)))), concurrency=3)
    assert {op.process for op in invocations(history) if op.f == "a"} == {0, 1, 2}
    assert {op.process for op in invocations(history) if op.f == "b"} == {NEMESIS}


def test_on_threads_gets_only_the_updates_of_its_own_threads():
    updates = []

    class Listener:
        def __init__(self, generator):
            self.generator = generator

        def op(self, ctx):
            step = self.generator.op(ctx)
            return step and (step[0], Listener(step[1]))

        def update(self, ctx, event):
            updates.append((event.process, ctx.threads))
            return self

    first_thread = on_threads(frozenset({0}), Listener(limit(2, repeat(A))))
    perfect(any_(first_thread, on_threads(frozenset({1}), limit(2, repeat(B)))), concurrency=2)
    assert set(updates) == {(0, (0,))}
    assert len(updates) >= 3  # once exhausted, it gets no more updates


# ── context ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_free_threads_rotate_so_that_none_is_favoured():
    history = perfect(clients(limit(300, repeat(A))), concurrency=3)
    counts = Counter(op.process for op in invocations(history))
    assert set(counts.values()) == {100}


def test_a_context_is_never_changed():
    ctx = make_context()
    later = ctx.busy(0, 5)
    assert ctx.free == (0, 1, NEMESIS)
    assert later.free == (1, NEMESIS)
    assert later.freed(0, 9).all_free()
    assert later.retired(0).process(0) == 2
    assert ctx.process(0) == 0
    assert ctx.thread(2) == 0


def test_restriction_hides_threads():
    restricted = make_context(3).restrict(frozenset({1, 2}))
    assert restricted.threads == (1, 2)
    assert restricted.has(1)
    assert not restricted.has(0)
    assert not restricted.has(NEMESIS)


def test_pending_has_a_name_and_an_op_without_a_free_thread_is_busy():
    assert repr(PENDING) == "PENDING"
    assert lift(A).op(make_context(1).restrict(frozenset()))[0] is BUSY


def test_a_generator_that_can_never_continue_is_reported():
    with pytest.raises(SplitbrainError, match="no operation is running"):
        quick(on_threads(frozenset({77}), A))
