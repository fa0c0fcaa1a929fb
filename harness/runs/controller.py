"""One whole run, phase by phase, in any environment.

    provision → set up → main → heal → recover → quiet → final reads → collect logs → tear down

Every phase has a deadline. Ctrl-C ends the main phase early: the controller heals the cluster and does the final reads,
and the history is judged. A second Ctrl-C, or SIGTERM, skips to the exit (`base/shutdown.py` limits how long that
takes). Every resource is a context manager, so all are released in reverse, however the run ends. If the system has not
recovered in time after the last fault, the final reads happen all the same, and the history says so.

Judging and reporting come later, from the disk.

Limits: a deadline cannot interrupt code that never awaits.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.harness.archive.store import BLIND_SPOTS_FILE, Run
from splitbrain.harness.base.errors import InfrastructureError, PlanError, SetupError, StoreError
from splitbrain.harness.faults.blind_spots import describe_blind_spot, describe_blind_spots
from splitbrain.harness.faults.crash_points import CrashPoints, counting_file_calls
from splitbrain.harness.faults.fault import end_repeated
from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.faults.nemesis import HEAD_START_S, FaultNemesis
from splitbrain.harness.faults.schedule.drawing import draw_faults
from splitbrain.harness.faults.schedule.overtime import WithOvertime
from splitbrain.harness.faults.schedule.pacing import EpisodeScript
from splitbrain.harness.faults.schedule.recording import exact_plan
from splitbrain.harness.faults.schedule.script import FaultScript, final_script, main_script
from splitbrain.harness.faults.schedule.triggers import ELECTED, POLL_S, TriggerWatch
from splitbrain.harness.faults.targets import needs_leader
from splitbrain.harness.generator import Generator, clients, nemesis, phases, sleep, time_limit
from splitbrain.harness.generator import any_ as either
from splitbrain.harness.generator.steering import HurriedFaults, PausableClients, Steering
from splitbrain.harness.generator.timing import rush_at_faults
from splitbrain.harness.history.answers import AnswerCheck
from splitbrain.harness.history.holders import Holders
from splitbrain.harness.history.op import FINAL_READS, INTERRUPTED, NEMESIS, NOT_WELL, READS_CUT, STOPPED, Op
from splitbrain.harness.history.recorder import Recorder
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.interfaces.options import own_options
from splitbrain.harness.interfaces.protocols import Client, Cluster, MayMissPrograms, Traced
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import FileOperation, PlannedFault
from splitbrain.harness.products.client_programs import CLIENT
from splitbrain.harness.products.fresh_keys import UNSUPPORTED, FreshKeys
from splitbrain.harness.randomness.streams import Streams
from splitbrain.harness.runs.clients_by_node import ClientsByNode
from splitbrain.harness.runs.default_faults import without_clock_faults
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.harness.runs.kept_files import copy_folders
from splitbrain.harness.runs.observer import Observer, find_steering
from splitbrain.harness.runs.quiet_period import ask_node, wait_until_caught_up
from splitbrain.harness.runs.scenario.language import Scenario
from splitbrain.harness.runs.scenario.play import Playback, Player
from splitbrain.harness.runs.server_watch import ServerWatch
from splitbrain.harness.runs.upgrade import RollingUpgrade

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload

DEADLINES_S: Final = {
    "provision": 900.0,
    "heal": 90.0,
    "collect logs": 60.0,
    "tear down": 60.0,
}
LAST_PHASES: Final = ("collect logs", "tear down")
"""Even a run that has to end at once goes through these."""
FINAL_READS_S: Final = 60.0
"""No final read begins after this time. The run does not fail then: what was not read is not verified."""
SWITCH_INTERVAL_S: Final = 0.0003
"""Faults work in threads. After each system call, they wait this long for a busy event loop, instead of 5 ms."""
HASTY_LOGS_S: Final = 2.0
"""Deadline for collecting logs after SIGTERM or the second Ctrl-C."""
STATES_S: Final = 30.0
"""Deadline for asking every node whether its server runs."""


class UnreachableClockError(PlanError):
    """The plan asks for clock faults that the servers would not feel. This shows only once they run."""


@dataclass
class Controller:
    """Drives one run.

    Attributes:
        run: The directory to write to.
        plan, environment, system, workload: What to run, and where.
        observers: Follow the run.
        watch: Called with every event of the main phase. If it returns a violation's description, the phase ends.
        scenario: Supplies the main phase instead of the workload; `playback` says what happened at its steps.
        interrupted: How often the user pressed Ctrl-C.
        abandoned: Whether the run had to end at once.
        problems: The first occurrence of each unexpected error, for the log.
        exact: After the run: its plan with every fault and operation listed, so that it can be run again exactly.
        file_operations: After the main phase: the servers' file calls, rarest first, if the plan traces files.
        started_ns: The environment's clock when the history began.
        judges_sessions: Whether a checker takes each process for one session.
        may_skip_clocks: As in `Test`. If clock faults are skipped, `plan` is replaced.
        recorder: Writes the history; None before it begins.
    """

    run: Run
    plan: Plan
    environment: Environment
    system: System
    workload: Workload
    observers: Sequence[Observer] = ()
    watch: Callable[[Op], str | None] | None = None
    scenario: Scenario | None = None
    playback: Playback = field(default_factory=Playback)
    judges_sessions: bool = False
    may_skip_clocks: bool = False
    violation: str = ""
    interrupted: int = 0
    abandoned: bool = False
    problems: list[str] = field(default_factory=list)
    exact: Plan | None = None
    file_operations: list[FileOperation] = field(default_factory=list)
    started_ns: int = 0
    recorder: Recorder | None = None

    def __post_init__(self) -> None:
        self.settings = own_options(self.plan.options, self.system.name)
        self.patience = self.system.patience
        self._recover_s = self.patience.recover_s
        self._is_cancelled = False
        self._upgrade: RollingUpgrade | None = None
        self._is_real = not isinstance(self.environment, Traced)

    def execute(self) -> None:
        """Run all phases on the environment's event loop, including the teardown.

        Raises:
            InfrastructureError: Docker, SSH, an image or a node failed. What was recorded stays.
        """
        loop = self.environment.new_event_loop()
        asyncio.set_event_loop(loop)
        switch_interval_s = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        try:
            loop.run_until_complete(self._execute(loop))
            loop.run_until_complete(loop.shutdown_asyncgens())
            if isinstance(self.environment, Traced):
                self.run.log("digest", digest=self.environment.digest())
        finally:
            if not isinstance(self.environment, Traced):  # what runs on a simulated loop ends with it
                loop.run_until_complete(end_repeated())
            sys.setswitchinterval(switch_interval_s)
            asyncio.set_event_loop(None)
            loop.close()

    async def _execute(self, loop: asyncio.AbstractEventLoop) -> None:
        task = asyncio.current_task()
        assert task is not None
        stop = asyncio.Event()
        with self._handle_interrupts(loop, stop, task):
            try:
                await self._run(stop)
            except asyncio.CancelledError:
                if not self.abandoned:
                    raise
                self.run.log("abandoned", reason="asked to end at once")

    async def _run(self, stop: asyncio.Event) -> None:
        streams = self.environment.streams() if isinstance(self.environment, Traced) else Streams(self.plan.seed)
        self._enter("provision")
        cluster_context = self.environment.cluster(self.system, self.plan.node_names(), self.settings, self.run.run_id)
        async with _enter_with_deadlines(
            cluster_context, DEADLINES_S["provision"], DEADLINES_S["tear down"]
        ) as cluster:
            try:
                with _reporting_full_disk(cluster):
                    await self._test(cluster, streams, stop)
            finally:
                await self.system.close_clients()
                await self._collect_logs(cluster)
                self._enter("tear down")

    async def _test(self, cluster: Cluster, streams: Streams, stop: asyncio.Event) -> None:
        self._enter("set up")
        faults = draw_faults(self.plan, streams)
        has_episodes = any(fault.episode for fault in faults)
        elected = self.system.events.get(ELECTED, "") if has_episodes else ""
        servers = ServerWatch(self.system, cluster)
        leaders = Leaders(cluster, servers.situation, elected)  # in time to read the first election
        async with _deadline("set up", self.patience.start_s + 5.0):
            await self.system.wait_ready(cluster, self.settings, self.patience.start_s)
            if identity := await self.system.identity(cluster):
                self.run.write("product.json", msgspec.json.format(msgspec.json.encode(identity), indent=2) + b"\n")
        if missed := await self._check_clocks(cluster):
            faults = draw_faults(self.plan, Streams(self.plan.seed))
        self._write_blind_spots(missed)
        for observer in self.observers:
            observer.on_cluster(cluster)
        holders = Holders(lambda process: _home(cluster, process % self.plan.concurrency))
        head_start_s = HEAD_START_S if self._has_rushes(faults) else 0.0
        fault_nemesis = FaultNemesis(self.plan, faults, cluster, leaders.situation, holders.node, head_start_s)
        triggered = any(fault.after is not None for fault in faults)
        leader = await self.system.leader(cluster) if triggered else None
        self.recorder = recorder = Recorder(
            self.run.history_path, self.workload.header(self.plan), self.environment.now_ns
        )
        recorder.listeners += [observer.on_event for observer in self.observers]
        recorder.listeners.append(holders.event)
        if isinstance(self.environment, Traced):
            recorder.listeners.append(self.environment.note)
        if self.watch is not None:
            recorder.listeners.append(lambda op: self._look_for_violation(op, stop))
        self.started_ns = self.environment.now_ns()
        servers.begin()
        if self._is_real:
            self._recover_s = max(self._recover_s, servers.restart_s)
        self.run.log("history", clock_ns=self.started_ns)  # relates the times of the nodes' logs to the history
        interpreter = self._create_interpreter(recorder, cluster, fault_nemesis, streams)
        try:
            if self.scenario is not None:
                await self._play(self._create_player(self.scenario, recorder, cluster, streams), interpreter, stop)
                await self._finish(cluster, interpreter, recorder)
            else:
                if self.plan.upgrade_options:
                    self._upgrade = RollingUpgrade(
                        self.plan,
                        self.system,
                        cluster,
                        fault_nemesis,
                        leaders.situation,
                        recorder.record,
                        shifts_clocks="clocks" in self.environment.needs and not missed,
                    )
                    await self._upgrade.begin()
                triggers = self._watch_triggers(faults, leader, leaders, cluster, recorder, interpreter)
                async with self._follow_leader(leaders, faults, recorder, interpreter):
                    await self._follow_workload(interpreter, faults, fault_nemesis, triggers, stop)
                final_index = await self._finish(cluster, interpreter, recorder)
                self.exact = exact_plan(self.plan, faults, recorder.events, final_index)
            open_client = partial(self._open_client, cluster, Streams(self.plan.seed), process=0, hops=False)
            await servers.record_final_states(
                recorder, partial(ask_node, open_client, timeout_s=self.plan.op_timeout_s)
            )
        finally:
            try:
                servers.write(self.run)
                self._close_history(recorder)  # before any wait, which a signal could end
            finally:
                await interpreter.close()
            self.problems.extend(interpreter.problems)
            for problem in interpreter.problems:
                self.run.log("problem", text=problem)

    def _close_history(self, recorder: Recorder) -> None:
        if self.abandoned:
            recorder.record(Op(process=NEMESIS, type="info", f=INTERRUPTED, value="the run was told to end at once"))
        recorder.close()

    async def _check_clocks(self, cluster: Cluster) -> str:
        """If clock faults would miss the servers, take them out of the plan, and return why; else return "".

        Raises:
            UnreachableClockError: They were asked for.
        """
        if "clocks" not in self.environment.needs or not isinstance(cluster.clocks, MayMissPrograms):
            return ""
        reason = await cluster.clocks.why_missed()
        if not reason:
            return ""
        plan = without_clock_faults(self.plan) if self.may_skip_clocks else None
        if plan is None:
            raise UnreachableClockError(f"The {self.plan.on} environment cannot inject clock faults: {reason}.")
        logging.getLogger("faults").warning("This run leaves out clock faults: %s.", reason)
        self.plan = plan
        self.run.write("plan.json", plan.to_json())
        return reason

    def _write_blind_spots(self, missed_clocks: str) -> None:
        """Record which classes of bugs this environment and this client cannot show."""
        sentences = describe_blind_spots(self.environment, self.plan.options) if self._is_real else []
        if missed_clocks:
            sentences.append(describe_blind_spot("clock", missed_clocks))
        if left_out := self._find_left_out():
            sentences.append(_describe_left_out(self.plan, left_out))
        if sentences:
            self.run.write(BLIND_SPOTS_FILE, "\n".join(sentences).encode())

    def _follow_leader(
        self, leaders: Leaders, faults: Sequence[PlannedFault], recorder: Recorder, interpreter: Interpreter
    ) -> AbstractAsyncContextManager[None]:
        """While inside, record each new leader: if episodes wait for one, or if faults aim at one that nobody names."""
        has_episodes = any(fault.episode for fault in faults)
        may_need_inference = self._is_real and any(map(needs_leader, faults))
        if not has_episodes and not may_need_inference:
            return nullcontext()
        recorder.listeners.append(leaders.event)
        return leaders.follow(lambda op: interpreter.announce(recorder.record(op)), is_optional=not has_episodes)

    @asynccontextmanager
    async def _watch_triggers(
        self,
        faults: Sequence[PlannedFault],
        leader: str | None,
        leaders: Leaders,
        cluster: Cluster,
        recorder: Recorder,
        interpreter: Interpreter,
    ) -> AsyncIterator[TriggerWatch | None]:
        """While inside, count file calls and the events that faults wait for; None if nothing is counted."""
        if all(fault.after is None for fault in faults) and not self.plan.watch_files:
            yield None
            return
        watch = TriggerWatch(faults, self.system.events, interpreter.announce, recorder.elapsed_ns, leader)
        recorder.listeners.append(watch.client_event)
        watch.begin(cluster)

        async def poll() -> None:
            while True:
                watch.polled(await self.system.leader(cluster))
                await asyncio.sleep(POLL_S)

        polling = asyncio.create_task(poll()) if watch.wants_polling() else None
        try:
            async with AsyncExitStack() as stack:
                if self.plan.traces_files:
                    await stack.enter_async_context(counting_file_calls(cluster, self.file_operations))
                if cluster.files is not None:
                    announce = interpreter.announce
                    points = CrashPoints(
                        faults, cluster.files, announce, recorder.elapsed_ns, lambda: leaders.leader or watch.leader
                    )
                    recorder.listeners.append(points.on_event)
                    await stack.enter_async_context(points.armed(cluster.nodes))
                yield watch
            if self.plan.traces_files:
                with suppress(StoreError):  # a full disk must not cost the final reads
                    self.run.write("files.json", msgspec.json.format(msgspec.json.encode(self.file_operations)) + b"\n")
        finally:
            watch.end()
            if polling is not None:
                polling.cancel()

    async def _follow_workload(
        self,
        interpreter: Interpreter,
        faults: Sequence[PlannedFault],
        fault_nemesis: FaultNemesis,
        triggers: AbstractAsyncContextManager[TriggerWatch | None],
        stop: asyncio.Event,
    ) -> None:
        """Run the main phase with the workload's operations and the plan's faults. Then heal."""
        plan = self.plan
        slack_s = plan.op_timeout_s + 120.0
        upgrade = nullcontext() if self._upgrade is None else self._upgrade.rolling(interpreter.announce, stop)
        async with self._main(2 * plan.time_limit_s + slack_s, stop), triggers as watch, upgrade:
            steering = find_steering(self.observers)
            main = _main_phase(plan, self._work(faults), faults, self._script(faults), steering, is_real=self._is_real)
            await interpreter.run(main, stop=stop, impatient=self.workload.roles(plan).impatient)
        self._enter("heal")
        async with _deadline("heal", DEADLINES_S["heal"]):
            if watch is not None and (overdue := fault_nemesis.overdue_ops(watch.struck)):
                await interpreter.run(phases(*overdue))
            await interpreter.run(phases(*fault_nemesis.lifting_ops()))
            await fault_nemesis.heal()

    def _has_rushes(self, faults: Sequence[PlannedFault]) -> bool:
        """Whether clients hurry at each fault. A simulation needs no luck: its triggers can aim at a message."""
        return self._is_real and self.plan.operations is None and any(fault.episode for fault in faults)

    def _find_left_out(self) -> frozenset[str]:
        """The workload's optional operations that the system lacks, or that its client program has not offered."""
        return self.workload.optional_operations.difference(self.system.find_operations() or ())

    def _work(self, faults: Sequence[PlannedFault]) -> Generator:
        """The generator of the clients' operations."""
        plan = self.plan
        if plan.operations is not None:
            listed = clients(main_script(plan.operations, plan.concurrency))
            # Drawn readers go on until the time limit. The final heal must not come earlier if they are listed.
            return either(listed, sleep(plan.time_limit_s)) if self.workload.roles(plan).readers else listed
        work = self.workload.without(self._find_left_out()).paced(plan)
        return rush_at_faults(work) if self._has_rushes(faults) else work

    def _script(self, faults: Sequence[PlannedFault]) -> Generator:
        """The generator that starts and stops the faults."""
        if not faults:
            return None
        plan = self.plan
        # Only on real nodes does it take time to inject, prove and lift a fault.
        keeps_pauses = plan.faults is None and self._is_real
        single = FaultScript.of(faults, plan.combine, elect_s=self.patience.elect_s, keeps_pauses=keeps_pauses)
        if not any(fault.episode for fault in faults):
            return nemesis(single)
        episodes = EpisodeScript.of(faults, self.patience, plan.time_limit_s)  # it sees the clients' events, too
        return episodes if all(fault.episode for fault in faults) else either(episodes, nemesis(single))

    async def _play(self, player: Player, interpreter: Interpreter, stop: asyncio.Event) -> None:
        """Run the main phase with the steps of a scenario. Then heal."""
        async with self._main(player.longest_s(), stop):
            await player.play(stop)
        interpreter.skip_processes(player.processes)
        self._enter("heal")
        async with _deadline("heal", DEADLINES_S["heal"]):
            await player.heal()

    @asynccontextmanager
    async def _main(self, deadline_s: float, stop: asyncio.Event) -> AsyncIterator[None]:
        """The main phase. If it is stopped early, the history says why."""
        assert self.recorder is not None
        self._enter("main")
        try:
            async with _deadline("main", deadline_s):
                yield
        finally:
            self.watch = None
            if stop.is_set() and not self.abandoned:
                self.recorder.record(Op(process=NEMESIS, type="info", f=INTERRUPTED, value=self._describe_stop()))

    def _describe_stop(self) -> str:
        """Why the main phase ended early. Without the prefix `STOPPED`, it counts as the user's interruption."""
        if self.violation:
            return f"{STOPPED}{self.violation}"
        if self._upgrade is not None and not self.interrupted:
            return f"{STOPPED}the upgrade failed."
        return "the main phase ended early"

    async def _finish(self, cluster: Cluster, interpreter: Interpreter, recorder: Recorder) -> int:
        """Wait until the healed cluster is quiet, and do the final reads. Returns the index of their first event."""
        plan = self.plan
        await self._recover(cluster, recorder)
        await self._wait_until_quiet(cluster, recorder)
        if self._upgrade is not None:
            await self._upgrade.confirm_last()
        self._enter("final reads")
        recorder.record(Op(process=NEMESIS, type="info", f=FINAL_READS))
        final_index = len(recorder.events)
        if plan.operations is not None:
            reads = final_script(plan.operations, plan.concurrency)
        else:
            reads = self.workload.final_reads(plan, recorder.events)
        time_is_up = asyncio.Event()
        timer = asyncio.get_running_loop().call_later(FINAL_READS_S, time_is_up.set)
        try:
            await interpreter.run(clients(reads), stop=time_is_up)
        finally:
            timer.cancel()
        if time_is_up.is_set():
            reason = f"they were stopped after {FINAL_READS_S:g} s"
            recorder.record(Op(process=NEMESIS, type="info", f=READS_CUT, value=reason))
        return final_index

    async def _wait_until_quiet(self, cluster: Cluster, recorder: Recorder) -> None:
        """Give the nodes time to catch up. Virtual time costs nothing, so a simulation waits the whole period."""
        self._enter("quiet")
        plan = self.plan
        latest = None if isinstance(self.environment, Traced) else self.workload.find_latest_write(recorder.events)
        if latest is None or not plan.quiet_s:
            await asyncio.sleep(plan.quiet_s)
            return
        open_client = partial(self._open_client, cluster, Streams(plan.seed), process=0, hops=False)
        await wait_until_caught_up(cluster.nodes, open_client, latest, plan.quiet_s, plan.op_timeout_s, self._recover_s)

    async def _recover(self, cluster: Cluster, recorder: Recorder) -> None:
        """Wait until the system is ready again. If it isn't in time, record that and go on.

        Raises:
            InfrastructureError: A node is gone or cannot be reached, so the system cannot recover.
        """
        self._enter("recover")
        patience_s = self._recover_s
        try:
            async with asyncio.timeout(patience_s + 5.0):
                await self.system.wait_ready(cluster, self.settings, patience_s)
        except (InfrastructureError, OSError, TimeoutError) as error:
            why = str(error) or f"it did not say why within {patience_s:g} s"
            why = why.rstrip(".") + "."
            why += await _describe_stopped_servers(cluster)
            recorder.record(Op(process=NEMESIS, type="info", f=NOT_WELL, value=why))

    def _look_for_violation(self, op: Op, stop: asyncio.Event) -> None:
        """End the main phase at a violation. A watch that fails is switched off, and the run goes on."""
        if self.watch is None or stop.is_set():
            return
        try:
            self.violation = self.watch(op) or ""
        except Exception as error:
            self.watch = None
            self.problems.append(f"The watch for violations failed: {type(error).__name__}: {error}")
            self.run.log("problem", text=self.problems[-1])
        if self.violation:
            stop.set()

    def _open_client(
        self, cluster: Cluster, streams: Streams, home: str, process: int, *, hops: bool, timeout_s: float | None = None
    ) -> Client:
        """`hops`: whether operations name nodes in order to test replicas, and not only in the final reads."""
        options = self.settings | {"deadline_s": timeout_s or self.plan.op_timeout_s, "hops": hops}
        seed = streams.stream(f"client/{process}").getrandbits(32)
        client = self.system.client(cluster, home, options, seed)
        if cluster.key_prefix:
            return FreshKeys(client, cluster.key_prefix)
        if self.system.may_hold_old_data and not self.workload.operations & UNSUPPORTED:
            return FreshKeys(client, f"{self.run.run_id}-")
        return client

    def _create_player(self, scenario: Scenario, recorder: Recorder, cluster: Cluster, streams: Streams) -> Player:
        return Player(
            scenario=scenario,
            system=self.system,
            cluster=cluster,
            recorder=recorder,
            open_client=partial(self._open_client, cluster, streams, hops=True),
            answers=AnswerCheck(self.workload.header(self.plan)),
            playback=self.playback,
        )

    def _create_interpreter(
        self, recorder: Recorder, cluster: Cluster, fault_nemesis: FaultNemesis, streams: Streams
    ) -> Interpreter:
        # Opening a client program anew at another node would end a session that a checker takes to go on.
        has_programs = bool(self.plan.options.get(CLIENT.name))
        hops = self.workload.hops or (has_programs and self.judges_sessions)

        def open_client(worker: int, process: int) -> Client:
            timeout_s = interpreter.timeouts.seconds(worker, process)
            open_at = partial(self._open_client, cluster, streams, process=process, hops=hops, timeout_s=timeout_s)
            if hops or self.system.follows_node:  # a session that hops must stay with one client
                return open_at(_home(cluster, worker))
            return ClientsByNode(open_at, _home(cluster, worker))

        interpreter = Interpreter(
            recorder,
            concurrency=self.plan.concurrency,
            open_client=open_client,
            nemesis=fault_nemesis,
            random=streams.stream("generator"),
            op_timeout_s=self.plan.op_timeout_s,
            answers=AnswerCheck(self.workload.header(self.plan)),
        )
        return interpreter

    async def _collect_logs(self, cluster: Cluster) -> None:
        self._enter("collect logs")
        try:
            async with asyncio.timeout(HASTY_LOGS_S if self.abandoned else DEADLINES_S["collect logs"]):
                await cluster.collect_logs(self.run.path / "nodes")
                if self.system.kept_folders and cluster.members is not None:
                    await copy_folders(cluster.members.nodes, self.system.kept_folders, self.run.path / "nodes")
        except (InfrastructureError, OSError, TimeoutError) as error:  # must not hide an error of the run itself
            self.run.log("logs-missing", reason=str(error) or type(error).__name__)

    def _enter(self, phase: str) -> None:
        if self._is_cancelled and phase not in LAST_PHASES:
            raise asyncio.CancelledError  # the first one was swallowed, as some libraries do
        self.run.log("phase", name=phase)
        for observer in self.observers:
            observer.on_phase(phase)

    @contextmanager
    def _handle_interrupts(
        self, loop: asyncio.AbstractEventLoop, stop: asyncio.Event, task: asyncio.Task[Any]
    ) -> Iterator[None]:
        """The first Ctrl-C ends the main phase. The second one, or SIGTERM, cancels the run, but not its teardown."""

        def cancel() -> None:
            self._is_cancelled = True
            stop.set()
            task.cancel()

        def interrupt(number: int, _frame: object) -> None:
            self.interrupted += 1
            if number == signal.SIGINT and self.interrupted == 1:
                loop.call_soon_threadsafe(stop.set)
            elif not self.abandoned:
                self.abandoned = True
                loop.call_soon_threadsafe(cancel)

        previous = {number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)


