"""Both sides of each condition that makes a run untested or unavailable."""

from dataclasses import replace

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.health.activity import Coverage
from splitbrain.harness.health.availability import Availability
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.requirements import REQUIREMENTS
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.observations.circumstances import LEADER
from splitbrain.observations.faults import FaultWindow
from splitbrain.plan import Plan
from tests.support.handwritten import build, call
from tests.support.synthetic_histories import Script

READ, WRITE = call("read"), call("write", 1)
BAD_READ, BAD_WRITE = call("read", end="info"), call("write", 1, end="info")
FINAL = call(FINAL_READS, end="info", process=NEMESIS)[1:]
KILL = FaultWindow("kill-1", "kill", ("n1",), stop_index=9, injected_proven=True, healed_proven=True)
CUT = replace(KILL, kind="partition", certain_from=1, certain_until=8)


def meets(requirement, history, faults=(), rule="", nodes=4, **plan):
    """Whether the requirement's rules, or the one with this name, leave the run tested."""
    run = RecordedRun(history, Plan(nodes=nodes, time_limit_s=1000, **plan), None)
    vars(run)["faults"] = faults
    needs = [need for need in REQUIREMENTS[requirement].needs if need.__name__.endswith(rule)]
    return all(gap.is_tolerated for need in needs for gap in need(run))


@pytest.mark.parametrize(
    ("events", "header", "is_tested"),
    [
        (BAD_READ + WRITE, {}, False),
        (BAD_READ + call("cas", [1, 2]), {}, True),
        (BAD_WRITE + call("read", None, 0) + READ, {}, True),
        (BAD_WRITE + call("read", None, 0), {"initial": 0}, False),
        (BAD_WRITE + call("read", None, 0), {"model": "register", "initial_unknown": True}, False),
        *[(BAD_WRITE + call("read", None, empty), {"initial": 0}, False) for empty in (None, [], {}, "")],
        *[(BAD_WRITE + call("contains", 1, found) + call("contains", 2, False), {}, found) for found in (False, True)],
        *[(BAD_WRITE + call("txn", [["r", "x", None], ["r", "y", seen]]), {}, bool(seen)) for seen in (None, 1)],
        (BAD_READ + BAD_WRITE + call("txn", [["r", "x", None], ["w", "x", 1]]), {}, True),
        (BAD_READ + call("txn", [["w", "x", 1]]), {}, False),
    ],
)
def test_a_history_needs_a_read_and_a_write_that_succeeded_or_was_seen(events, header, is_tested):
    assert (Coverage().check(build(events, **header), Budget(60)).answer == "valid") == is_tested


@pytest.mark.parametrize(
    ("events", "limits", "is_valid"),
    [
        (WRITE * 3 + BAD_WRITE, {"ok_share_min": 0.75}, True),
        (WRITE * 3 + BAD_WRITE, {"ok_share_min": 0.76}, False),
        (WRITE + BAD_WRITE * 2 + WRITE * 2, {"unavailable_s_max": 0.6}, True),
        (WRITE + BAD_WRITE * 2 + WRITE * 2, {"unavailable_s_max": 0.59}, False),
        (WRITE + (BAD_WRITE + READ) * 4 + WRITE, {"unavailable_s_max": 0.6}, False),
        (READ + (BAD_READ + WRITE) * 4 + READ, {"unavailable_s_max": 0.6}, False),
        ((call("cas", [1, 2], end="fail", error="mismatch") + READ) * 4, {"unavailable_s_max": 0.6}, True),
    ],
)
def test_availability_may_reach_its_limits_for_reads_and_for_writes(events, limits, is_valid):
    assert (Availability(**limits).check(build(events), Budget(60)).answer == "valid") == is_valid


@pytest.mark.parametrize(
    ("events", "faults", "is_met"),
    [
        (WRITE * 20, [], True),
        (WRITE * 19 + BAD_WRITE + FINAL + READ, [], False),
        (BAD_WRITE * 9 + WRITE + READ * 20, [], True),
        (BAD_WRITE * 10 + WRITE + READ * 20, [], False),
        (BAD_WRITE * 14 + WRITE + READ * 20, [KILL], True),  # five of them began during the fault
        (BAD_WRITE * 15 + WRITE + READ * 20, [KILL], False),
        (BAD_WRITE * 200 + WRITE * 20, [], True),
        (WRITE * 20 + READ + FINAL + BAD_READ * 10, [], True),
        (call("cas", [1, 2], end="fail") * 10 + call("cas", [1, 2]) + READ * 20, [], True),
    ],
)
def test_a_run_needs_twenty_successes_and_a_tenth_of_each_plain_operation(events, faults, is_met):
    assert meets("operations", build(events), faults, "enough_successes") == is_met


