"""A verdict lists a hundred examples, but all anomalies are counted and plotted."""

import json

import pytest

from splitbrain.harness.cli import main

COUNT = 130
CASES = {
    "stale-read": ("--model register", lambda n: [("write", n, 1, 1), ("write", n, 2, 2), ("read", n, None, 1)]),
    "read-your-writes": ("--check read-your-writes", lambda n: [("write", 0, n, n), ("read", 0, None, None)]),
    "causal": ("--check causal", lambda n: [("write", 0, n, n), ("read", 0, None, None)]),
    "garbage-read": ("--model transactions", lambda n: [("txn", None, [["r", n, None]], [["r", n, [7]]])]),
    "duplicate-id": ("--model unique-ids", lambda n: [("generate", None, None, n)] * 2),
}
"""By anomaly: the options, and the operations that show the nth one, as (function, key, argument, result)."""


@pytest.mark.parametrize("name", CASES)
def test_a_constant_failure_is_counted_in_full_and_plotted_to_the_end(name, tmp_path, capsys):
    options, list_operations = CASES[name]
    events = []
    for number in range(1, COUNT + 1):
        for f, key, argument, result in list_operations(number):
            for outcome, value in (("invoke", argument), ("ok", result)):
                events.append({"process": 0, "type": outcome, "f": f, "key": key, "value": value, "time": len(events)})
    history = tmp_path / "history.jsonl"
    history.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    assert main(["check", str(history), *options.split(), "--json"]) == 1
    result = json.loads(capsys.readouterr().out)
    [group] = result["counterexample"]["groups"]
    assert len(result["verdicts"][0]["anomalies"]) == 100
    assert (group["name"], group["count"], sum(group["density"])) == (name, COUNT, COUNT)
    assert group["density"][-1]
