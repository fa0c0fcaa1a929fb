"""Runs a task beside the workload."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager


@asynccontextmanager
async def run_in_background(work: Coroutine[object, object, None], name: str | None = None) -> AsyncIterator[None]:
    """Run `work` until the block ends. If it failed, raise its error then, unless the block raises one itself."""
    task = asyncio.create_task(work, name=name)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
    if not task.cancelled():
        task.result()
