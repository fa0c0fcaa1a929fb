"""Kafka's producers and consumers, for the model `kafka`. The keys "k0" to "k3" are the partitions of one topic.

Unlike other clients, a producer retries: that is Kafka's default, and idempotence promises to make it safe. An error
therefore says nothing about earlier attempts, and a send that reached the driver is never `fail`. A transaction is
`fail` as long as its commit was not requested.

Completions name no node, because the driver chooses brokers and fetches in the background.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from splitbrain.harness import products as sb
from splitbrain.harness.base.calls import call
from splitbrain.harness.base.clock import monotonic_ns
from splitbrain.harness.history.infer_model import KAFKA_KEYS
from splitbrain.harness.history.op import Op
from splitbrain.harness.randomness.streams import Streams
from splitbrain.system_under_test.kafka_metadata import TOPIC

ABORT_SHARE = 0.1
"""The share of transactions that a producer aborts after the brokers have stored their messages."""
DEADLINE_SHARE = 0.8
"""The driver gets this share of an operation's time, so that the client can still report the outcome."""
POLL_S, PREPARE_S = 0.02, 60.0
BATCH_MAX = 500
Records = dict[str, list[list[int]]]


def connection_settings(cluster: sb.Members) -> dict[str, Any]:
    """What every driver needs to find the cluster, and to find a new leader soon."""
    return {
        "bootstrap.servers": ",".join(f"{node.host}:{node.ports['client']}" for node in cluster.nodes),
        "topic.metadata.refresh.interval.ms": 1000,
        "metadata.max.age.ms": 900_000,
        "retry.backoff.max.ms": 200,
        "reconnect.backoff.max.ms": 500,
        "socket.connection.setup.timeout.ms": 2000,
        "enable.metrics.push": False,
        "logger": logging.getLogger("kafka"),
        "log_level": 2,  # lost connections are expected
        "error_cb": lambda _error: None,
    }


def create_topics(cluster: sb.Members, replicas: list[int], options: Mapping[str, Any]) -> None:
    """Create the topic on these `replicas` of the `cluster`, and the internal ones that the `options` need."""
    settings = connection_settings(cluster)
    config = {
        "min.insync.replicas": str(options["min_insync_replicas"]),
        "unclean.leader.election.enable": str(options["unclean_election"]).lower(),
    }
    admin = AdminClient(settings)
    topic = NewTopic(TOPIC, len(KAFKA_KEYS), replica_assignment=[replicas] * len(KAFKA_KEYS), config=config)
    admin.create_topics([topic], request_timeout=PREPARE_S)[TOPIC].result()
    # Kafka creates an internal topic when a client first needs it.
    with closing(Consumer(settings | {"group.id": "prepare"})) as consumer, suppress(KafkaException):
        consumer.committed([TopicPartition(TOPIC, 0)], PREPARE_S)  # the new coordinator may not know its role yet
    if options.get("transactions"):
        Producer(settings | {"transactional.id": "prepare"}).init_transactions(PREPARE_S)


