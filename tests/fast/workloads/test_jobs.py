"""The jobs workload tells late, stuck and lost jobs apart. The oracle is the simulated queue, which knows the truth."""

import math
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.generator import clients
from splitbrain.generator.simulate import simulate
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.workloads.jobs import WORKLOAD

REDELIVERY_S = 5.0


def drain(done_s, *, is_stuck=False, check=("at-least-once",), random=None, fails=lambda op: False, timeouts=0):
    """Run the final operations on a queue that finishes job i at each of the times `done_s[i]`, and check them."""
    plan = Plan(nodes=1, check=check, options={"redelivery_time": REDELIVERY_S, "recovery_limit": 4.0})
    jobs = {(f"k{job % 2}", job): times for job, times in enumerate(done_s, 1)}
    adds = [Op(process=0, time=0, f="add", key=key, value=job) for key, job in jobs]
    events = [event for add in adds for event in (add, add.info("timeout") if add.value <= timeouts else add.ok())]
    events.append(Op(process=NEMESIS, time=0, type="info", f=FINAL_READS))

    def complete(op):
        now_s = op.time / 1e9
        if fails(op):
            return op.fail("http-503"), 1_000_000
        if op.f == "add":
            jobs[op.key, op.value] = [] if is_stuck else [now_s + 0.2]
            return op.info("timeout") if random and random.random() < 0.3 else op.ok(), 1_000_000
        done = [job for (key, job), times in jobs.items() for at_s in times if key == op.key and at_s <= now_s]
        return op.ok(done), 1_000_000

    events += simulate(clients(WORKLOAD.final_reads(plan, events)), complete)
    history = History(WORKLOAD.header(plan), [replace(op, index=index) for index, op in enumerate(events)])
    [checker] = WORKLOAD.checkers(plan)
    verdict = checker.check(history, Budget())
    assert not any(check() for check in checker.verify(history, verdict))
    return history, checker, verdict


def list_anomalies(verdict):
    return {(anomaly.name, anomaly.certificate["job"]) for anomaly in verdict.anomalies}


@pytest.mark.parametrize("seed", range(60))
def test_exactly_the_jobs_that_are_never_done_are_lost(seed):
    random = Random(seed)
    done_s = []
    now_s = 0.0
    for _ in range(random.randint(1, 6)):
        if random.random() < 0.2:
            done_s.append([])
        else:
            now_s += random.choice([0, random.uniform(0, REDELIVERY_S)])
            done_s.append([now_s] * random.randint(1, 2))
    _, _, verdict = drain(done_s, random=random)
    assert list_anomalies(verdict) == {("lost-job", job) for job, times in enumerate(done_s, 1) if not times}
    assert verdict.answer == ("valid" if all(done_s) else "invalid")


def test_a_queue_without_a_backlog_is_stuck_if_it_does_no_new_job():
    _, _, verdict = drain([[0]], is_stuck=True)
    assert list_anomalies(verdict) == {("stuck-job", 2)}


@pytest.mark.parametrize(("outage_s", "answer"), [(1, "invalid"), (math.inf, "unknown")])
def test_rejected_submissions_do_not_hide_a_stuck_queue(outage_s, answer):
    _, _, verdict = drain([[0]], is_stuck=True, fails=lambda op: op.f == "add" and op.time < outage_s * 1e9)
    assert verdict.answer == answer


@pytest.mark.parametrize(("outage_from_s", "answer"), [(4, "unknown"), (math.inf, "valid")])
def test_exactly_once_needs_reads_after_the_redelivery_time(outage_from_s, answer):
    _, _, verdict = drain([[0]], check=("exactly-once",), fails=lambda op: op.time > outage_from_s * 1e9)
    assert verdict.answer == answer


def test_indeterminate_jobs_count_as_progress():
    _, _, verdict = drain([[3.0 * job] for job in range(8)], timeouts=7)
    assert verdict.answer == "valid"


def test_a_backlog_that_outlasts_the_run_is_inconclusive():
    _, _, verdict = drain([[4.0 * job] for job in range(90)])
    assert verdict.answer == "unknown"
    assert "late job" in verdict.reason


def test_exactly_once_waits_for_a_redelivery():
    _, _, verdict = drain([[0], [0, REDELIVERY_S]], check=("exactly-once",))
    assert list_anomalies(verdict) == {("duplicate-job", 2)}


def test_the_verifier_refutes_a_loss_before_the_redelivery_time_and_a_pass_with_a_loss():
    history, checker, verdict = drain([[0], []])
    assert all(check() for check in checker.verify(history, verdict, redelivery_s=math.inf))
    assert all(check() for check in checker.verify(history, replace(verdict, answer="valid")))


def test_a_queue_is_stuck_only_by_a_declared_limit(monkeypatch):
    history, _, _ = drain([[0]], is_stuck=True)
    monkeypatch.setattr("splitbrain.workloads.jobs.CONVERGE_S", 4.0)
    [checker] = WORKLOAD.checkers(Plan(options={"redelivery_time": REDELIVERY_S}))
    assert checker.check(history, Budget()).answer == "unknown"


def test_a_list_that_forgets_finished_jobs_proves_no_loss():
    history, checker, _ = drain([[], []])
    read = Op(process=0, time=0, f="read", key="k1")
    events = [*history.events[:2], read, read.ok([1]), *history.events[2:]]
    history = History(history.header, [replace(op, index=index) for index, op in enumerate(events)])
    assert checker.check(history, Budget()).answer == "unknown"
