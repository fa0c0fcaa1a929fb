"""Shrinking of synthetic failures whose smallest form is known."""

import random
from itertools import islice

import msgspec
import pytest

from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, PlannedOp, Trigger
from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.deletion import delete_all
from splitbrain.harness.shrink.failure import FailingRun
from splitbrain.harness.shrink.shrinker import shrink
from splitbrain.harness.shrink.window_passes import generate_guesses


def trials_of(fails):
    """Turn the predicate `fails(plan)` into a function that tries a batch of plans."""

    def failure(plan):
        faults = plan.faults or ()
        return FailingRun(plan, (), tuple(fault.at_s for fault in faults), tuple(() for _ in faults))

    return lambda plans: [failure(plan) if fails(plan) else None for plan in plans]


@pytest.mark.parametrize(("n", "k", "most"), [(20, 3, 40), (100, 5, 90), (500, 5, 130)])
def test_unneeded_elements_are_removed_in_few_trials(n, k, most):
    draw = random.Random(n)
    for _ in range(100):
        needed = set(draw.sample(range(n), k))
        kept, trials = delete_all(range(n), lambda subset, needed=needed: needed <= set(subset))
        assert set(kept) == needed and trials <= most


def test_an_empty_list_needs_no_trials():
    assert delete_all([], lambda subset: True) == ([], 0)


def large_plan():
    ops = [
        PlannedOp(
            at_s=n / 100, worker=n % 7, f="write" if n % 2 else "read", key=f"k{n % 5}", value=n if n % 2 else None
        )
        for n in range(200)
    ]
    ops += [PlannedOp(at_s=n / 100, worker=n, f="read", key="k1", phase="final") for n in range(5)]
    faults = [
        PlannedFault(kind="kill" if n % 2 else "partition", at_s=n / 10, duration_s=0.777, target="random", draw=n)
        for n in range(20)
    ]
    return Plan(
        nodes=5, concurrency=7, faults=tuple(faults), operations=tuple(ops), nemesis=("kill", "partition"), combine=True
    )


def needs_a_kill_between_a_write_and_a_final_read(plan):
    kills = [fault.at_s for fault in plan.faults if fault.kind == "kill"]
    writes = [op.at_s for op in plan.operations if op.f == "write" and op.phase == "main"]
    return any(w <= k for w in writes for k in kills) and any(op.phase == "final" for op in plan.operations)


class FakeClock:
    def __init__(self):
        self.now = 0

    def __call__(self):
        self.now += 1_000_000
        return self.now


def test_a_made_up_failure_is_shrunk_to_its_three_elements():
    shrunk = shrink(large_plan(), trials_of(needs_a_kill_between_a_write_and_a_final_read), FakeClock(), budget_s=60)
    assert shrunk.is_minimal
    assert (shrunk.after.faults, shrunk.after.operations, shrunk.after.nodes) == (1, 2, 3)
    (fault,) = shrunk.plan.faults
    assert (fault.target, fault.draw) == ("leader", 0) and fault.duration_s < 0.5
    assert shrunk.plan.concurrency <= 2 and not shrunk.plan.combine
    for element in (*shrunk.plan.faults, *shrunk.plan.operations):
        assert not needs_a_kill_between_a_write_and_a_final_read(edits.without(shrunk.plan, element))


def test_faults_that_depend_on_each_other_are_removed_in_pairs():
    """Fault n needs fault n + 10, so no contiguous block can be removed."""

    def fails(plan):
        left = {fault.draw for fault in plan.faults}
        return 3 in left and all((number in left) == (number + 10 in left) for number in range(10))

    shrunk = shrink(large_plan(), trials_of(fails), FakeClock(), budget_s=60)
    assert shrunk.is_minimal and [fault.draw for fault in shrunk.plan.faults] == [3, 13]


def test_a_search_that_runs_out_of_its_budget_does_not_call_itself_minimal():
    shrunk = shrink(large_plan(), trials_of(needs_a_kill_between_a_write_and_a_final_read), FakeClock(), budget_s=0.01)
    assert not shrunk.is_minimal
    assert needs_a_kill_between_a_write_and_a_final_read(shrunk.plan)


def test_another_seed_may_stand_in_once_a_run_is_short():
    plan = msgspec.structs.replace(large_plan(), seed=1, operations=large_plan().operations[:20])

    def fails(candidate):
        return len(candidate.operations) >= 3 and (len(candidate.operations) == 20 or candidate.seed != 1)

    shrunk = shrink(plan, trials_of(fails), FakeClock(), budget_s=60)
    assert shrunk.after.operations == 3 and shrunk.plan.seed != 1


