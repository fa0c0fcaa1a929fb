"""Pairs the events of a small history, for the oracles of logs and watch streams."""

from dataclasses import dataclass
from math import inf
from typing import Any


@dataclass(eq=False)
class Call:
    """An invocation with its completion. `begin` and `end` are event indices; `end` is infinite until it completes."""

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
    """Return the operations in the order of their invocations."""
    operations = []
    latest_by_process = {}
    for op in events:
        if op.type == "invoke":
            call = Call(process=op.process, f=op.f, key=op.key, asked=op.value, begin=op.index)
            operations.append(call)
            latest_by_process[op.process] = call
        else:
            call = latest_by_process[op.process]
            call.end = op.index
            call.outcome = op.type
            call.answer = op.value
            call.revision = op.version[1] if op.version else None
    return operations
