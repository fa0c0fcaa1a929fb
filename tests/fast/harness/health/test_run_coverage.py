"""A run that tested nothing is not a pass."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.health.coverage import Coverage
from splitbrain.harness.health.evidence import SUCCESSES_MIN, weigh_claims
from splitbrain.harness.health.recorded_run import RecordedRun
from splitbrain.history.op import FINAL_READS, INTERRUPTED, NEMESIS
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, Trigger
from tests.support.made_histories import Story
from tests.support.made_servers import NOT_READY, make_servers


def weigh(
    story, *, faults=(), planned=None, nodes=1, workload="register", only_leader_answers=False, options=(), **evidence
):
    plan = Plan(
        nemesis=faults, faults=planned, nodes=nodes, workload=workload, time_limit_s=1000, options=dict(options)
    )
    if workload == "session":
        evidence["checked"] = {"read-your-writes", "monotonic-reads"}
    servers = make_servers(events=len(story.events), only_leader_answers=only_leader_answers)
    return {
        claim.name: claim
        for claim in weigh_claims(RecordedRun(history=story.history(), plan=plan, servers=servers, **evidence))
    }


def describe_gaps(claim_name, story, **options):
    """Return the gaps in one claim's evidence that keep the run from being valid, or "" if there are none."""
    claim = weigh(story, **options).get(claim_name)
    if claim is None:
        return ""
    return " ".join(gap.detail for gap in claim.gaps if not gap.is_tolerated)


def add_writes(story, seconds, end="ok"):
    """One write each tenth of a second."""
    for number in range(round(seconds * 10)):
        story.write(1, len(story.events) + number, end=end)
        story.wait(0.1)


def covered_story():
    story = Story()
    story.read(1, None, node="n1")
    story.fault("start")
    story.write(1, 5, node="n1")
    story.read(1, 5, node="n2")
    story.read(1, 5, node="n3")
    story.fault("stop")
    return story


def test_a_run_with_all_its_evidence_says_how_strong_it_is():
    story = covered_story()
    add_writes(story, 2)
    story.event(NEMESIS, "info", FINAL_READS)
    claims = weigh(story, faults=("partition",), nodes=3, workload="session")
    assert [claim.shown or claim.gaps[0].detail for claim in claims.values()] == [
        "24 of 24 operations succeeded.",
        "1 fault took effect; 3 operations ran during faults.",
        "No change of leader was seen.",
        "All 3 nodes answered.",
        "Checked 2 reads after a write on another node.",
        "Checked 2 reads after a read on another node.",
        "The cluster served at the end; the recovery of writes was not tested. Time to recover: writes 0.00 s.",
        "No server exited unasked.",
    ]


# ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_history_without_operations_proves_nothing():
    assert describe_gaps("operations", Story()) == "The history has no operation."


def test_a_history_without_a_success_proves_nothing():
    story = Story()
    add_writes(story, 1, end="fail")
    assert describe_gaps("operations", story, faults=("kill",)) == "None of the 10 operations succeeded."


@pytest.mark.parametrize("end", ["fail", "info"])
def test_a_kind_of_operation_that_never_succeeded_was_not_tested(end):
    story = Story()
    add_writes(story, 2)
    story.event(1, "invoke", "cas", [1, 2])
    story.event(1, end, "cas", [1, 2])
    assert describe_gaps("operations", story) == "No cas operation succeeded (1 tried)."


def test_a_run_needs_twenty_successes_before_the_final_reads():
    def make_story(seconds):
        story = Story()
        add_writes(story, seconds)
        story.event(NEMESIS, "info", FINAL_READS)
        for _ in range(30):
            story.read(1, 5)
        return story

    assert (
        describe_gaps("operations", make_story(1.9))
        == "Only 19 operations succeeded before the final reads; a run needs 20."
    )
    assert describe_gaps("operations", make_story(2.0)) == ""


@pytest.mark.parametrize(("doubtful", "gap"), [(18, ""), (60, "Only 2 of 62 write operations succeeded.")])
def test_good_reads_do_not_make_up_for_writes_that_nearly_all_went_wrong(doubtful, gap):
    story = Story()
    for end in ["ok"] * 2 + ["info"] * doubtful:
        story.event(1, "invoke", "write", 5)
        story.event(1, end, "write", 5)
        for _ in range(2):
            story.read(2, 5)
    assert describe_gaps("operations", story) == gap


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
    story = Story(model={"increment": "counter", "transfer": "bank"}.get(first_f, "register"))
    for process, (f, value, end) in enumerate(operations):
        story.event(process, "invoke", f, value)
        story.event(process, end, f, value)
    verdict = Coverage().check(story.history(), Budget(10))
    without_advice = verdict.reason.partition(" Remove")[0]
    assert without_advice == reason


