"""The final reads of a workload: in parallel, from every node, and in bounded time.

    read_back(plan, [Question(Op(f="read", key="k1")), Question(Op(f="read", key="w7"), expected=7)])

Each worker takes the next question and asks one node after another. A question without an expected answer goes to every
node. One with an expected answer is settled by the first node that gives it: a write-once key usually costs one read.

A node that fails is asked again after a pause. If it keeps failing while others answer, as a follower does that serves
no reads, later questions leave it out.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history.op import NEMESIS, READS_CUT, Op
from splitbrain.plan import Plan
from splitbrain.workloads.keys import list_reads

READ_BACK_S: Final = 45.0
"""No question is begun after this time, however long the run was."""
PAUSE_S: Final = 0.3
WRITE_ONCE: Final = "w"
"""The prefix of write-once keys."""
ROUNDS_MAX: Final = 6
"""How often the nodes are asked if none answers. The rounds must outlast an election that begins after recovery."""
ROUNDS_IF_ANSWERED: Final = 3
"""How often a node is asked that fails while another one has answered."""
UNANSWERED_MAX: Final = 10
"""After this many questions in a row that no node answered, the cluster counts as dead."""

Thread = int | str
Place = str | None
"""The node to ask; None lets the client choose."""


@dataclass(frozen=True, slots=True)
class Question:
    """An operation that changes nothing.

    Attributes:
        expected: The answer that settles it; None if every node is to be asked.
        takes_any_answer: Whether the first answer settles it, whatever it is.
    """

    op: Op
    expected: Any = None
    takes_any_answer: bool = False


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
        in_progress: By thread, the question that it is busy with.
        silent: The nodes that kept failing while others answered.
        favourites: By thread, the place that gave the last expected answer. It is asked first.
        unanswered: How many questions in a row no node has answered.
        end_ns: When the time is up; None before the first operation.
    """

    questions: tuple[Question, ...]
    nodes: tuple[str, ...]
    begun: int = 0
    in_progress: Mapping[Thread, PendingRead] = field(default_factory=dict)
    silent: frozenset[str] = frozenset()
    favourites: Mapping[Thread, Place] = field(default_factory=dict)
    unanswered: int = 0
    end_ns: int | None = None

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.end_ns is None:
            started = replace(self, end_ns=ctx.time_ns + round(READ_BACK_S * 1e9))
            return started.op(ctx)

        remaining = len(self.questions) - self.begun
        may_begin = remaining > 0 and self.unanswered < UNANSWERED_MAX
        if may_begin and ctx.time_ns >= self.end_ns:
            # Drop the remaining questions, and record that in the history for the checkers.
            reason = f"{remaining:,} of {len(self.questions):,} were not begun within {READ_BACK_S:g} s"
            marker = Op(process=NEMESIS, time=ctx.time_ns, type="info", f=READS_CUT, value=reason)
            return marker, replace(self, begun=len(self.questions))

        pause_ends_ns = []
        for thread in ctx.free:
            if thread in self.in_progress:
                due_ns = self.in_progress[thread].due_ns
                if due_ns <= ctx.time_ns:
                    return self._build_op(ctx, thread), self
                pause_ends_ns.append(due_ns)
            elif may_begin:
                after = self._begin_question(thread)
                return after._build_op(ctx, thread), after
        if pause_ends_ns:
            return Pending(min(pause_ends_ns)), self
        if self.in_progress or may_begin:
            return BUSY, self
        return None

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread(event.process)
        read = self.in_progress.get(thread)
        if read is None or event.type == "invoke":
            return self
        place = read.places[0]
        read = replace(read, places=read.places[1:])
        after = self
        if event.type == "ok":
            expected = read.question.expected
            if read.question.takes_any_answer or (expected is not None and event.value == expected):
                favourites = {**self.favourites, thread: place}
                return replace(self._end_question(thread), favourites=favourites, unanswered=0)
            read = replace(read, is_answered=True)
            after = replace(self, silent=self.silent - {place}, unanswered=0)
        elif place is not None:
            read = replace(read, failed=(*read.failed, place))
        if read.places:
            return after._with_read(thread, read)
        return after._end_round(thread, read, ctx.time_ns)

    def _build_op(self, ctx: Context, thread: Thread) -> Op:
        read = self.in_progress[thread]
        process = ctx.process(thread)
        return msgspec.structs.replace(read.question.op, process=process, time=ctx.time_ns, node=read.places[0])

    def _begin_question(self, thread: Thread) -> ReadBack:
        question = self.questions[self.begun]
        first = self.begun % len(self.nodes)  # so that the workers don't all ask the same node
        nodes = self.nodes[first:] + self.nodes[:first]
        places: list[Place] = [node for node in nodes if node not in self.silent]
        if not places:
            places = list(nodes)
        if question.expected is not None:
            favourite = self.favourites.get(thread)
            others = [place for place in places if place != favourite]
            places = [favourite, *others]
        read = PendingRead(question=question, places=tuple(places))
        return replace(self._with_read(thread, read), begun=self.begun + 1)

    def _end_round(self, thread: Thread, read: PendingRead, now_ns: int) -> ReadBack:
        """Ask the nodes that failed again after a pause, or give up on them."""
        if read.is_answered:
            to_retry = tuple(node for node in read.failed if node not in self.silent)
            if not to_retry or read.round >= ROUNDS_IF_ANSWERED:
                return replace(self._end_question(thread), silent=self.silent | set(to_retry))
        else:
            to_retry = self.nodes  # a silent node may have become the leader
            if read.round >= ROUNDS_MAX:
                return replace(self._end_question(thread), unanswered=self.unanswered + 1)
        due_ns = now_ns + round(PAUSE_S * 1e9)
        next_round = replace(read, places=to_retry, failed=(), round=read.round + 1, due_ns=due_ns)
        return self._with_read(thread, next_round)

    def _with_read(self, thread: Thread, read: PendingRead) -> ReadBack:
        return replace(self, in_progress={**self.in_progress, thread: read})

    def _end_question(self, thread: Thread) -> ReadBack:
        in_progress = dict(self.in_progress)
        del in_progress[thread]
        return replace(self, in_progress=in_progress)


