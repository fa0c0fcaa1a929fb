"""Half of the clients send unique messages to four logs, and the others poll them. At the end, every log is drained.

A consumer first gets its logs: it assigns two to itself and reads them from the beginning, or it subscribes to all and
lets its group decide. Occasionally it starts over, which makes a group rebalance. Members of a group commit what they
have read. With transactions, they poll, send and commit in one transaction, which Kafka guarantees to apply exactly
once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from splitbrain import generator as gen
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.delivery.kafka import LogConsistency
from splitbrain.checkers.delivery.offsets import OffsetConsistency
from splitbrain.formats.infer_model import KAFKA_KEYS
from splitbrain.generator import Context, Generator, Pending
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.clients import LARGE_VALUE, SLOW_REQUEST
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.randomness.streams import Random
from splitbrain.workloads import messages
from splitbrain.workloads.data import (
    SLOW_CONSUMERS,
    SLOW_MS,
    SLOW_TIMES_MS,
    VALUE_BYTES,
    VALUE_SIZES,
    find_active_thread,
)
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import once_per_node

MICRO_OPS_MAX: Final = 4
"""The maximum number of messages that one transaction sends."""
LOGS_ASSIGNED: Final = 2
RESUBSCRIBE_PROBABILITY: Final = 0.002
"""The probability that a consumer starts over instead of polling."""
COMMIT_PROBABILITY: Final = 0.3
"""The probability that a member of a group commits, if it has uncommitted offsets."""
DRAIN_S: Final = 45.0
RETRY_PAUSE_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class LogOps:
    """Generator of sends and polls.

    Attributes:
        in_transactions, in_group: Whether producers use transactions, and whether consumers subscribe.
        slow: The consumers that pause.
        reading: The processes that have been assigned logs, or have subscribed.
        uncommitted: For each member, the offsets that it would commit.
        next_value: The value of the next message. Every operation reserves MICRO_OPS_MAX values, so that all differ.
    """

    consumers: range
    in_transactions: bool
    in_group: bool
    slow: range = range(0)
    reading: frozenset[int | str] = frozenset()
    uncommitted: Mapping[int | str, Mapping[str, int]] = field(default_factory=dict)
    next_value: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = find_active_thread(ctx, self.slow)
        if isinstance(thread, Pending):
            return thread, self
        process = ctx.process(thread)
        if thread in self.consumers:
            f, value = self._choose_consumer_op(process, ctx.random)
        else:
            f, value = self._choose_producer_op(ctx.random)
        op = Op(process=process, time=ctx.time_ns, f=f, value=value)
        return op, replace(self, next_value=self.next_value + MICRO_OPS_MAX)

    def update(self, ctx: Context, event: Op) -> Generator:
        process = event.process
        if event.f == "poll" and event.type == "ok" and self.in_group:
            offsets = _advance_offsets(self.uncommitted.get(process, {}), event.value)
            return replace(self, uncommitted={**self.uncommitted, process: offsets})
        if event.f not in ("assign", "subscribe", "commit"):
            return self

        # A consumer that commits or starts over forgets its offsets, however that operation ends.
        uncommitted = {member: offsets for member, offsets in self.uncommitted.items() if member != process}
        if event.f == "commit":
            return replace(self, uncommitted=uncommitted)
        if event.type == "ok":
            return replace(self, uncommitted=uncommitted, reading=self.reading | {process})
        return replace(self, uncommitted=uncommitted, reading=self.reading - {process})

    def _choose_producer_op(self, random: Random) -> tuple[str, Any]:
        """Return (f, value)."""
        if self.in_transactions:
            return "txn", self._sample_sends(random.randint(1, MICRO_OPS_MAX), random)
        return "send", self._sample_sends(1, random)

    def _choose_consumer_op(self, process: int | str, random: Random) -> tuple[str, Any]:
        """Return (f, value). The value of "subscribe" and "assign" maps each log to the offset to start from."""
        if process not in self.reading or random.random() < RESUBSCRIBE_PROBABILITY:
            if self.in_group:
                return "subscribe", dict.fromkeys(KAFKA_KEYS, 0)
            logs = sorted(random.sample(KAFKA_KEYS, LOGS_ASSIGNED))
            return "assign", dict.fromkeys(logs, 0)
        if self.in_group and self.in_transactions:
            return "txn", [["poll"], *self._sample_sends(1, random), ["commit"]]
        if self.uncommitted.get(process) and random.random() < COMMIT_PROBABILITY:
            return "commit", self.uncommitted[process]
        return "poll", [["poll"]]

    def _sample_sends(self, count: int, random: Random) -> list[list[Any]]:
        return [["send", random.choice(KAFKA_KEYS), self.next_value + number] for number in range(count)]


def _advance_offsets(offsets: Mapping[str, int], micro_ops: Sequence[Any]) -> dict[str, int]:
    """Apply the result of a poll. Returns the next offset in each log that the member has read and still owns."""
    advanced = dict(offsets)
    for kind, logs in micro_ops:
        if kind == "rebalance":
            for log in logs:
                advanced.pop(log, None)
            continue
        for log, records in logs.items():
            if records:
                last_offset = records[-1][0]
                advanced[log] = last_offset + 1
    return advanced


@dataclass(frozen=True)
class KafkaWorkload(Workload):
    """Producers and consumers of four logs."""

    name: str = "kafka"
    examples = messages.LOGS
    summary: str = "sends to logs, and polls; checked for lost, duplicated or reordered messages"
    operations: frozenset[str] = frozenset(
        {"send", "txn", "poll", "assign", "subscribe", "drain", "commit", "committed"}
    )
    options: tuple[Option, ...] = (
        Option("transactions", False, "whether producers send up to four messages in one transaction"),
        Option("consumer_group", False, "whether consumers share the logs as one group"),
        VALUE_BYTES,
        SLOW_MS,
        SLOW_CONSUMERS,
    )
    operation_by_option = {VALUE_BYTES.name: LARGE_VALUE, SLOW_MS.name: SLOW_REQUEST}
    hunt_options = {
        "transactions": (False, True),
        "consumer_group": (False, True),
        VALUE_BYTES.name: VALUE_SIZES,
        SLOW_MS.name: SLOW_TIMES_MS,
        SLOW_CONSUMERS.name: (0, 2),
    }

    def find_needed(self, plan: Plan) -> frozenset[str]:
        """Transactions and groups are needed only if the options enable them."""
        needed = self.operations
        if not plan.options["transactions"]:
            needed -= {"txn"}
        if plan.options["consumer_group"]:
            return needed - {"assign"}
        return needed - {"subscribe", "commit", "committed"}

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="kafka", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        consumers = range(plan.concurrency // 2)
        return LogOps(
            consumers=consumers,
            slow=consumers[: int(plan.options.get(SLOW_CONSUMERS.name, 0))],
            in_transactions=bool(plan.options["transactions"]),
            in_group=bool(plan.options["consumer_group"]),
        )

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Drain all logs in one operation, so that none can be left out, until that succeeds. Then drain every node.

        Only now are the group's offsets read: during a partition, a coordinator that was replaced may still respond.
        """
        drain = Op(f="drain", value=list(KAFKA_KEYS))
        phases = [_retry_until_ok(drain), once_per_node(plan, [drain])]
        if plan.options["consumer_group"]:
            phases.append(_retry_until_ok(Op(f="committed", value=list(KAFKA_KEYS))))
        return gen.on_threads(frozenset({0}), gen.phases(*phases))

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        if plan.options.get("consumer_group"):
            return LogConsistency(), OffsetConsistency()
        return (LogConsistency(),)


def _retry_until_ok(op: Op) -> Generator:
    attempts = gen.delay(RETRY_PAUSE_S, gen.repeat(op))
    return gen.time_limit(DRAIN_S, gen.until_ok(attempts))


WORKLOAD = KafkaWorkload()
