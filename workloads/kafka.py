"""Half of the clients send unique messages to four logs, and the others poll them. At the end, every log is drained.

A consumer first takes its logs: it assigns some to itself and reads them from the beginning, or it subscribes to all
and lets its group decide. Now and then it starts over, which makes a group rebalance. Members of a group commit what
they have read. With transactions, they poll, send and commit in one, which Kafka promises to do exactly once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from splitbrain.checkers.delivery.kafka import LogConsistency
from splitbrain.checkers.delivery.offsets import OffsetConsistency
from splitbrain.checkers.protocol import Checker
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import BUSY, Context, Generator, Pending
from splitbrain.harness.history import Header
from splitbrain.harness.history.infer_model import KAFKA_KEYS
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness.streams import Random
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import once_per_node

STEPS_MAX: Final = 4
NEW_CONSUMER_SHARE: Final = 0.002
COMMIT_SHARE: Final = 0.3
DRAIN_S: Final = 45.0


@dataclass(frozen=True, slots=True)
class LogOps:
    """Generator of sends and polls.

    Attributes:
        consumers: The workers that poll.
        in_transactions, in_group: Whether producers use transactions, and whether consumers subscribe.
        reading: The processes that have taken their logs.
        uncommitted: For each member, the offsets that it would commit.
        sent: The value of the next message; it grows so that all differ.
    """

    consumers: range
    in_transactions: bool
    in_group: bool
    reading: frozenset[int | str] = frozenset()
    uncommitted: Mapping[int | str, Mapping[str, int]] = field(default_factory=dict)
    sent: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        process = ctx.process(thread)
        fields = self._consume(process, ctx.random) if thread in self.consumers else self._produce(ctx.random)
        return Op(process=process, time=ctx.time_ns, **fields), replace(self, sent=self.sent + STEPS_MAX)

    def update(self, ctx: Context, event: Op) -> Generator:
        process = event.process
        if event.f == "poll" and event.type == "ok" and self.in_group:
            offsets = _follow(self.uncommitted.get(process, {}), event.value)
            return replace(self, uncommitted={**self.uncommitted, process: offsets})
        if event.f not in ("assign", "subscribe", "commit"):
            return self
        uncommitted = {member: offsets for member, offsets in self.uncommitted.items() if member != process}
        if event.f == "commit":
            return replace(self, uncommitted=uncommitted)
        reading = self.reading | {process} if event.type == "ok" else self.reading - {process}
        return replace(self, reading=reading, uncommitted=uncommitted)

    def _produce(self, random: Random) -> dict[str, Any]:
        if self.in_transactions:
            return {"f": "txn", "value": self._draw_sends(random.randint(1, STEPS_MAX), random)}
        return {"f": "send", "value": self._draw_sends(1, random)}

    def _draw_sends(self, count: int, random: Random) -> list[list[Any]]:
        return [["send", random.choice(KAFKA_KEYS), self.sent + number] for number in range(count)]

    def _consume(self, process: int | str, random: Random) -> dict[str, Any]:
        if process not in self.reading or random.random() < NEW_CONSUMER_SHARE:
            if self.in_group:
                return {"f": "subscribe", "value": dict.fromkeys(KAFKA_KEYS, 0)}
            return {"f": "assign", "value": dict.fromkeys(sorted(random.sample(KAFKA_KEYS, 2)), 0)}
        if self.in_group and self.in_transactions:
            return {"f": "txn", "value": [["poll"], *self._draw_sends(1, random), ["commit"]]}
        if self.uncommitted.get(process) and random.random() < COMMIT_SHARE:
            return {"f": "commit", "value": self.uncommitted[process]}
        return {"f": "poll", "value": [["poll"]]}


def _follow(offsets: Mapping[str, int], steps: Sequence[Any]) -> dict[str, int]:
    """The next offset in each log that a member has read and still owns, after the answer to a poll."""
    after = dict(offsets)
    for word, logs in steps:
        if word == "rebalance":
            after = {key: offset for key, offset in after.items() if key not in logs}
        else:
            after |= {key: records[-1][0] + 1 for key, records in logs.items() if records}
    return after


@dataclass(frozen=True)
class KafkaWorkload(Workload):
    """Producers and consumers of four logs."""

    name: str = "kafka"
    summary: str = "sends to logs, and polls; judged for messages that are lost, repeated or reordered"
    operations: frozenset[str] = frozenset(
        {"send", "txn", "poll", "assign", "subscribe", "drain", "commit", "committed"}
    )
    options: tuple[Option, ...] = (
        Option("transactions", False, "whether producers send up to four messages in one transaction"),
        Option("consumer_group", False, "whether consumers share the logs as one group"),
    )

    def find_needed(self, plan: Plan) -> frozenset[str]:
        """Transactions and groups are needed only if the options ask for them."""
        needed = self.operations
        if not plan.options["transactions"]:
            needed -= {"txn"}
        if plan.options["consumer_group"]:
            return needed - {"assign"}
        return needed - {"subscribe", "commit", "committed"}

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="kafka", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        options = plan.options
        return LogOps(range(plan.concurrency // 2), bool(options["transactions"]), bool(options["consumer_group"]))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Drain all logs in one operation, so that none can be left out, until that succeeds. Then drain every node.

        Only now are the group's offsets read: during a partition, a coordinator that was replaced may still answer.
        """
        drain = Op(f="drain", value=list(KAFKA_KEYS))
        phases = [_insist(drain), once_per_node(plan, [drain])]
        if plan.options["consumer_group"]:
            phases.append(_insist(Op(f="committed", value=list(KAFKA_KEYS))))
        return gen.on_threads(frozenset({0}), gen.phases(*phases))

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        if plan.options.get("consumer_group"):
            return LogConsistency(), OffsetConsistency()
        return (LogConsistency(),)


def _insist(op: Op) -> Generator:
    return gen.time_limit(DRAIN_S, gen.until_ok(gen.delay(0.5, gen.repeat(op))))


WORKLOAD = KafkaWorkload()
