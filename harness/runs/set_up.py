"""The phase "set up": waits until a new cluster serves, begins the history, and builds the run's `Controls`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace

from splitbrain.archive.store import LIMITATIONS_FILE, OMITTED_FILE, Run
from splitbrain.base.errors import PlanError, SetupError
from splitbrain.formats.recorder import Recorder
from splitbrain.formats.responses import ResponseCheck
from splitbrain.harness.clients.fresh_keys import record_key_prefix
from splitbrain.harness.clients.urls import is_program
from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.faults.nemesis import HEAD_START_S, FaultNemesis
from splitbrain.harness.faults.not_tested import describe_not_tested, list_not_tested
from splitbrain.harness.faults.schedule.failovers import sample_failovers, suits_failover_schedule
from splitbrain.harness.faults.schedule.sampling import sample_faults
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.harness.faults.schedule.triggers import ELECTED
from splitbrain.harness.planning.default_faults import without_clock_faults
from splitbrain.harness.planning.plan_guarantees import may_kill_all
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.deadlines import QUERY_S, READY_GRACE_S, deadline, limit_fault_s
from splitbrain.harness.runs.driver import clients_burst_at_faults
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.harness.runs.large_values import list_changes_to_try, measure_large_values
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.run_clients import RunClients, find_unsupported_operations
from splitbrain.harness.runs.server_watch import ServerWatch
from splitbrain.history.op import DERIVED_CONDITIONS, NEMESIS, Op
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import Client, Cluster, MayMissPrograms, Traced
from splitbrain.observations.holders import Holders
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault
from splitbrain.randomness.streams import Streams


class UnreachableClockError(PlanError):
    """The plan asks for clock faults that would not affect the servers. This shows only once the servers run."""


@dataclass
class SetUp:
    """Sets up one run. Call `perform` once. The attributes are those of the `Controller` and of `Controls`."""

    test: Test
    environment: Environment
    directory: Run
    cluster: Cluster
    observers: Sequence[Observer]
    is_driven: bool

    async def perform(self, stop: asyncio.Event) -> Controls | None:
        """Return the controls; None if the cluster was not ready within its limit, which the history then says.

        Raises:
            SetupError: A server exited, or externally managed servers are not ready.
            PlanError: The clients or the clock faults do not work with these servers.
        """
        cluster = self.cluster
        system = self.test.system
        streams = self.environment.streams() if isinstance(self.environment, Traced) else Streams(self.test.plan.seed)
        clients = RunClients(self.test, cluster, streams, self.directory.run_id)
        script = self._build_fault_script(streams)
        servers = ServerWatch(self.test, cluster)
        election_pattern = system.events.get(ELECTED, "") if script.follows_system else ""
        # This comes before the wait, so that it sees the first election in the logs.
        leaders = Leaders(cluster, servers.cluster_status, election_pattern)
        if not await self._wait_until_ready(servers):
            recorder = self._open_history()
            servers.record(recorder)
            recorder.close()
            return None

        if self.test.workload.operations:  # a test with the fixture chooses its own keys
            record_key_prefix(cluster, clients.key_prefix, has_own_client="client" in self.test.plan.options)
        await self.test.clients.check_clients(cluster, self.test.settings)
        await measure_large_values(self.test, cluster, clients.key_prefix)
        why_no_clocks = await self._skip_unreachable_clocks()
        plan = self.test.plan
        if why_no_clocks:
            script = self._build_fault_script(Streams(plan.seed))
        self._write_not_tested(why_no_clocks)
        for observer in self.observers:
            observer.on_cluster(cluster)

        holders = Holders(plan.find_home_node)
        head_start_s = HEAD_START_S if clients_burst_at_faults(self.test, script) else 0.0
        nemesis = FaultNemesis(
            plan, script.faults, cluster, leaders.cluster_status, holders.node, head_start_s, leaders.query
        )
        first_leader = (await self.test.cluster_status(cluster)).leader if script.has_triggers else None

        recorder = self._open_history()
        recorder.listeners += [holders.event, nemesis.phases.on_event, servers.on_event, self.test.clients.on_event]
        if conditions := self.test.clients.derived_conditions:
            recorder.record(Op(process=NEMESIS, type="info", f=DERIVED_CONDITIONS, value=conditions))
        servers.begin()
        return Controls(
            test=self.test,
            directory=self.directory,
            cluster=cluster,
            clients=clients,
            servers=servers,
            leaders=leaders,
            first_leader=first_leader,
            script=script,
            nemesis=nemesis,
            recorder=recorder,
            interpreter=self._create_interpreter(recorder, clients, nemesis, streams),
            is_driven=self.is_driven,
            stop=stop,
        )

    async def _wait_until_ready(self, servers: ServerWatch) -> bool:
        """Wait until the system serves clients, and store its version. Returns whether it was ready in time."""
        system = self.test.system
        limit = system.lifecycle.start
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + limit.seconds
        try:
            async with deadline("set up", limit.seconds + READY_GRACE_S):
                await self.test.wait_ready(self.cluster, limit.seconds)
        except SetupError as error:
            if loop.time() < deadline_s or self.test.environment.attaches:
                raise
            await system.check_servers(self.cluster)
            servers.note_slow_start(str(error))
            return False
        async with deadline("identify", QUERY_S):
            identity = await system.identity(self.cluster)
        if identity:
            self.directory.write_json("product.json", identity)
        return True

    async def _skip_unreachable_clocks(self) -> str:
        """If clock faults would not affect the servers, remove them from the plan and return why. Else return "".

        Raises:
            UnreachableClockError: The user asked for clock faults, or the plan cannot do without them.
        """
        test = self.test
        if "clocks" not in self.environment.needs or not isinstance(self.cluster.clocks, MayMissPrograms):
            return ""
        reason = await self.cluster.clocks.why_missed()
        if not reason:
            return ""
        plan = without_clock_faults(test.plan) if test.may_skip_clocks else None
        if plan is None:
            raise UnreachableClockError(f"The {test.plan.on} environment cannot inject clock faults: {reason}.")
        logging.getLogger("faults").warning("This run leaves out clock faults: %s.", reason)
        self.test = replace(test, plan=plan)
        self.directory.write_plan(plan)
        return reason

    def _write_not_tested(self, why_no_clocks: str) -> None:
        """Record which classes of bugs cannot be tested with this environment and client."""
        plan = self.test.plan
        sentences = []
        if not self.test.environment.is_simulated:
            sentences += list_not_tested(self.environment, plan.options, plan.list_custom_faults())
        if why_no_clocks:
            sentences.append(describe_not_tested("clocks", why_no_clocks))
        omitted = []
        unsupported = find_unsupported_operations(self.test)
        if LARGE_VALUE in unsupported and list_changes_to_try(self.test, self.test.workload.operations):
            unsupported -= {LARGE_VALUE}
            omitted.append("No large values were sent: the preflight check could not write one and read it back.")
        if unsupported:
            omitted.append(_describe_unsupported(plan, unsupported))
        for name, lines in {LIMITATIONS_FILE: sentences, OMITTED_FILE: omitted}.items():
            if lines:
                self.directory.write(name, "\n".join(lines).encode())

    def _build_fault_script(self, streams: Streams) -> FaultScript:
        plan = self.test.plan
        is_real = not self.test.environment.is_simulated  # only then does it take time to inject and to heal a fault
        lifecycle = self.test.system.lifecycle
        if self.is_driven:
            faults: Sequence[PlannedFault] = ()
        elif plan.failovers and suits_failover_schedule(plan):
            faults = sample_failovers(plan, lifecycle, streams.stream("schedule"), keeps_data=may_kill_all(self.test))
        else:
            faults = sample_faults(plan, streams, is_real=is_real)
        return FaultScript.of(
            faults,
            lifecycle,
            plan.time_limit_s,
            overlap=plan.combine,
            keeps_pauses=plan.faults is None and is_real,
            is_real=is_real,
        )

    def _open_history(self) -> Recorder:
        header = self.test.workload.header(self.test.plan)
        recorder = Recorder(self.directory.history_path, header, self.environment.now_ns)
        recorder.listeners += [observer.on_event for observer in self.observers]
        if isinstance(self.environment, Traced):
            recorder.listeners.append(self.environment.note)
        if self.cluster.proxy is not None:
            recorder.listeners.append(self.cluster.proxy.on_event)
        self.directory.log("history", clock_ns=recorder.start_ns)  # relates the nodes' logs to the history
        return recorder

    def _create_interpreter(
        self, recorder: Recorder, clients: RunClients, nemesis: FaultNemesis, streams: Streams
    ) -> Interpreter:
        def open_client(worker: int, process: int) -> Client:
            return clients.open_for_worker(worker, process, interpreter.timeouts.seconds(worker, process))

        plan = self.test.plan
        interpreter = Interpreter(
            recorder,
            concurrency=plan.concurrency,
            open_client=open_client,
            nemesis=nemesis,
            random=streams.stream("generator"),
            op_timeout_s=plan.op_timeout_s,
            nemesis_timeout_s=limit_fault_s(plan, self.test.system.lifecycle),
            response_check=ResponseCheck(self.test.workload.header(plan)),
            keeps_sessions=self.test.workload.switches_nodes and self.test.clients.keeps_sessions,
        )
        return interpreter


def _describe_unsupported(plan: Plan, operations: frozenset[str]) -> str:
    """Describe which operations were not sent, and why."""
    names = " or ".join(sorted(operations))
    if is_program(plan.options):
        return f'No {names} was sent: the client lists none among its "operations".'
    if "client" in plan.options:
        return f"No {names} was sent: the client for this URL has no such operation."
    return f"No {names} was sent: {plan.system} has no such operation."
