"""Kafka's producers and consumers, for the `kafka` model. The keys "k0" to "k3" are the partitions of one topic.

Unlike other clients, a producer retries: that is Kafka's default, and idempotence is supposed to make it safe. An error
therefore says nothing about earlier attempts, and a send that reached the driver is never `fail`. A transaction is
`fail` as long as its commit was not requested, and if its consumer went back to where it was. Members of the group
commit only when an operation requests it.

Completions record no node, because the driver chooses brokers and fetches in the background.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from threading import Thread
from typing import Any

import msgspec
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from splitbrain.base.blocking_calls import call
from splitbrain.base.clock import monotonic_ns
from splitbrain.formats.infer_model import KAFKA_KEYS
from splitbrain.harness import products as sb
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Streams

ABORT_FRACTION = 0.1
"""The fraction of transactions that a producer aborts after the brokers have stored their messages."""
DEADLINE_FRACTION = 0.8
"""The driver gets this fraction of an operation's time, so that the client can still report the outcome."""
POLL_S = 0.02
"""How long a poll waits for its first message."""
PREPARE_S = 60.0
"""How long the creation of a topic may take."""
ADD_TOPIC_S = 5.0
"""The same during a run, where other faults wait for it."""
BATCH_MAX = 500
"""The most messages that one poll returns, as in Kafka's Java consumer."""

Records = dict[str, list[list[Any]]]
"""Messages by key, each as [offset, value]."""


def connection_settings(cluster: sb.Members) -> dict[str, Any]:
    """Return the driver settings for finding the cluster, and for finding a new leader quickly."""
    return {
        "bootstrap.servers": ",".join(f"{node.host}:{node.ports['client']}" for node in cluster.nodes),
        "topic.metadata.refresh.interval.ms": 1000,  # refresh the leaders every second, not every five minutes
        "metadata.max.age.ms": 900_000,  # else the driver would forget the leaders after three of these intervals
        # Try again soon after a fault: the defaults are 1 s, 10 s and 30 s.
        "retry.backoff.max.ms": 200,
        "reconnect.backoff.max.ms": 500,
        "socket.connection.setup.timeout.ms": 2000,
        "enable.metrics.push": False,  # no requests that the test does not need
        "logger": logging.getLogger("kafka"),
        # Lost connections are expected, so log only critical errors.
        "log_level": 2,
        "error_cb": lambda _error: None,
        **cluster.login,
    }


def create_topics(cluster: sb.Members, replicas: list[int], options: Mapping[str, Any]) -> None:
    """Create the topic on these `replicas` of the `cluster`, and the internal ones that the `options` need."""
    settings = connection_settings(cluster)
    topic = NewTopic(
        topic=cluster.name,
        num_partitions=len(KAFKA_KEYS),
        replica_assignment=[replicas] * len(KAFKA_KEYS),  # in the same order, so that one broker is the leader of all
        config={
            "min.insync.replicas": str(options["min_insync_replicas"]),
            "unclean.leader.election.enable": str(options["unclean_election"]).lower(),
        },
    )
    admin = AdminClient(settings)
    creations = admin.create_topics([topic], request_timeout=PREPARE_S)
    creations[cluster.name].result()

    # Kafka creates an internal topic when a client first needs it. That should not happen during a fault.
    with closing(Consumer(settings | {"group.id": f"{cluster.name}-prepare"})) as consumer, suppress(KafkaException):
        consumer.committed(
            [TopicPartition(cluster.name, 0)], PREPARE_S
        )  # the new coordinator may not know its role yet
    if options.get("transactions"):
        producer = Producer(settings | {"transactional.id": f"{cluster.name}-prepare"})
        producer.init_transactions(PREPARE_S)


def add_topic(cluster: sb.Members, prefix: str) -> str:
    """Create one more topic with a replica on every node, and return its name: the prefix and a number."""
    admin = AdminClient(connection_settings(cluster))
    name = f"{prefix}-{len(admin.list_topics(timeout=ADD_TOPIC_S).topics)}"
    topic = NewTopic(topic=name, num_partitions=1, replication_factor=len(cluster.nodes))
    admin.create_topics([topic], request_timeout=ADD_TOPIC_S)[name].result()
    return name


