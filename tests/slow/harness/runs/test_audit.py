"""An audit finds replicas that stay different, and waits for those that are slow."""

import asyncio
import json
import math
import random
from contextlib import closing
from dataclasses import dataclass, field

import pytest

from splitbrain.archive.store import Run
from splitbrain.formats.recorder import Recorder
from splitbrain.harness.health.replicas import check_replicas, find_gaps
from splitbrain.harness.publishing.saving import write_result
from splitbrain.harness.runs.audit import CONFIRM_S, HOLD_S, Auditor
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.replicas import FIRST_MARK
from splitbrain.harness.runs.unrecorded import UnrecordedClients
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.product_protocol import Digest
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.system_under_test.leader_follower.core import reads
from splitbrain.system_under_test.leader_follower.core.store import StateMachine
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from splitbrain.workloads.register import WORKLOAD
from tests.support.counterexample_facts import find_false_claims
from tests.support.fake_machines import run_virtual
from tests.support.synthetic_servers import make_servers

NODES = ("n1", "n2", "n3")
NEVER = math.inf


def now_s():
    return asyncio.get_running_loop().time()


@dataclass
class Replica:
    """Applies each entry of the log after a delay. It skips some permanently, or until they are repaired."""

    delay_s: float = 0.0
    skipped: frozenset[int] = frozenset()
    repair_s: float = NEVER
    stops_at: float = NEVER
    needs_next_write: bool = False


@dataclass
class Cluster:
    """A log of (time, key, value), and its replicas."""

    replicas: dict[str, Replica]
    log: list[tuple[float, str, int]] = field(default_factory=list)
    nodes: tuple[str, ...] = NODES
    leader: str = "n1"
    only_leader_reads: bool = False

    def count_applied(self, node):
        replica = self.replicas.get(node, Replica())
        arrived = sum(written_s + replica.delay_s <= now_s() for written_s, _, _ in self.log)
        return min(max(0, arrived - replica.needs_next_write), replica.stops_at)

    def data(self, node):
        replica = self.replicas.get(node, Replica())
        data = {}
        for index, (written_s, key, value) in enumerate(self.log[: self.count_applied(node)]):
            if index not in replica.skipped or now_s() >= written_s + replica.repair_s:
                data[key] = value
        return data

    def list_exits(self):
        return ()


@dataclass
class Client:
    cluster: Cluster
    node: str

    async def invoke(self, op):
        await asyncio.sleep(0.001)
        if op.f == "write":
            self.cluster.log.append((now_s(), op.key, op.value))
            return op.ok()
        if op.f == "lead":
            self.cluster.leader = self.node
            return op.ok()
        if op.f == "read" and self.cluster.only_leader_reads and self.node != self.cluster.leader:
            return op.fail("not-leader")
        return op.ok(self.cluster.data(self.node).get(op.key))

    async def close(self):
        pass


class Own(System):
    """Is read through its clients, and declares nothing."""

    def __init__(self, cluster, lifecycle=None, operations=()):
        self.cluster = cluster
        self.lifecycle = lifecycle or Lifecycle()
        self.operations = frozenset({"read", "write", *operations})

    def members_of(self, cluster):
        return {node: node for node in NODES}


class ByKeys(Own):
    applies_in_order = True

    async def read_replica(self, node, keys, options):
        await asyncio.sleep(0.001)
        return self.cluster.data(node)


class ByDigests(ByKeys):
    async def digest_replica(self, node):
        return Digest(position=self.cluster.count_applied(node), text=str(sorted(self.cluster.data(node).items())))


class ByLeaders(ByDigests):
    async def make_leader(self, node):
        self.cluster.leader = node
        return True

    async def read_replica(self, node, keys, options):
        return self.cluster.data(self.cluster.leader)