class KafkaClient:
    """One process: a producer and a consumer, each made on first use, on a thread of their own."""

    def __init__(self, cluster: sb.Members, options: Mapping[str, Any], seed: int) -> None:
        self._settings, self._options = connection_settings(cluster), options
        self._random = Streams(seed).stream("kafka")
        self._thread = ThreadPoolExecutor(1, "kafka")
        self._producer: Any = None
        self._consumer: Any = None
        self._is_producer_ready = self._is_subscribed = self._may_have_written = False
        self._rebalanced: set[str] = set()
        self._deadline_ns = 0

    async def invoke(self, op: Op) -> Op:
        self._deadline_ns = monotonic_ns() + int(self._options["deadline_s"] * DEADLINE_SHARE * 1e9)
        self._may_have_written = False
        try:
            return op.ok(await call(getattr(self, f"_{op.f}"), op.value, threads=self._thread))
        except sb.Refused as refusal:
            return op.fail(str(refusal))
        except (KafkaException, TimeoutError) as error:
            return (op.info if self._may_have_written else op.fail)(describe_error(error))

    async def close(self) -> None:
        self._thread.submit(self._close_producer)
        self._thread.submit(self._close_consumer)
        self._thread.shutdown(wait=False)

    def _left_s(self) -> float:
        """The time that the running operation has left. Raises TimeoutError if there is none."""
        left_s = (self._deadline_ns - monotonic_ns()) / 1e9
        if left_s <= 0:
            raise TimeoutError
        return left_s

    # ── producing ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _send(self, steps: Sequence[Any]) -> list[Any]:
        self._connect_producer(transactional=False)
        self._may_have_written = True
        return self._produce(steps)

    def _txn(self, steps: Sequence[Any]) -> list[Any]:
        self._connect_producer(transactional=True)
        try:
            self._producer.begin_transaction()
            answers = self._produce(steps)
            if self._random.random() < ABORT_SHARE:
                self._producer.abort_transaction(self._left_s())
                raise sb.Refused("aborted")
            self._may_have_written = True
            self._producer.commit_transaction(self._left_s())
        except (KafkaException, TimeoutError):
            self._close_producer()  # so that no later commit includes these messages
            raise
        return answers

    def _produce(self, steps: Sequence[Any]) -> list[Any]:
        """Send messages, wait for all acknowledgements, and return the steps with their offsets."""
        reports: list[tuple[Any, Any]] = []
        for _, key, value in steps:
            self._producer.produce(
                TOPIC, str(value), partition=KAFKA_KEYS.index(key), on_delivery=lambda *report: reports.append(report)
            )
        while len(reports) < len(steps):
            self._producer.flush(min(POLL_S, self._left_s()))
        offsets = {}
        for error, message in reports:
            if error is not None:
                raise KafkaException(error)
            offsets[KAFKA_KEYS[message.partition()], int(message.value())] = message.offset()
        return [["send", key, [offsets[key, value], value]] for _, key, value in steps]

    def _connect_producer(self, *, transactional: bool) -> None:
        """Make a producer ready. After a timeout, the next call continues with the same one."""
        if self._producer is None:
            deadline_ms = int(self._options["deadline_s"] * 1000)
            settings = self._settings | {
                "acks": self._options["acks"],
                "enable.idempotence": self._options["idempotence"] and self._options["acks"] == "all",
                "linger.ms": 0,
                "request.timeout.ms": 500,  # leaves time for retries
            }
            if transactional:
                settings["transactional.id"] = f"producer-{self._random.getrandbits(64):x}"
                settings["transaction.timeout.ms"] = deadline_ms + 3000
            self._producer = Producer(settings)
        if not self._is_producer_ready:
            self._producer.list_topics(TOPIC, self._left_s())
            if transactional:
                self._producer.init_transactions(self._left_s())
            self._is_producer_ready = True

    def _close_producer(self) -> None:
        producer, self._producer, self._is_producer_ready = self._producer, None, False
        if producer is not None:
            producer.purge()
            producer.poll(0)  # releases the callbacks of the purged messages

    # ── consuming ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _assign(self, starts: Mapping[str, int]) -> Mapping[str, int]:
        self._close_consumer()
        self._consumer = self._open_consumer({})
        self._consumer.assign([TopicPartition(TOPIC, KAFKA_KEYS.index(key), start) for key, start in starts.items()])
        return starts

    def _subscribe(self, keys: Sequence[str]) -> Sequence[str]:
        def note_rebalance(_consumer: Any, partitions: Sequence[TopicPartition]) -> None:
            self._rebalanced.update(KAFKA_KEYS[each.partition] for each in partitions)

        self._close_consumer()
        self._consumer = self._open_consumer({"enable.auto.commit": True, "auto.commit.interval.ms": 500})
        self._consumer.subscribe([TOPIC], on_assign=note_rebalance, on_revoke=note_rebalance)
        self._is_subscribed = True
        return keys

    def _poll(self, _steps: Sequence[Any]) -> list[Any]:
        """Take what the driver has fetched. A rebalance ends the batch, so that it has its exact place in the steps."""
        records: Records = {}
        after_rebalance: Records = {}
        self._rebalanced.clear()
        for count in range(BATCH_MAX):
            message = self._consumer.poll(0 if count else POLL_S)
            if message is not None and message.error() is None:  # the driver recovers from errors by itself
                add_record(after_rebalance if self._rebalanced else records, message)
            if message is None or self._rebalanced:
                break
        if self._is_subscribed and not records and not after_rebalance:
            raise sb.Refused("empty")  # or a group that never delivers anything would pass
        if self._rebalanced:
            return [["poll", records], ["rebalance", sorted(self._rebalanced)], ["poll", after_rebalance]]
        return [["poll", records]]

    def _drain(self, keys: Sequence[str]) -> Records:
        """Read up to the high watermarks. The driver reports an earlier end while a transaction is open."""
        ends = self._find_ends([KAFKA_KEYS.index(key) for key in keys])
        records: Records = {key: [] for key in keys}
        with closing(self._open_consumer({"enable.partition.eof": True, "fetch.wait.max.ms": 10})) as consumer:
            consumer.list_topics(TOPIC, self._left_s())
            consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in ends])
            while ends:
                if (message := consumer.poll(self._left_s())) is None:
                    continue
                if message.error() is None:
                    add_record(records, message)
                elif message.error().code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(message.error())
                elif message.offset() >= ends.get(message.partition(), 0):
                    ends.pop(message.partition(), None)
        return records

    def _find_ends(self, partitions: Sequence[int]) -> dict[int, int]:
        """The high watermark of each partition. While a replica lags, it may be below acknowledged messages."""
        with closing(self._open_consumer({"isolation.level": "read_uncommitted"})) as consumer:
            known = consumer.list_topics(TOPIC, self._left_s()).topics[TOPIC].partitions
            if any(len(partition.isrs) < len(partition.replicas) for partition in known.values()):
                raise sb.Refused("not-in-sync")
            return {
                partition: consumer.get_watermark_offsets(TopicPartition(TOPIC, partition), self._left_s())[1]
                for partition in partitions
            }

    def _open_consumer(self, overrides: dict[str, Any]) -> Any:
        settings = {
            "group.id": "consumers",
            "isolation.level": self._options["isolation"].replace("-", "_"),
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "session.timeout.ms": 3000,
            "heartbeat.interval.ms": 500,
            "socket.timeout.ms": 3000,
        }
        return Consumer(self._settings | settings | overrides)

    def _close_consumer(self) -> None:
        consumer, self._consumer, self._is_subscribed = self._consumer, None, False
        if consumer is not None:
            consumer.close()


def add_record(records: Records, message: Any) -> None:
    records.setdefault(KAFKA_KEYS[message.partition()], []).append([message.offset(), int(message.value())])


def describe_error(error: KafkaException | TimeoutError) -> str:
    """An error as a history has it: "not-enough-replicas: Broker: Not enough in-sync replicas"."""
    if isinstance(error, TimeoutError):
        return "timeout"
    cause = error.args[0]
    return f"{cause.name().strip('_').lower().replace('_', '-')}: {cause.str()}"
