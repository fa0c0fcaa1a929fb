"""A history survives packing for the HTML report. The unpacking here mirrors assets/data.js."""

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

from splitbrain.history.operations import OK
from splitbrain.reports.html.operations import BINS, RUNNING, SLICES, pack_operations, select_rows
from splitbrain.reports.html.packing import Blobs
from tests.support.synthetic_runs import MS, Header, History, Op, busy_history, in_order, stale_history

Row = dict[str, Any]


def decode_zigzag(number: int) -> int:
    """Turn 0, 1, 2, 3, 4, … into 0, -1, 1, -2, 2, …"""
    if number % 2:
        return -(number + 1) // 2
    return number // 2


class Unpacked:
    """What the browser gets: `facts`, and columns and texts by name."""

    def __init__(self, history: History, marked: Sequence[int] = ()) -> None:
        blobs = Blobs()
        self.facts = pack_operations(blobs, history, marked)
        self.lines = [zlib.decompress(base64.b64decode(line), -15) for line in blobs.text.split("\n")]
        self.layout = blobs.layout
        self.bytes = len(blobs.text) + len(json.dumps(blobs.layout))

    def column(self, name: str) -> list[int]:
        layout = self.layout[name]
        blob = self.lines[layout["line"]][layout["offset"] :]
        rows = layout["rows"]
        # The blob has the lowest byte of every number, then the second byte of every number, and so on.
        numbers = [0] * rows
        for plane in range(layout["width"]):
            plane_bytes = blob[plane * rows : (plane + 1) * rows]
            numbers = [number + (byte << (8 * plane)) for number, byte in zip(numbers, plane_bytes, strict=True)]
        if layout["difference"]:
            numbers = list(itertools.accumulate(map(decode_zigzag, numbers)))
        return numbers

    def texts(self, name: str) -> list[str]:
        """Decode a list of texts. Each is a pattern in which the character U+0001 stands for the next number."""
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


def unpack_rows(history: History) -> list[Row]:
    packed = Unpacked(history)
    columns = [packed.column(name) for name in COLUMNS]
    words = {name: packed.texts(name) for name in TEXTS}
    return [decode_row(dict(zip(COLUMNS, row, strict=True)), words) for row in zip(*columns, strict=True)]


def decode_row(row: dict[str, int], words: dict[str, list[str]]) -> Row:
    # In these two columns 0 means "the same as the argument" and "the same as the process"; other codes are one up.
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