class Audited:
    """Writes keys, and audits the cluster."""

    def __init__(self, system, directory):
        self.system = system
        self.cluster = system.cluster
        plan = Plan(nodes=len(NODES))
        self.recorder = Recorder(directory / "history.jsonl", WORKLOAD.header(plan), lambda: round(now_s() * 1e9))
        self.auditor = Auditor(
            plan,
            system,
            system,
            WORKLOAD,
            self.cluster,
            self.recorder,
            options={},
            clients=UnrecordedClients(lambda node, _: Client(self.cluster, node), plan.op_timeout_s),
            key_prefix="",
        )

    def write(self, key, value, *, arrives_in_s=None):
        write = self.recorder.record(Op(process=0, f="write", key=key, value=value))

        def append():
            self.cluster.log.append((now_s(), key, value))

        if arrives_in_s is None:
            append()
            self.recorder.record(write.ok())
        else:
            asyncio.get_running_loop().call_later(arrives_in_s, append)
            self.recorder.record(write.info("timeout"))

    async def audit_finally(self):
        while not await self.auditor.continue_final_audit():
            if self.auditor.has_ended:
                return
            await asyncio.sleep(0.1)

    def inject_fault(self, f):
        fault = self.recorder.record(Op(process=NEMESIS, f=f, value={}))
        self.recorder.record(fault.ok({"fault": "kill-1", "kind": "kill", "nodes": ["n2"]}))

    @property
    def servers(self):
        audits = tuple(self.auditor.audits)
        return make_servers(recovery=self.system.lifecycle.recovery, audits=audits, events=0)

    @property
    def outcome(self):
        verdict = check_replicas(self.servers, [])
        if verdict is not None:
            return verdict.anomalies[0].name
        return "untested" if any(not gap.is_tolerated for gap in find_gaps(self.servers, [])) else "valid"


def audit_at_the_end(system, directory):
    """Write w0 to w4, and a minute later w5 to w9. Then audit."""

    async def work():
        run = Audited(system, directory)
        with closing(run.recorder):
            for number in range(10):
                run.write(f"w{number}", number)
                await asyncio.sleep(60 if number == 4 else 0)
            await run.audit_finally()
        return run

    return run_virtual(work())


GAP = frozenset({7})
SET = Lifecycle(recover_s=20)
ESTIMATED = Lifecycle(start_s=40, recover_s=10, are_estimates=True)


@pytest.mark.parametrize(
    ("kind", "replica", "lifecycle", "outcome", "took_s"),
    [
        pytest.param(ByKeys, Replica(), None, "valid", 0, id="equal keys"),
        pytest.param(ByDigests, Replica(), None, "valid", 0, id="equal digests"),
        pytest.param(ByKeys, Replica(skipped=GAP), None, "replicas-differ", CONFIRM_S, id="a gap"),
        pytest.param(ByDigests, Replica(skipped=GAP), None, "replicas-differ", CONFIRM_S, id="a gap in digests"),
        pytest.param(Own, Replica(skipped=GAP), None, "replicas-differ", 30, id="a gap, in any order"),
        pytest.param(Own, Replica(skipped=GAP, repair_s=25), None, "valid", 25, id="a gap that is repaired"),
        pytest.param(Own, Replica(skipped=GAP), SET, "replicas-differ", 20, id="a gap, and a set limit"),
        pytest.param(Own, Replica(delay_s=12), None, "valid", 12, id="slow"),
        pytest.param(ByDigests, Replica(delay_s=8), ESTIMATED, "valid", 14, id="slow digests"),
        pytest.param(Own, Replica(needs_next_write=True), None, "valid", 0, id="one write behind"),
        pytest.param(Own, Replica(delay_s=50), None, "untested", 15, id="too slow for no limit"),
        pytest.param(Own, Replica(delay_s=50), Lifecycle(recover_s=55), "valid", 50, id="slow within its limit"),
        pytest.param(Own, Replica(delay_s=50), SET, "replica-stuck", 20, id="too slow for a set limit"),
        pytest.param(ByKeys, Replica(delay_s=30), ESTIMATED, "valid", 30, id="slower than the estimate"),
        pytest.param(ByKeys, Replica(stops_at=7), ESTIMATED, "replica-stuck", 40, id="stuck"),
        pytest.param(ByDigests, Replica(stops_at=7), ESTIMATED, "replica-stuck", 40, id="stuck digests"),
        pytest.param(Own, Replica(stops_at=0), None, "valid", 0, id="a node that never had data is no replica"),
    ],
)
def test_the_final_audit_distinguishes_divergence_from_lag(kind, replica, lifecycle, outcome, took_s, tmp_path):
    run = audit_at_the_end(kind(Cluster({"n2": replica}), lifecycle), tmp_path)
    [audit] = run.auditor.audits
    assert run.outcome == outcome
    assert took_s - 0.1 <= audit.ended_s - audit.began_s <= took_s + 1.5


