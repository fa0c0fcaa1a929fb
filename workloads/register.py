"""Reads, writes and compare-and-sets on independent registers: the workload for linearizability.

By default every written value is unique, which makes the check fast and its witnesses short. Repeated values (`--values
5`) need a search, but expose other bugs, such as skipping a write of the same value. A compare-and-set expects the last
value that any client saw, so about half of them succeed.

These hot keys (k0, k1, ...) show stale reads, but hide lost writes: the next write covers the loss. So some writes go
to a fresh key (w4, w7, ...), which is never written again and is read back at the end. They replace other writes, so
the system gets as many reads as without them.

With `--deletes`, some fresh keys (d5, d9, ...) are written once, deleted some time later, and read back as well.
Every other hot key is deleted and written again. The history records a delete as a write of null.

Some clients are impatient, and each node has a dedicated reader: see `workloads.roles` and `workloads.readers`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from splitbrain.formats.validate import is_pair
from splitbrain.generator import BUSY, Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.clients import LARGE_VALUE, SLOW_REQUEST, VALUE_BYTES_MAX
from splitbrain.interfaces.protocols import Client, Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.data import SLOW_MS, SLOW_TIMES_MS, VALUE_BYTES, VALUE_SIZES
from splitbrain.workloads.deletes import NullDeletes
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

if TYPE_CHECKING:  # `splitbrain run --help` loads this workload, and should not wait for NumPy and the checkers
    from splitbrain.checkers.core.protocol import Checker

DELETED_ONCE: Final = "d"
"""The prefix of keys that are written once and deleted once."""
TO_DELETE_MAX: Final = 40
"""The maximum number of such keys that await deletion. The probability of a delete grows with their number."""
REPEATED_BYTES_MAX: Final = 4096
"""The maximum size of repeated values. With few distinct values, one large value would dominate the writes."""
READ_FRACTION: Final = 0.5
READ_FRACTION_WITH_READERS: Final = 0.25
"""The fraction of reads: without dedicated readers, and in the operations of the other clients if there are some."""
_NOT_OBSERVED: Final = object()
"""None cannot stand for this, because it is the value of an empty register."""


@dataclass(frozen=True, slots=True)
class RegisterOps:
    """Generator of reads, writes and compare-and-sets over rotating keys.

    Attributes:
        reads, writes: Their fractions of all operations; the rest are compare-and-sets.
        write_once: The fraction of the writes and compare-and-sets that write a write-once key instead.
        values: If positive, written values are sampled from 0 to `values` - 1.
        deletes: The fraction of the writes to fresh keys that write or delete a key for deletion instead. Also the
            fraction of the writes to a deletable hot key that delete it.
        to_delete: The keys for deletion whose write was acknowledged.
        seen: (key, value) for each live key, with the value that a client saw last.
    """

    keys: RotatingKeys
    reads: float = 0.5
    writes: float = 0.25
    write_once: float = 0.0
    values: int = 0
    deletes: float = 0.0
    to_delete: tuple[str, ...] = ()
    next_value: int = 1
    seen: tuple[tuple[str, int | None], ...] = ()

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        process = ctx.process(thread)
        key, keys = self.keys.take(ctx.random)
        sample = ctx.random.random()
        if sample < self.reads:
            return Op(process=process, time=ctx.time_ns, f="read", key=key), replace(self, keys=keys)

        unique = self.next_value
        new = ctx.random.randrange(self.values) if self.values else unique
        is_write_once = is_write_once_value(unique, self.write_once)
        is_deletable = self.deletes > 0 and _is_deletable(key)
        if is_write_once and self.deletes and ctx.random.random() < self.deletes:
            return replace(self, keys=keys)._write_or_delete_once(ctx, process)
        if is_write_once:
            op = Op(process=process, time=ctx.time_ns, f="write", key=f"{WRITE_ONCE}{unique}", value=unique)
        elif sample < self.reads + self.writes:
            is_delete = is_deletable and ctx.random.random() < self.deletes
            op = Op(process=process, time=ctx.time_ns, f="write", key=key, value=None if is_delete else new)
        else:
            # Many clients compare versions, and those of a deleted key may start over. So here a cas only creates.
            expected = None if is_deletable else dict(self.seen).get(key)
            op = Op(process=process, time=ctx.time_ns, f="cas", key=key, value=[expected, new])
        return op, replace(self, keys=keys, next_value=unique + 1)

    def _write_or_delete_once(self, ctx: Context, process: int | str) -> tuple[Op, Generator]:
        """Delete a random key of `to_delete`, so that some are young and some are in a snapshot. Or write another."""
        unique = self.next_value
        after = replace(self, next_value=unique + 1)
        slot = ctx.random.randrange(TO_DELETE_MAX)
        if slot >= len(self.to_delete):
            return Op(process=process, time=ctx.time_ns, f="write", key=f"{DELETED_ONCE}{unique}", value=unique), after
        delete = Op(process=process, time=ctx.time_ns, f="write", key=self.to_delete[slot], value=None)
        return delete, replace(after, to_delete=self.to_delete[:slot] + self.to_delete[slot + 1 :])

    def update(self, ctx: Context, event: Op) -> Generator:
        """Remember the value that was last seen of a live key, and the keys that can be deleted now."""
        if event.type == "ok" and event.f == "write" and event.key == f"{DELETED_ONCE}{event.value}":
            return replace(self, to_delete=(*self.to_delete, event.key))
        observed = _find_observed_value(event)
        if observed is _NOT_OBSERVED or event.key not in self.keys.live:
            return self
        others = [(key, value) for key, value in self.seen if key != event.key and key in self.keys.live]
        return replace(self, seen=(*others, (event.key, observed)))


def _find_observed_value(event: Op) -> Any:
    """Return the key's value according to a completion, or _NOT_OBSERVED."""
    if event.process == NEMESIS:
        return _NOT_OBSERVED
    if event.type == "ok" and event.f != "cas":
        return event.value
    if event.type == "ok" and is_pair(event.value):  # the response to a cas need not repeat [expected, new]
        return event.value[1]
    if (
        event.type == "fail"
        and event.reason is Reason.MISMATCH
        and isinstance(event.value, list)
        and len(event.value) == 3
    ):
        return event.value[2]  # [expected, new, current]
    return _NOT_OBSERVED


