"""The simulated event loop: virtual time, deterministic order, and rejected calls."""

import asyncio
import contextvars
import gc
import logging
import os
import signal
import threading
import time

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.rejections import DeadlockError, RejectedCallError, SimulationError
from splitbrain.randomness.streams import Streams
from tests.support.simulation import run


def test_an_hour_of_sleep_takes_no_time():
    started = time.process_time()
    _, loop = run(lambda loop: asyncio.sleep(3600))
    assert loop.time() == 3600.0
    assert loop.now_ns() == 3600 * 10**9
    assert time.process_time() - started < 5


def test_timers_fire_by_deadline_and_then_in_creation_order():
    async def main(loop):
        fired = []
        for name, delay in [("b", 0.2), ("c", 0.3), ("a", 0.1), ("b2", 0.2), ("b3", 0.2)]:
            loop.call_later(delay, lambda name=name: fired.append((loop.time(), name)))
        await asyncio.sleep(1)
        return fired

    assert run(main)[0] == [(0.1, "a"), (0.2, "b"), (0.2, "b2"), (0.2, "b3"), (0.3, "c")]


def test_ready_callbacks_run_first_in_first_out_before_the_clock_moves():
    async def main(loop):
        fired = []

        def first():
            fired.append("first")
            loop.call_soon(fired.append, "nested")

        loop.call_later(1e-9, fired.append, "timer")
        loop.call_soon(first)
        loop.call_soon(fired.append, "second")
        await asyncio.sleep(1)
        return fired

    assert run(main)[0] == ["first", "second", "nested", "timer"]


@given(deadline=st.floats(0, 1e7))
@example(deadline=2459180.8966355682)  # times 1e9 it rounds down
@example(deadline=9007199.806640625)  # beyond 2**53 ns
def test_a_deadline_has_expired_when_its_timer_fires(deadline):
    async def main(loop):
        fired = loop.create_future()
        loop.call_at(deadline, lambda: fired.set_result(loop.time()))
        return await fired

    assert deadline <= run(main)[0] <= deadline + 4e-9  # two steps of a float at 1e7


def test_sleeping_until_a_deadline_in_a_loop_ends():
    async def main(loop):
        deadline = loop.time() + 0.1 + 0.2
        sleep_count = 0
        while loop.time() < deadline:
            await asyncio.sleep(deadline - loop.time())
            sleep_count += 1
        return sleep_count

    assert run(main)[0] <= 2


def test_cancelled_timers_do_not_fire_and_are_removed_from_the_heap():
    async def main(loop):
        fired = []
        kept = [loop.call_later(5 + n, fired.append, n) for n in range(3)]
        for n in range(5000):
            loop.call_later(10 + n, fired.append, "never").cancel()
        assert len(loop._timers._heap) < 300
        kept[1].cancel()
        await asyncio.sleep(20000)
        return fired

    assert run(main)[0] == [0, 2]


def test_timeouts_expire_in_virtual_time():
    async def main(loop):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(2):
                await asyncio.sleep(3)
        assert loop.time() == 2.0
        assert await asyncio.wait_for(asyncio.sleep(1, "in time"), 2) == "in time"
        return loop.time()

    assert run(main)[0] == 3.0


def test_a_cancelled_task_cleans_up():
    async def main(loop):
        steps = []

        async def work():
            try:
                await asyncio.sleep(100)
            finally:
                await asyncio.sleep(1)
                steps.append(loop.time())

        task = asyncio.create_task(work())
        await asyncio.sleep(1)
        task.cancel("enough")
        with pytest.raises(asyncio.CancelledError):
            await task
        return steps

    assert run(main)[0] == [2.0]


