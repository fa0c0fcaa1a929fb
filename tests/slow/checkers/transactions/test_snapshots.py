"""Snapshot isolation is decided at any size, and allowed cycles hide no anomaly."""

from collections import Counter
from itertools import count
from random import Random

import pytest

from splitbrain.checkers.certificates.transaction_facts import TxnHistory
from splitbrain.checkers.certificates.transaction_levels import LEVELS
from splitbrain.checkers.certificates.transaction_orders import list_order_problems
from splitbrain.checkers.certificates.transaction_replay import is_schedule
from splitbrain.checkers.transactions import checker, cycles, dependencies, dependency_graph, precedence, strong
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.comparisons.transactions import check
from tests.support.oracle import transactions as oracle
from tests.support.torture import some_and_many

SNAPSHOT_LEVELS = [f"{prefix}snapshot-isolation" for prefix in oracle.ORDERS]


def run_on_snapshots(random, length, write, *, keys="uvwxyz", clients=5, conflict_rate=0.0):
    """Return the events of transactions that read at their invocation, and commit at their completion.

    They satisfy strong snapshot isolation, unless `conflict_rate` lets two writers of a key overlap.
    """
    events, state, running, values = [], {}, {}, count(1)
    while length or running:
        process = random.randrange(clients)
        if process in running:
            if random.random() < 0.7:
                continue
            steps, kind = running.pop(process), "ok" if random.random() < 0.9 else "info"
            for f, key, value in steps:
                if f == write:
                    state[key] = value if f == "w" else [*state.get(key, ()), value]
        else:
            locked = {key for steps in running.values() for f, key, _ in steps if f == write}
            chosen = random.sample(keys, random.randint(2, 4))
            if not length or (chosen[0] in locked and random.random() >= conflict_rate):
                continue
            length -= 1
            read = chosen if random.random() < 0.2 else chosen[1:]
            running[process] = [*(["r", key, state.get(key)] for key in read), [write, chosen[0], next(values)]]
            steps, kind = running[process], "invoke"
        events.append(Op(index=len(events), process=process, type=kind, f="txn", value=steps))
    return events


def add_concurrent(events, transactions):
    for kind in ("invoke", "ok"):
        for process, steps in enumerate(transactions, 100):
            events.append(Op(index=len(events), process=process, type=kind, f="txn", value=steps))
    return events


@some_and_many(400)
def test_overlapping_transactions_agree_with_brute_force(seeds, monkeypatch):
    monkeypatch.setattr(cycles, "BITS_MAX", 2)
    answers = Counter()
    for seed in seeds:
        random = Random(seed)
        write = random.choice(("append", "append", "w"))
        level = random.choice((*SNAPSHOT_LEVELS, "parallel-snapshot-isolation", "serializable"))
        events = run_on_snapshots(random, random.randint(3, 6), write, conflict_rate=0.5)
        expected = oracle.holds(events, level, frozenset("uvwxyz" if write == "append" else ""))
        with monkeypatch.context() as patch:
            if random.random() < 0.5:
                patch.setattr(dependencies, "EDGES_PER_MICRO_OP_MAX", 0)  # use hubs
            if write == "w" and random.random() < 0.5:
                patch.setattr(strong, "NODES_MAX", 0)
            assert check(events, level).answer == ("valid" if expected else "invalid"), (seed, level)
        answers[expected] += 1
    seeds.note(answers[False])
    assert min(answers[True], answers[False]) > len(seeds) / 10, answers


@some_and_many(200)
def test_any_order_of_unread_appends_is_found_or_refuted(seeds):
    """These histories are too long for brute force, but `check` verifies both verdicts."""
    answers = Counter()
    for seed in seeds:
        random = Random(seed)
        events = run_on_snapshots(random, 24, "append", keys=range(24), clients=24, conflict_rate=1)
        verdict = check(events, random.choice(SNAPSHOT_LEVELS))
        answers.update({verdict.answer, *(anomaly.rule for anomaly in verdict.anomalies)})
    assert answers["unknown"] == 0
    assert min(answers["valid"], answers["txn-proof"]) > len(seeds) / 20, answers


