"""The picture of a cycle of transactions."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.reports.html.drawings import draw_cycle
from tests.support.made_runs import Anomaly, Header, History, Op


def test_arrows_end_at_the_steps_that_cause_them() -> None:
    first = [["r", "q", []], ["append", "x", 1], ["r", "y", []]]
    second = [["append", "y", 1], ["r", "x", [1]]]
    invocations = [
        Op(number, None, number, "invoke", "txn", None, value) for number, value in enumerate((first, second))
    ]
    completions = [Op(2 + number, None, number, "ok", "txn", None, op.value) for number, op in enumerate(invocations)]
    edges = [[0, 1, "wr", "x"], [1, 0, "rw", "x"]]
    for edge, ends in (([1, 0, "so", None], ("T2", "T1")), ([1, 0, "rw", "x"], ("reads x: [1]", "appends 1 to x"))):
        edges[1] = edge
        anomaly = Anomaly("G", "serializability", "", "x", (0, 1), 1, certificate={"edges": edges})
        cycle = draw_cycle(anomaly, History(Header(splitbrain=1), [*invocations, *completions]).operations)
        assert cycle is not None
        svg = str(cycle.wide)
        lines = {text: int(y) for y, text in re.findall(r'y="(\d+)"[^>]*>([^<]+)</text>', svg)}
        arrows = [tuple(map(int, match)) for match in re.findall(r'd="M\d+ (\d+)L\d+ (\d+)"', svg)]
        for arrow, texts in zip(arrows, (("appends 1 to x", "reads x: [1]"), ends), strict=True):
            assert [abs(y - lines[text]) <= 6 for y, text in zip(arrow, texts, strict=True)] == [True, True]


@pytest.mark.parametrize("level", ["read-committed", "strict-serializable"])
def test_cycles_are_listed_under_their_components_which_may_be_larger(level: str, tmp_path: Path) -> None:
    lines: list[dict[str, object]] = [{"splitbrain": 1, "model": "list-append", "level": level}]
    for keys in ("xyz", "ab"):  # each transaction sees all others of its group
        for kind, seen in (("invoke", None), ("ok", [1])):
            for process, own in enumerate(keys):
                steps = [["append", key, 1] if key == own else ["r", key, seen] for key in keys]
                lines.append({"process": process, "type": kind, "f": "txn", "value": steps})
    history = tmp_path / "cycles.jsonl"
    page = tmp_path / "cycles.html"
    history.write_text("\n".join(map(json.dumps, lines)), encoding="utf-8")
    assert main(["check", str(history), "--html", str(page)]) == 1
    listed = re.findall(r"Component of (\d) transactions, from event (\d).*?: (\d) trans", page.read_text("utf-8"))
    assert sorted(listed) == [("2", "6", "2"), ("3", "0", "2")]