def _home(cluster: Cluster, worker: int) -> str:
    """The node that a worker's clients connect to first."""
    return cluster.nodes[worker % len(cluster.nodes)]


def _main_phase(
    plan: Plan,
    work: Generator,
    faults: Sequence[PlannedFault],
    script: Generator,
    steering: Steering | None,
    *,
    is_real: bool,
) -> Generator:
    """Build the generator of the main phase: client operations and faults side by side, until the time limit."""
    if steering is not None:
        work = PausableClients(work, steering)
        script = HurriedFaults(script, steering) if script else None
    drawn = frozenset(fault.kind for fault in faults if fault.is_timed and plan.faults is None)
    if any(fault.episode for fault in faults):
        # The final heal must come at the same time whether operations are drawn or listed, or the run would not repeat.
        script = either(script, sleep(plan.time_limit_s))
    limited = time_limit(plan.time_limit_s, either(work, script))
    return WithOvertime(limited, drawn, awaits_injection=is_real, awaits_upgrade=bool(plan.upgrade_options))


async def _describe_stopped_servers(cluster: Cluster) -> str:
    """Which servers don't run although every fault was lifted, as " Servers: n2 stopped."; "" if all run.

    Raises:
        InfrastructureError: Some nodes don't answer, so the system is not to blame.
    """
    if cluster.processes is None:
        return ""
    async with _deadline("recover", STATES_S):
        states = await asyncio.gather(
            *(cluster.processes.state(node) for node in cluster.nodes), return_exceptions=True
        )
    errors = [str(state) for state in states if isinstance(state, BaseException)]
    if errors:
        raise InfrastructureError(" ".join(errors))
    stopped = [f"{node} {state}" for node, state in zip(cluster.nodes, states, strict=True) if state != "running"]
    return f" Servers: {', '.join(stopped)}." if stopped else ""


