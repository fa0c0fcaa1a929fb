"""Faults that target the lock holder affect the node that serves it when they fire, on every environment alike."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.formats.reader import read_history
from splitbrain.harness import cli
from splitbrain.history.op import NEMESIS, Op

pytestmark = pytest.mark.extended

KINDS = ("kill", "pause", "partition")


def holders_during(events: list[Op], first: int, last: int) -> set[str]:
    """The nodes that granted the newest held lock, at any time between two events of the history."""
    holders = set()
    for now in range(first, last + 1):
        held: dict[str, str] = {}
        for op in events[:now]:
            if op.f == "acquire" and op.type == "ok" and op.process != NEMESIS:
                held.pop(op.key, None)
                held[op.key] = op.node or ""
            if op.f == "release" and op.type in ("ok", "info"):
                held.pop(op.key, None)
        holders |= set(list(held.values())[-1:])
    return holders


@pytest.mark.parametrize("environment", ["sim", pytest.param("docker", marks=pytest.mark.docker)])
@pytest.mark.real_time
def test_the_lock_holder_is_found_when_a_fault_fires(
    environment: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    words = ("--on", environment, "--workload", "lock", "--nodes", "3", "--nemesis", ",".join(KINDS), "--seed", "7")
    limits = (
        "--time-limit",
        "8",
        "--interval",
        "0.5",
        "--fault-duration",
        "0.7",
        "--quiet-period",
        "1.5",
        "--rate",
        "60",
    )
    code = cli.main(["run", *words, *limits, "--target", "lock-holder", "--json", "--store", str(tmp_path)])
    result = json.loads(capsys.readouterr().out)
    assert (code, result["outcome"]) == (0, "valid"), (result["reason"], result["verdicts"])
    assert {fault["kind"] for fault in result["faults"]} == set(KINDS)
    [history] = tmp_path.glob("*/2*/history.jsonl.gz")
    events = list(read_history(history).events)
    begun = 0
    targets = set()
    for index, op in enumerate(events):
        if op.process != NEMESIS or not op.f.startswith("start-"):
            continue
        if op.type == "invoke":
            begun = index
        elif op.type == "ok":
            [node] = op.value["nodes"]
            assert node in holders_during(events, begun, index), op
            targets.add(node)
    if environment == "sim":  # on containers, the same node may win every election
        assert len(targets) > 1, "one node alone may have been hit by luck"