def order_of_cancellations(number):
    """The order in which a TaskGroup cancels and `wait` returns. On asyncio's loop, it depends on addresses."""

    async def main(loop):
        rubbish = [object() for _ in range(number * 37)]  # moves later objects to other addresses
        cancelled = []

        async def sleeper(name):
            try:
                await asyncio.sleep(10)
            except asyncio.CancelledError:
                cancelled.append(name)
                raise

        async def failing():
            await asyncio.sleep(1)
            raise ValueError

        with pytest.raises(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                for name in range(8):
                    group.create_task(sleeper(name))
                group.create_task(failing())
        done, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(0, n)) for n in range(20)])
        futures = [loop.create_future() for _ in range(20)]
        for place, future in enumerate(futures):
            future.set_result(place)
        settled, _ = await asyncio.wait(futures)
        gathered, _ = await asyncio.wait([asyncio.gather(asyncio.sleep(0, n), asyncio.sleep(1)) for n in range(20)])
        del rubbish
        return cancelled, [future.result() for future in [*done, *settled, *gathered]]

    result, loop = run(main)
    return result, loop.trace.digest()


def test_sets_of_tasks_are_iterated_in_the_same_order_in_every_run():
    first = order_of_cancellations(0)
    assert all(order_of_cancellations(number) == first for number in range(1, 12))
    (cancelled, _), _ = first
    assert sorted(cancelled) == list(range(8))


def test_task_names_are_renumbered_on_every_loop():
    async def main(loop):
        return asyncio.create_task(asyncio.sleep(0)).get_name()

    assert run(main)[0] == run(main)[0]


def test_the_trace_distinguishes_runs_that_cancel_in_another_order():
    def digest(order):
        async def main(loop):
            tasks = [asyncio.create_task(asyncio.sleep(5)) for _ in range(3)]
            await asyncio.sleep(1)
            for number in order:
                tasks[number].cancel()
            await asyncio.wait(tasks)

        return run(main)[1].trace.digest()

    assert digest([0, 1, 2]) == digest([0, 1, 2])
    assert digest([0, 1, 2]) != digest([2, 1, 0])


def test_a_deadlock_is_an_error_that_names_the_waiting_task():
    async def nobody_answers(loop):
        await loop.create_future()

    with pytest.raises(DeadlockError, match=r"At 0\.000000 s nothing is ready .*nobody_answers.* would wait forever"):
        run(nobody_answers)


def test_cleanup_code_runs_after_a_deadlock():
    left = []

    async def main(loop):
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.Event().wait())
            try:
                await loop.create_future()
            finally:
                await asyncio.sleep(5)
                left.append(loop.time())

    with pytest.raises(DeadlockError, match=r"At 0\.000000 s"):
        run(main)
    assert left == [5.0]
    gc.collect()  # a task that was left pending would complain here


