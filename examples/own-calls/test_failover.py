"""Tests on three real servers, whose calls the test makes itself: pytest examples/own-calls

The store is that of the tutorial. A node that cannot reach the leader takes over, unless FIXED=1 is set. So the first
test fails, and the second passes. docs/how-to/pytest.md explains them.
"""

import json
import shlex
import sys
import time  # noqa: TID251 (the servers run on the real clock)
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

STORE = Path(__file__).parent.parent / "any-language" / "store.py"
SERVER = shlex.join([sys.executable, str(STORE)]) + " {node} {port} {peers} {data}"


def request(address, method, key, body=None):
    """Stands for your application's own code, or for the driver that it uses."""
    with closing(HTTPConnection(*address, timeout=2)) as connection:
        connection.request(method, f"/{key}", body)
        reply = connection.getresponse()
        if reply.status == HTTPStatus.NOT_FOUND:
            return None
        if reply.status != HTTPStatus.OK:
            raise HTTPException(reply.status)
        return json.loads(reply.read())


def write(cluster, node, value):
    """Record a write. If it raises, it is recorded as indeterminate, and the test continues."""
    with cluster.record("write", "k", value, node=node):
        request(cluster.address(node), "PUT", "k", json.dumps(value))


def read(cluster, node):
    """Record a read, with its result."""
    with cluster.record("read", "k", node=node) as call:
        call.value = request(cluster.address(node), "GET", "k")


def write_on_both_sides(cluster):
    """Use the store before, during and after a partition."""
    for value in range(10):
        write(cluster, "n1", value)
        read(cluster, "n2")

    with cluster.partition("n1"):
        time.sleep(2)  # the other nodes need time to notice
        write(cluster, "n2", 10)
        write(cluster, "n1", 11)
        read(cluster, "n2")

    cluster.recover()
    for node in cluster.nodes:
        read(cluster, node)


@pytest.mark.cluster(nodes=3, options={"server": SERVER})
def test_the_store_survives_a_partition(cluster):
    """Fails: both sides have a leader, and n2 misses the write that n1 acknowledged."""
    write_on_both_sides(cluster)


@pytest.mark.cluster(nodes=3, options={"server": f"FIXED=1 {SERVER}"})
def test_the_fixed_store_survives_a_partition(cluster):
    """Passes: n2 refuses to serve without the leader."""
    write_on_both_sides(cluster)
