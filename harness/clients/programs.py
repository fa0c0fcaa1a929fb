"""The client programs of one run: `--client "CMD"` takes the place of a system's own client.

    clients = ProgramClients(plan, workload)

A program outlives the processes of its worker: after an indeterminate operation it gets `open` with a new one. It is
replaced if it exits, or if it does not respond within a second after the plan's timeout. While it is late, another
program serves its worker; there are at most `PROGRAMS_PER_WORKER` times as many programs as workers, and one for each
node to audit it.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections import Counter
from collections.abc import Coroutine, Mapping, Sequence
from typing import Any, Final, Protocol

from splitbrain.base.errors import PlanError, SetupError
from splitbrain.formats.responses import ResponseCheck
from splitbrain.harness.clients.choices import insert_values
from splitbrain.harness.clients.program import (
    GRACE_S,
    LOG,
    ClientProgram,
    NoResponseError,
    complete,
    is_result_missing,
)
from splitbrain.harness.clients.program_check import ClientCheck
from splitbrain.history.header import Header
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.interfaces.clients import VALUE_BYTES_MAX, ClientFactory
from splitbrain.interfaces.conditions import Condition
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.protocols import Cluster, Option
from splitbrain.plan import Plan
from splitbrain.workloads.client_examples import Example

CLIENT: Final = Option(
    name="client", default="", help='a URL such as redis://{host}:{port}, or a program such as "python3 client.py"'
)
CHECK_CLIENT: Final = Option(
    name="check_client",
    default=True,
    help="whether to check a client program for protocol conformance before the run",
    is_implicit=True,
    applies=Condition(
        "a client program, not a URL", lambda run: not re.match(r"\w+://", str(run.plan.options.get("client")))
    ),
)
CHECK_S: Final = 45.0
"""After this time, the run continues without the rest of the check."""
FIRST_CHECKING_PROCESS: Final = 2_000_000
FIRST_TRIAL_PROCESS: Final = 3_000_000
FRESH_READS: Final = frozenset({"linearizability", "read-your-writes", "strict-serializable"})
"""The guarantees under which a client must see its own write."""
OPEN_S: Final = 30.0
MARGIN_S: Final = 0.1
"""The client gives up this long before the interpreter does, so that it can quote the program's stderr."""
STARTS_MAX: Final = 3
"""How many programs may exit at one `open` before it fails."""
PROGRAMS_PER_WORKER: Final = 3
POLL_S: Final = 0.02
KINDS_QUOTED: Final = 4
INTERNAL_OPTIONS: Final = ("deadline_s", "hops")
"""Client options that are not sent to programs."""


class UnsupportedWorkloadError(PlanError):
    """The client program does not offer an operation of the workload. This shows only once the run has started."""


class WrongClientError(UnsupportedWorkloadError):
    """The client program implements an operation incorrectly. A hunt stops, and does not try another workload."""


class WorkloadOperations(Protocol):
    """The part of a workload that client programs need."""

    @property
    def operations(self) -> frozenset[str]:
        """The `f` values that it can send."""

    def find_needed(self, plan: Plan) -> frozenset[str]:
        """The operations that clients must understand."""

    def find_optional(self, plan: Plan) -> frozenset[str]:
        """The operations that it sends if clients have them."""

    @property
    def examples(self) -> Sequence[Example]:
        """Its messages, with the correct responses."""

    def header(self, plan: Plan) -> Header:
        """The history header, which defines what the operations mean."""


