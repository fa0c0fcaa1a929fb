"""Pairs the events of a small history, for the oracles of logs and watch streams."""

from dataclasses import dataclass
from math import inf
from typing import Any


@dataclass(eq=False)
class Call:
    process: int
    f: str
    key: Any
    asked: Any
    begin: int
    end: float = inf
    outcome: str = "info"
    answer: Any = None
    revision: int | None = None


def calls(events):
    operations = []
    for op in events:
        if op.type == "invoke":
            operations.append(Call(op.process, op.f, op.key, op.value, op.index))
        else:
            call = [call for call in operations if call.process == op.process][-1]
            call.end, call.outcome, call.answer = op.index, op.type, op.value
            call.revision = op.version and op.version[1]
    return operations
