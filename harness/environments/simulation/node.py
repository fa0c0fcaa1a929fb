"""One simulated host: its disk, clocks and log, and each incarnation of its server, from start to kill.

A real SIGKILL or power loss can occur between a write and its sync, or between sending a message and logging it. To
cover that, half of these faults wait up to CRASH_WAIT_S for an effect (a disk call or a send), and fire right before
or after it. This exposes servers that rely on unsynced data. With the world's `recovery_crashes`, some starts are
killed in the same way while the server reads its disk.

Listeners (`interfaces.protocols.ObservesNodes`) receive every log line, and every effect both before ("append", "sync",
..., "send") and after it ("append done", ..., "sent"). They may inject a fault at that point.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection
from contextvars import copy_context
from typing import Any, Final

from splitbrain.harness.environments.simulation.clock import MonotonicClock, WallClock
from splitbrain.harness.environments.simulation.disk import SimDisk
from splitbrain.harness.environments.simulation.disk_failures import DiskFailures, MachineDisk
from splitbrain.harness.environments.simulation.handles import SimTask
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.process import CURRENT, Process, When
from splitbrain.interfaces.protocols import Disk, Machine, ProcessState
from splitbrain.observations.servers import LAST_LINES, ServerExit, quote_log
from splitbrain.randomness.streams import Random

CRASH_AT_EFFECT_PROBABILITY: Final = 0.5
CRASH_WAIT_S: Final = 0.05
CRASH_EFFECTS_MAX: Final = 12
"""A pending fault fires at one of this many next reports. Each effect is reported twice: before and after it."""
RECOVERY_EFFECTS_MAX: Final = 12
RECOVERY_NS: Final = 50_000_000
"""How long after its start a server counts as recovering."""
RESTART_NS: Final = 20_000_000
"""The delay before a restart that follows a recovery crash or a normal exit."""
AWAITS_IN_FINALLY_MAX: Final = 100
CPU_PERIOD_NS: Final = 100_000_000
"""Period of the CPU quota: a limited process runs for its fraction of each period."""

ServerProgram = Callable[[Machine], Awaitable[None]]
Listener = Callable[[str, str, str], None]
"""Called with the node's name, the event, and its text: a log line, a path or a peer."""


class ServerIncarnation:
    """A process and its tasks.

    Attributes:
        pending_crash: A pending fault, which is called after `effects_until_crash` more effects; None if there is none.
        dead_tasks: The tasks that were unfinished when the process died.
    """

    def __init__(self, process: Process) -> None:
        self.process = process
        self.started_s = 0.0
        self.main: SimTask | None = None
        self.dead_tasks: list[SimTask] = []
        self.pending_crash: Callable[[], None] | None = None
        self.effects_until_crash = 0


