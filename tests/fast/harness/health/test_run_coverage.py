"""A run that tested nothing is not a pass."""

from collections import Counter

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.health.activity import Coverage, find_most_common
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.harness.health.requirements import SUCCESSES_MIN, check_requirements
from splitbrain.harness.runs.monitors.cpu_load import CpuLoadMonitor
from splitbrain.history.op import CPU_LOAD, DERIVED_CONDITIONS, FINAL_READS, INTERRUPTED, LEADER_SEEN, NEMESIS
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, Trigger
from splitbrain.verdicts.result import MOSTLY_UNAVAILABLE
from tests.support.synthetic_histories import Script
from tests.support.synthetic_servers import NOT_READY, make_servers


def weigh(
    script, *, faults=(), planned=None, nodes=1, workload="register", only_leader_answers=False, options=(), **evidence
):
    plan = Plan(
        nemesis=faults, faults=planned, nodes=nodes, workload=workload, time_limit_s=1000, options=dict(options)
    )
    servers = make_servers(events=len(script.events), only_leader_answers=only_leader_answers)
    return {
        requirement.name: requirement
        for requirement in check_requirements(
            RecordedRun(history=script.history(), plan=plan, servers=servers, **evidence)
        )
    }


def describe_gaps(requirement_name, script, **options):
    """Return the gaps in one requirement's evidence that keep the run from being valid, or "" if there are none."""
    requirement = weigh(script, **options).get(requirement_name)
    if requirement is None:
        return ""
    return " ".join(gap.detail for gap in requirement.gaps if not gap.is_tolerated)


def add_writes(script, seconds, end="ok"):
    """One write each tenth of a second."""
    for number in range(round(seconds * 10)):
        script.write(1, len(script.events) + number, end=end)
        script.wait(0.1)


def covered_script():
    script = Script()
    script.read(1, None, node="n1")
    script.fault("start")
    script.write(1, 5, node="n1")
    script.read(1, 5, node="n2")
    script.read(1, 5, node="n3")
    script.wait(0.01)
    script.fault("stop")
    return script


def test_a_run_with_all_its_evidence_reports_its_coverage():
    script = covered_script()
    add_writes(script, 2)
    script.event(NEMESIS, "info", FINAL_READS)
    requirements = weigh(script, faults=("partition",), nodes=3, workload="session")
    assert [requirement.shown or requirement.gaps[0].detail for requirement in requirements.values()] == [
        "24 of 24 operations succeeded.",
        "1 fault took effect; 3 operations ran during faults. Successes by fault type: partition 3.",
        "No leader change was observed.",
        "All 3 nodes responded.",
        "The cluster served at the end; the recovery of writes was not tested. Time to recover: writes 0.00 s.",
        "No server crashed.",
    ]


# ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_history_without_operations_proves_nothing():
    assert describe_gaps("operations", Script()) == "The history has no operation."


def test_a_history_without_a_success_proves_nothing():
    script = Script()
    add_writes(script, 1, end="fail")
    assert describe_gaps("operations", script, faults=("kill",)) == "None of the 10 operations succeeded."


@pytest.mark.parametrize("end", ["fail", "info"])
def test_an_operation_type_that_never_succeeded_was_not_tested(end):
    script = Script()
    add_writes(script, 2)
    script.event(1, "invoke", "cas", [1, 2])
    script.event(1, end, "cas", [1, 2])
    assert describe_gaps("operations", script) == "No cas operation succeeded (1 tried)."


def test_a_run_needs_twenty_successes_before_the_final_reads():
    def make_script(seconds):
        script = Script()
        add_writes(script, seconds)
        script.event(NEMESIS, "info", FINAL_READS)
        for _ in range(30):
            script.read(1, 5)
        return script

    assert (
        describe_gaps("operations", make_script(1.9))
        == "Only 19 operations succeeded before the final reads; a run needs 20."
    )
    assert describe_gaps("operations", make_script(2.0)) == ""


@pytest.mark.parametrize(("doubtful", "gap"), [(18, ""), (60, "Only 2 of 62 write operations succeeded.")])
def test_good_reads_do_not_compensate_for_mostly_failed_writes(doubtful, gap):
    script = Script()
    for end in ["ok"] * 2 + ["info"] * doubtful:
        script.event(1, "invoke", "write", 5)
        script.event(1, end, "write", 5)
        for _ in range(2):
            script.read(2, 5)
    assert describe_gaps("operations", script) == gap


