"""The controller on an in-memory environment: it runs the phases in order, cleans up, and keeps the history."""

import asyncio
import os
import signal
from contextlib import asynccontextmanager, nullcontext

import pytest

from splitbrain.archive.store import create_run
from splitbrain.base.errors import InfrastructureError, SetupError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.reader import read_history
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.controller import Controller
from splitbrain.harness.runs.monitors import early_stop
from splitbrain.harness.runs.observer import Observer
from splitbrain.history.op import ENDED_EARLY, FINAL_READS, FINAL_READS_TIMED_OUT, OBSERVATIONS
from splitbrain.interfaces.environment_kind import Environment, environment_traits
from splitbrain.interfaces.lifecycle import DEFAULT_LIMITS_S
from splitbrain.interfaces.protocols import Cluster
from splitbrain.interfaces.system import System
from splitbrain.observations.servers import ServerExit, find_unready, read_servers
from splitbrain.plan import Plan
from splitbrain.workloads.register import WORKLOAD
from tests.support import idle_time

SETTINGS = {option.name: option.default for option in WORKLOAD.options}
PHASES = [
    "provision",
    "set up",
    "main",
    "heal",
    "recover",
    "quiet",
    "final reads",
    "confirm",
    "collect logs",
    "tear down",
]


class FakeProcesses:
    def __init__(self):
        self.states = {}

    async def kill(self, node):
        self.states[node] = "stopped"

    async def start(self, node):
        self.states[node] = "running"

    async def pause(self, node):
        self.states[node] = "paused"

    async def resume(self, node):
        self.states[node] = "running"

    async def state(self, node):
        return self.states.get(node, "running")


class FakeCluster(Cluster):
    def __init__(self, nodes):
        self.nodes = tuple(nodes)
        self.net = None
        self.clocks = None
        self.disks = None
        self.processes = FakeProcesses()
        self.logs_fail = False

    def address(self, node):
        return node, 7000

    async def collect_logs(self, directory):
        if self.logs_fail:
            raise InfrastructureError("The node n1 does not answer.")
        for node in self.nodes:
            (directory / node).mkdir(parents=True)
            (directory / node / "server.log").write_text("hello\n")


class FakeEnvironment(Environment):
    name = "memory"
    faults = frozenset({"processes"})

    def __init__(self):
        self.made = []
        self.undone = []
        self.provision_error = None
        self.logs_fail = False

    def new_event_loop(self):
        self.loop = idle_time.IdleTimeLoop()
        return self.loop

    def now_ns(self):
        return round(self.loop.time() * 1e9)

    @asynccontextmanager
    async def cluster(self, system, nodes, options, run_id):
        if self.provision_error:
            raise self.provision_error
        cluster = FakeCluster(nodes)
        cluster.logs_fail = self.logs_fail
        self.made.append(cluster)
        try:
            yield cluster
        finally:
            self.undone.append(cluster)


class FakeClient:
    def __init__(self, values, opened):
        self.values = values
        opened.append(self)
        self.closed = False

    async def invoke(self, op):
        if op.f == "write":
            self.values[op.key] = op.value
        elif op.f == "cas":
            if self.values.get(op.key) != op.value[0]:
                return op.fail("mismatch", [*op.value, self.values.get(op.key)])
            self.values[op.key] = op.value[1]
        await asyncio.sleep(0)
        value = self.values.get(op.key) if op.f == "read" else op.value
        return op.ok(value=value)

    async def close(self):
        self.closed = True


class FakeSystem(System):
    name = "memory"
    operations = frozenset({"read", "write", "cas"})
    options = ()

    def __init__(self):
        self.values = {}
        self.clients = []
        self.ready_error = None

    def client(self, cluster, home, options, seed):
        return FakeClient(self.values, self.clients)

    async def wait_ready(self, cluster, options, timeout_s):
        if self.ready_error:
            raise self.ready_error

    async def leader(self, cluster):
        return "n1"


