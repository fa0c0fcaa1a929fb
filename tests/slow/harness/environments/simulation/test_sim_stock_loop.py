"""Ordinary asyncio code does on the simulated loop what it does on a real one."""

import asyncio
import contextlib

import pytest

from tests.support import idle_time
from tests.support.simulation import run


async def queues_and_locks():
    """Producers, consumers, a lock, a semaphore, a condition, a barrier."""
    queue = asyncio.Queue(maxsize=2)
    lock = asyncio.Lock()
    gate = asyncio.Semaphore(2)
    changed = asyncio.Condition()
    meeting = asyncio.Barrier(2)
    events = []

    async def produce(name):
        for number in range(3):
            await queue.put(f"{name}{number}")
        async with lock:
            events.append(f"{name} is through")

    async def consume():
        while True:
            async with gate:
                events.append(await queue.get())
                queue.task_done()
            async with changed:
                changed.notify_all()

    async with asyncio.TaskGroup() as group:
        consumers = [asyncio.create_task(consume()) for _ in range(3)]
        for name in "ab":
            group.create_task(produce(name))
        async with changed:
            await changed.wait_for(lambda: len(events) >= 6)
        await asyncio.gather(meeting.wait(), meeting.wait())
    await queue.join()
    for consumer in consumers:
        consumer.cancel()
    events.append([type(error).__name__ for error in await asyncio.gather(*consumers, return_exceptions=True)])
    return sorted(map(str, events))


async def groups_and_timeouts():
    """A failing task group, nested timeouts, a shield, `wait`, `as_completed`, `wait_for`."""
    events = []

    async def sleep(seconds, fails=False):
        try:
            await asyncio.sleep(seconds)
        except asyncio.CancelledError:
            events.append("cancelled")
            raise
        if fails:
            raise ValueError("torn")
        return seconds

    async def run_group():
        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(sleep(5))
            group.create_task(sleep(0.01, fails=True))

    try:
        # In Python 3.11.2, a failed group breaks all later timeouts of its task, on any loop.
        await asyncio.create_task(run_group())
    except* ValueError as errors:
        events.append([str(error) for error in errors.exceptions])
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0.02):
            async with asyncio.timeout(5):
                await asyncio.shield(asyncio.create_task(asyncio.sleep(0.03)))
            events.append("never")
    done, waiting = await asyncio.wait({asyncio.create_task(sleep(n / 50)) for n in (1, 9)}, timeout=0.1)
    events.append((len(done), len(waiting)))
    for task in waiting:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
    events += [await future for future in asyncio.as_completed([sleep(0.03), sleep(0.01)])]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(sleep(5), 0.01)
    return events


async def streams_and_executors():
    """A server that responds in upper case, half-closed connections, work handed to an executor."""
    loop = asyncio.get_running_loop()

    async def serve(reader, writer):
        while line := await reader.readline():
            writer.write(await loop.run_in_executor(None, line.upper))
            await writer.drain()
        writer.write(b"bye")
        writer.close()
        await writer.wait_closed()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    answers = []
    async with server:
        for word in (b"one\n", b"two\n" * 1000):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(word)
            writer.write_eof()
            answers.append(await reader.read())
            writer.close()
    answers.append(await asyncio.to_thread(sum, [1, 2, 3]))
    with pytest.raises(ZeroDivisionError):
        await loop.run_in_executor(None, lambda: 1 // 0)
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection("127.0.0.1", port)
    return answers


@pytest.mark.parametrize("program", [queues_and_locks, groups_and_timeouts, streams_and_executors])
def test_a_program_does_on_the_simulated_loop_what_it_does_on_a_real_one(program):
    simulated, _ = run(lambda _loop: program())
    assert simulated == idle_time.run(program())
