"""Planted mistakes of transactions are found, explained and verified; their corrected twins pass.

A story is a list of transactions, one word a step: "x+1" appends 1 to x, "x=1,2" reads that list, "x:=3" writes 3 and
"x->3" reads 3. A story word "<0" begins the next transaction of process 0 without ending it; "0>" ends it.
"""

import msgspec
import pytest

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.levels import BY_NAME, LEVELS, NEXT_WEAKER, SYNONYMS
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.verdict import Anomaly, Verdict
from tests.support.oracle.rechecked import verify


def step(word):
    if ":=" in word:
        return ["w", word[0], int(word[3:])]
    if "->" in word:
        return ["r", word[0], int(word[3:]) if word[3:] else None]
    if "+" in word:
        return ["append", word[0], int(word[2:])]
    return ["r", word[0], [int(element) for element in word[2:].split(",") if element]]


def history_of(story, **header):
    """ "0 x+1 y=" is a transaction of process 0; "0! x+1" one that failed, "0? x+1" an indeterminate one."""
    events = []

    def emit(process, kind, steps):
        events.append(Op(len(events), None, process, kind, "txn", None, steps))

    for line in story:
        who, *words = line.split()
        done = [step(word) for word in words]
        asked = [[f, key, None] if f == "r" else [f, key, value] for f, key, value in done]
        process = int(who.strip("<>!?"))
        if not who.endswith(">"):
            emit(process, "invoke", asked)
        if not who.startswith("<"):
            kind = {"!": "fail", "?": "info"}.get(who[-1], "ok")
            emit(process, kind, done if kind == "ok" else asked)
    return History(Header(1, "transactions", **header), events)


def judge(history, level=""):
    verdict = Transactions(level).check(history, Budget(10))
    assert verify(history, verdict) == []
    return verdict