def test_keys_and_values_are_renamed_consistently():
    ops = (
        PlannedOp(f="write", key="k9", value=70),
        PlannedOp(f="cas", key="k9", value=[70, 71]),
        PlannedOp(f="write", key="k4", value=71),
    )
    (renamed,) = edits.generate_simpler(Plan(operations=ops, faults=(), time_limit_s=0.05, quiet_s=0, concurrency=1))
    assert [(op.key, op.value) for op in renamed.operations] == [("k0", 1), ("k0", [1, 2]), ("k1", 2)]


def test_removing_nodes_removes_the_references_to_them():
    faults = (PlannedFault(kind="kill", target="n5"), PlannedFault(kind="kill", target="n1,n5"))
    plan = Plan(nodes=5, faults=faults, operations=(PlannedOp(f="read", node="n4"),))
    smaller = edits.with_nodes(plan, 3)
    assert [fault.target for fault in smaller.faults] == ["n1"] and smaller.operations[0].node is None


def large_failure():
    plan = msgspec.structs.replace(large_plan(), options={"election_timeout_ms": 100})
    named = (plan.operations[101], plan.operations[111])  # begun at 1.01 s and 1.11 s
    faults = plan.faults
    return FailingRun(plan, named, tuple(fault.at_s for fault in faults), tuple((f"n{n % 5 + 1}",) for n in range(20)))


def test_guesses_are_short_windows_around_the_witness():
    plans = list(islice(generate_guesses(large_failure()), 60))
    assert {len(plan.faults) for plan in plans} == {0, 1, 2, 3, 4}
    assert {len(plan.operations) for plan in plans if not plan.faults} >= {2}
    for plan in plans:
        assert len(plan.operations) < 200 and plan.time_limit_s < 3.0
        assert all(0 <= op.at_s <= plan.time_limit_s for op in plan.operations if op.phase == "main")
        assert all(0 <= fault.at_s <= plan.time_limit_s for fault in plan.faults)


def test_a_guess_replaces_a_trigger_by_its_time_or_by_a_smaller_count():
    failure = large_failure()
    waiting = PlannedFault(kind="kill", after=Trigger("acknowledged", count=70), duration_s=0.1, target="there")
    plan = msgspec.structs.replace(failure.exact, faults=(waiting,))
    (fault,) = FailingRun(plan, failure.witness, (1.05,), (("n2",),)).with_fixed_times().faults
    assert (fault.after, fault.at_s, fault.target) == (None, 1.05, "n2")
    schedules = {
        guess.faults for guess in islice(generate_guesses(FailingRun(plan, failure.witness, (1.05,), (("n2",),))), 80)
    }
    counts = {fault.after.count for faults in schedules for fault in faults if fault.after is not None}
    assert counts == {1, 2, 3, 5, 8, 13} and any(fault.after is None for faults in schedules for fault in faults)


def test_a_rare_failure_is_shrunk_by_trying_other_seeds():
    """Each kill brings the failure about in one of twelve runs, so a change to the whole run usually undoes it."""

    def lucky(plan):
        kills = sum(fault.kind == "kill" for fault in plan.faults)
        rolled = random.Random(f"{plan.seed} {len(plan.faults)} {len(plan.operations)}")
        written = any(op.f == "write" for op in plan.operations)
        return written and any(rolled.random() < 1 / 12 for _ in range(kills))

    plan = next(candidate for seed in range(99) if lucky(candidate := msgspec.structs.replace(large_plan(), seed=seed)))
    shrunk = shrink(plan, trials_of(lucky), FakeClock(), budget_s=60)
    assert shrunk.is_minimal and (shrunk.after.faults, shrunk.after.operations) == (1, 1)


def test_the_result_does_not_depend_on_the_number_of_parallel_trials():
    trials = trials_of(needs_a_kill_between_a_write_and_a_final_read)
    plans = [shrink(large_plan(), trials, FakeClock(), budget_s=600, width=width).plan for width in (1, 2, 5)]
    assert plans[0] == plans[1] == plans[2]


def remembering(plan, memory=""):
    return draws.with_memory(plan, memory)


def test_removed_time_is_skipped_so_that_later_random_draws_stay_the_same():
    plan = msgspec.structs.replace(large_plan(), options={"election_timeout_ms": 100}, faults=())
    ops = (plan.operations[10], plan.operations[150])  # begun at 0.1 s and 1.5 s
    plan = edits.with_operations(plan, ops)
    (first, last) = edits.close_gaps(remembering(plan), 7_000_000_000).operations
    gone_s = 1.5 - last.at_s
    assert first.at_s == 0.1 and gone_s > 1.0
    world = edits.close_gaps(remembering(plan), 7_000_000_000).world
    assert world["skips"] == f"{7_000_000_000 + round(last.at_s * 1e9)}+{round(gone_s * 1e9)}"
    assert "skips" not in edits.close_gaps(plan, 7_000_000_000).world


