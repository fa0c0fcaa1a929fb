"""Drives one run through its phases, in any environment.

    provision → set up → main → heal → recover → quiet → final reads → collect logs → tear down

Every phase has a deadline. Ctrl-C ends the main phase early: the controller still heals the cluster and does the final
reads. A second Ctrl-C, or SIGTERM, skips to the teardown (`base/shutdown.py` limits how long that takes). Every
resource is a context manager, so all are released in reverse order, however the run ends. If the system has not
recovered in time after the last fault, the final reads happen anyway, and the history says so.

The controller only records. `execute.py` judges the history afterwards, from the disk.

Limits: a deadline cannot interrupt code that never awaits.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
import threading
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

from splitbrain.archive.store import BLIND_SPOTS_FILE, Run
from splitbrain.base.errors import InfrastructureError, PlanError, SetupError, SplitbrainError, StoreError
from splitbrain.generator import Generator, clients, phases, sleep, time_limit
from splitbrain.generator import any_ as either
from splitbrain.generator.timing import rush_at_faults
from splitbrain.harness.clients.fresh_keys import UNSUPPORTED, FreshKeys, record_key_prefix
from splitbrain.harness.clients.urls import is_program
from splitbrain.harness.faults.blind_spots import describe_blind_spot, describe_blind_spots
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.faults.crash_points import CrashPoints, counting_file_calls
from splitbrain.harness.faults.fault import cancel_repeating_faults
from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.faults.nemesis import HEAD_START_S, FaultNemesis
from splitbrain.harness.faults.schedule.operations import build_final_script, build_main_script
from splitbrain.harness.faults.schedule.overtime import LiftAtOnce, WithOvertime
from splitbrain.harness.faults.schedule.recording import build_exact_plan
from splitbrain.harness.faults.schedule.sampling import draw_faults
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.harness.faults.schedule.triggers import ELECTED, POLL_S, TriggerWatch
from splitbrain.harness.faults.targets import needs_leader
from splitbrain.harness.runs.audit import Auditor, can_audit
from splitbrain.harness.runs.clients_by_node import ClientsByNode
from splitbrain.harness.runs.default_faults import without_clock_faults
from splitbrain.harness.runs.driver import Controls, Driver
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.harness.runs.kept_files import copy_folders, storing_redacted
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.quiet_period import ask_node, wait_until_caught_up
from splitbrain.harness.runs.server_watch import ServerWatch, any_final_read_succeeded
from splitbrain.harness.runs.upgrade import RollingUpgrade
from splitbrain.history.answers import AnswerCheck
from splitbrain.history.holders import Holders
from splitbrain.history.op import FINAL_READS, INTERRUPTED, NEMESIS, NOT_WELL, READS_CUT, STOPPED, Op
from splitbrain.history.recorder import Recorder
from splitbrain.interfaces.environment_kind import Environment, environment_traits
from splitbrain.interfaces.options import unprefix_options
from splitbrain.interfaces.protocols import CLIENTS, Client, Cluster, MayMissPrograms, Traced
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.plan.script import FileOperation, PlannedFault
from splitbrain.randomness.streams import Streams
from splitbrain.workloads.convergence import find_patience_s

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload

DEADLINES_S: Final = {
    "provision": 900.0,
    "heal": 90.0,
    "collect logs": 60.0,
    "tear down": 60.0,
}
LAST_PHASES: Final = ("collect logs", "tear down")
"""The phases that run even after SIGTERM or the second Ctrl-C."""
FINAL_READS_S: Final = 60.0
"""No final read begins after this time. The run does not fail then, but unread writes stay unverified."""
DEAD_READS_S: Final = 5.0
"""The final reads end after this time if none has succeeded, and too many servers are dead for that."""
EXIT_POLL_S: Final = 0.5
AFTER_EXIT_S: Final = 2.0
"""How long a main phase that ends at an exit goes on, since the same cause often ends other servers too."""
MAIN_PHASE_SLACK_S: Final = 120.0
"""Added to the deadline of the main phase, for faults and operations that are still under way at its end."""
FAULT_S: Final = 60.0
"""Deadline for injecting or lifting one fault, unless servers may take long to stop."""
READY_GRACE_S: Final = 5.0
"""Added to the time that `System.wait_ready` gets, so that its own, more helpful error comes before our timeout."""
SWITCH_INTERVAL_S: Final = 0.0003
"""Faults work in threads. After each system call, they wait this long for a busy event loop, instead of 5 ms."""
ABANDONED_LOGS_S: Final = 2.0
"""Deadline for collecting logs after SIGTERM or the second Ctrl-C."""
SERVER_STATES_S: Final = 30.0
"""Deadline for asking every node whether its server runs."""


class UnreachableClockError(PlanError):
    """The plan asks for clock faults that would not affect the servers. This shows only once the servers run."""


@dataclass(frozen=True)
class _RunParts(Controls):
    """What the set-up phase creates, and the later phases work with."""

    script: FaultScript
    servers: ServerWatch
    auditor: Auditor | None


@dataclass
class Controller:
    """Drives one run. Call `execute` once, and then read the results from the attributes.

    Attributes:
        run: The directory to write to.
        plan: What to run. It is replaced if its clock faults are skipped.
        find_violation: Called with every event of the main phase. If it describes a violation, the phase ends.
        judges_sessions: Whether a checker treats each process as one session.
        may_skip_clocks: As in `Test`.
        ends_at_exit: Whether the main phase on real nodes ends once a server has exited without an excuse.
        driver: Makes the operations and the faults instead of the plan, which is then replaced by what it made.

    The run fills in these:
        violation: What `find_violation` found; "" if nothing.
        interrupt_count: How many SIGINTs and SIGTERMs arrived.
        abandoned: Whether the run had to end at once.
        problems: The first occurrence of each unexpected error.
        exact: The plan with every fault and operation listed, so that the run can be repeated exactly.
        file_operations: The servers' file calls in the main phase, rarest first, if the plan traces files.
        crashed_in: The phases in which a server was crashed (`faults/phases.py`).
        started_ns: The environment's clock when the history began.
        recorder: Writes the history; None before the history begins.
    """

    run: Run
    plan: Plan
    environment: Environment
    system: System
    workload: Workload
    observers: Sequence[Observer] = ()
    find_violation: Callable[[Op], str] | None = None
    judges_sessions: bool = False
    may_skip_clocks: bool = False
    ends_at_exit: bool = False
    driver: Driver | None = None

    violation: str = ""
    interrupt_count: int = 0
    abandoned: bool = False
    problems: list[str] = field(default_factory=list)
    exact: Plan | None = None
    file_operations: list[FileOperation] = field(default_factory=list)
    crashed_in: set[str] = field(default_factory=set)
    started_ns: int = 0
    recorder: Recorder | None = None

    def __post_init__(self) -> None:
        self.settings = unprefix_options(self.plan.options, self.system.name)
        self.lifecycle = self.system.lifecycle
        self._recover_s = self.lifecycle.recovery.seconds
        self._stops_s = self.plan.nodes * self.lifecycle.stop.seconds  # an upgrade stops one node after another
        self._slowest_fault_s = max((find_fault(kind).timeout_s for kind in self.plan.nemesis), default=0.0)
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
            loop.run_until_complete(self._run_interruptibly(loop))
            loop.run_until_complete(loop.shutdown_asyncgens())
            if isinstance(self.environment, Traced):
                self.run.log("digest", digest=self.environment.digest())
        finally:
            if self._is_real:  # the tasks of a simulated loop end with it
                loop.run_until_complete(cancel_repeating_faults())
            sys.setswitchinterval(switch_interval_s)
            asyncio.set_event_loop(None)
            loop.close()

    # ── the phases in order ──────────────────────────────────────────────────────────────────────────────────────────

    async def _run_interruptibly(self, loop: asyncio.AbstractEventLoop) -> None:
        task = asyncio.current_task()
        assert task is not None
        stop = asyncio.Event()  # ends the main phase early
        with self._handle_interrupts(loop, stop, task):
            try:
                await self._run_with_cluster(stop)
            except asyncio.CancelledError:
                if not self.abandoned:
                    raise
                self.run.log("abandoned", reason="asked to end at once")

    async def _run_with_cluster(self, stop: asyncio.Event) -> None:
        """Provision a cluster, test it, collect its logs, and tear it down."""
        if isinstance(self.environment, Traced):
            streams = self.environment.streams()
        else:
            streams = Streams(self.plan.seed)

        self._enter_phase("provision")
        cluster_context = self.environment.cluster(self.system, self.plan.node_names(), self.settings, self.run.run_id)
        async with _provision_with_deadlines(cluster_context) as cluster, self._proxy_clients(cluster):
            cluster.ledger = self.environment.ledger
            try:
                with _reporting_full_disk(cluster):
                    await self._test_cluster(cluster, streams, stop)
            finally:
                await self.system.find_clients().close()
                await self._collect_logs(cluster)
                self._enter_phase("tear down")

    def _proxy_clients(self, cluster: Cluster) -> AbstractAsyncContextManager[object]:
        """Return a context in which clients pass a proxy, if the plan's faults need one."""
        if CLIENTS not in self.environment.needs:
            return nullcontext()
        return ClientProxy.open(cluster, self.system.members_of(cluster), self.system.list_needed_ports(is_called=True))

    async def _test_cluster(self, cluster: Cluster, streams: Streams, stop: asyncio.Event) -> None:
        """Run the phases from "set up" to "final reads"."""
        self._enter_phase("set up")
        record_key_prefix(cluster, self._choose_key_prefix(cluster), has_own_client="client" in self.plan.options)
        script = self._build_fault_script(streams)
        servers = ServerWatch(self.system, cluster, self.plan.list_own_faults())
        election_pattern = self.system.events.get(ELECTED, "") if script.follows_system else ""
        # This comes before the wait, so that it sees the first election in the logs.
        leaders = Leaders(cluster, servers.cluster_status, election_pattern)
        if not await self._wait_until_ready(cluster, servers):
            self._close_history(self._open_history(Holders(partial(_find_home_node, self.plan)), stop))
            servers.write(self.run)
            return

        await self.system.find_clients().check(cluster, self.settings)
        why_no_clocks = await self._skip_unreachable_clocks(cluster)
        if why_no_clocks:
            script = self._build_fault_script(Streams(self.plan.seed))  # the plan has changed
        faults = script.faults
        self._write_blind_spots(why_no_clocks)
        for observer in self.observers:
            observer.on_cluster(cluster)

        holders = Holders(lambda process: _find_home_node(self.plan, process % self.plan.concurrency))
        head_start_s = HEAD_START_S if self._clients_rush_at_faults(script) else 0.0
        fault_nemesis = FaultNemesis(self.plan, faults, cluster, leaders.cluster_status, holders.node, head_start_s)
        first_leader = None
        if _has_triggers(faults):
            first_leader = await self.system.find_clients().leader(cluster)

        # The history begins here.
        recorder = self._open_history(holders, stop)
        recorder.listeners.append(fault_nemesis.phases.on_event)
        if cluster.proxy is not None:
            recorder.listeners.append(cluster.proxy.on_event)
        self.crashed_in = fault_nemesis.phases.crashed_in
        self.started_ns = self.environment.now_ns()
        servers.begin()
        if self._is_real:
            self._recover_s = max(self._recover_s, servers.restart_s)
        self.run.log("history", clock_ns=self.started_ns)  # relates the times of the nodes' logs to the history
        interpreter = self._create_interpreter(recorder, cluster, fault_nemesis, streams)
        auditor = self._create_auditor(cluster, recorder)
        parts = _RunParts(
            cluster=cluster,
            script=script,
            leaders=leaders,
            nemesis=fault_nemesis,
            recorder=recorder,
            interpreter=interpreter,
            servers=servers,
            auditor=auditor,
        )
        try:
            await self._begin_upgrade(parts, skips_clocks=bool(why_no_clocks))
            async with self._follow_leader(parts):
                await self._run_workload(parts, first_leader, stop)
            servers.begin_recovery()
            async with servers.finding_dead() if self._is_real else nullcontext():
                final_index = await self._recover_and_read(parts)
                if self.driver is None:
                    self.exact = build_exact_plan(self.plan, faults, recorder.events, final_index)
                ask = partial(ask_node, self._create_probe_opener(cluster), timeout_s=self.plan.op_timeout_s)
                may_write = self._is_real and self.workload.allows_further_writes and not self.violation
                await servers.record_final_states(recorder, None if self.driver else ask, may_write=may_write)
            if not self._is_real:
                await self._audit_finally(parts)
            fault_nemesis.require_healed()
        finally:
            try:
                self._adopt_plan_of_driver()
                servers.write(self.run, auditor.audits if auditor else ())
                self._close_history(recorder)  # before any wait, which a signal could cancel
            finally:
                await interpreter.close()
                await fault_nemesis.undo()
            self.problems.extend(interpreter.problems)
            for problem in interpreter.problems:
                self.run.log("problem", text=problem)

    def _adopt_plan_of_driver(self) -> None:
        """The run is judged by the faults that happened, not by those that the driver might have asked for."""
        if self.driver is not None:
            self.plan = self.exact = self.driver.describe(self.plan)
            self.run.write_plan(self.plan)

    def _enter_phase(self, phase: str) -> None:
        if self._is_cancelled and phase not in LAST_PHASES:
            raise asyncio.CancelledError  # some libraries swallow the first cancellation
        self.run.log("phase", name=phase)
        for observer in self.observers:
            observer.on_phase(phase)

    # ── set up ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _wait_until_ready(self, cluster: Cluster, servers: ServerWatch) -> bool:
        """Wait until the system serves clients, and store what it says about its version.

        Returns:
            Whether it was ready within the limit. If not, `servers` has the reason.

        Raises:
            SetupError: A server exited, or servers that somebody else has started are not ready.
        """
        limit = self.lifecycle.start
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + limit.seconds
        try:
            async with _deadline("set up", limit.seconds + READY_GRACE_S):
                await self.system.find_clients().wait_ready(cluster, self.settings, limit.seconds)
        except SetupError as error:
            if loop.time() < deadline_s or environment_traits(self.plan.on).attaches:
                raise
            await self.system.check_servers(cluster)
            servers.note_overrun(limit, str(error))
            return False
        async with _deadline("identify", SERVER_STATES_S):
            identity = await self.system.identity(cluster)
        if identity:
            self.run.write("product.json", _format_json(identity))
        return True

    async def _skip_unreachable_clocks(self, cluster: Cluster) -> str:
        """If clock faults would not affect the servers, remove them from the plan and return why. Else return "".

        Raises:
            UnreachableClockError: The user asked for clock faults, or the plan cannot do without them.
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
        self.run.write_plan(plan)
        return reason

    def _write_blind_spots(self, why_no_clocks: str) -> None:
        """Record which classes of bugs this environment and this client cannot show."""
        sentences = []
        if self._is_real:
            sentences += describe_blind_spots(self.environment, self.plan.options, self.plan.list_own_faults())
        if why_no_clocks:
            sentences.append(describe_blind_spot("clocks", why_no_clocks))
        unsupported = self._find_unsupported_operations()
        if unsupported:
            sentences.append(_describe_unsupported(self.plan, unsupported))
        if sentences:
            self.run.write(BLIND_SPOTS_FILE, "\n".join(sentences).encode())

    def _find_unsupported_operations(self) -> frozenset[str]:
        """Return the workload's optional operations that the system or its client program lacks."""
        supported = self.system.find_operations() or ()
        return self.workload.find_optional(self.plan).difference(supported)

    def _open_history(self, holders: Holders, stop: asyncio.Event) -> Recorder:
        """Create the recorder, and subscribe everything that follows the history's events."""
        recorder = Recorder(self.run.history_path, self.workload.header(self.plan), self.environment.now_ns)
        self.recorder = recorder
        recorder.listeners += [observer.on_event for observer in self.observers]
        recorder.listeners.append(holders.event)
        if isinstance(self.environment, Traced):
            recorder.listeners.append(self.environment.note)
        if self.find_violation is not None:
            recorder.listeners.append(lambda op: self._stop_at_violation(op, stop))
        return recorder

    def _close_history(self, recorder: Recorder) -> None:
        if self.abandoned:
            recorder.record(Op(process=NEMESIS, type="info", f=INTERRUPTED, value="the run was told to end at once"))
        recorder.close()

    # ── main phase and healing ───────────────────────────────────────────────────────────────────────────────────────

    async def _run_workload(self, parts: _RunParts, first_leader: str | None, stop: asyncio.Event) -> None:
        """Run the main phase with the workload's operations and the plan's faults. Then heal."""
        plan = self.plan
        interpreter = parts.interpreter
        # Overtime can double the time limit (`schedule/overtime.py`).
        deadline_s = 2 * plan.time_limit_s + (plan.op_timeout_s + MAIN_PHASE_SLACK_S) + self._stops_s
        slow_faults_s = 2 * len(plan.nemesis) * self._slowest_fault_s  # to inject and to lift one of each kind
        upgrading = nullcontext() if self._upgrade is None else self._upgrade.rolling(interpreter.announce, stop)
        async with (
            self._main_phase(parts.recorder, deadline_s + slow_faults_s, stop),
            self._watch_triggers(parts, first_leader) as triggers,
            self._watch_exits(parts, stop),
            upgrading,
            self._audit_between_episodes(parts),
        ):
            if self.driver is not None:
                await self.driver.run_main_phase(parts)
            else:
                generator = self._build_main_generator(parts.script)
                if self._is_real and triggers is None and not plan.upgrade_options:
                    # Otherwise the faults would last until the clients that they block have given up.
                    generator = [generator, LiftAtOnce(parts.nemesis.lifting_ops)]
                await interpreter.run(generator, stop=stop, impatient=self.workload.roles(plan).impatient)

        self._enter_phase("heal")
        async with _deadline("heal", DEADLINES_S["heal"] + slow_faults_s):
            if triggers is not None:
                overdue = parts.nemesis.overdue_ops(triggers.struck)
                if overdue:
                    await interpreter.run(phases(*overdue))
            await interpreter.run(phases(*parts.nemesis.lifting_ops()))
            await parts.nemesis.heal()

    @asynccontextmanager
    async def _main_phase(self, recorder: Recorder, deadline_s: float, stop: asyncio.Event) -> AsyncIterator[None]:
        """Run the block as the main phase. If it is stopped early, record why."""
        self._enter_phase("main")
        try:
            async with _deadline("main", deadline_s):
                yield
        finally:
            self.find_violation = None
            if stop.is_set() and not self.abandoned:
                recorder.record(Op(process=NEMESIS, type="info", f=INTERRUPTED, value=self._describe_stop()))

    def _describe_stop(self) -> str:
        """Say why the main phase ended early. Without the prefix `STOPPED`, it counts as the user's interruption."""
        if self.violation:
            return f"{STOPPED}{self.violation}"
        if self._upgrade is not None and self.interrupt_count == 0:
            return f"{STOPPED}the upgrade failed."
        return "the main phase ended early"

    def _stop_at_violation(self, op: Op, stop: asyncio.Event) -> None:
        """End the main phase if this event shows a violation. If the check fails, switch it off and go on."""
        if self.find_violation is None or stop.is_set():
            return
        try:
            self.violation = self.find_violation(op)
        except Exception as error:
            self.find_violation = None
            problem = f"The watch for violations failed: {type(error).__name__}: {error}"
            self.problems.append(problem)
            self.run.log("problem", text=problem)
        if self.violation:
            stop.set()

    @asynccontextmanager
    async def _watch_exits(self, parts: _RunParts, stop: asyncio.Event) -> AsyncIterator[None]:
        """If the run is to end at an exit, set `stop` soon after the first one that is a violation."""
        if not (self.ends_at_exit and self._is_real):
            yield
            return

        async def poll() -> None:
            server_exit = None
            while server_exit is None:
                await asyncio.sleep(EXIT_POLL_S)
                server_exit = parts.servers.find_unexcused_exit(parts.recorder.events)
            await asyncio.sleep(AFTER_EXIT_S)
            if not stop.is_set():
                self.violation = f"the server of {server_exit.node} exited."
                stop.set()

        polling = asyncio.create_task(poll(), name="watch exits")
        try:
            yield
        finally:
            polling.cancel()

    async def _begin_upgrade(self, parts: _RunParts, *, skips_clocks: bool) -> None:
        """Prepare the rolling upgrade, if the plan has one."""
        if not self.plan.upgrade_options:
            return
        self._upgrade = RollingUpgrade(
            self.plan,
            self.system,
            parts.cluster,
            parts.nemesis,
            parts.leaders.cluster_status,
            parts.recorder.record,
            shifts_clocks="clocks" in self.environment.needs and not skips_clocks,
        )
        await self._upgrade.begin()

    def _audit_between_episodes(self, parts: _RunParts) -> AbstractAsyncContextManager[None]:
        """An upgrade restarts servers unannounced, and a read of a range would find the audit's marks."""
        if parts.auditor is None or not self._is_real or self._upgrade is not None or self.workload.reads_ranges:
            return nullcontext()
        return parts.auditor.between_episodes(parts.interpreter.announce)

    def _follow_leader(self, parts: _RunParts) -> AbstractAsyncContextManager[None]:
        """Return a context in which each new leader is recorded, if the faults depend on that.

        Episodes wait for elections. Other faults need it only if they aim at a leader that the system does not name.
        Where there may be several leaders, a story needs the shard of each.
        """
        is_needed = parts.script.follows_system
        may_need_inference = self._is_real and any(needs_leader(fault) for fault in parts.script.faults)
        may_need_shards = self.system.has_shards and bool(parts.script.faults)
        if not is_needed and not may_need_inference and not may_need_shards:
            return nullcontext()

        def record_leader(event: Op) -> None:
            parts.interpreter.announce(parts.recorder.record(event))

        parts.recorder.listeners.append(parts.leaders.on_event)
        return parts.leaders.follow(record_leader, is_optional=not is_needed)

    @asynccontextmanager
    async def _watch_triggers(self, parts: _RunParts, first_leader: str | None) -> AsyncIterator[TriggerWatch | None]:
        """Count file calls and the events that faults wait for. Yields None if the plan needs neither."""
        if not _has_triggers(parts.script.faults) and not self.plan.watch_files:
            yield None
            return
        cluster = parts.cluster
        recorder = parts.recorder
        announce = parts.interpreter.announce
        node_phases = parts.nemesis.phases
        triggers = TriggerWatch(
            parts.script.faults, self.system.events, announce, recorder.elapsed_ns, first_leader, node_phases
        )
        recorder.listeners.append(triggers.on_history_event)
        triggers.begin(cluster)

        async def poll_leader() -> None:
            while True:
                triggers.note_leader(await self.system.find_clients().leader(cluster))
                await asyncio.sleep(POLL_S)

        def find_leader() -> str | None:
            return parts.leaders.leader or triggers.leader

        polling = None
        if triggers.wants_polling():
            polling = asyncio.create_task(poll_leader())
        try:
            async with AsyncExitStack() as stack:
                if self.plan.traces_files:
                    await stack.enter_async_context(counting_file_calls(cluster, node_phases, self.file_operations))
                if cluster.files is not None:
                    pause_s = 0.0 if self.system.lifecycle.may_lose_majority else self.plan.interval_s
                    crash_points = CrashPoints(
                        parts.script.faults,
                        cluster.files,
                        announce,
                        recorder.elapsed_ns,
                        find_leader,
                        node_phases,
                        pause_s,
                    )
                    if parts.auditor is not None:
                        parts.auditor.listeners.append(crash_points.note_audit)
                    recorder.listeners.append(crash_points.on_event)
                    await stack.enter_async_context(crash_points.armed(cluster.nodes))
                yield triggers
            if self.plan.traces_files:
                with suppress(StoreError):  # a full disk must not prevent the final reads
                    self.run.write("files.json", _format_json(self.file_operations))
        finally:
            triggers.end()
            if polling is not None:
                polling.cancel()

    # ── the generators of the main phase ─────────────────────────────────────────────────────────────────────────────

    def _build_main_generator(self, script: FaultScript) -> Generator:
        """Combine client operations and faults, which run side by side until the time limit."""
        plan = self.plan
        drawn_kinds: frozenset[str] = frozenset()
        if plan.faults is None:
            drawn_kinds = frozenset(fault.kind for fault in script.faults if fault.is_timed)
        return WithOvertime(
            limited=time_limit(plan.time_limit_s, either(self._build_client_generator(script), script)),
            missing=drawn_kinds,
            awaits_injection=self._is_real,
            awaits_upgrade=bool(plan.upgrade_options),
        )

    def _build_client_generator(self, script: FaultScript) -> Generator:
        plan = self.plan
        if plan.operations is not None:
            has_readers = bool(self.workload.roles(plan).readers)
            # Without a start, timed faults before the first operation delay all operations. Stored plans that were
            # shrunk repeat only with that delay, so a start is given only where the script would never begin.
            needs_start = has_readers or not all(fault.is_timed for fault in script.faults)
            listed = clients(build_main_script(plan.operations, plan.concurrency, 0 if needs_start else None))
            if has_readers:
                # Drawn readers go on until the time limit. Healing must not begin earlier just because they are listed.
                return either(listed, sleep(plan.time_limit_s))
            return listed
        drawn = self.workload.without(self._find_unsupported_operations()).paced(plan)
        if self._clients_rush_at_faults(script):
            return rush_at_faults(drawn)
        return drawn

    def _clients_rush_at_faults(self, script: FaultScript) -> bool:
        """Whether clients send a burst at each fault. A simulation needs none: its triggers can aim at a message."""
        return self._is_real and self.plan.operations is None and script.follows_system

    def _build_fault_script(self, streams: Streams) -> FaultScript:
        plan = self.plan
        faults = draw_faults(plan, streams) if self.driver is None else ()
        # Only on real nodes does it take time to inject, prove and lift a fault.
        keeps_pauses = plan.faults is None and self._is_real
        return FaultScript.of(
            faults,
            self.lifecycle,
            plan.time_limit_s,
            overlap=plan.combine,
            keeps_pauses=keeps_pauses,
            is_real=self._is_real,
        )

    # ── recovery, final reads and logs ───────────────────────────────────────────────────────────────────────────────

    async def _recover_and_read(self, parts: _RunParts) -> int:
        """Wait until the healed cluster is quiet, and do the final reads. Returns the index of their first event."""
        deadline_s = asyncio.get_running_loop().time() + self._recover_s
        await self._recover(parts, deadline_s)
        await self._wait_until_quiet(parts, deadline_s)
        if self._upgrade is not None:
            await self._upgrade.confirm_last()
        if self._is_real:
            await self._audit_finally(parts)
        return await self._run_final_reads(parts)

    async def _recover(self, parts: _RunParts, deadline_s: float) -> None:
        """Wait until the system is ready again. If it isn't ready in time, record that and go on.

        Raises:
            InfrastructureError: A node is gone or cannot be reached, so the system cannot recover.
        """
        self._enter_phase("recover")
        cluster = parts.cluster
        try:
            async with asyncio.timeout(self._recover_s + READY_GRACE_S):
                if self._is_real:
                    await parts.servers.wait_ready(self.settings, self._recover_s)
                else:  # another task would change the order of a simulation's events
                    await self.system.find_clients().wait_ready(cluster, self.settings, self._recover_s)
        except (InfrastructureError, OSError, TimeoutError) as error:
            reason = str(error) or f"it did not say why within {self._recover_s:g} s"
            reason = reason.rstrip(".") + "."
            reason += await _describe_stopped_servers(cluster)
            parts.recorder.record(Op(process=NEMESIS, type="info", f=NOT_WELL, value=reason))
            limit = self.lifecycle.recovery
            if limit.kind == "set" and asyncio.get_running_loop().time() >= deadline_s:
                parts.servers.note_overrun(limit, reason)
            if self._is_real:
                await parts.servers.look_for_dead()

    async def _wait_until_quiet(self, parts: _RunParts, recovery_deadline_s: float) -> None:
        """Give the nodes time to catch up. Virtual time costs nothing, so a simulation waits the whole period."""
        self._enter_phase("quiet")
        plan = self.plan
        cluster = parts.cluster
        latest_write = self.workload.find_latest_write(parts.recorder.events) if self._is_real else None
        living = [node for node in plan.called_nodes() if node not in parts.servers.dead]
        if latest_write is None or not plan.quiet_s or not living:
            await asyncio.sleep(plan.quiet_s)
            return
        has_limit = self.lifecycle.recovery.kind == "set"
        limit_left_s = max(0.0, recovery_deadline_s - asyncio.get_running_loop().time())
        await wait_until_caught_up(
            living,
            self._create_probe_opener(cluster),
            latest_write,
            quiet_s=plan.quiet_s,
            timeout_s=plan.op_timeout_s,
            recover_s=limit_left_s if has_limit else self._recover_s,
            limit_left_s=limit_left_s if has_limit else 0.0,
        )

    async def _audit_finally(self, parts: _RunParts) -> None:
        if parts.auditor is not None and not self.violation:
            await parts.auditor.audit_finally()

    async def _run_final_reads(self, parts: _RunParts) -> int:
        """Read back what the workload wrote. Returns the index of the first event of these reads."""
        self._enter_phase("final reads")
        plan = self.plan
        recorder = parts.recorder
        recorder.record(Op(process=NEMESIS, type="info", f=FINAL_READS))
        final_index = len(recorder.events)
        if self.driver is not None:
            await self.driver.run_final_reads()
            return final_index
        if plan.operations is not None:
            reads = build_final_script(plan.operations, plan.concurrency)
        else:
            reads = self.workload.final_reads(plan, recorder.events)

        time_is_up = asyncio.Event()
        limit_s = FINAL_READS_S + find_patience_s(plan)
        reason = f"they were stopped after {limit_s:g} s"

        def stop_if_in_vain() -> None:
            nonlocal reason
            if parts.servers.lacks_majority and not any_final_read_succeeded(recorder.events):
                reason = f"none succeeded in {DEAD_READS_S:g} s without {', '.join(sorted(parts.servers.dead))}"
                time_is_up.set()

        loop = asyncio.get_running_loop()
        timers = [loop.call_later(limit_s, time_is_up.set)]
        if self._is_real:
            timers.append(loop.call_later(DEAD_READS_S, stop_if_in_vain))
        try:
            await parts.interpreter.run(clients(reads), stop=time_is_up)
        finally:
            for timer in timers:
                timer.cancel()
        if time_is_up.is_set():
            recorder.record(Op(process=NEMESIS, type="info", f=READS_CUT, value=reason))
        return final_index

    async def _collect_logs(self, cluster: Cluster) -> None:
        self._enter_phase("collect logs")
        deadline_s = ABANDONED_LOGS_S if self.abandoned else DEADLINES_S["collect logs"]
        try:
            with storing_redacted(self.run) if self._is_real else nullcontext(self.run.path / "nodes") as folder:
                async with asyncio.timeout(deadline_s):
                    await cluster.collect_logs(folder)
                    if self.system.kept_folders and cluster.members is not None:
                        await copy_folders(cluster.members.nodes, self.system.kept_folders, folder)
        except (SplitbrainError, OSError, TimeoutError) as error:  # must not hide an error of the run itself
            self.run.log("logs-missing", reason=str(error) or type(error).__name__)

    # ── clients ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _create_interpreter(
        self, recorder: Recorder, cluster: Cluster, fault_nemesis: FaultNemesis, streams: Streams
    ) -> Interpreter:
        # If a checker treats a process as one session, the process must keep its client program when it changes nodes.
        has_client_program = is_program(self.plan.options)
        hops = self.workload.hops or (has_client_program and self.judges_sessions)

        def open_client(worker: int, process: int) -> Client:
            timeout_s = interpreter.timeouts.seconds(worker, process)
            open_at_node = partial(self._open_client, cluster, streams, process=process, hops=hops, timeout_s=timeout_s)
            home = _find_home_node(self.plan, worker)
            if hops or self.system.follows_node:  # a session that hops must stay with one client
                return open_at_node(home)
            return ClientsByNode(open_at_node, home)

        interpreter = Interpreter(
            recorder,
            concurrency=self.plan.concurrency,
            open_client=open_client,
            nemesis=fault_nemesis,
            random=streams.stream("generator"),
            op_timeout_s=self.plan.op_timeout_s,
            nemesis_timeout_s=max(FAULT_S + self._slowest_fault_s, 2 * self.lifecycle.stop.seconds),
            answers=AnswerCheck(self.workload.header(self.plan)),
        )
        return interpreter

    def _create_auditor(self, cluster: Cluster, recorder: Recorder) -> Auditor | None:
        if not can_audit(self.plan, self.system, self.workload, is_real=self._is_real):
            return None
        return Auditor(
            self.plan,
            self.system,
            self.workload,
            cluster,
            recorder,
            options=self.settings,
            open_client=partial(self._open_client, cluster, Streams(self.plan.seed), hops=False),
            key_prefix=self._choose_key_prefix(cluster),
        )

    def _create_probe_opener(self, cluster: Cluster) -> Callable[[str], Client]:
        """Return a function that opens a client at a node, for reads that are not part of the history.

        These clients get random streams of their own, so they don't change what the recorded clients draw.
        """
        return partial(self._open_client, cluster, Streams(self.plan.seed), process=0, hops=False)

    def _open_client(
        self, cluster: Cluster, streams: Streams, home: str, process: int, *, hops: bool, timeout_s: float | None = None
    ) -> Client:
        """Open the client of a process.

        Args:
            home: The node that it connects to first.
            hops: Whether operations name nodes throughout the run, to test replicas, and not only in the final reads.
            timeout_s: None for the plan's timeout.
        """
        options = self.settings | {"deadline_s": timeout_s or self.plan.op_timeout_s, "hops": hops}
        seed = streams.stream(f"client/{process}").getrandbits(32)
        client = self.system.find_clients().open(cluster.for_clients(), home, options, seed)
        workload = self.workload.without(self._find_unsupported_operations())
        client = workload.wrap_client(client, self.plan, self.system.find_value_bytes_max())
        prefix = self._choose_key_prefix(cluster)
        return FreshKeys(client, prefix) if prefix else client

    def _choose_key_prefix(self, cluster: Cluster) -> str:
        """Return what keeps the keys of this run apart from those of earlier runs; "" if there can be none."""
        if self.system.keeps_runs_apart:
            return ""
        if cluster.key_prefix:
            return cluster.key_prefix
        can_prefix_keys = not self.workload.operations & UNSUPPORTED
        if self.system.may_hold_old_data and can_prefix_keys:
            return f"{self.run.run_id}-"
        return ""

    # ── signals ──────────────────────────────────────────────────────────────────────────────────────────────────────

    @contextmanager
    def _handle_interrupts(
        self, loop: asyncio.AbstractEventLoop, stop: asyncio.Event, task: asyncio.Task[Any]
    ) -> Iterator[None]:
        """The first Ctrl-C ends the main phase. The second one, or SIGTERM, cancels the run, but not its teardown."""

        def cancel_run() -> None:
            self._is_cancelled = True
            stop.set()
            task.cancel()

        def handle_signal(number: int, _frame: object) -> None:
            self.interrupt_count += 1
            if number == signal.SIGINT and self.interrupt_count == 1:
                loop.call_soon_threadsafe(stop.set)
            elif not self.abandoned:
                self.abandoned = True
                loop.call_soon_threadsafe(cancel_run)

        previous_handlers = {}
        if threading.current_thread() is threading.main_thread():  # else the driver gets the signals
            for number in (signal.SIGINT, signal.SIGTERM):
                previous_handlers[number] = signal.signal(number, handle_signal)
        try:
            yield
        finally:
            for number, handler in previous_handlers.items():
                signal.signal(number, handler)


