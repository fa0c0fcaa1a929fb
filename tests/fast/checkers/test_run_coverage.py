"""A run that tested nothing is not a pass."""

import pytest

from splitbrain.checkers.coverage import Coverage
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history.op import FINAL_READS, INTERRUPTED, NEMESIS, NOT_WELL
from tests.support.made_histories import Story


def judge(story, **expected):
    return Coverage(**expected).check(story.history(), Budget(10))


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


def test_a_run_with_full_coverage_is_valid():
    verdict = judge(covered_story(), faults=("partition",), sessions=True)
    assert (verdict.answer, verdict.reason) == ("valid", "")
    assert verdict.summary == "3 operations ran while faults were active (1 of 1 proven)."
    assert verdict.counts == {
        "faults": 1,
        "faults_proven": 1,
        "operations_during_faults": 3,
        "reads_after_own_write": 2,
        "reads_after_hop": 2,
    }


# ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_history_without_operations_proves_nothing():
    assert judge(Story()).reason == "The history has no operation."


def test_a_history_without_a_success_proves_nothing():
    story = Story()
    add_writes(story, 1, end="fail")
    assert judge(story, faults=("kill",)).reason == "None of the 10 operations succeeded."


@pytest.mark.parametrize("end", ["fail", "info"])
def test_a_kind_of_operation_that_never_succeeded_was_not_tested(end):
    story = Story()
    story.read(1, 5)
    story.write(1, 5, end=end)
    verdict = judge(story)
    assert (verdict.answer, verdict.reason) == ("unknown", "None of the 1 operations 'write' succeeded.")


@pytest.mark.parametrize(("end", "reason"), [("fail", "None of the 1 transactions that write succeeded."), ("ok", "")])
def test_transactions_that_only_read_prove_nothing(end, reason):
    story = Story()
    for steps, how in ([["w", "x", 1]], end), ([["r", "x", None]], "ok"):
        story.event(1, "invoke", "txn", steps)
        story.event(1, how, "txn", steps)
    assert judge(story).reason == reason


# ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_each_kind_of_fault_that_was_asked_for_must_happen():
    assert judge(covered_story(), faults=("partition", "kill")).reason == "No kill was injected."
    assert judge(covered_story(), faults=("partition",)).answer == "valid"
    assert judge(covered_story()).answer == "valid"


def test_a_fault_without_a_target_does_not_count():
    story = Story()
    story.read(1, 5)
    story.event("nemesis", "invoke", "start-kill")
    story.event("nemesis", "info", "start-kill", error="no-target: nobody is leader now")
    assert judge(story, faults=("kill",)).reason == "No kill was injected (no-target: nobody is leader now)."


def test_an_unproven_fault_does_not_count():
    story = Story()
    story.fault("start", proven=False)
    story.read(1, 5)
    story.fault("stop")
    assert judge(story, faults=("partition",)).reason == "There is no evidence that partition-1 took effect."


def test_an_unproven_lifting_does_not_count():
    story = Story()
    story.fault("start")
    story.read(1, 5)
    story.fault("stop", proven=False)
    assert judge(story, faults=("partition",)).reason == "There is no evidence that partition-1 was lifted."


def test_a_fault_during_which_no_operation_ran_tested_nothing():
    story = Story()
    story.read(1, 5)
    story.fault("start")
    story.fault("stop")
    story.read(1, 5)
    assert judge(story, faults=("partition",)).reason == "No operation ran during a fault."


def test_an_operation_that_spans_a_fault_counts_as_running_during_it():
    story = Story()
    story.read(1, 5)
    story.event(2, "invoke", "read")
    story.fault("start")
    story.fault("stop")
    assert judge(story, faults=("partition",)).answer == "valid"


# ── service ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def outage(before_s, down_s, after_s):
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
    verdict = judge(outage(0.5, 20, 0), faults=("kill",), nodes=1)
    assert verdict.reason == "No operation succeeded in the last 20.4 of the 20.8 s before the final reads."


