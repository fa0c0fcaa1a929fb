"""The client of key-value products: what it builds from get and put, and what it concludes from errors."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from typing import Any
from unittest.mock import Mock

import pytest

from splitbrain.harness.products import Pauses, Refused
from splitbrain.history.op import Op
from splitbrain.workloads.deletes import NullDeletes
from tests.support import idle_time
from tests.support.key_value_product import CLUSTER, FakeProduct, Store, Table, invoke_all


class AsyncStore(Store):
    """The same store, with coroutines as methods."""

    async def get(self, key: str) -> Any:  # type: ignore[override]  # a product may write either
        return super().get(key)

    async def put(self, key: str, text: str, version: int | None = None) -> Any:  # type: ignore[override]  # as above
        return super().put(key, text, version)

    async def close(self) -> None:  # type: ignore[override]  # as above
        super().close()


@pytest.mark.parametrize("kind", [Store, AsyncStore])
def test_every_operation_is_built_from_get_and_put(kind: type[Store]) -> None:
    answers = invoke_all(
        Table(),
        Op(f="read", key="a"),
        Op(f="write", key="a", value=1),
        Op(f="cas", key="a", value=[1, 2]),
        Op(f="cas", key="a", value=[1, 3]),
        Op(f="read", key="a", node="n2"),
        Op(f="append", key="b", value=7),
        Op(f="append", key="b", value=8),
        Op(f="read", key="b"),
        Op(f="increment", key="c", value=1),
        Op(f="increment", key="c", value=2),
        kind=kind,
    )
    assert [(op.type, op.value, op.node) for op in answers] == [
        ("ok", None, "n1"),
        ("ok", 1, "n1"),
        ("ok", [1, 2], "n1"),
        ("fail", [1, 3, 2], "n1"),
        ("ok", 2, "n2"),
        ("ok", 7, "n1"),
        ("ok", 8, "n1"),
        ("ok", [7, 8], "n1"),
        ("ok", 1, "n1"),
        ("ok", 3, "n1"),
    ]
    assert [op.version for op in answers[:3]] == [(1, 0), (1, 1), (1, 2)]


def test_concurrent_appends_are_each_applied_once() -> None:
    table = Table()

    async def run() -> list[Op]:
        clients = [FakeProduct(table).client(CLUSTER, "n1", {"deadline_s": 120}, 0) for _ in range(6)]

        async def work(number: int) -> list[Op]:
            append = [Op(f="append", key="k", value=10 * number + turn) for turn in range(10)]
            return [await clients[number].invoke(op) for op in append]

        results = await asyncio.gather(*map(work, range(6)))
        for client in clients:
            await client.close()
        return [op for ops in results for op in ops]

    assert {op.type for op in idle_time.run(run())} == {"ok"}
    assert sorted(invoke_all(table, Op(f="read", key="k"))[0].value) == list(range(60))


@pytest.mark.parametrize(
    ("op", "method", "error", "outcome"),
    [
        (Op(f="read", key="k"), "get", OSError("reset"), "fail"),
        (Op(f="write", key="k", value=1), "put", OSError("reset"), "info"),
        (Op(f="write", key="k", value=1), "put", Refused("no leader"), "fail"),
        (Op(f="write", key="k", value=1), "put", ConnectionRefusedError(), "fail"),
        (Op(f="write", key="k", value=1), "connect", OSError("unreachable"), "fail"),
        (Op(f="append", key="k", value=1), "get", OSError("reset"), "fail"),
        (Op(f="append", key="k", value=1), "put", OSError("reset"), "info"),
        (Op(f="txn", value=[["r", "k", None]]), "commit", OSError("reset"), "fail"),
        (Op(f="txn", value=[["append", "k", 1]]), "commit", OSError("reset"), "info"),
    ],
)
def test_only_an_error_during_a_write_is_indeterminate(op: Op, method: str, error: Exception, outcome: str) -> None:
    table = Table()
    table.failures[method] = [error]
    answer, after = invoke_all(table, op, Op(f="read", key="k"))
    assert answer.type == outcome
    assert after.type == "ok"
    deadline_s = time.monotonic() + 120
    while table.connections and time.monotonic() < deadline_s:  # threads close them when they are free
        time.sleep(0.01)
    assert table.connections == 0


def test_a_transaction_reads_its_own_writes_and_restarts_after_a_conflict() -> None:
    table = Table()
    steps = [["r", "a", None], ["append", "a", 1], ["r", "a", None], ["w", "b", 5], ["r", "b", None]]

    def write_meanwhile() -> None:
        table.texts["a"] = ("[9]", 50)

    table.failures["commit"] = [write_meanwhile]
    (answer,) = invoke_all(table, Op(f="txn", value=steps))
    assert answer.value == [["r", "a", [9]], ["append", "a", 1], ["r", "a", [9, 1]], ["w", "b", 5], ["r", "b", 5]]
    assert table.texts["a"][0] == "[9, 1]"


class ScanningStore(Store):
    def scan(self, first: str, last: str) -> dict[str, tuple[str | None, int]]:
        return {key: row for key, row in self.table.texts.items() if first <= key <= last}

    def commit(self, versions: Mapping[str, int], texts: Mapping[str, str], *ranges: Any) -> int | None:
        self.table.inject_failure("commit")
        for first, last, seen_version in ranges:
            if any(version > seen_version for _, version in self.scan(first, last).values()):
                return None
        return super().commit(versions, texts)


@pytest.mark.parametrize("scan", [["rr", ["a", "c"], None], ["rp", [">", 1], None]])
def test_a_transaction_starts_again_if_a_key_appears_in_what_it_scanned(scan: list[Any]) -> None:
    table = Table()
    table.texts |= {"c": ("null", 1), "d": ("1", 2)}
    table.failures["commit"].append(lambda: table.texts.update(b=("7", 3)))
    (answer,) = invoke_all(table, Op(f="txn", value=[["w", "a", 5], scan]), kind=ScanningStore)
    assert answer.value[1][2] == {"a": 5, "b": 7}


def test_null_deletes_a_key_and_a_transaction_starts_again_if_a_key_vanishes_from_what_it_scanned() -> None:
    table = Table()
    table.texts |= {"a": ("1", 1), "b": ("2", 2)}
    table.failures["commit"].append(lambda: table.texts.pop("b"))
    (answer,) = invoke_all(table, Op(f="txn", value=[["rr", ["a", "c"], None], ["w", "a", None]]), kind=ScanningStore)
    assert answer.value[0][2] == {"a": 1}
    assert table.texts["a"][0] is None


def test_an_element_that_was_added_twice_is_gone_after_one_remove() -> None:
    steps = [("contains", 1), ("add", 1), ("add", 1), ("add", 2), ("remove", 1), ("contains", 1), ("contains", 2)]
    answers = invoke_all(Table(), *(Op(f=f, key="a", value=element) for f, element in steps))
    assert [op.value for op in answers if op.f == "contains"] == [False, False, True]


def test_a_text_that_is_not_json_is_read_as_a_garbage_value() -> None:
    table = Table()
    table.texts["a"] = ('"7:' + "\0" * 1000, 1)
    [read] = invoke_all(table, Op(f="read", key="a"))
    assert read.type == "ok"
    assert read.value.startswith("damaged")
    assert len(read.value) < 40


def test_a_delete_counts_only_if_it_found_its_key() -> None:
    class Deleting(Store):
        def delete(self, key: str) -> bool:
            self.table.inject_failure("put")
            return self.table.texts.pop(key, None) is not None

    table = Table()
    table.texts["a"] = ("1", 1)
    table.failures["put"].append(OSError("reset"))

    async def run() -> list[Op]:
        client = NullDeletes(FakeProduct(table, Deleting).client(CLUSTER, "n1", {"deadline_s": 120}, 0))
        answers = [await client.invoke(Op(f=f, key="a")) for f in ("write", "write", "write", "read")]
        await client.close()
        return answers

    answers = idle_time.run(run())
    assert [(op.f, op.type) for op in answers] == [
        ("write", "info"),
        ("write", "ok"),
        ("write", "fail"),
        ("read", "ok"),
    ]
    assert {(op.value, op.version) for op in answers} == {(None, None)}


@pytest.mark.parametrize(
    ("options", "longest_s"), [({}, 0), ({"slow_request_ms": 20}, 0.02), ({"slow_request_ms": 9000}, 1)]
)
def test_some_requests_pause_for_at_most_half_their_time(options: dict[str, int], longest_s: float) -> None:
    pauses = Pauses(options, timeout_s=2)
    lengths_s = sorted(pauses.take_s() for _ in range(16))
    assert lengths_s == [0] * 14 + [longest_s] * 2


@pytest.mark.parametrize("error", [OSError("reset"), TimeoutError(), Refused("no leader")])
@pytest.mark.parametrize(
    ("method", "op", "writes"),
    [
        ("increment", Op(f="increment", key="k", value=1), True),
        ("delete", Op(f="delete", key="k"), True),
        ("transfer", Op(f="transfer", key="k", value={"from": "a", "to": "b", "amount": 1}), True),
        ("transact", Op(f="txn", value=[["r", "k", None], ["w", "k", 1]]), True),
        ("transact", Op(f="txn", value=[["r", "k", None]]), False),
        ("read_balances", Op(f="read", key="k", value=["a"]), False),
        ("get_latest", Op(f="cas", key="k", value=[1, 2]), False),
    ],
)
def test_the_errors_of_optional_methods_are_classified_too(method: str, op: Op, writes: bool, error: Exception) -> None:
    [completion] = invoke_all(Table(), op, kind=type("Failing", (Store,), {method: Mock(side_effect=error)}))
    assert completion.type == ("info" if writes and not isinstance(error, Refused) else "fail")
    assert (completion.node, completion.reason) == ("n1", "timeout" if isinstance(error, TimeoutError) else None)
