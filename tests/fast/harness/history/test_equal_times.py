"""Events with equal times and no index: a process follows itself, and different processes may overlap."""

import json
import random
from itertools import chain, pairwise, permutations

import pytest

from splitbrain.checkers import equal_times
from splitbrain.checkers.judge import judge_history
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.cli import main
from splitbrain.harness.history import reader


def log(process, *operations):
    """The events of one client. Each operation is (f, value, begin, end)."""
    events = []
    for f, value, begin, end in operations:
        argument = None if f == "read" else value
        events.append({"process": process, "type": "invoke", "f": f, "value": argument, "time": begin})
        events.append({"process": process, "type": "ok", "f": f, "value": value, "time": end})
    return events


OWN_WRITE_MISSED = log(0, ("write", 1, 1, 5), ("read", None, 5, 9))
CASES = {
    "own write": ([OWN_WRITE_MISSED, log(1, ("write", 7, 20, 30))], {1}),
    "own write, beside another tie": ([OWN_WRITE_MISSED, log(1, ("read", None, 1, 5), ("read", None, 5, 6))], {1}),
    "own write of no duration": ([log(0, ("write", 1, 5, 5), ("read", None, 5, 5)), log(1, ("read", None, 5, 5))], {1}),
    "write of another": ([log(0, ("write", 1, 1, 5)), log(1, ("read", None, 5, 9))], {0}),
    "write of another, who goes on": (
        [log(0, ("write", 1, 1, 5), ("read", 1, 5, 9)), log(1, ("read", None, 5, 9))],
        {0},
    ),
    "both go on": (
        [log(0, ("write", 1, 1, 5), ("read", 1, 5, 9)), log(1, ("read", None, 1, 5), ("read", None, 5, 9))],
        {0},
    ),
    "each reads its own write": (
        [log(0, ("write", 1, 1, 5), ("read", 1, 5, 9)), log(1, ("write", 2, 1, 5), ("read", 2, 5, 9))],
        {0},
    ),
    "both go on, and a later read is stale": (
        [
            log(0, ("write", 1, 1, 5), ("write", 2, 5, 9)),
            log(1, ("read", 1, 1, 5), ("read", 1, 5, 6), ("read", 1, 20, 21)),
        ],
        {1},
    ),
}


@pytest.mark.parametrize("is_long", [False, True])
@pytest.mark.parametrize("name", CASES)
def test_the_order_in_which_logs_were_joined_does_not_matter(name, is_long, tmp_path, monkeypatch):
    if is_long:
        monkeypatch.setattr(reader, "LONG", 0)
    logs, allowed = CASES[name]
    joined = [[event for events in order for event in events] for order in permutations(logs)]
    by_time = [sorted(events, key=lambda event: event["time"]) for events in joined]
    codes = set()
    for events in (*joined, *by_time):
        path = tmp_path / "history.jsonl"
        path.write_text("".join(json.dumps(event) + "\n" for event in events))
        codes.add(main(["check", str(path), "--json"]))
    assert len(codes) == 1
    assert codes <= allowed


def test_a_stream_does_not_take_the_lines_for_the_order_of_equal_times(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for events in CASES["write of another"][0] for event in events))
    assert main(["check", str(path), "--stream", "--model", "register", "--json"]) == 2


def judge(path, model, logs):
    path.write_text("".join(json.dumps(event) + "\n" for event in chain(*logs)))
    budget = Budget(600)

    def judge_order(history):
        return judge_history(history, [Linearizability(model)], budget, "")

    return equal_times.judge_with_ties(reader.read_history(path, {"model": model}), judge_order, budget)[1].outcome


def rename(logs):
    """The same logs, joined in the opposite order and under other names."""
    return [[{**event, "process": process} for event in events] for process, events in enumerate(reversed(logs))]


def draw_logs(rng, change):
    """Two or three clients, whose operations mostly end and begin at time 1. One change and one read are certain."""
    logs = []
    for process in range(rng.choice((2, 2, 2, 3))):
        times = rng.choice([(0, 1, 2), (0, 1, 1), (0, 1, 2, 2)] if process == 0 else [(0, 1, 2)])
        operations = []
        for begin, end in pairwise(times):
            f = rng.choice((change, "read"))
            operations.append((f, rng.choice((1, 2) if f == change else (1, 1, 2, 3)), begin, end))
        logs.append(log(process, *operations))
    logs[0] += log(0, (change, 1, 5, 6))
    logs[1] += log(1, ("read", 1, 5, 6)) if change == "write" else []
    return logs


def is_possible(logs, state, running=()):
    """By brute force: whether the events have an order, and the operations an instant in it, that explain all reads.

    `running` has the clients whose operation has begun and not yet taken effect.
    """
    if not any(logs):
        return True
    now = min(events[0]["time"] for events in logs if events)
    for client, events in enumerate(logs):
        if client in running:
            f = events[0]["f"]
            value = events[0]["value"]
            after = {"read": state, "write": value, "add": state + value}[f]
            others = tuple(other for other in running if other != client)
            if (f != "read" or value == state) and is_possible(logs, after, others):
                return True
        elif events and events[0]["time"] == now:
            begun = (client,) if events[0]["type"] == "invoke" else ()
            if is_possible([*logs[:client], events[1:], *logs[client + 1 :]], state, running + begun):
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
        outcome = judge(path, model, logs)
        allowed = {"valid" if is_possible(logs, 0) else "violation", "untested"}
        assert outcome in (allowed if tries_every_order else {*allowed, "inconclusive"}), seed
        assert judge(path, model, rename(logs)) == outcome, seed
        seen.add(outcome)
    assert seen >= {"valid", "violation"}


@pytest.mark.parametrize("has_invocations", [True, False])
@pytest.mark.parametrize("orders_max", [0, 200])
def test_a_read_may_see_an_add_that_begins_when_it_ends(orders_max, has_invocations, tmp_path, monkeypatch):
    monkeypatch.setattr(equal_times, "ORDERS_MAX", orders_max)
    logs = [log(0, ("read", 1, 0, 1), ("read", 1, 1, 2)), log(1, ("read", 0, 0, 1), ("add", 1, 1, 2))]
    logs = [[event for event in events if has_invocations or event["type"] == "ok"] for events in logs]
    for joined in (logs, rename(logs)):
        assert judge(tmp_path / "history.jsonl", "counter", joined) == "valid"


def test_a_violation_that_needs_the_order_within_a_tie_is_inconclusive_among_many_orders(tmp_path, monkeypatch):
    monkeypatch.setattr(equal_times, "ORDERS_MAX", 0)
    logs, _ = CASES["own write, beside another tie"]
    assert judge(tmp_path / "history.jsonl", "register", logs) == "inconclusive"


@pytest.mark.parametrize("ending", ["jsonl", "edn"])
def test_a_converted_history_keeps_its_ties(ending, tmp_path):
    source = tmp_path / "history.jsonl"
    target = tmp_path / f"converted.{ending}"
    source.write_text("".join(json.dumps(event) + "\n" for event in chain(*CASES["both go on"][0])))
    assert main(["check", str(source), "--convert-to", str(target)]) == 0
    assert reader.read_history(target).header.order == "time"