def test_an_untested_history_quotes_its_three_commonest_errors():
    story = Story()
    for error, count in (("rare", 1), ("refused", 4), ("mismatch", 9), ("no leader", 2), ("busy", 3)):
        for _ in range(count):
            story.event(1, "invoke", "read")
            story.event(1, "fail", "read", error=error)
    assert Coverage().check(story.history(), Budget(10)).reason == (
        'None of the 19 operations succeeded. Commonest errors: "refused" (4), "busy" (3), "no leader" (2).'
        " Remove the cause of the errors."
    )


# ── nodes ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_under_faults_more_than_one_node_must_answer_unless_only_the_leader_does():
    story = Story()
    story.write(1, 5, node="n1")
    story.read(1, 5, node="n2", end="fail")
    assert describe_gaps("nodes", story, faults=("kill",), nodes=3) == "Only n1 of the 3 nodes ever answered."
    assert describe_gaps("nodes", story, nodes=3) == ""
    assert describe_gaps("nodes", story, faults=("kill",), nodes=1) == ""
    [gap] = weigh(story, faults=("kill",), nodes=3, only_leader_answers=True)["nodes"].gaps
    assert gap.is_tolerated is True
    assert gap.caveat == "no change of leader was tested"


# ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_each_kind_of_fault_that_was_asked_for_must_happen():
    assert describe_gaps("faults", covered_story(), faults=("partition", "kill")) == "No kill was injected."
    assert describe_gaps("faults", covered_story(), faults=("partition",)) == ""
    assert describe_gaps("faults", covered_story()) == ""


def test_one_crash_point_that_was_reached_is_enough_but_none_is_not():
    kinds = ("partition", "kill")
    planned = tuple(PlannedFault(kind=kind, after=Trigger("sync")) for kind in kinds)
    assert describe_gaps("faults", covered_story(), faults=kinds, planned=planned) == ""
    calm = Story()
    calm.read(1, 5)
    assert "No kill was injected." in describe_gaps("faults", calm, faults=kinds, planned=planned)


def test_a_fault_without_a_target_does_not_count():
    story = Story()
    story.read(1, 5)
    story.event("nemesis", "invoke", "start-kill")
    story.event("nemesis", "info", "start-kill", error="no-target: nobody is leader now")
    assert describe_gaps("faults", story, faults=("kill",)) == "No kill was injected (no-target: nobody is leader now)."


def test_an_unproven_fault_does_not_count():
    story = Story()
    story.fault("start", proven=False)
    story.read(1, 5)
    story.fault("stop")
    assert describe_gaps("faults", story, faults=("partition",)) == "There is no evidence that partition-1 took effect."


@pytest.mark.parametrize(("misses", "is_tested"), [(1, True), (2, False)])
def test_beside_episodes_one_injection_may_come_to_nothing(misses, is_tested):
    story = covered_story()
    for _ in range(misses):
        story.fault("start", "disk-full", proven=False)
        story.fault("stop", "disk-full")
    planned = (PlannedFault(kind="partition", episode="cut-leader#1"),)
    assert (describe_gaps("faults", story, faults=("partition", "disk-full"), planned=planned) == "") == is_tested


def test_an_unproven_lifting_does_not_count():
    story = Story()
    story.fault("start")
    story.read(1, 5)
    story.fault("stop", proven=False)
    assert describe_gaps("faults", story, faults=("partition",)) == "There is no evidence that partition-1 was lifted."


def test_one_unproven_fault_among_many_does_not_make_a_run_untested():
    def make_story(proven):
        story = Story()
        for is_proven in [False] + [True] * proven:
            story.fault("start", proven=is_proven)
            story.read(1, 5)
            story.fault("stop")
        return story

    assert (
        describe_gaps("faults", make_story(8), faults=("partition",))
        == "There is no evidence that partition-1 took effect."
    )
    assert weigh(make_story(9), faults=("partition",))["faults"].shown.startswith("9 of 10 faults took effect")


def test_a_fault_during_which_no_operation_ran_tested_nothing():
    story = Story()
    story.read(1, 5)
    story.fault("start")
    story.fault("stop")
    story.read(1, 5)
    assert describe_gaps("faults", story, faults=("partition",)) == "No operation ran during a fault."


