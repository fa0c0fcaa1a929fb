"""The final reads of a workload: in parallel, from every node, and in bounded time.

    read_back(plan, [FinalRead(Op(f="read", key="k1")), FinalRead(Op(f="read", key="w7"), expected=7)])

Each worker takes the next read and sends it to one node after another. A read without an expected value goes to every
node. One with an expected value ends at the first node that returns it: a write-once key usually costs one read.

A node that fails is retried after a pause. If it keeps failing while others respond, like a follower that serves no
reads, later reads skip it.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history.op import FINAL_READS_TIMED_OUT, NEMESIS, Op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads.keys import list_reads

READ_BACK_S: Final = 45.0
"""No read starts after this time, however long the run was."""
PAUSE_S: Final = 0.3
WRITE_ONCE: Final = "w"
"""The prefix of write-once keys."""
WRITE_ONCE_FRACTION: Final = Option(
    "write-once", 0.3, "fraction of writes that go to a fresh key, which is read back later", minimum=0, maximum=1
)
FAILED_WRITES_MAX: Final = 50
"""How many failed writes are read back."""
ROUNDS_MAX: Final = 6
"""How often the nodes are tried if none responds. The rounds must outlast an election that begins after recovery."""
ROUNDS_IF_RESPONDED: Final = 3
"""How often a failing node is tried once another one has responded."""
NO_RESPONSE_MAX: Final = 10
"""After this many consecutive reads without a response from any node, the cluster counts as dead."""

Thread = int | str
TargetNode = str | None
"""The node to read from; None lets the client choose."""


@dataclass(frozen=True, slots=True)
class FinalRead:
    """A read-only operation, and when to stop sending it to further nodes.

    Attributes:
        expected: The value that completes it; None to read from every node.
        accepts_any_value: Whether the first response completes it, regardless of its value.
    """

    op: Op
    expected: Any = None
    accepts_any_value: bool = False


@dataclass(frozen=True, slots=True)
class PendingRead:
    """The read that one worker has in progress.

    Attributes:
        targets: The nodes left to try in this round. The first is in progress.
        failed: The nodes that failed in this round.
        has_response: Whether any node has responded so far.
        retries_until_deadline: Set once a node has throttled or aborted it. It applies until a read succeeds.
        due_ns: The end of the pause before this round.
    """

    final_read: FinalRead
    targets: tuple[TargetNode, ...]
    failed: tuple[str, ...] = ()
    has_response: bool = False
    retries_until_deadline: bool = False
    round: int = 1
    due_ns: int = 0


@dataclass(frozen=True, slots=True)
class ReadBack:
    """Generator of the final reads. Build it with `read_back`.

    Attributes:
        begun: How many of the reads have started.
        in_progress: By thread, its current read.
        unresponsive: The nodes that kept failing while others responded.
        preferred_nodes: By thread, the node that returned the last expected value. It is tried first.
        no_response_count: The number of consecutive reads without a response from any node.
        end_ns: When the time is up; None before the first operation.
    """

    final_reads: tuple[FinalRead, ...]
    nodes: tuple[str, ...]
    begun: int = 0
    in_progress: Mapping[Thread, PendingRead] = field(default_factory=dict)
    unresponsive: frozenset[str] = frozenset()
    preferred_nodes: Mapping[Thread, TargetNode] = field(default_factory=dict)
    no_response_count: int = 0
    end_ns: int | None = None

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        if self.end_ns is None:
            started = replace(self, end_ns=ctx.time_ns + round(READ_BACK_S * 1e9))
            return started.op(ctx)

        remaining = len(self.final_reads) - self.begun
        may_begin = remaining > 0 and self.no_response_count < NO_RESPONSE_MAX
        if may_begin and ctx.time_ns >= self.end_ns:
            # Drop the remaining reads, and record that in the history for the checkers.
            reason = f"{remaining:,} of {len(self.final_reads):,} were not begun within {READ_BACK_S:g} s"
            marker = Op(process=NEMESIS, time=ctx.time_ns, type="info", f=FINAL_READS_TIMED_OUT, value=reason)
            return marker, replace(self, begun=len(self.final_reads))

        pause_ends_ns = []
        for thread in ctx.free:
            if thread in self.in_progress:
                due_ns = self.in_progress[thread].due_ns
                if due_ns <= ctx.time_ns:
                    return self._build_op(ctx, thread), self
                pause_ends_ns.append(due_ns)
            elif may_begin:
                after = self._begin_read(thread)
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
        target = read.targets[0]
        read = replace(read, targets=read.targets[1:])
        if event.reason in (Reason.THROTTLED, Reason.ABORTED):
            read = replace(read, retries_until_deadline=True)
        after = self
        if event.type == "ok":
            expected = read.final_read.expected
            if read.final_read.accepts_any_value or (expected is not None and event.value == expected):
                preferred_nodes = {**self.preferred_nodes, thread: target}
                return replace(self._end_read(thread), preferred_nodes=preferred_nodes, no_response_count=0)
            read = replace(read, has_response=True)
            after = replace(self, unresponsive=self.unresponsive - {target}, no_response_count=0)
        elif target is not None:
            read = replace(read, failed=(*read.failed, target))
        if read.targets:
            return after._with_read(thread, read)
        return after._end_round(thread, read, ctx.time_ns)

    def _build_op(self, ctx: Context, thread: Thread) -> Op:
        read = self.in_progress[thread]
        process = ctx.process(thread)
        return msgspec.structs.replace(read.final_read.op, process=process, time=ctx.time_ns, node=read.targets[0])

    def _begin_read(self, thread: Thread) -> ReadBack:
        final_read = self.final_reads[self.begun]
        first = self.begun % len(self.nodes)  # so that the workers don't all read from the same node
        nodes = self.nodes[first:] + self.nodes[:first]
        targets: list[TargetNode] = [node for node in nodes if node not in self.unresponsive]
        if not targets:
            targets = list(nodes)
        if final_read.expected is not None:
            preferred = self.preferred_nodes.get(thread)
            others = [target for target in targets if target != preferred]
            targets = [preferred, *others]
        read = PendingRead(final_read=final_read, targets=tuple(targets))
        return replace(self._with_read(thread, read), begun=self.begun + 1)

    def _end_round(self, thread: Thread, read: PendingRead, now_ns: int) -> ReadBack:
        """Retry the nodes that failed after a pause, or give up on them."""
        if read.has_response:
            to_retry = tuple(node for node in read.failed if node not in self.unresponsive)
            if not to_retry or read.round >= ROUNDS_IF_RESPONDED:
                return replace(self._end_read(thread), unresponsive=self.unresponsive | set(to_retry))
        else:
            to_retry = self.nodes  # an unresponsive node may have become the leader
            keeps_trying = read.retries_until_deadline and now_ns < (self.end_ns or 0)
            if read.round >= ROUNDS_MAX and not keeps_trying:
                return replace(self._end_read(thread), no_response_count=self.no_response_count + 1)
        due_ns = now_ns + round(PAUSE_S * 1e9)
        next_round = replace(read, targets=to_retry, failed=(), round=read.round + 1, due_ns=due_ns)
        return self._with_read(thread, next_round)

    def _with_read(self, thread: Thread, read: PendingRead) -> ReadBack:
        return replace(self, in_progress={**self.in_progress, thread: read})

    def _end_read(self, thread: Thread) -> ReadBack:
        in_progress = dict(self.in_progress)
        del in_progress[thread]
        return replace(self, in_progress=in_progress)


def read_back(plan: Plan, final_reads: Iterable[FinalRead]) -> Generator:
    """Send these reads to the plan's nodes, in order."""
    return ReadBack(final_reads=tuple(final_reads), nodes=plan.client_facing_nodes())


