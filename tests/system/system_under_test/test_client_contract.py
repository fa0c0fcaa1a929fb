"""What every client must guarantee, tested against its real server, both built-in and by URL.

The tests of a server share one cluster. Each driver's table of errors is in the fast tier (`test_driver_errors.py`).
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, field
from typing import Any

import pytest
from confluent_kafka import Producer

from splitbrain.base.blocking_calls import call
from splitbrain.harness.runs.leftover_data import remove_test_data
from splitbrain.history.op import Op
from splitbrain.history.reasons import DAMAGED, Reason
from splitbrain.system_under_test.by_url.kafka import KafkaByUrl
from splitbrain.system_under_test.by_url.nats import NatsByUrl
from splitbrain.system_under_test.kafka_client import connection_settings
from splitbrain.system_under_test.nats import dial
from tests.support.client_contract import Subject, connect_by_url, make_key, repeat_until, start_cluster, succeed

# A driver may leave the socket of a connection that was reset to the garbage collector.
pytestmark = [pytest.mark.docker, pytest.mark.filterwarnings("ignore::ResourceWarning")]


def drop_table(subject: Subject) -> None:
    with closing(subject.clients.open(subject.node, subject.options, 60, writable=True)) as connection:
        connection.execute("DROP TABLE splitbrain")


async def drop_bucket(subject: Subject) -> None:
    await NatsByUrl.remove(subject.clients, subject.node.members)


async def clean_up(subject: Subject) -> None:
    """Remove the data of a URL's clients as `splitbrain cleanup` does: with only their entry of the undo log."""
    assert await asyncio.to_thread(remove_test_data, subject.clients._build_entry(subject.cluster))


async def find_cluster_leader(subject: Subject) -> str:
    return (await subject.system.cluster_status(subject.cluster)).leader or "n1"


async def find_bucket_leader(subject: Subject) -> str:
    """Each subject has its own bucket, and NATS elects a leader for each."""
    async with await dial(subject.node) as connection:
        stream = await connection.jetstream(timeout=60).stream_info(f"KV_{subject.node.members.name}")
    return stream.cluster.leader


@dataclass(frozen=True)
class Server:
    """A built-in system.

    Attributes:
        url: The URL of its protocol; "" if it has none, or another server tests that.
        options: With these, its own clients are linearizable.
        local_reads: The values of `--read` with which an isolated follower serves reads from its own copy.
        drop: Drops the table of its own clients; None if there is none.
        has_table: Whether the server reports that a URL's table is missing. Otherwise its keys are just absent.
        audits_isolated: Whether an audit can still connect to an isolated follower, and read its copy.
    """

    name: str
    url: str = ""
    nodes: int = 3
    options: dict[str, str] = field(default_factory=dict)
    local_reads: tuple[str, ...] = ("replica", "follower")
    drop: Callable[[Subject], Any] | None = None
    has_table: bool = True
    audits_isolated: bool = True
    find_leader: Callable[[Subject], Any] = find_cluster_leader


QUICK = [
    Server("etcd", "etcd://{host}:{port}", local_reads=("serializable",), has_table=False),
    Server("postgres", "postgresql://postgres:PASSWORD@{host}:{port}/postgres", nodes=2, drop=drop_table),
    Server("redis", "redis://:PASSWORD@{host}:{port}", has_table=False),
]
SLOW = [
    Server("mariadb", "mysql://operator:PASSWORD@{host}:{port}", drop=drop_table),
    Server("mysql", "mysql://client:PASSWORD@{host}:{port}/splitbrain", nodes=1, drop=drop_table),
    Server("mysql-group", nodes=1, drop=drop_table),
    Server("galera", nodes=1, drop=drop_table),
    Server("mongodb", "mongodb://client:PASSWORD@{host}:{port}/splitbrain", has_table=False),
    Server(
        "nats",
        "nats://{host}:{port}",
        options={"read": "leader"},
        local_reads=("direct",),
        drop=drop_bucket,
        find_leader=find_bucket_leader,
        audits_isolated=False,
    ),
    Server(
        "zookeeper",
        "zookeeper://{host}:{port}",
        options={"read": "quorum"},
        local_reads=("local",),
        audits_isolated=False,
    ),
    Server("kubernetes", nodes=1),
]
SERVERS = [*QUICK, *(pytest.param(server, marks=pytest.mark.extended) for server in SLOW)]