def find_partition(key: str) -> int:
    """Return the number of the partition that a key stands for."""
    return KAFKA_KEYS.index(key)


def list_partitions(topic: str, offsets: Mapping[str, int]) -> list[TopicPartition]:
    """Translate offsets by key for the driver."""
    return [TopicPartition(topic, find_partition(key), offset) for key, offset in offsets.items()]


def parse_message(message: Any) -> int | str:
    """Return the value of a message: a number, or a padded text."""
    text = (message.value() or b"").decode(errors="replace")
    return int(text) if text.isdecimal() else str(text)


def raise_first_error(partitions: Sequence[TopicPartition]) -> None:
    """Raise KafkaException if a request failed for one of its partitions; the driver only notes that."""
    for partition in partitions:
        if partition.error is not None:
            raise KafkaException(partition.error)


def call_or_abandon(function: Callable[[float], object], timeout_s: float) -> None:
    """Call a function with a timeout, on a thread that does not keep the program alive if it ignores that.

    Raises:
        KafkaException: The function raised it.
        TimeoutError: The function has not returned in time.
    """
    outcome: Future[object] = Future()

    def run() -> None:
        try:
            outcome.set_result(function(timeout_s))
        except KafkaException as error:
            outcome.set_exception(error)

    Thread(target=run, name="kafka-call", daemon=True).start()
    outcome.result(timeout_s)


