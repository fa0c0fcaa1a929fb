"""A check that is divided by key gives the same result, counts and anomalies as a check of the whole history."""

from concurrent.futures import Executor, Future, ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from splitbrain.base.child_process import ProcessError
from splitbrain.base.errors import StoreError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.by_key import SEQUENTIAL_POOL, Divided, Pool, can_divide, merge_verdicts
from splitbrain.harness.analysis.checker_selection import choose_checkers
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.outcome import REFUTED
from splitbrain.harness.analysis.suites import suite_of
from splitbrain.history import Header, History, parts
from splitbrain.history.op import Op
from splitbrain.history.parts import Parts
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.verdict import Verdict
from tests.support.long_histories import build_registers
from tests.support.oracle.sequential import OBJECTS, as_keys, is_linearizable, random_history
from tests.support.oracle.verification import verify


def check_divided(history, checker, pool=SEQUENTIAL_POOL, budget=None):
    return analyze(history, [Divided(checker, pool)], budget or Budget(60))


@pytest.mark.parametrize("keys_in_turn", [0, 10, 1000])
def test_the_parts_share_the_keys_and_keep_the_indices(keys_in_turn, monkeypatch):
    monkeypatch.setattr(parts, "KEYS_IN_TURN", keys_in_turn)
    monkeypatch.setattr(parts, "CHUNK_BYTES", 400)
    whole = build_registers(40)
    with Parts(whole.header, count=4) as divided:
        for start in range(0, len(whole.events), 7):
            divided.add(whole.events[start : start + 7])
        histories = [divided.read(number).load() for number in divided.list_numbers()]
    assert len(histories) == 4
    keys = []
    for part in histories:
        assert part.fault_events == whole.fault_events
        own_keys = set(part.operations.keys[1:])
        assert [op for op in part.events if op.is_client()] == [op for op in whole.events if op.key in own_keys]
        keys += own_keys
    assert sorted(keys) == list(range(40))


def test_a_completion_without_a_key_goes_to_the_part_of_its_invocation():
    events = [msgspec.structs.replace(op, key=None) if op.type == "ok" else op for op in build_registers(9).events]
    assert check_divided(History(Header(model="register"), events), Linearizability()).outcome == "valid"


def test_valid_parts_merge_into_a_valid_verdict_that_can_be_verified():
    whole = build_registers(40)
    with ThreadPoolExecutor(2) as executor:
        verdict, _ = check_divided(whole, Linearizability("register"), Pool(executor, 2)).verdicts
    assert verdict.answer == "valid"
    assert verdict.counts["keys_decided"] == 40
    assert verdict.not_rechecked == ""
    assert verify(whole, verdict) == []


@pytest.mark.parametrize(("keys", "broken"), [(1, {0}), (40, {7, 30}), (150, range(130))])
def test_a_violation_has_the_same_result_as_without_parts(keys, broken):
    whole = build_registers(keys, broken)
    result = check_divided(whole, Linearizability())
    assert result.outcome == "violation"
    assert result == analyze(whole, [Linearizability()], Budget(60))


def test_the_summary_covers_all_parts_and_the_certificate_names_the_model():
    events = []
    for key in range(3):
        for event_type in ("invoke", "ok"):
            events.append(Op(index=len(events), process=0, type=event_type, f="enqueue", key=key, value=1))
    queues = History(Header(model="queue"), events)
    result = check_divided(queues, Linearizability())
    assert result == analyze(queues, [Linearizability()], Budget(60))
    assert result.verdicts[0].summary == "All 3 keys are linearizable."


@pytest.mark.parametrize("name", OBJECTS)
def test_the_checkers_of_each_model_give_the_same_result_with_parts(name):
    spec = OBJECTS[name]
    random = Random(1)
    objects = [random_history(random, spec) for _ in range(12)]
    valid_objects = [operations for operations in objects if is_linearizable(operations, spec)]
    for chosen in (objects, valid_objects):
        whole = History(spec.header(name), as_keys(random, chosen))
        results = []
        for pool in (None, SEQUENTIAL_POOL):
            checkers = choose_checkers(whole, CheckOptions(Path(), pool=pool))
            result = analyze(whole, checkers, Budget(60))
            verdicts = [msgspec.structs.replace(verdict, certificate={}, reason="") for verdict in result.verdicts]
            results.append((result.outcome, result.findings, verdicts))
        assert results[0] == results[1]


@pytest.mark.parametrize("model", ["counter", "list", "lock", "queue", "register", "set-full"])
def test_a_model_of_independent_objects_can_be_divided(model):
    header = Header(model=model)
    assert all(can_divide(checker, header) for checker in suite_of(header))
    assert not any(can_divide(checker, Header(model=model, order="session")) for checker in suite_of(header))