NO_READ = "No read succeeded (1 tried)."
NO_WRITE = "No write succeeded or was seen (1 tried)."


@pytest.mark.parametrize(
    ("operations", "reason"),
    [
        ([("write", 1, "ok"), ("read", None, "fail")], NO_READ),
        ([("write", 1, "ok"), ("read", None, "fail"), ("cas", [1, 2], "ok")], ""),
        ([("enqueue", 1, "ok"), ("dequeue", None, "info")], NO_READ),
        ([("txn", [["w", "x", 1]], "ok"), ("txn", [["r", "x", None]], "fail")], NO_READ),
        ([("write", 1, "fail"), ("read", None, "ok")], NO_WRITE),
        ([("write", 1, "info"), ("read", None, "ok")], NO_WRITE),
        ([("write", 1, "info"), ("read", 1, "ok")], ""),
        ([("write", 0, "info"), ("read", 0, "ok")], ""),
        ([("increment", 1, "info"), ("read", 0, "ok")], NO_WRITE),
        ([("add", 1, "info"), ("read", [], "ok")], NO_WRITE),
        ([("txn", [["append", "x", 1]], "info"), ("txn", [["r", "x", []]], "ok")], NO_WRITE),
        ([("txn", [["append", "x", 1]], "info"), ("txn", [["r", "x", [1]]], "ok")], ""),
        ([("txn", [["send", "a", 1]], "fail"), ("poll", [["poll", {"a": [[0, 1]]}]], "ok")], ""),
        ([("transfer", [0, 1, 5], "info"), ("read", {"0": 9, "1": 1}, "ok")], NO_WRITE),
        ([("transfer", [0, 1, 5], "info"), ("read", {"0": 9, "1": 1}, "ok"), ("read", {"0": 4, "1": 6}, "ok")], ""),
        ([("write", 1, "ok")], ""),
        ([("read", None, "ok")], ""),
    ],
)
def test_a_history_must_have_read_and_written_if_it_tried(operations, reason):
    first_f, _, _ = operations[0]
    script = Script(model={"increment": "counter", "transfer": "bank"}.get(first_f, "register"))
    for process, (f, value, end) in enumerate(operations):
        script.event(process, "invoke", f, value)
        script.event(process, end, f, value)
    verdict = Coverage().check(script.history(), Budget(10))
    without_advice = verdict.reason.partition(" If the errors")[0]
    assert without_advice == reason


def test_an_untested_history_quotes_its_three_commonest_errors():
    script = Script()
    for error, count in (("rare", 1), ("refused", 4), ("mismatch", 9), ("no leader", 2), ("busy", 3)):
        for _ in range(count):
            script.event(1, "invoke", "read")
            script.event(1, "fail", "read", error=error)
    assert Coverage().check(script.history(), Budget(10)).reason == (
        'None of the 19 operations succeeded. Commonest errors: "refused" (4), "busy" (3), "no leader" (2).'
        " If the errors are unexpected, fix the client or the setup."
    )


# ── nodes ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_under_faults_more_than_one_node_must_respond_unless_only_the_leader_does():
    script = Script()
    script.write(1, 5, node="n1")
    script.read(1, 5, node="n2", end="fail")
    assert describe_gaps("nodes", script, faults=("kill",), nodes=3) == "Only n1 of the 3 nodes ever responded."
    assert describe_gaps("nodes", script, nodes=3) == ""
    assert describe_gaps("nodes", script, faults=("kill",), nodes=1) == ""
    [gap] = weigh(script, faults=("kill",), nodes=3, only_leader_answers=True)["nodes"].gaps
    assert gap.is_tolerated is True
    assert gap.caveat == "no failover was tested"


# ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_each_requested_fault_type_must_happen():
    assert describe_gaps("faults", covered_script(), faults=("partition", "kill")) == "No kill was injected."
    assert describe_gaps("faults", covered_script(), faults=("partition",)) == ""
    assert describe_gaps("faults", covered_script()) == ""


def test_one_crash_point_that_was_reached_is_enough_but_none_is_not():
    kinds = ("partition", "kill")
    planned = tuple(PlannedFault(kind=kind, after=Trigger("sync")) for kind in kinds)
    assert describe_gaps("faults", covered_script(), faults=kinds, planned=planned) == ""
    calm = Script()
    calm.read(1, 5)
    assert "No kill was injected." in describe_gaps("faults", calm, faults=kinds, planned=planned)


