"""Seeded anomalies of transactions are found, explained and verified; their corrected twins pass.

A script is a list of transactions such as "0 x+1 y=": the process, and then one token for each micro-operation.

    x+1     appends 1 to x          0!    the transaction of process 0 fails
    x=1,2   reads the list [1, 2]   0?    it is indeterminate
    x:=3    writes 3                <0    it begins here, and ends later
    x->3    reads 3                 0>    it ends here
"""

from typing import NamedTuple

import msgspec
import pytest

from splitbrain.base.errors import UsageError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.hierarchy import BY_NAME, LEVELS, NEXT_WEAKER, SYNONYMS
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.verification import verify


def parse_step(word):
    key = word[0]
    if ":=" in word:
        return ["w", key, int(word[3:])]
    if word.endswith("->"):
        return ["r", key, None]
    if "->" in word:
        return ["r", key, int(word[3:])]
    if "+" in word:
        return ["append", key, int(word[2:])]
    return ["r", key, [int(element) for element in word[2:].split(",") if element]]


def hide_result(micro_op):
    """Return a micro-operation as its invocation shows it: a read has no value yet."""
    f, key, value = micro_op
    if f == "r":
        return [f, key, None]
    return [f, key, value]


def history_of(counterexample, **header):
    events = []

    def emit(process, kind, steps):
        events.append(Op(index=len(events), process=process, type=kind, f="txn", value=steps))

    for line in counterexample:
        prefix, *words = line.split()
        completed = [parse_step(word) for word in words]
        invoked = [hide_result(micro_op) for micro_op in completed]
        process = int(prefix.strip("<>!?"))
        if not prefix.endswith(">"):
            emit(process, "invoke", invoked)
        if prefix.startswith("<"):
            continue
        if prefix.endswith("!"):
            emit(process, "fail", invoked)
        elif prefix.endswith("?"):
            emit(process, "info", invoked)
        else:
            emit(process, "ok", completed)
    return History(Header(splitbrain=1, model="transactions", **header), events)


def check(history, level=""):
    verdict = Transactions(level).check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


class PlantedAnomaly(NamedTuple):
    counterexample: list[str]
    wrong_line: int
    correction: str  # replaces the wrong line in the valid twin
    anomaly: str
    level: str  # the level that the anomaly violates
    witness_size: int
    phrase: str  # a part of the explanation


