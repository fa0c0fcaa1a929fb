"""The jobs checker agrees with its definition, applied to each job and read of small random histories."""

from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.jobs import FRESH, Jobs
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op

SECOND = 10**9
REDELIVERY = 2 * SECOND
SETTLE = 3 * SECOND
STUCK = 4 * SECOND


def draw_operations(random):
    """Three submissions at time 0, then final reads and one fresh job. Each operation takes no time."""
    ops = [Op(time=0, type=random.choice(["ok"] * 4 + ["info", "fail"]), f="add", key="k", value=n) for n in range(3)]
    runs = [(random.choice([1, 1, 1, 4, 99]), job) for job in range(3)] + [(random.randrange(60), 0)]
    fresh_s = random.randrange(1, 8)
    fresh_done_s = fresh_s + random.choice([0, 2, 99])
    for second in range(1, random.randrange(2, 16)):
        read = Op(time=second * SECOND, type="ok", f="read")
        if random.random() < 0.7:
            ops.append(replace(read, key="k", value=[job for done_s, job in runs if done_s <= second]))
        if second == fresh_s:
            ops.append(replace(read, f="add", key=FRESH, value=9))
        if random.random() < 0.7:
            ops.append(replace(read, key=FRESH, value=[9] if fresh_done_s <= second else []))
    return ops


def find_anomalies(ops, at_most_once):
    """Return the anomalies by definition, as (name, job), and the accepted jobs that no read shows."""

    def list_reads(key):
        return [op for op in ops if op.f == "read" and op.key == key]

    anomalies = set()
    missing = set()
    progress = 0
    for add in ops[:3]:
        showing = [read for read in list_reads("k") if add.value in read.value]
        if showing and add.type == "fail":
            anomalies.add(("invented-element", add.value))
        elif showing:
            progress = max(progress, showing[0].time)
            if at_most_once and any(read.value.count(add.value) > 1 for read in showing):
                anomalies.add(("duplicate-job", add.value))
        elif add.type == "ok":
            missing.add(add.value)

    is_fresh_done = any(read.value for read in list_reads(FRESH))
    for fresh in [op for op in ops[3:] if op.f == "add" and op.time >= progress + REDELIVERY]:
        for read in list_reads("k"):
            for fresh_read in list_reads(FRESH):
                if fresh_read.value and read.time >= fresh_read.time + SETTLE:
                    anomalies |= {("lost-job", job) for job in missing}
                if not is_fresh_done and min(read.time, fresh_read.time) >= fresh.time + STUCK:
                    anomalies |= {("stuck-job", job) for job in missing}
    return anomalies, missing


def build_history(ops):
    events = []
    for process, op in enumerate(ops):
        events.append(replace(op, process=process, type="invoke", value=op.value if op.f == "add" else None))
        events.append(replace(op, process=process))
    events.insert(6, Op(time=0, process=NEMESIS, type="info", f=FINAL_READS))
    return History(Header(model="set"), [replace(op, index=index) for index, op in enumerate(events)])


@pytest.mark.parametrize("at_most_once", [False, True])
def test_the_anomalies_of_jobs_match_the_definition(at_most_once):
    checker = Jobs(redelivery_s=REDELIVERY / SECOND, stuck_s=STUCK / SECOND, at_most_once=at_most_once)
    seen = Counter()
    for seed in range(500):
        ops = draw_operations(Random(seed))
        expected, missing = find_anomalies(ops, at_most_once)
        verdict = checker.check(build_history(ops), Budget(10))
        assert {(anomaly.name, anomaly.certificate["job"]) for anomaly in verdict.anomalies} == expected, seed
        if not expected:
            assert ("late job" in verdict.reason) == bool(missing), seed
        seen.update(name for name, _ in expected)
    assert len(seen) == (4 if at_most_once else 3)
