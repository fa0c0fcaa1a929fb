"""Kafka's client with its real driver, against the mock broker that the driver includes."""

import asyncio

from confluent_kafka import Producer

from splitbrain.history.op import Op
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.system_under_test import kafka, kafka_client
from tests.support.client_contract import repeat_until, succeed

OPTIONS = {option.name: option.default for option in kafka.OPTIONS} | {"deadline_s": 60}
POLL = Op(f="poll", value=[["poll"]])


def list_polled(completion):
    return [step[1] for step in completion.value if completion.type == "ok" and step[0] == "poll" and step[1]]


async def check_operations(plain, member):
    sent = await plain.invoke(Op(f="send", value=[["send", "k0", 7], ["send", "k1", 8], ["send", "k0", 9]]))
    assert sent.value == [["send", "k0", [0, 7]], ["send", "k1", [0, 8]], ["send", "k0", [1, 9]]]
    assert await succeed(plain, Op(f="drain", value=["k0", "k2"])) == {"k0": [[0, 7], [1, 9]], "k2": []}

    await succeed(plain, Op(f="assign", value={"k0": 1}))
    assert list_polled(await repeat_until(plain, POLL, list_polled)) == [{"k0": [[1, 9]]}]
    await succeed(plain, Op(f="commit", value={"k0": 2, "k2": 0}))
    assert await succeed(plain, Op(f="committed", value=["k0", "k1", "k2"])) == {"k0": 2, "k1": None, "k2": 0}

    # The group resumes at its offsets, and reads a partition without one from the beginning.
    await succeed(member, Op(f="subscribe", value={"k0": 0, "k1": 0}))
    steps = await succeed(member, Op(f="txn", value=[["poll"], ["send", "k3", 5], ["commit"]]))
    assert steps == [["poll", {"k1": [[0, 8]]}], ["send", "k3", [0, 5]], ["commit", {"k1": 1}]]


def test_every_operation_has_its_result(monkeypatch):
    monkeypatch.setattr(kafka_client, "ABORT_FRACTION", 0)
    host = Producer({"test.mock.num.brokers": 1, "log_level": 0})
    [broker] = host.list_topics(timeout=60).brokers.values()
    members = members_at({"n1": (broker.host, broker.port)}, {})

    async def run():
        clients = [kafka_client.KafkaClient(members, OPTIONS, seed) for seed in (1, 2)]
        try:
            await asyncio.wait_for(check_operations(*clients), 60)
        finally:
            for client in clients:
                await client.close()
                client._thread.shutdown()

    asyncio.run(run())