PLANTED = {
    "own append unseen": PlantedAnomaly(
        counterexample=["0 x+1 x="],
        wrong_line=0,
        correction="0 x+1 x=1",
        anomaly="internal",
        level="read-committed",
        witness_size=1,
        phrase="had written itself",
    ),
    "own write unseen": PlantedAnomaly(
        counterexample=["0 x:=1 x->2", "1 x:=2"],
        wrong_line=0,
        correction="0 x:=1 x->1",
        anomaly="internal",
        level="read-committed",
        witness_size=1,
        phrase="had written itself",
    ),
    "own append seen too early": PlantedAnomaly(
        counterexample=["0 x=1 x+1"],
        wrong_line=0,
        correction="0 x= x+1",
        anomaly="future-read",
        level="read-committed",
        witness_size=1,
        phrase="its own later write",
    ),
    "own write seen too early": PlantedAnomaly(
        counterexample=["0 x->1 x:=1"],
        wrong_line=0,
        correction="0 x-> x:=1",
        anomaly="future-read",
        level="read-committed",
        witness_size=1,
        phrase="its own later write",
    ),
    "garbage in a list": PlantedAnomaly(
        counterexample=["0 x=9"],
        wrong_line=0,
        correction="0 x=",
        anomaly="garbage-read",
        level="read-uncommitted",
        witness_size=1,
        phrase="was never written",
    ),
    "garbage in a register": PlantedAnomaly(
        counterexample=["0 x:=1", "1 x->9"],
        wrong_line=1,
        correction="1 x->1",
        anomaly="garbage-read",
        level="read-uncommitted",
        witness_size=1,
        phrase="was never written",
    ),
    "an element twice": PlantedAnomaly(
        counterexample=["0 x+1", "1 x=1,1"],
        wrong_line=1,
        correction="1 x=1",
        anomaly="duplicate-elements",
        level="read-uncommitted",
        witness_size=1,
        phrase="twice",
    ),
    "an element twice, in a list that another contradicts": PlantedAnomaly(
        counterexample=["0 x+1", "1 x+2 x+3", "2 x=1,2,3", "3 x=1,1"],
        wrong_line=3,
        correction="3 x=1,2,3",
        anomaly="duplicate-elements",
        level="read-uncommitted",
        witness_size=1,
        phrase="twice",
    ),
    "an element that was there before it was appended": PlantedAnomaly(
        counterexample=["0 x+1 x=1,1"],
        wrong_line=0,
        correction="0 x+1 x=1",
        anomaly="duplicate-elements",
        level="read-uncommitted",
        witness_size=1,
        phrase="twice",
    ),
    "an element twice, and the last one missing": PlantedAnomaly(
        counterexample=["0 x+1", "1 x+2 x=1,1"],
        wrong_line=1,
        correction="1 x+2 x=1,2",
        anomaly="duplicate-elements",
        level="read-uncommitted",
        witness_size=1,
        phrase="twice",
    ),
    "aborted append": PlantedAnomaly(
        counterexample=["0! x+1", "1 x=1"],
        wrong_line=1,
        correction="1 x=",
        anomaly="G1a",
        level="read-committed",
        witness_size=2,
        phrase="had failed",
    ),
    "aborted write": PlantedAnomaly(
        counterexample=["0! x:=1", "1 x->1"],
        wrong_line=1,
        correction="1 x->",
        anomaly="G1a",
        level="read-committed",
        witness_size=2,
        phrase="had failed",
    ),
    "update of what was aborted": PlantedAnomaly(
        counterexample=["0! x+1", "1 x+2", "2 x=1,2"],
        wrong_line=2,
        correction="2 x=2",
        anomaly="dirty-update",
        level="read-committed",
        witness_size=3,
        phrase="had failed",
    ),
    "between two appends": PlantedAnomaly(
        counterexample=["0 x+1 x+2", "1 x=1"],
        wrong_line=1,
        correction="1 x=1,2",
        anomaly="G1b",
        level="read-committed",
        witness_size=2,
        phrase="an intermediate value",
    ),
    "between two writes": PlantedAnomaly(
        counterexample=["0 x:=1 x:=2", "1 x->1"],
        wrong_line=1,
        correction="1 x->2",
        anomaly="G1b",
        level="read-committed",
        witness_size=2,
        phrase="an intermediate value",
    ),
    "two lists": PlantedAnomaly(
        counterexample=["<0 x+1", "1 x+2", "0> x+1", "2 x=1,2", "3 x=2,1"],
        wrong_line=4,
        correction="3 x=1,2",
        anomaly="incompatible-order",
        level="read-uncommitted",
        witness_size=2,
        phrase="Neither is a prefix",
    ),
    "appends the wrong way round": PlantedAnomaly(
        counterexample=["0 x+1 x+2", "1 x=2,1"],
        wrong_line=1,
        correction="1 x=1,2",
        anomaly="write-order",
        level="read-uncommitted",
        witness_size=1,
        phrase="does not come before",
    ),
    "two versions in one transaction": PlantedAnomaly(
        counterexample=["0 x:=1", "<1 x->1 x->2", "0 x:=2", "1> x->1 x->2"],
        wrong_line=3,
        correction="1> x->1 x->1",
        anomaly="non-repeatable-read",
        level="read-atomic",
        witness_size=1,
        phrase="before that",
    ),
    "a part of a transaction": PlantedAnomaly(
        counterexample=["0 x+1 y+2", "1 y= x=1"],
        wrong_line=1,
        correction="1 y=2 x=1",
        anomaly="fractured-read",
        level="read-atomic",
        witness_size=2,
        phrase="which T2 did not see",
    ),
    "an older version than before": PlantedAnomaly(
        counterexample=["0 x:=1", "0 x:=2 y:=3", "<1 y->3 x->1", "1> y->3 x->1"],
        wrong_line=3,
        correction="1> y->3 x->2",
        anomaly="non-monotonic-read",
        level="monotonic-read-committed",
        witness_size=2,
        phrase="could see that (wr)",
    ),
    "an effect without its cause": PlantedAnomaly(
        counterexample=["0 x+1", "1 x=1 y+2", "2 y=2 x="],
        wrong_line=2,
        correction="2 y=2 x=1",
        anomaly="causality-violation",
        level="causal-cerone",
        witness_size=3,
        phrase="which T",
    ),
    "append lost": PlantedAnomaly(
        counterexample=["0 x+1", "1 x="],
        wrong_line=1,
        correction="1 x=1",
        anomaly="G-single-realtime",
        level="strong-snapshot-isolation",
        witness_size=2,
        phrase="completed before",
    ),
    "append seen, then not": PlantedAnomaly(
        counterexample=["0 x+1", "1 x=1", "1 x="],
        wrong_line=2,
        correction="1 x=1",
        anomaly="went-back",
        level="causal",
        witness_size=3,
        phrase="which T",
    ),
    "each missed the other": PlantedAnomaly(
        counterexample=["<0 x= y+1", "1 y= x+2", "0> x= y+1"],
        wrong_line=2,
        correction="0> x=2 y+1",
        anomaly="G2-item",
        level="serializable",
        witness_size=2,
        phrase="which T1 did not see",
    ),
    "two updates of one version": PlantedAnomaly(
        counterexample=["<0 x= x+1", "1 x= x+2", "0> x= x+1", "2 x=1,2"],
        wrong_line=1,
        correction="1 x=1 x+2",
        anomaly="lost-update",
        level="parallel-snapshot-isolation",
        witness_size=2,
        phrase="one update is lost",
    ),
    "two updates of one register": PlantedAnomaly(
        counterexample=["0 x:=1", "<1 x->1 x:=2", "2 x->1 x:=3", "1> x->1 x:=2"],
        wrong_line=2,
        correction="2 x->2 x:=3",
        anomaly="lost-update",
        level="parallel-snapshot-isolation",
        witness_size=2,
        phrase="one update is lost",
    ),
    "a long fork": PlantedAnomaly(
        counterexample=["<0 x+1", "<1 y+2", "<2 x=1 y=", "3 x= y=2", "0> x+1", "1> y+2", "2> x=1 y="],
        wrong_line=3,
        correction="3 x=1 y=2",
        anomaly="G-nonadjacent",
        level="snapshot-isolation",
        witness_size=4,
        phrase="did not see",
    ),
    "both indeterminate, in two orders": PlantedAnomaly(
        counterexample=["0? x+1 y+3", "1? x+2 y+4", "2 x=1,2", "3 y=4,3"],
        wrong_line=3,
        correction="3 y=3,4",
        anomaly="G0",
        level="read-committed",
        witness_size=2,
        phrase="after it",
    ),
    "each read the other": PlantedAnomaly(
        counterexample=["<0 x:=1 y->2", "1 y:=2 x->1", "0> x:=1 y->2"],
        wrong_line=1,
        correction="1 y:=2 x->",
        anomaly="G1c",
        level="read-committed",
        witness_size=2,
        phrase="so T2 comes before T1",
    ),
    "an overwritten register": PlantedAnomaly(
        counterexample=["0 x:=1", "0 x:=2", "1 x->1"],
        wrong_line=2,
        correction="1 x->2",
        anomaly="G-single-realtime",
        level="strong-snapshot-isolation",
        witness_size=2,
        phrase="inferred, not observed",
    ),
}


