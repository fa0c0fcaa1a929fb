"""Starts and supervises the programs of a node, in the same way on Docker, on this machine and over SSH.

`SupervisedNode` decides what happens: it asks the system for its `Start`, starts the programs in order, notices when
one exits, and restarts those that are expected to exit. Each environment has a subclass that implements these steps.

    NEW ──start──▶ RUNNING ──kill, stop──▶ DOWN ──start──▶ RUNNING
                      └──exits on its own──▶ DOWN, or if that is normal: RESTART_PENDING ──▶ RUNNING
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import shutil
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path
from typing import Any, Final, Generic, Literal, Self, TypeVar

from splitbrain.base.blocking_calls import call
from splitbrain.base.clock import wall_ns
from splitbrain.base.errors import InfrastructureError, SetupError
from splitbrain.base.passwords import make_password
from splitbrain.base.shell import CANNOT_RUN_STATUSES
from splitbrain.interfaces.product_protocol import Members, Start, is_listening
from splitbrain.interfaces.protocols import Cluster, Net, ProcessState
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.exit_reasons import find_exit_reason
from splitbrain.observations.log_notes import NOTE_PREFIX
from splitbrain.observations.servers import CRASHED, Overrun, ServerExit, describe_program, quote_log
from splitbrain.plan.groups import REPLICAS

Action = Literal["kill", "stop", "pause", "resume"]
Files = Mapping[str, str | bytes | Path]
NodeType = TypeVar("NodeType", bound="SupervisedNode")
BEFORE_TIMEOUT_S: Final = 300
"""The time limit of each command in `Start.before`."""
POLL_S: Final = 0.1
STARTING_POLL_S: Final = 1.0
QUICK_EXIT_S: Final = 5.0
QUICK_EXITS_MAX: Final = 10
"""After this many exits in a row, each within QUICK_EXIT_S of its start, a program is not restarted."""
FREE_BYTES_MIN: Final = 1 << 20
"""A file system with less free space counts as full."""
LOG: Final = logging.getLogger("servers")


@dataclass(frozen=True)
class ProgramExit:
    """How a program ended.

    Attributes:
        code: Its exit status; 128 plus the number of the signal that killed it; negative if its supervisor was killed.
        log: The end of its log.
    """

    code: int
    log: str
    out_of_memory: bool = False


class ExpectedState(Enum):
    """The state in which the harness expects a program to be."""

    NEW = auto()
    RUNNING = auto()
    RESTART_PENDING = auto()
    DOWN = auto()


@dataclass
class SupervisedProgram:
    """The harness's record of one program on a node.

    Attributes:
        start: How it was last started.
        launched_s: When, on the event loop's clock.
        quick_exits: How often in a row it has exited soon after its start.
        failure: Why the harness could not restart it; "" if it could.
    """

    name: str
    phase: ExpectedState = ExpectedState.NEW
    start: Start = Start(())  # noqa: RUF009 (it is frozen)
    launched_s: float = 0.0
    quick_exits: int = 0
    failure: str = ""

    @property
    def title(self) -> str:
        """The program's name, for messages."""
        return describe_program(self.name)

    @property
    def will_be_restarted(self) -> bool:
        """Whether the harness restarts it if it has exited."""
        if self.phase is ExpectedState.RUNNING:
            return self.start.restarts
        return self.phase is ExpectedState.RESTART_PENDING