def test_a_fault_without_a_target_does_not_count():
    script = Script()
    script.read(1, 5)
    script.event("nemesis", "invoke", "start-kill")
    script.event("nemesis", "info", "start-kill", error="no-target: nobody is leader now")
    assert describe_gaps("faults", script, faults=("kill",)) == "No kill was injected (nobody is leader now)."


def test_an_unverified_fault_does_not_count():
    script = Script()
    script.fault("start", proven=False)
    script.read(1, 5)
    script.wait(0.01)
    script.fault("stop")
    assert (
        describe_gaps("faults", script, faults=("partition",))
        == "There is no evidence that partition-1 took effect (seen)."
    )


@pytest.mark.parametrize(("misses", "is_tested"), [(1, True), (2, False)])
def test_beside_scenarios_one_injection_may_have_no_effect(misses, is_tested):
    script = covered_script()
    for _ in range(misses):
        script.fault("start", "disk-full", proven=False)
        script.fault("stop", "disk-full")
    planned = (PlannedFault(kind="partition", scenario="partition-leader#1"),)
    assert (describe_gaps("faults", script, faults=("partition", "disk-full"), planned=planned) == "") == is_tested


@pytest.mark.parametrize(
    ("code", "succeeds_later", "is_tested"),
    [("refused", False, False), ("refused", True, True), ("no-target", False, True)],
)
def test_scenarios_are_untested_if_every_switchover_was_refused(code, succeeds_later, is_tested):
    script = covered_script()
    script.event(NEMESIS, "invoke", "start-switchover")
    script.event(NEMESIS, "fail", "start-switchover", error=f"{code}: not now")
    if succeeds_later:
        script.fault("start", "switchover")
        script.fault("stop", "switchover")
    planned = (PlannedFault(kind="partition", scenario="partition-leader#1"),)
    gaps = describe_gaps("faults", script, faults=("partition", "switchover"), planned=planned)
    assert gaps == ("" if is_tested else "No switchover was injected (refused: not now).")


def test_an_unverified_healing_does_not_count():
    script = Script()
    script.fault("start")
    script.read(1, 5)
    script.wait(0.01)
    script.fault("stop", proven=False)
    assert describe_gaps("faults", script, faults=("partition",)) == "There is no evidence that partition-1 was healed."


def test_one_unverified_fault_among_many_does_not_make_a_run_untested():
    def make_script(proven):
        script = Script()
        for is_proven in [False] + [True] * proven:
            script.fault("start", proven=is_proven)
            script.read(1, 5)
            script.wait(0.01)
            script.fault("stop")
        return script

    assert (
        describe_gaps("faults", make_script(8), faults=("partition",))
        == "There is no evidence that partition-1 took effect (seen)."
    )
    assert weigh(make_script(9), faults=("partition",))["faults"].shown.startswith("9 of 10 faults took effect")


@pytest.mark.parametrize("has_other_successor", [True, False])
def test_a_verified_switchover_covers_only_those_that_had_another_successor(has_other_successor):
    script = Script()
    for is_proven in (True, False, False):
        script.fault("start", "switchover", proven=is_proven, other_successor=has_other_successor and not is_proven)
        script.read(1, 5)
        script.wait(0.01)
        script.fault("stop", "switchover")
    assert (describe_gaps("faults", script, faults=("switchover",)) == "") == has_other_successor


def test_a_fault_during_which_no_operation_ran_tested_nothing():
    script = Script()
    script.read(1, 5)
    script.fault("start")
    script.wait(0.01)
    script.fault("stop")
    script.read(1, 5)
    assert describe_gaps("faults", script, faults=("partition",)) == "No operation ran during a fault."


def test_an_operation_that_spans_a_fault_counts_as_concurrent_with_it():
    script = Script()
    script.read(1, 5)
    script.event(2, "invoke", "read")
    script.fault("start")
    script.wait(0.01)
    script.fault("stop")
    assert describe_gaps("faults", script, faults=("partition",)) == ""


# ── service ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def script_with_outage(before_s, down_s, after_s):
    """A cluster that is killed and started again, with final reads that succeed."""
    script = Script()
    add_writes(script, before_s)
    script.fault("start", "kill")
    add_writes(script, down_s, end="fail")
    script.fault("stop", "kill")
    add_writes(script, after_s)
    script.event(NEMESIS, "info", FINAL_READS)
    script.read(1, 5)
    return script


