"""Calls a function without blocking the event loop. A product's methods may be plain functions or coroutines."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, TypeVar

T = TypeVar("T")


async def call(function: Callable[..., Any], *arguments: Any, threads: Executor | None = None, **named: Any) -> Any:
    """Await a coroutine function, or run a plain function on a thread.

    Args:
        threads: Where plain functions run; None for the event loop's default executor.
    """
    if iscoroutinefunction(function):
        return await function(*arguments, **named)
    bound = partial(function, *arguments, **named)
    return await asyncio.get_running_loop().run_in_executor(threads, bound)


def call_detached(function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
    """Run a function that may never return. Unlike an executor's thread, it does not keep the process from exiting."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function(*arguments))
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return asyncio.wrap_future(future)
