"""Workers acquire and release locks, to test mutual exclusion and fencing tokens.

A worker that holds a lock usually releases it next. Sometimes a worker tries to release a lock with a stale token, like
a client that was paused while it lost the lock. The system must refuse that.

Locks do not time out, so an indeterminate acquire or release may leave one held forever. The generator replaces such a
lock with a new one, as it does a lock whose holder is a retired process.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.datatypes import FencedLock
from splitbrain.checkers.protocol import Checker
from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.workloads.keys import keys_of
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import once_per_node


@dataclass(frozen=True, slots=True)
class Held:
    """One lock in use: the operations `left` for it, its holder and token, and a stale token (`past`)."""

    key: str
    left: int
    process: int | str | None = None
    token: int = 0
    past: int | None = None


@dataclass(frozen=True, slots=True)
class LockOps:
    """Generator of acquires and releases.

    Attributes:
        locks: The locks in use.
        limit: The operations that a new lock gets.
        made: How many locks were created so far.
        intruders: The share of operations that try to release with a stale token.
    """

    locks: tuple[Held, ...]
    limit: int
    made: int
    intruders: float

    @classmethod
    def of(cls, count: int, limit: int, intruders: float) -> LockOps:
        """Start with `count` free locks. `limit` and `intruders` are as in the attributes."""
        return cls(tuple(Held(f"k{number}", limit) for number in range(count)), limit, count, intruders)

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        """An acquire of some lock, or a release: by the holder, or by an intruder."""
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        process = ctx.process(thread)
        own = [lock for lock in self.locks if lock.process == process]
        share = ctx.random.random()
        lock = own[0] if own and share < 0.7 else self.locks[ctx.random.randrange(len(self.locks))]
        f, value = self._choose_operation(process, lock, share >= 1 - self.intruders)
        op = Op(process=process, time=ctx.time_ns, f=f, key=lock.key, value=value)
        return op, self._replace_lock(lock.key, replace(lock, left=lock.left - 1))

    def _choose_operation(self, process: int | str, lock: Held, intrudes: bool) -> tuple[str, str | int]:
        """Return (f, value) of the process's next operation on the lock."""
        if intrudes and lock.past is not None:
            return "release", lock.past
        if lock.process == process:
            return "release", lock.token
        return "acquire", str(process)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Track who holds each lock, and retire a lock that is used up or whose holder is unknown."""
        if event.process == NEMESIS or event.type == "invoke":
            return self
        if event.type == "info":
            return self._retire([lock for lock in self.locks if event.key == lock.key or event.process == lock.process])
        lock = next((lock for lock in self.locks if lock.key == event.key), None)
        if lock is None or lock.left <= 0:
            return self._retire([lock] if lock else [])
        if event.type == "ok" and event.f == "acquire":
            return self._replace_lock(lock.key, replace(lock, process=event.process, token=event.value))
        if event.type == "ok" and event.value == lock.token:
            return self._replace_lock(lock.key, replace(lock, process=None, past=lock.token))
        return self

    def _retire(self, gone: Sequence[Held]) -> LockOps:
        """Replace these locks with new ones."""
        after = self
        for lock in gone:
            after = replace(after._replace_lock(lock.key, Held(f"k{after.made}", self.limit)), made=after.made + 1)
        return after

    def _replace_lock(self, key: str, changed: Held) -> LockOps:
        return replace(self, locks=tuple(changed if lock.key == key else lock for lock in self.locks))


@dataclass(frozen=True)
class LockWorkload(Workload):
    """Acquires and releases locks with fencing tokens."""

    name: str = "lock"
    summary: str = "locks acquired and released with fencing tokens; judged for one holder at a time"
    operations: frozenset[str] = frozenset({"acquire", "release"})
    options: tuple[Option, ...] = (
        Option("keys", 3, "how many locks are in use at a time", most=1000),
        Option("ops-per-key", 200, "operations after which a lock is replaced by a fresh one"),
        Option("intruders", 0.1, "share of releases with a stale token"),
    )

    def header(self, plan: Plan) -> Header:
        """A lock that starts free; an acquire returns its token, a release names it."""
        return Header(splitbrain=1, model="lock", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        """Acquires and releases in turn."""
        options = plan.options
        return LockOps.of(int(options["keys"]), int(options["ops-per-key"]), float(options["intruders"]))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """One more acquire of every lock at every node: at most one gets it."""
        acquires = [Op(f="acquire", key=key, value="final") for key in keys_of(events, ("acquire",))]
        return once_per_node(plan, acquires)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        """One holder at a time, with tokens that grow."""
        return (FencedLock(),)


WORKLOAD = LockWorkload()