@contextmanager
def _reporting_full_disk(cluster: Cluster) -> Iterator[None]:
    """Fail if the host's disk has filled up. That also explains any other error."""
    try:
        yield
    except Exception:
        if not cluster.find_full_disk():
            raise
    if full_disk := cluster.find_full_disk():
        raise InfrastructureError(full_disk)


@asynccontextmanager
async def _deadline(phase: str, seconds: float) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        what = "cluster was not ready" if phase == "set up" else f"phase {phase!r} was not over"
        raise SetupError(f"The {what} after {seconds:g} s.") from error


@asynccontextmanager
async def _enter_with_deadlines(context: Any, enter_s: float, leave_s: float) -> AsyncIterator[Cluster]:
    """Enter and leave a cluster, each with its own deadline."""
    async with _deadline("provision", enter_s):
        cluster = await context.__aenter__()
    try:
        yield cluster
    finally:
        async with _deadline("tear down", leave_s):
            await context.__aexit__(*sys.exc_info())


def _describe_left_out(plan: Plan, operations: frozenset[str]) -> str:
    """Say which operations were not sent, and why."""
    names = " or ".join(sorted(operations))
    if plan.options.get(CLIENT.name):
        return f'No {names} was sent: the client lists none among its "operations".'
    return f"No {names} was sent: {plan.system} has no such operation."
