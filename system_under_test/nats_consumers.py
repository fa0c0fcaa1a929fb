"""JetStream's consumers, for the kafka workload.

    splitbrain run nats --workload kafka

The logs share the bucket's stream, so a message's offset is its sequence number there. The bucket keeps only the last
message of a subject, so each message gets its own: `log.k0.<random>`.

A client remembers its positions. A consumer lives on one server and may die with it. So after any error the client
makes a new one, which starts at its position.
"""

from __future__ import annotations

import asyncio
import json
import secrets
from itertools import dropwhile
from typing import Any

from nats.js import api

from splitbrain.harness.products.key_value import KeyValueClient, parse_or_describe
from splitbrain.history.op import Op

BATCH_MAX = 200
BATCH_BYTES_MAX = 4_000_000
BATCH_ENDS = ("404", "408", "409")
"""The statuses by which a server reports that it has no more messages, or that the next one would exceed a limit."""
IDLE_S = 10.0
"""The servers remove a consumer that is idle for this long."""
CATCH_UP_PAUSE_S = 0.02

Records = list[list[Any]]
"""Messages as [offset, value]."""


class PullConsumer:
    """A consumer of one log, which a server keeps in memory. Its messages need no acknowledgements."""

    def __init__(self, connection: Any, stream: str, name: str, start: int) -> None:
        self._start = start
        self._connection = connection
        self._subject = f"$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"
        self._delivered = 0

    @classmethod
    async def create(cls, store: Any, key: str, start: int) -> PullConsumer:
        """Create a consumer whose first message has at least the offset `start`."""
        config = api.ConsumerConfig(
            filter_subject=f"{store.subject_prefix}log.{key}.*",
            deliver_policy=api.DeliverPolicy.BY_START_SEQUENCE,
            opt_start_seq=max(1, start),
            ack_policy=api.AckPolicy.NONE,
            inactive_threshold=IDLE_S,
            num_replicas=1,
            mem_storage=True,
        )
        created = await store.jetstream.add_consumer(store.stream, config)
        return cls(store.connection, store.stream, created.name, start)

    async def fetch(self) -> Records:
        """Return the messages that are there now.

        Raises:
            OSError: The consumer is gone, or a message was lost on its way. NATS does not send it again.
        """
        inbox = self._connection.new_inbox()
        subscription = await self._connection.subscribe(inbox)
        request = {"batch": BATCH_MAX, "max_bytes": BATCH_BYTES_MAX, "no_wait": True}
        await self._connection.publish(self._subject, json.dumps(request).encode(), reply=inbox)
        records: Records = []
        while len(records) < BATCH_MAX:
            message = await subscription.next_msg(timeout=None)
            status = (message.headers or {}).get(api.Header.STATUS)
            if status in BATCH_ENDS:
                break
            if status:
                raise OSError(f"the consumer responded with status {status}")
            self._delivered += 1
            sequence = message.metadata.sequence
            if sequence.consumer != self._delivered:
                raise OSError(f"delivery {sequence.consumer} came instead of {self._delivered}")
            records.append([sequence.stream, parse_or_describe(message.data.decode(errors="replace"))])
        await subscription.unsubscribe()
        # A replica that lags behind the start lets the consumer begin at its own end, and so delivers messages again.
        return list(dropwhile(lambda record: record[0] < self._start, records))


class NatsClient(KeyValueClient):
    """Adds the operations of logs, without transactions and groups."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._positions: dict[str, int] = {}  # by log, the next offset
        self._consumers: dict[str, PullConsumer] = {}

    async def _send(self, op: Op, store: Any) -> Op:
        [(_, key, value)] = op.value
        offset = await self._save(store, f"log.{key}.{secrets.token_hex(8)}", value)
        return op.ok(value=[["send", key, [offset, value]]])

    async def _assign(self, op: Op, store: Any) -> Op:
        earlier = self._positions
        self._positions = {key: earlier.get(key, 0) if start is None else start for key, start in op.value.items()}
        self._consumers = {}
        return op.ok()

    async def _poll(self, op: Op, store: Any) -> Op:
        # A poll that fails keeps no consumer, since that may be ahead of the position.
        consumers = self._consumers
        self._consumers = {}
        batches = {}
        for key, position in self._positions.items():
            if key not in consumers:
                consumers[key] = await PullConsumer.create(store, key, position)
            if records := await consumers[key].fetch():
                batches[key] = records
        self._consumers = consumers
        for key, records in batches.items():
            last_offset, _ = records[-1]
            self._positions[key] = last_offset + 1
        return op.ok(value=[["poll", batches]])

    async def _drain(self, op: Op, store: Any) -> Op:
        return op.ok(value={key: await _read_whole_log(store, key) for key in op.value})


async def _read_whole_log(store: Any, key: str) -> Records:
    """Read up to the last message that the leader has. The consumer may be on a replica that lags."""
    _, last_offset = await store.get_latest(f"log.{key}.*")
    consumer = await PullConsumer.create(store, key, start=0)
    records: Records = []
    reached = 0
    while reached < last_offset:
        batch = await consumer.fetch()
        if batch:
            records += batch
            reached, _ = batch[-1]
        else:
            await asyncio.sleep(CATCH_UP_PAUSE_S)
    return records