def is_write_once_key(key: Any) -> bool:
    """Whether a key is written only once, so that no later write can cover its loss."""
    return isinstance(key, str) and key.startswith(WRITE_ONCE)


def is_write_once_value(value: int, fraction: float) -> bool:
    """Whether the nth unique value goes to a write-once key. With a fraction of 0.25, every fourth does."""
    return int(value * fraction) > int((value - 1) * fraction)


def read_back_registers(plan: Plan, events: Sequence[Op]) -> Generator:
    """Read every hot key from every node, and every acknowledged write-once key until a node returns it.

    On a real cluster, also look for writes that were reported as failed. The simulation relies on the read-back after
    each fault for that.
    """
    reads = list(list_final_reads(events, len(plan.client_facing_nodes())))
    if not environment_traits(plan.on).is_simulated:
        reads += _list_failed_writes(events)
    return read_back(plan, reads)


def _list_failed_writes(events: Sequence[Op]) -> list[FinalRead]:
    """List reads of write-once keys whose write failed. The slowest failures are the likeliest to be wrong."""
    begun_ns = {}
    latencies_ns = {}
    for op in events:
        if op.f != "write" or not is_write_once_key(op.key):
            continue
        if op.type == "invoke":
            begun_ns[op.key] = op.time or 0
        elif op.type == "fail":
            latencies_ns[op.key] = (op.time or 0) - begun_ns[op.key]
    slowest_first = sorted(latencies_ns, key=lambda key: latencies_ns[key], reverse=True)
    return [FinalRead(Op(f="read", key=key)) for key in slowest_first[:FAILED_WRITES_MAX]]


def list_final_reads(events: Sequence[Op], nodes: int) -> Iterator[FinalRead]:
    """Order the final reads so that they are a fair sample of the run if the time is too short for all."""
    value_of = {op.key: op.value for op in events if op.type == "invoke" and op.key == f"{WRITE_ONCE}{op.value}"}
    acknowledged = [op.key for op in events if op.f == "write" and op.type == "ok" and op.key in value_of]
    # The order of hashes spreads the keys over the whole run, and consumes no random number.
    acknowledged.sort(key=lambda key: zlib.crc32(key.encode()))
    write_once_reads = deque(FinalRead(Op(f="read", key=key), expected=value_of[key]) for key in acknowledged)

    # A hot key costs one read for each node. After each, spend as many reads on write-once keys.
    hot_events = [op for op in events if op.key not in value_of]
    for read in list_reads(hot_events, ("write", "cas")):
        yield FinalRead(read)
        for _ in range(min(nodes, len(write_once_reads))):
            yield write_once_reads.popleft()
    yield from write_once_reads


def read_latest_write(events: Iterable[Op]) -> FinalRead | None:
    """Build the read that should return the last acknowledged write among these events; None if there is none."""
    acknowledged = [op for op in events if op.type == "ok" and op.f == "write"]
    if not acknowledged:
        return None
    latest = acknowledged[-1]
    return FinalRead(Op(f="read", key=latest.key), expected=latest.value)


def read_from_every_node(plan: Plan, reads: Iterable[Op]) -> Generator:
    """Send each of these reads to every node.

    A node that fails is retried a few times. No read starts later than `READ_BACK_S` seconds after the first.

    Args:
        reads: Invocations that change nothing, such as `Op(f="read", key="k1")`.

    Returns:
        A generator for `Workload.final_reads`.
    """
    return read_back(plan, map(FinalRead, reads))


def once_per_node(plan: Plan, ops: Iterable[Op]) -> Sequence[Op]:
    """Address each operation to every node, without retries: for operations that write or may be rejected."""
    return [msgspec.structs.replace(op, node=node) for op in ops for node in plan.client_facing_nodes()]
