"""`repeat_faults = true` fills a run with its listed faults."""

from itertools import pairwise

import pytest

import splitbrain
from splitbrain.base.errors import PlanError
from splitbrain.harness.runs.preparation import prepare_test

KILL = {"kind": "kill", "target": "leader", "at_s": 0.2, "duration_s": 0.2}
QUICK = {"nodes": 3, "rate": 30.0, "quiet_s": 0.2, "options": {"heartbeat_ms": 20, "election_timeout_ms": 100}}


def resolve(faults, seed=1):
    return prepare_test({"faults": faults, "repeat_faults": True, "time_limit_s": 5.0, "seed": seed}).plan


@pytest.mark.parametrize("fault", [KILL, {**KILL, "scenario": "a"}])
def test_the_faults_continue_until_the_time_limit(fault):
    finished = splitbrain.run_plan({**QUICK, "faults": [fault], "repeat_faults": True, "time_limit_s": 3.0})
    starts_s = [evidence.start_ns / 1e9 for evidence in finished.result.faults]
    assert len(starts_s) >= 4
    assert starts_s[-1] > 2.0


def test_the_first_pass_is_as_written_and_the_seed_varies_the_others():
    first, *others = resolve([{**KILL, "scenario": "a"}]).faults
    assert (first.at_s, first.duration_s) == (0.2, 0.2)
    assert all(0.1 <= fault.duration_s <= 0.4 for fault in others)
    assert len({fault.duration_s for fault in others}) > 5
    assert len({fault.scenario for fault in (first, *others)}) == 1 + len(others)
    assert resolve([KILL], seed=1).faults == resolve([KILL], seed=1).faults != resolve([KILL], seed=2).faults


def test_a_timed_fault_repeats_only_after_it_has_ended():
    for earlier, later in pairwise(resolve([KILL]).faults):
        assert later.at_s == pytest.approx(earlier.at_s + earlier.duration_s + KILL["at_s"], abs=0.002)


def test_a_fault_that_is_never_healed_happens_once():
    kinds = [fault.kind for fault in resolve([{"kind": "clock-skew"}, KILL]).faults]
    assert kinds.count("clock-skew") == 1 < kinds.count("kill")


def test_a_stored_plan_is_not_repeated_again():
    plan = resolve([KILL])
    assert prepare_test(plan).plan == plan


def test_it_is_rejected_without_a_list_of_faults():
    with pytest.raises(PlanError, match="`repeat_faults` does not apply: it needs a list of `faults`"):
        splitbrain.resolve({"repeat_faults": True})
