"""The final reads of whole runs: they reach every node, and end in time without failing the run."""

import asyncio

from splitbrain.generator import repeat
from splitbrain.harness.runs import driver
from splitbrain.harness.testing.plans import run_plan
from splitbrain.history.op import FINAL_READS_TIMED_OUT, OBSERVATIONS, Op
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from splitbrain.workloads import read_back
from splitbrain.workloads.register import RegisterWorkload

PLAN = {
    "nodes": 3,
    "concurrency": 1,
    "nemesis": (),
    "time_limit_s": 1.0,
    "quiet_s": 0.1,
    "seed": 1,
    "options": {"cas": False},
}


class HomeClient:
    """Knows only the table of its own node."""

    def __init__(self, table):
        self.table = table

    async def invoke(self, op):
        await asyncio.sleep(0.01)
        if op.f == "write":
            self.table[op.key] = op.value
        return op.ok(self.table.get(op.key))

    async def close(self):
        pass


class FakeTables(LeaderFollower):
    """A system whose nodes share one table if it is `replicated`, and else have one each."""

    follows_node = False

    def __init__(self, *, replicated):
        shared = {}
        self.tables = {node: shared if replicated else {} for node in ("n1", "n2", "n3")}

    def client(self, cluster, home, options, seed):
        return HomeClient(self.tables[home])


def test_one_client_that_knows_only_its_own_node_finds_that_nothing_is_replicated():
    assert run_plan(PLAN, system=FakeTables(replicated=False)).result.outcome == "violation"
    assert run_plan(PLAN, system=FakeTables(replicated=True)).result.outcome == "valid"


def test_a_run_whose_writes_cannot_all_be_read_back_in_time_is_valid_and_says_so(monkeypatch):
    monkeypatch.setattr(read_back, "READ_BACK_S", 0.1)
    result = run_plan(PLAN, system=FakeTables(replicated=True)).result
    assert result.outcome == "valid"
    assert result.truncated.startswith("The final reads did not finish in time: ")
    counts = next(verdict.counts for verdict in result.verdicts if verdict.checker == "durability")
    assert counts["verified_writes"] > 0
    assert counts["unread_writes"] > 0


def test_final_reads_that_never_end_are_stopped(monkeypatch):
    class Endless(RegisterWorkload):
        def final_reads(self, plan, events):
            return repeat(Op(f="read", key="k0"))

    monkeypatch.setattr(driver, "FINAL_READS_S", 0.2)
    monkeypatch.setattr(driver, "FINAL_READS_SHARE", 0)
    run = run_plan(PLAN, system=FakeTables(replicated=True), workload=Endless())
    assert [op.f for op in run.history.events if op.f not in OBSERVATIONS][-1] == FINAL_READS_TIMED_OUT
    assert run.result.outcome == "valid"
