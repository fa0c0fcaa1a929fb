"""Seeded lost writes: found where they are certain, and never where they are not."""

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.durability.checker import Durability
from splitbrain.history.op import FINAL_READS, FINAL_READS_TIMED_OUT, NEMESIS
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.verification import verify
from tests.support.synthetic_histories import Script


def check(script, truncated=""):
    history = script.history(truncated)
    verdict = Durability().check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


def find_lost_writes(script):
    """Return the index of each write that the checker calls lost."""
    verdict = check(script)
    expected = "invalid" if verdict.anomalies else "valid"
    assert verdict.answer == expected, verdict.reason
    return [anomaly.ops[0] for anomaly in verdict.anomalies]


def test_an_acknowledged_write_that_no_final_read_shows_is_lost():
    script = Script()
    script.write(1, 12, (1, 4))
    write = script.write(4, 17, (1, 9), key="k")
    script.wait(3)
    finals = [script.read(1, 12, (1, 4), node="n1"), script.read(2, 12, (1, 4), node="n2")]
    verdict = check(script)
    (anomaly,) = verdict.anomalies
    assert anomaly.name == "lost-write"
    assert anomaly.guarantee == "durability"
    assert anomaly.key == "k"
    assert anomaly.ops == (write, finals[0])
    assert anomaly.decisive_op == finals[0]
    assert anomaly.sentence == (
        "p4's write of 17 (version 1.9) to k was acknowledged at 0.003 s, then lost. All later reads return older "
        "values, at best 12 (version 1.4) from n1."
    )
    assert verdict.counts == {
        "anomalies": 1,
        "keys": 1,
        "keys_undecided": 0,
        "acknowledged_writes": 2,
        "verified_writes": 1,
        "lost_writes": 1,
        "lost_is_lower_bound": 0,
        "missed_writes": 0,
        "unread_writes": 0,
    }
    assert verdict.summary == "1 of 2 acknowledged writes were lost; at least 1 survived."


def test_a_write_is_not_lost_if_one_final_read_shows_it():
    script = Script()
    script.write(1, 12, (1, 4))
    script.write(4, 17, (1, 9))
    script.read(1, 12, (1, 4))
    script.read(2, 17, (1, 9))
    assert find_lost_writes(script) == []


def test_an_overwritten_write_is_not_lost():
    script = Script()
    script.write(4, 17, (1, 9))
    script.write(4, 23, (2, 1))
    script.read(1, 23, (2, 1))
    assert find_lost_writes(script) == []


def test_without_versions_a_write_after_the_final_value_is_lost():
    script = Script()
    script.write(1, 12)
    write = script.write(4, 17)
    script.read(1, 12)
    assert find_lost_writes(script) == [write]


def test_without_versions_concurrent_writes_explain_each_other():
    script = Script()
    script.event(1, "invoke", "write", 12)
    script.write(4, 17)
    script.event(1, "ok", "write", 12)
    script.read(1, 12)
    assert find_lost_writes(script) == []


def test_a_value_read_before_a_write_began_is_older_than_that_write():
    script = Script()
    script.write(1, 12, end="info")
    script.read(2, 12)
    write = script.write(4, 17)
    script.read(2, 12)
    assert find_lost_writes(script) == [write]


def test_an_indeterminate_write_may_have_come_last():
    script = Script()
    script.write(1, 12, end="info")
    script.write(4, 17)
    script.read(2, 12)
    assert find_lost_writes(script) == []


def test_an_indeterminate_write_cannot_be_lost():
    script = Script()
    script.write(1, 12, end="info")
    script.write(1, 13, end="fail")
    script.read(2, None)
    assert check(script).anomalies == ()


def test_the_initial_value_came_before_every_write():
    script = Script(initial=0)
    write = script.write(1, 12)
    script.read(2, 0)
    assert find_lost_writes(script) == [write]