@pytest.fixture(scope="module", params=SERVERS, ids=lambda server: server.name)
def server(request: pytest.FixtureRequest) -> Server:
    return request.param


@pytest.fixture(scope="module")
def subjects(server: Server) -> Iterator[list[Subject]]:
    """The system's own clients, and those of its URL."""
    with start_cluster(server.name, server.nodes, server.options) as built_in:
        if not server.url:
            yield [built_in]
            return
        with connect_by_url(built_in, server.url) as by_url:
            yield [built_in, by_url]


def list_steps(a: str, b: str) -> list[tuple[str, Any, Any, Any]]:
    """Operations on two new keys, as (f, key, argument, result or error)."""
    return [
        ("read", a, None, None),
        ("cas", a, [1, 2], "mismatch"),
        ("cas", a, [None, 1], [None, 1]),
        ("increment", a, 2, 3),
        ("add", b, 1, 1),
        ("append", b, 2, 2),
        ("remove", b, 1, 1),
        ("contains", b, 1, False),
        ("contains", b, 2, True),
        ("txn", None, [["append", b, 3], ["r", b, None]], [["append", b, 3], ["r", b, [2, 3]]]),
        ("txn", None, [["r", a, None], ["w", a, 4], ["r", a, None]], [["r", a, 3], ["w", a, 4], ["r", a, 4]]),
        ("delete", a, None, True),
        ("read", a, None, None),
        ("txn", None, [["append", a, 1], ["r", a, None]], [["append", a, 1], ["r", a, [1]]]),
        ("write", a, 5, 5),
        ("read", a, None, 5),
    ]


def test_operations_have_their_results_and_concurrent_updates_are_not_lost(subjects: list[Subject]) -> None:
    async def append_five(subject: Subject, key: str, first: int) -> None:
        async with subject.open(deadline_s=60) as client:
            for element in range(first, first + 5):
                await repeat_until(client, Op(f="append", key=key, value=element), lambda op: op.type != "fail")

    async def check(subject: Subject) -> None:
        prefix = make_key()
        async with subject.open(subject.cluster.nodes[-1], deadline_s=60) as client:
            await succeed(client, Op(f="read", key=prefix))  # waits until it knows the primary
            for f, key, argument, expected in list_steps(f"{prefix}a", f"{prefix}b"):
                if f in subject.clients.operations:
                    completion = await client.invoke(Op(f=f, key=key, value=argument))
                    assert (completion.error or completion.value) == expected, completion
            await asyncio.gather(*(append_five(subject, prefix, first) for first in (0, 5, 10)))
            assert sorted(await succeed(client, Op(f="read", key=prefix))) == list(range(15))

    for subject in subjects:
        subject.run(check(subject))


def list_updates(key: str) -> list[tuple[Op, str, Any, Any]]:
    """Each is an operation, a key that it changes, and the value of that key before and after it."""
    return [
        (Op(f="write", key=key, value=2), key, None, 2),
        (Op(f="write", key=key, value=2), key, 1, 2),
        (Op(f="cas", key=key, value=[1, 2]), key, 1, 2),
        (Op(f="delete", key=key), key, 1, None),
        (Op(f="append", key=key, value=2), key, None, [2]),
        (Op(f="remove", key=key, value=1), key, [1, 2], [2]),
        (Op(f="increment", key=key, value=2), key, 1, 3),
        (Op(f="txn", value=[["r", key, None], ["append", key, 2]]), key, [1], [1, 2]),
        (Op(f="transfer", key=key, value={"from": "a", "to": "b", "amount": 2}), f"{key}:a", 5, 3),
    ]


def test_fail_was_not_applied_ok_once_and_info_at_most_once(subjects: list[Subject]) -> None:
    async def check(subject: Subject, update: int) -> None:
        outcomes = set()
        async with subject.open() as observer, subject.open(proxied=True) as client:
            lost = 1
            for _ in range(30):
                completion, applied = await lose_response(subject, client, observer, update, lost)
                assert applied in {"fail": [0], "ok": [1], "info": [0, 1]}[completion.type], (lost, completion)
                outcomes.add((completion.type, applied))
                if completion.type != "ok":
                    lost += 1
                elif lost > 1:  # otherwise, the lost response may have been a heartbeat of the driver
                    break
        assert ("ok", 1) in outcomes and len(outcomes) > 1, (completion, outcomes)

    for subject in subjects:
        for update, (op, *_) in enumerate(list_updates("")):
            if op.f in subject.clients.operations:
                subject.run(check(subject, update))


