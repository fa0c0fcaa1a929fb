"""Ctrl-\\ while a test runs, or `kill -QUIT`: prints every operation under way and where its client waits.

The run continues. This mirrors the thread dump of a Java program.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

FRAMES_MAX: Final = 4


@contextmanager
def answering(
    under_way: Callable[[], Sequence[tuple[int | str, str]]], concurrency: int, say: Callable[[str], None]
) -> Iterator[None]:
    """Handle SIGQUIT for the duration of the block.

    Args:
        under_way: returns the open operations as (process, description).
        concurrency: the number of workers; process p is served by worker p modulo this.
        say: prints a line.
    """

    def answer(_number: int, _frame: object) -> None:
        try:
            stacks = {task.get_name(): place_of(task.get_coro()) for task in asyncio.all_tasks()}
        except RuntimeError:  # no loop runs now
            stacks = {}
        waiting = [(process, text) for process, text in under_way() if isinstance(process, int)]
        say(f"{len(waiting)} under way")
        for process, text in waiting:
            say(f"  {text}  {stacks.get(f'worker {process % concurrency}', '')}".rstrip())

    before = signal.signal(signal.SIGQUIT, answer)
    try:
        yield
    finally:
        signal.signal(signal.SIGQUIT, before)


def place_of(coroutine: Any) -> str:
    """Where a coroutine waits, the innermost function first: "read at streams.py:713 < invoke at client.py:88"."""
    frames: list[str] = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        frames.append(f"{frame.f_code.co_name} at {Path(frame.f_code.co_filename).name}:{frame.f_lineno}")
        coroutine = coroutine.cr_await
    return " < ".join(frames[::-1][:FRAMES_MAX])
