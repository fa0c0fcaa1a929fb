"""Histories of many registers that do not fit into `--memory 1`, and a way to compare their verdicts."""

from __future__ import annotations

import json
from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.harness.cli import main
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op


def build_registers(keys: int, broken: Collection[int] = ()) -> History:
    """Return two writes and a read per key, one key after another. The keys in `broken` get a stale read.

    The node n1 is killed at the start. It still serves the read of the last key, which refutes that fault.
    """
    fault = {"fault": "kill-1", "kind": "kill", "nodes": ["n1"], "proven": True}
    events = [Op(process=NEMESIS, f="start-kill"), Op(process=NEMESIS, type="ok", f="start-kill", value=fault)]
    for key in range(keys):
        for value in (1, 2):
            write = Op(process=0, f="write", key=key, value=value)
            events += [write, write.ok()]
        read = Op(process=0, f="read", key=key)
        events += [read, read.ok(1 if key in broken else 2, node="n1" if key == keys - 1 else "n2")]
    events += [Op(process=NEMESIS, f="stop-kill"), Op(process=NEMESIS, type="ok", f="stop-kill", value=fault)]
    numbered = [msgspec.structs.replace(op, index=index, time=index * 1000) for index, op in enumerate(events)]
    return History(Header(splitbrain=1, model="register"), numbered)


def write_registers(path: Path, keys: int = 200, broken: Collection[int] = ()) -> Path:
    """Write the history of `build_registers`."""
    history = build_registers(keys, broken)
    path.write_bytes(msgspec.json.Encoder().encode_lines([history.header, *history.events]))
    return path


def check_json(capsys: pytest.CaptureFixture[str], path: Path | str, *options: str) -> dict[str, Any]:
    """Return what `splitbrain check --json` prints."""
    capsys.readouterr()
    main(["check", str(path), "--json", *options])
    result: dict[str, Any] = json.loads(capsys.readouterr().out)
    return result


def without_measures(result: dict[str, Any]) -> dict[str, Any]:
    """Select what must be equal however a history is checked: all but certificates and times."""
    verdict, statistics = result["verdicts"]
    names = ("outcome", "headline", "reason", "counts", "duration_ns", "truncated", "findings")
    return {
        **{name: result[name] for name in names},
        "verdict": {name: value for name, value in verdict.items() if name != "certificate"},
        "operations": {name: count for name, count in statistics["counts"].items() if name != "outages"},
        "faults": [(fault["fault"], fault["proven"], fault["evidence"]) for fault in result["faults"]],
        "counterexample": (result["counterexample"]["headline"], result["counterexample"]["summary"]),
    }
