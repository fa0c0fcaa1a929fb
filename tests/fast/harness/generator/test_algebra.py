"""What each combinator of generators guarantees. The tests simulate the clients and need no cluster."""

from collections import Counter

import pytest

from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.generator import (
    BUSY,
    PENDING,
    any_,
    clients,
    concat,
    concurrency_limit,
    concurrent_keys,
    cycle,
    each_process,
    each_thread,
    f_map,
    filter_,
    flip_flop,
    ignore_updates,
    lift,
    limit,
    log,
    map_,
    mix,
    nemesis,
    on_threads,
    on_update,
    once,
    phases,
    process_limit,
    repeat,
    reserve,
    sequential_keys,
    synchronize,
    then,
    trace,
    until_ok,
    validate,
)
from splitbrain.harness.generator.context import ThreadContext
from splitbrain.harness.generator.simulate import LATENCY_NS, perfect, quick, simulate
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.randomness.streams import Streams
from tests.support.imperfect import imperfect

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


def group_names_by_process(history, process_count):
    names_by_process = {}
    for process in range(process_count):
        names_by_process[process] = [op.f for op in invocations(history) if op.process == process]
    return names_by_process


def max_in_flight(history):
    in_flight = 0
    peak = 0
    for op in history:
        in_flight += 1 if op.type == "invoke" else -1
        peak = max(peak, in_flight)
    return peak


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
    history = perfect_info([Op(f="a", process=0), synchronize(Op(f="b", process=0)), C], concurrency=1)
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
    generator = mix(limit(20, repeat(A)), limit(20, cycle([B, C])))
    assert perfect(generator, seed=5) == perfect(generator, seed=5)
    assert names(perfect(generator, seed=5)) != names(perfect(generator, seed=6))


# ── sequence ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_concat_does_not_wait_for_operations_in_flight():
    history = perfect(concat(limit(2, repeat(A)), limit(2, repeat(B))), concurrency=3)
    assert [op.f for op in history if op.type == "invoke" and op.time == 0] == ["a", "a", "b", "b"]


def test_phases_wait_for_all_threads():
    history = perfect(phases(limit(4, repeat(A)), limit(4, repeat(B))), concurrency=3)
    first_b = [(op.type, op.f) for op in history].index(("invoke", "b"))
    last_a = max(position for position, op in enumerate(history) if op.f == "a")
    assert first_b > last_a


def test_then_waits_and_keeps_its_reading_order():
    history = perfect(then(limit(3, repeat(A)), once(B)), concurrency=3)
    assert [(op.type, op.f) for op in history][-2:] == [("invoke", "b"), ("ok", "b")]
    assert names(history) == ["a", "a", "a", "b"]


def test_phases_of_none_are_skipped():
    assert names(perfect(phases(None, A, None, B))) == ["a", "b"]
    assert quick(phases()) == []


# ── bounds ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_limit_counts_operations_not_polls():
    assert len(invocations(perfect(limit(7, repeat(A)), concurrency=2))) == 7
    assert quick(limit(0, repeat(A))) == []


def test_once_emits_one_operation():
    assert names(quick(once(repeat(A)))) == ["a"]


def test_repeat_emits_the_first_again_and_cycle_the_whole():
    assert names(quick(repeat([A, B], 3), concurrency=1)) == ["a", "a", "a"]
    assert names(quick(cycle([A, B], 3), concurrency=1)) == ["a", "b"] * 3


def test_cycle_of_nothing_ends():
    assert quick(cycle([])) == []


def test_until_ok_ends_with_its_own_first_success():
    answers = iter(["fail", "fail", "ok", "ok", "ok"])

    def complete(op):
        completion = op.ok() if next(answers) == "ok" else op.fail("no")
        return completion, LATENCY_NS

    history = simulate(clients(until_ok(repeat(A))), complete, concurrency=1)
    assert [op.type for op in history if op.type != "invoke"] == ["fail", "fail", "ok"]


def test_until_ok_does_not_count_the_success_of_others():
    def complete(op):
        completion = op.ok() if op.f == "b" else op.fail("no")
        return completion, LATENCY_NS

    others = on_threads(frozenset({1}), limit(5, repeat(B)))
    first_thread = on_threads(frozenset({0}), until_ok(limit(4, repeat(A))))
    history = simulate(any_(first_thread, others), complete, concurrency=2)
    assert Counter(names(history)) == {"a": 4, "b": 5}


def test_process_limit_ends_when_more_processes_took_part():
    history = perfect_info(clients(process_limit(5, repeat(A))), concurrency=2)
    assert {op.process for op in invocations(history)} <= {0, 1, 2, 3, 4}
    assert 3 <= len(invocations(history)) <= 5