# name: story, index and replacement that make the twin, anomaly, broken level, size of the witness, expected text
PLANTED = {
    "own append unseen": (["0 x+1 x="], 0, "0 x+1 x=1", "internal", "read-committed", 1, "left there itself"),
    "own write unseen": (
        ["0 x:=1 x->2", "1 x:=2"],
        0,
        "0 x:=1 x->1",
        "internal",
        "read-committed",
        1,
        "left there itself",
    ),
    "own append seen too early": (["0 x=1 x+1"], 0, "0 x= x+1", "future-read", "read-committed", 1, "only later"),
    "own write seen too early": (["0 x->1 x:=1"], 0, "0 x-> x:=1", "future-read", "read-committed", 1, "only later"),
    "garbage in a list": (["0 x=9"], 0, "0 x=", "garbage-read", "read-uncommitted", 1, "was never written"),
    "garbage in a register": (
        ["0 x:=1", "1 x->9"],
        1,
        "1 x->1",
        "garbage-read",
        "read-uncommitted",
        1,
        "was never written",
    ),
    "an element twice": (["0 x+1", "1 x=1,1"], 1, "1 x=1", "duplicate-elements", "read-uncommitted", 1, "twice"),
    "an element twice, in a list that another contradicts": (
        ["0 x+1", "1 x+2 x+3", "2 x=1,2,3", "3 x=1,1"],
        3,
        "3 x=1,2,3",
        "duplicate-elements",
        "read-uncommitted",
        1,
        "twice",
    ),
    "an element that was there before it was appended": (
        ["0 x+1 x=1,1"],
        0,
        "0 x+1 x=1",
        "duplicate-elements",
        "read-uncommitted",
        1,
        "twice",
    ),
    "an element twice, and the last one missing": (
        ["0 x+1", "1 x+2 x=1,1"],
        1,
        "1 x+2 x=1,2",
        "duplicate-elements",
        "read-uncommitted",
        1,
        "twice",
    ),
    "aborted append": (["0! x+1", "1 x=1"], 1, "1 x=", "G1a", "read-committed", 2, "had failed"),
    "aborted write": (["0! x:=1", "1 x->1"], 1, "1 x->", "G1a", "read-committed", 2, "had failed"),
    "update of what was aborted": (
        ["0! x+1", "1 x+2", "2 x=1,2"],
        2,
        "2 x=2",
        "dirty-update",
        "read-committed",
        3,
        "had failed",
    ),
    "between two appends": (["0 x+1 x+2", "1 x=1"], 1, "1 x=1,2", "G1b", "read-committed", 2, "halfway"),
    "between two writes": (["0 x:=1 x:=2", "1 x->1"], 1, "1 x->2", "G1b", "read-committed", 2, "halfway"),
    "two lists": (
        ["<0 x+1", "1 x+2", "0> x+1", "2 x=1,2", "3 x=2,1"],
        4,
        "3 x=1,2",
        "incompatible-order",
        "read-uncommitted",
        2,
        "Neither is the beginning",
    ),
    "appends the wrong way round": (
        ["0 x+1 x+2", "1 x=2,1"],
        1,
        "1 x=1,2",
        "write-order",
        "read-uncommitted",
        1,
        "does not come before",
    ),
    "two versions in one transaction": (
        ["0 x:=1", "<1 x->1 x->2", "0 x:=2", "1> x->1 x->2"],
        3,
        "1> x->1 x->1",
        "non-repeatable-read",
        "read-atomic",
        1,
        "before that",
    ),
    "a part of a transaction": (
        ["0 x+1 y+2", "1 y= x=1"],
        1,
        "1 y=2 x=1",
        "fractured-read",
        "read-atomic",
        2,
        "which T2 did not see",
    ),
    "an older version than before": (
        ["0 x:=1", "0 x:=2 y:=3", "<1 y->3 x->1", "1> y->3 x->1"],
        3,
        "1> y->3 x->2",
        "non-monotonic-read",
        "monotonic-read-committed",
        2,
        "could see that (wr)",
    ),
    "an effect without its cause": (
        ["0 x+1", "1 x=1 y+2", "2 y=2 x="],
        2,
        "2 y=2 x=1",
        "causality-violation",
        "causal-cerone",
        3,
        "which T",
    ),
    "append lost": (["0 x+1", "1 x="], 1, "1 x=1", "G-single-realtime", "strong-snapshot-isolation", 2, "was over"),
    "append seen, then not": (
        ["0 x+1", "1 x=1", "1 x="],
        2,
        "1 x=1",
        "went-back",
        "causal",
        3,
        "which T",
    ),
    "each missed the other": (
        ["<0 x= y+1", "1 y= x+2", "0> x= y+1"],
        2,
        "0> x=2 y+1",
        "G2-item",
        "serializable",
        2,
        "which T1 did not see",
    ),
    "two updates of one version": (
        ["<0 x= x+1", "1 x= x+2", "0> x= x+1", "2 x=1,2"],
        1,
        "1 x=1 x+2",
        "lost-update",
        "parallel-snapshot-isolation",
        2,
        "one update is lost",
    ),
    "two updates of one register": (
        ["0 x:=1", "<1 x->1 x:=2", "2 x->1 x:=3", "1> x->1 x:=2"],
        2,
        "2 x->2 x:=3",
        "lost-update",
        "parallel-snapshot-isolation",
        2,
        "one update is lost",
    ),
    "a long fork": (
        ["<0 x+1", "<1 y+2", "<2 x=1 y=", "3 x= y=2", "0> x+1", "1> y+2", "2> x=1 y="],
        3,
        "3 x=1 y=2",
        "G-nonadjacent",
        "snapshot-isolation",
        4,
        "did not see",
    ),
    "both in doubt, in two orders": (
        ["0? x+1 y+3", "1? x+2 y+4", "2 x=1,2", "3 y=4,3"],
        3,
        "3 y=3,4",
        "G0",
        "read-committed",
        2,
        "after it",
    ),
    "each read the other": (
        ["<0 x:=1 y->2", "1 y:=2 x->1", "0> x:=1 y->2"],
        1,
        "1 y:=2 x->",
        "G1c",
        "read-committed",
        2,
        "so T2 comes before T1",
    ),
    "an overwritten register": (
        ["0 x:=1", "0 x:=2", "1 x->1"],
        2,
        "1 x->2",
        "G-single-realtime",
        "strong-snapshot-isolation",
        2,
        "follows from others",
    ),
}


