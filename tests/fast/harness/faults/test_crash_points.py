"""Crash points: how a held server waits for the nemesis, what the history says, and where they are unavailable."""

import asyncio
import re
from unittest.mock import ANY

import pytest

from splitbrain.base.errors import InfrastructureError, PlanError
from splitbrain.harness.environments.linux.node_image import DIRECTORY
from splitbrain.harness.environments.linux.node_image.file_calls import (
    EVENTS,
    THREAD_STARTS,
    FileCall,
    StraceParser,
    lock_state,
    record_call,
    watch,
)
from splitbrain.harness.faults.catalogue import find_fault, validate_faults
from splitbrain.harness.faults.crash_points import GATHER_S, HOLD_S, REST_S, REST_S_MAX, CrashPoints
from splitbrain.harness.faults.fault import FaultContext
from splitbrain.harness.faults.not_tested import list_not_tested
from splitbrain.harness.faults.phases import NodePhases
from splitbrain.harness.faults.runner import FaultRunner
from splitbrain.harness.faults.schedule.script import TRIGGERED, WITHDRAWN
from splitbrain.harness.faults.targets import ClusterView
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CRASH_POINTS, Cluster
from splitbrain.interfaces.system import System
from splitbrain.observations.faults import fault_windows
from splitbrain.plan import Plan
from splitbrain.plan.script import NUMBERS, PlannedFault, Trigger
from splitbrain.randomness.streams import Streams
from tests.support.fake_machines import run_virtual

AT_RENAME = PlannedFault(kind="kill", at_s=1.0, target="there", after=Trigger("rename"))
AT_RENAME_LATER = PlannedFault(kind="kill", at_s=2.0, target="there", after=Trigger("rename"))


class FakeFileWatcher:
    """Servers that reach every armed crash point immediately, unless they are `absent`."""

    def __init__(self):
        self.held = {}
        self.absent = set()

    async def watch(self, node, points):
        self.held[node] = [] if node in self.absent else list(points)
        return self.held[node]


def run_with_nemesis(nemesis, faults=(AT_RENAME,)):
    """Run `nemesis(points, files)` beside the crash points; returns (seconds, f, node) of each announcement."""
    announced = []
    files = FakeFileWatcher()

    async def main():
        loop = asyncio.get_running_loop()
        began_s = loop.time()

        def now_ns():
            return int((loop.time() - began_s) * 1e9)

        def get_leader():
            return "n2"

        points = CrashPoints(faults, files, announced.append, now_ns, get_leader, NodePhases(faults))
        async with points.armed(["n1", "n2"]):
            await nemesis(points, files)

    run_virtual(main())
    assert not any(files.held.values())
    return [(round(op.time / 1e9, 1), op.f, op.value.get("node")) for op in announced]


def start(points, index):
    op = Op(process=NEMESIS, type="invoke", f="start-kill", value={"planned": index})
    points.on_event(op)
    return op


def test_a_server_is_held_until_its_fault_is_injected_and_the_point_fires_once():
    async def nemesis(points, files):
        await asyncio.sleep(1.1)
        op = start(points, 0)
        await asyncio.sleep(4 * HOLD_S)
        assert files.held == {"n1": [0], "n2": [0]}
        points.on_event(op.ok())
        await asyncio.sleep(3)

    assert run_with_nemesis(nemesis) == [(1.0, TRIGGERED, "n1")]


@pytest.mark.parametrize(("is_served", "second_s"), [(True, 3.1 + REST_S), (False, 1.1 + REST_S_MAX)])
def test_after_a_crash_the_next_waits_until_the_cluster_has_served_briefly(is_served, second_s):
    async def nemesis(points, files):
        await asyncio.sleep(1.1)
        points.on_event(start(points, 0).ok())
        await asyncio.sleep(2)
        f = "write" if is_served else "read"
        points.on_event(Op(process=0, f=f).ok())
        await asyncio.sleep(4)

    second = PlannedFault(kind="kill", at_s=2.0, target="all", after=Trigger("rename"))
    assert run_with_nemesis(nemesis, [AT_RENAME, second])[1] == (round(second_s, 1), TRIGGERED, ANY)