def test_an_operation_that_spans_a_fault_counts_as_running_during_it():
    story = Story()
    story.read(1, 5)
    story.event(2, "invoke", "read")
    story.fault("start")
    story.fault("stop")
    assert describe_gaps("faults", story, faults=("partition",)) == ""


# ── service ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def story_with_outage(before_s, down_s, after_s):
    """A cluster that is killed and started again, with final reads that succeed."""
    story = Story()
    add_writes(story, before_s)
    story.fault("start", "kill")
    add_writes(story, down_s, end="fail")
    story.fault("stop", "kill")
    add_writes(story, after_s)
    story.event(NEMESIS, "info", FINAL_READS)
    story.read(1, 5)
    return story


def test_a_cluster_that_is_dead_until_the_final_reads_was_not_tested():
    reason = describe_gaps("operations", story_with_outage(0.5, 20, 0), faults=("kill",), nodes=1)
    assert reason.endswith("No operation succeeded in the last 20.4 of the 20.8 s before the final reads.")


def test_a_cluster_that_serves_for_a_moment_between_long_outages_was_not_tested():
    story = story_with_outage(0.2, 9, 0.2)
    story.events = [op for op in story.events if op.f != FINAL_READS]
    add_writes(story, 9, end="fail")
    add_writes(story, 0.2)
    story.event(NEMESIS, "info", FINAL_READS)
    assert "The cluster was unavailable for 18." in describe_gaps("operations", story)


@pytest.mark.parametrize(("burst", "is_tested"), [(SUCCESSES_MIN, True), (SUCCESSES_MIN - 1, False)])
def test_a_cluster_that_comes_back_again_and_again_was_tested_if_it_serves_enough_each_time(burst, is_tested):
    story = Story()
    for _ in range(3):
        add_writes(story, 9, end="fail")
        for value in range(burst):
            story.write(1, value)
    story.event(NEMESIS, "info", FINAL_READS)
    story.read(1, 5)
    assert ("The cluster was unavailable" not in describe_gaps("operations", story)) == is_tested


@pytest.mark.parametrize("lengths", [(2, 9, 0), (12, 11, 0), (3, 6, 3), (1, 4, 1)])
def test_a_cluster_that_is_down_for_a_while_was_tested(lengths):
    assert describe_gaps("operations", story_with_outage(*lengths), faults=("kill",), nodes=1) == ""


def test_a_majority_that_is_left_alone_must_serve():
    reason = "No operation succeeded in 12.2 s of faults that left a majority of the nodes alone."
    assert describe_gaps("operations", story_with_outage(8, 12, 8), nodes=3) == reason
    assert describe_gaps("operations", story_with_outage(8, 12, 8), nodes=2) == ""
    assert describe_gaps("operations", story_with_outage(8, 4, 8), nodes=3) == "", (
        "it may take some time to replace a leader"
    )


# ── recovery ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def story_with_final_reads(*ends, not_well=False):
    """Write one key for each outcome in `ends`. Each key gets one final read with that outcome, and one that fails."""
    story = Story()
    for number in range(len(ends)):
        story.write(1, number, key=number)
    if not_well:
        story.event(NEMESIS, "info", NOT_READY.f, NOT_READY.value)
    story.event(NEMESIS, "info", FINAL_READS)
    for number, end in enumerate(ends):
        story.read(1, number, key=number, end=end)
        story.read(2, number, key=number, end="fail")
    return story


def test_each_key_must_be_read_at_the_end():
    assert describe_gaps("recovery", story_with_final_reads("ok", "ok")) == ""
    assert (
        describe_gaps("recovery", story_with_final_reads("ok", "fail", "info")) == "2 of 3 final reads never succeeded."
    )
    assert describe_gaps("recovery", story_with_final_reads("fail", "fail")).endswith(
        "None of the 2 final reads succeeded."
    )
    assert describe_gaps("recovery", story_with_final_reads("ok", not_well=True)) == "", "it recovered, although slowly"


def test_a_cluster_that_never_recovered_was_not_tested():
    story = Story()
    story.event(1, "invoke", "acquire")
    story.event(1, "ok", "acquire", 1)
    story.event(NEMESIS, "info", NOT_READY.f, NOT_READY.value)
    story.event(NEMESIS, "info", FINAL_READS)
    story.event(1, "invoke", "acquire")
    story.event(1, "fail", "acquire", error="unreachable")
    assert describe_gaps("recovery", story) == "The cluster did not recover."


def test_a_run_that_was_interrupted_twice_has_no_final_reads():
    story = covered_story()
    story.event(NEMESIS, "info", INTERRUPTED, "the main phase ended early")
    assert describe_gaps("recovery", story) == "The run ended before the final reads."