class SupervisedNode(ABC):
    """Implements `Node` of `interfaces.product_protocol`.

    The methods that act on programs take the name of one. Without a name, they act on all.

    Attributes:
        members: The cluster that the node belongs to; set by `start_nodes`.
        programs: By name, in the order in which they start.
        first_launch_ns: The wall clock when a program was first started; 0 before that.
        exits: Every exit that the harness did not cause, and every crash during a stop.
        slow_stops: Every stop that took too long, and ended with a kill.
        host_directories: The directories of this machine that hold the node's data, disk and logs, as far as they are
            known.
        clock_environment: Variables that give the programs a clock that can be shifted (`faketime_clocks.py`).
        boot_id: The boot id that its programs see after a power loss; "" for the kernel's own.
        watch_s: How often to poll for programs that have exited, in seconds.
    """

    watch_s = 0.5

    def __init__(
        self,
        system: Deployment,
        options: Mapping[str, Any],
        *,
        name: str,
        host: str,
        ports: Mapping[str, int],
        data: str,
        files: str,
    ) -> None:
        self.name = name
        self.host = host
        self.ports = ports
        self.data = data
        self.files = files
        self.has_data = False
        self.first_launch_ns = 0
        self.members = Members(())
        self.programs = {program: SupervisedProgram(program) for program in system.programs}
        self.exits: list[ServerExit] = []
        self.slow_stops: list[Overrun] = []
        self.host_directories: Sequence[Path] = ()
        self.clock_environment: Mapping[str, str] = {}
        self.boot_id = ""
        self._full_disk = ""
        self.system = system
        self._options = options
        self._first_start = Start(())
        self._lock = asyncio.Lock()  # held while a program changes its phase

    # ── what products and faults do ──────────────────────────────────────────────────────────────────────────────────

    async def run(self, *command: str, timeout_s: float = 10.0) -> str:
        return await self._run_to_completion(self.system.programs[0], self._first_start, command, timeout_s)

    async def restart(self, *, wipe: bool = False) -> None:
        await self.kill()
        if wipe:
            await self._wipe()
        await self.start()

    async def start(self, program: str = "") -> None:
        """Start the programs that are not running. They may not be serving yet when this returns.

        Raises:
            SetupError: A program is not installed, or a command that must run before it failed.
        """
        async with self._lock:
            stopped = []
            for selected in self.select(program):
                if await self._read_state(selected.name) == "stopped":
                    await self._notice_exit(selected)
                    selected.quick_exits = 0
                    stopped.append(selected)
            await self._start_programs(stopped)

    def install_upgrade(self) -> None:
        """Run the version or the command that the options `upgrade_…` name, from the next start on."""
        if version := self._options.get("upgrade_to"):
            self.system = self.system.at(version)
        if command := self._options.get("upgrade_server"):
            self._options = {**self._options, "server": command}

    async def kill(self, program: str = "") -> None:
        """Kill every process of the programs."""
        async with self._lock:
            await self._signal_all(await self._expect_exit(program), "kill")

    async def power_off(self) -> None:
        """Kill every program. They restart with a new boot id."""
        await self.kill()
        self.boot_id = make_boot_id()

    async def stop(self, program: str = "") -> bool:
        """Ask the programs to exit, and kill them after the stop timeout. Returns whether one had to be killed."""
        async with self._lock:
            alive = []
            for selected in await self._expect_exit(program):
                if await self._read_state(selected.name) != "stopped":
                    alive.append(selected)
            await self._signal_all(alive, "stop")
            were_killed = await asyncio.gather(*(self._wait_for_stop(selected) for selected in alive))
        return any(were_killed)

    async def pause(self, program: str = "") -> None:
        async with self._lock:
            programs = self.select(program)
            # Restart a program that has just exited first, or it would restart during the pause.
            await self._restart_due([selected for selected in programs if await self._will_restart(selected)])
            await self._signal_all(programs, "pause")
            # A program that was exiting at that moment has escaped the signal.
            restartable = [selected for selected in programs if await self._will_restart(selected)]
            escaped = []
            for selected in restartable:
                if await self._read_state(selected.name) == "stopped":
                    escaped.append(selected)
            await self._restart_due(escaped)
            await self._signal_all(escaped, "pause")

    async def resume(self, program: str = "") -> None:
        await self._signal_all(self.select(program), "resume")

    async def state(self, program: str = "") -> ProcessState:
        """Query the operating system. A program that the harness is about to restart counts as running."""
        states: set[ProcessState] = set()
        for selected in self.select(program):
            state = await self._read_state(selected.name)
            if state == "stopped" and await self._will_restart(selected):
                state = "running"
            states.add(state)
        if len(states) == 1:
            return states.pop()
        return "partly running" if "running" in states else "paused"

    async def exited(self) -> str | None:
        """Describe the programs that are not running, with exit status and last log lines; None if there are none."""
        reasons = [await self._describe_not_running(program) for program in self.programs.values()]
        return "; ".join(filter(None, reasons)) or None

    async def notice_exits(self) -> None:
        """Look for exits now, without waiting for `watch`."""
        async with self._lock:
            for program in self.programs.values():
                await self._notice_exit(program)

    def find_host_failure(self) -> str:
        """Return an error message if the node's disk on this machine is full, or was at an earlier call; else ""."""
        for directory in self.host_directories:
            with suppress(OSError):
                usage = shutil.disk_usage(directory)
                if usage.total and usage.free < FREE_BYTES_MIN:
                    self._full_disk = (
                        f"This machine's disk is full, so servers cannot write: free up space in {directory}."
                    )
        return self._full_disk

    def select(self, program: str) -> list[SupervisedProgram]:
        """The program of that name; all programs for ""."""
        if program:
            return [self.programs[program]]
        return list(self.programs.values())

    async def watch(self) -> None:
        """Detect exits and restart programs, until cancelled."""
        while True:
            await asyncio.sleep(self.watch_s)
            with suppress(InfrastructureError):  # whoever needs an unreachable node reports it
                for program in self.programs.values():
                    if await self._has_exited_or_awaits_restart(program):
                        async with self._lock:
                            await self._restart_due([program])

    # ── what an environment implements ───────────────────────────────────────────────────────────────────────────────

    @abstractmethod
    async def _find_data(self) -> bool:
        """Whether the data directory holds anything."""

    @abstractmethod
    async def _wipe(self) -> None:
        """Empty the data directory."""

    @abstractmethod
    async def _prepare(self, files: Files, starts: Sequence[Start]) -> None:
        """Provide the files, and give the data directory to the user of the first of the node's `starts`.

        Raises:
            SetupError: A command of the `starts` is not installed.
        """

    @abstractmethod
    async def _run_to_completion(self, program: str, start: Start, command: Sequence[str], timeout_s: float) -> str:
        """Run a command as a program's user, with its files. Return the output, or raise RemoteError."""

    @abstractmethod
    async def _launch(self, program: str, start: Start) -> None:
        """Start a program that is not running."""

    @abstractmethod
    async def _signal(self, program: str, action: Action) -> None:
        """Act on every process of a program, and wait for the effect, except for "stop", which only asks it to exit.

        Does nothing if the program is not running.
        """

    @abstractmethod
    async def _read_state(self, program: str) -> ProcessState:
        """Query the operating system; "stopped" if the program was never started."""

    @abstractmethod
    async def _find_exit(self, program: str) -> ProgramExit | None:
        """How a program that was started has ended; None while it runs."""

    @abstractmethod
    async def _write_to_log(self, program: str, line: str) -> None:
        """Append a line to the log of a program that has ended."""

    # ── starting ─────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _start_programs(self, programs: Sequence[SupervisedProgram]) -> None:
        if not programs:
            return
        if failure := self.find_host_failure():  # its data may be damaged, which would cause a false positive
            raise InfrastructureError(failure)
        self.has_data = await self._find_data()
        starts = await self._collect_starts()
        files: dict[str, str | bytes | Path] = {}
        for start in starts.values():
            files.update(start.files)
        await self._prepare(files, list(starts.values()))
        self._first_start = starts[self.system.programs[0]]

        for program in programs:
            start = starts[program.name]
            await self._run_before(program, start)
            if not self.first_launch_ns:
                self.first_launch_ns = wall_ns()
            await self._launch(program.name, self._add_clock_environment(start))
            self._record_launch(program, start)
            if start.ready_port and program is not programs[-1]:
                await self._wait_for_port(program)
                if not start.restarts and await self._find_exit(program.name) is not None:
                    return  # the later programs depend on it, and their errors would hide the cause

    def _record_launch(self, program: SupervisedProgram, start: Start) -> None:
        program.start = start
        program.phase = ExpectedState.RUNNING
        program.launched_s = asyncio.get_running_loop().time()
        program.failure = ""
        for server_exit in self.exits:
            if server_exit.program == program.name and server_exit.back_s is None:
                server_exit.back_s = program.launched_s

    def _add_clock_environment(self, start: Start) -> Start:
        environment = {**start.environment, **self.clock_environment}
        if self.clock_environment and "LD_PRELOAD" in start.environment:
            environment["LD_PRELOAD"] += f":{start.environment['LD_PRELOAD']}"
        return replace(start, environment=environment)

    async def _collect_starts(self) -> dict[str, Start]:
        """Return how each program starts now, in order."""
        names = self.system.programs
        result = await call(self.system.start, self, self.members, self._options)
        starts = {names[0]: result} if isinstance(result, Start) else result
        where = f"{type(self.system).__name__}.start"
        if not isinstance(starts, Mapping) or set(starts) != set(names):
            raise SetupError(f"{where} must return a Start for each name in `programs`: {', '.join(names)}.")
        for start in starts.values():
            if start.ready_port and start.ready_port not in self.ports:
                raise SetupError(f"{where} waits for the port {start.ready_port!r}, which is not in `ports`.")
        return {name: starts[name] for name in names}

    async def _run_before(self, program: SupervisedProgram, start: Start) -> None:
        try:
            for command in start.before:
                await self._run_to_completion(program.name, start, command, BEFORE_TIMEOUT_S)
        except InfrastructureError as error:
            is_any_running = any(other.phase is ExpectedState.RUNNING for other in self.programs.values())
            if not is_any_running and not self.has_data:
                await self._wipe()  # or the next start would mistake partial files for data
            raise SetupError(str(error)) from error

    async def _wait_for_port(self, program: SupervisedProgram) -> None:
        """Wait until the program listens. If it exits or takes too long, whoever waits for the cluster reports that."""
        port = self.ports[program.start.ready_port]
        deadline_s = program.launched_s + self.system.lifecycle.start.seconds
        while not await is_listening(self.host, port):
            if await self._find_exit(program.name) is not None or asyncio.get_running_loop().time() > deadline_s:
                return
            await asyncio.sleep(POLL_S)

    # ── ending ───────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _expect_exit(self, program: str) -> list[SupervisedProgram]:
        """Record that the harness is about to stop the programs. Returns those that were ever started."""
        programs = [selected for selected in self.select(program) if selected.phase is not ExpectedState.NEW]
        for selected in programs:
            await self._notice_exit(selected)  # afterwards, an exit would look like the effect of our signal
            selected.phase = ExpectedState.DOWN
        return programs

    async def _wait_for_stop(self, program: SupervisedProgram) -> bool:
        """Wait until a program that was asked to exit has done so. Returns whether it had to be killed."""
        limit = self.system.lifecycle.stop
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + limit.seconds
        is_overdue = False
        while (program_exit := await self._find_exit(program.name)) is None:
            is_overdue = loop.time() >= deadline_s
            if is_overdue:
                await self._signal(program.name, "kill")
            await asyncio.sleep(POLL_S)
        if is_overdue:
            self.slow_stops.append(Overrun.of_stop(limit, self.name, program.name, at_s=deadline_s))
        elif program_exit.code in CRASHED:
            self._record_exit(program, program_exit, was_stopping=True)
            await self._note_exit_in_log(program, program_exit)
        return is_overdue

    async def _signal_all(self, programs: Iterable[SupervisedProgram], action: Action) -> None:
        await asyncio.gather(*(self._signal(program.name, action) for program in programs))

    async def _has_exited_or_awaits_restart(self, program: SupervisedProgram) -> bool:
        """Whether a program has exited or awaits its restart. Takes no lock, so that a slow node delays no fault."""
        if program.phase is ExpectedState.RUNNING:
            return await self._find_exit(program.name) is not None
        return program.phase is ExpectedState.RESTART_PENDING

    async def _notice_exit(self, program: SupervisedProgram) -> None:
        """If a program has exited on its own, record that, and decide whether it is due for a restart."""
        if program.phase is not ExpectedState.RUNNING:
            return
        program_exit = await self._find_exit(program.name)
        if program_exit is None:
            return
        now_s = asyncio.get_running_loop().time()
        self._record_exit(program, program_exit)
        if now_s - program.launched_s > QUICK_EXIT_S:
            program.quick_exits = 0
        if self._is_declared_normal(program_exit):
            program.phase = ExpectedState.RESTART_PENDING
        else:
            self._count_failure(program, _describe_exit(program, program_exit))
        await self._note_exit_in_log(program, program_exit)

    def _record_exit(
        self, program: SupervisedProgram, program_exit: ProgramExit, *, was_stopping: bool = False
    ) -> None:
        expected_codes = program.start.expected_exits  # empty means any
        is_expected = program.start.restarts and (not expected_codes or program_exit.code in expected_codes)
        self.exits.append(
            ServerExit(
                node=self.name,
                program=program.name,
                code=program_exit.code if program_exit.code >= 0 else None,
                last_lines=quote_log(program_exit.log),
                reason=find_exit_reason(program_exit.log, program_exit.code),
                out_of_memory=program_exit.out_of_memory,
                is_normal=self._is_declared_normal(program_exit) or is_expected,
                has_bad_disk=bool(self.find_host_failure()),
                was_stopping=was_stopping,
                started_s=program.launched_s,
                noticed_s=asyncio.get_running_loop().time(),
            )
        )

    async def _note_exit_in_log(self, program: SupervisedProgram, program_exit: ProgramExit) -> None:
        """The log checker reads this line (`harness/health/log_pattern.py`)."""
        await self._write_to_log(program.name, f"{NOTE_PREFIX}{program.title} exited with code {program_exit.code}")

    def _is_declared_normal(self, program_exit: ProgramExit) -> bool:
        """Whether the system lists the exit status in `normal_exits`. A mistyped command is never restarted."""
        is_mistyped = program_exit.code in CANNOT_RUN_STATUSES and not self.members.formed
        return program_exit.code in self.system.lifecycle.normal_exits and not is_mistyped

    async def _will_restart(self, program: SupervisedProgram) -> bool:
        """Whether the harness restarts a program if it has exited, even if it has not noticed the exit yet."""
        if program.will_be_restarted:
            return True
        if program.phase is not ExpectedState.RUNNING or not self.system.lifecycle.normal_exits:
            return False
        program_exit = await self._find_exit(program.name)
        return program_exit is None or self._is_declared_normal(program_exit)

    def _count_failure(self, program: SupervisedProgram, description: str) -> None:
        """Schedule a restart, or give up on the program if it doesn't restart or has failed too often."""
        program.quick_exits += 1
        if program.start.restarts and program.quick_exits < QUICK_EXITS_MAX:
            program.phase = ExpectedState.RESTART_PENDING
            return
        program.phase = ExpectedState.DOWN
        if self.members.formed:  # before that, the setup fails with the same message
            LOG.warning("%s: %s", self.name, description)

    async def _restart_due(self, programs: Iterable[SupervisedProgram]) -> None:
        for program in programs:
            await self._notice_exit(program)
            if program.phase is not ExpectedState.RESTART_PENDING:
                continue
            try:
                await self._start_programs([program])
            except Exception as error:  # a product's `start` may raise anything
                program.failure = f"{program.title} could not be restarted: {error}"
                self._count_failure(program, program.failure)

    async def _describe_not_running(self, program: SupervisedProgram) -> str:
        if program.phase is ExpectedState.NEW:
            return f"{self.name}: {program.title} was never started"
        if program.will_be_restarted:
            return ""
        if program.failure:
            return f"{self.name}: {program.failure}"
        program_exit = await self._find_exit(program.name)
        if program_exit is None or self._is_declared_normal(program_exit):
            return ""
        return f"{self.name}: {_describe_exit(program, program_exit)}"