@pytest.mark.parametrize(
    ("phases", "fault", "is_met"),
    [
        ("up:3 down:5 up:3", None, True),
        ("up:3 down:7 up:3", None, False),
        ("up:3 idle:70 up:3", None, True),
        ("up:3 down:7 up:3", {}, False),
        ("up:3 down:7 up:3", {"nodes": ("n1", "n2")}, True),
        ("up:3 down:7 up:3", {"detail": "n1 | n2 | n3 n4"}, True),
        ("up:3 down:7 up:3", {"roles": (LEADER,)}, True),
        ("up:3 down:7 up:3", {"roles": (LEADER,), "reached": False}, False),
        ("up:3 down:7 up:3", {"roles": (LEADER,), "kind": "clock-skew"}, False),
        ("up:3 down:7 up:3", {"roles": (LEADER,), "start_ns": 11 * 10**9}, False),
        ("up:3 down:7 up:3", {"roles": (LEADER,), "stop_ns": 2 * 10**9}, False),
        ("up:1 down:17 up:1", {"roles": (LEADER,)}, True),
        ("up:1 down:19 up:1", {"roles": (LEADER,)}, False),
        ("up:1" + " down:50 up:2" * 3, {"roles": (LEADER,)}, True),
        ("up:1" + " down:50 up:2" * 2 + " down:50 up:1", {"roles": (LEADER,)}, False),
        ("up:3 down:9", {"roles": (LEADER,)}, True),
        ("up:3 down:11", {"roles": (LEADER,)}, False),
        ("up:3 down:11", {"roles": (LEADER,), "crash_point": "fsync", "start_ns": 5 * 10**9}, True),
        ("up:12 down:11", None, True),
        ("down:11 up:12", {"stop_index": 2, "start_ns": 10**9, "stop_ns": 11 * 10**9}, False),
        ("down:11 up:12", {"stop_index": 2, "start_ns": 2 * 10**9, "stop_ns": 11 * 10**9}, True),
        ("down:11 up:12", {"stop_index": 2, "nodes": ("n1", "n2")}, True),
    ],
)
def test_a_cluster_must_serve_most_of_the_time_that_the_faults_allow(phases, fault, is_met):
    script = Script()
    for state, seconds in (phase.split(":") for phase in phases.split()):
        if state == "idle":
            script.wait(int(seconds))
            continue
        for duration_s in [0.1] * 10 * int(seconds) if state == "up" else [int(seconds)]:
            script.event(0, "invoke", "write", 1)
            script.wait(duration_s)
            script.event(0, "ok" if state == "up" else "fail", "write", 1)
    faults = [] if fault is None else [replace(CUT, **fault)]
    assert meets("operations", script.history(), faults, "service") == is_met


@pytest.mark.parametrize(
    ("flaw", "others_needed"),
    [
        ({}, 0),
        ({"had_no_live_target": True, "injected_proven": False}, 1),
        ({"healing_ns": 1}, 1),
        ({"reached": False}, 1),
        ({"is_unmet": True}, 1),
        ({"certain_from": 50, "certain_until": 60}, 1),
        ({"injected_proven": False}, 9),
        ({"healed_proven": False}, 9),
        ({"healed_proven": False, "stop_index": None}, None),
        ({"injected_proven": False, "kind": "pause"}, None),
        ({"certain_from": 50, "certain_until": 60, "kind": "pause"}, None),
        ({"refutation": "n1 responded."}, None),
    ],
)
def test_enough_good_faults_of_its_type_make_up_for_a_flawed_one(flaw, others_needed):
    for others in range(11):
        faults = [replace(CUT, **flaw), *[replace(CUT, reached=True)] * others]
        is_met = meets("faults", build(WRITE * 5), faults, nemesis=("partition",))
        assert is_met == (others_needed is not None and others >= others_needed), others
