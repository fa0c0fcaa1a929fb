"""Generators that execute lists of operations and faults. Like all generators, they are immutable values.

An operation starts at its planned time, or as soon as its worker is free. A fault starts at its planned time or when
its trigger fires. It waits until no other fault is active or, if faults may overlap, none of the same kind. Its
duration counts from the end of the injection.

If lifting fails, for example because another fault is in the way, it is retried. A fault that cannot start, for
example for lack of a leader, is retried for as long as an election may take, or for ever while none of its kind has
happened. The history has each refusal. The nemesis does one thing at a time, in chronological order; of all that is
overdue, stops come first.

Faults that belong to an episode are left to `pacing.py`.

>>> from splitbrain.harness.generator.simulate import quick
>>> script = ClientScript.of([PlannedOp(at_s=0.5, f="read"), PlannedOp(at_s=0.2, f="write", value=1)], workers=1)
>>> [(op.f, op.time) for op in quick(script, concurrency=1) if op.type == "invoke"]
[('write', 200000000), ('read', 500000000)]
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history.faults import NOTHING_TO_LIFT
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.plan.script import PlannedFault, PlannedOp

SECOND_NS: Final = 1_000_000_000
FAR: Final = Pending(2**62)
"""Waits for a trigger that may never fire; the phase's time limit ends the wait."""
RETRY_NS: Final = SECOND_NS // 2
"""Delay before retrying a fault that could not be injected or lifted."""
TRIGGERED: Final = "trigger"
"""The `f` of the event that announces a trigger. Its value holds the fault's index in the list."""
WITHDRAWN: Final = "trigger-withdrawn"
"""Likewise, for a crash point whose fault did not start in time. The fault waits for its trigger again."""

Queue = tuple[tuple[int, int, PlannedOp], ...]
"""One worker's operations: (nanoseconds since the phase began, index in the whole list, operation)."""
State = Literal["waiting", "starting", "in force", "stopping", "over", "refused"]


class ClientScript(msgspec.Struct, frozen=True):
    """Listed operations, each by its own worker. Build it with `of`."""

    queues: tuple[Queue, ...]
    cursors: tuple[int, ...]
    start_ns: int | None = None

    @classmethod
    def of(cls, ops: Sequence[PlannedOp], workers: int) -> ClientScript:
        """Build the script, leaving out the operations of workers that do not exist."""
        queues: list[list[tuple[int, int, PlannedOp]]] = [[] for _ in range(workers)]
        for index, op in enumerate(ops):
            if op.worker < workers:
                queues[op.worker].append((round(op.at_s * SECOND_NS), index, op))
        return cls(tuple(tuple(sorted(queue, key=lambda entry: entry[:2])) for queue in queues), (0,) * workers)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """The earliest operation of any free worker."""
        start_ns = ctx.time_ns if self.start_ns is None else self.start_ns
        heads = [
            (queue[index][0], queue[index][1], worker)
            for worker, (queue, index) in enumerate(zip(self.queues, self.cursors, strict=True))
            if index < len(queue)
        ]
        if not heads:
            return None
        free = [head for head in heads if ctx.is_free(head[2])]
        if not free:
            return BUSY, ClientScript(self.queues, self.cursors, start_ns)
        at_ns, _, worker = min(free)
        index = self.cursors[worker]
        planned = self.queues[worker][index][2]
        cursors = (*self.cursors[:worker], index + 1, *self.cursors[worker + 1 :])
        op = Op(
            process=ctx.process(worker),
            time=max(start_ns + at_ns, ctx.time_ns),
            f=planned.f,
            key=planned.key,
            value=planned.value,
            node=planned.node,
        )
        return op, ClientScript(self.queues, cursors, start_ns)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class FaultState(msgspec.Struct, frozen=True):
    """The progress of one fault. `next_ns` is the time of its next start or stop; None while that is unknown."""

    state: State = "waiting"
    next_ns: int | None = None
    node: str | None = None
    refusals: int = 0


