"""Events with equal times and no index: a process follows itself, and different processes may overlap."""

import json
from itertools import permutations

import pytest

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
