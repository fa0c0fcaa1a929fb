"""Sessions that write and read while hopping between nodes: the workload for read-your-writes and monotonic reads.

Every process is a session. It runs short sequences called *visits*: it writes a new value to one of a few shared keys,
or reads it, and then reads the key again from other nodes. A session guarantee can only be violated while replicas lag
behind. So within a visit each operation begins as soon as the one before it has ended, whatever the rate. The rate
determines how often visits begin.

    p3  write 17 |----|                    the leader accepts it
    p3  read from n2  |--|                 has n2 applied it?
    p3  read from n5     |--|              and n5?

On a shared key, the next write hides a lost one. So if the plan checks durability, some visits use a write-once key.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from splitbrain.checkers.core.advisory import Advisory
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.durability.checker import Durability
from splitbrain.checkers.sessions import Sessions, Token
from splitbrain.checkers.sessions.definition import MR, RYW
from splitbrain.checkers.staleness import Staleness
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.data import VALUE_BYTES, VALUE_SIZES
from splitbrain.workloads.keys import RotatingKeys
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import WRITE_ONCE, FinalRead, list_final_reads, read_back, read_latest_write
from splitbrain.workloads.roles import Roles, assign_roles

GUARANTEES: Final = (RYW, MR)
WRITE_FRACTION: Final = 0.75
"""The fraction of visits that begin with a write."""
WRITE_ONCE_EVERY: Final = 3
READS_MAX: Final = 3
"""The largest number of reads after a visit's first operation."""


@dataclass(frozen=True, slots=True)
class Visit:
    """A visit in progress. `last_node` is the node that served its latest operation."""

    process: int | str
    key: str
    reads_left: int
    last_node: str | None = None


@dataclass(frozen=True, slots=True)
class SessionOps:
    """Generator of visits; see the module docstring.

    Attributes:
        nodes: The nodes to read from.
        gap_ns: The mean time between the starts of visits.
        has_write_once_keys: Whether one in WRITE_ONCE_EVERY writes goes to a fresh key.
        next_value: The next unique value.
        next_ns: The earliest start of the next visit.
        visits: The visit in progress, by thread.
    """

    keys: RotatingKeys
    nodes: tuple[str, ...]
    gap_ns: float
    has_write_once_keys: bool = False
    next_value: int = 1
    next_ns: int = 0
    visits: Mapping[int | str, Visit] = field(default_factory=dict)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        """Continue a visit whose last operation has ended. Otherwise begin a new one, when it is time."""
        for visitor, visit in self.visits.items():
            if ctx.is_free(visitor) and ctx.process(visitor) == visit.process:
                node = self._pick_node(ctx, avoid=visit.last_node)
                read = Op(process=visit.process, time=ctx.time_ns, f="read", key=visit.key, node=node)
                return read, self._with_visit(visitor, replace(visit, reads_left=visit.reads_left - 1))
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        if ctx.time_ns < self.next_ns:
            return Pending(self.next_ns), self
        return self._begin_visit(ctx, thread)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Record which node responded."""
        thread = ctx.thread(event.process)
        visit = self.visits.get(thread)
        if visit is None or event.type == "invoke" or visit.process != event.process:
            return self
        if event.type == "info":  # the process is retired, and its visit with it
            return self._with_visit(thread, replace(visit, reads_left=0))
        return self._with_visit(thread, replace(visit, last_node=event.node))

    def _begin_visit(self, ctx: Context, thread: int | str) -> tuple[Op, SessionOps]:
        process = ctx.process(thread)
        key, keys = self.keys.take(ctx.random)
        visit = Visit(process=process, key=key, reads_left=1 + ctx.random.randrange(READS_MAX))
        next_ns = ctx.time_ns + int(ctx.random.random() * 2 * self.gap_ns)
        after = replace(self._with_visit(thread, visit), keys=keys, next_ns=next_ns)
        if ctx.random.random() < WRITE_FRACTION:
            if self.has_write_once_keys and self.next_value % WRITE_ONCE_EVERY == 0:
                key = f"{WRITE_ONCE}{self.next_value}"
                after = after._with_visit(thread, replace(visit, key=key))
            write = Op(process=process, time=ctx.time_ns, f="write", key=key, value=self.next_value)
            return write, replace(after, next_value=self.next_value + 1)
        return Op(process=process, time=ctx.time_ns, f="read", key=key, node=self._pick_node(ctx)), after

    def _pick_node(self, ctx: Context, avoid: str | None = None) -> str:
        """Pick a random node other than `avoid`, unless there is no other."""
        candidates = [node for node in self.nodes if node != avoid] or self.nodes
        return candidates[ctx.random.randrange(len(candidates))]

    def _with_visit(self, thread: int | str, visit: Visit) -> SessionOps:
        """Store a thread's visit, or drop it if it is over."""
        visits = {**self.visits, thread: visit}
        if not visit.reads_left:
            del visits[thread]
        return replace(self, visits=visits)


@dataclass(frozen=True)
class SessionWorkload(Workload):
    """Sessions that write a key and read it back from other nodes."""

    name: str = "session"
    examples = messages.READ_AND_WRITE
    limits_own_rate: bool = True
    switches_nodes: bool = True
    compares_replicas = True
    summary: str = "sessions that write and read while hopping between nodes; checked for the session guarantees"
    operations: frozenset[str] = frozenset({"read", "write"})
    options: tuple[Option, ...] = (
        Option("keys", 3, "how many keys are in use at a time", maximum=1000),
        Option("ops-per-key", 400, "operations after which a key is replaced by a fresh one"),
        VALUE_BYTES,
    )
    operation_by_option = {VALUE_BYTES.name: LARGE_VALUE}
    hunt_options = {"keys": (3, 1), "ops-per-key": (400, 10), VALUE_BYTES.name: VALUE_SIZES}

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="register", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        """Space the visits so that their operations, on average, have the plan's rate."""
        keys = RotatingKeys.of(int(plan.options["keys"]), int(plan.options["ops-per-key"]))
        mean_reads = (1 + READS_MAX) / 2
        operations_per_visit = 1 + mean_reads
        return SessionOps(
            keys=keys,
            nodes=plan.client_facing_nodes(),
            gap_ns=operations_per_visit / plan.rate * 1e9,
            has_write_once_keys=not plan.check or "durability" in plan.check,
        )

    def roles(self, plan: Plan) -> Roles:
        """Patient sessions outlive a fault and remember what they saw. Impatient ones keep writing during it."""
        return assign_roles(plan, with_readers=False)

    def find_latest_write(self, events: Sequence[Op]) -> FinalRead | None:
        return read_latest_write(events)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Read every shared key from every node, and every acknowledged write-once key until a node returns it."""
        return read_back(plan, list(list_final_reads(events, len(plan.client_facing_nodes()))))

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (Sessions(GUARANTEES), Durability(), Advisory(Token()), Advisory(Staleness()))


WORKLOAD = SessionWorkload()