class KafkaClient:
    """One process: a producer and a consumer, each created on first use, on a dedicated thread."""

    def __init__(self, cluster: sb.Members, options: Mapping[str, Any], seed: int) -> None:
        self._settings = connection_settings(cluster)
        self._topic = cluster.name
        self._options = options
        self._random = Streams(seed).stream("kafka")
        self._pauses = sb.Pauses(options, options["deadline_s"] * DEADLINE_FRACTION)
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="kafka")

        self._producer: Any = None
        self._is_producer_ready = False
        self._consumer: Any = None
        self._is_subscribed = False
        self._rebalanced: set[str] = set()  # the keys that the group gave or took during the current poll

        # About the pending operation:
        self._deadline_ns = 0
        self._may_have_happened = False
        self._partial_result: list[Any] | None = None  # its partial result, in case it is indeterminate

    async def invoke(self, op: Op) -> Op:
        """Run the method `_send` for the operation `send`, and so on, and classify its errors."""
        time_s = self._options["deadline_s"] * DEADLINE_FRACTION
        self._deadline_ns = monotonic_ns() + int(time_s * 1e9)
        self._may_have_happened = False
        self._partial_result = None
        method = getattr(self, f"_{op.f}")
        op = msgspec.structs.replace(
            op, node=None
        )  # the driver chooses the brokers, and does not report which one responded
        try:
            result = await call(method, op.value, threads=self._thread)
        except sb.Refused as rejection:
            return op.fail(str(rejection))
        except (KafkaException, TimeoutError) as error:
            if self._may_have_happened:
                return op.info(describe_error(error), value=self._partial_result or op.value)
            return op.fail(describe_error(error))
        return op.ok(result)

    async def close(self) -> None:
        self._thread.submit(self._close_producer)
        self._thread.submit(self._close_consumer)
        self._thread.shutdown(wait=False)

    def _remaining_s(self) -> float:
        """Return the time that the pending operation has left. Raises TimeoutError if there is none."""
        remaining_s = (self._deadline_ns - monotonic_ns()) / 1e9
        if remaining_s <= 0:
            raise TimeoutError
        return remaining_s

    # ── producing ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _send(self, micro_ops: Sequence[Any]) -> list[Any]:
        self._connect_producer(transactional=False)
        self._may_have_happened = True
        return self._produce(micro_ops)

    def _txn(self, micro_ops: Sequence[Any]) -> list[Any]:
        """Send messages in a transaction. If it starts with a poll, also commit the offsets of the polled messages."""
        self._connect_producer(transactional=True)
        sends = [micro_op for micro_op in micro_ops if micro_op[0] == "send"]
        if micro_ops[0][0] != "poll":
            results = self._prepare(sends, {})
            self._commit_transaction()
            return results

        records = self._take_for_transaction()
        offsets = {}  # by key: where the group resumes, which is after the last message taken
        for key, batch in records.items():
            last_offset, _value = batch[-1]
            offsets[key] = last_offset + 1
        self._partial_result = [["poll", records], ["commit", offsets]]
        try:
            results = self._prepare(sends, offsets)
        except (KafkaException, TimeoutError, sb.Refused):
            self._rewind(records)
            raise
        self._partial_result = [["poll", records], *results, ["commit", offsets]]
        self._commit_transaction()
        return self._partial_result

    def _prepare(self, sends: Sequence[Any], offsets: Mapping[str, int]) -> list[Any]:
        """Run a transaction up to its commit. After an error, the transaction is never committed."""
        try:
            # With the generation in which the member polled, the broker rejects one that has lost its partitions.
            member = self._consumer.consumer_group_metadata() if offsets else None
            self._producer.begin_transaction()
            results = self._produce(sends)
            self._pauses.wait()
            if offsets:
                # If the group's coordinator dies meanwhile, the driver may never return, despite its timeout.
                send = partial(
                    self._producer.send_offsets_to_transaction, list_partitions(self._topic, offsets), member
                )
                call_or_abandon(send, self._remaining_s())
            if self._random.random() < ABORT_FRACTION:
                self._producer.abort_transaction(self._remaining_s())
                raise sb.Refused("aborted")
        except (KafkaException, TimeoutError):
            with suppress(KafkaException, TimeoutError):  # an open transaction blocks consumers
                self._producer.abort_transaction(self._remaining_s())
            self._close_producer()  # so that no later commit includes these messages
            raise
        return results

    def _commit_transaction(self) -> None:
        self._may_have_happened = True
        try:
            self._producer.commit_transaction(self._remaining_s())
        except (KafkaException, TimeoutError):
            self._close_producer()
            raise

    def _produce(self, micro_ops: Sequence[Any]) -> list[Any]:
        """Send messages, wait for all acknowledgements, and return the micro-operations with their offsets."""
        reports: list[tuple[Any, Any]] = []

        def note_delivery(error: Any, message: Any) -> None:
            reports.append((error, message))

        for _, key, value in micro_ops:
            self._producer.produce(self._topic, str(value), partition=find_partition(key), on_delivery=note_delivery)
        while len(reports) < len(micro_ops):
            self._producer.flush(min(POLL_S, self._remaining_s()))  # the driver calls `note_delivery` in here

        # Reports come in any order. Key and value identify a message.
        offsets = {}
        for error, message in reports:
            if error is not None:
                raise KafkaException(error)
            key = KAFKA_KEYS[message.partition()]
            offsets[key, parse_message(message)] = message.offset()
        return [["send", key, [offsets[key, value], value]] for _, key, value in micro_ops]

    def _connect_producer(self, *, transactional: bool) -> None:
        """Initialize a producer. After a timeout, the next call continues with the same one."""
        if self._producer is None:
            deadline_ms = int(self._options["deadline_s"] * 1000)
            settings = self._settings | {
                "acks": self._options["acks"],
                # The driver rejects idempotence with acks=1.
                "enable.idempotence": self._options["idempotence"] and self._options["acks"] == "all",
                "linger.ms": 0,  # send immediately, without waiting for further messages
                "request.timeout.ms": 500,  # leaves time for retries
            }
            if transactional:
                settings["transactional.id"] = f"{self._topic}-{self._random.getrandbits(64):x}"
                # Brokers abort an abandoned transaction soon after its operation: until then it blocks consumers.
                settings["transaction.timeout.ms"] = deadline_ms + 3000
            self._producer = Producer(settings)
        if not self._is_producer_ready:
            # While no broker responds, the operation can still fail instead of being indeterminate.
            self._producer.list_topics(self._topic, self._remaining_s())
            if transactional:
                self._producer.init_transactions(self._remaining_s())
            self._is_producer_ready = True

    def _close_producer(self) -> None:
        """Discard the producer, with the messages that it has not sent yet."""
        producer = self._producer
        self._producer = None
        self._is_producer_ready = False
        if producer is not None:
            producer.purge()
            producer.poll(0)  # releases the callbacks of the purged messages

    # ── consuming ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _assign(self, starts: Mapping[str, int]) -> Mapping[str, int]:
        """Start a new consumer, which reads each of these keys from the given offset."""
        self._close_consumer()
        self._consumer = self._open_consumer({})
        self._consumer.assign(list_partitions(self._topic, starts))
        return starts

    def _subscribe(self, keys: Mapping[str, int]) -> Mapping[str, int]:
        """Start a new consumer as a member of the group, which decides what it reads."""

        def note_rebalance(_consumer: Any, partitions: Sequence[TopicPartition]) -> None:
            self._rebalanced.update(KAFKA_KEYS[partition.partition] for partition in partitions)

        self._close_consumer()
        # A rebalance waits this long for a member that is stuck in an operation: by default, five minutes.
        poll_interval_ms = int(self._options["deadline_s"] * 1000) + 3000
        self._consumer = self._open_consumer({"max.poll.interval.ms": poll_interval_ms})
        self._consumer.subscribe([self._topic], on_assign=note_rebalance, on_revoke=note_rebalance)
        self._is_subscribed = True
        return keys

    def _poll(self, _micro_ops: Sequence[Any]) -> list[Any]:
        records, after_rebalance = self._take()
        if self._is_subscribed and not records and not after_rebalance:
            raise sb.Refused("empty")  # or a group that never delivers anything would pass
        if self._rebalanced:
            return [["poll", records], ["rebalance", sorted(self._rebalanced)], ["poll", after_rebalance]]
        return [["poll", records]]

    def _take(self) -> tuple[Records, Records]:
        """Take the fetched messages, before and after a rebalance. A rebalance ends the batch."""
        records: Records = {}
        after_rebalance: Records = {}
        self._rebalanced.clear()
        self._may_have_happened = True  # an error may come after messages were taken
        for count in range(BATCH_MAX):
            wait_s = POLL_S if count == 0 else 0
            message = self._consumer.poll(wait_s)  # the driver calls `note_rebalance` in here
            if message is not None and message.error() is None:  # the driver recovers from errors on its own
                batch = after_rebalance if self._rebalanced else records
                add_record(batch, message)
            if message is None or self._rebalanced:
                break
        return records, after_rebalance

    def _take_for_transaction(self) -> Records:
        """Take messages of partitions that the member still has. The next owner reads the others again."""
        records, after_rebalance = self._take()
        if self._rebalanced:
            records = after_rebalance
        if not records:
            raise sb.Refused("empty")
        return records

    def _rewind(self, records: Records) -> None:
        """Go back to before these messages. Kafka does not do that when a transaction aborts."""
        first_offsets = {key: batch[0][0] for key, batch in records.items()}
        for partition in list_partitions(self._topic, first_offsets):
            self._consumer.seek(partition)
        self._may_have_happened = False

    def _commit(self, offsets: Mapping[str, int]) -> Mapping[str, int]:
        self._may_have_happened = True  # the driver retries, so even a rejection may follow an attempt that succeeded
        raise_first_error(self._consumer.commit(offsets=list_partitions(self._topic, offsets), asynchronous=False))
        return offsets

    def _committed(self, keys: Sequence[str]) -> dict[str, int | None]:
        """Fetch the group's offsets. At read-committed, the broker first waits for open transactions."""
        with closing(self._open_consumer({"isolation.level": "read_committed"})) as consumer:
            partitions = consumer.committed(list_partitions(self._topic, dict.fromkeys(keys, 0)), self._remaining_s())
        raise_first_error(partitions)
        offsets: dict[str, int | None] = {}
        for partition in partitions:
            key = KAFKA_KEYS[partition.partition]
            # The driver reports a negative offset if the group has committed none.
            offsets[key] = partition.offset if partition.offset >= 0 else None
        return offsets

    def _drain(self, keys: Sequence[str]) -> Records:
        """Read up to the high watermarks. The driver reports an earlier end while a transaction is open."""
        ends = self._find_ends([find_partition(key) for key in keys])
        records: Records = {key: [] for key in keys}
        settings = {
            "enable.partition.eof": True,  # report the end of a partition, as an error
            "fetch.wait.max.ms": 10,  # a broker with no more messages responds immediately, not after 500 ms
        }
        with closing(self._open_consumer(settings)) as consumer:
            consumer.list_topics(self._topic, self._remaining_s())
            consumer.assign([TopicPartition(self._topic, partition, OFFSET_BEGINNING) for partition in ends])
            unfinished = set(ends)
            while unfinished:
                message = consumer.poll(self._remaining_s())
                if message is None:
                    continue
                error = message.error()
                if error is None:
                    add_record(records, message)
                elif error.code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(error)
                elif message.offset() >= ends[message.partition()]:
                    unfinished.discard(message.partition())
        return records

    def _find_ends(self, partitions: Sequence[int]) -> dict[int, int]:
        """Return the high watermark of each partition.

        Raises:
            Refused: A replica lags, so a watermark may be below acknowledged messages.
        """
        # A consumer of committed messages would learn only where the first open transaction begins.
        with closing(self._open_consumer({"isolation.level": "read_uncommitted"})) as consumer:
            topic = consumer.list_topics(self._topic, self._remaining_s()).topics[self._topic]
            if topic.error is not None:
                raise KafkaException(topic.error)
            for state in topic.partitions.values():
                if len(state.isrs) < len(state.replicas):
                    raise sb.Refused("not-in-sync")
            ends = {}
            for partition in partitions:
                _low, high = consumer.get_watermark_offsets(TopicPartition(self._topic, partition), self._remaining_s())
                ends[partition] = high
            return ends

    def _open_consumer(self, overrides: dict[str, Any]) -> Any:
        settings = {
            "group.id": self._topic,  # the driver needs one even if the consumer does not subscribe
            "isolation.level": self._options["isolation"].replace("-", "_"),
            "auto.offset.reset": "earliest",  # without a valid offset, read again rather than skip
            "enable.auto.commit": False,
            # Notice a dead member or broker within seconds, so that short faults cause rebalances.
            "session.timeout.ms": 3000,
            "heartbeat.interval.ms": 500,
            "socket.timeout.ms": 3000,
        }
        return Consumer(self._settings | settings | overrides)

    def _close_consumer(self) -> None:
        consumer = self._consumer
        self._consumer = None
        self._is_subscribed = False
        if consumer is not None:
            consumer.close()


def add_record(records: Records, message: Any) -> None:
    """Append a driver message to the records of its key."""
    key = KAFKA_KEYS[message.partition()]
    record = [message.offset(), parse_message(message)]
    records.setdefault(key, []).append(record)


def describe_error(error: KafkaException | TimeoutError) -> str:
    """Format an error for the history: "not-enough-replicas: Broker: Not enough in-sync replicas"."""
    if isinstance(error, TimeoutError):
        return "timeout"
    cause = error.args[0]
    if cause.code() == KafkaError.UNKNOWN_TOPIC_OR_PART:
        return sb.Reason.NO_DATA.with_message(cause.str())
    code = cause.name().strip("_").lower().replace("_", "-")  # "_TIMED_OUT" becomes "timed-out"
    return f"{code}: {cause.str()}"
