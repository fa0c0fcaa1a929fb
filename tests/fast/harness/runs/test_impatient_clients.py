"""Impatient clients keep writing while the patient ones wait, and adapt to a slow system."""

import asyncio

from splitbrain.harness.testing.plans import run_plan
from splitbrain.history.op import FINAL_READS
from splitbrain.system_under_test.leader_follower.system import LeaderFollower

PLAN = {"nodes": 3, "nemesis": (), "time_limit_s": 2.0, "rate": 100, "quiet_s": 0, "seed": 1, "options": {"cas": False}}


class FakeTable(LeaderFollower):
    """One table. `latency_s` maps the seconds since the first operation to the latency of a response."""

    def __init__(self, latency_s):
        self.latency_s = latency_s
        self.table = {}
        self.first_s = None

    def client(self, cluster, home, options, seed):
        return self

    async def invoke(self, op):
        now_s = asyncio.get_running_loop().time()
        self.first_s = self.first_s or now_s
        await asyncio.sleep(self.latency_s(now_s - self.first_s))
        if op.f == "write":
            self.table[op.key] = op.value
        return op.ok(self.table.get(op.key), node=op.node or "n1")

    async def close(self):
        pass


def test_writes_continue_soon_after_an_outage_and_patient_clients_get_their_late_responses():
    def latency_with_outage_s(since_s):
        return 1.5 if 0.5 < since_s < 0.8 else 0.001

    system = FakeTable(latency_with_outage_s)
    events = run_plan(PLAN, system=system).history.events
    writes = [op for op in events if op.type == "ok" and op.f == "write"]
    assert any(0.9e9 < op.time < 1.3e9 for op in writes)
    assert {op.process % 10 for op in events if op.error == "timeout"} == {4, 5, 6, 7, 8, 9}


def test_on_a_slow_system_impatient_clients_learn_to_wait():
    events = run_plan(PLAN | {"time_limit_s": 4.0}, system=FakeTable(lambda _since_s: 0.45)).history.events
    timeouts = [op for op in events if op.error == "timeout"]
    assert timeouts
    assert all(op.time < 1.2e9 for op in timeouts)


def test_all_clients_are_patient_in_the_final_reads():
    def latency_s(since_s):
        return 0.001 if since_s < 0.5 else 0.6

    system = FakeTable(latency_s)
    events = run_plan(PLAN | {"time_limit_s": 0.5}, system=system).history.events
    final_index = next(op.index for op in events if op.f == FINAL_READS)
    final_reads = [op for op in events[final_index:] if op.is_client()]
    assert {op.type for op in final_reads} == {"invoke", "ok"}
    assert len({op.process for op in final_reads}) == 10