def test_a_cluster_that_is_dead_until_the_final_reads_was_not_tested():
    reason = describe_gaps("operations", script_with_outage(0.5, 20, 0), faults=("kill",), nodes=1)
    assert reason.endswith("No operation succeeded in the last 20.4 of the 20.8 s before the final reads.")


def test_a_cluster_that_serves_briefly_between_long_outages_was_not_tested():
    script = script_with_outage(0.2, 9, 0.2)
    script.events = [op for op in script.events if op.f != FINAL_READS]
    add_writes(script, 9, end="fail")
    add_writes(script, 0.2)
    script.event(NEMESIS, "info", FINAL_READS)
    assert "The cluster was unavailable for 18." in describe_gaps("operations", script)


@pytest.mark.parametrize(("burst", "is_tested"), [(SUCCESSES_MIN, True), (SUCCESSES_MIN - 1, False)])
def test_a_cluster_that_recovers_repeatedly_was_tested_if_it_serves_enough_each_time(burst, is_tested):
    script = Script()
    for _ in range(3):
        script.fault("start", "kill")
        add_writes(script, 9, end="fail")
        script.fault("stop", "kill")
        for value in range(burst):
            script.write(1, value)
    script.event(NEMESIS, "info", FINAL_READS)
    script.read(1, 5)
    assert ("The cluster was unavailable" not in describe_gaps("operations", script)) == is_tested


@pytest.mark.parametrize("lengths", [(2, 9, 0), (12, 11, 0), (3, 6, 3), (1, 4, 1)])
def test_a_cluster_that_is_down_for_a_while_was_tested(lengths):
    assert describe_gaps("operations", script_with_outage(*lengths), faults=("kill",), nodes=1) == ""


def test_an_unaffected_majority_must_serve():
    reason = "No operation succeeded in 12.2 s of faults that left a majority of the nodes alone."
    assert describe_gaps("operations", script_with_outage(8, 12, 8), nodes=3) == reason
    assert describe_gaps("operations", script_with_outage(8, 12, 8), nodes=2) == ""
    assert describe_gaps("operations", script_with_outage(8, 4, 8), nodes=3) == "", (
        "it may take some time to replace a leader"
    )


# ── recovery ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def script_with_final_reads(*ends, not_well=False):
    """Write one key for each outcome in `ends`. Each key gets one final read with that outcome, and one that fails."""
    script = Script()
    for number in range(len(ends)):
        script.write(1, number, key=number)
    if not_well:
        script.event(NEMESIS, "info", NOT_READY.f, NOT_READY.value)
    script.event(NEMESIS, "info", FINAL_READS)
    for number, end in enumerate(ends):
        script.read(1, number, key=number, end=end)
        script.read(2, number, key=number, end="fail")
    return script


def test_each_key_must_be_read_at_the_end():
    assert describe_gaps("recovery", script_with_final_reads("ok", "ok")) == ""
    assert (
        describe_gaps("recovery", script_with_final_reads("ok", "fail", "info"))
        == "2 of 3 final reads never succeeded."
    )
    assert describe_gaps("recovery", script_with_final_reads("fail", "fail")).endswith(
        "None of the 2 final reads succeeded."
    )
    assert describe_gaps("recovery", script_with_final_reads("ok", not_well=True)) == "", (
        "it recovered, although slowly"
    )


def test_a_cluster_that_never_recovered_was_not_tested():
    script = Script()
    script.event(1, "invoke", "acquire")
    script.event(1, "ok", "acquire", 1)
    script.event(NEMESIS, "info", NOT_READY.f, NOT_READY.value)
    script.event(NEMESIS, "info", FINAL_READS)
    script.event(1, "invoke", "acquire")
    script.event(1, "fail", "acquire", error="unreachable")
    assert describe_gaps("recovery", script) == "The cluster did not recover."


def test_a_run_that_was_interrupted_twice_has_no_final_reads():
    script = covered_script()
    script.event(NEMESIS, "info", INTERRUPTED, "the main phase ended early")
    assert describe_gaps("recovery", script) == "The run ended before the final reads."


# ── logs and outages ─────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_log_that_could_not_be_read_is_named():
    assert (
        describe_gaps("servers", covered_script(), unread_logs=("n2", "n3")) == "The log of n2, n3 could not be read."
    )


def test_a_run_of_reads_alone_proves_nothing():
    script = Script()
    script.read(1, None)
    script.event(NEMESIS, "info", FINAL_READS, None)
    assert describe_gaps("operations", script).startswith("Nothing was written.")


