"""Histories with known verdicts in each dialect that the readers translate, at any length and in each format."""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions import column_reader
from splitbrain.formats import blocks, columnar, reader
from splitbrain.formats.writer import format_edn
from splitbrain.harness.analysis import by_key
from splitbrain.harness.analysis.long_history import check_long_file
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.analysis.whole_history import check_file
from splitbrain.harness.cli.convert import convert

Lines = list[dict[str, Any]]
Traffic = Callable[[int, int], Lines]
"""Builds the nth group of operations. They are correct if the second argument, what a read sees, is 2, and not if 1."""
REJECTED = ("rejected", "rejected")


class Dialect(NamedTuple):
    """`outcomes` are those of correct and of incorrect traffic. The padding is by default more correct traffic."""

    traffic: Traffic
    options: dict[str, Any] = {}
    padding: Traffic | None = None
    outcomes: tuple[str, str] = ("valid", "violation")
    header: dict[str, Any] | None = None


def call(f: str, argument: Any, result: Any, outcome: str = "ok", /, **fields: Any) -> Lines:
    common = {"process": 0, "f": f, **fields}
    return [{"type": "invoke", "value": argument, **common}, {"type": outcome, "value": result, **common}]


def register(n: int, seen: int, write: str = "write", read: str = "read", **fields: Any) -> Lines:
    fields = {"key": n, **fields}
    return call(write, 1, 1, **fields) + call(write, 2, 2, **fields) + call(read, None, seen, **fields)


def with_fields(**fields: Any) -> Traffic:
    return lambda n, seen: register(n, seen, **fields)


def wrapped(wrap: Callable[[int, Any], Any]) -> Traffic:
    return lambda n, seen: [line | {"value": wrap(n, line["value"])} for line in register(n, seen, key=None)]


def key_in_invocations(n: int, seen: int) -> Lines:
    return [line if line["type"] == "invoke" else line | {"key": None} for line in register(n, seen)]


def failed_cas(n: int, seen: int, **fields: Any) -> Lines:
    return register(n, 2, **fields) + call("cas", [3 - seen, 5], [3 - seen, 5], "fail", key=n)


def cas_as_object(n: int, seen: int) -> Lines:
    return register(n, 2) + call("cas", {"from": seen, "to": 3}, {"from": seen, "to": 3}, key=n)


def two_connections(**fields: Any) -> Traffic:
    return lambda n, seen: (
        call("write", 2, 2, key=n, process=1, **fields)
        + call("read", None, 2 if seen == 2 else None, key=n, process=2, **fields)
    )


def load_and_read(n: int, seen: int) -> Lines:
    writes = [line for sku in "abcdef" for line in call("write", 2, 2, sku=sku)]
    return writes + call("read", None, seen, sku="a")


def with_clock(n: int, seen: int) -> Lines:
    return [line | {"time": None, "zeit": 7 * row} for row, line in enumerate(register(n, seen))]


def transactions(step: Callable[..., Any], write: str = "txn", read: str = "txn") -> Traffic:
    return lambda n, seen: (
        call(write, [step("write", n, 2)], [step("write", n, 2)])
        + call(read, [step("read", n, None)], [step("read", n, seen)])
    )


def short_step(f: str, key: int, value: Any) -> list[Any]:
    return [f[0], key, value]


def object_step(f: str, key: int, value: Any) -> dict[str, Any]:
    return {"value": value, "key": key, "Op": f.upper()}


def bank(shape: Callable[[list[int]], Any]) -> Traffic:
    transfer = {"from": 0, "to": 1, "amount": 1}
    return lambda n, seen: (
        call("read", None, shape([5, 1])) + call("transfer", transfer, transfer) + call("read", None, shape([4, seen]))
    )


def records(n: int, *operations: dict[str, Any]) -> Lines:
    return [
        {"client": 0, "start": 10 * n + 2 * row, "end": 10 * n + 2 * row + 1, **operation}
        for row, operation in enumerate(operations)
    ]


def counter(n: int, first: dict[str, Any], second: dict[str, Any], total: int) -> Lines:
    increment = {"op": "increment", "key": n}
    return records(n, increment | first, increment | second, {"op": "read", "key": n, "value": total})


def completed_increments(*values: int) -> Traffic:
    return lambda n, seen: [
        call(f, None, value, key=n)[1] for f, value in [*(("increment", value) for value in values), ("read", seen)]
    ]


def broadcast(n: int, seen: int) -> Lines:
    return call("broadcast", 2, 2, key=n) + call("read", None, [seen], key=n, **{"final?": True})


def kafka(n: int, seen: int) -> Lines:
    sent = call("send", [["send", n, 2]], [["send", n, [0, 2]]])
    return sent + call("assign", [n], [n]) + call("poll", [["poll"]], [["poll", {str(n): [[0, seen]]}]])


