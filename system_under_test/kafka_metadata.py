"""Fetches one Kafka broker's view of the topic under test.

The driver cannot do that: it chooses the broker itself, and hides the leader's generation. So this module speaks
version 7 of the Metadata request (https://kafka.apache.org/protocol#The_Messages_Metadata). All numbers in that
protocol are signed and big-endian.
"""

from __future__ import annotations

import asyncio
from io import BytesIO
from typing import NamedTuple

from splitbrain.harness import products as sb

TOPIC = "splitbrain"
METADATA_REQUEST = 3
METADATA_VERSION = 7
"""The first version that has the leader's generation."""


class PartitionState(NamedTuple):
    """The id of a partition's leader (-1 for none), its generation, and the ids of the in-sync replicas."""

    leader: int
    generation: int
    in_sync: list[int]


class Metadata(NamedTuple):
    """The number of live brokers, and the partitions by number. An unknown topic has none."""

    brokers: int
    partitions: dict[int, PartitionState]


def broker_id(name: str) -> int:
    """Return the id of a node's broker: 2 for "n2"."""
    return int(name.removeprefix("n"))


async def fetch_metadata(node: sb.Node) -> Metadata:
    """Query the broker on a node. The caller sets the timeout."""
    request = encode_request()
    reader, writer = await asyncio.open_connection(node.host, node.ports["client"])
    try:
        # Four bytes with its length precede each message.
        writer.write(len(request).to_bytes(4) + request)
        length = int.from_bytes(await reader.readexactly(4))
        return parse_metadata(await reader.readexactly(length))
    finally:
        writer.close()


def encode_request() -> bytes:
    """Encode the request for the metadata of `TOPIC`."""
    fields = [
        METADATA_REQUEST.to_bytes(2),
        METADATA_VERSION.to_bytes(2),
        (0).to_bytes(4),  # the number of the request
        (0).to_bytes(2),  # the length of the client's name
        (1).to_bytes(4),  # the number of topics
        len(TOPIC).to_bytes(2),
        TOPIC.encode(),
        (0).to_bytes(1),  # do not create the topic
    ]
    return b"".join(fields)


class FieldReader:
    """Reads the fields of a response, one after another."""

    def __init__(self, response: bytes) -> None:
        self._stream = BytesIO(response)

    def read_number(self, size: int = 4) -> int:
        """Read a number of `size` bytes."""
        return int.from_bytes(self._stream.read(size), signed=True)

    def read_numbers(self) -> list[int]:
        """Read a count, and then that many numbers."""
        count = self.read_number()
        return [self.read_number() for _ in range(count)]

    def skip_text(self) -> None:
        """Skip a length, and then that many bytes. The length -1 stands for no text."""
        length = self.read_number(size=2)
        if length > 0:
            self._stream.read(length)


def parse_metadata(response: bytes) -> Metadata:
    """Decode the response to a request for one topic. Comments name the fields that are skipped."""
    fields = FieldReader(response)
    fields.read_number()  # the number of the request
    fields.read_number()  # for how long the client is throttled

    brokers = fields.read_number()
    for _ in range(brokers):
        fields.read_number()  # id
        fields.skip_text()  # host
        fields.read_number()  # port
        fields.skip_text()  # rack
    fields.skip_text()  # the id of the cluster
    fields.read_number()  # the id of a controller

    fields.read_number()  # the number of topics, which is 1
    fields.read_number(size=2)  # the topic's error code
    fields.skip_text()  # its name
    fields.read_number(size=1)  # whether it is internal

    partitions = {}
    for _ in range(fields.read_number()):
        fields.read_number(size=2)  # the partition's error code
        index = fields.read_number()
        leader = fields.read_number()
        generation = fields.read_number()
        fields.read_numbers()  # all replicas
        in_sync = fields.read_numbers()
        fields.read_numbers()  # the replicas that are offline
        partitions[index] = PartitionState(leader=leader, generation=generation, in_sync=in_sync)
    return Metadata(brokers=brokers, partitions=partitions)