def to_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def expected_row(invocation: Op, completion: Op | None) -> Row:
    start_us = (invocation.time or 0) // 1000
    took_us = -1
    status = RUNNING
    if completion is not None:
        status = ["ok", "fail", "info"].index(completion.type)
        if completion.time is not None:
            took_us = max(0, completion.time // 1000 - start_us)
    last = completion or invocation
    session = invocation.process if invocation.session is None else invocation.session
    key = invocation.key if isinstance(invocation.key, str) else to_json(invocation.key)
    return {
        "index": invocation.index,
        "start": start_us,
        "took": took_us,
        "status": status,
        "process": str(invocation.process),
        "session": str(session),
        "node": last.node or "null",
        "f": invocation.f,
        "key": key,
        "argument": to_json(invocation.value),
        "result": to_json(last.value),
        "version": tuple(last.version or (-1, -1)),
        "error": last.error or "",
    }


def expected_rows(history: History) -> list[Row]:
    """Compute the rows directly from the events."""
    completions: dict[int | str, Op] = {}
    rows = []
    for op in reversed(history.events):  # so that each completion comes before its invocation
        if op.process == "nemesis":
            continue
        if op.type == "invoke":
            rows.append(expected_row(op, completions.pop(op.process, None)))
        else:
            completions[op.process] = op
    return rows[::-1]


def test_a_busy_history_is_the_same_after_unpacking() -> None:
    history = busy_history(3000)
    assert unpack_rows(history) == expected_rows(history)


def test_histories_of_no_or_one_operation_are_the_same_after_unpacking() -> None:
    assert unpack_rows(History(Header(), [])) == []
    alone = History(
        Header(),
        [Op(index=0, time=5 * MS, process=3, type="invoke", f="write", key=None, value={"a": [1]}, session="s")],
    )
    assert unpack_rows(alone) == expected_rows(alone)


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
        f = "write" if process % 2 else "read"
        invocation = Op(index=0, time=start, process=process, type="invoke", f=f, key=key, value=value)
        events.append((start, process * 2, invocation))
        if status != "running":
            completions = {
                "ok": invocation.ok(value, version),
                "fail": invocation.fail("no", version=version),
                "info": invocation.info("?"),
            }
            completion = msgspec.structs.replace(completions[status], time=start + took)
            events.append((start + took, process * 2 + 1, completion))
    history = History(Header(splitbrain=1), in_order(events))
    assert unpack_rows(history) == expected_rows(history)


def test_a_history_without_times_is_packed_by_the_index_of_its_events() -> None:
    history = stale_history()
    history = History(history.header, [msgspec.structs.replace(op, time=None) for op in history.events])
    assert not Unpacked(history).facts["timed"]
    assert [row["start"] for row in unpack_rows(history)] == [row["index"] for row in unpack_rows(history)]


def test_a_hundred_thousand_operations_take_less_than_two_megabytes() -> None:
    packed = Unpacked(busy_history(100_000, processes=60))
    assert packed.bytes < 2_000_000
    assert packed.facts["kept"] == ""


def test_the_length_limit_of_values_shrinks_as_their_number_grows() -> None:
    def values(count: int) -> History:
        rng = random.Random(5)
        events = [
            Op(
                index=number,
                time=number * MS,
                process=number,
                type="invoke",
                f="write",
                key="k",
                value=rng.randbytes(300).hex(),
            )
            for number in range(count)
        ]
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


def sample_rows(history: History, marked: list[int], limit: int) -> set[int]:
    return set(select_rows(history.operations, marked, limit).tolist())


def test_sampling_keeps_anomalies_and_failures() -> None:
    history = busy_history(4000)
    marked = [op.index for op in history.events if op.type == "invoke" and op.is_client()][2000:2003]
    kept = sample_rows(history, marked, limit=1500)
    assert len(kept) <= 1500
    assert {2000, 2001, 2002} <= kept
    assert set(np.flatnonzero(history.operations.status != OK).tolist()) <= kept
    rest = sorted(kept)
    assert max(later - earlier for earlier, later in itertools.pairwise(rest)) < 40, "the sample is even"


def test_even_among_too_many_failures_the_anomaly_is_kept() -> None:
    history = busy_history(4000)
    marked = [op.index for op in history.events if op.type == "invoke" and op.is_client()][-1:]
    kept = sample_rows(history, marked, limit=20)
    assert len(kept) <= 20
    assert 3999 in kept


@pytest.mark.parametrize("rows_max", [10_000, 500])
def test_counts_over_time_are_those_of_all_operations(rows_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.reports.html.operations.ROWS_MAX", rows_max)
    history = busy_history(4000)
    packed = Unpacked(history)
    rows = [row for row in expected_rows(history) if row["took"] >= 0]
    facts = packed.facts
    rate = packed.column("rate")
    latency = packed.column("latency")
    assert facts["rows"] == min(4000, rows_max) or 300 < facts["rows"] <= rows_max
    assert sum(rate) == sum(latency) == len(rows)

    # `rate` counts reads, then writes, by outcome and slice of time.
    expected_rate = [0] * (2 * 3 * SLICES)
    for row in rows:
        share = (row["start"] + row["took"] - facts["first"]) / (facts["last"] - facts["first"])
        series = row["status"] + (0 if row["f"] == "read" else 3)
        expected_rate[series * SLICES + min(SLICES - 1, int(share * SLICES))] += 1
    assert rate == expected_rate

    # `latency` counts them in bins on a logarithmic scale, and must give nearly the true mean of the logarithms.
    level = sum((cell % BINS + 0.5) / BINS * count for cell, count in enumerate(latency)) / len(rows)
    mean = sum(math.log10(max(1, row["took"])) for row in rows) / len(rows)
    assert facts["low"] + level * (facts["high"] - facts["low"]) == pytest.approx(mean, abs=0.03)
