"""Verifying and explaining a verdict from a part of the history agrees with doing so from all of it."""

from collections import Counter
from random import Random

from msgspec.structs import replace

from splitbrain.checkers.certificates import transactions as verifier
from splitbrain.checkers.certificates.events import operations
from splitbrain.checkers.certificates.transaction_facts import TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LEVELS
from splitbrain.checkers.certificates.transaction_orders import list_order_problems
from splitbrain.checkers.certificates.transaction_replay import is_serial_order
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.missing_appends import READS_MIN, find_missing_appends
from splitbrain.history import Header, History
from tests.support.oracle.random_transactions import made
from tests.support.torture import some_and_many


def make_history(seed):
    events, _ = made(seed)
    return History(Header(1, "transactions"), events)


def change_one_value(random, history):
    events = list(history.events)
    event = random.choice([event for event in events if event.type == "ok"] or events)
    micro_ops = list(event.value)
    place = random.randrange(len(micro_ops))
    micro_ops[place] = [*micro_ops[place][:2], random.choice((None, [], 1, 2, True, 1.0, [1], [True], [2], [1, 2]))]
    events[event.index] = replace(event, value=micro_ops)
    return History(history.header, events)


@some_and_many(600)
def test_the_replay_confirms_the_same_orders_as_the_whole_verifier(seeds):
    results = Counter()
    for seed in seeds:
        random = Random(seed)
        history = make_history(seed)
        order = list(Transactions("serializable").check(history, Budget()).certificate.get("order", ()))
        while order and random.random() < 0.4:
            index = order.pop(random.randrange(len(order)))
            other = random.choice(history.operations.invoke.tolist())
            place = random.randint(0, len(order))
            order[place:place] = random.choice(([index], [index], [], [index, other]))
        is_changed = random.random() < 0.3
        if is_changed:
            history = change_one_value(random, history)
        for level in ("serializable", "strong-session-serializable", "strict-serializable"):
            expected = not next(list_order_problems(TxnHistory(history), {"level": level, "order": order}), "")
            actual = is_serial_order(history, order, LEVELS[level])
            assert actual <= expected if is_changed else actual == expected, (seed, level)
            results[actual] += 1
    assert min(results[True], results[False]) > len(seeds) / 4, results


@some_and_many(600)
def test_the_related_transactions_confirm_the_same_anomalies_as_all(seeds, monkeypatch):
    refuted = Counter()
    for seed in seeds:
        history = make_history(seed)
        verdict = Transactions().check(history, Budget())
        if verdict.answer == "invalid":
            changed = change_one_value(Random(seed), history)
            problems = verify(changed, verdict, Transactions())
            with monkeypatch.context() as patch:
                patch.setattr(verifier, "read_related", lambda *_: None)
                assert problems == verify(changed, verdict, Transactions()), seed
            refuted[bool(problems)] += 1
    assert min(refuted[True], refuted[False]) > len(seeds) / 50, refuted


def test_usual_verdicts_are_confirmed_without_all_transactions_in_memory(monkeypatch):
    monkeypatch.setattr(verifier, "TxnHistory", None)
    rules = set()
    for history in map(make_history, range(100)):
        verdict = Transactions().check(history, Budget())
        is_usual = all(
            anomaly.rule == "txn-read"
            or (anomaly.rule == "txn-cycle" and "cm" not in str(anomaly.certificate["edges"]))
            for anomaly in verdict.anomalies
        )
        if is_usual:
            assert verify(history, verdict, Transactions()) == []
            rules.update([anomaly.rule for anomaly in verdict.anomalies] or [verdict.answer])
    assert rules >= {"valid", "txn-read", "txn-cycle"}


def list_missing_appends(history):
    micro_ops = [(op, *micro_op) for op in operations(history) if op.kind == "ok" for micro_op in op.result]
    if any(f == "w" for _, f, _, _ in micro_ops):
        return
    for writer, _, key, element in (micro_op for micro_op in micro_ops if micro_op[1] == "append"):
        reads = [(op, value or []) for op, f, other, value in micro_ops if (f, other) == ("r", key)]
        since = max([writer.response, *(op.invoke for op, elements in reads if element in elements)])
        if later := [op for op, _ in reads if op.invoke > since]:
            reader = next((op for op in later if op.session == writer.session), later[0])
            name = "lost-append" if len(later) >= READS_MIN else "missed-append"
            yield name, writer.invoke, reader.invoke, key, element


@some_and_many(1_000)
def test_missing_appends_match_their_definition(seeds):
    found = 0
    for seed in seeds:
        history = make_history(seed)
        actual = [
            (symptom.kind.name, case.earlier, case.decisive_op, case.key, case.value)
            for symptom in find_missing_appends(history, None)
            for case in symptom.cases
        ]
        assert sorted(actual) == sorted(list_missing_appends(history)), seed
        found += bool(actual)
    assert found > len(seeds) / 50
