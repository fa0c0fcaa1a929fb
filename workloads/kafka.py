"""Half of the clients send unique messages to four logs, and the others poll them. At the end, every log is drained.

A consumer first takes its logs: it assigns some to itself and reads them from the beginning, or it subscribes to all
and lets its group decide. Now and then it starts over, which makes a group rebalance.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.checkers.delivery.kafka import LogConsistency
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
DRAIN_S: Final = 45.0


@dataclass(frozen=True, slots=True)
class LogOps:
    """Generator of sends and polls.

    Attributes:
        consumers: The workers that poll.
        in_transactions, in_group: Whether producers use transactions, and whether consumers subscribe.
        reading: The processes that have taken their logs.
        sent: The number of messages so far; makes the values differ.
    """

    consumers: range
    in_transactions: bool
    in_group: bool
    reading: frozenset[int | str] = frozenset()
    sent: int = 0

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator]:
        thread = ctx.free_thread()
        if thread is None:
            return BUSY, self
        process = ctx.process(thread)
        if thread in self.consumers:
            return Op(process=process, time=ctx.time_ns, **self._consume(process, ctx.random)), self
        f, count = ("txn", ctx.random.randint(1, STEPS_MAX)) if self.in_transactions else ("send", 1)
        steps = [["send", ctx.random.choice(KAFKA_KEYS), self.sent + number] for number in range(count)]
        return Op(process=process, time=ctx.time_ns, f=f, value=steps), replace(self, sent=self.sent + count)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.f not in ("assign", "subscribe"):
            return self
        reading = self.reading | {event.process} if event.type == "ok" else self.reading - {event.process}
        return replace(self, reading=reading)

    def _consume(self, process: int | str, random: Random) -> dict[str, Any]:
        if process in self.reading and random.random() >= NEW_CONSUMER_SHARE:
            return {"f": "poll", "value": [["poll"]]}
        if self.in_group:
            return {"f": "subscribe", "value": list(KAFKA_KEYS)}
        return {"f": "assign", "value": dict.fromkeys(sorted(random.sample(KAFKA_KEYS, 2)), 0)}


@dataclass(frozen=True)
class KafkaWorkload(Workload):
    """Producers and consumers of four logs."""

    name: str = "kafka"
    summary: str = "sends to logs, and polls; judged for messages that are lost, repeated or reordered"
    operations: frozenset[str] = frozenset({"send", "txn", "poll", "assign", "subscribe", "drain"})
    options: tuple[Option, ...] = (
        Option("transactions", False, "whether producers send up to four messages in one transaction"),
        Option("consumer_group", False, "whether consumers share the logs as one group"),
    )

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="kafka", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        options = plan.options
        return LogOps(range(plan.concurrency // 2), bool(options["transactions"]), bool(options["consumer_group"]))

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Drain all logs in one operation, so that none can be left out, until that succeeds. Then drain every node."""
        drain = Op(f="drain", value=list(KAFKA_KEYS))
        attempts = gen.time_limit(DRAIN_S, gen.until_ok(gen.delay(0.5, gen.repeat(drain))))
        return gen.on_threads(frozenset({0}), gen.phases(attempts, once_per_node(plan, [drain])))

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (LogConsistency(),)


WORKLOAD = KafkaWorkload()
