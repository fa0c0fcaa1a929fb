"""Gives a test a running cluster and its faults, records the test's own calls, and checks them.

    with cluster.partition("n1"):
        with cluster.record("write", "k", 1):
            database.put("k", 1)

This is an ordinary run with the test as its `Driver`. The test keeps its thread, and the run gets another one. Only
the run's event loop touches the history and the nemesis, so the test may call from as many threads as it likes.

The system's own client is not used. It might store keys and values differently from the test, and its reads would then
look like lost writes.
"""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
import threading
import warnings
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal, TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.base.errors import InfrastructureError, PlanError, UsageError
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.generator import phases
from splitbrain.harness.faults.catalogue import available_faults
from splitbrain.harness.faults.schedule.recording import build_exact_plan
from splitbrain.harness.faults.schedule.validation import check_lists, check_programs
from splitbrain.harness.faults.targets import expand_service, expand_service_targets, validate
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import Spec, format_path, reject_unused
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.saving import begin_run, save_run
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.plan_secrets import register_secrets
from splitbrain.harness.runs.preparation import prepare_test, require_available
from splitbrain.harness.testing.values import CallCheck, to_json
from splitbrain.history import Header
from splitbrain.history.functions import ACCESSES, READS, Access, is_read_only
from splitbrain.history.op import FINAL_READS, OBSERVATIONS, Op, build_fault_op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.system import System
from splitbrain.plan import Plan
from splitbrain.plan.plan import FAULT_ALIASES, Fields
from splitbrain.plan.script import PlannedFault
from splitbrain.workloads.protocol import Workload

T = TypeVar("T")
DRIVEN_FIELDS: Final = (
    "rate",
    "concurrency",
    "time_limit_s",
    "target",
    "partition",
    "interval_s",
    "duration_s",
    "combine",
)
"""The fields of a plan that the body of a test replaces."""
USUAL_FAULTS: Final = ("partition", "kill", "pause")
"""A test may inject these without naming them in its plan. Others may need nodes that are prepared for them."""
TIME_LIMIT_S: Final = 1800.0
"""Replaces the plan's, because the test decides when it ends. It only bounds a test that hangs."""
PROGRAMMING_ERRORS: Final = (AssertionError, AttributeError, ImportError, NameError, TypeError, UsageError)
"""Exceptions that come from the test itself and not from a server, so `record` re-raises them."""
WITH_RESULT: Final = READS | {"txn", "increment", "acquire", "generate"}
_SESSION: Final[ContextVar[tuple[object, object]]] = ContextVar("session", default=(None, None))
"""The task or thread that last recorded in this context, and its session."""


@dataclass
class RecordedCall:
    """One call of the test. The block of `DrivenCluster.record` fills it in.

    Attributes:
        value: The result, such as what a read returned; None if the key is absent.
        outcome: "ok", "fail" or "info", once the block has ended.
        error: Why it is not "ok".
    """

    value: Any = msgspec.UNSET
    outcome: str = ""
    error: str = ""

    def fail(self, error: str) -> None:
        """Mark the call as definitely failed, as with "mismatch" for a `cas` or "refused"."""
        self.outcome = "fail"
        self.error = error