class FaultScript(msgspec.Struct, frozen=True):
    """Listed faults; see the module docstring. Build it with `of`.

    Attributes:
        refusals_max: How often a start is retried.
        keeps_pauses: Whether a fault that ends late delays the next one by as much, once every kind has happened.
    """

    faults: tuple[PlannedFault, ...]
    overlap: bool
    states: tuple[FaultState, ...]
    refusals_max: int
    keeps_pauses: bool

    @classmethod
    def of(
        cls, faults: Sequence[PlannedFault], overlap: bool, *, elect_s: float = 5.0, keeps_pauses: bool = False
    ) -> FaultScript:
        """Build the script. `elect_s` is how long an election may take."""
        states = []
        for fault in faults:
            if fault.episode:
                states.append(FaultState("refused"))  # so that this script skips it: `EpisodeScript` runs it
            else:
                states.append(FaultState(next_ns=round(fault.at_s * SECOND_NS) if fault.after is None else None))
        return cls(
            faults=tuple(faults),
            overlap=overlap,
            states=tuple(states),
            refusals_max=round(elect_s * SECOND_NS / RETRY_NS),
            keeps_pauses=keeps_pauses,
        )

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """The next start or stop."""
        if not ctx.is_free(NEMESIS):
            return BUSY, self
        active_kinds = {
            fault.kind
            for fault, state in zip(self.faults, self.states, strict=True)
            if state.state in ("starting", "in force", "stopping")
        }
        # Of all that is due at one time, or overdue, stops come first: a start may need what they release.
        due = [
            (max(state.next_ns, ctx.time_ns), state.state == "waiting", state.next_ns, index)
            for index, state in enumerate(self.states)
            if state.next_ns is not None
            and (
                state.state == "in force"
                or not (self.faults[index].kind in active_kinds if self.overlap else active_kinds)
            )
        ]
        if not due:
            return (FAR, self) if any(state.state == "waiting" for state in self.states) else None
        at_ns, starts, _, index = min(due)
        fault = self.faults[index]
        state = self.states[index]
        op = Op(
            process=NEMESIS,
            time=at_ns,
            f=f"{'start' if starts else 'stop'}-{fault.kind}",
            value={"planned": index} if state.node is None else {"planned": index, "node": state.node},
        )
        return op, self._with_state(index, replace(state, state="starting" if starts else "stopping", next_ns=None))

    def update(self, ctx: Context, event: Op) -> Generator:
        """Advance a fault's state when its trigger fires, or when its start or stop completes."""
        if event.process != NEMESIS or event.type == "invoke" or not isinstance(event.value, dict):
            return self
        index = event.value.get("planned")
        if not isinstance(index, int) or self.faults[index].episode:
            return self
        fault = self.faults[index]
        state = self.states[index]
        now_ns = event.time or 0
        if event.f == WITHDRAWN:
            return self._with_state(index, FaultState())
        if event.f == TRIGGERED:
            if state.state != "waiting" or fault.after is None:
                return self
            at_ns = now_ns + round(fault.after.delay_s * SECOND_NS)
            return self._with_state(index, FaultState("waiting", at_ns, event.value.get("node")))
        if event.type == "fail" and event.error != NOTHING_TO_LIFT:
            if state.state == "stopping":
                return self._with_state(index, FaultState("in force", now_ns + RETRY_NS, state.node))
            has_passed = fault.after is not None and fault.after.is_file_call  # a crash point cannot be made up for
            if (has_passed or state.refusals >= self.refusals_max) and self._was_injected(fault.kind):
                return self._with_state(index, FaultState("refused"))
            return self._with_state(index, FaultState("waiting", now_ns + RETRY_NS, state.node, state.refusals + 1))
        if state.state == "starting":
            stop_ns = None if fault.duration_s is None else now_ns + round(fault.duration_s * SECOND_NS)
            return self._with_state(index, FaultState("in force", stop_ns))
        return self._with_state(index, FaultState("over"))._keep_pause(index, now_ns)

    def _keep_pause(self, index: int, lifted_ns: int) -> FaultScript:
        """Give the fault that follows the one just lifted its planned pause. One of a new kind must not be delayed."""
        if not self.keeps_pauses:
            return self
        lifted = self.faults[index]
        for position in range(index + 1, len(self.faults)):
            fault = self.faults[position]
            state = self.states[position]
            if state.state != "waiting" or state.next_ns is None or (self.overlap and fault.kind != lifted.kind):
                continue
            if not all(self._was_injected(kind) for kind in {later.kind for later in self.faults[position:]}):
                return self
            pause_s = fault.at_s - lifted.at_s - (lifted.duration_s or 0.0)
            next_ns = max(state.next_ns, lifted_ns + round(pause_s * SECOND_NS))
            return self._delay_from(position, next_ns)
        return self

    def _delay_from(self, position: int, next_ns: int) -> FaultScript:
        """Move a start to `next_ns`. The faults that it would hold up must not overtake it."""
        states = list(self.states)
        for later in range(position, len(states)):
            state = states[later]
            is_held_up = not self.overlap or self.faults[later].kind == self.faults[position].kind
            if is_held_up and state.state == "waiting" and state.next_ns is not None:
                states[later] = replace(state, next_ns=max(state.next_ns, next_ns))
        return replace(self, states=tuple(states))

    def _was_injected(self, kind: str) -> bool:
        injected = ("in force", "stopping", "over")
        states = zip(self.faults, self.states, strict=True)
        return any(fault.kind == kind and state.state in injected for fault, state in states)

    def _with_state(self, index: int, state: FaultState) -> FaultScript:
        return replace(self, states=(*self.states[:index], state, *self.states[index + 1 :]))


def main_script(ops: Sequence[PlannedOp], workers: int) -> Generator:
    """The listed operations of the main phase."""
    return ClientScript.of([op for op in ops if op.phase == "main"], workers)


def final_script(ops: Sequence[PlannedOp], workers: int) -> Generator:
    """The listed operations of the final phase."""
    return ClientScript.of([op for op in ops if op.phase == "final"], workers)