@pytest.mark.parametrize(("second_s", "fired_s"), [(1.1, 1.1), (9.0, 1.0 + GATHER_S)])
def test_before_all_nodes_crash_the_first_waits_briefly_for_the_others(second_s, fired_s):
    async def nemesis(points, files):
        files.absent = {"n2"}
        await asyncio.sleep(second_s)
        files.absent = set()
        await asyncio.sleep(0.1)

    of_all = PlannedFault(kind="kill", at_s=1.0, target="all", after=Trigger("rename"))
    assert run_with_nemesis(nemesis, [of_all])[0] == (fired_s, TRIGGERED, "n1")


@pytest.mark.parametrize(("starting", "fired_s"), [(["n1"], 1.0), (["n1", "n2"], 1.2)], ids=str)
def test_nodes_that_start_together_crash_at_the_same_call(starting, fired_s):
    async def nemesis(points, files):
        files.absent = {"n2"}
        await points._phases.enter(starting, "start")
        await asyncio.sleep(1.2)
        files.absent = set()
        await asyncio.sleep(0.1)

    of_all = PlannedFault(kind="kill", at_s=1.0, target="all", after=Trigger("rename", phase="start"))
    assert run_with_nemesis(nemesis, [of_all])[0] == (fired_s, TRIGGERED, "n1")


def test_the_next_crash_waits_for_the_audit_of_the_last_one_and_for_no_later_audit():
    async def nemesis(points, files):
        await asyncio.sleep(1.1)
        points.on_event(start(points, 0).ok())
        points.on_event(Op(process=0, f="write").ok())
        points.note_audit(is_running=True)
        await asyncio.sleep(3)
        points.note_audit(is_running=False)
        points.note_audit(is_running=True)
        await asyncio.sleep(0.2)

    announced = run_with_nemesis(nemesis, (AT_RENAME, AT_RENAME_LATER))
    assert [seconds for seconds, f, _ in announced if f == TRIGGERED][:2] == [1.0, 4.1]


def test_no_server_is_held_while_the_nemesis_waits_for_a_long_operation():
    async def nemesis(points, files):
        defragment = Op(process=NEMESIS, type="invoke", f="start-defragment", value={"planned": 7})
        points.on_event(defragment)
        await asyncio.sleep(5)
        points.on_event(defragment.ok())
        await asyncio.sleep(0.2)

    assert run_with_nemesis(nemesis)[0] == (5.0, TRIGGERED, "n1")


def test_a_busy_nemesis_releases_the_server_and_gets_a_later_call():
    async def nemesis(points, files):
        await asyncio.sleep(1.7)
        assert not any(files.held.values())
        await asyncio.sleep(0.4)
        points.on_event(start(points, 0).ok())

    at_leader = PlannedFault(kind="kill", at_s=1.0, after=Trigger("rename", "leader"))
    assert run_with_nemesis(nemesis, [at_leader]) == [
        (1.0, TRIGGERED, "n2"),
        (1.5, WITHDRAWN, None),
        (2.0, TRIGGERED, "n2"),
    ]


@pytest.mark.parametrize("index", [0, 7], ids=["refused", "another fault comes first"])
def test_a_fault_that_cannot_fire_at_its_call_waits_for_the_next(index):
    async def nemesis(points, files):
        await asyncio.sleep(1.1)
        points.on_event(start(points, index).fail("no-target"))
        await asyncio.sleep(0.2)

    assert run_with_nemesis(nemesis) == [(1.0, TRIGGERED, "n1"), (1.1, WITHDRAWN, None)]


def in_hex(path):
    """Quote a path as `strace -xx` does."""
    return '"' + "".join(f"\\x{byte:02x}" for byte in path.encode()) + '"'


