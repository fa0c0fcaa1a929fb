"""Long random histories of one correct cas-register, and a way to corrupt one read in them."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

READS = 0.5
COMPARE_AND_SETS = 0.25
INFORMED_COMPARES = 0.6
"""The fraction of compare-and-sets that expect the value that the register has when they are invoked."""
LATE_EFFECT_CHANCE = 0.02
"""The chance, at each step, that an indeterminate call takes effect after its completion."""
SPOILED_AT = 0.9
"""How far into the history the corrupted read lies."""
READS_TRIED = 400


@dataclass(slots=True)
class Call:
    """One operation. `value` is what it writes or has read; `begin` and `end` are indices of events."""

    f: str
    begin: int
    value: Any = None
    old: Any = None
    outcome: str | None = None
    end: int | None = None
    """None unless the outcome is ok."""
    matched: bool = True


class Simulation:
    """Clients call a register. At each step, one of them invokes a call, has it take effect, or gets its response."""

    def __init__(self, clients: int, values: int | None, indeterminate: float, seed: int = 1) -> None:
        """`values` is the number of distinct values, or None if each write has a new one."""
        self.random = Random(seed)
        self.clients = clients
        self.values = values
        self.indeterminate = indeterminate
        self.state = 0
        self.newest_value = 0
        self.processes = list(range(clients))
        self.last_read = [0] * clients
        self.late: list[Call] = []  # indeterminate calls that may still take effect
        self.calls: list[Call] = []  # those that did not fail, in the order of their ends
        self.events: list[tuple[int, str, str, Any]] = []  # process, type, f and value

    def run(self, operations: int) -> None:
        """Take steps until that many operations have ended."""
        running: dict[int, Call] = {}
        unstarted = operations
        while unstarted or running:
            client = self.random.randrange(self.clients)
            if self.late and self.random.random() < LATE_EFFECT_CHANCE:
                self._apply(self.late.pop(self.random.randrange(len(self.late))))
            if client not in running:
                if unstarted:
                    unstarted -= 1
                    running[client] = self._invoke(client)
            elif running[client].outcome is None:
                self._take_effect(running[client])
            else:
                self._complete(client, running.pop(client))

    def _draw_value(self) -> int:
        if self.values is not None:
            return self.random.randrange(self.values)
        self.newest_value += 1
        return self.newest_value

    def _invoke(self, client: int) -> Call:
        begin = len(self.events)
        share = self.random.random()
        if share < READS:
            call = Call(f="read", begin=begin)
        elif share < READS + COMPARE_AND_SETS:
            if self.random.random() < INFORMED_COMPARES:
                old = self.state
            elif self.values is None:
                old = self.last_read[client]
            else:
                old = self.random.randrange(self.values)
            call = Call(f="cas", begin=begin, old=old, value=self._draw_value())
        else:
            call = Call(f="write", begin=begin, value=self._draw_value())
        self._record(client, "invoke", call)
        return call

    def _apply(self, call: Call) -> None:
        if call.f == "read":
            call.value = self.state
        elif call.f == "write" or call.old == self.state:
            self.state = call.value
        else:
            call.matched = False

    def _take_effect(self, call: Call) -> None:
        if call.f == "read" or self.random.random() >= self.indeterminate:
            self._apply(call)
            call.outcome = "ok" if call.matched else "fail"
            return
        # An indeterminate call takes effect now, later or never.
        call.outcome = "info"
        fate = self.random.random()
        if fate < 1 / 3:
            self._apply(call)
        elif fate < 2 / 3:
            self.late.append(call)

    def _complete(self, client: int, call: Call) -> None:
        assert call.outcome is not None
        if call.outcome == "ok":
            call.end = len(self.events)
        self._record(client, call.outcome, call)
        if call.f == "read":
            self.last_read[client] = call.value
        if call.outcome != "fail":
            self.calls.append(call)
        if call.outcome == "info":
            self.processes[client] += self.clients  # a process ends with its indeterminate call

    def _record(self, client: int, kind: str, call: Call) -> None:
        value = [call.old, call.value] if call.f == "cas" else call.value
        self.events.append((self.processes[client], kind, call.f, value))

    def spoil_a_read(self) -> bool:
        """Let one late read return an older value. Returns whether that is certainly a violation."""
        reads = [call for call in self.calls if call.f == "read"]
        writes = [call for call in self.calls if call.f != "read"]
        middle = int(len(reads) * SPOILED_AT)
        nearest = sorted(range(len(reads)), key=lambda position: abs(position - middle))
        for position in nearest[:READS_TRIED]:
            impossible = _find_overwritten_values(reads[position], writes)
            if impossible:
                value = impossible[-1] if len(impossible) < 3 else impossible[-2]
                self._change_answer(reads[position], value)
                return True
        # With few values, an indeterminate write can explain each of them.
        others = sorted({write.value for write in writes} - {reads[middle].value})
        self._change_answer(reads[middle], Random(7920).choice(others))
        return False

    def _change_answer(self, read: Call, value: int) -> None:
        assert read.end is not None
        process, kind, f, _ = self.events[read.end]
        self.events[read.end] = (process, kind, f, value)

    def write(self, path: Path, is_valid: bool | None) -> None:
        """Write the history; its header says which verdict is expected, or None if that is not known."""
        header = {"splitbrain": 1, "model": "cas-register", "expected": is_valid, "initial": 0, "fail_cas": "drop"}
        with path.open("w", encoding="utf-8") as file:
            print(json.dumps(header), file=file)
            for index, (process, kind, f, value) in enumerate(self.events):
                event = {"index": index, "time": None, "process": process, "type": kind, "f": f, "value": value}
                print(json.dumps(event, separators=(",", ":")), file=file)


def _find_overwritten_values(read: Call, writes: list[Call]) -> list[int]:
    """Return the values that were certainly overwritten before the read began, oldest first."""
    assert read.end is not None
    finished = [write for write in writes if write.end is not None and write.end < read.begin]
    if len(finished) < 2:
        return []
    # The read sees the acknowledged write that began last, or one that can have taken effect after that began.
    last_begin = max(write.begin for write in finished)
    possible = {read.value}
    for write in writes:
        if write.begin < read.end and (write.end is None or write.end > last_begin):
            possible.add(write.value)
    return [write.value for write in finished if write.value not in possible]