def test_replicas_that_agree_get_no_write(tmp_path):
    run = audit_at_the_end(ByKeys(Cluster({})), tmp_path)
    assert len(run.cluster.log) == 10


@pytest.mark.parametrize(
    ("kind", "operations"), [(ByKeys, ()), (ByLeaders, ()), (Own, ("lead",)), (Own, ("read-replica",))]
)
def test_the_finding_names_the_replica_and_the_key_although_followers_reject_reads(kind, operations, tmp_path):
    cluster = Cluster({"n2": Replica(skipped=GAP)}, only_leader_reads=True)
    run = audit_at_the_end(kind(cluster, operations=operations), tmp_path)
    [anomaly] = check_replicas(run.servers, []).anomalies
    assert "n2 had nothing for w7, while n1 and n3 had 7" in anomaly.sentence


def audit_after_a_kill(system, directory):
    """Return the run, and for how long the next scenario was held."""

    async def work():
        run = Audited(system, directory)
        announcements = []
        with closing(run.recorder):
            async with run.auditor.between_scenarios(lambda op: announcements.append((op.value["running"], now_s()))):
                run.inject_fault("start-kill")
                for number in range(10):
                    run.write(f"w{number}", number)
                run.inject_fault("stop-kill")
                await asyncio.sleep(20)
            await run.audit_finally()
        (is_held, held_s), (is_still_held, released_s) = announcements[2:4]  # after the wait for replication
        assert is_held
        assert not is_still_held
        return run, released_s - held_s

    return run_virtual(work())


@pytest.mark.parametrize(
    ("replica", "outcome", "held_s"),
    [
        pytest.param(Replica(), "valid", 0, id="equal"),
        pytest.param(Replica(delay_s=10), "valid", HOLD_S, id="slow"),
        pytest.param(Replica(skipped=GAP, repair_s=10), "replicas-differ", CONFIRM_S, id="a snapshot repairs it later"),
    ],
)
def test_an_audit_after_a_scenario_delays_the_next_one_only_briefly(replica, outcome, held_s, tmp_path):
    run, actually_held_s = audit_after_a_kill(ByKeys(Cluster({"n2": replica})), tmp_path)
    assert run.outcome == outcome
    assert held_s <= actually_held_s <= held_s + 0.8


class ByRevisions(ByKeys):
    """Reads each value with its revision. n2 has applied `extra` writes twice."""

    extra = 0

    async def read_replica(self, node, keys, options):
        first = self.extra if node == "n2" else 0
        return {key: f"{first + index}: {value}" for index, (_, key, value) in enumerate(self.cluster.log)}


@pytest.mark.parametrize(("extra", "outcome"), [(0, "valid"), (1, "replicas-differ")])
def test_revisions_are_compared_while_clients_change_the_only_key(extra, outcome, tmp_path):
    system = ByRevisions(Cluster({}))
    system.extra = extra

    async def work():
        run = Audited(system, tmp_path)
        with closing(run.recorder):
            async with run.auditor.between_scenarios(lambda _: None):
                run.write("k0", 1)
                run.recorder.record(Op(process=1, f="write", key="k0", value=2))
                run.inject_fault("start-kill")
                run.inject_fault("stop-kill")
                await asyncio.sleep(20)
        return run

    run = run_virtual(work())
    assert run.auditor.audits
    assert run.outcome == outcome


@pytest.mark.parametrize("kind", [ByKeys, ByDigests, Own])
@pytest.mark.parametrize("seed", range(4))
def test_replicas_are_flagged_exactly_if_their_data_differs_once_all_is_applied(kind, seed, tmp_path):
    """The oracle applies the whole log on every replica. Writes continue during the audit, and some arrive late."""
    draw = random.Random(seed)
    replicas = {node: Replica(delay_s=draw.choice([0, 0.3, 4, 9])) for node in NODES[1:]}
    if seed % 2:
        replicas["n3"].skipped = frozenset({draw.randrange(5, 30)})

    async def work():
        run = Audited(kind(Cluster(replicas), Lifecycle(recover_s=40)), tmp_path)
        with closing(run.recorder):
            async with run.auditor.between_scenarios(lambda _: None):
                for number in range(1, 41):
                    key = f"k{number}" if number <= 30 else f"k{draw.randrange(3)}"
                    run.write(key, number, arrives_in_s=draw.choice([None, None, None, draw.uniform(0, 12)]))
                    if number % 10 == 0:
                        run.inject_fault("start-kill")
                        run.inject_fault("stop-kill")
                    await asyncio.sleep(draw.uniform(0, 1))
            await asyncio.sleep(12)  # until the leader has the last write
            await run.audit_finally()
        await asyncio.sleep(100)
        differing = {key for key, _ in run.cluster.data("n1").items() ^ run.cluster.data("n3").items()}
        if kind is not ByDigests:
            differing = {key for key in differing if int(key[1:]) < FIRST_MARK}  # marks are not compared
        return run.outcome, bool(differing)

    outcome, differs = run_virtual(work())
    assert outcome == ("replicas-differ" if differs else "valid")