SESSIONS = {"checkers": ["read-your-writes"]}
COUNTER = {"model": "counter"}
MISMATCH = {"fail_cas": "mismatch"}
DIALECTS = {
    "harmless fields": Dialect(with_fields(host="n1", latency=3, result="done")),
    "independent keys": Dialect(wrapped(lambda n, value: [n, value])),
    "versions": Dialect(wrapped(lambda n, value: [n, [None, value]])),
    "key in invocations": Dialect(key_in_invocations),
    "other functions": Dialect(with_fields(write="SET", read="GET")),
    "other model": Dialect(register, {"model": "kv"}),
    "init": Dialect(lambda n, seen: call("init", None, None) + register(n, seen), padding=register),
    "note": Dialect(lambda n, seen: [*register(n, seen), call("log", None, None, "info")[1]], {"model": "register"}),
    "cas as object": Dialect(cas_as_object, padding=register),
    "failed cas": Dialect(failed_cas, MISMATCH),
    "our failed cas": Dialect(failed_cas, MISMATCH, outcomes=("valid", "valid"), header={"splitbrain": 1}),
    "unordered times": Dialect(
        lambda n, seen: [line | {"index": None} for line in failed_cas(n, seen, time=None) + register(n, 2, time=0)],
        MISMATCH,
    ),
    "session": Dialect(two_connections(session_id="s"), SESSIONS, with_fields(session_id=None, host="n1")),
    "nested session": Dialect(two_connections(meta={"session": "s"}), SESSIONS, with_fields(meta=None)),
    "possible session": Dialect(two_connections(sid="s"), SESSIONS, with_fields(sid=None), REJECTED),
    "key after load": Dialect(load_and_read, {}, lambda n, _: call("write", n, n, sku=n), REJECTED),
    "key after nulls": Dialect(load_and_read, {}, with_fields(key=None, sku=None), REJECTED),
    "result": Dialect(
        lambda n, seen: call("read", None, None, key=n, result=seen), {}, with_fields(result=None), REJECTED
    ),
    "clock": Dialect(with_clock, {}, with_fields(zeit=None), REJECTED),
    "transactions": Dialect(transactions(short_step)),
    "long fork": Dialect(transactions(short_step, "write", "read"), {"model": "rw-register"}),
    "long step names": Dialect(transactions(lambda *step: list(step)), padding=transactions(short_step)),
    "steps as objects": Dialect(transactions(object_step), padding=transactions(short_step)),
    "unknown part of a step": Dialect(transactions(lambda *step: object_step(*step) | {"ok": 0}), outcomes=REJECTED),
    "balances": Dialect(bank(list)),
    "accounts": Dialect(
        bank(lambda amounts: [{"balance": amount, "id": n} for n, amount in enumerate(amounts)]), padding=bank(list)
    ),
    "repeated account": Dialect(bank(lambda amounts: [["a", amount] for amount in amounts]), outcomes=REJECTED),
    "amounts": Dialect(lambda n, seen: counter(n, {"value": 5}, {}, 4 + seen), COUNTER),
    "counts": Dialect(lambda n, seen: counter(n, {"input": 1, "output": 1}, {"input": 1, "value": seen}, 2), COUNTER),
    "completed amounts": Dialect(completed_increments(1, 1), COUNTER),
    "amounts or counts": Dialect(completed_increments(1, 2), COUNTER, outcomes=REJECTED),
    "repeated counts": Dialect(lambda n, _: completed_increments(1, 2, 2)(n, 2)[:-1], COUNTER, outcomes=REJECTED),
    "names as balances": Dialect(bank(lambda _: ["a", "b"]), outcomes=REJECTED),
    "decimal balances": Dialect(bank(lambda amounts: [amount / 2 for amount in amounts]), {}, bank(list), REJECTED),
    "named amounts": Dialect(lambda n, seen: counter(n, {"amount": 5}, {}, 4 + seen), COUNTER),
    "amount of a write": Dialect(
        lambda n, seen: records(
            n, {"op": "write", "key": n, "value": 2, "amount": 9}, {"op": "read", "key": n, "value": seen, "amount": 9}
        )
    ),
    "no result": Dialect(lambda n, _: records(n, {"op": "txn", "input": [["r", n, None]]}), outcomes=REJECTED),
    "broadcast": Dialect(broadcast),
    "kafka": Dialect(kafka),
}


def find_outcome(options: CheckOptions) -> str:
    """Check a file. With `memory`, it is divided by key if that is possible."""
    try:
        _, result = (check_long_file if options.memory else check_file)(options, Budget(60))
    except HistoryError:
        return "rejected"
    return find_outcome(replace(options, memory=0)) if "--memory" in result.reason else result.outcome


def compare_lengths_and_formats(
    dialect: Dialect, directory: Path, monkeypatch: pytest.MonkeyPatch, before: int, after: int, block_bytes: int
) -> None:
    """Assert the outcomes of a dialect with this much padding: as JSON and EDN, by each reader, and converted."""
    monkeypatch.setattr(blocks, "BLOCK_BYTES", block_bytes)
    monkeypatch.setattr(columnar, "BLOCK", block_bytes)
    monkeypatch.setattr(column_reader, "BLOCK_BYTES", block_bytes)
    monkeypatch.setattr(by_key, "call_isolated", lambda function, budget, _: function(budget))
    padding = dialect.padding or dialect.traffic
    for seen, expected in zip((2, 1), dialect.outcomes, strict=True):
        groups = [dialect.traffic(n, seen) if n == before else padding(n, 2) for n in range(before + 1 + after)]
        lines = [dialect.header] if dialect.header else []
        for row, line in enumerate(line for group in groups for line in group):
            lines.append(line if "start" in line else {"index": row, "time": row} | line)
        source = directory / "source.jsonl"
        source.write_text("".join(json.dumps(line) + "\n" for line in lines))
        maps = (" ".join(f":{name} {format_edn(value)}" for name, value in line.items()) for line in lines)
        source.with_suffix(".edn").write_text("".join(f"{{{entries}}}\n" for entries in maps))

        # The file, the size from which it counts as long, and --memory.
        ways = [("source.jsonl", 0, 0), ("source.edn", 0, 0), ("source.jsonl", 1 << 30, 0), ("source.jsonl", 0, 100)]
        if expected != "rejected":
            for name in ("copy.jsonl", "copy.edn"):
                convert(source, directory / name)
                ways.append((name, 1 << 30, 0))
        for name, long, memory in ways:
            monkeypatch.setattr(reader, "LONG", long)
            outcome = find_outcome(CheckOptions(directory / name, memory=memory, verify="none", **dialect.options))
            assert outcome == expected, (seen, name, long, memory, outcome)
