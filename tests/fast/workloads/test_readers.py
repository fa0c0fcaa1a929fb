"""Each node has a reader, which reads the latest write, and reads back recent ones after every fault."""

from splitbrain.generator import any_, nemesis, time_limit
from splitbrain.generator.simulate import simulate
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.workloads import readers
from splitbrain.workloads.register import WORKLOAD as REGISTER

MS = 1_000_000
OPTIONS = {option.name: option.default for option in REGISTER.options}
PLAN = Plan(nodes=3, options=OPTIONS)
START_NS = 1000 * MS
STOP_NS = 1500 * MS


def run(is_up=lambda node, time_ns: True, plan=PLAN):
    def complete(op):
        if op.node is not None and not is_up(op.node, op.time):
            return op.fail("down"), MS
        return op.ok(), MS

    fault = [Op(f="start-kill", time=START_NS), Op(f="stop-kill", time=STOP_NS)]
    generator = time_limit(2.5, any_(REGISTER.paced(plan), nemesis(fault)))
    return simulate(generator, complete, concurrency=PLAN.concurrency)


def keys_read(events, node, from_ns, until_ns):
    return {op.key for op in events if op.type == "ok" and op.node == node and from_ns <= op.time <= until_ns}


def list_write_once_keys(events, until_ns):
    writes = [op for op in events if op.type == "ok" and op.f == "write" and op.time <= until_ns]
    return [op.key for op in writes if op.key.startswith("w")]


def test_a_reader_only_reads_and_stays_with_its_node_although_that_is_down():
    events = run(lambda node, _time_ns: node != "n2")
    # The last three of the ten workers are the readers.
    asked = {(op.process, op.f, op.node) for op in events if op.process != NEMESIS and op.process >= 7}
    assert asked == {(7, "read", "n2"), (8, "read", "n3"), (9, "read", "n1")}
    assert any(op.process == 7 and op.time > 2400 * MS for op in events)


def test_readers_mostly_read_the_latest_write_and_respect_the_rate():
    events = [op for op in run() if op.time < START_NS]
    latest = None
    hits = []
    for op in events:
        if op.type == "ok" and op.f != "read":
            latest = op.key
        elif op.type == "invoke" and op.node is not None:
            hits.append(op.key == latest)
    assert 0.7 < sum(hits) / len(hits) < 1
    assert 170 < sum(op.type == "invoke" for op in events) < 230


def test_every_node_is_queried_for_the_last_writes_before_a_fault_as_soon_as_it_is_healed():
    events = run()
    last = list_write_once_keys(events, START_NS)[-readers.LAST_WRITES :]
    during = set(list_write_once_keys(events, STOP_NS)) - set(list_write_once_keys(events, START_NS))
    for node in PLAN.node_names():
        read = keys_read(events, node, STOP_NS, STOP_NS + 150 * MS)
        assert read >= set(last)
        assert len(read & during) >= 3


def test_the_read_back_waits_for_a_node_that_comes_back_late_and_does_not_flood_it():
    back_ns = 2000 * MS
    events = run(lambda node, time_ns: node != "n1" or not START_NS < time_ns < back_ns)
    last = list_write_once_keys(events, START_NS)[-readers.LAST_WRITES :]
    assert keys_read(events, "n1", back_ns, back_ns + 150 * MS) >= set(last)
    assert sum(op.type == "fail" for op in events) < 30


def test_a_write_acknowledged_late_is_read_from_every_node_immediately():
    def complete(op):
        is_late = op.process == 0 and op.f == "write"
        latency_ns = 300 * MS if is_late else MS
        return op.ok(), latency_ns

    events = simulate(time_limit(6.0, REGISTER.paced(PLAN)), complete, concurrency=PLAN.concurrency)
    writes = [op for op in events if (op.process, op.type, op.f) == (0, "ok", "write") and op.time < 5800 * MS]
    late = [op for op in writes if op.key.startswith("w")]
    assert late
    for write in late:
        for node in PLAN.node_names():
            assert write.key in keys_read(events, node, write.time, write.time + 150 * MS)


def test_few_workers_are_all_patient():
    roles = REGISTER.roles(Plan(nodes=3, concurrency=6, options=OPTIONS))
    assert not roles.impatient
    assert not roles.readers


def test_no_writer_times_out_early_if_values_repeat():
    roles = REGISTER.roles(Plan(nodes=3, options=OPTIONS | {"values": 5}))
    assert roles.impatient == {7, 8, 9}


def test_deleted_keys_are_read_back_after_a_fault(monkeypatch):
    for name in ("OLD_KEY_FRACTION", "OLD_WRITES"):
        monkeypatch.setattr(readers, name, 0)
    monkeypatch.setattr(readers, "RECENT_WRITES", 1)
    events = run(plan=Plan(nodes=3, options=OPTIONS | {"deletes": 1.0, "write-once": 1.0}))
    deletes = [op for op in events if (op.type, op.f, op.value) == ("ok", "write", None)]
    long_deleted = {op.key for op in deletes if op.time < START_NS - 100 * MS}
    assert any(long_deleted & keys_read(events, node, STOP_NS, STOP_NS + 100 * MS) for node in PLAN.node_names())
