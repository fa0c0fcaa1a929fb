"""Calls functions in child processes: one at a time in a `TaskProcess`, or several in a pool.

    with open_pool(jobs) as pool:
        futures = [pool.submit(check, history) for history in histories]

A call consists of these messages:

    parent → child    (import path, working directory, files of the parent's modules, pickled function)
    both ways         whatever the function and its caller exchange
    child → parent    ("result", value) or ("error", exception)
"""

from __future__ import annotations

import importlib.util
import os
import pickle
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError, Executor, Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, closing
from importlib.machinery import ModuleSpec
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, TypeVar

import cloudpickle

from splitbrain.base import output, plugin_files
from splitbrain.base.child_process import ChildProcess, take_idle
from splitbrain.base.memory import gc_paused

POLL_S: Final = 0.02

T = TypeVar("T")


class TaskProcess(ChildProcess):
    """A process that runs `serve`. It has the plugin files that were registered when it started."""

    def __init__(self) -> None:
        self._plugin_files = plugin_files.list_files()
        super().__init__(f"{__name__}:serve")

    def is_reusable(self) -> bool:
        return super().is_reusable() and self._plugin_files == plugin_files.list_files()

    def start_task(self, task: bytes) -> None:
        """Call a pickled function. Its argument is the child's end of the connection."""
        self.send((sys.path, Path.cwd(), _list_source_files(), task))

    def poll(self, timeout_s: float) -> tuple[str, Any]:
        """Return the type and the content of the next message, or ("", None). Raises the function's exception."""
        message: tuple[str, Any] = self.receive(timeout_s) or ("", None)
        kind, content = message
        if kind == "error":
            raise content
        return message


def open_pool(count: int) -> AbstractContextManager[Executor]:
    """Open a pool of `count` processes. Leaving the block kills them. If one dies, its task raises `ProcessError`."""
    return closing(_Pool(count))


class _Pool(Executor):
    def __init__(self, count: int) -> None:
        self._threads = ThreadPoolExecutor(count)
        self._idle: list[TaskProcess] = []
        self._is_closed = False

    def submit(self, task: Callable[..., T], /, *args: Any, **settings: Any) -> Future[T]:
        return self._threads.submit(self._call, lambda _connection: task(*args, **settings))

    def _call(self, function: Callable[[Connection], Any]) -> Any:
        process = take_idle(self._idle) or TaskProcess()
        try:
            process.start_task(cloudpickle.dumps(function))
            while not self._is_closed:
                kind, content = process.poll(POLL_S)
                if kind == "result":
                    self._idle.append(process)
                    return content
            raise CancelledError
        except BaseException:
            process.kill()
            raise

    def close(self) -> None:
        self._is_closed = True
        self._threads.shutdown(cancel_futures=True)
        for process in self._idle:
            process.kill()


def _list_source_files() -> dict[str, str]:
    """Map the name of each imported module to its file."""
    files = {}
    for name, module in list(sys.modules.items()):
        # Not `getattr(module, "__file__")`: that would trigger a module's lazy imports.
        file = getattr(module, "__dict__", {}).get("__file__")
        if isinstance(file, str):
            files[name] = file
    return files


# ── in the child process ─────────────────────────────────────────────────────────────────────────────────────────────


class _ParentsModules:
    """An import finder of last resort, for modules that the parent loaded from a path, such as `./my_store.py`."""

    def __init__(self) -> None:
        self.files: dict[str, str] = {}

    def find_spec(self, name: str, _path: Sequence[str] | None = None, _target: object = None) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        if name not in self.files:
            return None
        return importlib.util.spec_from_file_location(name, self.files[name])


def serve(connection: Connection, _argument: str) -> None:
    """Run one task after another."""
    output.guard_streams()
    modules = _ParentsModules()
    sys.meta_path.append(modules)
    while True:
        try:
            import_path, directory, module_files, task = connection.recv()
        except EOFError:
            return
        sys.path[:] = import_path
        modules.files = module_files
        os.chdir(directory)
        try:
            with gc_paused():
                function = pickle.loads(task)  # noqa: S301 - from our parent
            connection.send_bytes(cloudpickle.dumps(("result", function(connection))))
            del function  # it may hold a whole history
        except Exception as error:
            connection.send(("error", error))
