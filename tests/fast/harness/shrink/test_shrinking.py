"""Shrinking of synthetic failures whose smallest form is known."""

import random
from itertools import islice

import msgspec
import pytest

from splitbrain.harness.shrink import draws, edits
from splitbrain.harness.shrink.deletion import delete_all
from splitbrain.harness.shrink.failure import FailingRun
from splitbrain.harness.shrink.shrinker import shrink
from splitbrain.harness.shrink.window_passes import generate_guesses
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, PlannedOp, Trigger


def make_trials(fails):
    """Turn the predicate `fails(plan)` into a function that tries a batch of plans."""

    def try_plan(plan):
        if not fails(plan):
            return None
        faults = plan.faults or ()
        start_times_s = tuple(fault.at_s for fault in faults)
        no_targets = tuple(() for _ in faults)
        return FailingRun(plan, (), start_times_s, no_targets)

    return lambda plans: [try_plan(plan) for plan in plans]


@pytest.mark.parametrize(("size", "needed_count", "trials_max"), [(20, 3, 40), (100, 5, 90), (500, 5, 130)])
def test_unneeded_elements_are_removed_in_few_trials(size, needed_count, trials_max):
    rng = random.Random(size)
    for _ in range(100):
        needed = set(rng.sample(range(size), needed_count))
        kept, trials = delete_all(range(size), needed.issubset)
        assert set(kept) == needed
        assert trials <= trials_max


def test_an_empty_list_needs_no_trials():
    assert delete_all([], lambda subset: True) == ([], 0)


def make_large_plan():
    """In two seconds, 200 alternating reads and writes and 20 alternating partitions and kills. Then 5 final reads."""
    ops = []
    for n in range(200):
        if n % 2:
            ops.append(PlannedOp(at_s=n / 100, worker=n % 7, f="write", key=f"k{n % 5}", value=n))
        else:
            ops.append(PlannedOp(at_s=n / 100, worker=n % 7, f="read", key=f"k{n % 5}", value=None))
    ops += [PlannedOp(at_s=n / 100, worker=n, f="read", key="k1", phase="final") for n in range(5)]

    faults = []
    for n in range(20):
        kind = "kill" if n % 2 else "partition"
        faults.append(PlannedFault(kind=kind, at_s=n / 10, duration_s=0.777, target="random", draw=n))

    return Plan(
        nodes=5, concurrency=7, faults=tuple(faults), operations=tuple(ops), nemesis=("kill", "partition"), combine=True
    )


def needs_a_kill_between_a_write_and_a_final_read(plan):
    kills_s = [fault.at_s for fault in plan.faults if fault.kind == "kill"]
    writes_s = [op.at_s for op in plan.operations if op.f == "write" and op.phase == "main"]
    has_kill_after_write = any(write_s <= kill_s for write_s in writes_s for kill_s in kills_s)
    has_final_read = any(op.phase == "final" for op in plan.operations)
    return has_kill_after_write and has_final_read


class FakeClock:
    """Advances by a millisecond whenever it is read."""

    def __init__(self):
        self.now = 0

    def __call__(self):
        self.now += 1_000_000
        return self.now


def test_a_synthetic_failure_is_shrunk_to_its_three_elements():
    shrunk = shrink(
        make_large_plan(), make_trials(needs_a_kill_between_a_write_and_a_final_read), FakeClock(), budget_s=60
    )
    assert shrunk.is_minimal
    assert shrunk.after.faults == 1
    assert shrunk.after.operations == 2
    assert shrunk.after.nodes == 3
    (fault,) = shrunk.plan.faults
    assert (fault.target, fault.draw) == ("leader", 0)
    assert fault.duration_s < 0.5
    assert shrunk.plan.concurrency <= 2
    assert not shrunk.plan.combine
    for element in (*shrunk.plan.faults, *shrunk.plan.operations):
        assert not needs_a_kill_between_a_write_and_a_final_read(edits.without_element(shrunk.plan, element))


def test_faults_that_depend_on_each_other_are_removed_in_pairs():
    """Fault n needs fault n + 10, so no contiguous block can be removed."""

    def fails(plan):
        left = {fault.draw for fault in plan.faults}
        return 3 in left and all((number in left) == (number + 10 in left) for number in range(10))

    shrunk = shrink(make_large_plan(), make_trials(fails), FakeClock(), budget_s=60)
    assert shrunk.is_minimal
    assert [fault.draw for fault in shrunk.plan.faults] == [3, 13]


def test_a_search_that_times_out_does_not_call_itself_minimal():
    shrunk = shrink(
        make_large_plan(), make_trials(needs_a_kill_between_a_write_and_a_final_read), FakeClock(), budget_s=0.01
    )
    assert not shrunk.is_minimal
    assert needs_a_kill_between_a_write_and_a_final_read(shrunk.plan)