def test_empty_polls_do_not_hide_a_dead_cluster():
    script = Script(model="kafka")
    script.event(1, "invoke", "send", [["send", "k", 1]])
    script.event(1, "ok", "send", [["send", "k", [0, 1]]])
    for _ in range(200):
        script.event(2, "invoke", "poll", [["poll"]])
        script.event(2, "ok", "poll", [["poll", {}]])
        script.wait(0.1)
    script.event(NEMESIS, "info", FINAL_READS)
    script.event(2, "invoke", "drain", ["k"])
    script.event(2, "fail", "drain", ["k"])
    reason = describe_gaps("operations", script)
    assert "No operation succeeded in the last 20" in reason
    assert "None of the 1 final reads succeeded." in describe_gaps("recovery", script)


def test_the_pauses_of_a_workload_between_bursts_are_not_an_outage():
    script = Script()
    for _ in range(5):
        for _ in range(10):
            script.write(1, len(script.events))
        script.wait(2)
    script.event(NEMESIS, "info", FINAL_READS)
    script.read(1, None)
    assert "unavailable" not in describe_gaps("operations", script)


def test_an_outage_that_only_a_late_crash_point_exempts_is_reported():
    script = Script()
    add_writes(script, 5)
    script.fault("start", "pause")
    add_writes(script, 18, end="fail")
    script.fault("stop", "pause")
    crash = script.fault("start", "kill")
    script.events[crash].value["crash_point"] = "just before a file is synced"
    script.fault("stop", "kill")
    add_writes(script, 2, end="fail")
    [gap] = weigh(script)["operations"].gaps
    assert gap.is_tolerated
    assert gap.detail.startswith("No operation succeeded in the last 20.")


@pytest.mark.parametrize(("down_s", "caveats"), [(3, []), (8, ["the cluster was unavailable most of the time"])])
def test_a_long_outage_that_does_not_fail_the_run_is_reported_as_a_limitation(down_s, caveats):
    script = covered_script()
    add_writes(script, 2)
    script.fault("start", "kill")
    add_writes(script, down_s, end="fail")
    script.fault("stop", "kill")
    add_writes(script, 2)
    assert [gap.caveat for gap in weigh(script)["operations"].gaps] == caveats


@pytest.mark.parametrize(
    ("kind", "fields", "after_s", "is_tested"),
    [
        ("kill", {"roles": ["leader"]}, 3, True),
        ("kill", {"roles": ["leader"]}, 5, False),
        ("kill", {"roles": ["leader"], "proven": False}, 0, False),
        ("kill", {"roles": ["follower"]}, 0, False),
        ("kill", {"nodes": ["n1", "n2"]}, 0, True),
        ("partition", {"detail": "n1 | n2 | n3"}, 0, True),
        ("clock-skew", {"roles": ["leader"]}, 0, False),
    ],
)
def test_a_cluster_must_serve_for_half_of_the_time_in_which_faults_let_it(kind, fields, after_s, is_tested):
    script = Script()
    add_writes(script, 2)
    script.events[script.fault("start", kind)].value.update(fields)
    add_writes(script, 8, end="fail")
    script.fault("stop", kind)
    add_writes(script, after_s, end="fail")
    add_writes(script, 2)
    rules = [gap.rule for gap in weigh(script, nodes=3)["operations"].gaps if not gap.is_tolerated]
    assert rules == ([] if is_tested else [MOSTLY_UNAVAILABLE])


@pytest.mark.parametrize(
    ("kind", "seconds", "gap"), [("pause", 0, "No pause lasted 10 ms."), ("pause", 0.01, ""), ("kill", 0, "")]
)
def test_a_fault_of_a_few_milliseconds_counts_only_if_its_effect_lasts(kind, seconds, gap):
    script = Script()
    script.fault("start", kind)
    script.write(1, 5)
    script.wait(seconds)
    script.fault("stop", kind)
    assert describe_gaps("faults", script, faults=(kind,)) == gap


@pytest.mark.parametrize(
    ("known_by", "successor", "caveats"),
    [
        ("status", "n2", []),
        ("status", "n1", ["no failover was tested"]),
        ("traffic", "n2", ["no failover was confirmed"]),
    ],
)
def test_only_another_leader_that_the_system_reported_is_a_failover(known_by, successor, caveats):
    script = covered_script()
    for generation, node in enumerate(("n1", successor), 1):
        script.event(NEMESIS, "info", LEADER_SEEN, {"node": node, "known_by": known_by})
        script.write(1, 100 + generation, version=(generation, 1))
    assert [gap.caveat for gap in weigh(script, nodes=3)["leader"].gaps] == caveats


