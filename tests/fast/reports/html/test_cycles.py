"""The picture of a cycle of transactions."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.reports.html.drawings import draw_cycle
from tests.support.synthetic_runs import Anomaly, Header, History, Op


def test_arrows_end_at_the_micro_ops_that_cause_them() -> None:
    first = [["r", "q", []], ["append", "x", 1], ["r", "y", []]]
    second = [["append", "y", 1], ["r", "x", [1]]]
    events = [
        Op(index=0, process=0, type="invoke", f="txn", value=first),
        Op(index=1, process=1, type="invoke", f="txn", value=second),
        Op(index=2, process=0, type="ok", f="txn", value=first),
        Op(index=3, process=1, type="ok", f="txn", value=second),
    ]
    operations = History(Header(splitbrain=1), events).operations
    # An edge is [source, target, kind, key]. Each edge comes with the texts at which its arrow starts and ends.
    forward_edge = [0, 1, "wr", "x"]
    forward_ends = ("appends 1 to x", "reads x: [1]")
    backward_cases = [
        ([1, 0, "so", None], ("T2", "T1")),
        ([1, 0, "rw", "x"], ("reads x: [1]", "appends 1 to x")),
    ]
    for backward_edge, backward_ends in backward_cases:
        anomaly = Anomaly(
            name="G",
            guarantee="serializability",
            sentence="",
            key="x",
            ops=(0, 1),
            decisive_op=1,
            certificate={"edges": [forward_edge, backward_edge]},
        )
        cycle = draw_cycle(anomaly, operations)
        assert cycle is not None

        svg = str(cycle.wide)
        y_of_text = {text: int(y) for y, text in re.findall(r'y="(\d+)"[^>]*>([^<]+)</text>', svg)}
        arrows = re.findall(r'd="M\d+ (\d+)L\d+ (\d+)"', svg)  # the y of each start and end
        for (start_y, end_y), (start_text, end_text) in zip(arrows, (forward_ends, backward_ends), strict=True):
            assert abs(int(start_y) - y_of_text[start_text]) <= 6
            assert abs(int(end_y) - y_of_text[end_text]) <= 6


@pytest.mark.parametrize("level", ["read-committed", "strict-serializable"])
def test_cycles_are_listed_under_their_components_which_may_be_larger(level: str, tmp_path: Path) -> None:
    lines: list[dict[str, object]] = [{"splitbrain": 1, "model": "list-append", "level": level}]
    for keys in ("xyz", "ab"):  # each transaction appends to its own key, and sees all others of its group
        for kind, seen in (("invoke", None), ("ok", [1])):
            for process, own_key in enumerate(keys):
                steps = [["r", key, seen] for key in keys]
                steps[process] = ["append", own_key, 1]
                lines.append({"process": process, "type": kind, "f": "txn", "value": steps})
    history = tmp_path / "cycles.jsonl"
    page = tmp_path / "cycles.html"
    history.write_text("\n".join(map(json.dumps, lines)), encoding="utf-8")
    assert main(["check", str(history), "--html", str(page)]) == 1
    listed = re.findall(r"Component of (\d) transactions, from event (\d).*?: (\d) trans", page.read_text("utf-8"))
    # Each is (size of the component, its first event, length of the cycle).
    assert sorted(listed) == [("2", "6", "2"), ("3", "0", "2")]
