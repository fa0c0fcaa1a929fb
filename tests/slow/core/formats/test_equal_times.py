"""Events with equal times and no index: those of one process keep their order, those of different ones may overlap."""

import json
import random
from itertools import chain, pairwise, permutations

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.formats import reader
from splitbrain.harness.analysis import equal_times
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.cli import main


def make_log(process, *operations):
    """The events of one client. Each operation is (f, value, begin, end)."""
    events = []
    for f, value, begin, end in operations:
        argument = None if f == "read" else value
        events.append({"process": process, "type": "invoke", "f": f, "value": argument, "time": begin})
        events.append({"process": process, "type": "ok", "f": f, "value": value, "time": end})
    return events


def write_events(path, events):
    path.write_text("".join(json.dumps(event) + "\n" for event in events))


# Exit codes of `splitbrain check`.
VALID = 0
VIOLATION = 1
INCONCLUSIVE = 2

OWN_WRITE_MISSED = make_log(0, ("write", 1, 1, 5), ("read", None, 5, 9))
# Each case has the logs of its clients and the expected exit code.
CASES = {
    "own write": ([OWN_WRITE_MISSED, make_log(1, ("write", 7, 20, 30))], VIOLATION),
    "own write, beside another tie": (
        [OWN_WRITE_MISSED, make_log(1, ("read", None, 1, 5), ("read", None, 5, 6))],
        VIOLATION,
    ),
    "own write of no duration": (
        [make_log(0, ("write", 1, 5, 5), ("read", None, 5, 5)), make_log(1, ("read", None, 5, 5))],
        VIOLATION,
    ),
    "write of another": ([make_log(0, ("write", 1, 1, 5)), make_log(1, ("read", None, 5, 9))], VALID),
    "write of another, who goes on": (
        [make_log(0, ("write", 1, 1, 5), ("read", 1, 5, 9)), make_log(1, ("read", None, 5, 9))],
        VALID,
    ),
    "both go on": (
        [make_log(0, ("write", 1, 1, 5), ("read", 1, 5, 9)), make_log(1, ("read", None, 1, 5), ("read", None, 5, 9))],
        VALID,
    ),
    "each reads its own write": (
        [make_log(0, ("write", 1, 1, 5), ("read", 1, 5, 9)), make_log(1, ("write", 2, 1, 5), ("read", 2, 5, 9))],
        VALID,
    ),
    "both go on, and a later read is stale": (
        [
            make_log(0, ("write", 1, 1, 5), ("write", 2, 5, 9)),
            make_log(1, ("read", 1, 1, 5), ("read", 1, 5, 6), ("read", 1, 20, 21)),
        ],
        VIOLATION,
    ),
}


@pytest.mark.parametrize("is_long", [False, True])
@pytest.mark.parametrize("name", CASES)
def test_the_order_in_which_logs_were_joined_does_not_matter(name, is_long, tmp_path, monkeypatch):
    if is_long:
        monkeypatch.setattr(reader, "LONG", 0)
    logs, expected_code = CASES[name]
    joined = [list(chain(*order)) for order in permutations(logs)]
    by_time = [sorted(events, key=lambda event: event["time"]) for events in joined]
    path = tmp_path / "history.jsonl"
    for events in joined + by_time:
        write_events(path, events)
        assert main(["check", str(path), "--json"]) == expected_code


def check_logs(path, model, logs):
    write_events(path, chain(*logs))
    budget = Budget(600)

    def check_order(history):
        return analyze(history, [Linearizability(model)], budget)

    history = reader.read_history(path, {"model": model})
    _, result = equal_times.check_with_ties(history, check_order, budget)
    assert bool(result.findings) == (result.outcome == "violation")
    return result.outcome


def rename(logs):
    """The same logs, joined in the opposite order and under other names."""
    renamed = []
    for process, events in enumerate(reversed(logs)):
        renamed.append([{**event, "process": process} for event in events])
    return renamed


