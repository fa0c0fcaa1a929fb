"""The main loop of a run: takes operations from a generator and runs them on workers, all in one thread.

    generator ──op──▶ recorder ──▶ worker ──▶ client
        ▲                ▲                      │
        └─────update─────┴──────completion──────┘

The loop has three steps:

1. Record the completions that have arrived. This comes first, so that operations that did not overlap are not recorded
   as if they had. An operation past its deadline ends `info` and its worker is replaced, so a client that hangs cannot
   hold up the run.
2. Start every operation that is due.
3. Sleep until the next completion, deadline or operation. Only a generator that is pending without a time is polled.

Limitations: a client that blocks the thread blocks the run. `benchmarks/runs/interpreter.py` measures the throughput.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections import deque
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.base.errors import SplitbrainError
from splitbrain.formats.recorder import Recorder
from splitbrain.formats.responses import ResponseCheck
from splitbrain.generator.context import ThreadContext
from splitbrain.generator.lift import apply_event, next_op
from splitbrain.generator.protocol import BUSY, Generator, Pending
from splitbrain.harness.runs.interpreter.timeouts import Timeouts
from splitbrain.harness.runs.interpreter.worker import ClientInvoker, NemesisInvoker, OpenClient, Worker
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.protocols import Client, Nemesis
from splitbrain.randomness.streams import Random

POLL_NS: Final = 1_000_000
"""The polling interval for a generator that is pending without a wake-up time."""
FLUSH_INTERVAL_S: Final = 0.1
CLOSE_TIMEOUT_S: Final = 2.0
FOREVER_S: Final = 1e9
"""A wait that is at least this long gets no timer."""
MAX_PROBLEMS: Final = 50


class Interpreter:
    """Runs generators one after another on the same workers.

    Args:
        recorder: Writes the history and provides the clock.
        open_client: Called with a worker's number and a process; returns a new client.
        nemesis: Runs fault operations; None for a run without faults.
        random: The stream for all random choices of generators.
        op_timeout_s, nemesis_timeout_s: After this time, an operation of a client or the nemesis ends `info`.
        response_check: Turns malformed responses into `info`.
        keeps_sessions: Whether a patient client that returns `info` continues its session as the next process.

    Attributes:
        problems: Up to `MAX_PROBLEMS` distinct messages about misbehaving clients, for the log.
        timeouts: The timeout of each client process.
    """

    def __init__(
        self,
        recorder: Recorder,
        *,
        concurrency: int,
        open_client: OpenClient,
        nemesis: Nemesis | None,
        random: Random,
        op_timeout_s: float,
        nemesis_timeout_s: float = 60.0,
        response_check: ResponseCheck | None = None,
        keeps_sessions: bool = False,
    ) -> None:
        self.problems: list[str] = []
        self.timeouts = Timeouts(op_timeout_s)
        self._recorder = recorder
        self._response_check = response_check
        self._open_client = open_client
        self._keeps_sessions = keeps_sessions
        self._nemesis = nemesis
        self._nemesis_timeout_ns = round(nemesis_timeout_s * 1e9)
        self._ctx = ThreadContext.start(concurrency, random, nemesis=nemesis is not None)

        # The current call of `run`.
        self._generator: Generator = None
        self._upcoming: tuple[Op, Generator] | None = None  # an operation that is not due yet, and what follows it
        self._stop: asyncio.Event | None = None
        self._disk_failed = False

        # A thread is a client worker's number, or NEMESIS.
        self._workers: dict[int | str, Worker] = {}
        self._invocations: dict[int | str, Op] = {}  # the latest one of each thread
        self._sessions: dict[int | str, int | str] = {}  # by thread, the first process of a session that continues
        self._abandoned: list[Worker] = []  # cancelled after a timeout, but perhaps still running

        # What the main loop has yet to process.
        self._completions: deque[tuple[Worker, Op]] = deque()
        self._announcements: deque[Op] = deque()
        self._deadlines: list[tuple[int, int, Op]] = []  # a heap of (deadline, index in the history, invocation)
        self._nemesis_deadline: tuple[int, Op] | None = None

        # How the main loop sleeps.
        self._wake: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ns = 0

    # ── called by the controller ─────────────────────────────────────────────────────────────────────────────────────

    async def run(
        self, generator: Generator, *, stop: asyncio.Event | None = None, impatient: frozenset[int] = frozenset()
    ) -> None:
        """Run a generator until it is exhausted and all its operations have ended.

        Args:
            stop: Once it is set, no more operations start, not even one that the generator has already emitted.
            impatient: Workers with a short timeout. Their processes are retired afterwards, together with that timeout.

        Raises:
            SplitbrainError: The generator emitted an operation that cannot be started.
            StoreError: The history could not be written.
        """
        loop = asyncio.get_running_loop()
        self._generator = generator
        self._stop = stop
        self._disk_failed = False
        self.timeouts.impatient = impatient
        flusher = loop.create_task(self._flush_periodically(), name="flush history")
        helpers = [flusher]
        if stop is not None:
            helpers.append(loop.create_task(self._wake_up_at_stop(stop), name="watch stop"))
        try:
            await self._run_main_loop(loop)
        finally:
            for helper in helpers:
                helper.cancel()
            await asyncio.wait(helpers)  # else asyncio warns about a pending task that was destroyed
            self._wake = None
            self._recorder.flush()
        if flusher.done() and not flusher.cancelled():
            flusher.result()  # raises the write error that ended it
        for worker in sorted(impatient):
            self._ctx = self._ctx.retired(worker)

    async def close(self) -> None:
        """Cancel all workers, which close their clients. Wait at most `CLOSE_TIMEOUT_S` for them."""
        for worker in self._workers.values():
            worker.abandon()
        workers = [*self._workers.values(), *self._abandoned]
        self._workers = {}
        if workers:
            await asyncio.wait([worker.task for worker in workers], timeout=CLOSE_TIMEOUT_S)
        stuck = sum(not worker.task.done() for worker in workers)
        if stuck:
            self.problem(f"{stuck} clients did not stop when they were cancelled")
        if self._timer is not None:
            self._timer.cancel()

    # ── called by workers and watchers ───────────────────────────────────────────────────────────────────────────────

    def completed(self, worker: Worker, op: Op) -> None:
        """Queue a completion for the main loop to record."""
        self._completions.append((worker, op))
        self._wake_up()

    def announce(self, event: Op) -> None:
        """Pass an event to the generator without recording it."""
        self._announcements.append(event)
        self._wake_up()

    def problem(self, text: str) -> None:
        """Note a problem for the log, unless it is already known."""
        if text not in self.problems and len(self.problems) < MAX_PROBLEMS:
            self.problems.append(text)

    # ── the main loop ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _run_main_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        self._upcoming = None
        while True:
            had_events = self._process_events(self._recorder.elapsed_ns())
            if had_events:
                self._upcoming = None  # the events may have changed the generator, so poll it again
            wake_ns = self._start_due_operations()
            if wake_ns is None and self._is_idle():
                return
            await self._sleep(loop, wake_ns)

    def _start_due_operations(self) -> int | None:
        """Start every operation that is due. Returns when to call again, or None if the generator is exhausted."""
        now_ns = self._recorder.elapsed_ns()
        while True:
            if self._is_stopped():
                self._upcoming = None
                return None
            step = self._upcoming or self._poll_generator(now_ns)
            self._upcoming = None
            if step is None:
                return None
            answer, rest = step
            if isinstance(answer, Pending):
                self._generator = rest
                if answer.until_ns is None:
                    return now_ns + POLL_NS
                if answer.until_ns == BUSY.until_ns and self._is_idle():
                    raise SplitbrainError(
                        "The generator is stuck: it is waiting for a thread, but all threads are free."
                    )
                return answer.until_ns
            due_ns = answer.time or 0
            if due_ns > now_ns:
                self._upcoming = (answer, rest)
                return due_ns
            now_ns = self._start_operation(answer, rest)

    def _poll_generator(self, now_ns: int) -> tuple[Op | Pending, Generator] | None:
        if self._ctx.time_ns != now_ns:
            self._ctx = self._ctx.at(now_ns)
        return next_op(self._generator, self._ctx)

    def _is_stopped(self) -> bool:
        return self._disk_failed or (self._stop is not None and self._stop.is_set())

    def _is_idle(self) -> bool:
        return not self._completions and self._ctx.all_free()

    def _start_operation(self, op: Op, rest: Generator) -> int:
        """Record an invocation and pass it to its worker; an `info` is only recorded. Returns the recorded time."""
        if op.type != "invoke":
            self._generator = rest
            return self._recorder.record(op).time or 0
        ctx = self._ctx
        thread = ctx.thread(op.process)
        if not ctx.is_free(thread) or ctx.process(thread) != op.process:
            raise SplitbrainError(f"A generator emitted {op.f} for the process {op.process}, which is not free.")
        if thread in self._sessions:
            op = replace(op, session=self._sessions[thread])
        recorded = self._recorder.record(op)
        now_ns = recorded.time or 0
        ctx = ctx.busy(thread, now_ns)
        self._ctx = ctx
        self._generator = apply_event(rest, ctx, recorded)
        if isinstance(thread, int):
            timeout_ns = round(self.timeouts.seconds(thread, op.process) * 1e9)
            heapq.heappush(self._deadlines, (now_ns + timeout_ns, recorded.index, recorded))
        else:
            self._nemesis_deadline = (now_ns + self._nemesis_timeout_ns, recorded)
        worker = self._workers.get(thread) or self._start_worker(thread)
        self._invocations[thread] = recorded
        worker.begin(recorded)
        return now_ns

    def _process_events(self, now_ns: int) -> bool:
        """Process announcements, completions and timeouts. Returns whether there were any."""
        had_events = bool(self._announcements)
        while self._announcements:
            self._generator = apply_event(self._generator, self._ctx, self._announcements.popleft())
        while self._completions:
            worker, op = self._completions.popleft()
            if not worker.abandoned:
                self._record_completion(worker.thread, op)
                had_events = True
        for op in self._pop_overdue(now_ns):
            self._time_out(op)
            had_events = True
        return had_events

    def _time_out(self, op: Op) -> None:
        """End an operation with `info`, and abandon its worker. The thread gets a new one for its next operation."""
        worker = self._workers.pop(self._ctx.thread(op.process))
        worker.abandon()
        self._abandoned = [other for other in self._abandoned if not other.task.done()]
        self._abandoned.append(worker)
        self._record_completion(worker.thread, op.info("timeout"))
        self._sessions.pop(worker.thread, None)  # its client was cancelled

    def _record_completion(self, thread: int | str, op: Op) -> None:
        if self._response_check is not None and thread != NEMESIS:
            op = self._response_check.sanitize(self._invocations[thread], op)
        recorded = self._recorder.record(op)
        self._ctx = self._ctx.freed(thread, recorded.time or 0)
        self._generator = apply_event(self._generator, self._ctx, recorded)
        if not isinstance(thread, int):  # the nemesis
            return
        if recorded.type == "info":
            # The operation may still take effect, so its process must not send another one.
            self._ctx = self._ctx.retired(thread)
            if self._keeps_sessions and thread not in self.timeouts.impatient:
                self._sessions.setdefault(thread, recorded.process)
        elif recorded.type == "ok":
            latency_ns = (recorded.time or 0) - (self._invocations[thread].time or 0)
            self.timeouts.note_success(thread, latency_ns / 1e9)

    def _pop_overdue(self, now_ns: int) -> Sequence[Op]:
        """Remove and return the operations that have timed out."""
        overdue = []
        deadlines = self._deadlines
        # A completed operation stays in the heap until it reaches the top. After this loop, the top is the earliest
        # deadline of an operation that is still running.
        while deadlines:
            deadline_ns, _, op = deadlines[0]
            if self._is_pending(op):
                if deadline_ns > now_ns:
                    break
                overdue.append(op)
            heapq.heappop(deadlines)
        if self._nemesis_deadline is not None:
            deadline_ns, op = self._nemesis_deadline
            if not self._is_pending(op):
                self._nemesis_deadline = None
            elif deadline_ns <= now_ns:
                self._nemesis_deadline = None
                overdue.append(op)
        return overdue

    def _is_pending(self, op: Op) -> bool:
        worker = self._workers.get(self._ctx.thread(op.process))
        return worker is not None and worker.op is op

    def _start_worker(self, thread: int | str) -> Worker:
        invoker: Client
        if isinstance(thread, int):
            invoker = ClientInvoker(thread, self._open_client)
        else:
            assert self._nemesis is not None, "a run without a nemesis has no nemesis thread"
            invoker = NemesisInvoker(self._nemesis)
        worker = Worker(thread, invoker, self, asyncio.get_running_loop())
        self._workers[thread] = worker
        return worker

    # ── waiting ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _sleep(self, loop: asyncio.AbstractEventLoop, until_ns: int | None) -> None:
        """Sleep until an event arrives, a deadline passes or `until_ns` is reached."""
        if self._completions or self._announcements:
            return
        wake_times_ns = []
        if until_ns is not None:
            wake_times_ns.append(until_ns)
        if self._deadlines:
            client_deadline_ns, _, _ = self._deadlines[0]
            wake_times_ns.append(client_deadline_ns)
        if self._nemesis_deadline is not None:
            nemesis_deadline_ns, _ = self._nemesis_deadline
            wake_times_ns.append(nemesis_deadline_ns)
        if wake_times_ns:
            self._set_timer(loop, min(wake_times_ns))
        self._wake = loop.create_future()
        try:
            await self._wake
        finally:
            self._wake = None

    def _set_timer(self, loop: asyncio.AbstractEventLoop, wake_ns: int) -> None:
        """Arrange to wake up by `wake_ns`. An earlier timer is kept, since a spurious wake-up is cheap."""
        if self._timer is not None and self._timer_ns <= wake_ns:
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        delay_ns = max(0, wake_ns - self._recorder.elapsed_ns())
        # Round down, so that converting to seconds and back never adds a nanosecond.
        delay_s = math.nextafter(delay_ns / 1e9, 0.0)
        if delay_s < FOREVER_S:
            self._timer = loop.call_later(delay_s, self._on_timer)
            self._timer_ns = wake_ns

    def _on_timer(self) -> None:
        self._timer = None
        self._wake_up()

    def _wake_up(self) -> None:
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)

    async def _wake_up_at_stop(self, stop: asyncio.Event) -> None:
        await stop.wait()
        self._wake_up()

    async def _flush_periodically(self) -> None:
        """Flush the history even while nothing is being recorded. A write error ends the run."""
        try:
            while True:
                await asyncio.sleep(FLUSH_INTERVAL_S)
                self._recorder.flush()
        except Exception:
            self._disk_failed = True
            self._wake_up()
            raise