def test_a_crash_point_for_new_names_passes_those_that_its_node_knows_and_those_that_it_excludes(tmp_path):
    point = {"event": "create", "file": "*", "besides": ["lock*"], "only_new": True, "when": "after", "count": 1}
    with lock_state(str(tmp_path / "state")) as state:
        record_call(state, FileCall("create", "log.#"), "after")
        state["points"] = {"0": point}
        held = [record_call(state, FileCall("create", file), "after") for file in ("log.#", "lock", "db", "db")]
    assert held == [None, None, "0", None]


def test_a_crash_point_can_wait_for_the_first_sync_after_its_call(tmp_path):
    path = str(tmp_path / "state")
    point = {"event": "truncate", "file": "db", "besides": [], "only_new": False, "when": "next-sync", "count": 1}

    def call(event, file="db"):
        with lock_state(path) as state:
            return [record_call(state, FileCall(event, file), when) for when in ("before", "after")]

    watch(path, {"0": point})
    assert call("sync") == call("truncate") == call("sync", ".") == [None, None]
    assert call("sync") == ["0", None]
    assert call("sync") == call("truncate") == [None, None]
    watch(path, {})
    assert call("sync") == [None, None]

    # The call is remembered while the point is disarmed.
    watch(path, {"0": point})
    call("truncate")
    watch(path, {})
    watch(path, {"0": point})
    assert call("sync") == ["0", None]


def test_the_filter_in_containers_reports_the_calls_that_the_tracer_follows():
    reported = re.findall(r"REPORT(?:_OPEN)?\(SYS_(\w+)", (DIRECTORY / "traced.c").read_text())
    assert sorted(reported) == sorted([*EVENTS, *THREAD_STARTS])


def test_interleaved_reports_of_strace_are_distinguished(monkeypatch):
    monkeypatch.setattr("os.readlink", lambda _cwd_in_proc: "/")
    reports = StraceParser("/data", NUMBERS)
    renamed = FileCall("rename", "wal/#.log")
    assert list(reports.read(f"14    rename({in_hex('/data/x')}, {in_hex('/data/wal/07.log')}")) == [
        ("14", renamed, "before")
    ]
    assert list(reports.read(f" <unfinished ...>\n15    unlink({in_hex('/database/a')}")) == []
    assert list(reports.read(f") = 0\n15    open({in_hex('/data/a')}, O_RDONLY) = 3\n")) == []
    assert list(reports.read("14    <... rename resumed>)  = 0\n")) == [("14", renamed, "after")]
    assert list(reports.read(f"15    unlink({in_hex('/data/a')}) = -1 ENOENT (No such file or directory)\n")) == [
        ("15", FileCall("remove", "a"), "before")
    ]


def test_a_simulated_run_counts_its_file_system_calls_and_fires_at_one_of_them():
    fields = {"nodes": 3, "time_limit_s": 1.5, "quiet_s": 0.2, "rate": 40.0, "seed": 1}
    without_faults = execute_in_scratch(prepare_test(fields | {"nemesis": (), "watch_files": True}))
    counts = [operation.count for operation in without_faults.file_operations]
    assert counts == sorted(counts)
    commonest = without_faults.file_operations[-1]
    assert commonest.event == "sync"

    faults = []
    for file in (commonest.file, "no-such-file"):
        trigger = Trigger("sync", file=file, when="after")
        faults.append(PlannedFault(kind="kill", at_s=0.5, duration_s=0.1, target="there", after=trigger))
    events = execute_in_scratch(prepare_test(fields | {"faults": faults})).history.events
    (window,) = fault_windows(events)
    assert window.start_ns >= 0.5e9
    assert window.detail == f"{window.nodes[0]}, just after `{commonest.file}` is synced"