class ClientPrograms:
    """A pool of client programs: starts them, lends them to clients, and terminates them.

    Attributes:
        offered: The operations that the first program named in its response to `open`; None if it has named none.
        value_bytes_max: The longest value that the first program takes.
        has_named_a_node: Whether any program has reported which node served an operation.
        op_timeout_s: The plan's timeout. A program is not killed for missing a shorter one.
    """

    def __init__(self, plan: Plan, workload: WorkloadOperations) -> None:
        self.offered: frozenset[str] | None = None
        self.value_bytes_max = VALUE_BYTES_MAX
        self.has_named_a_node = False
        self._command = insert_values(str(plan.options[CLIENT.name]))
        self._concurrency = plan.concurrency
        self._programs_max = PROGRAMS_PER_WORKER * plan.concurrency + plan.nodes
        self.op_timeout_s = plan.op_timeout_s
        self._needed = workload.find_needed(plan)
        self._idle: list[ClientProgram] = []
        self._all: set[ClientProgram] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_prepared = False
        self._failure_counts = Counter[str]()
        self._first_failures: dict[str, str] = {}

    async def prepare(self, cluster: Cluster, options: Mapping[str, Any]) -> None:
        """Start a program for each worker, and send `setup` to one of them. Does nothing the second time.

        Raises:
            UnsupportedWorkloadError: The programs do not offer an operation of the workload.
            SetupError: A program failed at `open` or `setup`.
        """
        if self._is_prepared:
            return
        self._is_prepared = True
        homes = [
            cluster.client_facing_nodes[worker % len(cluster.client_facing_nodes)]
            for worker in range(self._concurrency)
        ]
        requests = [_open_request(cluster, options, process, home) for process, home in enumerate(homes)]
        first = await self.open(requests[0])  # alone, so that a broken command fails once and not for every worker
        self.offered = first.operations
        self.value_bytes_max = first.value_bytes_max or VALUE_BYTES_MAX
        self._check_supported_operations()
        if not await self._set_up(first):
            first = await self.open(requests[0])
        others = await asyncio.gather(*map(self.open, requests[1:]))
        self._idle = [first, *others]

    def _check_supported_operations(self) -> None:
        if self.offered is None:
            return
        missing = sorted(self._needed - self.offered)
        if missing:
            raise UnsupportedWorkloadError(
                f"The workload needs {', '.join(missing)}, which the client program does not offer: implement it, and"
                ' list it under "operations" in the response to `open` (docs/reference/client-protocol.md).'
            )

    async def _set_up(self, program: ClientProgram) -> bool:
        """Send `setup`. Returns whether the program survived: it may crash at a request that it never offered."""
        try:
            response = await program.send_request(OPEN_S, f="setup")
        except NoResponseError as error:
            may_crash = self.offered is not None and "setup" not in self.offered
            if may_crash and program.exited.done():
                return False
            raise SetupError(f"The client program failed at `setup`: {error}.") from error
        is_unsupported = find_reason(response.error) is Reason.UNSUPPORTED
        if response.type != "ok" and not is_unsupported:
            raise SetupError(
                f"The client program failed at `setup`: {response.error or response.type}{program.quote()}."
            )
        return True

    def open(self, request: dict[str, Any]) -> asyncio.Task[ClientProgram]:
        """Send `open` to an idle or new program. The task raises `SetupError` if no program accepts it."""
        return self._start_task(self._open(request))

    def release(self, program: ClientProgram) -> None:
        """Make the program available to other processes, once it has responded to its last request."""
        if program.has_responded():  # immediately, or the next `open` would start another program
            self._idle.append(program)
            return

        async def recycle() -> None:
            if await program.wait_until_idle(self.op_timeout_s):
                self._idle.append(program)
            else:
                self._all.discard(program)

        self._start_task(recycle())

    def note_failure(self, error: str) -> str:
        """Count an error for the report, and return it."""
        # Two errors are of one kind if their codes and their last lines agree, apart from numbers.
        code, _, _ = error.partition(":")
        last_line = re.split(" / |stderr: ", error)[-1]
        kind = code + re.sub(r"\d+", "", last_line)
        self._failure_counts[kind] += 1
        self._first_failures.setdefault(kind, error)
        return error

    async def close(self) -> None:
        """End every program, and log the summary of their failures that reports show."""
        counts = self._failure_counts
        if counts:
            examples = list(self._first_failures.items())[:KINDS_QUOTED]
            quotes = ", ".join(f"{counts[kind]:,} like `{error}`" for kind, error in examples)
            LOG.error("Operations without a response: %d, including %s.", counts.total(), quotes)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, *(program.close() for program in self._all), return_exceptions=True)

    async def _open(self, request: dict[str, Any]) -> ClientProgram:
        await self._wait_for_capacity()
        for program in self._idle:
            if program.opened_with == request:
                self._idle.remove(program)
                return program
        for _ in range(STARTS_MAX):
            if self._idle:
                program = self._idle.pop()
            else:
                program = await ClientProgram.start(self._command)
            self._all.add(program)
            try:
                response = await program.send_request(OPEN_S, f="open", **request)
            except NoResponseError as error:
                if program.exited.done():
                    reason = str(error)
                    self._all.discard(program)
                    continue
                reason = f"{error}. It must flush stdout after each line"
            else:
                if response.type == "ok":
                    program.opened_with = request
                    program.operations = response.operations
                    program.value_bytes_max = response.value_bytes_max
                    return program
                reason = f"{response.error or response.type}{program.quote()}"
            await program.kill()
            self._all.discard(program)
            break
        raise SetupError(f"The client program failed at `open`: {reason}.")

    async def _wait_for_capacity(self) -> None:
        """Wait until a program is idle, or another may be started. Every late program responds or is killed."""
        while True:
            self._idle = [program for program in self._idle if not program.exited.done()]
            self._all = {program for program in self._all if not program.exited.done()}
            if self._idle or len(self._all) < self._programs_max:
                return
            await asyncio.sleep(POLL_S)

    def _start_task(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _open_request(cluster: Cluster, options: Mapping[str, Any], process: int | str, home: str) -> dict[str, Any]:
    settings = {name: value for name, value in options.items() if name not in INTERNAL_OPTIONS}
    return {"process": process, "node": home, "addresses": _format_addresses(cluster), "options": settings}


def _format_addresses(cluster: Cluster) -> dict[str, str]:
    return {node: format_address(*cluster.address(node)) for node in cluster.client_facing_nodes}


def format_address(host: str, port: int) -> str:
    """Join host and port as in a URL.

    >>> format_address("db1", 80), format_address("fd00::2", 80)
    ('db1:80', '[fd00::2]:80')
    """
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class ProgramClient:
    """A `Client` that borrows a program from `ClientPrograms`, and passes each operation on to it."""

    def __init__(self, programs: ClientPrograms, cluster: Cluster, home: str, options: Mapping[str, Any]) -> None:
        self._programs = programs
        self._cluster = cluster
        self._home = home
        self._options = options
        self._timeout_s = max(options["deadline_s"] - MARGIN_S, options["deadline_s"] / 2)
        self._opening: asyncio.Task[ClientProgram] | None = None
        self._opened_at = home

    async def invoke(self, op: Op) -> Op:
        """Send the operation to the program. It fails if it was never sent, and is indeterminate without a response."""
        programs = self._programs
        deadline_s = asyncio.get_running_loop().time() + self._timeout_s

        # A program may know only the node of `open`, so it is opened anew to reach another one. That would end
        # its session and may release its locks, so node-switching sessions and acquires rely on the field `node`.
        must_stay = self._options.get("hops") or op.f == "acquire"
        home = self._home
        if op.node and not must_stay:
            home = op.node
        if self._opening is not None and self._opened_at != home:
            await self.close()
        if self._opening is None:
            self._opened_at = home
            self._opening = programs.open(_open_request(self._cluster, self._options, op.process, home))
        await asyncio.wait([self._opening], timeout=self._timeout_s / 2)  # the other half is for the operation

        # Until the operation is sent, every problem is a `fail`.
        if not self._opening.done():
            return op.fail("client: the program has not responded to `open` yet", node=home)
        try:
            program = self._opening.result()
        except SetupError as error:
            await self.close()
            return op.fail(programs.note_failure(Reason.CLIENT.with_message(error)), node=home)
        if program.exited.done():
            await self.close()
            return op.fail(programs.note_failure(program.describe_exit()), node=home)
        if program.opened_with["addresses"] != _format_addresses(self._cluster):
            await self.close()
            return op.fail("client: a node has a new address, so the program gets `open` again", node=home)
        return await self._send(op, program, home, deadline_s)

    async def _send(self, op: Op, program: ClientProgram, home: str, deadline_s: float) -> Op:
        """Send the operation, and build its completion. `deadline_s` is a time on the event loop's clock."""
        programs = self._programs
        left_s = max(0.001, deadline_s - asyncio.get_running_loop().time())
        try:
            response = await program.send_request(left_s, f=op.f, key=op.key, value=op.value, node=op.node)
        except NoResponseError as error:
            had_short_timeout = self._options["deadline_s"] < programs.op_timeout_s and not program.exited.done()
            if not had_short_timeout:
                programs.note_failure(str(error))
            return op.info(str(error), node=home)
        if is_result_missing(op, response):
            problem = f'{Reason.MALFORMED}: "ok" to {op.f} needs a value{program.quote()}'
            return op.info(programs.note_failure(problem), node=home)
        if response.type == "ok" and response.node:
            programs.has_named_a_node = True
        return complete(op, response, home)

    async def close(self) -> None:
        """Return the program to the pool, without waiting for it."""
        opening = self._opening
        self._opening = None
        if opening is None:
            return
        if opening.done():
            self._release(opening)
        else:
            opening.add_done_callback(self._release)

    def _release(self, opening: asyncio.Task[ClientProgram]) -> None:
        if not opening.cancelled() and opening.exception() is None:
            self._programs.release(opening.result())


class _CheckedSession:
    """A session of a program for `ClientCheck`. Its failures are not the run's, so they are not counted."""

    def __init__(self, programs: ClientPrograms, request: dict[str, Any]) -> None:
        self._programs = programs
        self._request = request
        self._program: ClientProgram | None = None

    async def invoke(self, op: Op, timeout_s: float) -> Op:
        try:
            self._program = self._program or await self._programs.open(self._request)
            response = await self._program.send_request(timeout_s, GRACE_S, f=op.f, key=op.key, value=op.value)
        except (SetupError, NoResponseError) as error:
            await self.aclose()
            return op.info(f"timeout: {error}")
        if response.type == "info":  # as in a run, the program gets `open` again
            await self.aclose()
            self._request = self._request | {"process": self._request["process"] + 1}
        if is_result_missing(op, response):
            return op.info(f'{Reason.MALFORMED}: "ok" to {op.f} needs a value')
        return complete(op, response, self._request["node"])

    async def aclose(self) -> None:
        if self._program is not None:
            self._programs.release(self._program)
        self._program = None


class _TrialClient:
    """A `Client` with its own program, which may crash or hang at a value that it does not expect."""

    def __init__(self, programs: ClientPrograms, request: dict[str, Any], timeout_s: float) -> None:
        self._programs = programs
        self._session = _CheckedSession(programs, request)
        self._timeout_s = timeout_s

    async def invoke(self, op: Op) -> Op:
        return await self._session.invoke(op, self._timeout_s)

    async def close(self) -> None:
        await self._programs.close()


async def check_program(
    programs: ClientPrograms, plan: Plan, workload: WorkloadOperations, cluster: Cluster, options: Mapping[str, Any]
) -> None:
    """Check the program with those examples of the workload whose operations this run sends.

    Raises:
        WrongClientError: It has bugs. The message lists them.
    """
    sent = workload.find_needed(plan) | (workload.find_optional(plan) & (programs.offered or frozenset()))
    examples = [example for example in workload.examples if example.is_sent and example.operations <= sent]
    examples = [example for example in examples if not plan.options.get(example.unless)]
    if not examples or not plan.options.get(CHECK_CLIENT.name, True):
        return
    # A program that has had the proxy's addresses might keep them. So the check starts a separate program.
    proxied = ClientPrograms(plan, workload)
    processes = itertools.count(FIRST_CHECKING_PROCESS, step=10)

    def open_session(addressed: Cluster, node: str) -> _CheckedSession:
        pool = programs if addressed is cluster else proxied
        return _CheckedSession(pool, _open_request(addressed, options, next(processes), node))

    response_check = ResponseCheck(workload.header(plan))

    def sanitize(request: Op, completion: Op) -> Op:
        is_in_model = request.f in workload.operations  # a register's delete is recorded as a write
        return response_check.sanitize(request, completion) if is_in_model else completion

    guaranteed = {*plan.check, plan.level} - {""}
    check = ClientCheck(
        cluster,
        plan.client_facing_nodes(),
        open_session,
        sanitize,
        may_lag_forever=bool(guaranteed) and guaranteed.isdisjoint(FRESH_READS),
    )
    try:
        async with asyncio.timeout(CHECK_S):
            await check.find_client_bugs(examples)
    except TimeoutError:
        LOG.warning("The check of the client program did not end within %g s, so it may have missed bugs.", CHECK_S)
    finally:
        await proxied.close()
    if bugs := check.bugs.values():
        listed = " ".join(f"({number}) {bug}" for number, bug in enumerate(bugs, start=1))
        raise WrongClientError(
            f"The client program breaks the rules on a healthy system, so nothing was tested. {listed}"
            " See docs/reference/client-protocol.md. If the program is correct and your servers always do this,"
            " add --check-client false, and the run will check them."
        )


class ProgramClients(ClientFactory):
    """The clients of `--client CMD`.

    Args:
        plan: Has the command and the number of workers.
        workload: Names the operations that the programs must offer.
        why_no_proxy: That of the system's own clients, since programs speak the same protocol.

    Raises:
        PlanError: The plan is for the simulation.
    """

    follows_node = True
    reads_ranges = True
    may_take_large_values = True

    def __init__(self, plan: Plan, workload: WorkloadOperations, why_no_proxy: str = "") -> None:
        if environment_traits(plan.on).is_simulated:
            raise PlanError("A client program needs real time, so it cannot run in the simulation: add --on local.")
        self.operations = workload.operations
        self.why_no_proxy = why_no_proxy
        self._plan = plan
        self._workload = workload
        self._programs = ClientPrograms(plan, workload)
        self._trial_processes = itertools.count(FIRST_TRIAL_PROCESS, step=100)

    async def set_up_clients(self, cluster: Cluster, options: Mapping[str, Any], deadline_s: float) -> None:
        await self._programs.prepare(cluster.for_clients(), options)

    async def check_clients(self, cluster: Cluster, options: Mapping[str, Any]) -> None:
        await check_program(self._programs, self._plan, self._workload, cluster, options)

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> ProgramClient:
        return ProgramClient(self._programs, cluster, home, options)

    def open_for_trial(self, cluster: Cluster, home: str, options: Mapping[str, Any], change: str) -> _TrialClient:
        request = _open_request(cluster, options, next(self._trial_processes), home)
        return _TrialClient(ClientPrograms(self._plan, self._workload), request, options["deadline_s"])

    async def close_clients(self) -> None:
        await self._programs.close()

    def find_declared_operations(self) -> frozenset[str] | None:
        return self._programs.offered

    def find_value_bytes_max(self) -> int:
        return self.measured_value_bytes or self._programs.value_bytes_max

    def are_nodes_assumed(self) -> bool:
        return not self._programs.has_named_a_node
