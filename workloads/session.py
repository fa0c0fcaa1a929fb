"""Sessions that write and read while hopping between nodes: the workload for read-your-writes and monotonic reads.

Every process is a session. It makes short visits: it writes a new value to one of a few shared keys, or reads it, and
then reads the key again from other nodes. A session guarantee can only break while replicas lag behind. So within a
visit each operation begins as soon as the one before it has ended, whatever the rate. The rate says how often visits
begin.

    p3  write 17 |----|                    the leader takes it
    p3  read from n2  |--|                 has n2 applied it?
    p3  read from n5     |--|              and n5?
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from splitbrain.checkers.advisory import Extra
from splitbrain.checkers.durability import Durability
from splitbrain.checkers.protocol import Checker
from splitbrain.checkers.sessions import Sessions, Token
from splitbrain.checkers.sessions.definition import MR, RYW
from splitbrain.checkers.sessions.stream_by_time import StreamingSessionsByTime
from splitbrain.checkers.staleness import Staleness
from splitbrain.checkers.streaming import StreamingChecker, StreamingSessions
from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.workloads.keys import RotatingKeys, reads_of
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import Question, ask_every_node, ask_for_latest
from splitbrain.workloads.roles import Roles, assign_roles

GUARANTEES: Final = (RYW, MR)
WRITING_VISITS: Final = 0.75
"""Share of visits that begin with a write."""
READS_MAX: Final = 3
"""The largest number of reads after a visit's first operation."""


@dataclass(frozen=True, slots=True)
class Visit:
    """A visit in progress: how many reads are left, and which node answered last."""

    process: int | str
    key: str
    left: int
    node: str | None = None


@dataclass(frozen=True, slots=True)
class SessionOps:
    """Generator of visits; see the module docstring.

    Attributes:
        keys: the keys in use.
        nodes: the nodes to read from.
        gap_ns: the mean time between the starts of visits.
        next_value: the next unique value.
        next_ns: the earliest start of the next visit.
        visits: the visit in progress, by thread.
    """

    keys: RotatingKeys
    nodes: tuple[str, ...]
    gap_ns: float
    next_value: int = 1
    next_ns: int = 0
    visits: Mapping[int | str, Visit] = field(default_factory=dict)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        """The next read of a visit whose last operation has ended; else another visit, when it is time."""
        for visitor, visit in self.visits.items():
            if ctx.is_free(visitor) and ctx.process(visitor) == visit.process:
                read = Op(
                    process=visit.process,
                    time=ctx.time_ns,
                    f="read",
                    key=visit.key,
                    node=self._pick_node(ctx, visit.node),
                )
                return read, self._with_visit(visitor, replace(visit, left=visit.left - 1))
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        if ctx.time_ns < self.next_ns:
            return Pending(self.next_ns), self
        process = ctx.process(thread)
        key, keys = self.keys.take(ctx.random)
        begun = self._with_visit(thread, Visit(process, key, 1 + ctx.random.randrange(READS_MAX)))
        begun = replace(begun, keys=keys, next_ns=ctx.time_ns + int(ctx.random.random() * 2 * self.gap_ns))
        if ctx.random.random() < WRITING_VISITS:
            write = Op(process=process, time=ctx.time_ns, f="write", key=key, value=self.next_value)
            return write, replace(begun, next_value=self.next_value + 1)
        return Op(process=process, time=ctx.time_ns, f="read", key=key, node=self._pick_node(ctx)), begun

    def _pick_node(self, ctx: Context, last: str | None = None) -> str:
        """Any node but the one that answered last."""
        others = [node for node in self.nodes if node != last] or self.nodes
        return others[ctx.random.randrange(len(others))]

    def _with_visit(self, thread: int | str, visit: Visit) -> SessionOps:
        visits = {**self.visits, thread: visit}
        if not visit.left:
            del visits[thread]
        return replace(self, visits=visits)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Remember which node answered. A process whose operation ended `info` is retired, and its visit with it."""
        thread = ctx.thread(event.process)
        visit = self.visits.get(thread)
        if visit is None or event.type == "invoke" or visit.process != event.process:
            return self
        return self._with_visit(thread, replace(visit, node=event.node, left=0 if event.type == "info" else visit.left))


@dataclass(frozen=True)
class SessionWorkload(Workload):
    """Sessions that write a key and read it back from other nodes."""

    name: str = "session"
    sets_pace: bool = True
    hops: bool = True
    summary: str = "sessions that write and read while hopping between nodes; judged for the session guarantees"
    operations: frozenset[str] = frozenset({"read", "write"})
    options: tuple[Option, ...] = (
        Option("keys", 3, "how many keys are in use at a time", most=1000),
        Option("ops-per-key", 400, "operations after which a key is replaced by a fresh one"),
    )

    def header(self, plan: Plan) -> Header:
        """A register that starts empty."""
        return Header(splitbrain=1, model="register", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        """Visits of two to four operations, begun so that the plan's rate is the average of all operations."""
        keys = RotatingKeys.of(int(plan.options["keys"]), int(plan.options["ops-per-key"]))
        operations = 1 + (1 + READS_MAX) / 2
        return SessionOps(keys, plan.node_names(), operations / plan.rate * 1e9)

    def roles(self, plan: Plan) -> Roles:
        """Patient sessions outlive a fault and remember what they saw. Impatient ones go on writing during it."""
        return assign_roles(plan, with_readers=False)

    def find_latest_write(self, events: Sequence[Op]) -> Question | None:
        return ask_for_latest(events)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Read every key that was written from every node."""
        return ask_every_node(plan, reads_of(events, ("write",)))

    def streaming(self, plan: Plan) -> Sequence[StreamingChecker]:
        """Both session guarantees of the pattern, while it runs: by versions, and by real time for systems without."""
        header = self.header(plan)
        by_time = [StreamingSessionsByTime(header, guarantee) for guarantee in GUARANTEES]
        return (StreamingSessions(header, GUARANTEES), *by_time)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        """Both session guarantees of the pattern, lost acknowledged writes, tokens, and how stale reads are."""
        return (Sessions(GUARANTEES), Durability(), Extra(Token()), Extra(Staleness()))


WORKLOAD = SessionWorkload()
