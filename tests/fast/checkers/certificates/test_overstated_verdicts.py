"""Verifiers refute a verdict that claims more than its certificate shows, such as a relabelled or allowed anomaly."""

import pytest
from msgspec.structs import replace

from splitbrain.base import registry
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.delivery.kafka import LogConsistency
from splitbrain.checkers.sessions import Causal, CausalConvergent, ReadYourWrites
from splitbrain.checkers.transactions.durability import DurableAppends
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, NEMESIS
from splitbrain.verdicts.verdict import flatten_verdicts
from tests.support.oracle.verification import verify
from tests.support.synthetic_histories import Script


def load(name, *arguments):
    return registry.load("checkers", name)(*arguments)


def check(checker, history):
    """Return the checker's verdict, which its verifier must confirm."""
    verdict = checker.check(history, Budget(600))
    assert verify(history, verdict, checker) == []
    return verdict


def run(script, process, f, argument, result, end="ok", key=None):
    invoke = script.event(process, "invoke", f, argument, key=key)
    script.event(process, end, f, result, key=key)
    return invoke


def relabel(verdict, **fields):
    """Keep only the first anomaly, with other fields."""
    return replace(verdict, anomalies=(replace(verdict.anomalies[0], **fields),))


def with_header(history, **fields):
    return History(replace(history.header, **fields), history.events)


# ── sessions ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def own_write_is_missed():
    script = Script()
    script.write(1, 1)
    script.write(0, 2)
    script.read(0, 1)
    return script.history()


@pytest.mark.parametrize("guarantee", ["monotonic-reads", "write-order", "read-integrity"])
def test_a_cycle_uses_only_the_guarantees_that_its_anomaly_names(guarantee):
    history = own_write_is_missed()
    verdict = check(ReadYourWrites(), history)
    [problem] = verify(history, relabel(verdict, guarantee=guarantee))
    assert "other guarantees" in problem


def test_real_time_proves_nothing_in_a_history_without_it():
    history = own_write_is_missed()
    verdict = check(ReadYourWrites(), history)
    [problem] = verify(with_header(history, order="session"), verdict)
    assert "some order of writes explains" in problem


@pytest.mark.parametrize("versions", [(None, None), ((1, 1), (1, 2))])
def test_a_cycle_that_needs_an_order_of_writes_does_not_refute_causal_consistency(versions):
    script = Script()
    script.write(0, 1, versions[0])
    script.write(1, 2, versions[1])
    script.read(0, 2, versions[1])
    script.read(1, 1, versions[0])
    history = script.history()
    assert check(Causal(), history).answer == "valid"
    verdict = check(CausalConvergent(), history)
    anomaly = next(anomaly for part in flatten_verdicts([verdict]) for anomaly in part.anomalies)
    forged = replace(verdict, parts=(), anomalies=(replace(anomaly, guarantee="causal"),))
    [problem] = verify(history, forged, Causal())
    assert "some order of writes explains" in problem


def test_a_causal_certificate_has_one_variant_and_a_known_form():
    history = own_write_is_missed()
    verdict = check(Causal(), history)
    per_key = verdict.certificate["asked"] | {"per_key": True}
    assert verify(history, replace(verdict, certificate=verdict.certificate | {"asked": per_key}))
    assert verify(history, replace(verdict, certificate=verdict.certificate | {"by": "guess"}))


# ── logs ──────────────────────────────────────────────────────────────────────────────────────────────────────────────

SEND_7 = ["send", "a", 7]
SEND_8 = ["send", "a", 8]
POLL = ["poll"]
GOT_7 = ["poll", {"a": [[0, 7]]}]


def aborted_read(script):
    run(script, 0, "send", [SEND_7], [SEND_7], end="fail")
    run(script, 1, "poll", [POLL], [GOT_7])


def precommitted_read(script):
    run(script, 0, "txn", [SEND_7, POLL], [["send", "a", [0, 7]], GOT_7])


def circular_read(script):
    script.event(0, "invoke", "txn", [SEND_7, POLL])
    script.event(1, "invoke", "txn", [SEND_8, POLL])
    script.event(0, "ok", "txn", [["send", "a", [0, 7]], ["poll", {"a": [[1, 8]]}]])
    script.event(1, "ok", "txn", [["send", "a", [1, 8]], GOT_7])


