"""The leader-follower store in containers under faults that only some configurations survive."""

from __future__ import annotations

import asyncio
import json
import os
import time
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness import cli
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.history.header import Header
from splitbrain.history.history import History
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan import Plan
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support.containers import made_by
from tests.support.fault_evidence import assert_faults_are_proven
from tests.support.oracle.single_faults import SingleFaults

pytestmark = [pytest.mark.docker, pytest.mark.loop]

NODES = ("n1", "n2", "n3")
LEASE_MS = 3000
DEFAULTS = {option.name: option.default for option in SYSTEM.options}


@pytest.fixture
def run_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Any:
    """Runs a test on three containers; returns exit code and result."""
    monkeypatch.chdir(tmp_path)

    def run(*words: str) -> tuple[int, dict[str, Any]]:
        arguments = [
            "run",
            "--on",
            "docker",
            "--nodes",
            "3",
            "--disk",
            "loop",
            "--quiet-period",
            "0.5",
            "--json",
            *words,
        ]
        code = cli.main(arguments)
        assert made_by((tmp_path / "store" / "latest").resolve().name) == []
        return code, json.loads(capsys.readouterr().out)

    return run


POWER = (
    *("--nemesis", "power", "--target", "all", "--time-limit", "6", "--interval", "2", "--fault-duration", "0.5"),
    *("--quiet-period", "4"),  # until the store elected and serves, whatever else goes on on this machine
)


@pytest.mark.extended
def test_without_fsync_a_power_loss_everywhere_loses_acknowledged_writes(run_store: Any) -> None:
    code, result = run_store(*POWER, "--fsync", "never", "--seed", "3")
    assert (code, result["outcome"]) == (1, "violation"), result
    violated = {verdict["checker"] for verdict in result["verdicts"] if verdict["answer"] == "invalid"}
    assert violated & {"durability", "linearizability"}  # a lost write may be overwritten before it is missed
    assert_faults_are_proven(result)


@pytest.mark.extended
def test_with_fsync_a_power_loss_everywhere_loses_nothing(run_store: Any) -> None:
    code, result = run_store(*POWER, "--fsync", "always", "--seed", "3")
    assert (code, result["outcome"]) == (0, "valid"), result
    assert_faults_are_proven(result)


@pytest.mark.extended
def test_the_store_satisfies_its_guarantees_under_faults_of_all_families(run_store: Any) -> None:
    """As many fault types as fit into half a minute, of all but those that no store with fsync could survive."""
    kinds = ("bandwidth", "clog", "disk-hung", "latency", "packet-corrupt", "port", "stop")
    timing = ("--time-limit", "30", "--interval", "0.2", "--fault-duration", "0.5", "--target", "one", "--seed", "12")
    code, result = run_store("--nemesis", ",".join(kinds), *timing)
    assert (code, result["outcome"]) == (0, "valid"), result
    assert_faults_are_proven(result)
    assert {fault["kind"] for fault in result["faults"]} == {*kinds}


class Recording:
    """Clients of a cluster whose every operation is recorded, one after another."""

    def __init__(self, cluster: Cluster, options: dict[str, Any]) -> None:
        self.cluster = cluster
        self.options = options
        self.events: list[Op] = []

    async def do(self, node: str, process: int, f: str, value: int | None = None) -> Op:
        invocation = Op(len(self.events), time.monotonic_ns(), process=process, f=f, key="k", value=value, node=node)
        self.events.append(invocation)
        client = SYSTEM.client(self.cluster, node, self.options, seed=1)
        try:
            async with asyncio.timeout(3.0):
                answer = await client.invoke(invocation)
        finally:
            await client.close()
        self.events.append(structs.replace(answer, index=len(self.events), time=time.monotonic_ns()))
        return answer

    def is_linearizable(self) -> str:
        first = self.events[0].time
        events = [structs.replace(op, time=op.time - first) for op in self.events]
        return Linearizability().check(History(Header(1, model="register"), events, ""), Budget(seconds=10)).answer


