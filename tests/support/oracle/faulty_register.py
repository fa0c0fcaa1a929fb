"""Longer random histories of one register, with chains of compare-and-sets."""

from __future__ import annotations

from random import Random
from typing import NamedTuple

from splitbrain.history.op import Op

FIRST_SPARE_PROCESS = 100
"""A process that replaces another one gets this number plus the number of events, which no other process has."""


class _Response(NamedTuple):
    succeeded: bool
    observed: object


def register_events(seed: int, most: int = 30) -> list[Op]:
    """A register used by few clients; now and then a response is stale, or a rejected operation took effect."""
    return _FaultyRegister(seed).generate(most)


class _FaultyRegister:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.error_rate = self.random.choice((0, 0, 0.03, 0.15))
        self.timeout_rate = self.random.choice((0, 0, 0.1, 0.2))
        self.cas_share = self.random.choice((0, 0.3, 0.6))  # of the operations that are not reads
        self.processes = list(range(self.random.choice((1, 2, 3, 4, 6))))
        self.events: list[Op] = []
        self.values: list[object] = [None]  # all that the register has held; the last one is current
        self.late: list[Op] = []  # operations that timed out and may still take effect

    def generate(self, most: int) -> list[Op]:
        operations = self.random.choice((6, most // 2, most))
        invoked = 0
        running: dict[int, Op] = {}
        responses: dict[int, _Response] = {}  # of the pending operations that have taken effect
        while invoked < operations or running:
            candidates = self.processes if invoked < operations else list(running)
            process = self.random.choice(candidates)
            if process not in running:
                invoked += 1
                running[process] = self._invoke(process, new_value=invoked)
            elif process not in responses and self.random.random() < 0.6:
                responses[process] = self._execute_early(running[process])
            else:
                if self.late and self.random.random() < 0.3:
                    self._execute(self.late.pop(0))
                self._complete(running.pop(process), responses.pop(process, None))
        return self.events

    def _invoke(self, process: int, new_value: int) -> Op:
        roll = self.random.random()
        expected = self.values[-1]
        if self.random.random() < 0.2:
            expected = self.random.choice(self.values[-2:])
        if roll < 0.4:
            return self._emit(process, "invoke", "read", None)
        if roll < 0.4 + 0.6 * self.cas_share:
            return self._emit(process, "invoke", "cas", [expected, new_value])
        return self._emit(process, "invoke", "write", new_value)

    def _execute(self, op: Op) -> _Response:
        if op.f == "write":
            self.values.append(op.value)
        elif op.f == "cas":
            expected, new_value = op.value
            if expected != self.values[-1]:
                return _Response(succeeded=False, observed=self.values[-1])
            self.values.append(new_value)
        return _Response(succeeded=True, observed=self.values[-1])

    def _execute_early(self, op: Op) -> _Response:
        """Execute an operation that completes later. Such a read may be stale."""
        if op.f == "read" and self.random.random() < self.error_rate:
            return _Response(succeeded=True, observed=self.random.choice(self.values))
        return self._execute(op)

    def _complete(self, op: Op, response: _Response | None) -> None:
        if self.random.random() < self.timeout_rate:
            if response is None and op.f != "read" and self.random.random() < 0.5:
                self.late.append(op)
            self._emit(op.process, "info", op.f, op.value)
            self.processes.remove(op.process)
            self.processes.append(FIRST_SPARE_PROCESS + len(self.events))
            return
        if response is None:
            response = self._execute(op)
        observed = response.observed
        if op.f == "read":
            self._emit(op.process, "ok", op.f, observed)
        elif not response.succeeded:
            if self.random.random() < self.error_rate:
                observed = self.random.choice(self.values)
            self._emit(op.process, "fail", op.f, [*op.value, observed], error="mismatch")
        elif self.random.random() < self.error_rate * 0.3:  # rejected, although it took effect
            self._emit(op.process, "fail", op.f, op.value, error="not-leader")
        else:
            self._emit(op.process, "ok", op.f, op.value)

    def _emit(self, process: int, type_: str, f: str, value: object, error: str | None = None) -> Op:
        op = Op(index=len(self.events), process=process, type=type_, f=f, value=value, error=error)
        self.events.append(op)
        return op