def test_concurrency_limit_holds_and_does_not_starve():
    history = perfect(clients(limit(50, concurrency_limit(3, repeat(A)))), concurrency=10)
    assert len(invocations(history)) == 50
    assert max_in_flight(history) == 3


def test_an_indeterminate_operation_frees_its_slot_in_the_concurrency_limit():
    assert len(invocations(imperfect(clients(limit(30, concurrency_limit(2, repeat(A)))), concurrency=4))) == 30


# ── choice ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_any_exhausts_all_of_its_generators():
    assert Counter(names(quick(any_(limit(3, repeat(A)), limit(4, repeat(B)))))) == {"a": 3, "b": 4}


def test_any_is_fair_at_the_same_moment():
    counts = Counter(names(quick(limit(3000, any_(repeat(A), repeat(B), repeat(C))))))
    assert all(850 < counts[f] < 1150 for f in "abc"), counts


def test_any_prefers_what_can_go_now():
    later = Op(f="later", time=50)
    assert names(quick(any_(later, A, B), concurrency=1))[-1] == "later"


def test_mix_draws_evenly_and_ends_with_the_last():
    counts = Counter(names(quick(mix(limit(1000, repeat(A)), limit(1000, repeat(B))))))
    assert counts == {"a": 1000, "b": 1000}
    assert 430 < Counter(names(quick(limit(1000, mix(repeat(A), repeat(B))))))["a"] < 570


def test_flip_flop_alternates_and_ends_with_either():
    assert names(quick(flip_flop(repeat(A), limit(2, repeat(B))), concurrency=1)) == ["a", "b", "a", "b", "a"]


# ── threads ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_clients_and_nemesis_use_only_their_own_threads():
    history = perfect(any_(clients(limit(9, repeat(A))), nemesis(limit(2, repeat(B)))), concurrency=3)
    assert {op.process for op in invocations(history) if op.f == "a"} == {0, 1, 2}
    assert {op.process for op in invocations(history) if op.f == "b"} == {NEMESIS}


def test_on_threads_gets_only_the_updates_of_its_own_threads():
    updates = []

    def react(generator, ctx, event):
        updates.append((event.process, ctx.threads))
        return generator

    first_thread = on_threads(frozenset({0}), on_update(react, limit(2, repeat(A))))
    perfect(any_(first_thread, on_threads(frozenset({1}), limit(2, repeat(B)))), concurrency=2)
    assert set(updates) == {(0, (0,))}
    assert len(updates) >= 3  # once exhausted, it gets no more updates


def test_each_thread_gives_everyone_a_copy():
    history = perfect(clients(each_thread([A, B])), concurrency=3)
    assert group_names_by_process(history, 3) == {0: ["a", "b"], 1: ["a", "b"], 2: ["a", "b"]}


def test_each_thread_goes_on_after_its_process_is_retired():
    history = perfect_info(clients(each_thread([A, B])), concurrency=2)
    assert Counter(op.f for op in invocations(history)) == {"a": 2, "b": 2}
    assert {op.process for op in invocations(history) if op.f == "b"} == {2, 3}


def test_each_process_restarts_for_a_new_process():
    def complete(op):
        if op.process in (0, 1) and op.f == "b":
            return op.info("doubt"), LATENCY_NS
        return op.ok(), LATENCY_NS

    history = simulate(clients(each_process([A, B, C])), complete, concurrency=2)
    by_process = group_names_by_process(history, 4)
    assert by_process == {0: ["a", "b"], 1: ["a", "b"], 2: ["a", "b", "c"], 3: ["a", "b", "c"]}


def test_reserve_deals_out_the_workers():
    history = perfect(limit(300, reserve(2, repeat(A), 3, repeat(B), clients(repeat(C)))), concurrency=8)
    assert {op.process for op in invocations(history) if op.f == "a"} == {0, 1}
    assert {op.process for op in invocations(history) if op.f == "b"} == {2, 3, 4}
    assert {op.process for op in invocations(history) if op.f == "c"} == {5, 6, 7}


def test_reserve_without_a_default_generator_is_refused():
    with pytest.raises(SplitbrainError, match="one generator for the others"):
        reserve(2, A)


# ── transformation ───────────────────────────────────────────────────────────────────────────────────────────────────