@pytest.mark.parametrize("name", PLANTED)
def test_a_seeded_bug_gets_a_small_witness_and_an_explanation(name):
    case = PLANTED[name]
    verdict = check(history_of(case.counterexample))
    assert verdict.answer == "invalid"
    assert "violated: " in verdict.summary
    by_name = {anomaly.name: anomaly for anomaly in reversed(verdict.anomalies)}
    anomaly = by_name[case.anomaly]
    assert case.phrase in anomaly.sentence
    assert anomaly.guarantee == case.level
    assert len(anomaly.ops) == case.witness_size
    assert anomaly.decisive_op in anomaly.ops


@pytest.mark.parametrize("name", PLANTED)
def test_the_twin_of_a_seeded_bug_is_valid(name):
    assert check(history_of(make_twin(name))).answer == "valid"


def make_twin(name):
    case = PLANTED[name]
    counterexample = list(case.counterexample)
    counterexample[case.wrong_line] = case.correction
    return counterexample


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_rejects_the_anomaly_on_the_twin(name):
    for anomaly in check(history_of(PLANTED[name].counterexample)).anomalies:
        assert verify(history_of(make_twin(name)), Verdict("transactions", "invalid", anomalies=(anomaly,))) != []


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_rejects_a_valid_verdict_for_a_seeded_bug(name):
    verdict_on_twin = check(history_of(make_twin(name)))
    assert verify(history_of(PLANTED[name].counterexample), verdict_on_twin) != []


