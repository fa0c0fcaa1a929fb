"""Runs blocking calls that create something on this machine."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, TypeVar

Result = TypeVar("Result")


async def run_to_completion(function: Callable[..., Result], *arguments: Any) -> Result:
    """Like `asyncio.to_thread`, but a cancellation waits for the call. Otherwise it would race with the cleanup."""
    running = asyncio.ensure_future(asyncio.to_thread(function, *arguments))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.wait([running])
        raise