def make_boot_id() -> str:
    """Return a random UUID of version 4, as the kernel does."""
    digits = secrets.token_hex(16)
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-8{digits[17:20]}-{digits[20:]}"


def _describe_exit(program: SupervisedProgram, program_exit: ProgramExit) -> str:
    cause = ", out of memory" if program_exit.out_of_memory else ""
    return f"{program.title} exited with code {program_exit.code}{cause}: {quote_log(program_exit.log)}"


@asynccontextmanager
async def start_nodes(
    nodes: Sequence[SupervisedNode], groups: Mapping[str, Sequence[SupervisedNode]] | None = None
) -> AsyncIterator[Members]:
    """Start all nodes concurrently, and watch their programs until the block ends. The caller stops the programs.

    Args:
        groups: As in `Members`.

    Raises:
        SetupError: A node could not be started, or a program exited while other nodes were still starting.
    """
    members = Members(tuple(nodes), password=make_password(), groups=groups or {REPLICAS: nodes})
    for node in nodes:
        node.members = members
    starting = {node: asyncio.create_task(node.start()) for node in nodes}
    watching = [asyncio.create_task(node.watch()) for node in nodes]
    try:
        await _wait_until_started(starting)
        yield members
    finally:
        tasks = [*starting.values(), *watching]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _wait_until_started(starting: Mapping[SupervisedNode, asyncio.Task[None]]) -> None:
    """Wait until all nodes have started, or one has failed. The others might wait for that one forever."""
    while True:
        done, pending = await asyncio.wait(
            starting.values(), timeout=STARTING_POLL_S, return_when=asyncio.FIRST_EXCEPTION
        )
        for task in starting.values():
            if task in done:
                task.result()  # raises if the node failed to start
        if not pending:
            return
        for node, task in starting.items():
            if task in done and (reason := await node.exited()):
                raise SetupError(reason)