def test_another_seed_may_be_substituted_once_a_run_is_short():
    plan = msgspec.structs.replace(make_large_plan(), seed=1, operations=make_large_plan().operations[:20])

    def fails(candidate):
        if candidate.seed == 1:
            return len(candidate.operations) == 20
        return len(candidate.operations) >= 3

    shrunk = shrink(plan, make_trials(fails), FakeClock(), budget_s=60)
    assert shrunk.after.operations == 3
    assert shrunk.plan.seed != 1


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
    assert [fault.target for fault in smaller.faults] == ["n1"]
    assert smaller.operations[0].node is None


def make_large_failure():
    plan = msgspec.structs.replace(make_large_plan(), options={"election_timeout_ms": 100})
    witness = (plan.operations[101], plan.operations[111])  # begun at 1.01 s and 1.11 s
    start_times_s = tuple(fault.at_s for fault in plan.faults)
    targets = tuple((f"n{n % 5 + 1}",) for n in range(20))
    return FailingRun(plan, witness, start_times_s, targets)


def test_guesses_are_short_windows_around_the_witness():
    plans = list(islice(generate_guesses(make_large_failure()), 60))
    assert {len(plan.faults) for plan in plans} == {0, 1, 2, 3, 4}
    assert {len(plan.operations) for plan in plans if not plan.faults} >= {2}
    for plan in plans:
        assert len(plan.operations) < 200
        assert plan.time_limit_s < 3.0
        assert all(0 <= op.at_s <= plan.time_limit_s for op in plan.operations if op.phase == "main")
        assert all(0 <= fault.at_s <= plan.time_limit_s for fault in plan.faults)


def test_a_guess_replaces_a_trigger_by_its_time_or_by_a_smaller_count():
    failure = make_large_failure()
    waiting = PlannedFault(kind="kill", after=Trigger("acknowledged", count=70), duration_s=0.1, target="there")
    plan = msgspec.structs.replace(failure.exact, faults=(waiting,))
    triggered = FailingRun(plan, failure.witness, (1.05,), (("n2",),))  # the kill targeted n2 at 1.05 s
    (fault,) = triggered.with_fixed_times().faults
    assert fault.after is None
    assert fault.at_s == 1.05
    assert fault.target == "n2"

    guesses = islice(generate_guesses(triggered), 80)
    triggers = [fault.after for guess in guesses for fault in guess.faults]
    assert {trigger.count for trigger in triggers if trigger is not None} == {1, 2, 3, 5, 8, 13}
    assert None in triggers


def test_a_rare_failure_is_shrunk_by_trying_other_seeds():
    """Each kill causes the failure in one of twelve runs, so a change to the whole run usually undoes it."""

    def fails(plan):
        kills = sum(fault.kind == "kill" for fault in plan.faults)
        rng = random.Random(f"{plan.seed} {len(plan.faults)} {len(plan.operations)}")
        has_write = any(op.f == "write" for op in plan.operations)
        return has_write and any(rng.random() < 1 / 12 for _ in range(kills))

    candidates = (msgspec.structs.replace(make_large_plan(), seed=seed) for seed in range(99))
    plan = next(filter(fails, candidates))
    shrunk = shrink(plan, make_trials(fails), FakeClock(), budget_s=60)
    assert shrunk.is_minimal
    assert (shrunk.after.faults, shrunk.after.operations) == (1, 1)


def test_the_result_does_not_depend_on_the_number_of_parallel_trials():
    trials = make_trials(needs_a_kill_between_a_write_and_a_final_read)
    plans = [shrink(make_large_plan(), trials, FakeClock(), budget_s=600, width=width).plan for width in (1, 2, 5)]
    assert plans[0] == plans[1] == plans[2]


def with_memory(plan, memory=""):
    return draws.with_memory(plan, memory)


def test_removed_time_is_skipped_so_that_later_random_draws_stay_the_same():
    plan = msgspec.structs.replace(make_large_plan(), options={"election_timeout_ms": 100}, faults=())
    ops = (plan.operations[10], plan.operations[150])  # begun at 0.1 s and 1.5 s
    plan = edits.with_operations(plan, ops)
    started_ns = 7_000_000_000
    shortened = edits.close_gaps(with_memory(plan), started_ns)
    first, last = shortened.operations
    skipped_s = 1.5 - last.at_s
    assert first.at_s == 0.1
    assert skipped_s > 1.0

    skip_at_ns = started_ns + round(last.at_s * 1e9)
    assert shortened.world["skips"] == f"{skip_at_ns}+{round(skipped_s * 1e9)}"
    assert "skips" not in edits.close_gaps(plan, started_ns).world


