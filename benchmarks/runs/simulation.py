"""Measure the simulation in CPU time: its event loop, a connection, the leader-follower store and whole runs.

    python benchmarks/runs/simulation.py
    pip download --no-deps --ignore-requires-python -d DIRECTORY simloop     # optional: compare with it
    PYTHONPATH=DIRECTORY/simloop-0.2.2-py3-none-any.whl python benchmarks/runs/simulation.py

simloop requires Python 3.12 for `Handle.get_context`. This program adds that method on 3.11.
"""

import asyncio
import time
from functools import partial

from splitbrain import run_plan
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.world import World
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history.op import NEMESIS, Op
from splitbrain.randomness.streams import Streams
from splitbrain.system_under_test.leader_follower.system import SYSTEM

VIRTUAL_S = 10
REPEATS = 3
TASKS = 100
WAKE_UPS_PER_TASK = 1000
ECHOES = 20_000
SHORT_PLAN = {
    "nodes": 3,
    "concurrency": 5,
    "rate": 100.0,
    "time_limit_s": 1.0,
    "quiet_s": 0.3,
    "nemesis": ("kill",),
    "interval_s": 0.3,
    "duration_s": 0.2,
    "options": {"heartbeat_ms": 20, "election_timeout_ms": 100},
}


def time_fastest(function, *arguments):
    """Call a function REPEATS times. Return its last result and the shortest time in seconds."""
    times_s = []
    for _ in range(REPEATS):
        started = time.process_time()
        result = function(*arguments)
        times_s.append(time.process_time() - started)
    return result, min(times_s)


def run_on_our_loop(main, scheduler="fifo"):
    """Run `main(loop)` and return the number of callbacks."""
    loop = SimLoop(Streams(1), World(scheduler=scheduler))
    loop.run_until_complete(main(loop))
    loop.close()
    return loop.steps


def run_on_simloop(main):
    """Run `main(loop)` on simloop."""
    import simloop

    loop = simloop.SimLoop(seed=1)
    loop.run_until_complete(main(loop))
    loop.close()


def has_simloop():
    """Return whether simloop is installed, and prepare asyncio for it."""
    try:
        import simloop  # noqa: F401 - only tests whether it is installed
    except ImportError:
        return False
    if not hasattr(asyncio.Handle, "get_context"):
        asyncio.Handle.get_context = lambda handle: handle._context
    return True


async def sleepers(_loop):
    """Timers: a hundred tasks that sleep a thousand times."""

    async def sleep(step_s):
        for _ in range(WAKE_UPS_PER_TASK):
            await asyncio.sleep(step_s)

    await asyncio.gather(*(sleep(0.001 + number / 1e6) for number in range(TASKS)))


async def ring(_loop):
    """Ready callbacks: a hundred tasks that wake each other in turn."""
    turns = [asyncio.Event() for _ in range(TASKS)]

    async def hand_on(number):
        for _ in range(WAKE_UPS_PER_TASK):
            await turns[number].wait()
            turns[number].clear()
            turns[(number + 1) % TASKS].set()

    tasks = [asyncio.ensure_future(hand_on(number)) for number in range(TASKS)]
    turns[0].set()
    await asyncio.gather(*tasks)


async def ping_pong(_loop):
    """Streams: one line at a time to a server and back."""

    async def serve(reader, writer):
        while line := await reader.readline():
            writer.write(line)
        writer.close()

    await asyncio.start_server(serve, "localhost", 5)
    reader, writer = await asyncio.open_connection("localhost", 5)
    for _ in range(ECHOES):
        writer.write(b"ping\n")
        await reader.readline()
    writer.close()
    await asyncio.sleep(1)