class DrivenCluster:
    """The value of the fixture `cluster`.

    Attributes:
        nodes: "n1", "n2", and so on. Where services have roles, the methods also take their names.
    """

    def __init__(self, run: DrivenRun) -> None:
        self._run = run
        self.nodes = run.test.plan.node_names()

    def address(self, node: str) -> tuple[str, int]:
        """Return the host and the port at which a node serves clients. They may change after a restart."""
        return self._run.controls.cluster.for_clients().address(self._find_node(node))

    def leader(self) -> str | None:
        """Return the current leader; None if there is none, or the system does not report one."""
        return self._run.call(self._run.controls.leaders.cluster_status).leader

    def partition(self, target: str) -> AbstractContextManager[tuple[str, ...]]:
        """Partition these nodes from the others during the block. Clients still reach them. See `fault`."""
        return self.fault("partition", target)

    def kill(self, target: str) -> AbstractContextManager[tuple[str, ...]]:
        """Kill the servers of these nodes, and restart them after the block. See `fault`."""
        return self.fault("kill", target)

    def pause(self, target: str) -> AbstractContextManager[tuple[str, ...]]:
        """Pause the servers of these nodes (SIGSTOP) during the block. See `fault`."""
        return self.fault("pause", target)

    @contextmanager
    def fault(self, kind: str, target: str, **fields: Any) -> Iterator[tuple[str, ...]]:
        """Inject a fault, yield the affected nodes, and heal it after the block.

        Args:
            kind: Any but those of `USUAL_FAULTS` must be in the plan's `nemesis`.
            target: As for `--target`: "n1", "n1,n2", "leader", "all".
            fields: More fields of a listed fault, such as `partition` for its shape or `offset_ms`.

        Raises:
            PlanError: The fault type or the target is invalid for this plan.
            InfrastructureError: The fault could not be injected or healed, for example because there is no leader.
        """
        __tracebackhide__ = True
        kind = FAULT_ALIASES.get(kind, kind)
        index, nodes = self._run.inject(PlannedFault(kind=kind, target=target, **fields))
        try:
            yield nodes
        finally:
            self._run.heal(index)

    @contextmanager
    def record(
        self, f: str, key: Any = None, value: Any = None, *, node: str | None = None, session: Hashable = None
    ) -> Iterator[RecordedCall]:
        """Record the block as one operation of the history.

        The outcome is `ok` if the block ends normally. An exception makes it `info`, or `fail` for a read, and the test
        continues. Only `PROGRAMMING_ERRORS` are re-raised.

        Args:
            f, key, value: The operation, as in a history: ("write", "k", 1), ("cas", "k", [1, 2]) or ("read", "k").
            node: The node that the block calls, for the report.
            session: Calls with the same name are one session. By default, each asyncio task or thread is one.

        Raises:
            UsageError: The workload has no such operation, a value is not understood, or a read did not set `value`.
        """
        __tracebackhide__ = True
        if session is None:
            session = _find_session()
        with self._run.noting_rejection():
            if node is not None:
                node = self._find_node(node)
            invocation = self._run.begin_call(self._run.check.begin(f, key, value, node), session)
        call = RecordedCall()
        try:
            yield call
            with self._run.noting_rejection():
                completion = self._complete(invocation, call)
        except BaseException as error:
            reason = call.error or f"{type(error).__name__}: {error}"
            has_failed = call.outcome == "fail" or is_read_only(invocation)
            completion = invocation.fail(reason) if has_failed else invocation.info(reason)
            if isinstance(error, PROGRAMMING_ERRORS) or not isinstance(error, Exception):
                raise
        finally:
            call.outcome = completion.type
            call.error = completion.error or ""
            self._run.end_call(completion, session)

    def probe(self, access: Access, request: Callable[[str], object]) -> None:
        """Let the run probe the recovery of "reads" or "writes". Call this before the first fault.

        Args:
            request: Sends one request to the given node, and raises if it is not served. It is called from several
                threads, also after the test has ended, and must not write to a key that the test records.

        Raises:
            UsageError: `access` is neither, or `request` is not a plain function.
        """
        if access not in ACCESSES or asyncio.iscoroutinefunction(request):
            raise UsageError('`cluster.probe` takes "reads" or "writes", and a function that is not async.')

        def find_error(node: str) -> str:
            try:
                request(node)
            except Exception as error:
                message = f"{type(error).__name__}: {error}"
                is_bug = isinstance(error, PROGRAMMING_ERRORS) and not isinstance(error, AssertionError)
                return Reason.CLIENT.with_message(message) if is_bug else message
            return ""

        self._run.controls.probe_callbacks[access] = find_error

    def recover(self) -> None:
        """Wait for recovery and the quiet period. Later calls are the run's final reads."""
        self._run.recover()

    def _complete(self, invocation: Op, call: RecordedCall) -> Op:
        """Return the completion of a call whose block ended normally."""
        result = invocation.value if call.value is msgspec.UNSET else call.value
        if call.outcome == "fail":
            return invocation.fail(call.error, to_json(result))
        if call.outcome == "info":
            return invocation.info(call.error)
        if call.value is msgspec.UNSET and invocation.f in WITH_RESULT:
            raise UsageError(
                f"Set the result of the {invocation.f}: `with cluster.record(...) as call: call.value = ...`."
            )
        return self._run.check.complete(invocation, result)

    def _find_node(self, name: str) -> str:
        """Return the node that has this name, or the only one of the service that has it."""
        plan = self._run.test.plan
        node, *others = expand_service(name, plan)
        if others:
            raise UsageError(f"The service {name} has several nodes; specify one of {', '.join([node, *others])}.")
        if node not in plan.all_node_names():
            known = [f"{each} ({service.name})" for each, service in plan.find_services().items()] or self.nodes
            raise UsageError(f"There is no node {name!r}; the cluster has {', '.join(known)}.")
        return node