def test_a_write_is_lost_if_the_final_reads_return_only_garbage():
    script = Script()
    write = script.write(1, 12)
    script.read(2, 99)
    (anomaly,) = check(script).anomalies
    assert (anomaly.name, anomaly.ops[0]) == ("garbage-read", write)
    assert "values that were never written, such as 99" in anomaly.sentence


def test_a_final_read_of_garbage_hides_no_loss():
    script = Script()
    script.write(1, 12)
    write = script.write(1, 17)
    script.read(2, 99)
    script.read(2, 12)
    assert [(anomaly.name, anomaly.ops[0]) for anomaly in check(script).anomalies] == [("lost-write", write)]


def test_a_value_written_twice_may_come_from_either_write():
    script = Script()
    script.write(1, 5)
    script.event(2, "invoke", "write", 5)
    script.write(1, 7)
    script.event(2, "ok", "write", 5)
    script.read(3, 5)
    assert find_lost_writes(script) == []


def test_versions_distinguish_writes_of_one_value():
    script = Script()
    script.write(1, 5, (1, 1))
    concurrent = script.event(2, "invoke", "write", 5)
    write = script.write(1, 7, (1, 2))
    script.event(2, "ok", "write", 5, version=(1, 3))
    script.read(3, 5, (1, 1))
    assert find_lost_writes(script) == [concurrent, write]


def test_versions_against_real_time_are_not_trusted():
    script = Script()
    script.write(1, 12, (2, 1))
    concurrent = script.event(2, "invoke", "write", 9)
    write = script.write(4, 17, (1, 30))
    script.event(2, "ok", "write", 9, version=(1, 31))
    script.read(1, 12, (2, 1))
    assert find_lost_writes(script) == [concurrent, write]
    assert {anomaly.certificate["by"] for anomaly in check(script).anomalies} == {"real-time"}


def test_a_value_that_a_cas_observed_is_older_than_later_writes():
    script = Script()
    script.event(1, "invoke", "write", 1)
    script.cas(2, 1, 2, (1, 39))
    script.write(2, 3, (1, 50))
    script.event(1, "ok", "write", 1, version=(1, 53))
    script.read(3, 3, (1, 50))
    assert find_lost_writes(script) == []


def test_a_lost_cas_is_a_lost_write():
    script = Script(model="cas-register", fail_cas="returned")
    script.write(1, 12, (1, 4))
    cas = script.cas(2, 12, 17, (1, 9))
    script.cas(3, 99, 100, (1, 9), "fail", current=[17])
    script.read(1, 12, (1, 4))
    assert find_lost_writes(script) == [cas]


def test_reads_while_writes_continue_are_not_final():
    script = Script()
    script.write(1, 12)
    script.write(4, 17)
    script.read(1, 12)
    script.write(1, 3, key="other")
    script.read(1, 17)
    script.read(1, 3, key="other")
    assert find_lost_writes(script) == []


def test_reads_before_the_last_fault_was_healed_are_not_final():
    script = Script()
    script.fault("start")
    script.write(1, 12)
    script.write(4, 17)
    script.read(1, 12)
    script.fault("stop")
    verdict = check(script)
    assert verdict.answer == "unknown"
    assert verdict.reason == "1 of 1 keys were never read after the last write and the last fault."


def test_a_fault_that_was_never_healed_leaves_no_final_read():
    script = Script()
    script.write(4, 17)
    script.fault("start")
    script.read(1, None)
    assert check(script).reason == "the fault partition-1 was never healed, so no read is final."


def test_the_tail_of_an_interrupted_run_is_not_final():
    script = Script()
    script.write(1, 3, key="other")
    script.write(4, 17)
    script.read(1, None)
    assert check(script).reason == "1 of 2 keys were never read after the last write and the last fault."
    script.read(1, 3, key="other")
    assert check(script, truncated="cut off").reason.startswith("the history is truncated")


