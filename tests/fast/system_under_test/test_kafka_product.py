"""Kafka's client, workload and defaults, without a broker."""

import asyncio
import shlex
import struct
import threading
from unittest.mock import Mock

import pytest
from confluent_kafka import KafkaError, KafkaException

from splitbrain.generator import clients, limit
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import kafka_client, kafka_metadata
from splitbrain.system_under_test.kafka_metadata import PartitionState, parse_metadata
from splitbrain.workloads.kafka import WORKLOAD, LogOps
from tests.support.imperfect import imperfect

TIMED_OUT = KafkaException(KafkaError(KafkaError._TIMED_OUT))
END_OF_PARTITION = KafkaError(KafkaError._PARTITION_EOF)
SEND = [["send", "k0", 7]]


def parse_plan(*words):
    _, test = plan_arguments.parse(["kafka", *words])
    return test.plan


def fake_message(offset, value=b"", error=None):
    return Mock(partition=lambda: 0, offset=lambda: offset, value=lambda: value, error=lambda: error)


@pytest.fixture
def driver(monkeypatch):
    """One mock that stands in for every producer and consumer. It acknowledges each message at offset 3."""
    driver = Mock()

    def produce(_topic, value, partition, on_delivery):
        on_delivery(None, fake_message(3, value.encode()))

    driver.produce.side_effect = produce
    driver.partition = Mock(isrs=[1, 2], replicas=[1, 2])
    driver.list_topics.return_value.topics = {kafka_metadata.TOPIC: Mock(partitions={0: driver.partition}, error=None)}
    monkeypatch.setattr(kafka_client, "Producer", lambda _settings: driver)
    monkeypatch.setattr(kafka_client, "Consumer", lambda _settings: driver)
    monkeypatch.setattr(kafka_client, "ABORT_FRACTION", 0)
    return driver


def complete(**operations):
    """Run the operations on one client, and return the last completion."""
    members = members_at({"n1": ("127.0.0.1", 1)}, {})
    client = kafka_client.KafkaClient(members, parse_plan().options | {"deadline_s": 600}, seed=1)
    completions = [asyncio.run(client.invoke(Op(f=f, value=value))) for f, value in operations.items()]
    asyncio.run(client.close())
    return completions[-1]


@pytest.mark.parametrize("f", ["send", "txn"])
def test_an_acknowledged_message_has_its_offset(driver, f):
    assert complete(**{f: SEND}).value == [["send", "k0", [3, 7]]]


@pytest.mark.parametrize(
    ("f", "step", "outcome"),
    [
        ("send", "list_topics", "fail"),
        ("send", "produce", "info"),
        ("txn", "init_transactions", "fail"),
        ("txn", "produce", "fail"),
        ("txn", "commit_transaction", "info"),
    ],
)
def test_an_operation_fails_only_if_it_cannot_have_happened(driver, f, step, outcome):
    getattr(driver, step).side_effect = TIMED_OUT
    completion = complete(**{f: SEND})
    assert (completion.type, completion.error) == (outcome, "timed-out: Local: Timed out")


def test_a_drain_reads_past_the_end_that_an_open_transaction_causes(driver):
    driver.get_watermark_offsets.return_value = (0, 4)
    driver.poll.side_effect = [
        fake_message(0, b"5"),
        fake_message(1, error=END_OF_PARTITION),
        None,
        fake_message(2, b"6"),
        fake_message(4, error=END_OF_PARTITION),
    ]
    assert complete(drain=["k0"]).value == {"k0": [[0, 5], [2, 6]]}


def test_a_drain_fails_while_a_replica_lags(driver):
    driver.partition.isrs = [1]
    assert complete(drain=["k0"]).error == "not-in-sync"


def test_a_rebalance_is_recorded_between_the_messages_around_it(driver):
    def messages():
        yield fake_message(5, b"1")
        driver.subscribe.call_args.kwargs["on_assign"](driver, [Mock(partition=0)])
        yield fake_message(2, b"0")

    driver.poll.side_effect = messages()
    steps = complete(subscribe=["k0"], poll=[["poll"]]).value
    assert steps == [["poll", {"k0": [[5, 1]]}], ["rebalance", ["k0"]], ["poll", {"k0": [[2, 0]]}]]


