"""Workers acquire and release locks, to test mutual exclusion and fencing tokens.

A worker that holds a lock usually releases it next. Sometimes a worker tries to release a lock with a stale token, like
a client that was paused while it lost the lock. The system must reject that.

Locks do not time out, so an indeterminate acquire or release may leave one held forever. The generator replaces such a
lock with a new one, as it does a lock whose holder is a retired process.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.datatypes.fenced_lock import FencedLock
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.keys import list_keys
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import once_per_node

HELD_LOCK_PROBABILITY: Final = 0.7
"""The probability that a worker which holds a lock picks that lock instead of a random one."""


@dataclass(frozen=True, slots=True)
class LiveLock:
    """The generator's view of a lock that is in use.

    Attributes:
        holder, token: The process that holds it, if any, and the token of the latest acquire.
        stale_token: The token that was released last.
    """

    key: str
    operations_left: int
    holder: int | str | None = None
    token: int = 0
    stale_token: int | None = None


@dataclass(frozen=True, slots=True)
class LockOps:
    """Generator of acquires and releases.

    Attributes:
        limit: How many operations a new lock gets.
        created: How many locks were created so far.
        stale_release_fraction: The fraction of operations that try to release with a stale token.
    """

    locks: tuple[LiveLock, ...]
    limit: int
    created: int
    stale_release_fraction: float

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        process = ctx.process(thread)

        # One random number decides both: low values choose the worker's own lock, and high ones a stale release.
        sample = ctx.random.random()
        own_locks = [lock for lock in self.locks if lock.holder == process]
        if own_locks and sample < HELD_LOCK_PROBABILITY:
            lock = own_locks[0]
        else:
            lock = self.locks[ctx.random.randrange(len(self.locks))]
        is_stale_release = sample >= 1 - self.stale_release_fraction

        if is_stale_release and lock.stale_token is not None:
            op = Op(process=process, time=ctx.time_ns, f="release", key=lock.key, value=lock.stale_token)
        elif lock.holder == process:
            op = Op(process=process, time=ctx.time_ns, f="release", key=lock.key, value=lock.token)
        else:
            op = Op(process=process, time=ctx.time_ns, f="acquire", key=lock.key, value=str(process))
        return op, self._replace_lock(lock.key, replace(lock, operations_left=lock.operations_left - 1))

    def update(self, ctx: Context, event: Op) -> Generator:
        """Track who holds each lock, and retire a lock that is used up or whose holder is unknown."""
        if event.process == NEMESIS or event.type == "invoke":
            return self
        if event.type == "info":
            return self._retire([lock for lock in self.locks if event.key == lock.key or event.process == lock.holder])
        lock = next((lock for lock in self.locks if lock.key == event.key), None)
        if lock is None:
            return self  # it was retired while the operation ran
        if lock.operations_left <= 0:
            return self._retire([lock])
        if event.type != "ok":
            return self
        if event.f == "acquire":
            return self._replace_lock(lock.key, replace(lock, holder=event.process, token=event.value))
        if event.value == lock.token:
            return self._replace_lock(lock.key, replace(lock, holder=None, stale_token=lock.token))
        return self

    def _retire(self, locks: Sequence[LiveLock]) -> LockOps:
        """Replace these locks with new ones."""
        state = self
        for lock in locks:
            new_lock = LiveLock(key=f"k{state.created}", operations_left=self.limit)
            state = state._replace_lock(lock.key, new_lock)
            state = replace(state, created=state.created + 1)
        return state

    def _replace_lock(self, key: str, new_lock: LiveLock) -> LockOps:
        locks = tuple(new_lock if lock.key == key else lock for lock in self.locks)
        return replace(self, locks=locks)


@dataclass(frozen=True)
class LockWorkload(Workload):
    """Acquires and releases locks with fencing tokens."""

    name: str = "lock"
    examples = messages.LOCK
    summary: str = "locks acquired and released with fencing tokens; checked for mutual exclusion"
    operations: frozenset[str] = frozenset({"acquire", "release"})
    options: tuple[Option, ...] = (
        Option("keys", 3, "how many locks are in use at a time", maximum=1000),
        Option("ops-per-key", 200, "operations after which a lock is replaced by a fresh one"),
        Option("intruders", 0.1, "fraction of releases with a stale token"),
    )
    hunt_options = {"keys": (3, 1), "ops-per-key": (200, 10), "intruders": (0.1, 0.5)}
    allows_further_writes = True

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="lock", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        count = int(plan.options["keys"])
        limit = int(plan.options["ops-per-key"])
        locks = tuple(LiveLock(key=f"k{number}", operations_left=limit) for number in range(count))
        return LockOps(locks=locks, limit=limit, created=count, stale_release_fraction=float(plan.options["intruders"]))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Try to acquire every lock at every node. At most one of these attempts may succeed."""
        acquires = [Op(f="acquire", key=key, value="final") for key in list_keys(events, ("acquire",))]
        return once_per_node(plan, acquires)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (FencedLock(),)


WORKLOAD = LockWorkload()
