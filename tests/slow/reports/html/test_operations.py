"""A history survives packing for the page. The unpacking here mirrors assets/data.js."""

from __future__ import annotations

import base64
import itertools
import json
import math
import random
import re
import zlib
from collections.abc import Sequence
from typing import Any

import msgspec
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.history.operations import OK
from splitbrain.reports.html.operations import BINS, RUNNING, SLICES, pack_operations, select_rows
from splitbrain.reports.html.packing import Blobs
from tests.support.made_runs import MS, Header, History, Op, busy_history, in_order, stale_history

Row = dict[str, Any]


class Unpacked:
    """What the browser gets: `facts`, and columns and texts by name."""

    def __init__(self, history: History, marked: Sequence[int] = ()) -> None:
        blobs = Blobs()
        self.facts = pack_operations(blobs, history, marked)
        self.lines = [zlib.decompress(base64.b64decode(line), -15) for line in blobs.text.split("\n")]
        self.layout = blobs.layout
        self.bytes = len(blobs.text) + len(json.dumps(blobs.layout))

    def column(self, name: str) -> list[int]:
        described = self.layout[name]
        blob = self.lines[described["line"]][described["offset"] :]
        rows = described["rows"]
        numbers = [0] * rows
        for plane in range(described["width"]):
            part = blob[plane * rows : (plane + 1) * rows]
            numbers = [number + (byte << 8 * plane) for number, byte in zip(numbers, part, strict=True)]
        if described["difference"]:
            numbers = [-(number + 1) // 2 if number % 2 else number // 2 for number in numbers]
            numbers = list(itertools.accumulate(numbers))
        return numbers

    def texts(self, name: str) -> list[str]:
        numbers = iter(self.column(f"{name}.number"))
        patterns = self.layout[name]["patterns"]
        codes = self.column(f"{name}.pattern")
        return [re.sub("\x01", lambda _: str(next(numbers)), patterns[code]) for code in codes]


COLUMNS = [
    "index",
    "start",
    "took",
    "status",
    "process",
    "session",
    "node",
    "f",
    "key",
    "argument",
    "result",
    "generation",
    "log_index",
    "error",
]
TEXTS = ("names", "fs", "keys", "values", "errors")


def unpacked(history: History) -> list[Row]:
    packed = Unpacked(history)
    columns = [packed.column(name) for name in COLUMNS]
    words = {name: packed.texts(name) for name in TEXTS}
    return [_row(dict(zip(COLUMNS, row, strict=True)), words) for row in zip(*columns, strict=True)]


def _row(row: dict[str, int], words: dict[str, list[str]]) -> Row:
    result = row["result"] - 1 if row["result"] else row["argument"]
    session = row["session"] - 1 if row["session"] else row["process"]
    return {
        "index": row["index"],
        "start": row["start"],
        "took": row["took"] - 1,
        "status": row["status"],
        "process": words["names"][row["process"]],
        "session": words["names"][session],
        "node": words["names"][row["node"]],
        "f": words["fs"][row["f"]],
        "key": words["keys"][row["key"]],
        "argument": words["values"][row["argument"]],
        "result": words["values"][result],
        "version": (row["generation"], row["log_index"]),
        "error": words["errors"][row["error"]],
    }


def expected(history: History) -> list[Row]:
    """The expected rows, computed directly from the events."""
    completions: dict[int | str, Op] = {}
    rows = []
    for op in reversed(history.events):
        if op.process == "nemesis":
            continue
        if op.type != "invoke":
            completions[op.process] = op
            continue
        end = completions.pop(op.process, None)
        last = end or op
        took = (end.time or 0) // 1000 - (op.time or 0) // 1000 if end and end.time is not None else -1
        rows.append(
            {
                "index": op.index,
                "start": (op.time or 0) // 1000,
                "took": max(0, took) if took != -1 else -1,
                "status": ["ok", "fail", "info"].index(end.type) if end else RUNNING,
                "process": str(op.process),
                "session": str(op.process if op.session is None else op.session),
                "node": last.node or "null",
                "f": op.f,
                "key": op.key if isinstance(op.key, str) else json.dumps(op.key, separators=(",", ":")),
                "argument": json.dumps(op.value, separators=(",", ":")),
                "result": json.dumps(last.value, separators=(",", ":")),
                "version": tuple(last.version) if last.version else (-1, -1),
                "error": last.error or "",
            }
        )
    return rows[::-1]


def test_a_busy_history_is_the_same_after_unpacking() -> None:
    history = busy_history(3000)
    assert unpacked(history) == expected(history)


def test_no_operation_and_one_operation() -> None:
    assert unpacked(History(Header(), [])) == []
    alone = History(Header(), [Op(0, 5 * MS, 3, "invoke", "write", None, {"a": [1]}, session="s")])
    assert unpacked(alone) == expected(alone)


OPERATIONS = st.tuples(
    st.integers(0, 10**13),
    st.integers(0, 10**10),
    st.sampled_from(["ok", "fail", "info", "running"]),
    st.none() | st.integers(-(2**53), 2**53) | st.text("abc", max_size=5) | st.lists(st.integers(0, 9), max_size=3),
    st.none() | st.sampled_from(["x", "y", 7]),
    st.none() | st.tuples(st.integers(0, 2**40), st.integers(0, 2**40)),
)


@settings(max_examples=60)
@given(st.lists(OPERATIONS, max_size=12))
def test_any_history_is_the_same_after_unpacking(drawn: list[tuple[Any, ...]]) -> None:
    events = []
    for process, (start, took, status, value, key, version) in enumerate(drawn):
        invocation = Op(0, start, process, "invoke", "write" if process % 2 else "read", key, value)
        events.append((start, process * 2, invocation))
        if status != "running":
            completions = {
                "ok": invocation.ok(value, version),
                "fail": invocation.fail("no", version=version),
                "info": invocation.info("?"),
            }
            events.append(
                (start + took, process * 2 + 1, msgspec.structs.replace(completions[status], time=start + took))
            )
    history = History(Header(splitbrain=1), in_order(events))
    assert unpacked(history) == expected(history)


def test_a_history_without_times_is_packed_by_the_index_of_its_events() -> None:
    history = stale_history()
    history = History(history.header, [msgspec.structs.replace(op, time=None) for op in history.events])
    assert not Unpacked(history).facts["timed"]
    assert [row["start"] for row in unpacked(history)] == [row["index"] for row in unpacked(history)]


def test_a_hundred_thousand_operations_take_less_than_two_megabytes() -> None:
    packed = Unpacked(busy_history(100_000, processes=60))
    assert packed.bytes < 2_000_000
    assert packed.facts["kept"] == ""


def test_the_length_limit_of_values_shrinks_as_their_number_grows() -> None:
    def values(count: int) -> History:
        rng = random.Random(5)
        events = [Op(at, at * MS, at, "invoke", "write", "k", rng.randbytes(300).hex()) for at in range(count)]
        return History(Header(), events)

    few = Unpacked(values(10))
    many = Unpacked(values(20_000))
    assert few.facts["value_limit"] == 400
    assert many.facts["value_limit"] < 400
    assert many.bytes < 8_000_000


def test_control_characters_are_escaped() -> None:
    packed = Unpacked(stale_history(value_of=lambda _: "\x1b[2J\u202e", key="\x00"))
    assert packed.texts("values") == ["null", '"\\u001b[2J\\u202e"']
    assert packed.texts("keys") == ["null", "\\u0000"]


def kept_of(history: History, marked: list[int], limit: int) -> tuple[set[int], Any]:
    return set(select_rows(history.operations, marked, limit).tolist()), history.operations


def test_sampling_keeps_anomalies_and_failures() -> None:
    history = busy_history(4000)
    marked = [op.index for op in history.events if op.type == "invoke" and op.is_client()][2000:2003]
    kept, operations = kept_of(history, marked, 1500)
    assert len(kept) <= 1500
    assert {2000, 2001, 2002} <= kept
    assert set(np.flatnonzero(operations.status != OK).tolist()) <= kept
    rest = sorted(kept)
    assert max(later - earlier for earlier, later in itertools.pairwise(rest)) < 40, "the sample is even"


def test_even_among_too_many_failures_the_anomaly_is_kept() -> None:
    history = busy_history(4000)
    marked = [op.index for op in history.events if op.type == "invoke" and op.is_client()][-1:]
    kept, _ = kept_of(history, marked, 20)
    assert len(kept) <= 20
    assert 3999 in kept


@pytest.mark.parametrize("rows_max", [10_000, 500])
def test_counts_over_time_are_those_of_all_operations(rows_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.reports.html.operations.ROWS_MAX", rows_max)
    history = busy_history(4000)
    packed = Unpacked(history)
    rows = [row for row in expected(history) if row["took"] >= 0]
    facts = packed.facts
    rate = packed.column("rate")
    latency = packed.column("latency")
    assert facts["rows"] == min(4000, rows_max) or 300 < facts["rows"] <= rows_max
    assert sum(rate) == sum(latency) == len(rows)
    wanted = [0] * (3 * SLICES)
    for row in rows:
        share = (row["start"] + row["took"] - facts["first"]) / (facts["last"] - facts["first"])
        wanted[row["status"] * SLICES + min(SLICES - 1, int(share * SLICES))] += 1
    assert rate == wanted
    level = sum((at % BINS + 0.5) / BINS * count for at, count in enumerate(latency)) / len(rows)
    mean = sum(math.log10(max(1, row["took"])) for row in rows) / len(rows)
    assert facts["low"] + level * (facts["high"] - facts["low"]) == pytest.approx(mean, abs=0.03)
