"""Every statement of MySQL's client, against a real server."""

from __future__ import annotations

import asyncio
import os
from typing import Any

import pytest

from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.products.sql import LEVELS, SqlStore
from splitbrain.system_under_test.mysql import MYSQL

pytestmark = [pytest.mark.docker, pytest.mark.extended]

OPTIONS = {"read": "primary", "fall_back": "1s"}


def check_statements(store: SqlStore) -> None:
    assert store.get("a") == (None, 0)
    assert [store.put("a", "1", 0), store.put("a", "2", 0)] == [1, None]
    assert [store.put("a", "3", 1), store.put("a", "4", 1)] == [2, None]
    store.put("a", "-5")
    assert store.get("a") == ("-5", 3) and store.get("A") == (None, 0)

    store.transact([["append", "b", 1], ["append", "b", 2], ["w", "c", 10]])
    reads = store.transact([["r", "b", None], ["rr", ["b", "c"], None], ["rp", ["<", 9], None]])
    assert [value for _, _, value in reads] == [[1, 2], {"b": [1, 2], "c": 10}, {"a": -5}]

    store.transact([["w", key, None] for key in "abc"])
    assert store.get("b") == (None, 0)


def test_the_statements_of_mysql_work_at_every_isolation_level() -> None:
    async def run() -> None:
        environment: Any = DockerEnvironment(None)
        async with environment.cluster(MYSQL, ("n1",), OPTIONS, f"test-dialect-{os.getpid()}") as cluster:
            await MYSQL.wait_ready(cluster, OPTIONS, MYSQL.lifecycle.start.seconds)
            for level in LEVELS:
                store = MYSQL.connect(cluster.members["n1"], {**OPTIONS, "isolation": level}, 60)
                await asyncio.to_thread(check_statements, store)
                store.close()

    asyncio.run(run())
