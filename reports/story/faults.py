"""Describes faults in sentences, such as "The network cuts n2, the leader, off from the other four"."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.harness.history.op import Op
from splitbrain.harness.history.result import FaultProof
from splitbrain.reports.text import sanitize

_NUMBERS: Final = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten")
_BEGINS: Final = {  # singular, plural
    "kill": ("is killed", "are killed"),
    "power": ("loses power", "lose power"),
    "pause": ("is paused", "are paused"),
    "freeze": ("is frozen", "are frozen"),
    "stop": ("is stopped", "are stopped"),
    "clock": ("has its clock changed", "have their clocks changed"),
}
_ENDS: Final = {
    "kill": ("starts again", "start again"),
    "power": ("starts again", "start again"),
    "stop": ("starts again", "start again"),
    "pause": ("resumes", "resume"),
    "freeze": ("resumes", "resume"),
    "clock": ("has the right time again", "have the right time again"),
}


def number_text(number: int) -> str:
    """A small number as a word."""
    return _NUMBERS[number] if 0 <= number < len(_NUMBERS) else str(number)


def listed(names: Sequence[str]) -> str:
    """Join names: "n1", "n1 and n2", "n1, n2 and n3"."""
    words = [sanitize(name, 40) for name in names]
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} and {words[-1]}"


def backdate_fault_ends(faults: Iterable[FaultProof], events: Iterable[Op]) -> tuple[FaultProof, ...]:
    """Return the faults, with `stop_ns` moved to the time when the nemesis began to lift them.

    `FaultProof.stop_ns` is when the lifting was also proven. Probes take a while, and the servers do not wait for them.
    """
    asked: dict[str, int | None] = {}
    lifted: dict[Any, int | None] = {}
    for op in events:
        if op.type == "invoke":
            asked[op.f] = op.time
        elif op.f.startswith("stop-") and isinstance(op.value, dict):
            lifted[op.value.get("fault")] = asked.get(op.f)
    return tuple(
        fault if fault.stop_ns is None else replace(fault, stop_ns=lifted.get(fault.fault) or fault.stop_ns)
        for fault in faults
    )


def find_injections_ns(events: Iterable[Op]) -> dict[str, int]:
    """By the id of each fault, when its injection was complete."""
    injected_ns = {}
    for op in events:
        if op.type != "invoke" and op.f.startswith("start-") and isinstance(op.value, dict):
            injected_ns[str(op.value.get("fault"))] = op.time or 0
    return injected_ns


def describe_fault_start(fault: FaultProof, summary: str) -> str:
    """How a `fault` begins. The `summary` says what a product's own fault does; "" for any other."""
    if fault.kind == "partition":
        return _describe_partition(fault)
    if not fault.nodes:
        return f"The fault {sanitize(fault.kind, 24)} begins."
    is_single = len(fault.nodes) == 1
    if fault.program:
        return _begin_text_of_program(fault)
    if fault.kind in _BEGINS:
        moment = f" {sanitize(fault.crash_point, 120)}" if fault.crash_point else ""
        return f"{_name_targets(fault)} {_BEGINS[fault.kind][not is_single]}{moment}."
    meaning = f": {sanitize(summary, 120)}" if summary else ""
    return f"The fault {sanitize(fault.kind, 24)} begins on {listed(fault.nodes)}{meaning}."


def _begin_text_of_program(fault: FaultProof) -> str:
    program = f"program {sanitize(fault.program, 24)} on"
    if fault.kind in _BEGINS:
        return f"The {program} {_name_targets(fault)} {_BEGINS[fault.kind][0]}."
    return f"The fault {sanitize(fault.kind, 24)} begins for the {program} {listed(fault.nodes)}."


def describe_fault_end(fault: FaultProof) -> str:
    """How a fault ends."""
    if fault.kind == "partition":
        return "The network is whole again."
    if fault.program and fault.nodes and fault.kind in _ENDS:
        return f"The program {sanitize(fault.program, 24)} on {listed(fault.nodes)} {_ENDS[fault.kind][0]}."
    if fault.nodes and fault.kind in _ENDS:
        return f"{listed(fault.nodes)} {_ENDS[fault.kind][len(fault.nodes) > 1]}."
    where = f" on {listed(fault.nodes)}" if fault.nodes else ""
    return f"The fault {sanitize(fault.kind, 24)}{where} ends."


def _name_targets(fault: FaultProof) -> str:
    """Name a fault's nodes, and point out a single leader."""
    if len(fault.nodes) == 1 and fault.roles[:1] == ("leader",):
        return f"{listed(fault.nodes)}, the leader,"
    return listed(fault.nodes)


def find_sides(fault: FaultProof) -> list[list[str]]:
    """Return the two sides of a complete partition; [] for any other shape."""
    if len(fault.sides) != 2:
        return []
    return [[sanitize(node, 80) for node in side] for side in fault.sides]


def _describe_partition(fault: FaultProof) -> str:
    sides = find_sides(fault)
    if sides and len(sides[0]) == 1:
        others = len(sides[1])
        rest = f"the other {number_text(others)}" if others > 1 else listed(sides[1])
        return f"The network cuts {_name_targets(fault)} off from {rest}."
    if sides:
        return f"The network splits into {' '.join(sides[0])} and {' '.join(sides[1])}."
    return f"The network is cut: {sanitize(fault.detail, 80)}."
