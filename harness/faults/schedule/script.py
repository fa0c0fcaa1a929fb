"""Generators that execute lists of operations and faults. Like all generators, they are immutable values.

An operation starts at its planned time, or as soon as its worker is free. A fault starts at its planned time or when
its trigger fires. It waits until no other fault is active or, if faults may overlap, none of the same kind. Its
duration counts from the end of the injection.

If lifting fails, for example because another fault is in the way, it is retried. If a fault cannot start, for example
because there is no leader, it is retried for as long as an election may take. The first fault of a kind is retried
without limit. The history records each refusal.

The nemesis does one thing at a time, in chronological order. If several things are overdue, stops come first.

Faults that belong to an episode are left to `pacing.py`.

>>> from splitbrain.harness.generator.simulate import quick
>>> script = ClientScript.of([PlannedOp(at_s=0.5, f="read"), PlannedOp(at_s=0.2, f="write", value=1)], workers=1)
>>> [(op.f, op.time) for op in quick(script, concurrency=1) if op.type == "invoke"]
[('write', 200000000), ('read', 500000000)]
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history.faults import NOTHING_TO_LIFT
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.plan.script import PlannedFault, PlannedOp

SECOND_NS: Final = 1_000_000_000
AWAITING_TRIGGER: Final = Pending(2**62)
"""Waits for a trigger that may never fire; the phase's time limit ends the wait."""
RETRY_NS: Final = SECOND_NS // 2
"""Delay before retrying a fault that could not be injected or lifted."""
TRIGGERED: Final = "trigger"
"""The `f` of the event that announces a trigger. Its value holds the fault's index in the list."""
WITHDRAWN: Final = "trigger-withdrawn"
"""Likewise, for a crash point whose fault did not start in time. The fault waits for its trigger again."""

Stage = Literal["waiting", "starting", "in force", "stopping", "over", "refused"]


class _QueuedOp(NamedTuple):
    """A listed operation. These sort by time, and then by their position in the list."""

    at_ns: int  # since the phase began
    position: int
    planned: PlannedOp


class ClientScript(msgspec.Struct, frozen=True):
    """Emits listed operations, each on its own worker. Build it with `of`.

    Attributes:
        queues: For each worker, its operations in order.
        cursors: For each worker, the index of its next operation in its queue.
        start_ns: When the phase began; None until the script is first asked.
    """

    queues: tuple[tuple[_QueuedOp, ...], ...]
    cursors: tuple[int, ...]
    start_ns: int | None = None

    @classmethod
    def of(cls, ops: Sequence[PlannedOp], workers: int) -> ClientScript:
        """Build the script, leaving out the operations of workers that do not exist."""
        queues: list[list[_QueuedOp]] = [[] for _ in range(workers)]
        for position, op in enumerate(ops):
            if op.worker < workers:
                queues[op.worker].append(_QueuedOp(at_ns=round(op.at_s * SECOND_NS), position=position, planned=op))
        return cls(queues=tuple(tuple(sorted(queue)) for queue in queues), cursors=(0,) * workers)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """Emit the earliest operation of any free worker."""
        start_ns = ctx.time_ns if self.start_ns is None else self.start_ns
        is_exhausted = True
        candidates = []
        for worker, queue in enumerate(self.queues):
            cursor = self.cursors[worker]
            if cursor < len(queue):
                is_exhausted = False
                if ctx.is_free(worker):
                    candidates.append((queue[cursor], worker))
        if is_exhausted:
            return None
        if not candidates:
            return BUSY, ClientScript(self.queues, self.cursors, start_ns)

        earliest, worker = min(candidates)
        planned = earliest.planned
        op = Op(
            process=ctx.process(worker),
            time=max(start_ns + earliest.at_ns, ctx.time_ns),
            f=planned.f,
            key=planned.key,
            value=planned.value,
            node=planned.node,
        )
        cursors = list(self.cursors)
        cursors[worker] += 1
        return op, ClientScript(self.queues, tuple(cursors), start_ns)

    def update(self, ctx: Context, event: Op) -> Generator:
        return self


class FaultState(msgspec.Struct, frozen=True):
    """The progress of one fault.

    Attributes:
        next_ns: The time of its next start or stop; None while that is unknown, or if there is none.
        node: Where its trigger fired.
        refusals: How often its start has failed.
    """

    stage: Stage = "waiting"
    next_ns: int | None = None
    node: str | None = None
    refusals: int = 0