def test_the_wait_for_a_request_that_a_fault_has_lost_does_not_make_a_run_untested():
    script = covered_script()
    add_writes(script, 2)
    script.fault("start", "lost-request")
    script.event(1, "invoke", "write", -1)
    script.fault("stop", "lost-request")
    script.wait(8)
    script.event(1, "fail", "write", -1)
    add_writes(script, 2)
    [gap] = weigh(script, nodes=3)["operations"].gaps
    assert gap.is_tolerated


@pytest.mark.parametrize(("tries", "verb"), [(0, "ran"), (1, "succeeded")])
def test_operations_count_by_fault_type_and_only_while_the_fault_is_confirmed(tries, verb):
    script = covered_script()
    script.event(NEMESIS, "invoke", "start-reset")
    add_writes(script, 1)
    script.event(NEMESIS, "ok", "start-reset", {"fault": "reset-1", "nodes": ["n1"], "proven": True})
    add_writes(script, tries, end="fail")
    script.wait(1)
    script.fault("stop", "reset")
    [gap] = weigh(script, faults=("partition", "reset"), nodes=3)["faults"].gaps
    assert gap.detail == f"No operation {verb} during any connection reset."
    assert gap.is_tolerated == bool(gap.caveat) == bool(tries)


@pytest.mark.parametrize(("busy", "count"), [(0.9, 0), (0.99, 1)])
def test_an_overloaded_machine_is_only_a_warning(busy, count):
    script = covered_script()
    script.event(NEMESIS, "info", CPU_LOAD, busy)
    [rule] = CpuLoadMonitor.requirements["machine"].needs
    gaps = rule(RecordedRun(script.history(), Plan(), None))
    assert [(gap.is_tolerated, gap.is_warning) for gap in gaps] == count * [(True, True)]


def test_a_long_error_keeps_its_cause() -> None:
    error = "OperationalError: " + "connection to port 5432 failed: " * 20 + "too many clients already"
    [common] = find_most_common(Counter([error]))
    assert common.error.startswith("OperationalError")
    assert common.error.endswith("too many clients already")


@pytest.mark.parametrize(
    ("is_read", "only_lacks_fields", "is_in_fault", "successes", "is_tested"),
    [
        (False, True, False, 27, True),
        (False, True, False, 26, False),  # more than a tenth is rejected
        (True, False, True, 27, True),
        (True, True, True, 27, False),
        (True, False, False, 27, False),
    ],
)
def test_a_derived_condition_may_reject_only_a_few_responses_that_hide_nothing(
    is_read, only_lacks_fields, is_in_fault, successes, is_tested
):
    script = Script()
    script.event(NEMESIS, "info", DERIVED_CONDITIONS, {"other": "ok", "this": "ok"})
    script.fault("start")
    if not is_in_fault:
        script.fault("stop")
    rejection = {"request": "this", "clauses": ["ok"], "is_read": is_read, "only_lacks_fields": only_lacks_fields}
    for process, unmet in enumerate([None] * successes + [rejection] * 3):
        script.event(process, "invoke", "write", 1)
        script.event(process, "info" if unmet else "ok", "write", 1, exchange_status=200, unmet=unmet)
    assert bool(describe_gaps("operations", script)) != is_tested


@pytest.mark.parametrize(("idle_s", "is_untested"), [(500, False), (700, True)])
def test_a_long_run_whose_faults_stopped_early_is_untested(idle_s, is_untested):
    script = covered_script()
    script.wait(idle_s)
    add_writes(script, 1)
    assert ("No fault began" in describe_gaps("faults", script, faults=("partition",))) == is_untested


@pytest.mark.parametrize(("nodes", "elects", "has_advice"), [(3, True, True), (2, True, False), (3, False, False)])
def test_only_a_system_that_can_elect_gets_the_advice_to_wait_for_a_failover(nodes, elects, has_advice):
    script = covered_script()
    script.event(NEMESIS, "info", LEADER_SEEN, {"node": "n1", "known_by": "status"})
    requirements = weigh(script, faults=("partition",), nodes=nodes, options={"elects": elects})
    [gap] = [gap for requirement in requirements.values() for gap in requirement.gaps if gap.caveat]
    assert ("waits for one" in gap.detail) == has_advice