def test_map_filter_and_f_map():
    history = quick(map_(lambda op: Op(f=op.f.upper(), process=op.process, time=op.time), [A, B]), concurrency=1)
    assert names(history) == ["A", "B"]
    assert names(quick(filter_(lambda op: op.f != "b", [A, B, C, B]), concurrency=1)) == ["a", "c"]
    assert names(quick(f_map({"a": "start"}, [A, B]), concurrency=1)) == ["start", "b"]


def test_f_map_translates_updates_back():
    updates = []

    def react(generator, ctx, event):
        updates.append(event.f)
        return generator

    quick(clients(f_map({"a": "start"}, on_update(react, [A, B]))), concurrency=1)
    assert updates == ["a", "a", "b", "b"]


def test_on_update_may_replace_the_generator():
    def stop_after_ok(generator, ctx, event):
        return None if event.type == "ok" else generator

    assert names(perfect(clients(on_update(stop_after_ok, repeat(A))), concurrency=1)) == ["a"]


def test_ignore_updates_drops_all_updates():
    generator = ignore_updates(on_update(lambda generator, ctx, event: None, limit(3, repeat(A))))
    assert names(perfect(generator, concurrency=1)) == ["a"] * 3


def test_trace_logs_polls_and_events():
    lines = []
    quick(trace("mine", lines.append, once(A)), concurrency=1)
    assert lines[0].startswith("mine at 0 ns, free (0, 'nemesis')")
    assert sum("hears" in line for line in lines) == 2
    assert lines[-1].endswith("exhausted")


@pytest.mark.parametrize(
    ("op", "problem"),
    [
        (Op(f="a", process=9, time=0), "that thread runs the process 1 now"),
        (Op(f="a", process=0, time=-5), "nothing can begin in the past"),
        (Op(f="a", time=0), "it has no process"),
        (Op(f="a", process=0, time=0, type="ok"), "only invocations"),
    ],
)
def test_validate_says_what_is_wrong(op, problem):
    class WrongGenerator:
        def op(self, ctx):
            return op, None

        def update(self, ctx, event):
            return self

    with pytest.raises(SplitbrainError, match=problem):
        quick(validate(WrongGenerator()), concurrency=2)


def test_validate_accepts_correct_operations():
    work = any_(clients(each_thread([A, B])), nemesis(once(C)))
    assert Counter(names(imperfect(validate(work), concurrency=3))) == {"a": 3, "b": 3, "c": 1}


# ── keys ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_sequential_keys_take_one_after_another():
    history = perfect(clients(sequential_keys(range(3), lambda key: limit(4, repeat(Op(f="w", value=key))))))
    assert [op.key for op in invocations(history)] == [0] * 4 + [1] * 4 + [2] * 4
    assert all(op.key == op.value for op in history)


def test_concurrent_keys_keep_groups_apart_and_use_every_key():
    history = perfect(clients(concurrent_keys(2, range(5), lambda key: limit(6, repeat(A)))), concurrency=4)
    assert Counter(op.key for op in invocations(history)) == dict.fromkeys(range(5), 6)
    for key in range(5):
        groups = {op.process // 2 for op in invocations(history) if op.key == key}
        assert len(groups) == 1, f"key {key} was worked on by the groups {groups}"


def test_concurrent_keys_finish_a_key_before_the_next_begins_in_its_group():
    history = imperfect(clients(concurrent_keys(2, range(4), lambda key: limit(5, repeat(A)))), concurrency=2)
    in_flight = set()
    for op in history:
        thread = op.process % 2
        if op.type == "invoke":
            in_flight.add((thread, op.key))
        else:
            in_flight.discard((thread, op.key))
        assert len({key for _, key in in_flight}) <= 1


def test_concurrent_keys_need_enough_workers():
    with pytest.raises(SplitbrainError, match="Each key needs 5 workers, but there are 3"):
        quick(clients(concurrent_keys(5, range(4), lambda key: A)), concurrency=3)


# ── context ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_free_threads_rotate_so_that_nobody_is_favoured():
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


def test_a_generator_that_can_never_go_on_is_reported():
    with pytest.raises(SplitbrainError, match="no operation is running"):
        quick(on_threads(frozenset({77}), A))


def test_concurrent_keys_work_on_workers_that_are_not_the_first():
    keyed = concurrent_keys(2, "xy", lambda key: until_ok(limit(6, repeat(A))))
    history = perfect(clients(reserve(3, None, keyed)), concurrency=7)
    assert sorted((op.key, op.process) for op in invocations(history)) == [("x", 3), ("x", 4), ("y", 5), ("y", 6)]


def test_a_log_line_does_not_count_against_the_concurrency_limit():
    assert names(perfect(clients(concurrency_limit(1, [log("begin"), A, B])))) == ["a", "b"]