@pytest.mark.parametrize("name", PLANTED)
def test_a_history_that_violates_a_level_violates_all_stronger_ones(name):
    history = history_of(PLANTED[name].counterexample)
    level = PLANTED[name].level
    for stronger in LEVELS:
        if stronger.implies(BY_NAME[level]):
            assert check(history, stronger.name).answer == "invalid", stronger


def test_the_verifier_rejects_empty_and_malformed_certificates():
    history = history_of(["0 x+1"])
    assert verify(history, Verdict("transactions", "invalid")) != []
    malformed = Anomaly(
        name="x",
        guarantee="y",
        sentence="z",
        key="k",
        ops=(0,),
        decisive_op=0,
        before="",
        rule="txn-cycle",
        certificate={"ops": [77], "edges": [[1]]},
    )
    assert verify(history, Verdict("transactions", "invalid", anomalies=(malformed,))) != []
    for certificate in ({}, {"level": "serializable", "order": [99]}, {"level": "none", "order": [0]}):
        assert verify(history, Verdict("transactions", "valid", certificate=certificate)) != []


# part of a certificate: (script, a level whose certificate has that part)
CERTIFIED_COUNTEREXAMPLES = {
    "order": (["0 x+1", "1 x=1"], "strict-serializable"),
    "schedule": (["<0 x= y+1", "1 y= x+2", "0> x= y+1", "1 x=2 y=1"], "strong-snapshot-isolation"),
    "commits": (["0 x:=1", "<1 x->1 x->2", "0 x:=2", "1> x->1 x->2"], "read-committed"),
    "versions": (
        ["<0 x:=1", "1 x->1 x:=2", "0> x:=1", "<2 y= z+1", "3 z= y+2", "2> y= z+1", "4 y=2 z=", "5 y= z=1"],
        "parallel-snapshot-isolation",
    ),
}


@pytest.mark.parametrize("part", CERTIFIED_COUNTEREXAMPLES)
def test_the_verifier_rejects_a_reversed_order(part):
    counterexample, level = CERTIFIED_COUNTEREXAMPLES[part]
    history = history_of(counterexample)
    verdict = check(history, level)
    assert part in verdict.certificate
    certificate = msgspec.json.decode(msgspec.json.encode(verdict.certificate))
    if part == "versions":
        certificate[part] = [entry | {"order": entry["order"][::-1]} for entry in certificate[part]]
    else:
        certificate[part].reverse()
    assert verify(history, msgspec.structs.replace(verdict, certificate=certificate)) != []


