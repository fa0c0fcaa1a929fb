"""Nodes that ignore a token or overstate their progress are found, explained and verified."""

from random import Random

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Token
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.verification import verify
from tests.support.synthetic_histories import Script


def check(script):
    history = script.history()
    verdict = Token().check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


def read(script, value, version, applied, token=None):
    """Add a read from n3, which says that it has applied the version `applied`. Returns the index of the invocation."""
    begin = script.event(2, "invoke", "read")
    script.event(2, "ok", "read", value, version=version, applied=applied, token=token, node="n3")
    return begin


def test_a_node_that_responds_before_it_has_reached_the_token_ignores_it():
    script = Script()
    script.write(1, 5, (1, 4))
    decisive_op = read(script, 5, (1, 4), (1, 8), token=(1, 9))
    (anomaly,) = check(script).anomalies
    assert anomaly.name == "token-ignored"
    assert anomaly.decisive_op == decisive_op
    assert anomaly.sentence == "At k, n3 served a read that carried the token 1.9 when it was only at 1.8."


def test_a_node_that_returns_an_older_version_than_it_claims_to_have_is_dishonest():
    script = Script()
    script.write(1, 5, (1, 4))
    newer = script.write(1, 6, (1, 7))
    decisive_op = read(script, 5, (1, 4), (1, 9), token=(1, 7))
    (anomaly,) = check(script).anomalies
    assert anomaly.name == "token-dishonest"
    assert anomaly.ops == (newer, decisive_op)
    assert anomaly.sentence == (
        "At k, n3 reported version 1.9, but returned 5 (1.4), although the key was written at 1.7."
    )


def test_a_lagging_node_that_reports_its_lag_is_honest():
    script = Script()
    script.write(1, 5, (1, 4))
    script.write(1, 6, (1, 7))
    read(script, 5, (1, 4), (1, 6), token=(1, 5))
    read(script, None, (0, 0), (1, 3))
    verdict = check(script)
    assert verdict.answer == "valid"
    assert verdict.counts["reads_with_token"] == 1
    assert verdict.counts["reads_with_applied"] == 2


def test_reads_without_a_token_are_not_checked():
    script = Script()
    script.write(1, 5, (1, 4))
    script.read(1, 5, (1, 4))
    read(script, None, (0, 0), (1, 9))
    assert check(script).answer == "unknown"


def test_an_indeterminate_write_counts_once_it_has_been_read():
    script = Script()
    script.write(1, 6, end="info")
    read(script, 6, (1, 7), (1, 7))
    read(script, None, (0, 0), (1, 9), token=(1, 7))
    assert check(script).anomalies[0].name == "token-dishonest"


def version_at(index):
    """Return the version of a log entry, if a new generation begins at every third entry."""
    return (1 + index // 3, index)


def test_many_random_reads_are_checked_as_the_definition_says():
    random = Random(5)

    def draw_below(limit):
        return int(random.random() * limit)

    violations = 0
    for _ in range(3000):
        script = Script()
        versions = {None: (0, 0)}  # value: version; None is the initial value
        for value in range(1, 2 + draw_below(4)):
            versions[value] = version_at(value)
            script.write(1, value, versions[value])

        decisive_ops = set()
        for _ in range(2):
            value = draw_below(len(versions)) or None
            applied = version_at(2 + draw_below(4))
            token = version_at(draw_below(4))
            begin = read(script, value, versions[value], applied, token)
            newest = max(version for version in versions.values() if version <= applied)
            if applied < token or newest > versions[value]:
                decisive_ops.add(begin)

        assert {anomaly.decisive_op for anomaly in check(script).anomalies} == decisive_ops
        violations += bool(decisive_ops)
    assert 500 < violations < 2990


def test_the_verifier_rejects_false_claims():
    script = Script()
    write = script.write(1, 5, (1, 4))
    honest = read(script, 5, (1, 4), (1, 9), token=(1, 9))
    history = script.history()

    def problems(rule, **certificate):
        anomaly = Anomaly(name=rule, guarantee="token", sentence="", rule=rule, certificate=certificate)
        return verify(history, Verdict("token", "invalid", anomalies=(anomaly,)))

    assert "does not break the rule token-ignored" in problems("token-ignored", read=honest)[0]
    assert "does not break the rule token-dishonest" in problems("token-dishonest", read=honest, write=write)[0]
    assert "does not break the rule token-ignored" in problems("token-ignored", read=write)[0]
    assert "does not break the rule guess" in problems("guess", read=honest)[0]
    assert "cannot be read" in problems("token-ignored")[0]
    assert verify(history, Verdict("token", "invalid")) == ["it shows no anomaly."]
    valid = Token().check(history, Budget(10))
    assert "not 7" in verify(history, msgspec.structs.replace(valid, certificate={"reads": 7}))[0]
    script.write(1, 6, (1, 6))
    assert "older than its node had" in verify(script.history(), valid)[0]
    read(script, 6, (1, 6), (1, 8), token=(1, 9))
    both = msgspec.structs.replace(valid, certificate={"reads": 2})
    assert "before its node had reached the token" in verify(script.history(), both)[0]


def test_a_read_of_true_is_not_a_read_of_the_initial_value_1():
    script = Script()
    read(script, True, (1, 7), (1, 7))
    read(script, 1, (0, 0), (1, 9), token=(1, 7))
    script.header = msgspec.structs.replace(script.header, initial=1)
    history = script.history()
    verdict = Token().check(history, Budget(10))
    assert [anomaly.name for anomaly in verdict.anomalies] == ["token-dishonest"]
    assert verify(history, verdict) == []


def test_a_node_is_not_reported_for_missing_a_value_that_another_served_in_an_earlier_generation():
    script = Script()
    script.write(1, 5, (1, 4))
    script.write(1, 6, (1, 7))
    read(script, 5, (1, 4), (2, 6), token=(1, 7))
    (anomaly,) = check(script).anomalies
    assert anomaly.name == "token-withdrawn"
    assert anomaly.sentence.endswith("served 1.7. Either that version was rolled back, or n3 lacks it.")
