"""Sessions that write and read while hopping between nodes: the workload for read-your-writes and monotonic reads.

Every client is a session. It runs short sequences called *visits*: it writes a new value to one of a few shared keys,
or reads it, and then reads the key again from other nodes. A session guarantee can only be violated while replicas lag
behind. So within a visit each operation begins as soon as the one before it has ended, whatever the rate. The rate
determines how often visits begin.

    p3  write 17 |----|                    the leader accepts it
    p3  read from n2  |--|                 has n2 applied it?
    p3  read from n5     |--|              and n5?

On a shared key, the next write hides a lost one. So some visits use a write-once key, and these are read back from
every node after each fault (`workloads.readers`).

A lost write violates a session guarantee only if its own session reads it again. So after a failover or a heal, every
other session first rereads its latest write-once keys. It must therefore survive the indeterminate writes
of the failover. Patient sessions do if their client allows it (`ClientFactory.keeps_sessions`). A few others avoid
such writes: once they have an acknowledged write during a fault, they rest until the failover.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from splitbrain.checkers.core.advisory import Advisory
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.durability.checker import Durability
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.sessions.definition import MR, RYW
from splitbrain.checkers.staleness import Staleness
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import LEADER_SEEN, NEMESIS, Op
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.data import VALUE_BYTES, VALUE_SIZES
from splitbrain.workloads.keys import RotatingKeys
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import (
    WRITE_ONCE,
    WRITE_ONCE_FRACTION,
    FinalRead,
    is_write_once_key,
    is_write_once_value,
    read_back_registers,
    read_latest_write,
)
from splitbrain.workloads.readers import with_readers
from splitbrain.workloads.roles import Roles, assign_roles

GUARANTEES: Final = (RYW, MR)
WRITE_FRACTION: Final = 0.75
"""The fraction of visits that begin with a write."""
OWN_KEYS: Final = 2
"""How many of its latest write-once keys a session rereads."""
REREAD_PAUSE_NS: Final = 100_000_000
"""The pause after a reread has failed."""
RESTING_THREADS: Final = (2, 6)
"""Two of the sessions that reread. If more rested, too few would write during the fault."""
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
class Reread:
    """The keys that a session has yet to reread, from `due_ns` on. If `node` is None, any node will do."""

    keys: tuple[str, ...]
    node: str | None = None
    due_ns: int = 0


@dataclass(frozen=True, slots=True)
class SessionOps:
    """Generator of visits; see the module docstring.

    Attributes:
        nodes: The nodes to read from.
        gap_ns: The mean time between the starts of visits.
        write_once: The fraction of the writes that go to a fresh key.
        next_ns: The earliest start of the next visit.
        visits: The visit in progress, by thread.
        own_keys: By thread, its latest acknowledged write-once keys, the newest first.
        rereads: By thread, what it reads before its next visit.
        awaits_failover: Whether a fault has begun since the last failover or heal.
        resting: The threads that begin no visit until then.
    """

    keys: RotatingKeys
    nodes: tuple[str, ...]
    gap_ns: float
    write_once: float = 0.0
    next_value: int = 1
    next_ns: int = 0
    visits: Mapping[int | str, Visit] = field(default_factory=dict)
    own_keys: Mapping[int | str, tuple[str, ...]] = field(default_factory=dict)
    rereads: Mapping[int | str, Reread] = field(default_factory=dict)
    awaits_failover: bool = False
    resting: frozenset[int | str] = frozenset()

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        """Continue a visit whose last operation has ended. Otherwise reread, or begin a new visit when it is time."""
        for visitor, visit in self.visits.items():
            if ctx.is_free(visitor) and ctx.process(visitor) == visit.process:
                node = self._pick_node(ctx, avoid=visit.last_node)
                read = Op(process=visit.process, time=ctx.time_ns, f="read", key=visit.key, node=node)
                return read, self._with_visit(visitor, replace(visit, reads_left=visit.reads_left - 1))
        wake_times_ns = []
        for thread in ctx.free:
            reread = self.rereads.get(thread)
            if reread is not None and reread.due_ns > ctx.time_ns:
                wake_times_ns.append(reread.due_ns)
            elif reread is not None:
                node = reread.node or self._pick_node(ctx)
                return Op(process=ctx.process(thread), time=ctx.time_ns, f="read", key=reread.keys[0], node=node), self
            elif thread not in self.resting:
                if ctx.time_ns >= self.next_ns:
                    return self._begin_visit(ctx, thread)
                wake_times_ns.append(self.next_ns)
        return Pending(min(wake_times_ns)) if wake_times_ns else BUSY, self

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type == "invoke":
            return self
        if event.process == NEMESIS:
            return self._follow_nemesis(event)
        thread = ctx.thread(event.process)
        return self._follow_own_keys(thread, event, ctx.time_ns)._follow_visit(thread, event)

    def _follow_nemesis(self, event: Op) -> SessionOps:
        if event.starts and event.type == "ok":
            return replace(self, awaits_failover=True)
        if not event.stops and event.f != LEADER_SEEN:
            return self
        leader = event.value["node"] if event.f == LEADER_SEEN else None
        node = leader if leader in self.nodes else None
        rereads = {thread: Reread(keys, node) for thread, keys in self.own_keys.items()}
        return replace(self, rereads=rereads, awaits_failover=False, resting=frozenset())

    def _follow_own_keys(self, thread: int | str, completion: Op, now_ns: int) -> SessionOps:
        """Remember a session's acknowledged write, or advance its reread. The odd threads keep writing instead."""
        if not is_write_once_key(completion.key) or int(thread) % 2:
            return self
        if completion.f == "write" and completion.type == "ok":
            keys = (completion.key, *self.own_keys.get(thread, ()))[:OWN_KEYS]
            rests = self.awaits_failover and thread in RESTING_THREADS
            resting = self.resting | {thread} if rests else self.resting
            return replace(self, own_keys={**self.own_keys, thread: keys}, resting=resting)
        reread = self.rereads.get(thread)
        if reread is None or completion.key != reread.keys[0]:
            return self
        rereads = dict(self.rereads)
        if completion.type != "ok":
            rereads[thread] = Reread(reread.keys, due_ns=now_ns + REREAD_PAUSE_NS)
        elif len(reread.keys) > 1:
            rereads[thread] = replace(reread, keys=reread.keys[1:])
        else:
            del rereads[thread]
        return replace(self, rereads=rereads)

    def _follow_visit(self, thread: int | str, event: Op) -> SessionOps:
        """Record which node responded."""
        visit = self.visits.get(thread)
        if visit is None or visit.process != event.process:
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
            if is_write_once_value(self.next_value, self.write_once):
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
    switches_nodes: bool = True
    compares_replicas = True
    summary: str = "sessions that write and read while hopping between nodes; checked for the session guarantees"
    operations: frozenset[str] = frozenset({"read", "write"})
    options: tuple[Option, ...] = (
        Option("keys", 3, "how many keys are in use at a time", maximum=1000),
        Option("ops-per-key", 400, "operations after which a key is replaced by a fresh one"),
        WRITE_ONCE_FRACTION,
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
            write_once=float(plan.options[WRITE_ONCE_FRACTION.name]),
        )

    def paced(self, plan: Plan) -> Generator:
        return with_readers(plan, self.generator(plan), {}, is_write_once_key)

    def roles(self, plan: Plan) -> Roles:
        """The clients' roles: patient sessions outlive a fault, and impatient ones keep writing during it."""
        return assign_roles(plan, with_readers=False)

    def find_latest_write(self, events: Sequence[Op]) -> FinalRead | None:
        """Find a recent write to read back. Prefer a write-once key, which no concurrent write can have replaced."""
        return read_latest_write(op for op in events if is_write_once_key(op.key)) or read_latest_write(events)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        return read_back_registers(plan, events)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (Sessions(GUARANTEES), Durability(), Advisory(Staleness()))


WORKLOAD = SessionWorkload()