def test_a_key_whose_final_reads_fail_is_undecided():
    script = Script()
    script.write(1, 3, key="other")
    script.write(4, 17)
    script.read(1, 3, key="other")
    script.read(1, None, end="fail")
    verdict = check(script)
    assert verdict.answer == "unknown"
    assert verdict.reason == "no final read of k succeeded; keys decided, with nothing lost: 1 of 2."


def test_a_lost_write_counts_although_another_key_is_undecided():
    script = Script()
    write = script.write(1, 3, key="other")
    script.write(4, 17)
    script.read(1, None, key="other")
    script.read(1, None, end="fail")
    assert find_lost_writes(script) == [write]


def test_a_history_without_writes_does_not_show_durability():
    script = Script()
    script.read(1, None)
    assert check(script).reason == "no write was acknowledged."


def test_a_timeout_leaves_the_rest_undecided():
    script = Script()
    script.write(1, 3)
    script.read(1, 3)
    spent = Budget(1.0, now_ns=lambda: 2_000_000_000, started_ns=0)
    assert Durability().check(script.history(), spent).reason.startswith("the time ran out after 0 of 1 keys")


def test_a_hundred_lost_writes_are_reported_and_all_are_counted():
    script = Script()
    for value in range(150):
        script.write(1, value, (1, value + 1))
    script.read(1, None, (0, 0))
    verdict = check(script)
    assert len(verdict.anomalies) == 100
    assert verdict.counts["anomalies"] == 150


@pytest.mark.parametrize("by", ["versions", "real-time"])
def test_the_verifier_rejects_a_false_loss(by):
    script = Script()
    first = script.write(1, 12, (1, 4))
    write = script.write(4, 17, (1, 9))
    early = script.read(1, 12, (1, 4))
    indeterminate = script.write(2, 30, end="info")
    final = script.read(1, 17, (1, 9))
    history = script.history()

    def problems(**certificate):
        anomaly = Anomaly(
            name="lost-write", guarantee="durability", sentence="", key="k", rule="lost-write", certificate=certificate
        )
        return verify(history, Verdict("durability", "invalid", anomalies=(anomaly,)))

    assert f"may show the write {write}" in problems(write=write, final=final, by=by)[0]
    assert f"may show the write {first}" in problems(write=first, final=final, by=by)[0]
    assert "is not a final read" in problems(write=write, final=early, by=by)[0]
    assert "is not an acknowledged write" in problems(write=indeterminate, final=final, by=by)[0]


def test_the_verifier_rejects_a_valid_verdict_that_its_final_read_does_not_support():
    script = Script()
    script.write(1, 12, (1, 4))
    script.write(4, 17, (1, 9))
    old = script.read(1, 12, (1, 4))
    script.read(1, 17, (1, 9))
    history = script.history()
    verdict = Durability().check(history, Budget(10))
    entry = {**verdict.certificate["keys"][0], "final": old}
    forged = msgspec.structs.replace(verdict, certificate={"keys": [entry]})
    assert "shows neither the write" in verify(history, forged)[0]
    assert verify(history, msgspec.structs.replace(verdict, certificate={"keys": []}))


def test_the_number_of_lost_writes_is_a_lower_bound_if_a_write_was_overwritten():
    script = Script()
    script.write(1, 1)
    script.write(1, 2)
    script.write(1, 3)
    script.read(1, 2)
    verdict = check(script)
    assert verdict.counts["lost_is_lower_bound"] == 1
    assert verdict.summary == "At least 1 of 3 acknowledged writes were lost; at least 1 survived."