# ── sessions and logs ────────────────────────────────────────────────────────────────────────────────────────────────


def test_sessions_that_never_change_nodes_test_nothing():
    story = Story()
    story.write(1, 5, node="n1")
    story.read(1, 5, node="n1")
    story.read(1, 5, node="n1")
    story.read(2, 5, node="n2")
    assert describe_gaps("sessions", story, nodes=3, workload="session") == (
        "No session moved to another replica before a read."
    )


@pytest.mark.parametrize(
    ("options", "asked", "is_tolerated"),
    [
        ({"client": "redis://{host}:{port}"}, "n2", True),
        ({"client": "./client", "only_leader_answers": True}, "n1", True),
        ({"client": "./client"}, "n1", False),
        ({}, "n2", False),
    ],
)
def test_sessions_need_not_hop_if_the_users_clients_read_a_key_in_one_place(options, asked, is_tolerated):
    story = Story()
    story.write(1, 5, node="n1")
    story.read(1, 5, node="n1")
    story.events[-2] = replace(story.events[-2], node=asked)
    gaps = weigh(story, nodes=3, workload="session", options=options)["sessions"].gaps
    assert {(gap.is_tolerated, bool(gap.caveat)) for gap in gaps} == {(is_tolerated, is_tolerated)}


def test_where_nodes_are_unknown_every_read_counts_as_a_hop():
    story = Story()
    story.write(1, 5)
    story.read(1, 5)
    story.read(1, 5)
    assert describe_gaps("sessions", story, nodes=3, workload="session") == ""


def test_a_log_that_could_not_be_read_is_named():
    assert describe_gaps("servers", covered_story(), unread_logs=("n2", "n3")) == "The log of n2, n3 could not be read."


def test_a_run_of_reads_alone_proves_nothing():
    story = Story()
    story.read(1, None)
    story.event(NEMESIS, "info", FINAL_READS, None)
    assert describe_gaps("operations", story).startswith("Nothing was written.")


def test_empty_polls_do_not_hide_a_dead_cluster():
    story = Story(model="kafka")
    story.event(1, "invoke", "send", [["send", "k", 1]])
    story.event(1, "ok", "send", [["send", "k", [0, 1]]])
    for _ in range(200):
        story.event(2, "invoke", "poll", [["poll"]])
        story.event(2, "ok", "poll", [["poll", {}]])
        story.wait(0.1)
    story.event(NEMESIS, "info", FINAL_READS)
    story.event(2, "invoke", "drain", ["k"])
    story.event(2, "fail", "drain", ["k"])
    reason = describe_gaps("operations", story)
    assert "No operation succeeded in the last 20" in reason
    assert "None of the 1 final reads succeeded." in describe_gaps("recovery", story)


def test_the_pauses_of_a_workload_between_bursts_are_no_outage():
    story = Story()
    for _ in range(5):
        for _ in range(10):
            story.write(1, len(story.events))
        story.wait(2)
    story.event(NEMESIS, "info", FINAL_READS)
    story.read(1, None)
    assert "unavailable" not in describe_gaps("operations", story)


def test_a_redirected_write_does_not_excuse_sessions_that_never_hop():
    story = Story()
    story.event(0, "invoke", "write", 1, node="n2")
    story.event(0, "ok", "write", 1, node="n1")
    story.event(0, "invoke", "read", node="n1")
    story.event(0, "ok", "read", 1, node="n1")
    gaps = describe_gaps("sessions", story, nodes=3, workload="session", options={"client": "./client"})
    assert "No session moved to another replica" in gaps


def test_an_outage_that_only_a_late_crash_point_excuses_is_reported():
    story = Story()
    add_writes(story, 5)
    add_writes(story, 18, end="fail")
    crash = story.fault("start", "kill")
    story.events[crash].value["crash_point"] = "just before a file is synced"
    story.fault("stop", "kill")
    add_writes(story, 2, end="fail")
    [gap] = weigh(story)["operations"].gaps
    assert gap.is_tolerated
    assert gap.detail.startswith("No operation succeeded in the last 20.")


@pytest.mark.parametrize(("down_s", "caveats"), [(3, []), (8, ["the cluster was unavailable most of the time"])])
def test_a_long_outage_that_does_not_fail_the_run_is_a_caveat(down_s, caveats):
    story = covered_story()
    add_writes(story, 2)
    add_writes(story, down_s, end="fail")
    add_writes(story, 2)
    assert [gap.caveat for gap in weigh(story)["operations"].gaps] == caveats
