"""The event loop without its network. It runs on virtual time: nothing waits, the clock jumps to the next deadline.

Time is an integer number of nanoseconds from 0. Ready callbacks run first in, first out, unless the world selects
another scheduler (`scheduling.py`). Timers fire in deadline order, and ties in the order in which they were set. Tasks
hash by sequence number (`handles.py`) and network delays come from the seed, so a run is fully deterministic.

    loop = BaseLoop(Streams(7))
    loop.run_until_complete(asyncio.sleep(3600))    # takes no time
    loop.time()                                     # 3600.0

Garbage collection runs after a fixed number of callbacks, because finalizers may schedule callbacks.

Limitations: one thread. Calls that would reach the real world are rejected (`rejections.py`). More than SPIN_CALLBACKS
callbacks in one instant are an error, because a busy loop would stop the clock forever. So is a server that never
awaits (`spinning.py`).
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import gc
import logging
import math
import signal
import sys
import threading
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextvars import Context
from typing import Any, Final, TypeVar, TypeVarTuple

from splitbrain.harness.environments.simulation.guard import guarded
from splitbrain.harness.environments.simulation.handles import (
    ReadyHandle,
    SimFuture,
    SimHandle,
    SimTask,
    SimTimer,
    describe_callback,
    numbered_gathers,
)
from splitbrain.harness.environments.simulation.process import CONTROL, CURRENT, Killed, Process
from splitbrain.harness.environments.simulation.rejections import DeadlockError, RejectingLoop, SimulationError, reject
from splitbrain.harness.environments.simulation.scheduling import make_ready_queue
from splitbrain.harness.environments.simulation.spinning import interrupt_spins
from splitbrain.harness.environments.simulation.timers import Timers
from splitbrain.harness.environments.simulation.trace import FOLD_NUMBERS, Trace
from splitbrain.harness.environments.simulation.world import World
from splitbrain.interfaces.recording import Recording
from splitbrain.randomness.streams import Streams

SPIN_CALLBACKS: Final = 2_000_000
"""This many callbacks in one instant count as a busy loop."""
NEVER_NS: Final = 1 << 62
COLLECT_CALLBACKS: Final = 400_000
"""The number of callbacks between two garbage collections."""
HOUSEKEEPING_STEPS: Final = 200
"""The least number of callbacks between two calls of `_housekeep`."""
DEADLOCK_TASKS_SHOWN: Final = 5
ROUNDING_NS: Final = 1e-3
"""Rounding error, in nanoseconds, of a time that was converted to seconds and back: 7 ns must not become 8."""

_T = TypeVar("_T")
_Ts = TypeVarTuple("_Ts")

logger = logging.getLogger("asyncio")


class BaseLoop(RejectingLoop):
    """Implements `asyncio.AbstractEventLoop` deterministically, apart from its sockets.

    Attributes:
        streams: The source of all randomness.
        world: Settings for the scheduler, network, disks and clocks.
        virtual_ns: The current time.
        steps: The number of callbacks that have run.
        trace: A digest of all events.
        recording: The list of events; None unless it was requested.
        kernel_context: The context of callbacks that belong to no process.
    """

    def __init__(self, streams: Streams, world: World | None = None, recording: Recording | None = None) -> None:
        self.streams = streams
        self.world = World() if world is None else world
        self.trace = Trace()
        self.recording = recording
        self.kernel_context = Context()
        self.virtual_ns = 0
        self.steps = 0
        self._ready = make_ready_queue(self.world, streams.stream("callbacks"))
        self._timers = Timers()
        self._count_cancellation = self._timers.count_cancellation  # bound once, since every timer keeps it
        self._held: dict[Process, list[ReadyHandle]] = {}  # the callbacks that wait until their process is free
        self._sequence = 0
        self._steps_to_collection = COLLECT_CALLBACKS
        self._thread: int | None = None
        self._stopping = False
        self.closed = False
        self._exception_handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None
        self._signals: set[int] = set()
        self._asyncgens: weakref.WeakValueDictionary[int, AsyncGenerator[Any, Any]] = weakref.WeakValueDictionary()

    # ── time and callbacks ───────────────────────────────────────────────────────────────────────────────────────────

    def now_ns(self) -> int:
        """Virtual nanoseconds since the loop was created."""
        return self.virtual_ns

    def time(self) -> float:
        """Seconds on the calling host's monotonic clock; virtual time outside of nodes."""
        process = CURRENT.get()
        if process is None:
            return self.virtual_ns / 1e9
        return process.monotonic.now_ns() / 1e9

    def next_sequence(self) -> int:
        """The next number for a task, a future or a socket."""
        self._sequence += 1
        return self._sequence

    def call_soon(
        self, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.Handle:
        if self.closed:
            raise RuntimeError("Event loop is closed")
        handle = SimHandle(callback, args, context)
        self._ready.append(handle)
        return handle

    def call_soon_threadsafe(
        self, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.Handle:
        """For signal handlers, which run on the loop's own thread; other threads are rejected."""
        if self._thread is not None and self._thread != threading.get_ident():
            reject("loop.call_soon_threadsafe from another thread", "its timing does not depend on the seed")
        return self.call_soon(callback, *args, context=context)

    def call_later(
        self, delay: float, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """Uses the caller's clock. A positive delay is at least 1 ns, so that time advances."""
        if delay == math.inf:
            return self.call_at(delay, callback, *args, context=context)
        delay_ns = 0
        if delay > 0:
            delay_ns = max(1, math.ceil(delay * 1e9 - ROUNDING_NS))
        process = CURRENT.get()
        if process is None or not delay_ns:
            return self.call_at_ns(self.virtual_ns + delay_ns, callback, args, context)
        clock = process.monotonic
        when_ns = clock.virtual_ns(clock.now_ns() + delay_ns)
        return self.call_at_ns(when_ns, callback, args, context)

    def call_at(
        self, when: float, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        if when == math.inf:  # stays out of the heap, so that the clock never jumps there
            return SimTimer(NEVER_NS, callback, args, self._count_cancellation, context)
        when_ns = math.ceil(when * 1e9)
        while when_ns / 1e9 < when:  # the product was rounded down, and a timer must not fire early
            # This adds 1 ns, or more beyond 2**53 ns, where a float cannot tell neighbouring nanoseconds apart.
            when_ns = math.ceil(math.nextafter(when_ns, math.inf))
        process = CURRENT.get()
        if process is not None:
            when_ns = process.monotonic.virtual_ns(when_ns)
        return self.call_at_ns(when_ns, callback, args, context)

    def call_at_ns(
        self, when_ns: int, callback: Callable[..., object], args: tuple[Any, ...], context: Context | None = None
    ) -> SimTimer:
        """Schedule `callback(*args)` in `context` at virtual time `when_ns`, or now if that has passed."""
        if self.closed:
            raise RuntimeError("Event loop is closed")
        timer = SimTimer(when_ns, callback, args, self._count_cancellation, context)
        self._timers.add(when_ns, timer)
        return timer

    def resume(self, process: Process) -> None:
        """Resume a paused process. Its held callbacks become ready in their original order."""
        if process.state == "paused":
            process.state = "running"
            self._wake(process)

    def end(self, process: Process, quietly: bool) -> None:
        """Kill a process; if `quietly`, its peers are not notified."""
        self._held.pop(process, None)
        process.end(quietly)

    def _hold(self, process: Process, handle: ReadyHandle) -> None:
        """Keep a callback for later, or drop it if its process is dead."""
        if process.state != "dead":
            self._held.setdefault(process, []).append(handle)

    def _wake(self, process: Process) -> None:
        """Release a process's held sends and callbacks, unless it is still paused or blocked."""
        if process.state != "running" or process.blocked or process.free:
            return
        process.free = True
        outbox = process.outbox
        process.outbox = []
        for send in outbox:
            send()
        self._ready.extend(self._held.pop(process, ()))

    def note(
        self, kind: str, node: str, what: str, peer: str = "", size: int = 0, message: int = 0, content: bytes = b""
    ) -> None:
        """Add an event to the recording, if there is one. The table in `recording.py` explains the arguments."""
        if self.recording is not None:
            self.recording.add(self.virtual_ns, node, kind, what, peer, size, message, content)

    # ── running ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def run_forever(self) -> None:
        """Run until `stop`.

        Raises:
            DeadlockError: Nothing is ready and no timer is set.
            SimulationError: A busy loop keeps the clock from advancing.
        """
        if self.closed:
            raise RuntimeError("Event loop is closed")
        if self._thread is not None:
            raise RuntimeError("This event loop is already running")
        if asyncio._get_running_loop() is not None:
            raise RuntimeError("Cannot run the event loop while another loop is running")
        hooks = sys.get_asyncgen_hooks()
        gc_was_enabled = gc.isenabled()
        self._thread = threading.get_ident()
        self._stopping = False
        gc.disable()
        sys.set_asyncgen_hooks(firstiter=self._register_asyncgen, finalizer=self._finalize_asyncgen)
        asyncio._set_running_loop(self)
        try:
            with guarded(self.world.entropy), numbered_gathers(self.next_sequence), interrupt_spins(self, self.now_ns):
                self._run()
        finally:
            self._thread = None
            asyncio._set_running_loop(None)
            sys.set_asyncgen_hooks(*hooks)
            if gc_was_enabled:
                gc.enable()

    def _run(self) -> None:
        # The hottest loop of the simulation, so attribute lookups are hoisted into locals.
        ready = self._ready
        current = CURRENT
        popleft = ready.popleft
        record = self.trace.numbers.append
        records_steps = self.recording is not None and self.recording.kinds is None
        steps = 0
        while not self._stopping:
            if not ready:
                if steps >= HOUSEKEEPING_STEPS:
                    self._housekeep(steps)
                    steps = 0
                self._advance()

            # Run all callbacks of this instant, including those that they schedule.
            budget = SPIN_CALLBACKS
            while ready and not self._stopping:
                handle = popleft()
                if handle._cancelled:
                    continue
                context = handle._context
                process = context.get(current)
                if process is not None and not process.free:
                    self._hold(process, handle)
                    continue
                callback = handle._callback
                # The digest covers which task or socket ran: the sequence number of the callback's owner.
                record(getattr(getattr(callback, "__self__", None), "sequence", 0))
                if records_steps:
                    self._note_step(handle, process)
                try:
                    context.run(callback, *handle._args)
                except (SystemExit, KeyboardInterrupt):
                    raise
                except BaseException as error:
                    self._report_callback_error(handle, error)
                budget -= 1
                if not budget:
                    raise SimulationError(_describe_busy_loop(self.virtual_ns, callback))
            steps += SPIN_CALLBACKS - budget
        self._housekeep(steps)

    def _advance(self) -> None:
        """Advance the clock to the next deadline, and queue the timers that are due."""
        now_ns = self._timers.fire_next(self.virtual_ns, self._ready, self.trace.numbers)
        if now_ns is None:
            raise DeadlockError(self._describe_deadlock())
        self.virtual_ns = now_ns

    def _note_step(self, handle: ReadyHandle, process: Process | None) -> None:
        owner = getattr(handle._callback, "__self__", None)
        if isinstance(owner, SimTask):
            what = owner.get_name()
        else:
            what = describe_callback(handle._callback)
        kind = "timer" if isinstance(handle, SimTimer) else "task"
        host = CONTROL if process is None else process.host
        self.note(kind, host, what)

    def _describe_deadlock(self) -> str:
        tasks = [task for task in asyncio.all_tasks(self) if isinstance(task, SimTask)]
        # The harness's tasks come first: it is normal for a server to wait.
        tasks.sort(key=lambda task: (task.process is not None, task.sequence))
        names = [f"{task.get_name()} ({describe_callback(task.get_coro())})" for task in tasks[:DEADLOCK_TASKS_SHOWN]]
        waiting = ", ".join(names) or "the loop"
        if len(tasks) > len(names):
            waiting += f" and {len(tasks) - len(names)} more"
        return f"At {self.virtual_ns / 1e9:.6f} s nothing is ready and no timer is set: {waiting} would wait forever."

    def _housekeep(self, steps: int) -> None:
        """Count `steps` more callbacks, and do what is due: hash the trace, and collect garbage."""
        self.steps += steps
        if len(self.trace.numbers) > FOLD_NUMBERS:
            self.trace.fold()
        self._steps_to_collection -= steps
        if self._steps_to_collection <= 0:
            self._steps_to_collection = COLLECT_CALLBACKS
            gc.collect()

    def run_until_complete(self, future: Generator[Any, None, Any] | Awaitable[Any]) -> Any:
        """Run until the future is done, and return its result or raise its error.

        Raises:
            SimulationError: See `run_forever`. It is a RejectedCallError if a server made a forbidden call.
        """
        is_new_task = not asyncio.isfuture(future)
        main: asyncio.Future[Any] = asyncio.ensure_future(future, loop=self)  # type: ignore[arg-type]  # narrow stub
        main.add_done_callback(self._stop_after)
        try:
            self.run_forever()
            if self.rejection is not None:
                raise self.rejection
        except SimulationError:
            self._unwind(main)
            raise
        except BaseException:
            if is_new_task and main.done() and not main.cancelled():
                main.exception()  # marks it as retrieved: the error is raised here
            raise
        finally:
            main.remove_done_callback(self._stop_after)
        if not main.done():
            raise RuntimeError("Event loop stopped before Future completed.")
        return main.result()

    def _unwind(self, main: asyncio.Future[Any]) -> None:
        """Cancel the main task and let its cleanup run before the error is raised."""
        main.cancel()
        with contextlib.suppress(SimulationError):
            self.run_forever()
        if main.done() and not main.cancelled():
            main.exception()  # marks it as retrieved: the first error is the one to raise

    def _stop_after(self, _future: asyncio.Future[Any]) -> None:
        self.stop()

    def stop(self) -> None:
        self._stopping = True

    def is_running(self) -> bool:
        return self._thread is not None

    def is_closed(self) -> bool:
        return self.closed

    def close(self) -> None:
        """Drop everything that is scheduled; the loop cannot be used again."""
        if self.is_running():
            raise RuntimeError("Cannot close a running event loop")
        self.closed = True
        self._ready.clear()
        self._timers.clear()

    # ── tasks and futures ────────────────────────────────────────────────────────────────────────────────────────────

    def create_future(self) -> asyncio.Future[Any]:
        self._sequence += 1  # hot path: next_sequence() is inlined
        future = SimFuture(loop=self)
        future.sequence = self._sequence
        return future

    def create_task(self, coro: Any, *, name: Any = None, context: Context | None = None, **options: Any) -> Any:
        if self.closed:
            raise RuntimeError("Event loop is closed")
        return SimTask(coro, loop=self, sequence=self.next_sequence(), name=name, context=context, **options)

    def set_task_factory(self, factory: Any) -> None:
        """Rejected, because other task classes hash by address."""
        if factory is not None:
            reject("loop.set_task_factory", "tasks must be numbered")

    def get_task_factory(self) -> None:
        return

    def run_in_executor(self, executor: Any, func: Callable[[*_Ts], _T], *args: *_Ts) -> asyncio.Future[_T]:
        """Runs the function inline, because the simulation has no threads."""
        if executor is not None and not isinstance(executor, concurrent.futures.ThreadPoolExecutor):
            reject("loop.run_in_executor with an executor of another kind")
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Does nothing: there is no executor."""

    def _register_asyncgen(self, generator: AsyncGenerator[Any, Any]) -> None:
        self._asyncgens[self.next_sequence()] = generator

    def _finalize_asyncgen(self, generator: AsyncGenerator[Any, Any]) -> None:
        process = CURRENT.get()
        if not self.closed and (process is None or process.state != "dead"):
            self.create_task(_close_generator(generator))

    async def shutdown_asyncgens(self) -> None:
        """Close unfinished asynchronous generators in the order in which they started."""
        for generator in list(self._asyncgens.values()):
            await generator.aclose()

    # ── signals ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def add_signal_handler(self, sig: int, callback: Callable[[*_Ts], object], *args: *_Ts) -> None:
        """Accepts the handler but never calls it: simulated processes receive no catchable signals."""
        if sig in (signal.SIGKILL, signal.SIGSTOP):
            raise RuntimeError(f"sig {sig} cannot be caught")
        self._signals.add(sig)

    def remove_signal_handler(self, sig: int) -> bool:
        was_set = sig in self._signals
        self._signals.discard(sig)
        return was_set

    # ── errors ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _report_callback_error(self, handle: ReadyHandle, error: BaseException) -> None:
        if isinstance(error, Killed):
            return
        message = f"Exception in callback {describe_callback(handle._callback)}"
        handle._context.run(self.call_exception_handler, {"message": message, "exception": error, "handle": handle})

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Handle an uncaught error: a node's goes to its log, any other to the handler or the log of asyncio."""
        owner = context.get("task") or context.get("future")
        process: Process | None = getattr(owner, "process", None) or CURRENT.get()
        if process is not None:
            if process.state != "dead":
                process.log(_format_uncaught_error(context))
        elif self._exception_handler is not None:
            self._exception_handler(self, context)
        else:
            self.default_exception_handler(context)

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        message = context.get("message", "Unhandled exception")
        logger.error("%s at %.6f s", message, self.virtual_ns / 1e9, exc_info=context.get("exception"))

    def set_exception_handler(self, handler: Any) -> None:
        """The handler receives only errors from outside of nodes."""
        self._exception_handler = handler

    def get_exception_handler(self) -> Any:
        return self._exception_handler

    def get_debug(self) -> bool:
        """Always off, because asyncio's debug mode reads real time."""
        return False

    def set_debug(self, enabled: bool) -> None:
        """Ignored; see `get_debug`."""


async def _close_generator(generator: AsyncGenerator[Any, Any]) -> None:
    await generator.aclose()


def _format_uncaught_error(context: dict[str, Any]) -> str:
    message: str = context["message"]
    error = context.get("exception")
    if not error:
        return message
    return f"{message}: {type(error).__name__}: {error}"


def _describe_busy_loop(now_ns: int, callback: object) -> str:
    return (
        f"At {now_ns / 1e9:.6f} s the clock is stuck: {SPIN_CALLBACKS} callbacks ran in that one instant, "
        f"the last of them {describe_callback(callback)}; something polls without sleeping."
    )