def run_store(nodes, ops_per_s, clients):
    """Run the store under load. Return the numbers of successful operations, virtual seconds and callbacks."""
    environment = SimEnvironment(1)
    loop = environment.new_event_loop()
    options = {option.name: option.default for option in SYSTEM.options}
    names = tuple(f"n{number + 1}" for number in range(nodes))
    succeeded = []

    async def work(cluster, number):
        client = SYSTEM.client(cluster, names[number % nodes], options, number)
        for count in range(ops_per_s // clients * VIRTUAL_S):
            key = count % 4
            if count % 2:
                op = Op(process=number, f="read", key=key)
            else:
                op = Op(process=number, f="write", key=key, value=count)
            answer = await client.invoke(op)
            succeeded.append(answer.type == "ok")
            await asyncio.sleep(max(0, clients / ops_per_s - 0.005))  # allow 5 ms for the operation itself
        await client.close()

    async def main():
        async with environment.cluster(SYSTEM, names, options, "benchmark") as cluster:
            await SYSTEM.wait_ready(cluster, options, 30)
            await asyncio.gather(*(work(cluster, number) for number in range(clients)))

    loop.run_until_complete(main())
    loop.close()
    return sum(succeeded), loop.time(), loop.steps


class LoopFinder(Observer):
    """Remembers the event loop of a run."""

    def on_cluster(self, cluster):
        self.loop = asyncio.get_running_loop()


def time_short_runs(count=20):
    """Run and check the SHORT_PLAN plan. Return the CPU seconds, callbacks and operations of one run."""
    plan = prepare_test(SHORT_PLAN).plan
    finder = LoopFinder()
    finished = execute_in_scratch(prepare_test(plan), [finder])
    started = time.process_time()
    for _ in range(count):
        run_plan(plan)
    seconds = (time.process_time() - started) / count
    invocations = [op for op in finished.history.events if op.type == "invoke" and op.process != NEMESIS]
    return seconds, finder.loop.steps, len(invocations)


PROGRAMS = (("100 tasks asleep", sleepers), ("a ring of 100 tasks", ring))


def compare_with_simloop():
    """Print the time per wake-up on our loop and on simloop."""
    runners = {
        "splitbrain, fifo": run_on_our_loop,
        "splitbrain, random": partial(run_on_our_loop, scheduler="random"),  # like simloop's default
        "simloop": run_on_simloop,
    }
    wake_ups = TASKS * WAKE_UPS_PER_TASK
    for name, program in PROGRAMS:
        for label, run in runners.items():
            _, seconds = time_fastest(run, program)
            print(f"{name:<22}{seconds * 1e6 / wake_ups:8.2f} us per wake-up   ({label})")


def main():
    """Print the measurements."""
    for name, program in PROGRAMS:
        for scheduler in ("fifo", "random", "pct"):
            callbacks, seconds = time_fastest(run_on_our_loop, program, scheduler)
            print(f"{name:<22}{callbacks / seconds / 1000:8.0f} thousand callbacks/s   ({scheduler})")
    if has_simloop():
        compare_with_simloop()

    _, seconds = time_fastest(run_on_our_loop, ping_pong)
    messages = 2 * ECHOES
    print(f"{'echo of one line':<22}{messages / seconds / 1000:8.0f} thousand messages/s")

    for nodes, rate, clients in ((3, 200, 10), (5, 200, 10), (7, 200, 10), (5, 1000, 50)):
        (succeeded, virtual_s, callbacks), seconds = time_fastest(run_store, nodes, rate, clients)
        label = f"{nodes} nodes, {rate} ops/s"
        print(
            f"{label:<22}{virtual_s / seconds:8.1f} virtual seconds/s   "
            f"({succeeded} operations in {virtual_s:.1f} virtual and {seconds:.2f} CPU seconds, "
            f"{callbacks / seconds / 1000:.0f} thousand callbacks/s)"
        )

    seconds, steps, operations = time_short_runs()
    print(
        f"{'100 operations, checked':<22}{1 / seconds:8.1f} whole runs/s   "
        f"(3 nodes, kills, {seconds * 1000:.0f} ms each: {operations} operations, {steps} callbacks)"
    )


if __name__ == "__main__":
    main()