@some_and_many(200)
def test_the_replay_confirms_the_same_schedules_as_the_whole_verifier(seeds):
    results = Counter()
    for seed in seeds:
        random = Random(seed)
        events = run_on_snapshots(random, 6, random.choice(("append", "w")), clients=3, conflict_rate=0.2)
        history = History(Header(1, "transactions"), events)
        invocations = {}
        order = []
        for op in events:
            if op.type == "invoke":
                invocations[op.process] = op.index
            order.append(invocations[op.process])
        order.insert(random.randrange(len(order)), order.pop(random.randrange(len(order))))
        schedule = [[index, int(index in order[:place])] for place, index in enumerate(order)]
        for level in SNAPSHOT_LEVELS:
            expected = not next(list_order_problems(TxnHistory(history), {"level": level, "schedule": schedule}), "")
            assert is_schedule(history, schedule, LEVELS[level]) == expected, (seed, level)
            results[expected] += 1
    assert min(results[True], results[False]) > len(seeds) / 4, results


@pytest.fixture
def low_limits(monkeypatch):
    """Make a history of 200 transactions exceed every limit."""
    monkeypatch.setattr(strong, "NODES_MAX", 20)
    monkeypatch.setattr(strong, "WINDOW", 20)
    monkeypatch.setattr(precedence, "CELLS_MAX", 10_000)
    monkeypatch.setattr(dependency_graph, "COMPONENTS_MAX", 1)
    monkeypatch.setattr(checker, "WEAKER_MAX", 20)
    monkeypatch.setattr(checker, "WEAKER_WITH_REPEATS_MAX", 20)


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize("write", ["append", "w"])
def test_a_long_history_with_write_skews_violates_only_serializability(write):
    events = run_on_snapshots(Random(1), 200, write)
    for level in (*SNAPSHOT_LEVELS, "parallel-snapshot-isolation", "causal-cerone"):
        assert check(events, level).answer == "valid", level
    assert check(events, "serializable").summary.startswith("Weakest level violated: serializable.")


A, B = ["append", "a", 1], ["append", "b", 1]
HIDDEN = {
    "read-committed": [[A, ["r", "b", [1]]], [B, ["r", "a", [1]]]],
    "monotonic-atomic-view": [[A], [["append", "a", 2], B], [["r", "b", [1]], ["r", "a", [1]]]],
    "read-atomic": [[["w", "a", 1], ["w", "b", 1]], [["w", "a", 2], ["w", "b", 2]], [["r", "a", 1], ["r", "b", 2]]],
    "parallel-snapshot-isolation": [[A, B], [["r", "a", []], ["append", "b", 2]], [["r", "b", [1, 2]]]],
    "snapshot-isolation": [[A], [B], [["r", "a", [1]], ["r", "b", []]], [["r", "a", []], ["r", "b", [1]]]],
}


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize("level", ["snapshot-isolation", "serializable"])
@pytest.mark.parametrize("weakest", HIDDEN)
def test_write_skews_hide_no_worse_anomaly(weakest, level):
    write = HIDDEN[weakest][0][0][0]
    events = add_concurrent(run_on_snapshots(Random(1), 200, write), HIDDEN[weakest])
    assert check(events, level).summary.startswith(f"Weakest level violated: {weakest}.")


@pytest.mark.usefixtures("low_limits")
def test_blind_writes_among_lists_are_refuted_in_a_window():
    events = add_concurrent(run_on_snapshots(Random(1), 200, "append"), HIDDEN["read-atomic"])
    assert "txn-proof" in {anomaly.rule for anomaly in check(events, "snapshot-isolation").anomalies}


def test_a_guessed_version_order_changes_no_verdict(monkeypatch):
    monkeypatch.setattr(checker, "GUESS_MIN", 0)
    for seed in range(150):
        events = run_on_snapshots(Random(seed), 5, "w")
        for level in ("strong-snapshot-isolation", "serializable"):
            assert (check(events, level).answer == "valid") == oracle.holds(events, level, set()), (seed, level)


@pytest.mark.usefixtures("low_limits")
def test_a_guessed_version_order_needs_no_search(monkeypatch):
    monkeypatch.delattr(checker._IsolationCheck, "_check_registers")
    assert check(run_on_snapshots(Random(1), 600, "w"), "snapshot-isolation").answer == "valid"
