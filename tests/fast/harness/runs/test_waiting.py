"""Ctrl-\\ while a test runs: the pending operations, and where each client waits."""

import asyncio
import os
import signal

from splitbrain.harness.publishing.terminal import dumping_pending_operations


async def reading(gate: asyncio.Event) -> None:
    await gate.wait()


async def invoke(gate: asyncio.Event) -> None:
    await reading(gate)


def test_the_key_prints_every_operation_with_the_place_where_its_client_waits():
    async def run() -> None:
        gate = asyncio.Event()
        worker = asyncio.create_task(invoke(gate), name="worker 1")
        await asyncio.sleep(0)
        os.kill(os.getpid(), signal.SIGQUIT)
        gate.set()
        await worker

    lines: list[str] = []
    before = signal.getsignal(signal.SIGQUIT)
    with dumping_pending_operations(lambda: [(4, "p4 read k 2.0 s"), (5, "p5 write k 1.0 s")], 3, lines.append):
        asyncio.run(run())
    first, waits, unknown = lines
    assert first == "2 under way"
    assert waits.startswith("  p4 read k 2.0 s  wait at locks.py:")
    assert "< reading at test_waiting.py:" in waits
    assert "< invoke at test_waiting.py:" in waits
    assert unknown == "  p5 write k 1.0 s"
    assert signal.getsignal(signal.SIGQUIT) == before