class NodeProcesses:
    """Implements `Processes`, `StopsProcesses` and `RunsPrograms` of `splitbrain.interfaces.protocols`.

    Args:
        program: The only program to act on; "" for all.
    """

    def __init__(self, nodes: Mapping[str, SupervisedNode], program: str = "") -> None:
        self._nodes = nodes
        self._program = program

    def only(self, program: str) -> Self:
        return type(self)(self._nodes, program)

    async def kill(self, node: str) -> None:
        await self._nodes[node].kill(self._program)

    async def start(self, node: str) -> None:
        await self._nodes[node].start(self._program)

    async def stop(self, node: str) -> bool:
        return await self._nodes[node].stop(self._program)

    async def pause(self, node: str) -> None:
        await self._nodes[node].pause(self._program)

    async def resume(self, node: str) -> None:
        await self._nodes[node].resume(self._program)

    async def state(self, node: str) -> ProcessState:
        return await self._nodes[node].state(self._program)


class SupervisedCluster(Cluster, Generic[NodeType]):
    """The base class for clusters of supervised nodes. A subclass collects the logs."""

    def __init__(self, nodes: Mapping[str, NodeType], members: Members, net: Net | None, faulty_port: int) -> None:
        self.nodes = tuple(nodes)
        self.by_name = nodes
        self.members = members
        self.faulty_port = faulty_port
        self.net = net
        self.processes = NodeProcesses(nodes)

    def address(self, node: str) -> tuple[str, int]:
        return self.by_name[node].host, self.by_name[node].ports["client"]

    async def exited(self, node: str) -> str | None:
        return await self.by_name[node].exited()

    def list_exits(self) -> list[ServerExit]:
        return [server_exit for node in self.by_name.values() for server_exit in node.exits]

    def list_slow_stops(self) -> list[Overrun]:
        return [overrun for node in self.by_name.values() for overrun in node.slow_stops]

    async def notice_exits(self, node: str) -> None:
        await self.by_name[node].notice_exits()

    def install_upgrade(self, node: str) -> None:
        self.by_name[node].install_upgrade()

    def stop_preloading(self, node: str) -> bool:
        was_preloaded = bool(self.by_name[node].clock_environment)
        self.by_name[node].clock_environment = {}
        return was_preloaded

    def find_host_failure(self) -> str:
        for node in self.by_name.values():
            if message := node.find_host_failure():
                return message
        return ""