def test_a_wrong_certificate_of_one_part_is_refuted():
    class Careless(Linearizability):
        def check(self, history, budget):
            verdict = super().check(history, budget)
            for entry in verdict.certificate["keys"]:
                if entry["key"] == 5:
                    entry["order"].reverse()
            return verdict

    result = check_divided(build_registers(20), Careless("register"))
    assert (result.outcome, result.reason) == ("inconclusive", REFUTED)


def test_the_error_of_a_failed_worker_is_reported():
    class FailingChecker(Linearizability):
        def check(self, history, budget):
            if 0 in history.operations.keys:
                raise MemoryError("gone")
            return super().check(history, budget)

    verdict, _ = check_divided(build_registers(20), FailingChecker("register")).verdicts
    assert verdict.answer == "unknown"
    assert "gone" in verdict.reason
    assert "linearizable" not in verdict.summary


class SlowOnKeyZero(Linearizability):
    """It decides the key 0 only if it gets more than half of the minute. A test's clock shows the time as used."""

    clock_ns = 0

    def check(self, history, budget):
        if 0 in history.operations.keys and budget.seconds < 30:
            SlowOnKeyZero.clock_ns += int((budget.seconds + 1) * 1e9)
            return Verdict("linearizability", "unknown", reason="Time ran out.")
        return super().check(history, budget)


def test_a_hard_key_gets_its_time_slice_first_and_the_remaining_time_last(monkeypatch):
    monkeypatch.setattr("splitbrain.base.deadline.now_ns", lambda: SlowOnKeyZero.clock_ns)
    whole = build_registers(5)  # the part with the keys 0 and 4 is the largest, so it is the first
    budget = Budget(60)
    assert check_divided(whole, SlowOnKeyZero("register"), budget=budget).outcome == "valid"
    assert budget.left_s() == pytest.approx(60 - 60 * 2 / 5 - 1, abs=1)


def test_parts_that_the_time_limit_does_not_reach_are_not_called_valid():
    verdict, _ = check_divided(build_registers(8), Linearizability(), budget=Budget(0)).verdicts
    assert verdict.answer == "unknown"
    assert verdict.reason == "the time limit of 0 s expired after 0 of 4 groups of keys."


def test_undecided_keys_of_all_parts_are_named_together():
    def part(decided, *undecided):
        counts = {"keys": decided + len(undecided), "keys_decided": decided, "anomalies": 0}
        if not undecided:
            return Verdict("linearizability", "valid", counts=counts)
        return Verdict("linearizability", "unknown", counts=counts, reason="Time ran out.", undecided_keys=undecided)

    whole = merge_verdicts(Linearizability(), [part(3), part(2, "a"), part(0, "b", "c", "d")])
    assert whole.undecided_keys == ("a", "b", "c", "d")
    assert whole.reason == "These keys were not decided: a, b, c and more. For one group of keys: Time ran out."


def test_a_part_that_is_not_verified_shows_in_the_verdict():
    rechecked = Verdict("linearizability", "valid", counts={"keys": 2, "keys_decided": 2, "anomalies": 0})
    skipped = msgspec.structs.replace(rechecked, not_rechecked="verified 1 of 2 keys")
    whole = merge_verdicts(Linearizability(), [rechecked, skipped, skipped])
    assert whole.not_rechecked == "verified 1 of 3 groups of keys in full"


def test_a_broken_executor_makes_a_checker_unknown():
    class BrokenExecutor(Executor):
        def submit(self, *_):
            future = Future()
            future.set_exception(OSError("the cluster is gone"))
            return future

    verdict, _ = check_divided(build_registers(4), Linearizability(), Pool(BrokenExecutor(), 2)).verdicts
    assert verdict.answer == "unknown"
    assert verdict.reason == "the checker failed with OSError: the cluster is gone."


def test_a_missing_temporary_directory_is_explained(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "gone"))
    with pytest.raises(StoreError, match="Set TMPDIR"):
        Parts(Header(), count=2)


def test_a_pool_that_has_lost_a_worker_points_to_the_memory():
    class BrokenPool(Executor):
        def submit(self, *_):
            future = Future()
            future.set_exception(ProcessError())
            return future

    verdict, _ = check_divided(build_registers(4), Linearizability(), Pool(BrokenPool(), 2)).verdicts
    assert verdict.answer == "unknown"
    assert verdict.reason.startswith("a worker was killed, perhaps because the machine ran out of memory")
