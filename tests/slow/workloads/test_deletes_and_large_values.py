"""Deletes, large values and slow consumers: a correct store passes, and the bugs that they target are found."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from splitbrain import resolve
from splitbrain.base import registry
from splitbrain.base.errors import PlanError
from splitbrain.generator import limit, time_limit
from splitbrain.generator.simulate import simulate
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.testing.plans import run_plan
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Client, Cluster
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from splitbrain.workloads.data import VALUE_SIZES
from splitbrain.workloads.padding import BYTES_PER_S, Padding, count_bulk_values
from tests.support.any_machine import pretend_docker_works

RICH = {"deletes": 0.5, "value-bytes": 1_000_000, "write-once": 0.6}
PADDING = Padding(bytes_max=1_000_000, rate=200, seed=1)


class Tampered(LeaderFollower):
    """The leader-follower store, whose clients record each request, and alter requests and responses."""

    def __init__(self, on_request: Callable[[Op], Op] = lambda op: op, on_answer: Callable[[Op], Op] = lambda op: op):
        self.on_request = on_request
        self.on_answer = on_answer
        self.sent: list[Op] = []

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> Any:
        return TamperedClient(self, super().client(cluster, home, options, seed))


class TamperedClient:
    def __init__(self, system: Tampered, client: Client) -> None:
        self.system = system
        self.client = client

    async def invoke(self, op: Op) -> Op:
        self.system.sent.append(op)
        answer = await self.client.invoke(self.system.on_request(op))
        return self.system.on_answer(replace(answer, key=op.key))

    async def close(self) -> None:
        await self.client.close()


def run(system: LeaderFollower, **fields: Any) -> Any:
    plan = {"nemesis": (), "nodes": 3, "time_limit_s": 2.0, "seed": 1, "options": RICH} | fields
    return run_plan(plan, system=system).result


def list_anomalies(result: Any) -> list[Any]:
    return [anomaly for verdict in result.verdicts for anomaly in verdict.anomalies]


def test_a_correct_store_passes_with_deletes_and_values_up_to_its_limit() -> None:
    system = Tampered()
    faults = {"nemesis": ("kill",), "interval_s": 1.0, "duration_s": 0.5, "time_limit_s": 4.0}
    result = run(system, options=RICH | {"snapshot_entries": 20}, **faults)
    assert result.outcome == "valid"
    assert {op.key[0] for op in system.sent if op.f == "delete"} == {"d", "k"}
    sizes = [len(op.value) for op in system.sent if op.f == "write" and isinstance(op.value, str)]
    assert min(sizes) < 10
    assert system.value_bytes_max / 2 < max(sizes) <= system.value_bytes_max


def test_a_store_that_forgets_the_version_of_a_deleted_key_is_not_a_false_positive() -> None:
    def forget(op: Op) -> Op:
        return replace(op, version=(0, 0)) if op.f == "read" and op.value is None else op

    assert run(Tampered(on_answer=forget), options={"deletes": 0.9, "cas": False}).outcome == "valid"


def test_a_deleted_key_that_returns_is_found() -> None:
    def miss(op: Op) -> Op:
        return replace(op, key="other") if op.f == "delete" and op.key.startswith("d") else op

    result = run(Tampered(on_request=miss))
    assert result.outcome == "violation"
    assert {anomaly.key[0] for anomaly in list_anomalies(result)} == {"d"}
    assert any("had deleted the key" in anomaly.sentence for anomaly in list_anomalies(result))


def test_a_truncated_value_is_detected() -> None:
    def cut(op: Op) -> Op:
        return replace(op, value=op.value[:1000]) if op.f == "read" and isinstance(op.value, str) else op

    result = run(Tampered(on_answer=cut))
    assert result.outcome == "violation"
    assert any("wrong from byte 1000 of" in anomaly.sentence for anomaly in list_anomalies(result))


def test_a_client_gets_neither_unless_it_lists_them() -> None:
    system = Tampered()
    system.operations = frozenset({"read", "write", "cas"})
    with pytest.raises(PlanError, match="does not apply: it needs a system with the operation"):
        run(system)
    whole_plan = resolve({"nemesis": (), "nodes": 3, "time_limit_s": 2.0, "seed": 1, "options": RICH}).plan
    result = run_plan(whole_plan, system=system).result
    assert result.outcome == "valid"
    assert {type(op.value) for op in system.sent if op.f == "write"} == {int}
    assert {op.f for op in system.sent} == system.operations
    assert result.omitted == ("No delete or large-value was sent: leader-follower has no such operation.",)


def test_a_cas_on_a_key_that_gets_deletes_only_creates() -> None:
    test = prepare_test({"nemesis": (), "options": {"deletes": 0.5}})
    generator = limit(500, test.workload.generator(test.plan))
    events = simulate(generator, lambda op: (op.ok(), 1_000_000), test.plan.concurrency)
    deleted = {op.key for op in events if op.f == "write" and op.value is None}
    compared = {op.key for op in events if op.f == "cas" and op.value[0] is not None}
    assert deleted
    assert compared
    assert not deleted & compared


def test_sizes_range_from_a_byte_to_a_megabyte_within_the_budget() -> None:
    padded = [PADDING.pad(number) for number in range(4000)]
    sizes = [len(str(value)) for value in padded]
    assert min(sizes) == 1
    assert 500_000 < max(sizes) <= 1_000_000
    assert sum(sizes) / len(sizes) * PADDING.rate < 2 * BYTES_PER_S
    assert PADDING.strip([{"k": padded}]) == [{"k": list(range(4000))}]


def test_hunts_try_a_size_with_which_most_values_are_large_within_a_budget() -> None:
    size = VALUE_SIZES[-1]
    padding = Padding(bytes_max=size, rate=1000, seed=1, bulk_count=count_bulk_values(size))
    sizes = sorted(len(str(padding.pad(number))) for number in range(6000))  # the writes of ten seconds
    assert sizes[3000] > 4096
    assert sum(sizes) < 40_000_000


@pytest.mark.parametrize("workload", ["append", "set"])
def test_a_collection_of_large_elements_fits_into_one_value(workload: str) -> None:
    system = Tampered()
    assert run(system, workload=workload, options={"value-bytes": 16_000}).outcome == "valid"
    sizes = Counter[str]()
    for op in system.sent:
        sizes[op.key] += len(str(op.value))
    assert system.value_bytes_max / 8 < max(sizes.values()) < system.value_bytes_max


@pytest.mark.parametrize("workload", ["append", "set"])
def test_a_truncated_element_is_detected(workload: str) -> None:
    def cut(op: Op) -> Op:
        return replace(op, value=[text[:300] for text in op.value]) if op.f == "read" and op.value else op

    result = run(Tampered(on_answer=cut), workload=workload, options={"value-bytes": 16_000})
    assert result.outcome == "violation"
    assert any("wrong from byte 300" in anomaly.sentence for anomaly in list_anomalies(result))


def test_a_corrupted_value_is_never_read_as_a_number() -> None:
    first, second, *_ = (text for text in map(PADDING.pad, range(100)) if len(str(text)) > 100)
    other_run = Padding(bytes_max=1_000_000, rate=200, seed=2).pad(PADDING.strip(first))
    damaged = [first[:-1], first + "0", first[:50] + second[50:], first[:60] + "x" + first[61:], "\0" * 5000]
    for text in [*damaged, f"{other_run}:"]:
        assert PADDING.strip(text).startswith("damaged")
        assert len(PADDING.strip(text)) < 100


@pytest.mark.parametrize(("system", "workload"), [("etcd", "watch"), ("kafka", "kafka")])
def test_a_slow_consumer_reads_in_one_second_of_four(system: str, workload: str, monkeypatch: Any) -> None:
    pretend_docker_works(monkeypatch)
    test = prepare_test({"system": system, "workload": workload, "nemesis": (), "options": {"slow-consumers": 1}})
    generator = time_limit(8, test.workload.paced(test.plan))
    events = simulate(generator, lambda op: (op.fail("timeout"), 1_000_000), test.plan.concurrency)
    seconds = Counter((op.process, op.time // 10**9) for op in events if op.type == "invoke")
    assert {second for process, second in seconds if process == 0} == {0, 4}
    assert {second for process, second in seconds if process == 1} == set(range(8))


@pytest.mark.parametrize("group", ["workloads", "systems"])
def test_every_value_that_hunts_try_suits_its_option(group: str) -> None:
    for name in registry.names(group):
        part = registry.load(group, name)
        options = {option.name: option for option in part.options}
        for option_name, values in part.hunt_options.items():
            option = options[option_name]
            assert option.default in values, (name, option_name)
            for value in values:
                assert type(value) is type(option.default), (name, option_name)
                assert not option.choices or value in option.choices, (name, option_name)