class SimNode:
    """A simulated host.

    Attributes:
        lines: The log.
        exits: Every end of the server that no fault caused.
        normal_exits: The exit statuses after which it is restarted.
        cpu_share: The server's CPU limit as a fraction of a core; 0 for no limit.
        throttled_ns: Total time for which that limit blocked the server.
    """

    def __init__(self, loop: SimLoop, name: str, program: ServerProgram) -> None:
        self.loop = loop
        self.name = name
        self.lines: list[str] = []
        self.exits: list[ServerExit] = []
        self.normal_exits: Collection[int] = ()
        world = loop.world
        stream = loop.streams.stream(f"clock/{name}")
        drift_ppm = _sample_signed(stream, world.drift_ppm)
        offset_ns = 0
        if world.offset_ms:
            offset_ns = int(_sample_signed(stream, world.offset_ms) * 1_000_000)
        self.clock = WallClock(loop, drift_ppm, offset_ns)
        self.monotonic = MonotonicClock(loop, drift_ppm)
        self.disk = SimDisk(loop.streams.stream(f"disk/{name}"), world=world)
        self.disk_failures = DiskFailures(loop.streams.stream(f"trouble/{name}"), world)
        self.cpu_share = 0.0
        self.throttled_ns = 0
        self.frozen = False
        self._program = program
        self._listeners: list[Listener] = []
        self._incarnations: list[ServerIncarnation] = []
        self._to_restart: ServerIncarnation | None = None
        self._cpu_limit_number = 0  # counts calls of limit_cpu, so that the timers of an earlier limit do nothing
        self._exhausted_ns = 0
        loop.network.add_host(name)

    # ── listeners ──────────────────────────────────────────────────────────────────────────────────────────────────

    def log(self, message: str) -> None:
        """Log a line, prefixed with the virtual time in seconds."""
        self.lines.append(f"{self.loop.virtual_ns / 1e9:.6f} {message}")
        self.loop.note("log", self.name, message)
        self._notify("log", message)

    def listen(self, listener: Listener) -> None:
        """Subscribe to all log lines and effects."""
        self._listeners.append(listener)
        self._update_effect_hook()

    def _notify(self, event: str, text: str) -> None:
        for listener in self._listeners:
            listener(self.name, event, text)

    def _update_effect_hook(self) -> None:
        """Report effects only while there is a listener, since that costs time with every message."""
        if self._incarnations:
            incarnation = self._incarnations[-1]
            wanted = bool(self._listeners) or incarnation.pending_crash is not None
            incarnation.process.effect_hook = self._on_effect if wanted else None

    def _on_effect(self, what: str, when: When, target: str) -> None:
        incarnation = self._incarnations[-1]
        if what not in ("read", "list"):
            if when == "before":
                event = what
            elif what == "send":
                event = "sent"
            else:
                event = f"{what} done"
            self._notify(event, target)
        if incarnation.pending_crash is not None and incarnation.process.state != "dead":
            incarnation.effects_until_crash -= 1
            if incarnation.effects_until_crash <= 0:
                incarnation.pending_crash()

    # ── lifecycle ────────────────────────────────────────────────────────────────────────────────────────────────────

    def state(self) -> ProcessState:
        """The server's state, as an operating system would report it."""
        process = self._current_process()
        if process is None or process.state == "dead":
            return "stopped"
        return "paused" if process.state == "paused" else "running"

    def start(self) -> None:
        """Power on and start the server, unless it is running or paused."""
        if self.state() != "stopped":
            return
        loop = self.loop
        self.frozen = False
        loop.network.set_power(self.name, on=True)

        process = Process(
            host=self.name,
            number=loop.next_sequence(),
            log=self.log,
            wall_ns=self.clock.wall_ns,
            random=loop.streams.stream(f"node/{self.name}/{len(self._incarnations)}"),
            monotonic=self.monotonic,
        )
        incarnation = ServerIncarnation(process)
        incarnation.started_s = loop.virtual_ns / 1e9
        if self.exits and self.exits[-1].back_s is None:
            self.exits[-1].back_s = incarnation.started_s
        self._incarnations.append(incarnation)
        self._log_event("started")

        # The main task, and every task that it creates, inherits this context and so belongs to the process.
        context = copy_context()
        context.run(CURRENT.set, process)
        disk = MachineDisk(loop, self.disk, process, self.disk_failures)
        machine = SimMachine(self, process, disk)
        self._maybe_arm_recovery_crash(incarnation)
        self._update_effect_hook()
        incarnation.main = loop.create_task(
            self._run_program(incarnation, machine), name=f"{self.name}-{len(self._incarnations)}", context=context
        )

    async def _run_program(self, incarnation: ServerIncarnation, machine: SimMachine) -> None:
        """Run the program. When it returns, its remaining tasks die with it."""
        try:
            await self._program(machine)
            code = 0
            message = "the server exited on its own"
        except SystemExit as error:
            code = _find_exit_status(error)
            message = f"the server ended: SystemExit: {error}"
        except Exception as error:
            code = 1
            message = f"the server ended: {type(error).__name__}: {error}"
        if incarnation.process.state != "dead":
            self._log_event(message)
            self._end(incarnation, quietly=False)
            self._record_exit(incarnation, code)

    def _record_exit(self, incarnation: ServerIncarnation, code: int) -> None:
        loop = self.loop
        server_exit = ServerExit(
            node=self.name,
            code=code,
            last_lines=quote_log("\n".join(self.lines[-LAST_LINES:])),
            reason=self.lines[-1],  # `_run_program` has just logged it
            is_normal=code in self.normal_exits,
            has_bad_disk=self.disk_failures.has_misbehaved,
            started_s=incarnation.started_s,
            noticed_s=loop.virtual_ns / 1e9,
        )
        self.exits.append(server_exit)
        if server_exit.is_normal:
            self._schedule_restart(incarnation)

    def _schedule_restart(self, incarnation: ServerIncarnation) -> None:
        loop = self.loop
        self._to_restart = incarnation
        loop.call_at_ns(loop.virtual_ns + RESTART_NS, self._restart, (incarnation,), loop.kernel_context)

    def pause(self) -> None:
        """SIGSTOP."""
        process = self._current_process()
        if process is not None and process.state == "running":
            process.pause()
            self._log_event("paused")

    def resume(self) -> None:
        """SIGCONT."""
        process = self._current_process()
        if process is not None and process.state == "paused" and not self.frozen:
            self._log_event("resumed")
            self.loop.resume(process)

    def freeze(self, on: bool) -> None:
        """Freeze or thaw the whole machine. A frozen machine neither sends nor responds."""
        process = self._current_process()
        if process is None or process.state == "dead" or on == self.frozen:
            return
        self.frozen = on
        self.loop.network.set_power(self.name, on=not on)
        if on:
            process.pause()
            self._log_event("frozen")
        else:
            self._log_event("thawed")
            self.loop.resume(process)

    def crash_now(self, *, power: bool) -> None:
        """Kill the server immediately. A later `kill` or `power_off` finds it dead already."""
        if self.state() != "stopped":
            event = "power lost" if power else "killed"
            self._log_event(event)
            self._end(self._incarnations[-1], quietly=power)

    async def kill(self) -> None:
        """SIGKILL. Written data survives, even if it was not synced."""
        await self._crash(power=False)

    async def power_off(self) -> int:
        """Simulate a power loss; return the bytes lost."""
        await self._crash(power=True)
        self.loop.network.set_power(self.name, on=False)
        lost = self.disk.lose_power()
        self._log_event(f"{lost} unsynced bytes were lost")
        return lost

    async def _crash(self, power: bool) -> None:
        """Kill the server, either now or at one of its next effects; see the module docstring."""
        self._to_restart = None
        if self.state() == "stopped":
            return
        incarnation = self._incarnations[-1]
        crashed = asyncio.Event()

        def crash() -> None:
            self.crash_now(power=power)
            crashed.set()

        # A separate stream for each virtual time, so that one fault does not change another's random numbers.
        stream = self.loop.streams.stream(f"blows/{self.name}/{self.loop.virtual_ns}")
        if stream.random() < CRASH_AT_EFFECT_PROBABILITY:
            incarnation.effects_until_crash = 1 + stream.randrange(CRASH_EFFECTS_MAX)
            incarnation.pending_crash = crash
            self._update_effect_hook()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CRASH_WAIT_S):
                    await crashed.wait()
            incarnation.pending_crash = None
            self._update_effect_hook()
        if incarnation.process.state != "dead":
            crash()

    def _maybe_arm_recovery_crash(self, incarnation: ServerIncarnation) -> None:
        """Maybe kill the server while it reads its disk, and restart it shortly afterwards."""
        loop = self.loop
        probability = loop.world.recovery_crashes
        if not probability:
            return
        stream = loop.streams.stream(f"recovery/{self.name}")
        if stream.random() >= probability:
            return

        def crash() -> None:
            self.crash_now(power=False)
            self._schedule_restart(incarnation)

        loop.call_at_ns(loop.virtual_ns + RECOVERY_NS, self._disarm, (incarnation, crash), loop.kernel_context)
        incarnation.pending_crash = crash
        incarnation.effects_until_crash = 1 + stream.randrange(RECOVERY_EFFECTS_MAX)

    def _disarm(self, incarnation: ServerIncarnation, crash: Callable[[], None]) -> None:
        """Cancel a recovery crash that has not happened within RECOVERY_NS."""
        if incarnation.pending_crash is crash:
            incarnation.pending_crash = None
            self._update_effect_hook()

    def _restart(self, incarnation: ServerIncarnation) -> None:
        """Restart after a recovery crash or a normal exit, unless a fault has taken the node down in the meantime."""
        if self._to_restart is incarnation:
            self._to_restart = None
            self.start()

    async def wait_until_recovered(self) -> None:
        """Wait until no recovery crash or restart is pending."""
        while self._to_restart is not None or self._incarnations[-1].pending_crash is not None:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(RESTART_NS / 1e9)

    def _end(self, incarnation: ServerIncarnation, quietly: bool) -> None:
        """Kill the process, but keep its tasks until the run ends: dropping them would run their `finally` blocks."""
        self.loop.end(incarnation.process, quietly)
        incarnation.pending_crash = None
        self.frozen = False
        tasks = (task for task in asyncio.all_tasks(self.loop) if isinstance(task, SimTask))
        incarnation.dead_tasks = [task for task in tasks if task.process is incarnation.process]
        incarnation.dead_tasks.sort(key=lambda task: task.sequence)
        for task in incarnation.dead_tasks:
            task.forget()

    def _current_process(self) -> Process | None:
        return self._incarnations[-1].process if self._incarnations else None

    def _log_event(self, message: str) -> None:
        self.loop.note("process", self.name, message)
        self.log(message)

    def tear_down(self) -> None:
        """Kill the server and release the tasks of all its incarnations. Their cleanup code has no effect."""
        if self.state() != "stopped":
            self._end(self._incarnations[-1], quietly=True)
        for incarnation in self._incarnations:
            context = copy_context()
            context.run(CURRENT.set, incarnation.process)
            for task in incarnation.dead_tasks:
                context.run(_close_coroutine, task.get_coro())
            incarnation.dead_tasks.clear()

    # ── limits and repairs ───────────────────────────────────────────────────────────────────────────────────────────

    def limit_cpu(self, share: float) -> None:
        """Limit the server to a fraction of the time; 0 or 1 removes the limit."""
        self.cpu_share = share if 0 < share < 1 else 0.0
        self._cpu_limit_number += 1
        self._throttle(self._cpu_limit_number)

    def _throttle(self, limit_number: int) -> None:
        """Start a quota period, in which the process first runs and is then blocked."""
        process = self._current_process()
        if limit_number != self._cpu_limit_number:
            return
        if process is not None and process.throttled:
            process.throttled = False
            self.throttled_ns += self.loop.virtual_ns - self._exhausted_ns
            self.loop.release(process)
        if self.cpu_share:
            now_ns = self.loop.virtual_ns
            kernel = self.loop.kernel_context
            quota_ns = int(CPU_PERIOD_NS * self.cpu_share)
            self.loop.call_at_ns(now_ns + quota_ns, self._exhaust, (limit_number,), kernel)
            self.loop.call_at_ns(now_ns + CPU_PERIOD_NS, self._throttle, (limit_number,), kernel)

    def _exhaust(self, limit_number: int) -> None:
        """Block the process for the rest of the period, because it has used up its quota."""
        process = self._current_process()
        if limit_number == self._cpu_limit_number and process is not None and not process.blocked:
            process.throttled = True
            self._exhausted_ns = self.loop.virtual_ns
            self.loop.block(process)

    def repair_disk(self) -> None:
        """Repair the disk, and unblock the process that waited for it."""
        self.disk_failures.fault = None
        process = self._current_process()
        if process is not None and process.blocked and not process.throttled:
            self.loop.release(process)