# ── what is read uncommitted may have been undone ────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("reads", "answer"),
    [
        (["2 x=1,2", "3 y=4,3"], "invalid"),
        (["2 x=1,2", "3 x=2,1"], "invalid"),
        (["2 x=1", "3 x=2"], "invalid"),
        (["2 x=2,1", "3 x=1", "4 y=3,4"], "invalid"),
        (["2 x=5,1,2", "3 x=1,6,2", "4 y=4,3"], "invalid"),
        (["2 x=5,1,2", "3 x=1,6,2", "4 y=3,4"], "valid"),
        (["2 x=1,5,6", "3 x=1,2", "4 y=3,4"], "valid"),
        (["2 x=7,1", "3 x=1,7"], "valid"),
    ],
)
def test_lists_without_the_appends_that_may_have_been_undone_must_fit_one_order(reads, answer):
    history = history_of(["0 x+1 y+3", "1 x+2 y+4", "9! x+5", "8! x+6", "7? x+7", *reads])
    assert check(history, "read-uncommitted").answer == answer
    strict = check(history)
    assert (strict.anomalies[0].guarantee == "read-uncommitted") is (answer == "invalid")
    if answer == "valid":
        for anomaly in strict.anomalies:
            if anomaly.rule == "txn-read":
                forged = msgspec.structs.replace(anomaly, guarantee="read-uncommitted")
                assert verify(history, Verdict("transactions", "invalid", anomalies=(forged,))) != []


# ── the levels of Adya and Elle ──────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("counterexample", "weakest_broken"),
    [
        (["0 x:=1 y->2 y:=1", "1 y:=2 x->1 x:=2"], "read-uncommitted"),
        (["0 x+1", "0 x+2", "1 x=2,1"], "strong-session-read-uncommitted"),
        (["0 x+1", "1 x+2", "2 x=2,1"], "strong-read-uncommitted"),
        (["0 x=1", "0? x+1"], "strong-session-read-committed"),
        (["0 x=1", "1 x+1"], "strong-read-committed"),
        (["0 x+1 y+1", "1 x=1 y="], "monotonic-atomic-view"),
        (["0 x+1 y+1", "1 y= x=1"], "read-atomic"),
        (["0 x+1", "0 x="], "strong-session-read-atomic"),
        (["0 x+1", "1 x="], "strong-snapshot-isolation"),
    ],
)
def test_a_history_violates_exactly_the_levels_that_imply_its_weakest(counterexample, weakest_broken):
    history = history_of(counterexample)
    for level in LEVELS:
        expected = "invalid" if level.implies(BY_NAME[weakest_broken]) else "valid"
        assert check(history, level.name).answer == expected, level.name
    assert check(history).summary.startswith(f"Weakest level violated: {weakest_broken}.")


def test_every_synonym_and_every_suggested_weaker_level_can_be_checked():
    for name in (*SYNONYMS, *NEXT_WEAKER.values()):
        assert check(history_of(["0 x+1"]), name).answer == "valid"


def test_a_level_of_elle_that_cannot_be_decided_is_rejected_with_the_next_weaker_one():
    with pytest.raises(UsageError, match="cannot decide the isolation level cursor-stability; it implies read-comm"):
        Transactions("cursor-stability").check(history_of(["0 x+1"]), Budget(1))


# ── undecidable histories ────────────────────────────────────────────────────────────────────────────────────────────

UNDECIDED = {
    "one element twice": (["0 x+1", "1 x+1", "2 x=1"], {}, "more than once"),
    "a register and a list": (["0 x+1", "1 x:=2"], {}, "both written and appended to"),
    "a list that starts as a number": (["0 x=1 x+2"], {"initial": 1}, "a list cannot start as 1"),
    "no real time": (["0 x+1"], {"order": "session", "level": "strict-serializable"}, "real-time order is unknown"),
}