def torn_transaction(script):
    run(script, 0, "txn", [SEND_7, SEND_8], [SEND_7, SEND_8], end="info")
    run(script, 1, "poll", [POLL], [GOT_7])
    run(script, 1, "drain", ["a"], {"a": [[0, 7]]})


def lost_write(script):
    run(script, 0, "send", [SEND_7], [["send", "a", [0, 7]]])
    run(script, 1, "drain", ["a"], {"a": []})


def check_log(plant):
    script = Script(model="kafka")
    plant(script)
    history = script.history()
    verdict = check(LogConsistency(), history)
    assert [anomaly.name for anomaly in verdict.anomalies] == [plant.__name__.replace("_", "-")]
    return history, verdict


@pytest.mark.parametrize("plant", [aborted_read, precommitted_read, circular_read, torn_transaction])
def test_a_read_that_read_uncommitted_allows_is_not_a_log_anomaly(plant):
    history, verdict = check_log(plant)
    [problem] = verify(with_header(history, level="read-uncommitted"), verdict, LogConsistency())
    assert "read-uncommitted allows" in problem


@pytest.mark.parametrize(
    ("plant", "name"),
    [(lost_write, "torn-transaction"), (torn_transaction, "lost-write"), (lost_write, "int-lost-write")],
)
def test_a_relabelled_anomaly_of_a_log_is_refuted(plant, name):
    history, verdict = check_log(plant)
    assert verify(history, relabel(verdict, name=name), LogConsistency())


# ── transactions ──────────────────────────────────────────────────────────────────────────────────────────────────────


def write_skew():
    script = Script(model="transactions")
    script.event(0, "invoke", "txn", [["r", "x", None], ["append", "y", 1]])
    script.event(1, "invoke", "txn", [["r", "y", None], ["append", "x", 1]])
    script.event(0, "ok", "txn", [["r", "x", []], ["append", "y", 1]])
    script.event(1, "ok", "txn", [["r", "y", []], ["append", "x", 1]])
    return script.history()


def test_a_cycle_refutes_no_weaker_level_than_its_certificate():
    history = write_skew()
    checker = load("transactions", "serializable")
    verdict = check(checker, history)
    assert verify(history, relabel(verdict, guarantee="snapshot-isolation"), checker)


def test_an_order_shows_only_the_level_of_its_certificate():
    history = write_skew()
    checker = load("transactions", "snapshot-isolation")
    verdict = check(checker, history)
    [problem] = verify(history, replace(verdict, guarantees={"serializable": "valid"}), checker)
    assert "not serializable" in problem


# ── the others ────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_an_empty_dequeue_is_not_an_unexpected_element():
    script = Script(model="queue")
    run(script, 0, "dequeue", None, 5)
    empty = run(script, 0, "dequeue", None, None)
    history = script.history()
    verdict = check(load("exactly-once"), history)
    assert verify(history, relabel(verdict, certificate={"dequeue": empty}))


def test_missing_versions_do_not_show_durability():
    script = Script()
    script.write(0, 1)
    script.read(0, 1)
    history = script.history()
    verdict = check(load("durability"), history)
    entries = [entry | {"by": "versions"} for entry in verdict.certificate["keys"]]
    [problem] = verify(history, replace(verdict, certificate={"keys": entries}))
    assert "has no version" in problem


def invented_element():
    script = Script(model="set")
    run(script, 0, "add", 1, 1)
    script.event(NEMESIS, "info", FINAL_READS)
    run(script, 0, "read", None, [1, 2])
    return load("eventual"), script.history()


def lost_append():
    script = Script(model="transactions")
    run(script, 0, "txn", [["append", "x", 1]], [["append", "x", 1]])
    script.event(NEMESIS, "info", FINAL_READS)
    run(script, 0, "txn", [["r", "x", None]], [["r", "x", []]])
    return DurableAppends(), script.history()


@pytest.mark.parametrize("build", [invented_element, lost_append])
def test_an_unknown_rule_is_refuted(build):
    checker, history = build()
    verdict = check(checker, history)
    assert verify(history, relabel(verdict, rule="guess"), checker)