def check_miss_by(node, *, seen_later=False, other_key_lags=False, fails_over=False, forwards=False):
    """Check a script in which n1 acknowledges 1 and 2, then `node` returns 1, and then 3 overwrites the key.

    Args:
        node: The node that misses the write of 2.
        seen_later: That node returns 2 afterwards.
        other_key_lags: n3 misses a write of another key, which shows that followers lag.
        fails_over: That node acknowledges a write before its read, so it is the new leader.
        forwards: All three nodes acknowledge writes at the start.
    """
    script = Script()
    if forwards:
        for number in range(12):
            script.write(1, 100 + number, node=f"n{1 + number % 3}")
    script.write(1, 1, node="n1")
    script.write(1, 2, node="n1")
    other_value = None
    if other_key_lags:
        other_value = 7
        script.write(1, other_value, key="other", node="n1")
        script.read(2, None, key="other", node="n3")
    if fails_over:
        other_value = 8
        script.write(1, other_value, key="other", node=node)
    script.read(2, 1, node=node)
    if seen_later:
        script.read(2, 2, node=node)
    script.write(1, 3, node="n1")
    script.read(2, 3, node="n1")
    script.read(2, other_value, key="other", node="n1")
    return check(script)


@pytest.mark.parametrize("node", ["n1", "n2", None])
def test_a_write_that_was_missed_never_seen_and_overwritten_leaves_durability_undecided(node):
    verdict = check_miss_by(node)
    assert verdict.answer == "unknown"
    assert verdict.counts["missed_writes"] == 1
    assert verdict.reason.startswith("1 acknowledged write was missed, never seen again and then overwritten")
    assert check_miss_by(node, seen_later=True).answer == "valid"


def test_where_followers_are_known_to_lag_only_a_miss_of_the_leader_counts():
    assert check_miss_by("n2", other_key_lags=True).answer == "valid"
    assert check_miss_by("n1", other_key_lags=True).answer == "unknown"


@pytest.mark.parametrize(("applied", "answer"), [((1, 1), "valid"), ((2, 3), "unknown")])
def test_a_follower_that_reports_being_behind_has_only_lagged(applied, answer):
    script = Script()
    script.write(1, 1, (1, 1), node="n1")
    script.write(1, 2, (1, 2), node="n1")
    script.event(2, "invoke", "read")
    script.event(2, "ok", "read", 1, version=(1, 1), applied=applied, node="n2")
    script.write(1, 3, (2, 4), node="n1")
    script.read(2, 3, (2, 4), node="n1")
    assert check(script).answer == answer


def test_an_acknowledgement_identifies_no_leader_if_every_node_accepts_writes():
    assert check_miss_by("n1", forwards=True, other_key_lags=True).answer == "valid"
    assert check_miss_by("n1", forwards=True).answer == "unknown"


def test_a_miss_of_a_new_leader_counts():
    assert check_miss_by("n2", fails_over=True).answer == "unknown"


def test_a_compare_and_set_that_replaces_an_older_value_misses_a_write():
    script = Script(model="cas-register")
    script.write(1, 1)
    script.write(1, 2)
    script.cas(2, 1, 3)
    script.read(2, 3)
    assert check(script).counts["missed_writes"] == 1


def check_partial_read_back(*reads, cut):
    """Two write-once keys, a and b, and these final reads of a."""
    script = Script()
    script.write(1, 1, key="a")
    script.write(1, 2, key="b")
    script.event(NEMESIS, "info", FINAL_READS)
    for value in reads:
        script.read(1, value, key="a")
    if cut:
        script.event(NEMESIS, "info", FINAL_READS_TIMED_OUT)
    return check(script)


def test_writes_that_were_not_read_back_in_time_count_as_unverified():
    verdict = check_partial_read_back(1, cut=True)
    assert verdict.answer == "valid"
    assert verdict.counts["verified_writes"] == 1
    assert verdict.counts["unread_writes"] == 1
    assert verdict.summary == "No loss found; final reads confirm 1 of 2 writes. There was no time to read back 1."
    assert check_partial_read_back(cut=True).answer == "unknown", "nothing was verified"
    assert check_partial_read_back(1, cut=False).answer == "unknown", "nothing explains why b was not read"


@pytest.mark.parametrize("cut", [True, False])
def test_a_loss_counts_although_other_keys_were_not_read_back(cut):
    assert check_partial_read_back(None, cut=cut).summary.startswith("At least 1 of 2 acknowledged writes were lost")
