"""Keeps real time, randomness, files, sockets and threads away from simulated servers.

A server should get its clock, disk and randomness from its `Machine`. Calls such as `time.time()` or `open("data",
"w")` would make the run depend on more than the seed. So while the loop runs, these functions are patched to check
their caller. In a simulated process:

- clocks return the host's simulated time, and the functions of `random` draw from the seed;
- `os.urandom`, `secrets` and `uuid` are rejected, or draw from the seed if the world has `entropy="seeded"`;
- threads, subprocesses, sockets, blocking sleeps and writing to files are rejected.

A rejected call ends the run and reports the calling line. The harness, the clients and other threads get the real
functions.

Limitations: the guard misses `datetime.now`, C code, and names bound by `from time import time` before the loop
started. For the order of sets of strings, see `splitbrain/randomness/set_order.py`.
"""

from __future__ import annotations

import _thread
import builtins
import io
import os
import random  # noqa: TID251 - it is guarded here, not used
import socket
import subprocess
import threading
import time  # noqa: TID251 - it is guarded here, not used
import uuid  # noqa: TID251 - it is guarded here, not used
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final, Literal

from splitbrain.harness.environments.simulation.process import CURRENT, Process
from splitbrain.harness.environments.simulation.rejections import reject

WRITE_MODE_LETTERS: Final = frozenset("wax+")
FILE_CALLS: Final = (
    "open", "remove", "unlink", "rename", "replace", "mkdir", "rmdir", "truncate", "link", "symlink", "chmod",
)  # fmt: skip
_DISK_ADVICE: Final = "use the machine's disk, or test the unchanged server with --server and --client"
PROCESS_CALLS: Final = ("fork", "forkpty", "system", "popen", "posix_spawn", "posix_spawnp", "execv", "execve", "kill")

Replacement = Callable[..., Any]
"""Called in a simulated process with the real function, the process, and then the caller's arguments."""


@contextmanager
def guarded(entropy: Literal["refused", "seeded"] = "refused") -> Iterator[None]:
    """Patch the guarded functions for the duration of the block."""
    previous: list[tuple[Any, str, Any]] = []
    try:
        for module, name, replacement in _all_patches(entropy):
            real = getattr(module, name)
            previous.append((module, name, real))
            setattr(module, name, _wrap(real, replacement))
        yield
    finally:
        for module, name, real in reversed(previous):
            setattr(module, name, real)


def _wrap(real: Callable[..., Any], replacement: Replacement) -> Callable[..., Any]:
    def dispatch(*arguments: Any, **keywords: Any) -> Any:
        process = CURRENT.get()
        if process is None:
            return real(*arguments, **keywords)
        return replacement(real, process, *arguments, **keywords)

    return dispatch


def _all_patches(entropy: str) -> Iterator[tuple[Any, str, Replacement]]:
    """Yield (module or class, attribute, replacement for simulated processes)."""
    yield from _clock_patches()
    yield from _random_patches(entropy)
    yield builtins, "open", _open_read_only
    yield io, "open", _open_read_only
    for name in FILE_CALLS:
        yield os, name, _make_rejection(f"os.{name}", _DISK_ADVICE)
    for name in PROCESS_CALLS:
        if hasattr(os, name):
            yield os, name, _make_rejection(f"os.{name}", "there are no other processes")
    yield subprocess.Popen, "__init__", _make_rejection("subprocess.Popen", "there are no other processes")
    use_streams = "use asyncio.open_connection and asyncio.start_server"
    yield socket.socket, "__init__", _make_rejection("socket.socket", use_streams)
    yield threading.Thread, "start", _make_rejection("threading.Thread.start", "use tasks")
    yield _thread, "start_new_thread", _make_rejection("_thread.start_new_thread", "use tasks")


def _clock_patches() -> Iterator[tuple[Any, str, Replacement]]:
    for clock in ("monotonic", "perf_counter"):
        yield time, clock, lambda _real, process: process.monotonic.now_ns() / 1e9
        yield time, f"{clock}_ns", lambda _real, process: process.monotonic.now_ns()
    yield time, "time", lambda _real, process: process.wall_ns() / 1e9
    yield time, "time_ns", lambda _real, process: process.wall_ns()
    yield time, "sleep", _make_rejection("time.sleep", "await asyncio.sleep")


def _random_patches(entropy: str) -> Iterator[tuple[Any, str, Replacement]]:
    instead = "use the machine's `random`, or pass --world entropy=seeded"
    if entropy == "seeded":
        yield os, "urandom", _random_bytes
        yield random, "_urandom", _random_bytes
    else:
        yield os, "urandom", _make_rejection("os.urandom", instead)
        yield random, "_urandom", _make_rejection("random.SystemRandom", instead)
    yield uuid, "uuid1", _make_rejection("uuid.uuid1", "it is derived from the real machine's address and clock")
    yield random.Random, "seed", _seed_generator

    # Functions such as random.choice are bound methods of one hidden generator.
    global_generator = random.random.__self__  # type: ignore[attr-defined]  # typed as a plain function
    for name in random.__all__:
        function = getattr(random, name)
        if getattr(function, "__self__", None) is global_generator:
            yield random, name, _make_seeded_function(name)


def _make_rejection(call: str, instead: str) -> Replacement:
    return lambda *_arguments, **_keywords: reject(call, instead)


def _make_seeded_function(name: str) -> Replacement:
    def seeded_function(_real: Any, process: Process, *arguments: Any, **keywords: Any) -> Any:
        return getattr(process.random, name)(*arguments, **keywords)

    return seeded_function


def _seed_generator(real: Any, process: Process, generator: random.Random, a: Any = None, version: int = 2) -> None:
    """Seed an unseeded generator from the process's stream instead of from the operating system."""
    if a is None:  # `a` is the seed; callers of Random.seed may pass it by that name
        a = process.random.getrandbits(64)
    real(generator, a, version)


def _random_bytes(_real: Any, process: Process, size: int) -> bytes:
    return process.random.randbytes(size)


def _open_read_only(real: Any, _process: Process, file: Any, mode: str = "r", *arguments: Any, **keywords: Any) -> Any:
    """Reading is allowed: a program may come with its own files."""
    if WRITE_MODE_LETTERS & set(mode):
        name = file if isinstance(file, int) else os.fspath(file)
        reject(f"open({name!r}, {mode!r})", _DISK_ADVICE)
    return real(file, mode, *arguments, **keywords)
