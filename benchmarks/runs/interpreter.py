"""Measure the interpreter's operations per CPU second with a client that does nothing.

    python benchmarks/runs/interpreter.py [--ops 200000] [--workers 1 10 100 1000]

As in a real run, each operation comes from a generator, has a deadline and writes two events to disk. The baseline is
the same number of bare task switches. The ratio of the two depends little on the machine.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import tempfile
import time
from pathlib import Path

from splitbrain.base import clock
from splitbrain.formats.recorder import Recorder
from splitbrain.generator import clients, limit, repeat
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.history.header import Header
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Streams


class NoOpClient:
    """A client that responds immediately."""

    async def invoke(self, op: Op) -> Op:
        """Report success."""
        return op.ok()

    async def close(self) -> None:
        """Do nothing: there is no connection."""


async def time_interpreter(ops: int, workers: int, directory: Path) -> float:
    """Return the CPU seconds that the interpreter needs for `ops` operations."""
    recorder = Recorder(directory / f"history-{workers}-{ops}.jsonl", Header(splitbrain=1), clock.monotonic_ns)
    interpreter = Interpreter(
        recorder,
        concurrency=workers,
        open_client=lambda _worker, _process: NoOpClient(),
        nemesis=None,
        random=Streams(1).stream("generator"),
        op_timeout_s=5.0,
    )
    began = time.process_time()
    await interpreter.run(clients(limit(ops, repeat(Op(f="read", key="k")))))
    seconds = time.process_time() - began
    await interpreter.close()
    recorder.close()
    assert len(recorder.events) == 2 * ops
    return seconds


async def time_task_switches(ops: int, workers: int) -> float:
    """Return the CPU seconds for `ops` bare task switches.

    The dispatcher wakes a worker through its inbox. The worker reports back immediately, and wakes the dispatcher.
    """
    loop = asyncio.get_running_loop()
    inboxes = [loop.create_future() for _ in range(workers)]
    finished: list[int] = []
    wake = loop.create_future()

    async def work(number: int) -> None:
        while True:
            await inboxes[number]
            inboxes[number] = loop.create_future()
            finished.append(number)
            if not wake.done():
                wake.set_result(None)

    tasks = [loop.create_task(work(number)) for number in range(workers)]
    await asyncio.sleep(0)
    began = time.process_time()
    unstarted = ops
    free = list(range(workers))
    while unstarted or len(free) < workers:
        while free and unstarted:
            inboxes[free.pop()].set_result(None)
            unstarted -= 1
        await wake
        wake = loop.create_future()
        free.extend(finished)
        finished.clear()
    seconds = time.process_time() - began
    for task in tasks:
        task.cancel()
    return seconds


def measure_row(ops: int, workers: int, rounds: int, directory: Path) -> str:
    """Return a row of the table, from the fastest of several rounds."""
    baseline_s = min(asyncio.run(time_task_switches(ops, workers)) for _ in range(rounds))
    times_s = []
    for _ in range(rounds):
        gc.collect()
        round_directory = Path(tempfile.mkdtemp(dir=directory))
        times_s.append(asyncio.run(time_interpreter(ops, workers, round_directory)))
    interpreter_s = min(times_s)
    rate = ops / interpreter_s
    ratio = interpreter_s / baseline_s
    return f"{workers:>7}  {rate:>9,.0f}  {1e6 / rate:>6.2f}  {ops / baseline_s:>17,.0f}  {ratio:>5.1f}"


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description="Operations per second of the interpreter with a no-op client.")
    parser.add_argument("--ops", type=int, default=200_000)
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 3, 10, 30, 100, 300, 1000])
    parser.add_argument("--runs", type=int, default=3, help="repetitions; the fastest is shown")
    arguments = parser.parse_args()
    print(f"{'workers':>7}  {'ops/s':>9}  {'µs/op':>6}  {'task switches/s':>17}  {'ratio':>5}")
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(time_interpreter(10_000, 10, Path(directory)))  # warm up
        for workers in arguments.workers:
            print(measure_row(arguments.ops, workers, arguments.runs, Path(directory)))


if __name__ == "__main__":
    main()