def test_polling_without_sleeping_is_an_error(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.environments.simulation.base_loop.SPIN_CALLBACKS", 1000)

    async def main(loop):
        while True:  # noqa: ASYNC110 - it is what must not hang
            await asyncio.sleep(0)

    with pytest.raises(SimulationError, match="the clock is stuck: 1000 callbacks"):
        run(main)


def test_executors_run_inline_and_errors_propagate():
    async def main(loop):
        thread = await asyncio.to_thread(threading.get_ident)
        with pytest.raises(ZeroDivisionError):
            await loop.run_in_executor(None, lambda: 1 / 0)
        return thread

    assert run(main)[0] == threading.get_ident()


def test_another_thread_cannot_schedule():
    async def main(loop):
        caught = []

        def schedule():
            try:
                loop.call_soon_threadsafe(print)
            except RejectedCallError as error:
                caught.append(str(error))

        thread = threading.Thread(target=schedule)
        thread.start()
        thread.join()
        return caught

    assert "from another thread is rejected" in run(main)[0][0]


@pytest.mark.parametrize(
    ("call", "arguments"),
    [
        ("add_reader", (0, print)),
        ("sock_recv", (None, 1)),
        ("subprocess_exec", (asyncio.SubprocessProtocol, "true")),
        ("create_unix_server", (asyncio.Protocol,)),
        ("set_task_factory", (asyncio.Task,)),
    ],
)
def test_real_io_is_rejected_by_name(call, arguments):
    async def main(loop):
        with pytest.raises(RejectedCallError, match=rf"loop.{call} is rejected in a simulated run \(test_sim_loop.py:"):
            getattr(loop, call)(*arguments)

    run(main)


def test_tls_is_rejected():
    async def main(loop):
        with pytest.raises(RejectedCallError, match="create_connection with ssl"):
            await asyncio.open_connection("n1", 1, ssl=True)

    run(main)


def test_a_signal_handler_stops_a_busy_loop():
    async def main(loop):
        stop = asyncio.Event()
        previous = signal.signal(signal.SIGINT, lambda *_: loop.call_soon_threadsafe(stop.set))
        try:
            loop.call_later(50, os.kill, os.getpid(), signal.SIGINT)
            while not stop.is_set():  # noqa: ASYNC110 - a loop that is busy when the signal comes
                await asyncio.sleep(0.5)
        finally:
            signal.signal(signal.SIGINT, previous)
        return loop.time()

    assert 50 <= run(main)[0] <= 51


def test_an_error_in_a_callback_goes_to_the_handler_and_the_loop_runs_on(caplog):
    async def main(loop):
        errors = []
        loop.set_exception_handler(lambda _loop, context: errors.append(context["exception"]))
        loop.call_soon(lambda: 1 / 0)
        await asyncio.sleep(1)
        loop.set_exception_handler(None)
        loop.call_soon(lambda: [][0])
        await asyncio.sleep(1)
        return errors

    with caplog.at_level(logging.ERROR, "asyncio"):
        errors, _ = run(main)
    assert [type(error) for error in errors] == [ZeroDivisionError]
    assert "Exception in callback" in caplog.text
    assert "IndexError" in caplog.text


def test_keyboard_interrupt_leaves_the_loop():
    async def main(loop):
        def interrupt():
            raise KeyboardInterrupt

        loop.call_soon(interrupt)
        await asyncio.sleep(1)

    with pytest.raises(KeyboardInterrupt):
        run(main)
    gc.collect()  # the abandoned task logs its error now, not in some later test


def test_asynchronous_generators_are_closed_at_the_end():
    closed = []
    begun = []

    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(1)
            closed.append("closed")

    async def main(loop):
        begun.append(numbers())
        assert await anext(begun[0]) == 1
        await loop.shutdown_asyncgens()

    run(main)
    assert closed == ["closed"]


def test_a_dropped_asynchronous_generator_is_closed_by_the_loop():
    async def main(loop):
        closed = []

        async def numbers():
            try:
                yield 1
                yield 2
            finally:
                closed.append(loop.time())

        async for _ in numbers():
            break
        await asyncio.sleep(1)
        return closed

    assert run(main)[0] == [0.0]


def test_contexts_are_those_of_the_scheduling_code():
    word = contextvars.ContextVar("word", default="none")

    async def main(loop):
        seen = []
        word.set("outer")
        loop.call_soon(lambda: seen.append(word.get()))
        loop.call_later(1, lambda: seen.append(word.get()), context=contextvars.Context())
        word.set("later")
        await asyncio.sleep(2)
        return seen

    assert run(main)[0] == ["outer", "none"]


def test_a_closed_loop_rejects_work():
    _, loop = run(lambda loop: asyncio.sleep(0))
    with pytest.raises(RuntimeError, match="closed"):
        loop.call_soon(print)
    with pytest.raises(RuntimeError, match="closed"):
        loop.call_later(1, print)
    with pytest.raises(RuntimeError, match="closed"):
        loop.run_forever()


def test_loops_do_not_nest():
    async def main(loop):
        with pytest.raises(RuntimeError, match="already running"):
            loop.run_forever()

    run(main)


def test_asyncio_runner_accepts_the_loop():
    async def main():
        await asyncio.sleep(5)
        return asyncio.get_running_loop().time()

    with asyncio.Runner(loop_factory=lambda: SimLoop(Streams(1))) as runner:
        assert runner.run(main()) == 5.0


def test_garbage_collection_and_clocks_are_restored_afterwards():
    clock = time.time
    rng = os.urandom
    run(lambda loop: asyncio.sleep(1))
    assert gc.isenabled()
    assert time.time == clock
    assert os.urandom == rng


def test_an_infinite_sleep_or_timeout_never_fires():
    async def main(loop):
        async with asyncio.timeout(float("inf")):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(asyncio.sleep(float("inf")), 5)

    assert run(main)[1].time() == 5