def test_a_pause_is_shortened_once_whatever_rounding_leaves():
    draw = random.Random(5)
    for _ in range(300):
        ops = [PlannedOp(f="read", at_s=draw.uniform(0.0, 9.0)) for _ in range(6)]
        plan = remembering(Plan(nodes=3, operations=tuple(ops), faults=(), options={"election_timeout_ms": 60}))
        for _ in range(3):
            plan = edits.close_gaps(plan, 5) or plan
            (rounded,) = [other for other in edits.generate_simpler(plan) if other.world == plan.world][-1:] or [plan]
            assert edits.close_gaps(plan, 5) is None and edits.close_gaps(rounded, 5) is None
            plan = rounded


def test_a_later_start_drops_earlier_events_and_keeps_the_random_draws():
    later = edits.cut_before(remembering(large_plan()), 1.0, 100)
    kept = [op for op in later.operations if op.phase == "main"]
    assert len(kept) == 100 and min(op.at_s for op in kept) == pytest.approx(edits.SLACK_S)
    assert [round(fault.at_s, 6) for fault in later.faults] == [round(n / 10 - 0.95, 6) for n in range(10, 20)]
    assert later.world["skips"] == "100+950000000" and len(later.operations) == 105
    waiting = PlannedFault(kind="kill", after=Trigger("acknowledged"))
    assert edits.cut_before(edits.with_faults(large_plan(), [waiting]), 1.0) is None
    assert edits.cut_before(large_plan(), 0.01) == large_plan()


def test_denser_is_twice_as_fast_until_it_is_short():
    plan = large_plan()
    rounds = 0
    while (denser := edits.halve_start_times(plan)) is not None:
        assert edits.end_s(denser) < edits.end_s(plan) and denser.time_limit_s <= plan.time_limit_s
        plan = denser
        rounds = rounds + 1
    assert rounds in (1, 2) and edits.end_s(plan) <= edits.DENSE_UNITS * edits.unit_s(plan)
    assert [fault.duration_s for fault in plan.faults] == [0.777] * 20


def test_streams_and_draws_can_be_forgotten_one_by_one():
    plan = remembering(large_plan(), "network/n1>n2@5.0=ff 9.0=1 node/n1@7.0=3")
    assert draws.list_streams(plan) == ["network/n1>n2", "node/n1"] and len(draws.list_draws(plan)) == 3
    assert draws.with_streams(plan, ["node/n1"]).world["remembered"] == "node/n1@7.0=3"
    fewer = draws.with_draws(plan, [draw for draw in draws.list_draws(plan) if draw[1] != (9, 0)])
    assert fewer.world["remembered"] == "network/n1>n2@5.0=ff node/n1@7.0=3"
    assert draws.without_memory(fewer).world == large_plan().world


def test_a_failure_that_depends_on_two_draws_is_shrunk_to_those_two():
    """Every run draws ten numbers, and fails if it has both of the needed ones."""
    needed = {("node/n1", (7, 0), 3), ("node/n1", (8, 0), 5)}
    noted = "node/n1@1.0=1 2.0=1 3.0=1 7.0=3 8.0=5 9.0=7 node/n2@4.0=9 5.0=2 6.0=6 7.0=7"
    whole = edits.with_faults(large_plan(), ())

    def failure(plan):
        if draws.is_remembering(plan):
            return FailingRun(plan, memory=noted) if needed <= set(draws.list_draws(plan)) else None
        return FailingRun(plan, memory=noted) if plan.operations == whole.operations and plan.seed == 0 else None

    shrunk = shrink(whole, lambda plans: [failure(plan) for plan in plans], FakeClock(), budget_s=60)
    assert shrunk.after.operations == 0 and shrunk.is_minimal
    assert shrunk.plan.world["remembered"] == "node/n1@7.0=3 8.0=5"


def test_a_round_that_the_budget_cut_short_does_not_count_its_seeds():
    seeds = {}

    def fails(plan):
        seeds.setdefault(msgspec.structs.replace(plan, seed=0, world={}).to_json(), set()).add(plan.seed)
        return bool(plan.operations)

    def now_ns():
        """The time for the rounds is up as soon as a candidate gets its sixth seed."""
        return 570 * 10**9 if any(len(tried) > 5 for tried in seeds.values()) else 0

    plan = Plan(nodes=3, operations=large_plan().operations[:1], faults=())
    shrunk = shrink(plan, trials_of(fails), now_ns, budget_s=600)
    assert shrunk.is_minimal and shrunk.seeds == 5