def test_opening_a_file_is_a_creation_only_if_it_does_not_exist(monkeypatch):
    monkeypatch.setattr("os.readlink", lambda _cwd_in_proc: "/data")
    monkeypatch.setattr("os.path.lexists", lambda path: path == "/proc/14/root/data/old")
    reports = StraceParser("/data", NUMBERS)

    def find_events(name, flags):
        line = f"14 openat(AT_FDCWD, {in_hex(name)}, {flags}) = 3\n"
        return {call.event for _, call, _ in reports.read(line)}

    assert find_events("new", "O_WRONLY|O_CREAT") == find_events("new", "O_CREAT|O_TRUNC") == {"create"}
    assert find_events("old", "O_CREAT|O_TRUNC") == {"truncate"}
    assert find_events("old", "O_WRONLY|O_CREAT") == find_events("new", "O_RDONLY") == set()


def test_a_tracer_is_disarmed_even_if_its_node_does_not_respond_at_first():
    class SlowNode(FakeFileWatcher):
        failures_left = 2

        async def watch(self, node, points):
            if not points and self.failures_left:
                self.failures_left -= 1
                raise InfrastructureError("no answer")
            self.held[node] = list(points)
            return []

    async def main():
        faults = [PlannedFault(kind="kill", target="there", after=Trigger("rename"))]
        points = CrashPoints(faults, files, print, lambda: 0, lambda: None, NodePhases(faults))
        async with points.armed(["n1"]):
            await asyncio.sleep(1)
            assert files.held == {"n1": [0]}

    files = SlowNode()
    run_virtual(main())
    assert files.held == {"n1": []}


def test_a_crash_point_of_a_phase_is_armed_before_the_phase_is_caused_and_interrupts_it():
    announced = []
    crash = PlannedFault(kind="kill", target="there", after=Trigger("rename", phase="stop"))

    async def main():
        loop = asyncio.get_running_loop()
        files = FakeFileWatcher()
        phases = NodePhases([crash])
        points = CrashPoints([crash], files, announced.append, lambda: round(loop.time() * 1e9), lambda: None, phases)

        async def stop_slowly(_nodes):
            assert files.held == {"n2": [0]}
            await asyncio.sleep(60)

        async with points.armed(["n1", "n2"]):
            await asyncio.sleep(1)
            assert not announced
            evidence = await asyncio.wait_for(phases.perform(["n2"], "stop", stop_slowly), 1)
            points.on_event(start(points, 0).ok())
        assert evidence.proven

    run_virtual(main())
    assert [(op.f, op.value["node"]) for op in announced] == [(TRIGGERED, "n2")]


@pytest.mark.parametrize(("writes", "phase"), [(0, "start"), (13, "catch-up")])
def test_a_simulated_crash_waits_for_the_phase_that_another_fault_causes(writes, phase):
    cause = PlannedFault(kind="kill", scenario="away", target="follower-1", duration_s=0.5, writes=writes)
    crashes = [
        PlannedFault(kind="kill", duration_s=0.1, target="there", after=Trigger("sync", phase=awaited))
        for awaited in ("start", "catch-up")
    ]
    fields = {"nodes": 3, "time_limit_s": 2.5, "quiet_s": 0.2, "rate": 40.0, "seed": 1, "combine": True}
    finished = execute_in_scratch(prepare_test(fields | {"faults": [cause, *crashes]}))
    away, crash = fault_windows(finished.history.events)
    assert crash.nodes == away.nodes
    assert crash.start_ns >= away.healing_ns
    assert crash.crash_point == Trigger("sync", phase=phase).describe()
    assert finished.crashed_in == {"serving", phase}
    assert finished.result.outcome == "valid"


def test_maintenance_waits_until_its_server_responds(monkeypatch):
    async def find_no_version(*_arguments):
        return None

    monkeypatch.setattr(System, "find_version", find_no_version)
    cluster = Cluster()
    cluster.nodes = ("n1",)
    planned = PlannedFault(kind="etcd-defragment")
    context = FaultContext(planned.kind, planned, "n1", Plan(system="etcd"), cluster, Streams(1).stream("faults"))
    runner = FaultRunner("defragment-1", find_fault(planned.kind), context)
    completion = run_virtual(runner.inject(Op(process=NEMESIS, f="start-etcd-defragment"), ClusterView()))
    assert completion.error == "no-target: n1 does not answer"
    assert runner.active is None


