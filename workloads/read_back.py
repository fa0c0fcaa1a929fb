"""The final reads of a workload: in parallel, from every node, and in bounded time.

    read_back(plan, [Question(Op(f="read", key="k1")), Question(Op(f="read", key="w7"), expected=7)])

Each worker takes the next question and asks one node after another. A question without an expected answer goes to every
node. One with an expected answer is settled by the first node that gives it: a write-once key usually costs one read.

A node that fails is asked again after a pause. If it keeps failing while others answer, as a follower does that serves
no reads, later questions leave it out.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history.op import NEMESIS, READS_CUT, Op
from splitbrain.harness.plan import Plan

READ_BACK_S: Final = 45.0
"""No question is begun after this time, however long the run was."""
PAUSE_S: Final = 0.3
ROUNDS_MAX: Final = 6
"""How often the nodes are asked if none answers. The rounds must outlast an election that begins after recovery."""
ROUNDS_IF_ANSWERED: Final = 3
"""How often a node is asked that fails while another one has answered."""
UNANSWERED_MAX: Final = 10
"""After so many questions in a row that no node answered, the cluster counts as dead."""

Thread = int | str
Place = str | None
"""The node to ask; None lets the client choose."""


@dataclass(frozen=True, slots=True)
class Question:
    """An operation that changes nothing, and the answer that settles it; None if every node is to be asked."""

    op: Op
    expected: Any = None


@dataclass(frozen=True, slots=True)
class PendingRead:
    """The question that one worker is busy with.

    Attributes:
        places: Where it still has to ask in this round. The first is being asked.
        failed: The nodes that failed in this round.
        is_answered: Whether any node has answered so far.
        due_ns: The end of the pause before this round.
    """

    question: Question
    places: tuple[Place, ...]
    failed: tuple[str, ...] = ()
    is_answered: bool = False
    round: int = 1
    due_ns: int = 0


@dataclass(frozen=True, slots=True)
class ReadBack:
    """Generator of the final reads. Build it with `read_back`.

    Attributes:
        begun: How many of the questions were begun.
        asking: By thread, the questions in progress.
        silent: The nodes that kept failing while others answered.
        favourites: By thread, the place that gave the last expected answer. It is asked first.
        unanswered: How many questions in a row no node has answered.
        end_ns: When the time is up; None before the first operation.
    """

    questions: tuple[Question, ...]
    nodes: tuple[str, ...]
    begun: int = 0
    asking: Mapping[Thread, PendingRead] = field(default_factory=dict)
    silent: frozenset[str] = frozenset()
    favourites: Mapping[Thread, Place] = field(default_factory=dict)
    unanswered: int = 0
    end_ns: int | None = None

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.end_ns is None:
            return replace(self, end_ns=ctx.time_ns + round(READ_BACK_S * 1e9)).op(ctx)
        left = len(self.questions) - self.begun
        may_begin = left > 0 and self.unanswered < UNANSWERED_MAX
        if may_begin and ctx.time_ns >= self.end_ns:
            reason = f"{left:,} of {len(self.questions):,} were not begun within {READ_BACK_S:g} s"
            cut = Op(process=NEMESIS, time=ctx.time_ns, type="info", f=READS_CUT, value=reason)
            return cut, replace(self, begun=len(self.questions))
        pauses_ns = []
        for thread in ctx.free:
            if thread in self.asking:
                if self.asking[thread].due_ns <= ctx.time_ns:
                    return self._ask(ctx, thread), self
                pauses_ns.append(self.asking[thread].due_ns)
            elif may_begin:
                after = self._begin(thread)
                return after._ask(ctx, thread), after
        if pauses_ns:
            return Pending(min(pauses_ns)), self
        return (BUSY, self) if self.asking or may_begin else None

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        asking = self.asking.get(thread)
        if asking is None or event.type == "invoke":
            return self
        place = asking.places[0]
        asking = replace(asking, places=asking.places[1:])
        after = self
        if event.type == "ok":
            expected = asking.question.expected
            if expected is not None and event.value == expected:
                return replace(self._end(thread), favourites={**self.favourites, thread: place}, unanswered=0)
            asking = replace(asking, is_answered=True)
            after = replace(self, silent=self.silent - {place}, unanswered=0)
        elif place is not None:
            asking = replace(asking, failed=(*asking.failed, place))
        if asking.places:
            return after._continue(thread, asking)
        return after._end_round(thread, asking, ctx.time_ns)

    def _ask(self, ctx: Context, thread: Thread) -> Op:
        asking = self.asking[thread]
        process = ctx.process(thread)
        return msgspec.structs.replace(asking.question.op, process=process, time=ctx.time_ns, node=asking.places[0])

    def _begin(self, thread: Thread) -> ReadBack:
        question = self.questions[self.begun]
        first = self.begun % len(self.nodes)  # so that the workers don't all ask the same node
        rotated = self.nodes[first:] + self.nodes[:first]
        places: list[Place] = [node for node in rotated if node not in self.silent] or [*rotated]
        if question.expected is not None:
            favourite = self.favourites.get(thread)
            places = [favourite, *(place for place in places if place != favourite)]
        return replace(self._continue(thread, PendingRead(question, tuple(places))), begun=self.begun + 1)

    def _end_round(self, thread: Thread, asking: PendingRead, now_ns: int) -> ReadBack:
        """Ask the nodes that failed again after a pause, or give up on them."""
        if asking.is_answered:
            again = tuple(node for node in asking.failed if node not in self.silent)
            if not again or asking.round >= ROUNDS_IF_ANSWERED:
                return replace(self._end(thread), silent=self.silent | set(again))
        else:
            again = self.nodes  # a silent node may have become the leader
            if asking.round >= ROUNDS_MAX:
                return replace(self._end(thread), unanswered=self.unanswered + 1)
        due_ns = now_ns + round(PAUSE_S * 1e9)
        return self._continue(thread, replace(asking, places=again, failed=(), round=asking.round + 1, due_ns=due_ns))

    def _continue(self, thread: Thread, asking: PendingRead) -> ReadBack:
        return replace(self, asking={**self.asking, thread: asking})

    def _end(self, thread: Thread) -> ReadBack:
        return replace(self, asking={other: asking for other, asking in self.asking.items() if other != thread})


def read_back(plan: Plan, questions: Iterable[Question]) -> Generator:
    """Ask the plan's nodes these questions, beginning with the first."""
    return ReadBack(tuple(questions), plan.node_names())


def ask_for_latest(events: Iterable[Op]) -> Question | None:
    """The read of the last acknowledged write to a register among these events; None if there is none."""
    acknowledged = [op for op in events if op.type == "ok" and op.f == "write"]
    if not acknowledged:
        return None
    return Question(Op(f="read", key=acknowledged[-1].key), expected=acknowledged[-1].value)


def ask_every_node(plan: Plan, reads: Iterable[Op]) -> Generator:
    """Send each of these reads to every node."""
    return read_back(plan, map(Question, reads))


def once_per_node(plan: Plan, ops: Iterable[Op]) -> Sequence[Op]:
    """Address each operation to every node, without retries: for operations that change something or may be refused."""
    return [msgspec.structs.replace(op, node=node) for op in ops for node in plan.node_names()]