def _has_triggers(faults: Sequence[PlannedFault]) -> bool:
    return any(fault.after is not None for fault in faults)


def _find_home_node(plan: Plan, worker: int) -> str:
    """Return the node that a worker's clients connect to first."""
    nodes = plan.called_nodes()
    return nodes[worker % len(nodes)]


def _format_json(value: object) -> bytes:
    return msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n"


async def _describe_stopped_servers(cluster: Cluster) -> str:
    """Say which servers don't run although every fault was lifted, as " Servers: n2 stopped."; "" if all run.

    Raises:
        InfrastructureError: Some nodes don't answer, so the system is not to blame.
    """
    if cluster.processes is None:
        return ""
    async with _deadline("recover", SERVER_STATES_S):
        queries = [cluster.processes.state(node) for node in cluster.nodes]
        states = await asyncio.gather(*queries, return_exceptions=True)
    errors = [str(state) for state in states if isinstance(state, BaseException)]
    if errors:
        raise InfrastructureError(" ".join(errors))
    stopped = [f"{node} {state}" for node, state in zip(cluster.nodes, states, strict=True) if state != "running"]
    if not stopped:
        return ""
    return f" Servers: {', '.join(stopped)}."


@contextmanager
def _reporting_full_disk(cluster: Cluster) -> Iterator[None]:
    """Raise InfrastructureError if the host's disk filled up during the block. That replaces any other error."""
    try:
        yield
    except Exception:
        if not cluster.find_full_disk():
            raise
    full_disk = cluster.find_full_disk()
    if full_disk:
        raise InfrastructureError(full_disk)