def _is_fresh(key: Any) -> bool:
    """Whether nothing but a deletion follows the first write to a key, so that nothing covers a loss."""
    return isinstance(key, str) and key.startswith((WRITE_ONCE, DELETED_ONCE))


def _is_deletable(hot_key: str) -> bool:
    return int(hot_key[1:]) % 2 == 0


@dataclass(frozen=True)
class RegisterWorkload(Workload):
    """Reads, writes and compare-and-sets on rotating keys."""

    name: str = "register"
    examples = messages.REGISTER
    compares_replicas = True
    summary: str = "reads, writes and compare-and-sets on independent registers; checked for linearizability"
    operations: frozenset[str] = frozenset({"read", "write", "cas"})
    optional_operations: frozenset[str] = frozenset({"cas"})
    options: tuple[Option, ...] = (
        Option("keys", 4, "how many keys are in use at a time", maximum=1000),
        Option("ops-per-key", 400, "operations after which a key is replaced by a fresh one"),
        Option("values", 0, "sample written values from 0..N-1; 0 writes a new value each time"),
        Option("cas", True, "include compare-and-sets"),
        WRITE_ONCE_FRACTION,
        Option("deletes", 0.0, "fraction of deletes, on the keys that get any", minimum=0, maximum=1, is_implicit=True),
        VALUE_BYTES,
        SLOW_MS,
    )
    repeated_value_options = frozenset({"values", "deletes"})  # a deleted key is null again
    operation_by_option = {"cas": "cas", "deletes": "delete", VALUE_BYTES.name: LARGE_VALUE, SLOW_MS.name: SLOW_REQUEST}
    hunt_options = {
        "keys": (4, 1, 32),
        "ops-per-key": (400, 10),
        "values": (0, 5),
        "cas": (True, False),
        "write-once": (0.3, 0.9),
        "deletes": (0.0, 0.5),
        VALUE_BYTES.name: VALUE_SIZES,
        SLOW_MS.name: SLOW_TIMES_MS,
    }
    mixed_options = {"deletes": 0.5, VALUE_BYTES.name: VALUE_BYTES_MAX}

    def header(self, plan: Plan) -> Header:
        """Registers start empty, and a failed compare-and-set returns the value that it found."""
        return Header(splitbrain=1, model="cas-register", fail_cas="returned", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        """Operations other than reads are split evenly between writes and compare-and-sets."""
        options = plan.options
        reads = READ_FRACTION_WITH_READERS if self.roles(plan).readers else READ_FRACTION
        writes = 1 - reads
        if options["cas"] and "cas" not in self.omitted_operations:
            writes /= 2
        return RegisterOps(
            keys=RotatingKeys.of(int(options["keys"]), int(options["ops-per-key"])),
            reads=reads,
            writes=writes,
            write_once=float(options["write-once"]),
            values=int(options["values"]),
            deletes=self._find_deletes(plan),
        )

    def _find_deletes(self, plan: Plan) -> float:
        if "delete" in self.omitted_operations:
            return 0.0
        return float(plan.options.get("deletes", 0.0))

    def wrap_client(self, client: Client, plan: Plan, value_bytes_max: int) -> Client:
        if self._find_deletes(plan):
            client = NullDeletes(client)
        if plan.options.get("values"):
            value_bytes_max = min(value_bytes_max, REPEATED_BYTES_MAX)
        return super().wrap_client(client, plan, value_bytes_max)

    def roles(self, plan: Plan) -> Roles:
        roles = assign_roles(plan, with_readers=True)
        if plan.options["values"]:
            # Repeated values need a search, which each indeterminate write makes slower. So writers stay patient.
            return replace(roles, impatient=frozenset(roles.readers))
        return roles

    def paced(self, plan: Plan) -> Generator:
        readers = self.roles(plan).readers
        if readers:
            return with_readers(plan, self.generator(plan), readers, _is_fresh)
        work = super().paced(plan)
        return with_readers(plan, work, {}, _is_fresh) if plan.failovers else work

    def find_latest_write(self, events: Sequence[Op]) -> FinalRead | None:
        """Use only write-once keys: a compare-and-set may have replaced any other value."""
        return read_latest_write(op for op in events if is_write_once_key(op.key))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        return read_back_registers(plan, events)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        """Durability follows from linearizability, but its checker names and counts the lost writes."""
        from splitbrain.checkers.durability.checker import Durability
        from splitbrain.checkers.linearizability import Linearizability

        return (Linearizability(), Durability())


WORKLOAD = RegisterWorkload()