def test_a_pause_is_shortened_once_whatever_rounding_leaves():
    draw = random.Random(5)
    for _ in range(300):
        ops = [PlannedOp(f="read", at_s=draw.uniform(0.0, 9.0)) for _ in range(6)]
        plan = with_memory(Plan(nodes=3, operations=tuple(ops), faults=(), options={"election_timeout_ms": 60}))
        for _ in range(3):
            plan = edits.close_gaps(plan, 5) or plan
            simpler = [other for other in edits.generate_simpler(plan) if other.world == plan.world]
            rounded = simpler[-1] if simpler else plan
            assert edits.close_gaps(plan, 5) is None
            assert edits.close_gaps(rounded, 5) is None
            plan = rounded


def test_a_later_start_drops_earlier_events_and_keeps_the_random_draws():
    later = edits.drop_before(with_memory(make_large_plan()), 1.0, 100)
    kept = [op for op in later.operations if op.phase == "main"]
    assert len(kept) == 100
    assert min(op.at_s for op in kept) == pytest.approx(edits.SLACK_S)
    assert [round(fault.at_s, 6) for fault in later.faults] == [round(n / 10 - 0.95, 6) for n in range(10, 20)]
    assert later.world["skips"] == "100+950000000"
    assert len(later.operations) == 105
    waiting = PlannedFault(kind="kill", after=Trigger("acknowledged"))
    assert edits.drop_before(edits.with_faults(make_large_plan(), [waiting]), 1.0) is None
    assert edits.drop_before(make_large_plan(), 0.01) == make_large_plan()


def test_start_times_are_halved_until_the_run_is_short():
    plan = make_large_plan()
    rounds = 0
    while (denser := edits.halve_start_times(plan)) is not None:
        assert edits.end_s(denser) < edits.end_s(plan)
        assert denser.time_limit_s <= plan.time_limit_s
        plan = denser
        rounds += 1
    assert rounds in (1, 2)
    assert edits.end_s(plan) <= edits.DENSE_UNITS * edits.unit_s(plan)
    assert [fault.duration_s for fault in plan.faults] == [0.777] * 20


def test_streams_and_draws_can_be_dropped_one_by_one():
    plan = with_memory(make_large_plan(), "network/n1>n2@5.0=ff 9.0=1 node/n1@7.0=3")
    assert draws.list_streams(plan) == ["network/n1>n2", "node/n1"]
    assert len(draws.list_draws(plan)) == 3
    assert draws.with_streams(plan, ["node/n1"]).world["remembered"] == "node/n1@7.0=3"
    fewer = draws.with_draws(plan, [draw for draw in draws.list_draws(plan) if draw[1] != (9, 0)])
    assert fewer.world["remembered"] == "network/n1>n2@5.0=ff node/n1@7.0=3"
    assert draws.without_memory(fewer).world == make_large_plan().world


def test_a_failure_that_depends_on_two_draws_is_shrunk_to_those_two():
    """Every run samples ten numbers, and fails if it has both of the needed ones."""
    needed = {("node/n1", (7, 0), 3), ("node/n1", (8, 0), 5)}
    noted = "node/n1@1.0=1 2.0=1 3.0=1 7.0=3 8.0=5 9.0=7 node/n2@4.0=9 5.0=2 6.0=6 7.0=7"
    whole = edits.with_faults(make_large_plan(), ())

    def failure(plan):
        if draws.has_time_keyed_draws(plan):
            fails = needed <= set(draws.list_draws(plan))
        else:
            fails = plan.operations == whole.operations and plan.seed == 0
        return FailingRun(plan, memory=noted) if fails else None

    shrunk = shrink(whole, lambda plans: [failure(plan) for plan in plans], FakeClock(), budget_s=60)
    assert shrunk.after.operations == 0
    assert shrunk.is_minimal
    assert shrunk.plan.world["remembered"] == "node/n1@7.0=3 8.0=5"


def test_a_round_that_timed_out_does_not_count_its_seeds():
    seeds = {}

    def fails(plan):
        candidate = msgspec.structs.replace(plan, seed=0, world={}).to_json()
        seeds.setdefault(candidate, set()).add(plan.seed)
        return bool(plan.operations)

    def now_ns():
        """The time for the rounds is up as soon as a candidate gets its sixth seed."""
        if any(len(tried) > 5 for tried in seeds.values()):
            return 570 * 10**9
        return 0

    plan = Plan(nodes=3, operations=make_large_plan().operations[:1], faults=())
    shrunk = shrink(plan, make_trials(fails), now_ns, budget_s=600)
    assert shrunk.is_minimal
    assert shrunk.seeds == 5
