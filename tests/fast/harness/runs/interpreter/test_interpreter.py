"""The interpreter with clients that respond, reject, raise, hang and lie."""

import asyncio
from collections import Counter
from itertools import product

import pytest

from splitbrain.base.errors import SplitbrainError, StoreError
from splitbrain.formats.recorder import Recorder
from splitbrain.generator import (
    any_,
    clients,
    limit,
    nemesis,
    on_threads,
    phases,
    repeat,
    sleep,
    stagger,
)
from splitbrain.generator.protocol import BUSY
from splitbrain.harness.runs.interpreter import Interpreter
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.operations import pair
from splitbrain.randomness.streams import Streams
from tests.support import idle_time

READ = Op(f="read", key="k")


class FakeClient:
    """Responds to each operation with `await behave(op)`."""

    def __init__(self, behave, lifecycle):
        self.behave = behave
        self.lifecycle = lifecycle
        lifecycle.append("open")

    async def invoke(self, op):
        return await self.behave(op)

    async def close(self):
        self.lifecycle.append("close")


class Harness:
    """An interpreter with its recorder, on the loop that runs now."""

    def __init__(self, path, behave, concurrency=3, op_timeout_s=5.0, nemesis_=None, **settings):
        self.lifecycle = []
        self.opened = []
        self.recorder = Recorder(path / "history.jsonl", Header(splitbrain=1), idle_time.now_ns)

        def open_client(worker, process):
            self.opened.append((worker, process))
            return FakeClient(behave, self.lifecycle)

        self.interpreter = Interpreter(
            self.recorder,
            concurrency=concurrency,
            open_client=open_client,
            nemesis=nemesis_,
            random=Streams(3).stream("generator"),
            op_timeout_s=op_timeout_s,
            **settings,
        )

    async def run(self, *generators, stop=None):
        try:
            for generator in generators:
                await self.interpreter.run(generator, stop=stop)
        finally:
            await self.interpreter.close()
            self.recorder.close()
        return self.recorder.events


async def succeed(op):
    return op.ok()


def run_interpreter(path, behave, *generators, **settings):
    async def main():
        harness = Harness(path, behave, **settings)
        events = await asyncio.wait_for(harness.run(*generators), 20)
        return harness, events

    return idle_time.run(main())


def count_types(events, f=None):
    return Counter(op.type for op in events if f in (None, op.f))


def test_every_operation_begins_and_ends(tmp_path):
    harness, events = run_interpreter(tmp_path, succeed, clients(limit(100, repeat(READ))))
    assert count_types(events) == {"invoke": 100, "ok": 100}
    assert [op.index for op in events] == list(range(200))
    assert [op.time for op in events] == sorted(op.time for op in events)
    assert harness.interpreter.problems == []


def test_one_client_per_worker_closed_at_the_end(tmp_path):
    harness, _ = run_interpreter(tmp_path, succeed, clients(limit(100, repeat(READ))))
    assert sorted(harness.opened) == [(0, 0), (1, 1), (2, 2)]
    assert Counter(harness.lifecycle) == {"open": 3, "close": 3}


def test_an_indeterminate_outcome_retires_the_process_and_its_client(tmp_path):
    async def answer_info(op):
        return op.info("who knows")

    harness, events = run_interpreter(tmp_path, answer_info, clients(limit(4, repeat(READ))), concurrency=1)
    assert [op.process for op in events if op.type == "invoke"] == [0, 1, 2, 3]
    assert harness.opened == [(0, 0), (0, 1), (0, 2), (0, 3)]
    assert Counter(harness.lifecycle) == {"open": 4, "close": 4}


def test_a_failure_keeps_the_process(tmp_path):
    async def reject(op):
        return op.fail("not-leader")

    _, events = run_interpreter(tmp_path, reject, clients(limit(4, repeat(READ))), concurrency=1)
    assert {op.process for op in events} == {0}


