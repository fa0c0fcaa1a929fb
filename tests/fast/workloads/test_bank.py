"""The workload `bank` distinguishes a bank with transactions from one without, and from one that does nothing."""

import asyncio

import pytest

from splitbrain import resolve, run_plan
from splitbrain.checkers.transactions.bank import KINDS
from splitbrain.generator import clients, limit
from splitbrain.generator.simulate import quick
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from splitbrain.workloads.bank import AMOUNT_MAX, BankOps

PLAN = {"workload": "bank", "nodes": 1, "nemesis": [], "time_limit_s": 1, "quiet_s": 0}


class MemoryBank:
    """A client whose accounts are in memory."""

    def __init__(self, mistake):
        self.mistake = mistake
        self.balances = {}

    async def invoke(self, op):
        if op.f == "read":
            accounts = op.value[1:] if self.mistake == "omits an account" else op.value
            return op.ok({account: self.balances.get(account, 100) for account in accounts})
        source, destination, amount = op.value["from"], op.value["to"], op.value["amount"]
        changed = {
            source: self.balances.get(source, 100) - amount,
            destination: self.balances.get(destination, 100) + amount,
        }
        if changed[source] < 0:
            return op.fail("insufficient")
        if self.mistake == "loses updates":
            await asyncio.sleep(0.02)
        if self.mistake != "does nothing":
            self.balances |= changed
        return op.ok()

    async def close(self):
        pass


@pytest.mark.parametrize(
    ("mistake", "outcome"),
    [("", "valid"), ("loses updates", "violation"), ("does nothing", "inconclusive"), ("omits an account", "untested")],
)
def test_only_a_bank_that_moves_money_and_keeps_its_total_is_valid(mistake, outcome, monkeypatch):
    bank = MemoryBank(mistake)
    monkeypatch.setattr(type(SYSTEM), "client", lambda *_: bank)
    monkeypatch.setattr(SYSTEM, "operations", frozenset({"read", "transfer"}))
    assert run_plan(PLAN).result.outcome == outcome


@pytest.mark.parametrize(("isolation", "is_bug"), [("read-committed", False), ("repeatable-read", True)])
def test_a_wrong_total_is_a_bug_from_snapshot_isolation_on(isolation, is_bug):
    test = resolve({"system": "postgres", "workload": "bank", "nemesis": [], "options": {"isolation": isolation}})
    [wrong_total] = [kind for kind in KINDS if kind.name == "wrong-total"]
    assert guarantees_of(test.plan, test.system).explain_anomaly((), wrong_total, ["bank"]).guaranteed is is_bug


def test_every_transfer_moves_a_positive_amount():
    ops = quick(clients(limit(500, BankOps(("a1", "a2")))))
    assert {op.value["amount"] for op in ops if op.f == "transfer"} == set(range(1, AMOUNT_MAX + 1))