def run_member_transaction(driver):
    """Run a transaction in which a member of a consumer group polls the offsets 5 and 6, sends, and commits."""
    driver.poll.side_effect = [fake_message(5, b"1"), fake_message(6, b"2"), None, None]
    return complete(subscribe={"k0": 0}, txn=[["poll"], *SEND, ["commit"]])


def test_a_transaction_commits_the_offset_after_its_last_read(driver):
    assert run_member_transaction(driver).value == [
        ["poll", {"k0": [[5, 1], [6, 2]]}],
        ["send", "k0", [3, 7]],
        ["commit", {"k0": 7}],
    ]
    [partition] = driver.send_offsets_to_transaction.call_args.args[0]
    assert partition.offset == 7
    driver.seek.assert_not_called()


def test_a_transaction_that_fails_rewinds_its_consumer(driver):
    driver.send_offsets_to_transaction.side_effect = TIMED_OUT
    assert run_member_transaction(driver).type == "fail"
    assert driver.seek.call_args.args[0].offset == 5


@pytest.mark.parametrize("steps", [("produce", "seek"), ("commit_transaction",)])
def test_a_transaction_that_may_have_moved_its_group_is_indeterminate_and_names_its_offsets(driver, steps):
    for step in steps:
        getattr(driver, step).side_effect = TIMED_OUT
    completion = run_member_transaction(driver)
    assert (completion.type, completion.value[-1]) == ("info", ["commit", {"k0": 7}])


def test_a_call_that_ignores_its_timeout_is_abandoned():
    released = threading.Event()
    with pytest.raises(TimeoutError):
        kafka_client.call_or_abandon(lambda _timeout_s: released.wait(), 0.001)
    released.set()


def test_an_interrupted_poll_is_indeterminate(driver):
    driver.poll.side_effect = [fake_message(5, b"1"), TIMED_OUT]
    assert complete(assign={"k0": 0}, poll=[["poll"]]).type == "info"


def test_a_member_commits_the_offsets_of_partitions_that_it_still_owns():
    generator = LogOps(consumers=range(1), in_transactions=False, in_group=True)
    steps = [["poll", {"k0": [[5, 1]], "k1": [[2, 2]]}], ["rebalance", ["k0"]], ["poll", {}]]
    assert generator.update(None, Op(process=0, type="ok", f="poll", value=steps)).uncommitted == {0: {"k1": 3}}


def test_metadata_has_the_leader_its_generation_and_the_replicas_in_sync():
    # Request 0, no throttling, one broker: id 2 at h:9092, without a rack.
    brokers = struct.pack(">iii ih1sih", 0, 0, 1, 2, 1, b"h", 9092, -1)
    # No cluster id, controller 2, one topic: no error, named "t", not internal, with one partition.
    topic = struct.pack(">hii hh1s?i", -1, 2, 1, 0, 1, b"t", False, 1)
    # No error, partition 0, leader 2, generation 9; replicas [1, 2]; in sync [2]; none offline.
    partition = struct.pack(">hiii 3i 2i i", 0, 0, 2, 9, 2, 1, 2, 1, 2, 0)
    assert parse_metadata(brokers + topic + partition) == (1, {0: PartitionState(leader=2, generation=9, in_sync=[2])})


def test_a_process_polls_only_after_it_is_assigned_partitions():
    events = imperfect(clients(limit(200, WORKLOAD.generator(parse_plan("-c", "4")))), concurrency=4)
    polling = {op.process for op in events if op.f == "poll"}
    assert polling
    assert polling <= {op.process for op in events if (op.f, op.type) == ("assign", "ok")}


def test_the_drain_of_all_partitions_is_repeated_until_it_succeeds():
    events = imperfect(clients(WORKLOAD.final_reads(parse_plan(), [])))
    completions = events[1::2]
    assert [op.type for op in completions if op.node is None] == ["fail", "info", "ok"]
    # These three attempts are six events. Then each node is queried once.
    assert [op.node for op in events[6::2]] == list(parse_plan().node_names())
    assert events[0].value == list(kafka_client.KAFKA_KEYS)


@pytest.mark.parametrize(("words", "target"), [((), "leader"), (("--target", "random"), "random")])
def test_the_defaults_of_a_product_yield_to_options_and_are_repeated(words, target):
    plan = parse_plan(*words)
    assert (plan.workload, plan.target) == ("kafka", target)
    arguments = shlex.split(repeat_command(plan))[2:]  # without "splitbrain run"
    _, repeated = plan_arguments.parse(arguments)
    assert repeated.plan == plan