async def lose_response(subject: Subject, client: Any, observer: Any, update: int, lost: int) -> tuple[Op, int]:
    """Run an update on a new key, and lose its nth response. Returns its completion, and how often it was applied."""
    op, key, before, after = list_updates(make_key())[update]
    responses = itertools.count(1)
    lock = asyncio.Lock()
    applied = 0

    async def count_and_undo() -> None:
        """Undoing the update reveals a retry, even of an idempotent write."""
        nonlocal applied
        async with lock:
            value = await succeed(observer, Op(f="read", key=key))
            if value != before:
                assert value == after, op
                applied += 1
                await succeed(observer, Op(f="write", key=key, value=before))

    async def disturb(connection: Any, direction: str, _message: bytes) -> None:
        if direction == "answer" and next(responses) == lost:
            await count_and_undo()
            connection.reset()

    if before is not None:
        await succeed(observer, Op(f="write", key=key, value=before))
    await succeed(client, Op(f="read", key=key))  # connects
    subject.proxy.disturbances.append(disturb)
    try:
        completion = await client.invoke(op)
    finally:
        subject.proxy.disturbances.clear()
    await count_and_undo()
    return completion, applied


def test_a_corrupt_value_is_reported_on_every_read_path(subjects: list[Subject]) -> None:
    async def check(subject: Subject, text: str) -> None:
        bank = make_key()
        key = f"{bank}:a" if "transfer" in subject.clients.operations else bank
        other = make_key()
        ops = [
            Op(f="cas", key=key, value=[1, 2]),
            *(Op(f=f, key=key, value=1) for f in ("append", "add", "remove", "contains", "increment")),
            Op(f="txn", value=[["r", key, None]]),
            Op(f="txn", value=[["w", other, 1], ["r", key, None]]),
            Op(f="transfer", key=bank, value={"from": "b", "to": "a", "amount": 1}),
        ]
        if subject.clients.reads_ranges:
            ops.append(Op(f="txn", value=[["rr", [key, key], None]]))
            if text == "12x":
                ops.append(Op(f="txn", value=[["rp", [">", 10], None]]))
        if "transfer" in subject.clients.operations:
            ops.append(Op(f="read", key=bank, value=["a", "b"]))

        await subject.store_text(key, text)
        async with subject.open(deadline_s=60) as client:
            assert await succeed(client, Op(f="read", key=key)) == f"{DAMAGED}{text!r}"
            for op in ops:
                if op.f in subject.clients.operations:
                    completion = await client.invoke(op)
                    assert (completion.type, completion.reason) == ("fail", Reason.CORRUPT), completion
            assert await succeed(client, Op(f="read", key=other)) is None
        for mode in list_read_modes(subject):
            async with subject.open(read=mode) as client:
                await repeat_until(client, Op(f="read", key=key), lambda read: read.value == f"{DAMAGED}{text!r}")
        await subject.store_text(key, "1")

    for subject, text in itertools.product(subjects, ["12x", "[1, 2", ""]):
        subject.run(check(subject, text))


def list_read_modes(subject: Subject) -> list[str]:
    return [mode for option in subject.clients.options if option.name == "read" for mode in option.choices]


