"""Calls of functions that may block: a product's methods and its clients may be plain functions or coroutines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from inspect import iscoroutinefunction
from typing import Any


async def call(function: Callable[..., Any], *arguments: Any, threads: Executor | None = None, **named: Any) -> Any:
    """Await a coroutine function; run a plain function on a thread.

    Args:
        function: What to call with the arguments that follow.
        threads: Where plain functions run; None means the event loop's own threads.
    """
    if iscoroutinefunction(function):
        return await function(*arguments, **named)
    return await asyncio.get_running_loop().run_in_executor(threads, partial(function, *arguments, **named))
