"""Isolation levels of registers whose values repeat, against their definitions; all certificates hold."""

from itertools import combinations

import msgspec
import pytest

from splitbrain.checkers.certificates.repeated_values import WitnessOrders
from splitbrain.checkers.certificates.transaction_facts import TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LEVELS
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions import checker, window, witness
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.window import CHECK_INTERVAL, WINDOW
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.comparisons.repeated_values import check, compare_items, compare_ranges
from tests.support.oracle import repeated_values as oracle
from tests.support.oracle.random_registers import initial_for, made
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many


@pytest.mark.extended
@some_and_many(1_000, least=1_000)
def test_levels_match_their_definitions_where_values_repeat(seeds):
    compare_items(seeds)


@pytest.mark.extended
@some_and_many(1_000, least=1_000)
def test_levels_match_their_definitions_where_ranges_and_predicates_are_read(seeds):
    compare_ranges(seeds)


def build_witness(facts, txns, level):
    """Return the verifier's witness of some transactions, with all their reads that no other transaction explains."""
    certificate = {"ops": [txn.invoke for txn in txns], "reads": []}
    without_reads = WitnessOrders(facts, certificate, LEVELS[level])
    reads = []
    for txn in txns:
        for read in txn.reads:
            if not without_reads.has_other_writer(txn, read):
                reads.append(
                    [txn.invoke, read.micro_op, msgspec.json.decode(read.key), msgspec.json.decode(read.value)]
                )
    return WitnessOrders(facts, certificate | {"reads": reads}, LEVELS[level])


def list_unfailed(facts):
    return [txn for txn in facts.txns.values() if txn.kind != "fail"]


def sequential(*steps):
    """Return the events of one transaction for each (process, micro-operation), one after the other."""
    events = []
    for process, step in steps:
        for kind in ("invoke", "ok"):
            events.append(Op(index=len(events), process=process, type=kind, f="txn", value=[step]))
    return events


def overlapping(*transactions):
    """Return the events of overlapping transactions, given their micro-operations with results."""
    events = []
    for kind in ("invoke", "ok"):
        for process, steps in enumerate(transactions):
            events.append(Op(index=len(events), process=process, type=kind, f="txn", value=steps))
    return events