def read_back(plan: Plan, questions: Iterable[Question]) -> Generator:
    """Ask the plan's nodes these questions, beginning with the first."""
    return ReadBack(questions=tuple(questions), nodes=plan.called_nodes())


def list_questions(events: Sequence[Op], nodes: int) -> Iterator[Question]:
    """Order the final reads so that they are a fair sample of the run if the time is too short for all."""
    value_of = {op.key: op.value for op in events if op.type == "invoke" and op.key == f"{WRITE_ONCE}{op.value}"}
    acknowledged = [op.key for op in events if op.f == "write" and op.type == "ok" and op.key in value_of]
    # The order of hashes spreads the keys over the whole run, and draws no random number.
    acknowledged.sort(key=lambda key: zlib.crc32(key.encode()))
    write_once_questions = deque(Question(Op(f="read", key=key), expected=value_of[key]) for key in acknowledged)

    # A hot key costs one read for each node. After each, spend as many reads on write-once keys.
    hot_events = [op for op in events if op.key not in value_of]
    for read in list_reads(hot_events, ("write", "cas")):
        yield Question(read)
        for _ in range(min(nodes, len(write_once_questions))):
            yield write_once_questions.popleft()
    yield from write_once_questions


def ask_for_latest(events: Iterable[Op]) -> Question | None:
    """Build the read that should return the last acknowledged write among these events; None if there is none."""
    acknowledged = [op for op in events if op.type == "ok" and op.f == "write"]
    if not acknowledged:
        return None
    latest = acknowledged[-1]
    return Question(Op(f="read", key=latest.key), expected=latest.value)


def ask_every_node(plan: Plan, reads: Iterable[Op]) -> Generator:
    """Send each of these reads to every node."""
    return read_back(plan, map(Question, reads))


def once_per_node(plan: Plan, ops: Iterable[Op]) -> Sequence[Op]:
    """Address each operation to every node, without retries: for operations that change something or may be rejected."""
    return [msgspec.structs.replace(op, node=node) for op in ops for node in plan.called_nodes()]