@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_mistake_gets_a_small_witness_and_an_explanation(name):
    story, _, _, anomaly_name, level, operations, words = PLANTED[name]
    verdict = judge(history_of(story))
    assert verdict.answer == "invalid"
    assert "broken: " in verdict.summary
    by_name = {anomaly.name: anomaly for anomaly in reversed(verdict.anomalies)}
    anomaly = by_name[anomaly_name]
    assert words in anomaly.sentence
    assert (anomaly.guarantee, len(anomaly.ops)) == (level, operations)
    assert anomaly.culprit in anomaly.ops


@pytest.mark.parametrize("name", PLANTED)
def test_the_twin_of_a_planted_mistake_is_valid(name):
    assert judge(history_of(twin(name))).answer == "valid"


def twin(name):
    story, place, correction, *_ = PLANTED[name]
    return [*story[:place], correction, *story[place + 1 :]]


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_refuses_the_anomaly_on_the_twin(name):
    for anomaly in judge(history_of(PLANTED[name][0])).anomalies:
        assert verify(history_of(twin(name)), Verdict("transactions", "invalid", anomalies=(anomaly,))) != []


@pytest.mark.parametrize("name", PLANTED)
def test_the_verifier_refuses_to_call_a_planted_mistake_valid(name):
    assert verify(history_of(PLANTED[name][0]), judge(history_of(twin(name)))) != []


@pytest.mark.parametrize("name", PLANTED)
def test_a_history_that_breaks_a_level_breaks_all_stronger_ones(name):
    history = history_of(PLANTED[name][0])
    level = PLANTED[name][4]
    for stronger in LEVELS:
        if stronger.implies(BY_NAME[level]):
            assert judge(history, stronger.name).answer == "invalid", stronger


def test_the_verifier_refuses_empty_and_malformed_certificates():
    history = history_of(["0 x+1"])
    assert verify(history, Verdict("transactions", "invalid")) != []
    nothing = Anomaly("x", "y", "z", "k", (0,), 0, "", "txn-cycle", {"ops": [77], "edges": [[1]]})
    assert verify(history, Verdict("transactions", "invalid", anomalies=(nothing,))) != []
    for certificate in ({}, {"level": "serializable", "order": [99]}, {"level": "none", "order": [0]}):
        assert verify(history, Verdict("transactions", "valid", certificate=certificate)) != []


@pytest.mark.parametrize("part", ["order", "schedule", "commits", "versions"])
def test_the_verifier_refuses_a_reversed_order(part):
    story, level = {
        "order": (["0 x+1", "1 x=1"], "strict-serializable"),
        "schedule": (["<0 x= y+1", "1 y= x+2", "0> x= y+1", "1 x=2 y=1"], "strong-snapshot-isolation"),
        "commits": (["0 x:=1", "<1 x->1 x->2", "0 x:=2", "1> x->1 x->2"], "read-committed"),
        "versions": (
            ["<0 x:=1", "1 x->1 x:=2", "0> x:=1", "<2 y= z+1", "3 z= y+2", "2> y= z+1"],
            "parallel-snapshot-isolation",
        ),
    }[part]
    history = history_of(story)
    verdict = judge(history, level)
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
    assert judge(history, "read-uncommitted").answer == answer
    strict = judge(history)
    assert (strict.anomalies[0].guarantee == "read-uncommitted") is (answer == "invalid")
    if answer == "valid":
        claims = [msgspec.structs.replace(anomaly, guarantee="read-uncommitted") for anomaly in strict.anomalies]
        for claim in (claim for claim in claims if claim.rule == "txn-read"):
            assert verify(history, Verdict("transactions", "invalid", anomalies=(claim,))) != []


# ── the levels of Adya and Elle ──────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("story", "weakest_broken"),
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
def test_a_history_breaks_exactly_the_levels_that_imply_its_weakest(story, weakest_broken):
    history = history_of(story)
    for level in LEVELS:
        expected = "invalid" if level.implies(BY_NAME[weakest_broken]) else "valid"
        assert judge(history, level.name).answer == expected, level.name
    assert judge(history).summary.startswith(f"Weakest level broken: {weakest_broken}.")


def test_every_other_name_of_a_level_leads_to_one_that_is_judged():
    for name in (*SYNONYMS, *NEXT_WEAKER.values()):
        assert judge(history_of(["0 x+1"]), name).answer == "valid"