def test_an_exception_in_a_client_is_indeterminate_and_reported(tmp_path):
    async def broken(op):
        raise RuntimeError("oh <no>")

    harness, events = run_interpreter(tmp_path, broken, clients(limit(3, repeat(READ))))
    assert [op.error for op in events if op.type == "info"] == ["RuntimeError: oh <no>"] * 3
    assert harness.interpreter.problems == ["read raised RuntimeError: oh <no>"]


def test_a_completion_of_another_operation_is_indeterminate(tmp_path):
    async def lie(op):
        return Op(process=op.process, type="ok", f="write")

    harness, events = run_interpreter(tmp_path, lie, clients(limit(1, repeat(READ))))
    assert count_types(events) == {"invoke": 1, "info": 1}
    assert "the client completed read" in harness.interpreter.problems[0]


def test_a_client_that_cannot_be_opened_fails_the_operation(tmp_path):
    async def main():
        harness = Harness(tmp_path, succeed)

        def reject(worker, process):
            raise ConnectionRefusedError("nobody there")

        harness.interpreter._open_client = reject
        return await harness.run(clients(limit(2, repeat(READ))))

    events = idle_time.run(main())
    assert [op.error for op in events if op.type == "fail"] == ["client: nobody there"] * 2


def test_a_client_that_never_responds_times_out_without_ending_the_run(tmp_path):
    async def hang(op):
        if op.process == 0:
            await asyncio.Event().wait()
        await asyncio.sleep(0.001)
        return op.ok()

    reads = [on_threads(frozenset({thread}), limit(30, repeat(READ))) for thread in range(3)]
    harness, events = run_interpreter(tmp_path, hang, any_(*reads), op_timeout_s=0.2)
    assert events[-1].time / 1e9 < 3
    infos = [op for op in events if op.type == "info"]
    assert [(op.process, op.error) for op in infos] == [(0, "timeout")]
    invoked_ns = next(op.time for op in events if op.process == 0)
    waited_s = (infos[0].time - invoked_ns) / 1e9
    assert 0.2 <= waited_s < 1.5
    assert count_types(events) == {"invoke": 90, "ok": 89, "info": 1}
    assert Counter(harness.lifecycle) == {"open": 4, "close": 4}


def test_a_client_that_ignores_its_cancellation_is_left_behind(tmp_path):
    release = []

    async def stubborn(op):
        while not release:
            try:
                await asyncio.sleep(0.05)
            except asyncio.CancelledError:
                continue
        return op.ok()

    async def main():
        harness = Harness(tmp_path, stubborn, concurrency=1, op_timeout_s=0.1)
        try:
            return harness, await asyncio.wait_for(harness.run(clients(limit(2, repeat(READ)))), 15)
        finally:
            release.append(True)
            await asyncio.sleep(0.1)

    harness, events = idle_time.run(main())
    assert count_types(events) == {"invoke": 2, "info": 2}
    assert harness.interpreter.problems == ["2 clients did not stop when they were cancelled"]


def test_a_response_after_the_deadline_changes_nothing(tmp_path):
    async def late(op):
        try:
            await asyncio.sleep(10)
        except asyncio.CancelledError:
            return op.ok()

    _, events = run_interpreter(tmp_path, late, clients(limit(1, repeat(READ))), op_timeout_s=0.05)
    assert count_types(events) == {"invoke": 1, "info": 1}


def test_operations_that_do_not_overlap_are_not_recorded_as_if_they_did(tmp_path):
    """Completions are recorded before anything new begins."""
    _, events = run_interpreter(tmp_path, succeed, clients(limit(200, repeat(READ))), concurrency=1)
    assert [op.type for op in events] == ["invoke", "ok"] * 200


def test_operations_do_overlap(tmp_path):
    async def slow(op):
        await asyncio.sleep(0.02)
        return op.ok()

    _, events = run_interpreter(tmp_path, slow, clients(limit(100, repeat(READ))), concurrency=50)
    assert events[-1].time / 1e9 < 1.0
    assert [op.type for op in events[:50]] == ["invoke"] * 50