@pytest.mark.parametrize("name", UNDECIDED)
def test_an_undecidable_history_is_unknown_with_a_reason(name):
    counterexample, header, reason = UNDECIDED[name]
    verdict = check(history_of(counterexample, **header))
    assert verdict.answer == "unknown"
    assert reason in verdict.reason


@pytest.mark.parametrize(
    ("counterexample", "header"),
    [(["0 x:=1", "1 x:=1"], {}), (["0 x+1", "1 x+1", "2 y="], {}), (["0 x:=7", "1 y->7"], {"initial": 7})],
)
def test_a_repeated_value_that_is_never_read_can_be_checked(counterexample, header):
    assert check(history_of(counterexample, **header)).answer == "valid"


@pytest.mark.parametrize("level", ["read-committed", "snapshot-isolation", "strict-serializable"])
def test_reading_the_initial_value_is_valid_even_if_a_failed_write_had_that_value(level):
    assert check(history_of(["0! x:=7", "1 x->7"], initial=7), level).answer == "valid"
    verdict = check(history_of(["0! x:=7", "1 x->7"], initial=6), level)
    assert [anomaly.name for anomaly in verdict.anomalies] == ["G1a"]
    assert verify(history_of(["0! x:=7", "1 x->7"], initial=7), verdict) != []


@pytest.mark.parametrize("level", ["strong-session-serializable", "strong-session-snapshot-isolation", "causal"])
def test_a_session_that_continues_after_an_indeterminate_transaction_keeps_its_order(level):
    counterexample = ["0 y:=1", "0? x+3", "0 y->1", "1 x=3"]
    assert check(history_of(counterexample), level).answer == "valid"
    assert check(history_of(["0 y:=1", "0? x+3", "0 y->", "1 x=3"]), level).answer == "invalid"
    history = history_of(counterexample)
    verdict = check(history, level)
    if "schedule" not in verdict.certificate and level != "causal":
        order = verdict.certificate["order"]
        forged = msgspec.structs.replace(verdict, certificate=verdict.certificate | {"order": [*order[1:], order[0]]})
        assert verify(history, forged) != []


def test_the_verdict_is_unknown_after_a_timeout():
    ticks = iter(range(0, 100_000_000_000, 10_000_000_000))  # 10 s pass between two readings of the clock
    verdict = Transactions().check(history_of(["0 x+1"]), Budget(1, now_ns=lambda: next(ticks)))
    assert verdict.answer == "unknown"
    assert "time ran out" in verdict.reason


def test_an_unknown_level_is_rejected_with_a_list_of_the_known_ones():
    with pytest.raises(UsageError, match="read-committed, strong-session-read-committed"):
        Transactions("best").check(history_of(["0 x+1"]), Budget(1))


def test_the_level_is_the_option_else_the_header_else_strict_serializable():
    counterexample = ["0 x+1", "1 x="]
    assert check(history_of(counterexample)).answer == "invalid"
    assert check(history_of(counterexample, level="serializable")).answer == "valid"
    assert check(history_of(counterexample, level=("best", "strong-serializable"))).answer == "invalid"
    assert check(history_of(counterexample, level="serializable"), "strict-serializable").answer == "invalid"
    assert check(history_of(counterexample, order="session")).answer == "valid"


def test_registers_may_start_with_a_value():
    assert check(history_of(["0 x->7", "1 x:=8"], initial=7)).answer == "valid"
    assert check(history_of(["0 x->", "1 x:=8"], initial=7)).answer == "invalid"


@pytest.mark.parametrize("script", [["0 x->1", "1! x:=1", "2 x->1"], ["0 x=1", "1! x+1", "2 x+2", "2 x=1,2"]])
def test_a_read_before_its_failed_writer_began_violates_every_level(script):
    for level in ("read-uncommitted", "serializable"):
        found = {anomaly.name: anomaly.guarantee for anomaly in check(history_of(script), level).anomalies}
        assert found["garbage-read"] == "read-uncommitted"
        assert "G1a" not in found
    assert check(history_of(script, order="session"), "read-uncommitted").answer == "valid"