@asynccontextmanager
async def _deadline(phase: str, seconds: float) -> AsyncIterator[None]:
    """Cancel the block after `seconds`, and raise a SetupError that names the phase."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        if phase == "set up":
            raise SetupError(f"The cluster was not ready after {seconds:g} s.") from error
        raise SetupError(f"The phase {phase!r} was not over after {seconds:g} s.") from error


@asynccontextmanager
async def _provision_with_deadlines(cluster_context: AbstractAsyncContextManager[Cluster]) -> AsyncIterator[Cluster]:
    """Like `async with cluster_context`, but entering and leaving each have their own deadline."""
    async with _deadline("provision", DEADLINES_S["provision"]):
        cluster = await cluster_context.__aenter__()
    try:
        yield cluster
    finally:
        async with _deadline("tear down", DEADLINES_S["tear down"]):
            await cluster_context.__aexit__(*sys.exc_info())


def _describe_unsupported(plan: Plan, operations: frozenset[str]) -> str:
    """Say which operations were not sent, and why."""
    names = " or ".join(sorted(operations))
    if is_program(plan.options):
        return f'No {names} was sent: the client lists none among its "operations".'
    if "client" in plan.options:
        return f"No {names} was sent: the client for this URL has no such operation."
    return f"No {names} was sent: {plan.system} has no such operation."