def test_a_cluster_that_serves_for_a_moment_between_long_outages_was_not_tested():
    story = outage(0.2, 9, 0.2)
    story.events = [op for op in story.events if op.f != FINAL_READS]
    add_writes(story, 9, end="fail")
    add_writes(story, 0.2)
    story.event(NEMESIS, "info", FINAL_READS)
    assert "No operation succeeded for 18." in judge(story).reason


@pytest.mark.parametrize("lengths", [(2, 9, 0), (12, 11, 0), (3, 6, 3), (1, 4, 1)])
def test_a_cluster_that_is_down_for_a_while_was_tested(lengths):
    assert judge(outage(*lengths), faults=("kill",), nodes=1).reason == ""


def test_a_majority_that_is_left_alone_must_serve():
    reason = "No operation succeeded in 12.2 s of faults that left a majority of the nodes alone."
    assert judge(outage(8, 12, 8), nodes=3).reason == reason
    assert judge(outage(8, 12, 8), nodes=2).reason == ""
    assert judge(outage(8, 4, 8), nodes=3).reason == "", "it may take some time to replace a leader"


# ── recovery ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def final_reads(*ends, not_well=False):
    """Writes to as many keys, and one final read of each."""
    story = Story()
    for number in range(len(ends)):
        story.write(1, number, key=number)
    if not_well:
        story.event(NEMESIS, "info", NOT_WELL, "n1 does not answer.")
    story.event(NEMESIS, "info", FINAL_READS)
    for number, end in enumerate(ends):
        story.read(1, number, key=number, end=end)
        story.read(2, number, key=number, end="fail")
    return story


def test_each_key_must_be_read_at_the_end():
    assert judge(final_reads("ok", "ok")).reason == ""
    assert judge(final_reads("ok", "fail", "info")).reason == "2 of 3 final reads never succeeded."
    assert judge(final_reads("fail", "fail")).reason.endswith("None of the 2 final reads succeeded.")
    assert judge(final_reads("ok", not_well=True)).reason == "", "it was slow to recover, and did"


def test_a_cluster_that_never_recovered_was_not_tested():
    story = Story()
    story.event(1, "invoke", "acquire")
    story.event(1, "ok", "acquire", 1)
    story.event(NEMESIS, "info", NOT_WELL, "n1 does not answer.")
    story.event(NEMESIS, "info", FINAL_READS)
    story.event(1, "invoke", "acquire")
    story.event(1, "fail", "acquire", error="unreachable")
    assert judge(story).reason == "The cluster did not recover."


def test_a_run_that_was_interrupted_twice_has_no_final_reads():
    story = covered_story()
    story.event(NEMESIS, "info", INTERRUPTED, "the main phase ended early")
    assert judge(story).reason == "The run ended before the final reads."


# ── sessions and logs ────────────────────────────────────────────────────────────────────────────────────────────────


def test_sessions_that_never_change_nodes_test_nothing():
    story = Story()
    story.write(1, 5, node="n1")
    story.read(1, 5, node="n1")
    story.read(1, 5, node="n1")
    story.read(2, 5, node="n2")
    assert judge(story, sessions=True).reason == (
        "No session read what it had written from another node than took the write."
        " No session read one key from two different nodes."
    )


def test_where_nodes_are_unknown_every_read_counts_as_a_hop():
    story = Story()
    story.write(1, 5)
    story.read(1, 5)
    story.read(1, 5)
    assert judge(story, sessions=True).answer == "valid"


def test_a_log_that_could_not_be_read_is_named():
    assert judge(covered_story(), unread_logs=("n2", "n3")).reason == "The log of n2, n3 could not be read."


def test_a_run_of_reads_alone_proves_nothing():
    story = Story()
    story.read(1, None)
    story.event(NEMESIS, "info", FINAL_READS, None)
    assert judge(story).reason == "Nothing was written."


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
    reason = judge(story).reason
    assert "No operation succeeded in the last 20" in reason
    assert "None of the 1 final reads succeeded." in reason