def test_the_pace_of_the_generator_is_kept(tmp_path):
    _, events = run_interpreter(tmp_path, succeed, clients(limit(100, stagger(0.005, repeat(READ)))))
    assert 0.3 < events[-1].time / 1e9 < 1.2


def test_a_run_continues_where_the_last_one_ended(tmp_path):
    async def answer_info(op):
        return op.info("?")

    two_reads = clients(limit(2, repeat(READ)))
    _, events = run_interpreter(tmp_path, answer_info, two_reads, two_reads, concurrency=1)
    assert [op.process for op in events if op.type == "invoke"] == [0, 1, 2, 3]
    assert [op.time for op in events] == sorted(op.time for op in events)


def test_stop_starts_nothing_new_and_waits_for_operations_in_flight(tmp_path):
    async def slow(op):
        await asyncio.sleep(0.1)
        return op.ok()

    async def main():
        harness = Harness(tmp_path, slow)
        stop = asyncio.Event()
        asyncio.get_running_loop().call_later(0.05, stop.set)
        return await asyncio.wait_for(harness.run(clients(repeat(READ)), stop=stop), 5)

    assert count_types(idle_time.run(main())) == {"invoke": 3, "ok": 3}


def test_stop_drops_an_operation_that_was_taken_from_the_generator_for_a_later_time(tmp_path):
    async def main():
        harness = Harness(tmp_path, succeed)
        stop = asyncio.Event()
        asyncio.get_running_loop().call_later(0.05, stop.set)
        later = Op(f="read", key="k", time=300_000_000)
        return await asyncio.wait_for(harness.run(clients(phases(READ, later)), stop=stop), 5)

    assert [op.type for op in idle_time.run(main())] == ["invoke", "ok"]


def test_nothing_begins_after_the_event_that_sets_stop(tmp_path):
    async def main():
        harness = Harness(tmp_path, succeed)
        stop = asyncio.Event()
        harness.recorder.listeners.append(lambda op: stop.set())
        return await asyncio.wait_for(harness.run(clients(repeat(READ)), stop=stop), 5)

    assert [op.type for op in idle_time.run(main())] == ["invoke", "ok"]


def test_stop_interrupts_a_generator_that_sleeps(tmp_path):
    async def main():
        harness = Harness(tmp_path, succeed)
        stop = asyncio.Event()
        asyncio.get_running_loop().call_later(0.05, stop.set)
        return await asyncio.wait_for(harness.run(clients(sleep(1000)), stop=stop), 5)

    assert idle_time.run(main()) == []


class FakeNemesis:
    fs = frozenset({"start-kill", "stop-kill"})

    def __init__(self, error=None):
        self.error = error

    async def invoke(self, op):
        if self.error:
            raise self.error
        return op.ok({"proven": True})

    async def heal(self):
        pass


def test_faults_are_executed_by_the_nemesis_which_is_never_retired(tmp_path):
    faults = nemesis([Op(f="start-kill"), Op(f="stop-kill")])
    _, events = run_interpreter(tmp_path, succeed, phases(faults, clients(READ)), nemesis_=FakeNemesis())
    assert [(op.process, op.type, op.f) for op in events][:4] == [
        (NEMESIS, "invoke", "start-kill"),
        (NEMESIS, "ok", "start-kill"),
        (NEMESIS, "invoke", "stop-kill"),
        (NEMESIS, "ok", "stop-kill"),
    ]


def test_an_exception_in_the_nemesis_is_indeterminate(tmp_path):
    _, events = run_interpreter(tmp_path, succeed, nemesis(Op(f="start-kill")), nemesis_=FakeNemesis(OSError("no ssh")))
    assert [(op.process, op.type, op.error) for op in events[1:]] == [(NEMESIS, "info", "OSError: no ssh")]


def test_a_log_line_is_recorded_but_not_executed(tmp_path):
    _, events = run_interpreter(
        tmp_path, succeed, [Op(process=NEMESIS, type="info", f="log", value="begin"), clients(READ)]
    )
    assert (events[0].type, events[0].value) == ("info", "begin")
    assert len(pair(events)) == 1


