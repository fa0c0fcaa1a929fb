"""Calls a function without blocking the event loop. A product's methods may be plain functions or coroutines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from inspect import iscoroutinefunction
from typing import Any


async def call(function: Callable[..., Any], *arguments: Any, threads: Executor | None = None, **named: Any) -> Any:
    """Await a coroutine function, or run a plain function on a thread.

    Args:
        threads: Where plain functions run; None for the event loop's default executor.
    """
    if iscoroutinefunction(function):
        return await function(*arguments, **named)
    bound = partial(function, *arguments, **named)
    return await asyncio.get_running_loop().run_in_executor(threads, bound)