def draw_logs(rng, change):
    """Two or three clients, whose operations mostly end and begin at time 1. One change and one read are certain."""
    logs = []
    for process in range(rng.choice((2, 2, 2, 3))):
        timetables = [(0, 1, 2), (0, 1, 1), (0, 1, 2, 2)] if process == 0 else [(0, 1, 2)]
        times = rng.choice(timetables)
        operations = []
        for begin, end in pairwise(times):
            f = rng.choice((change, "read"))
            values = (1, 1, 2, 3) if f == "read" else (1, 2)
            operations.append((f, rng.choice(values), begin, end))
        logs.append(make_log(process, *operations))
    logs[0] += make_log(0, (change, 1, 5, 6))
    if change == "write":
        logs[1] += make_log(1, ("read", 1, 5, 6))
    return logs


def is_possible(logs, state, running=()):
    """Decide by brute force whether some order of the events, with an instant for each operation, explains all reads.

    `running` has the clients whose operation has begun and not yet taken effect.
    """
    if not any(logs):
        return True
    now = min(events[0]["time"] for events in logs if events)
    for client, events in enumerate(logs):
        if client in running:
            # Let the client's operation take effect now.
            f = events[0]["f"]
            value = events[0]["value"]
            if f == "read" and value != state:
                continue
            next_state = {"read": state, "write": value, "add": state + value}[f]
            others = tuple(other for other in running if other != client)
            if is_possible(logs, next_state, others):
                return True
        elif events and events[0]["time"] == now:
            # Let the client's next event happen now.
            begun = (client,) if events[0]["type"] == "invoke" else ()
            remaining = list(logs)
            remaining[client] = events[1:]
            if is_possible(remaining, state, running + begun):
                return True
    return False


@pytest.mark.parametrize("tries_every_order", [True, False])
@pytest.mark.parametrize(("model", "change"), [("register", "write"), ("counter", "add")])
def test_the_verdict_agrees_with_brute_force_over_all_orders(model, change, tries_every_order, tmp_path, monkeypatch):
    if not tries_every_order:
        monkeypatch.setattr(equal_times, "ORDERS_MAX", 0)
    path = tmp_path / "history.jsonl"
    seen = set()
    for seed in range(16):
        logs = draw_logs(random.Random(seed), change)
        outcome = check_logs(path, model, logs)
        expected = "valid" if is_possible(logs, 0) else "violation"
        allowed = {expected, "untested"}
        if not tries_every_order:
            allowed.add("inconclusive")
        assert outcome in allowed, seed
        assert check_logs(path, model, rename(logs)) == outcome, seed
        seen.add(outcome)
    assert seen >= {"valid", "violation"}


@pytest.mark.parametrize("has_invocations", [True, False])
@pytest.mark.parametrize("orders_max", [0, 200])
def test_a_read_may_see_an_add_that_begins_when_it_ends(orders_max, has_invocations, tmp_path, monkeypatch):
    monkeypatch.setattr(equal_times, "ORDERS_MAX", orders_max)
    logs = [make_log(0, ("read", 1, 0, 1), ("read", 1, 1, 2)), make_log(1, ("read", 0, 0, 1), ("add", 1, 1, 2))]
    if not has_invocations:
        for events in logs:
            events[:] = [event for event in events if event["type"] == "ok"]
    for joined in (logs, rename(logs)):
        assert check_logs(tmp_path / "history.jsonl", "counter", joined) == "valid"


def test_a_violation_that_needs_the_order_within_a_tie_is_inconclusive_among_many_orders(tmp_path, monkeypatch):
    monkeypatch.setattr(equal_times, "ORDERS_MAX", 0)
    logs, _ = CASES["own write, beside another tie"]
    assert check_logs(tmp_path / "history.jsonl", "register", logs) == "inconclusive"


@pytest.mark.parametrize("ending", ["jsonl", "edn"])
def test_a_converted_history_keeps_its_ties(ending, tmp_path):
    source = tmp_path / "history.jsonl"
    target = tmp_path / f"converted.{ending}"
    logs, _ = CASES["both go on"]
    write_events(source, chain(*logs))
    assert main(["check", str(source), "--convert-to", str(target)]) == 0
    assert reader.read_history(target).header.order == "time"