def test_only_local_reads_are_stale_on_an_isolated_follower(server: Server, subjects: list[Subject]) -> None:
    """With one node, this shows only that every mode reads the newest value eventually."""

    async def check(subject: Subject) -> None:
        cluster = subject.cluster
        await subject.system.wait_ready(cluster, subjects[0].options, 120)
        leader = await server.find_leader(subject)
        follower = max(cluster.nodes, key=lambda node: node != leader)
        if subject.clients.queries_roles and subject.clients is not subject.system:
            assert (await subject.clients.query_leaders(cluster)).claims == {leader}
        read = Op(f="read", key=make_key())
        async with AsyncExitStack() as stack:
            writer = await stack.enter_async_context(subject.open(leader))
            await succeed(writer, Op(f="write", key=read.key, value=1))
            readers = {}
            for mode in list_read_modes(subject):
                readers[mode] = await stack.enter_async_context(subject.open(follower, read=mode, deadline_s=2))
                await repeat_until(readers[mode], read, lambda completion: completion.value == 1)
            if follower == leader:
                return
            stack.push_async_callback(cluster.net.heal)
            await cluster.net.cut([link for link in itertools.permutations(cluster.nodes, 2) if follower in link])
            await succeed(writer, Op(f="write", key=read.key, value=2))
            for mode in readers.keys() & server.local_reads:
                stale = await repeat_until(readers.pop(mode), read, lambda completion: completion.type == "ok")
                assert (stale.value, stale.node) == (1, follower), mode
            if subject.clients.has_replica_method("read_replica") and server.audits_isolated:
                members = subject.clients.members_of(cluster)
                for node, text in {follower: "1", leader: "2"}.items():
                    copy = await call(subject.clients.read_replica, members[node], [read.key], subject.options)
                    assert copy[read.key].split()[-1] == text
            for fresh in await asyncio.gather(*(reader.invoke(read) for reader in readers.values())):
                assert fresh.type == "fail" or (fresh.value == 2 and fresh.node != follower), fresh

    for subject in subjects:
        subject.run(check(subject))


def test_a_missing_table_is_no_data_or_a_lost_write(server: Server, subjects: list[Subject]) -> None:
    """This test comes last: after a bucket was deleted and recreated, NATS 2.10 sometimes served stale reads."""

    async def check(subject: Subject) -> None:
        key = make_key()
        async with subject.open() as client:
            await succeed(client, Op(f="write", key=key, value=1))
            if subject.clients is subject.system:
                await call(server.drop, subject)
            else:
                await clean_up(subject)
            if server.has_table:
                for op in [Op(f="read", key=key), Op(f="txn", value=[["r", key, None]])] * 2:  # also after reconnecting
                    if op.f in subject.clients.operations:
                        await repeat_until(client, op, lambda read: read.reason is Reason.NO_DATA)
            else:
                assert await succeed(client, Op(f="read", key=key)) is None
        await call(subject.clients.prepare, subject.node.members, subject.options)

    for subject in subjects if server.drop else subjects[1:]:
        subject.run(check(subject))


@pytest.mark.extended
def test_kafka() -> None:
    """Its clients bypass a proxy, so the responses are lost by pausing the broker."""
    drain = Op(f="drain", value=["k0"])

    async def check(subject: Subject) -> None:
        members = subject.node.members
        async with subject.open(deadline_s=60) as patient, subject.open() as client:
            assert (await patient.invoke(Op(f="send", value=[["send", "k0", 1]]))).type == "ok"
            await succeed(client, Op(f="send", value=[["send", "k1", 0]]))  # connects
            await subject.cluster.processes.pause("n1")
            try:
                assert (await client.invoke(Op(f="send", value=[["send", "k0", 2]]))).type == "info"
                async with subject.open() as unconnected:
                    assert (await unconnected.invoke(Op(f="send", value=[["send", "k0", 3]]))).type == "fail"
            finally:
                await subject.cluster.processes.resume("n1")
            await succeed(client, Op(f="send", value=[["send", "k1", 0]]))
            assert [value for _, value in (await succeed(patient, drain))["k0"]] in ([1], [1, 2])

            producer = Producer(connection_settings(members))
            for corrupt in (b"\xff", None):
                producer.produce(members.name, corrupt, partition=2)
            assert producer.flush(60) == 0
            assert await succeed(patient, Op(f="drain", value=["k2"])) == {"k2": [[0, "\ufffd"], [1, ""]]}

            if subject.clients is subject.system:
                await call(KafkaByUrl.remove, subject.clients, members)
            else:
                await clean_up(subject)
            await repeat_until(client, drain, lambda completion: completion.reason is Reason.NO_DATA)

    with start_cluster("kafka", 1, {"min_insync_replicas": 1}) as built_in:
        with connect_by_url(built_in, "kafka://{host}:{port}") as by_url:
            by_url.run(check(by_url))
        built_in.run(check(built_in))