def test_a_level_of_elle_that_cannot_be_decided_is_refused_with_the_next_weaker_one():
    with pytest.raises(UsageError, match="cannot decide the isolation level cursor-stability; it implies read-comm"):
        Transactions("cursor-stability").check(history_of(["0 x+1"]), Budget(1))


# ── undecidable histories ────────────────────────────────────────────────────────────────────────────────────────────

UNDECIDED = {
    "one element twice": (["0 x+1", "1 x+1", "2 x=1"], {}, "more than once"),
    "a register and a list": (["0 x+1", "1 x:=2"], {}, "both written and appended to"),
    "a list that starts as a number": (["0 x=1 x+2"], {"initial": 1}, "a list cannot start as 1"),
    "no real time": (["0 x+1"], {"order": "session", "level": "strict-serializable"}, "nothing is known of real time"),
}


@pytest.mark.parametrize("name", UNDECIDED)
def test_an_undecidable_history_is_unknown_with_a_reason(name):
    story, header, reason = UNDECIDED[name]
    verdict = judge(history_of(story, **header))
    assert verdict.answer == "unknown"
    assert reason in verdict.reason


@pytest.mark.parametrize(
    ("story", "header"),
    [(["0 x:=1", "1 x:=1"], {}), (["0 x+1", "1 x+1", "2 y="], {}), (["0 x:=7", "1 y->7"], {"initial": 7})],
)
def test_a_repeated_value_that_is_never_read_can_be_judged(story, header):
    assert judge(history_of(story, **header)).answer == "valid"


@pytest.mark.parametrize("level", ["read-committed", "snapshot-isolation", "strict-serializable"])
def test_reading_the_initial_value_is_valid_even_if_a_failed_write_had_that_value(level):
    assert judge(history_of(["0! x:=7", "1 x->7"], initial=7), level).answer == "valid"
    verdict = judge(history_of(["0! x:=7", "1 x->7"], initial=6), level)
    assert [anomaly.name for anomaly in verdict.anomalies] == ["G1a"]
    forged = msgspec.structs.replace(verdict, anomalies=verdict.anomalies)
    assert verify(history_of(["0! x:=7", "1 x->7"], initial=7), forged) != []


@pytest.mark.parametrize("level", ["strong-session-serializable", "strong-session-snapshot-isolation", "causal"])
def test_a_session_that_goes_on_after_an_indeterminate_transaction_keeps_its_order(level):
    story = ["0 y:=1", "0? x+3", "0 y->1", "1 x=3"]
    assert judge(history_of(story), level).answer == "valid"
    assert judge(history_of(["0 y:=1", "0? x+3", "0 y->", "1 x=3"]), level).answer == "invalid"
    history = history_of(story)
    verdict = judge(history, level)
    part = "schedule" if "schedule" in verdict.certificate else "order"
    if part == "order" and level != "causal":
        order = verdict.certificate["order"]
        forged = msgspec.structs.replace(verdict, certificate=verdict.certificate | {"order": [*order[1:], order[0]]})
        assert verify(history, forged) != []


def test_the_verdict_is_unknown_if_the_budget_is_spent():
    ticks = iter(range(0, 100_000_000_000, 10_000_000_000))
    verdict = Transactions().check(history_of(["0 x+1"]), Budget(1, now_ns=lambda: next(ticks)))
    assert verdict.answer == "unknown"
    assert "time ran out" in verdict.reason


def test_an_unknown_level_is_refused_with_a_list_of_the_known_ones():
    with pytest.raises(UsageError, match="read-committed, strong-session-read-committed"):
        Transactions("best").check(history_of(["0 x+1"]), Budget(1))


def test_the_level_is_the_option_else_the_header_else_strict_serializable():
    story = ["0 x+1", "1 x="]
    assert judge(history_of(story)).answer == "invalid"
    assert judge(history_of(story, level="serializable")).answer == "valid"
    assert judge(history_of(story, level=("best", "strong-serializable"))).answer == "invalid"
    assert judge(history_of(story, level="serializable"), "strict-serializable").answer == "invalid"
    assert judge(history_of(story, order="session")).answer == "valid"


def test_registers_may_start_with_a_value():
    assert judge(history_of(["0 x->7", "1 x:=8"], initial=7)).answer == "valid"
    assert judge(history_of(["0 x->", "1 x:=8"], initial=7)).answer == "invalid"