# ── whole runs of the leader-follower store ───────────────────────────────────────────────────────────────────────────

PLAN = {"nodes": 3, "time_limit_s": 1.0, "quiet_s": 0.5, "rate": 100.0, "seed": 1, "nemesis": []}


@pytest.fixture
def forgetful_n2(monkeypatch):
    """Let n2 forget that anything was written to the key in the returned list."""
    keys = []
    read = StateMachine.read

    def serve_as(serve):
        def forgetful(state, request):
            is_forgetful = state.configuration.name == "n2"
            state.store.read = lambda key: read(state.store, None if is_forgetful and key in keys else key)
            serve(state, request)

        return forgetful

    monkeypatch.setattr(reads, "_serve", serve_as(reads._serve))
    monkeypatch.setattr(reads, "on_read_replica", serve_as(reads.on_read_replica))
    return keys


@pytest.mark.parametrize(("workload", "key"), [("register", "w4"), ("set-remove", "k0"), ("session", "k0")])
def test_a_replica_that_lacks_a_key_is_a_bug_also_where_stale_reads_are_allowed(workload, key, forgetful_n2, tmp_path):
    forgetful_n2.append(key)
    result = execute(prepare_test({**PLAN, "workload": workload, "options": {"read": "follower"}}), tmp_path).result
    assert result.outcome == "violation"
    assert [finding.kind.name for finding in result.findings if finding.guaranteed] == ["replicas-differ"]


@pytest.mark.parametrize("nemesis", [[], ["partition", "kill"]])
@pytest.mark.parametrize(("workload", "key"), [("register", "w4"), ("set-remove", "k0"), ("session", "k0")])
def test_the_steps_of_a_divergence_lead_from_a_write_to_the_audit(workload, key, nemesis, forgetful_n2, tmp_path):
    forgetful_n2.append(key)
    plan = {**PLAN, "workload": workload, "nemesis": nemesis, "time_limit_s": 4.0, "options": {"read": "follower"}}
    write_result(Run(tmp_path), execute(prepare_test(plan), tmp_path).result)
    forms = [step["form"] for step in json.loads((tmp_path / "counterexample.json").read_text())["moments"]]
    assert "operation" in forms
    assert forms[-1] == "audit"
    assert find_false_claims(tmp_path) == []


def test_replicas_may_differ_if_the_plan_says_so(forgetful_n2, tmp_path):
    forgetful_n2.append("w4")
    result = execute(prepare_test({**PLAN, "options": {"read": "follower", "converges": False}}), tmp_path).result
    assert not any(finding.guaranteed for finding in result.findings)


def test_a_write_is_not_called_lost_because_one_replica_serves_all_final_reads(forgetful_n2, monkeypatch, tmp_path):
    forgetful_n2.append("w4")
    create_client = LeaderFollower.client

    def create_client_of_n2(*arguments):
        client = create_client(*arguments)
        request = client._request
        client._request = lambda node, op, *rest: request("n2" if op.f == "read" else node, op, *rest)
        return client

    monkeypatch.setattr(LeaderFollower, "client", create_client_of_n2)
    result = execute(prepare_test({**PLAN, "options": {"read": "follower"}}), tmp_path).result
    assert [finding.kind.name for finding in result.findings if finding.guaranteed] == ["replicas-differ"]


def test_a_run_with_one_client_audits_every_replica(forgetful_n2, tmp_path):
    forgetful_n2.append("w4")
    result = execute(prepare_test({**PLAN, "concurrency": 1}), tmp_path).result
    assert "replicas-differ" in [finding.kind.name for finding in result.findings]