def test_a_phase_that_does_not_exist_is_rejected():
    crash = PlannedFault(kind="kill", after=Trigger("sync", phase="catchup"))
    with pytest.raises(PlanError, match=r"no phase 'catchup'.*catch-up"):
        prepare_test({"faults": [crash]})


def test_a_crash_point_is_rejected_where_servers_cannot_be_traced():
    plan = Plan(on="ssh", faults=(AT_RENAME,))
    with pytest.raises(PlanError, match="The ssh environment has no crash points"):
        validate_faults(plan, {"processes"})
    with pytest.raises(PlanError, match="install strace"):
        validate_faults(plan, {"processes", CRASH_POINTS}, {CRASH_POINTS: "install strace"})


class FakeEnvironment(Environment):
    name = "laptop"
    faults = frozenset({"net", "processes", "disks", CRASH_POINTS})

    def find_unavailable(self, options):
        return {} if options else {"power off": "no disks; run as root"}


def test_undetectable_bugs_are_listed_with_a_remedy():
    power, clock = list_not_tested(FakeEnvironment(), {})
    assert power == "A missing fsync cannot be found here: no disks; run as root."
    assert "clock skew" in clock
    assert "--on docker" in clock
    assert list_not_tested(FakeEnvironment(), {"root": True}) == [clock]


def test_crashes_during_starts_let_the_cluster_serve_after_four_in_a_row():
    async def nemesis(points, files):
        await points._phases.enter(["n1"], "start")
        for index in range(4):
            points.on_event(start(points, index).ok())
        await asyncio.sleep(3)
        points.on_event(Op(process=0, f="write").ok())
        await asyncio.sleep(0.1)

    in_start = PlannedFault(kind="kill", at_s=1.0, target="there", after=Trigger("rename", phase="start"))
    assert run_with_nemesis(nemesis, [in_start] * 5)[0] == (3.0, TRIGGERED, "n1")


def test_no_crash_point_fires_ahead_of_a_delayed_crash():
    async def nemesis(points, files):
        await asyncio.sleep(1.4)

    delayed = PlannedFault(kind="kill", at_s=1.0, target="all", after=Trigger("create", delay_s=0.3))
    assert run_with_nemesis(nemesis, [delayed, AT_RENAME]) == [(1.0, TRIGGERED, "n1")]


@pytest.mark.parametrize(("killed", "expected"), [("n1", [TRIGGERED, WITHDRAWN]), ("n2", [TRIGGERED])])
def test_a_restart_does_not_wait_for_a_crash_point_whose_server_another_fault_has_killed(killed, expected):
    faults = [
        PlannedFault(kind="kill", target="there", after=Trigger("sync", phase="start")),
        PlannedFault(kind="kill"),
    ]
    announced = []

    async def main():
        loop = asyncio.get_running_loop()
        phases = NodePhases(faults)
        await phases.enter(["n1"], "start")
        points = CrashPoints(faults, FakeFileWatcher(), announced.append, lambda: int(loop.time() * 1e9), str, phases)
        points.on_event(start(points, 1).ok({"planned": 1, "nodes": [killed]}))
        async with points.armed(["n1"]):
            await asyncio.sleep(0.1)
            points.on_event(Op(process=NEMESIS, type="invoke", f="stop-kill", value={"planned": 1}))
            await asyncio.sleep(0.1)
            assert [op.f for op in announced] == expected

    run_virtual(main())


def test_a_crash_of_all_nodes_names_the_one_that_reached_the_crash_point():
    crash = PlannedFault(kind="kill", duration_s=0.1, target="all", after=Trigger("sync", "n2"))
    fields = {"nodes": 3, "time_limit_s": 1.0, "quiet_s": 0.2, "rate": 40.0, "seed": 1, "faults": [crash]}
    [fault] = execute_in_scratch(prepare_test(fields)).result.faults
    assert fault.crash_point.endswith(" on n2")