class RecordingObserver(Observer):
    def __init__(self):
        self.phases = []
        self.events = []

    def on_phase(self, name):
        self.phases.append(name)

    def on_event(self, op):
        self.events.append(op)


@pytest.fixture
def make_controller(tmp_path, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.runs.probes.SILENCE_S", 0.1)

    monkeypatch.setattr("splitbrain.interfaces.lifecycle.Lifecycle.grace_s", 0.0)
    monkeypatch.setitem(DEFAULT_LIMITS_S, "recovery", 0.5)

    def build(**changes):
        settings = {"nemesis": (), "nodes": 3, "rate": 300.0, "time_limit_s": 0.5, "quiet_s": 0.05, "seed": 1} | changes
        plan = Plan(**settings, options=dict(SETTINGS))
        run = create_run(tmp_path, plan)
        system = FakeSystem()
        test = Test(plan, system, system, WORKLOAD, environment_traits("local"), checkers=())
        return Controller(test, FakeEnvironment(), run, [RecordingObserver()])

    return build


def test_a_run_goes_through_its_phases_and_undoes_everything(make_controller):
    controller = make_controller(nemesis=("kill",), interval_s=0.1, duration_s=0.1)
    controller.execute()
    assert controller.observers[0].phases == PHASES
    assert controller.environment.undone == controller.environment.made
    assert all(client.closed for client in controller.test.system.clients)
    assert (controller.directory.path / "nodes" / "n2" / "server.log").read_text() == "hello\n"
    history = read_history(controller.directory.history_path)
    assert list(history.events) == controller.observers[0].events
    assert history.header.model == "cas-register"
    kinds = {event.f for event in history.events}
    assert {"read", "write", "cas", "start-kill", "stop-kill"} <= kinds


def test_the_last_faults_are_healed_before_the_final_reads(make_controller):
    controller = make_controller(nemesis=("kill",), interval_s=0.05, duration_s=30.0)
    controller.execute()
    events = read_history(controller.directory.history_path).events
    healed = max(event.index for event in events if event.f == "stop-kill" and event.type == "ok")
    assert [event.f for event in events[healed + 1 :] if not event.is_client() and event.f not in OBSERVATIONS] == [
        FINAL_READS
    ]
    assert any(event.f == "read" for event in events[healed + 1 :])
    assert set(controller.environment.made[0].processes.states.values()) == {"running"}


def test_every_written_key_is_read_last(make_controller):
    controller = make_controller()
    controller.execute()
    events = read_history(controller.directory.history_path).events
    written = {event.key for event in events if event.f in ("write", "cas")}
    assert {event.key for event in events[-2 * 10 * len(written) :] if event.f == "read"} == written


def test_a_cluster_that_cannot_be_created_is_an_infrastructure_error(make_controller):
    controller = make_controller()
    controller.environment.provision_error = InfrastructureError("There is no engine.")
    with pytest.raises(InfrastructureError, match="There is no engine"):
        controller.execute()
    assert controller.observers[0].phases == ["provision"]


def test_a_system_that_does_not_come_up_still_leaves_its_logs_and_nothing_else(make_controller):
    controller = make_controller()
    controller.test.system.ready_error = SetupError("No leader within 85 s.")
    with pytest.raises(SetupError, match="No leader"):
        controller.execute()
    assert controller.observers[0].phases == ["provision", "set up", "collect logs", "tear down"]
    assert controller.environment.undone == controller.environment.made
    assert (controller.directory.path / "nodes" / "n1" / "server.log").exists()


def test_a_run_completes_even_if_its_logs_cannot_be_collected(make_controller):
    controller = make_controller()
    controller.environment.logs_fail = True
    controller.execute()
    assert controller.observers[0].phases == PHASES
    assert "logs-missing" in (controller.directory.path / "log.jsonl").read_text()


class InterruptingObserver(RecordingObserver):
    """Presses Ctrl-C `times` times during a phase."""

    def __init__(self, phase, times):
        super().__init__()
        self.phase = phase
        self.presses_left = times

    def on_event(self, op):
        super().on_event(op)
        if self.phases[-1] == self.phase and self.presses_left:
            self.presses_left -= 1
            os.kill(os.getpid(), signal.SIGINT)


def test_the_first_interrupt_ends_the_main_phase_but_keeps_the_final_reads(make_controller):
    controller = make_controller(time_limit_s=60.0)
    controller.observers = [InterruptingObserver("main", 1)]
    controller.execute()
    assert controller.environment.loop.time() < 10
    assert controller.observers[0].phases == PHASES
    assert controller.interrupts.count == 1
    events = read_history(controller.directory.history_path).events
    assert [op.value for op in events if op.f == "interrupted"] == ["the main phase ended early"]
    assert controller.environment.undone == controller.environment.made


def test_the_second_interrupt_goes_straight_to_the_exit(make_controller):
    controller = make_controller(time_limit_s=60.0)
    controller.observers = [InterruptingObserver("main", 2)]
    controller.execute()
    phases = controller.observers[0].phases
    assert phases[-2:] == ["collect logs", "tear down"]
    assert "final reads" not in phases
    assert controller.environment.undone == controller.environment.made
    assert len(read_history(controller.directory.history_path).events) == len(controller.observers[0].events)


def test_the_signal_handlers_are_restored(make_controller):
    before = signal.getsignal(signal.SIGINT)
    make_controller().execute()
    assert signal.getsignal(signal.SIGINT) is before


def test_a_violation_ends_the_main_phase_and_the_later_phases_still_run(make_controller, monkeypatch):
    def find_violation(op):
        if op.index == 9:
            return "linearizability was broken by operation 7: a sentence."
        return None

    controller = make_controller(time_limit_s=60.0)
    monkeypatch.setattr(early_stop, "watch_for_violation", lambda *_: nullcontext(find_violation))
    controller.monitors = [early_stop.StopAtViolation]
    controller.execute()
    assert controller.environment.loop.time() < 10
    assert controller.observers[0].phases == PHASES
    events = read_history(controller.directory.history_path).events
    (stopped,) = [op for op in events if op.f == ENDED_EARLY]
    assert stopped.value == "linearizability was broken by operation 7: a sentence."
    assert any(op.f == "read" for op in events[stopped.index :])


def test_a_watch_that_fails_is_disabled_and_the_run_continues(make_controller, monkeypatch):
    def watch(_op):
        raise ValueError("oh")

    controller = make_controller()
    monkeypatch.setattr(early_stop, "watch_for_violation", lambda *_: nullcontext(watch))
    controller.monitors = [early_stop.StopAtViolation]
    controller.execute()
    assert "The watch for violations failed: ValueError: oh" in controller.controls.interpreter.problems
    assert ENDED_EARLY not in {op.f for op in read_history(controller.directory.history_path).events}


@pytest.mark.parametrize("ready", [True, False])
def test_a_cluster_that_serves_nothing_after_the_last_fault_was_not_tested(make_controller, ready):
    class KillingObserver(RecordingObserver):
        def on_phase(self, name):
            super().on_phase(name)
            if name == "heal":
                for part in (controller.test.system, *controller.test.system.clients):
                    part.values = None  # so that each operation raises
                controller.test.system.ready_error = None if ready else SetupError("no answer from n1.")

    controller = make_controller()
    controller.observers = [KillingObserver()]
    controller.execute()
    plan = controller.test.plan
    history = read_history(controller.directory.history_path)
    result = analyze(history, [], Budget(10), RunFacts(plan, read_servers(history.events)))
    assert result.outcome == "untested"
    assert "final reads succeeded" in result.reason


def test_a_system_that_has_not_recovered_is_still_read_and_the_result_notes_it(make_controller):
    controller = make_controller()
    ready = controller.test.system.wait_ready
    timeouts = []

    async def wait_ready(cluster, options, timeout_s):
        timeouts.append(timeout_s)
        if len(timeouts) > 1:
            raise SetupError("n3 was still behind n1.")
        await ready(cluster, options, timeout_s)

    controller.test.system.wait_ready = wait_ready
    controller.execute()
    history = read_history(controller.directory.history_path)
    index = find_unready(history.events).index
    assert history.events[index].value["problem"] == "n3 was still behind n1"
    assert any(op.f == "read" and op.type == "ok" for op in history.events[index:])
    assert controller.observers[0].phases == PHASES
    plan = controller.test.plan
    result = analyze(history, WORKLOAD.checkers(plan), Budget(10), RunFacts(plan, read_servers(history.events)))
    assert result.outcome == "valid"
    assert "had not recovered when the final reads began" in result.truncated
    assert "n3 was still behind n1" in result.truncated


@pytest.mark.parametrize("gone", [True, False])
def test_a_lost_node_is_an_infrastructure_error_but_a_stopped_server_is_only_recorded(make_controller, gone):
    controller = make_controller()
    timeouts = []

    async def wait_ready(cluster, options, timeout_s):
        timeouts.append(timeout_s)
        if len(timeouts) > 1:
            cluster.processes.states["n2"] = "stopped"
            if gone:
                cluster.processes.state = unreachable
            raise SetupError("no answer from n2.")

    async def unreachable(node):
        if node == "n2":
            raise InfrastructureError("n2: its container is no longer running.")
        return "running"

    controller.test.system.wait_ready = wait_ready
    if gone:
        with pytest.raises(InfrastructureError, match="n2: its container is no longer running"):
            controller.execute()
    else:
        controller.execute()
        unready = find_unready(read_history(controller.directory.history_path).events)
        assert unready.value["problem"] == "no answer from n2. Servers: n2 stopped"
    assert controller.environment.undone == controller.environment.made


async def hang(_client, _op):
    await asyncio.Event().wait()


def test_faults_are_healed_at_the_time_limit_while_clients_still_wait(make_controller, monkeypatch):
    monkeypatch.setattr(FakeClient, "invoke", hang)
    monkeypatch.setattr("splitbrain.harness.runs.driver.FINAL_READS_S", 0.1)
    monkeypatch.setattr("splitbrain.harness.runs.driver.FINAL_READS_SHARE", 0)
    controller = make_controller(nemesis=("kill",), interval_s=0.05, duration_s=30.0, op_timeout_s=1.5, concurrency=2)
    controller.execute()
    completions = [op.f for op in controller.controls.recorder.events if op.type != "invoke"]
    assert completions[:2] == ["start-kill", "stop-kill"]


@pytest.mark.parametrize("is_normal", [False, True])
def test_a_search_ends_soon_after_its_servers_have_crashed(make_controller, monkeypatch, is_normal):
    for limit in ("monitors.early_stop.EXIT_POLL_S", "monitors.early_stop.AFTER_EXIT_S", "driver.DEAD_READS_S"):
        monkeypatch.setattr(f"splitbrain.harness.runs.{limit}", 0.1)
    exits = []
    monkeypatch.setattr(FakeCluster, "list_exits", lambda _cluster: exits)
    controller = make_controller(time_limit_s=1.5, op_timeout_s=0.2)
    controller.monitors = [early_stop.StopAtCrash]

    class CrashingObserver(Observer):
        def on_phase(self, name):
            if name != "main":
                return
            now_s = asyncio.get_running_loop().time()
            for node in ("n1", "n2"):
                exits.append(
                    ServerExit(node=node, code=1, last_lines="", is_normal=is_normal, started_s=0, noticed_s=now_s)
                )
                if not is_normal:
                    controller.environment.made[0].processes.states[node] = "stopped"
                    monkeypatch.setattr(FakeClient, "invoke", hang)

    controller.observers = [CrashingObserver()]
    controller.execute()
    notes = [op.value for op in controller.controls.recorder.events if op.f in (ENDED_EARLY, FINAL_READS_TIMED_OUT)]
    crashed = ["the server of n1 exited.", "none succeeded in 0.1 s without n1, n2"]
    assert notes == ([] if is_normal else crashed)