async def wait_for_new_leader(cluster: Cluster, old: str, within_s: float) -> str | None:
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline:
        if (leader := await SYSTEM.leader(cluster)) not in (None, old):
            return leader
        await asyncio.sleep(0.02)
    return None


async def read_of_a_deposed_leader(jump: bool) -> tuple[Op, Recording, dict[str, float]]:
    """Isolate one follower until its lease promise expires, then the leader, and jump the other follower's clock.

    With two of three free to elect, what the old leader serves by its lease is stale; without the jump, nobody is
    elected before the lease is over.
    """
    options = {**DEFAULTS, "lease": "wall", "read": "lease", "lease_ms": LEASE_MS}
    run_id = f"test-lease-{os.getpid()}"
    async with DockerEnvironment(None).cluster(SYSTEM, NODES, options, run_id) as cluster:
        await SYSTEM.wait_ready(cluster, options, 30.0)
        net = cluster.net
        clocks = cluster.clocks
        record = Recording(cluster, options)
        assert net is not None
        assert clocks is not None
        old = await SYSTEM.leader(cluster)
        assert old is not None
        helper, away = (node for node in NODES if node != old)
        await record.do(old, 0, "write", 1)
        links = [(old, away), (away, old)]
        await net.cut(links)
        await asyncio.sleep(LEASE_MS / 1000 + 0.3)
        began = time.time() - time.monotonic()
        await net.cut([*links, (old, helper), (helper, old)])
        if jump:
            await clocks.set_offset_ns(helper, 10 * 10**9)
        new = await wait_for_new_leader(cluster, old, within_s=LEASE_MS / 1000 + 5)
        assert new is not None
        assert (await record.do(new, 1, "write", 2)).type == "ok"
        read = await record.do(old, 2, "read")
        offsets = {node: await clocks.offset_ns(node) / 1e9 for node in (old, helper, away)}
        offsets["this machine"] = time.time() - time.monotonic() - began
    return read, record, dict(zip(("old leader", "helper", "away", "this machine"), offsets.values(), strict=True))


@pytest.mark.extended
@pytest.mark.real_time
def test_a_clock_that_jumps_on_one_node_makes_a_lease_read_stale() -> None:
    read, record, offsets = asyncio.run(read_of_a_deposed_leader(jump=True))
    assert (read.type, read.value) == ("ok", 1)
    assert record.is_linearizable() == "invalid"
    assert offsets.pop("helper") == pytest.approx(10, abs=0.1)
    assert max(map(abs, offsets.values())) < 0.05


@pytest.mark.extended
@pytest.mark.real_time
def test_while_no_clock_jumps_a_lease_read_is_not_stale() -> None:
    read, record, offsets = asyncio.run(read_of_a_deposed_leader(jump=False))
    assert read.type == "fail" or read.value == 2
    assert record.is_linearizable() == "valid"
    assert max(map(abs, offsets.values())) < 0.05


def test_a_node_is_removed_from_the_cluster_and_added_again() -> None:
    async def scenario() -> tuple[Op, Op]:
        run_id = f"test-members-{os.getpid()}"
        async with DockerEnvironment(None).cluster(SYSTEM, NODES, DEFAULTS, run_id) as cluster:
            await SYSTEM.wait_ready(cluster, DEFAULTS, 30.0)
            plan = Plan(nemesis=("membership",), target="followers", on="docker", nodes=3)
            nemesis = SingleFaults(plan, cluster, lambda: SYSTEM.leader(cluster))
            start = await nemesis.do("start-membership")
            left = await SYSTEM.members(cluster)
            assert left is not None
            assert len(left) == 2
            return start, await nemesis.do("stop-membership")

    start, stop = asyncio.run(scenario())
    assert start.value["proven"], start
    assert stop.value["proven"], stop
    assert sorted(stop.value["evidence"].removeprefix("members: ").split()) == list(NODES)