class FaultScript(msgspec.Struct, frozen=True):
    """Emits the starts and stops of listed faults, by the rules in the module docstring. Build it with `of`.

    Attributes:
        overlap: Whether faults of different kinds may be active at the same time.
        states: The progress of each fault.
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
                states.append(FaultState(stage="refused"))  # so that this script skips it: `EpisodeScript` runs it
            elif fault.after is None:
                states.append(FaultState(next_ns=round(fault.at_s * SECOND_NS)))
            else:
                states.append(FaultState())  # its trigger will set the time
        return cls(
            faults=tuple(faults),
            overlap=overlap,
            states=tuple(states),
            refusals_max=round(elect_s * SECOND_NS / RETRY_NS),
            keeps_pauses=keeps_pauses,
        )

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """Emit the next start or stop."""
        if not ctx.is_free(NEMESIS):
            return BUSY, self
        index = self._choose_next(ctx.time_ns)
        if index is None:
            if any(state.stage == "waiting" for state in self.states):
                return AWAITING_TRIGGER, self
            return None

        state = self.states[index]
        assert state.next_ns is not None
        kind = self.faults[index].kind
        if state.stage == "waiting":
            f = f"start-{kind}"
            next_state = replace(state, stage="starting", next_ns=None)
        else:
            f = f"stop-{kind}"
            next_state = replace(state, stage="stopping", next_ns=None)
        value: dict[str, int | str] = {"planned": index}
        if state.node is not None:
            value["node"] = state.node
        op = Op(process=NEMESIS, time=max(state.next_ns, ctx.time_ns), f=f, value=value)
        return op, self._with_state(index, next_state)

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
            if state.stage != "waiting" or fault.after is None:
                return self
            start_ns = now_ns + round(fault.after.delay_s * SECOND_NS)
            return self._with_state(index, FaultState(stage="waiting", next_ns=start_ns, node=event.value.get("node")))
        if event.type == "fail" and event.error != NOTHING_TO_LIFT:
            return self._with_state(index, self._state_after_refusal(index, now_ns))
        if state.stage == "starting":
            stop_ns = None
            if fault.duration_s is not None:
                stop_ns = now_ns + round(fault.duration_s * SECOND_NS)
            return self._with_state(index, FaultState(stage="in force", next_ns=stop_ns))
        lifted = self._with_state(index, FaultState(stage="over"))
        return lifted._keep_pause(index, now_ns)

    def _choose_next(self, now_ns: int) -> int | None:
        """Return the index of the fault to start or stop next; None if no fault has a time and is free to go."""
        active_kinds = set()
        for fault, state in zip(self.faults, self.states, strict=True):
            if state.stage in ("starting", "in force", "stopping"):
                active_kinds.add(fault.kind)

        candidates = []
        for index, state in enumerate(self.states):
            if state.next_ns is None:
                continue
            is_start = state.stage == "waiting"
            is_blocked = self.faults[index].kind in active_kinds if self.overlap else bool(active_kinds)
            if is_start and is_blocked:
                continue
            # Everything overdue counts as due now. Then stops come first, because a start may need what they release.
            due_ns = max(state.next_ns, now_ns)
            candidates.append((due_ns, is_start, state.next_ns, index))
        if not candidates:
            return None
        *_, index = min(candidates)
        return index

    def _state_after_refusal(self, index: int, now_ns: int) -> FaultState:
        """Decide whether to try again after the nemesis has refused to start or stop a fault."""
        fault = self.faults[index]
        state = self.states[index]
        retry_ns = now_ns + RETRY_NS
        if state.stage == "stopping":
            return FaultState(stage="in force", next_ns=retry_ns, node=state.node)
        is_crash_point = fault.after is not None and fault.after.is_file_call  # its moment has passed
        has_no_tries_left = is_crash_point or state.refusals >= self.refusals_max
        if has_no_tries_left and self._was_injected(fault.kind):
            return FaultState(stage="refused")
        return FaultState(stage="waiting", next_ns=retry_ns, node=state.node, refusals=state.refusals + 1)

    def _keep_pause(self, lifted_index: int, lifted_ns: int) -> FaultScript:
        """Delay the fault that follows the one just lifted, so that it gets its planned pause."""
        if not self.keeps_pauses:
            return self
        lifted = self.faults[lifted_index]
        successors = self._find_waiting_after(lifted_index)
        if not successors:
            return self
        first = successors[0]
        # A delay could push a kind that has not happened yet beyond the end of the run.
        remaining_kinds = {fault.kind for fault in self.faults[first:]}
        if not all(self._was_injected(kind) for kind in remaining_kinds):
            return self

        pause_s = self.faults[first].at_s - lifted.at_s - (lifted.duration_s or 0.0)
        earliest_ns = lifted_ns + round(pause_s * SECOND_NS)
        earliest_ns = max(earliest_ns, self.states[first].next_ns or 0)
        # Delay the later faults too where necessary, so that none overtakes the first.
        states = list(self.states)
        for index in successors:
            state = states[index]
            states[index] = replace(state, next_ns=max(state.next_ns or 0, earliest_ns))
        return replace(self, states=tuple(states))

    def _find_waiting_after(self, index: int) -> list[int]:
        """Return the later faults that wait for their time, and cannot be active together with this one."""
        kind = self.faults[index].kind
        indexes = []
        for later in range(index + 1, len(self.faults)):
            state = self.states[later]
            is_exclusive = not self.overlap or self.faults[later].kind == kind
            if is_exclusive and state.stage == "waiting" and state.next_ns is not None:
                indexes.append(later)
        return indexes

    def _was_injected(self, kind: str) -> bool:
        for fault, state in zip(self.faults, self.states, strict=True):
            if fault.kind == kind and state.stage in ("in force", "stopping", "over"):
                return True
        return False

    def _with_state(self, index: int, state: FaultState) -> FaultScript:
        states = list(self.states)
        states[index] = state
        return replace(self, states=tuple(states))


def main_script(ops: Sequence[PlannedOp], workers: int) -> Generator:
    """Return the generator of the listed operations of the main phase."""
    return ClientScript.of([op for op in ops if op.phase == "main"], workers)


def build_final_script(ops: Sequence[PlannedOp], workers: int) -> Generator:
    """Return the generator of the listed operations of the final phase."""
    return ClientScript.of([op for op in ops if op.phase == "final"], workers)