class SimMachine:
    """Implements `splitbrain.interfaces.protocols.Machine` for one server process. A dead process logs nothing."""

    def __init__(self, node: SimNode, process: Process, disk: Disk) -> None:
        self.name = node.name
        self.disk = disk
        self.random = process.random
        self.monotonic_ns: Callable[[], int] = node.monotonic.now_ns
        self.wall_ns: Callable[[], int] = node.clock.wall_ns
        self._process = process

    def log(self, message: str) -> None:
        if self._process.state != "dead":
            self._process.log(message)


def _find_exit_status(error: SystemExit) -> int:
    """The status with which Python would exit: sys.exit() gives 0, and sys.exit("message") gives 1."""
    if isinstance(error.code, int):
        return error.code
    return 0 if error.code is None else 1


def _close_coroutine(coroutine: Any) -> None:
    """Close a dead process's coroutine. Each `await` in a `finally` block takes another attempt."""
    for _ in range(AWAITS_IN_FINALLY_MAX):
        try:
            coroutine.close()
        except RuntimeError:
            continue
        except BaseException:  # noqa: S110 - errors of a dead process do not matter
            pass
        return


def _sample_signed(random: Random, span: float) -> float:
    """Sample a value between -span and span. The seeds in tests and documents depend on this arithmetic."""
    steps = 1 << 30
    step = int(random.random() * steps)
    share = 2 * step / steps
    if share < 1:
        return span * share
    return span * (1 - share)  # maps [1, 2) to (-1, 0]
