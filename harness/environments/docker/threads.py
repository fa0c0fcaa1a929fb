"""Runs the Docker SDK's blocking calls on threads, and tracks them until they finish."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TypeVar

from splitbrain.harness.environments.docker.engine import find_concurrency_limit

T = TypeVar("T")


class Threads:
    """A thread pool whose calls survive the cancellation of their caller; `wait_for_calls` waits for them."""

    def __init__(self) -> None:
        self.pool = ThreadPoolExecutor(find_concurrency_limit(), thread_name_prefix="docker")
        self._running: set[asyncio.Future[Any]] = set()
        self._shutting_down = False

    async def run(self, call: Callable[..., T], *arguments: Any) -> T:
        """Run a call on a thread and wait for its result."""
        future = asyncio.get_running_loop().run_in_executor(self.pool, partial(call, *arguments))
        self._running.add(future)
        future.add_done_callback(self._running.discard)
        return await asyncio.shield(future)

    def is_shutting_down(self) -> bool:
        """Whether the results of running calls are no longer needed; long calls check this."""
        return self._shutting_down

    async def wait_for_calls(self) -> None:
        """Wait until all calls have finished, ignoring their errors."""
        self._shutting_down = True
        while self._running:
            await asyncio.gather(*self._running, return_exceptions=True)

    def close(self) -> None:
        """Drop queued calls, and let each thread exit after its current one."""
        self.pool.shutdown(wait=False, cancel_futures=True)