class DrivenRun:
    """A run in a separate thread. It is its own `Driver`; its other methods are for the test's threads.

    Attributes:
        controls: Set once `start` has returned.
        has_recovered: Whether the test has called `recover`.
        rejection: Why `record` first rejected a call, or "".
    """

    controls: Controls

    def __init__(self, test: Test, store: Path) -> None:
        self.test = test
        self.has_recovered = False
        self.rejection = ""
        self.check = CallCheck(test.workload.header(test.plan))
        self._store = store
        self._faults: list[PlannedFault] = []
        self._processes = itertools.count()
        self._idle_process_of: dict[Hashable, int] = {}  # by session

        # Signals from the run to the test.
        self._loop: Future[asyncio.AbstractEventLoop] = Future()
        self._recovered: Future[None] = Future()
        self._finished: Future[FinishedRun] = Future()
        # Signals from the test to the run.
        self._main_phase_ended: Future[None] = Future()
        self._test_ended: Future[None] = Future()

    # ── for the test ─────────────────────────────────────────────────────────────────────────────────────────────────

    def start(self) -> None:
        """Start the cluster, and wait until it serves. If that fails, the error names the run's HTML report."""
        threading.Thread(target=self._execute, name="splitbrain run").start()
        self._wait_for(self._loop)

    def finish(self) -> FinishedRun:
        """End the run, and return it once it is checked and stored. Further calls return the same."""
        _resolve_once(self._main_phase_ended)
        _resolve_once(self._test_ended)
        return self._finished.result()

    def recover(self) -> None:
        """End the main phase, and wait until the final reads begin."""
        _resolve_once(self._main_phase_ended)
        self._wait_for(self._recovered)
        self.has_recovered = True

    def call(self, function: Callable[[], Awaitable[T]]) -> T:
        """Run a function on the run's event loop, and wait for its result."""

        async def run() -> T:
            return await function()

        if self._finished.done() or self._test_ended.done():
            raise UsageError("The cluster is gone: its run has ended.")
        return self._wait_for(asyncio.run_coroutine_threadsafe(run(), self._loop.result()))

    @contextmanager
    def noting_rejection(self) -> Iterator[None]:
        """Keep a `UsageError` of the block, which must fail the test even if a thread or a task drops it."""
        try:
            yield
        except UsageError as error:
            self.rejection = self.rejection or str(error)
            raise

    def begin_call(self, op: Op, session: Hashable) -> Op:
        """Record an invocation. The calls of a session belong to one process, until one of them is indeterminate."""
        process = self._idle_process_of.pop(session, None)
        if process is None:
            process = next(self._processes)
        return self._record(replace(op, process=process))

    def end_call(self, completion: Op, session: Hashable) -> None:
        """Record the completion of a call."""
        if self._record(completion).type != "info":
            self._idle_process_of[session] = int(completion.process)

    def inject(self, fault: PlannedFault) -> tuple[int, tuple[str, ...]]:
        """Inject a fault. Returns its index for `heal`, and the affected nodes."""
        plan = self.test.plan
        if self._main_phase_ended.done():
            raise UsageError("No fault can follow `cluster.recover()`.")
        if fault.kind not in plan.nemesis:
            raise PlanError(
                f"This cluster is not prepared for the fault {fault.kind}: add nemesis=[{fault.kind!r}] to its plan."
            )
        fault = expand_service_targets(fault, plan)
        validate(fault.target, plan.all_node_names())
        check_programs(replace(plan, faults=(fault,)), self.test.system)
        check_lists(replace(plan, faults=(fault,)), self.test.system, (), observed=False)

        async def start() -> tuple[int, tuple[str, ...]]:
            planned = replace(fault, at_s=self._elapsed_s(), draw=plan.seed + len(self._faults))
            self._faults.append(planned)
            index = self.controls.nemesis.add(planned)
            return index, tuple((await self._invoke_nemesis("start", index))["nodes"])

        return self.call(start)

    def heal(self, index: int) -> None:
        """Heal a fault, unless the end of the main phase has done that."""

        async def stop() -> None:
            fault = self._faults[index]
            self._faults[index] = replace(fault, duration_s=self._elapsed_s() - fault.at_s)
            await self._invoke_nemesis("stop", index)

        if not self._main_phase_ended.done():
            self.call(stop)

    def _record(self, op: Op) -> Op:
        async def record() -> Op:
            return self.controls.recorder.record(op)

        return self.call(record)

    def _wait_for(self, future: Future[T]) -> T:
        """Return the result of something that the run does. Raises if the run ends instead."""
        futures: list[Future[Any]] = [future, self._finished]
        wait(futures, return_when=FIRST_COMPLETED)
        if future.done() and not future.cancelled():
            return future.result()
        raise InfrastructureError(self._finished.result().describe())

    # ── in the run's thread ──────────────────────────────────────────────────────────────────────────────────────────

    def _execute(self) -> None:
        try:
            finished = execute(self.test, begin_run(self.test, self._store), driver=self)
            save_run(finished, self._store)
        except BaseException as error:  # the test's thread raises it
            self._finished.set_exception(error)
        else:
            self._finished.set_result(finished.saved_in(finished.run.path))

    async def run_main_phase(self, run: Controls) -> None:
        self.controls = run
        self._nemesis_lock = asyncio.Lock()
        self._loop.set_result(asyncio.get_running_loop())
        await asyncio.shield(asyncio.wrap_future(self._main_phase_ended))
        async with self._nemesis_lock:  # after Ctrl-C, a fault may still be in progress
            pass

    async def run_final_reads(self, run: Controls) -> None:
        self._recovered.set_result(None)
        await asyncio.shield(asyncio.wrap_future(self._test_ended))

    def describe(self, run: Controls) -> Plan:
        plan = run.test.plan
        events = run.recorder.events
        final_index = next((op.index for op in events if op.f == FINAL_READS), len(events))
        main_phase_s = max((op.time or 0 for op in events[:final_index] if op.f not in OBSERVATIONS), default=0) / 1e9
        return replace(build_exact_plan(plan, self._faults, events, final_index), time_limit_s=main_phase_s + 1)

    async def _invoke_nemesis(self, verb: Literal["start", "stop"], index: int) -> Any:
        """Start or stop a fault, and return the value of the completion."""
        invocation = build_fault_op(verb, self._faults[index].kind, {"planned": index})
        async with self._nemesis_lock:
            await self.controls.interpreter.run(phases(invocation))
            completion = next(op for op in reversed(self.controls.recorder.events) if op.f == invocation.f)
        if completion.type != "ok":
            raise InfrastructureError(f"Cannot {verb} the fault {self._faults[index].kind}: {completion.error}.")
        return completion.value

    def _elapsed_s(self) -> float:
        return self.controls.recorder.elapsed_ns() / 1e9