def draw_cases(seeds, levels, most):
    for seed in seeds:
        events = made(seed, most, ranges=True, initial=initial_for(seed))
        level = levels[seed // 5 % len(levels)]
        yield (
            seed,
            level,
            History(Header(splitbrain=1, model="transactions", initial=initial_for(seed), level=level), events),
        )


ORDERED = [level for level in oracle.LEVELS if not level.endswith(("read-uncommitted", "repeatable-read"))]


@some_and_many(400)
def test_no_proof_has_fewer_transactions_than_the_witness(seeds, monkeypatch):
    monkeypatch.setattr(witness, "NAMED_MAX", 0)  # no writers that are named only for the sentence
    monkeypatch.setattr(checker, "WEAKER_WITH_REPEATS_MAX", 0)
    witnesses = 0
    for seed, level, history in draw_cases(seeds, ORDERED, most=8):
        anomalies = Transactions().check(history, Budget(600)).anomalies
        if anomalies and anomalies[0].rule == "txn-witness":
            facts = TxnHistory(history)
            witnesses += 1
            fewer = combinations(list_unfailed(facts), len(anomalies[0].ops) - 1)
            assert not any(build_witness(facts, txns, level).is_confirmed() for txns in fewer), seed
    seeds.note(witnesses)
    assert witnesses > len(seeds) / 50


@some_and_many(1_000)
def test_the_verifier_derives_a_cycle_only_where_there_is_no_order(seeds):
    cycles = 0
    for seed, level, history in draw_cases(seeds, ORDERED, most=5):
        facts = TxnHistory(history)
        if build_witness(facts, list_unfailed(facts), level).has_forced_cycle():
            cycles += 1
            assert not oracle.holds(history.events, level, history.header.initial), seed
    seeds.note(cycles)
    assert cycles > len(seeds) / 10


@some_and_many(260)
def test_a_run_is_stopped_only_for_a_violation_of_the_whole_history(seeds, monkeypatch):
    for name, value in {"WINDOW": 2, "CHECK_INTERVAL": 2, "CHECK_S": 600}.items():
        monkeypatch.setattr(window, name, value)
    stopped = 0
    for seed, level, history in draw_cases(seeds, ["strict-serializable", "strong-snapshot-isolation"], most=7):
        if any(map(Transactions().watch(history.header).event, history.events)):
            stopped += 1
            assert not oracle.holds(history.events, level, history.header.initial), seed
    seeds.note(stopped)
    assert stopped > len(seeds) / 20


def test_without_real_time_a_run_is_not_stopped_for_a_read_that_a_later_write_explains(monkeypatch):
    monkeypatch.setattr(window, "CHECK_INTERVAL", 1)
    events = sequential((0, ["r", "x", 1]), (0, ["w", "x", 1]))
    assert check(events, "serializable") == "valid"
    assert not any(
        map(Transactions().watch(Header(splitbrain=1, model="transactions", level="serializable")).event, events)
    )


def stale_read(key):
    """Process 1 reads 1 from a key after process 0 had replaced it by 2; each value is written twice."""
    return sequential(
        (0, ["w", key, 1]), (0, ["w", key, 1]), (0, ["w", key, 2]), (0, ["w", key, 2]), (1, ["r", key, 1])
    )


def test_a_stale_read_is_explained_by_the_fewest_transactions():
    (anomaly,) = (
        Transactions().check(History(Header(splitbrain=1, model="transactions"), stale_read("x")), Budget(60)).anomalies
    )
    assert anomaly.name == "G-single-realtime"
    assert anomaly.sentence.startswith(
        "T4 read x = 1. Only T1 and T2 wrote 1, and T3 overwrote it with 2 before T4 began."
    )


# the beginning of the explanation: (the weakest level that is violated, events)
PHANTOMS = {
    "T1 found no c from a to d and wrote b = 1. T2 found no b from a to d and wrote c = 1.": (
        "serializable",
        overlapping([["rr", ["a", "d"], {}], ["w", "b", 1]], [["rr", ["a", "d"], {}], ["w", "c", 1]], [["w", "e", 1]]),
    ),
    "T1 found no b with a value > 9 and wrote a = 10. T2 found no a with a value > 9 and wrote b = 11.": (
        "serializable",
        overlapping([["rp", [">", 9], {}], ["w", "a", 10]], [["rp", [">", 9], {}], ["w", "b", 11]]),
    ),
    "T1 read b = 1, and before that it found no b from a to d.": (
        "read-atomic",
        overlapping([["rr", ["a", "d"], {}], ["rr", ["a", "d"], {"b": 1}]], [["w", "b", 1]]),
    ),
    "T2 found no b from a to d. T1 had written b = 7 before T2 began.": (
        "strong-snapshot-isolation",
        sequential((0, ["w", "b", 7]), (1, ["rr", ["a", "d"], {}])),
    ),
}


@pytest.mark.parametrize("sentence", PHANTOMS)
def test_a_phantom_is_named_with_the_transactions_that_show_it(sentence):
    level, events = PHANTOMS[sentence]
    history = History(Header(splitbrain=1, model="transactions"), events)
    verdict = Transactions().check(history, Budget(60))
    assert verify(history, verdict) == []
    (anomaly,) = verdict.anomalies
    assert anomaly.name == "phantom"
    assert anomaly.guarantee == level
    assert anomaly.sentence.startswith(sentence)


@pytest.mark.parametrize("sentence", PHANTOMS)
def test_repeatable_read_allows_a_phantom(sentence):
    _, events = PHANTOMS[sentence]
    history = History(Header(splitbrain=1, model="transactions"), events)
    assert check(history.events, "repeatable-read") == "valid"
    verdict = Transactions().check(history, Budget(60))
    assert verify(history, msgspec.structs.replace(verdict, certificate={"level": "repeatable-read"}))


def test_repeatable_read_forbids_write_skew_on_the_rows_of_a_range():
    rows = {"a": 1, "b": 2}
    read = ["rr", ["a", "d"], rows]
    history = History(
        Header(splitbrain=1, model="transactions", initial=rows),
        overlapping([read, ["w", "a", 0]], [read, ["w", "b", 0]]),
    )
    verdict = Transactions("repeatable-read").check(history, Budget(60))
    assert verify(history, verdict) == []
    assert verdict.summary.startswith("Weakest level violated: repeatable-read. Also violated: ")


NO_ROWS = {}
BOTH_ROWS = {"b": 1, "c": 1}


@pytest.mark.parametrize("results", [(NO_ROWS, BOTH_ROWS), (BOTH_ROWS, NO_ROWS), (NO_ROWS, BOTH_ROWS, NO_ROWS)])
def test_a_phantom_is_counted_once(results):
    scans = [["rr", ["a", "d"], rows] for rows in results]
    history = History(Header(splitbrain=1, model="transactions"), overlapping(scans, [["w", "b", 1], ["w", "c", 1]]))
    verdict = Transactions().check(history, Budget(60))
    assert [anomaly.name for anomaly in verdict.anomalies] == ["phantom"]
    assert verdict.counts["anomalies"] == 1


def test_a_certificate_that_names_another_range_is_rejected():
    _, events = next(iter(PHANTOMS.values()))
    history = History(Header(splitbrain=1, model="transactions"), events)
    verdict = Transactions().check(history, Budget(60))
    (anomaly,) = verdict.anomalies
    reads = [[op, step, "e", value] for op, step, _, value in anomaly.certificate["reads"]]
    other = msgspec.structs.replace(anomaly, certificate=anomaly.certificate | {"reads": reads})
    assert verify(history, msgspec.structs.replace(verdict, anomalies=(other,)))


def test_ranges_beside_lists_are_left_undecided():
    events = overlapping([["append", "b", 1]], [["rr", ["a", "d"], {}]])
    verdict = Transactions().check(History(Header(splitbrain=1, model="transactions"), events), Budget(60))
    assert verdict.answer == "unknown"
    assert verdict.reason == "ranges are checked only where no key holds a list."


def test_a_run_is_stopped_at_the_first_violation_in_bounded_memory():
    watch = Transactions().watch(Header(splitbrain=1, model="transactions"))
    quiet = []
    for number in range(WINDOW // 2):
        quiet += stale_read(f"k{number}")[:8]  # only the four writes
    anomalies = []
    for index, op in enumerate([*quiet, *stale_read("x"), *quiet[: 4 * CHECK_INTERVAL]]):
        anomalies += watch.event(msgspec.structs.replace(op, index=index))
        assert watch.held() <= WINDOW + 1
        if anomalies:
            break
    assert [anomaly.key for anomaly in anomalies] == ["x"]
    assert anomalies[0].decisive_op == len(quiet) + 8


def test_an_order_of_commits_does_not_certify_serializability():
    write_skew = overlapping([["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 1]])
    history = History(Header(splitbrain=1, model="transactions"), write_skew)
    verdict = Transactions("causal").check(history, Budget(60))
    for level, refused in (("causal", False), ("serializable", True)):
        certificate = {"level": level, "commits": [0, 1], "writers": []}
        assert bool(verify(history, msgspec.structs.replace(verdict, certificate=certificate))) == refused