def test_an_operation_for_a_busy_process_is_rejected(tmp_path):
    class WrongGenerator:
        def op(self, ctx):
            return Op(f="read", process=0, time=ctx.time_ns), self

        def update(self, ctx, event):
            return self

    with pytest.raises(SplitbrainError, match="for the process 0, which is not free"):
        run_interpreter(tmp_path, succeed, WrongGenerator())


def test_a_stuck_generator_ends_the_run_with_an_error(tmp_path):
    class StuckGenerator:
        def op(self, ctx):
            return BUSY, self

        def update(self, ctx, event):
            return self

    with pytest.raises(SplitbrainError, match="The generator is stuck"):
        run_interpreter(tmp_path, succeed, on_threads(frozenset({0}), StuckGenerator()))


def test_a_full_disk_ends_the_run(tmp_path):
    async def main():
        harness = Harness(tmp_path, succeed)

        def fail_to_flush():
            raise StoreError("history.jsonl: no space left.")

        flush = harness.recorder.flush
        harness.recorder.flush = fail_to_flush
        try:
            await asyncio.wait_for(harness.interpreter.run(clients(stagger(0.01, repeat(READ)))), 10)
        finally:
            harness.recorder.flush = flush
            await harness.interpreter.close()
            harness.recorder.close()

    with pytest.raises(StoreError, match="no space left"):
        idle_time.run(main())


def test_lines_are_on_disk_while_the_run_is_idle(tmp_path):
    async def main():
        harness = Harness(tmp_path, succeed)
        running = asyncio.create_task(harness.run(clients([READ, sleep(0.6), READ])))
        await asyncio.sleep(0.4)
        on_disk = (tmp_path / "history.jsonl").read_bytes().count(b"\n")
        await running
        return on_disk

    assert idle_time.run(main()) == 3


@pytest.mark.parametrize("keeps_sessions", [False, True])
def test_a_session_continues_until_its_client_is_replaced(tmp_path, keeps_sessions):
    async def behave(op):
        if op.key == "hang":
            await asyncio.Event().wait()
        return op.ok() if op.key == "ok" else getattr(op, op.key)("lost")

    endings = [ending for three in product(("ok", "fail", "info", "hang"), repeat=3) for ending in three]
    reads = [Op(f="read", key=ending) for ending in endings]
    _, events = run_interpreter(
        tmp_path, behave, *reads, concurrency=1, op_timeout_s=0.001, keeps_sessions=keeps_sessions
    )
    process = session = 0
    for ending, op in zip(endings, events[::2], strict=True):
        assert (op.process, op.process if op.session is None else op.session) == (process, session)
        process += ending in ("info", "hang")
        if ending == "hang" or not keeps_sessions:
            session = process


def test_a_worker_ends_if_its_client_responds_to_the_cancellation(tmp_path):
    async def behave(op):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            return op.ok()

    harness, events = run_interpreter(tmp_path, behave, [READ, READ], concurrency=1, op_timeout_s=0.001)
    assert [op.type for op in events] == ["invoke", "info"] * 2
    assert (harness.lifecycle.count("close"), harness.interpreter.problems) == (2, [])


@pytest.mark.parametrize(("client_s", "nemesis_s"), [(0.002, 0.02), (0.02, 0.002)])
def test_clients_and_the_nemesis_each_time_out_at_their_own_deadline(tmp_path, client_s, nemesis_s):
    hanging = FakeClient(lambda _: asyncio.Event().wait(), [])
    generator = any_(clients([READ]), nemesis([Op(f="start-kill")]))
    settings = {"op_timeout_s": client_s, "nemesis_timeout_s": nemesis_s, "nemesis_": hanging}
    _, events = run_interpreter(tmp_path, hanging.behave, generator, **settings)
    ends = {op.f: op.time / 1e9 for op in events if op.type == "info"}
    assert ends == pytest.approx({"read": client_s, "start-kill": nemesis_s}, abs=0.0005)