def _find_session() -> Hashable:
    """Return the session of the current task or thread.

    It is kept in the context, because thread ids are reused, and so are the threads of `asyncio.to_thread`. A new task
    inherits a copy of its parent's context, so the owner is stored to detect that.
    """
    try:
        caller: object = asyncio.current_task()
    except RuntimeError:  # no event loop runs in this thread
        caller = threading.current_thread()
    owner, session = _SESSION.get()
    if session is None or owner is not caller:
        session = object()
        _SESSION.set((caller, session))
    return session


def _resolve_once(future: Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class _CheckOnlyWorkload(Workload):
    """The model and the checkers of a workload, without its operations."""

    operations = frozenset()

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self.name = workload.name
        self.summary = workload.summary
        self.options = workload.options

    def header(self, plan: Plan) -> Header:
        return self._workload.header(plan)

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return self._workload.checkers(plan)


class _MutexWorkload(Workload):
    """A lock without fencing tokens. Only tests record it, since the locks of our clients have tokens."""

    name = "mutex"
    summary = "locks without fencing tokens; checked for mutual exclusion"
    options = ()
    operations = frozenset()

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="mutex", workload=self.name, plan=plan.digest())

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (Linearizability(),)


def resolve_for_test(fields: Fields, system: System | None = None, workload: Workload | None = None) -> Test:
    """Resolve the plan of a cluster that a test drives. Its `nemesis` has the fault types that the test may inject.

    Raises:
        PlanError, InfrastructureError: `splitbrain run` would reject the plan on this machine, or it is simulated.
    """
    for name in ("faults", "operations", "scenarios", "stop_on_violation"):
        if fields.get(name):
            raise PlanError(f"The test issues its own operations and faults: remove {name} from its plan.")
    register_secrets(fields)
    if workload is None and fields.get("workload") == _MutexWorkload.name:
        workload = _MutexWorkload()
    selection = select(fields, system=system, workload=workload)
    if selection.environment.is_simulated:
        raise PlanError('A test cannot call simulated servers: add on="local" or on="docker", or use @simulate.')
    own_calls = _CheckOnlyWorkload(selection.workload)
    spec = Spec(fields)
    fields = {**fields, "time_limit_s": TIME_LIMIT_S}

    plain = prepare_test({**fields, "nemesis": ()}, system=system, workload=own_calls)
    available = available_faults(plain.build_environment(), plain.plan.options)
    usual = [kind for kind in USUAL_FAULTS if kind in available and (kind != "partition" or plain.plan.nodes > 1)]
    kinds = tuple(dict.fromkeys([*usual, *fields.get("nemesis", ())]))
    test = prepare_test({**fields, "nemesis": kinds}, system=system, workload=own_calls)
    sentences = reject_unused([(spec, dataclasses.replace(test, workload=selection.workload))])
    for name in spec.written:
        if name in DRIVEN_FIELDS and not spec.is_resolved:  # not an error, since runs may use the same plan file
            sentences.append(f"{format_path(name)} does not apply: the test issues its own operations and faults.")
    for sentence in sentences:
        warnings.warn(sentence, stacklevel=2)
    require_available(test)
    return test
