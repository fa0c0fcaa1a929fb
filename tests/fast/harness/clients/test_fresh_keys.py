"""On a cluster that ran before, every run has its own keys, and the history does not show it."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from splitbrain.harness.clients.fresh_keys import FreshKeys
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.run_clients import RunClients
from splitbrain.history.op import Op
from splitbrain.history.scans import select_rows
from splitbrain.interfaces.protocols import Cluster
from splitbrain.randomness.streams import Streams


class RecordingClient:
    """Records each operation and acknowledges it."""

    def __init__(self) -> None:
        self.sent: list[Op] = []

    async def invoke(self, op: Op) -> Op:
        self.sent.append(op)
        return op.ok()

    async def close(self) -> None:
        """Nothing is open."""


def test_the_system_gets_other_keys_than_the_history() -> None:
    recorder = RecordingClient()
    client = FreshKeys(recorder, "run-")
    write = asyncio.run(client.invoke(Op(process=0, f="write", key="k1", value=3)))
    txn = asyncio.run(client.invoke(Op(process=0, f="txn", value=[["append", "k1", 3], ["r", "k2", None]])))
    add = asyncio.run(client.invoke(Op(process=0, f="add", value=3)))
    assert [op.key for op in (write, txn, add)] == ["k1", None, None]
    assert txn.value == [["append", "k1", 3], ["r", "k2", None]]
    assert [op.key for op in recorder.sent] == ["run-k1", "run-", "run-"]
    assert [step[1] for step in recorder.sent[1].value] == ["run-k1", "run-k2"]


def test_scans_find_only_the_keys_of_their_run() -> None:
    class Scanner(RecordingClient):
        async def invoke(self, op: Op) -> Op:
            table = {"old-a": 5, "run-b": 6}
            return op.ok(value=[[*step[:2], select_rows(step, table)] for step in op.value])

    steps = [["rr", ["a", "c"], None], ["rp", [">", 1], None]]
    txn = asyncio.run(FreshKeys(Scanner(), "run-").invoke(Op(process=0, f="txn", value=steps)))
    assert txn.value == [["rr", ["a", "c"], {"b": 6}], ["rp", [">", 1], {"b": 6}]]


@pytest.mark.parametrize(
    ("server", "workload", "is_fresh"),
    [("db fixed/{node}", "register", True), ("db {data}", "register", False), ("db fixed/{node}", "watch", False)],
)
def test_a_server_with_its_own_directory_gets_other_keys_in_each_run(
    server: str, workload: str, is_fresh: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    test = prepare_test({"workload": workload, "nemesis": (), "options": {"server": server, "client": "ask"}})
    keys = set()

    class KeyCollector:
        async def invoke(self, op: Op) -> Op:
            keys.add(op.key)
            return op

    monkeypatch.setattr(test.clients, "client", lambda *_arguments: KeyCollector())
    for name in ("first", "second"):
        client = RunClients(test, Cluster(), Streams(1), name).open_for_worker(0, 0, timeout_s=1)
        asyncio.run(client.invoke(Op(process=0, f="read", key="k1")))
    expected = {"first-k1", "second-k1"} if is_fresh else {"k1"}
    assert keys == expected
