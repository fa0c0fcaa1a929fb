"""Runs on a node: shifts the wall clock of the server's processes with libfaketime, and reads it inside them.

    python3 faketime_clocks.py offset FILE -250000000    the wall clock is 250 ms behind from now on
    python3 faketime_clocks.py show FILE PID...          prints the offset that these processes see, in ns
    python3 faketime_clocks.py check PID...              prints why libfaketime cannot reach one of them, if it cannot

The server starts with preload.c (`build_environment`), which hands its readings of the wall clock to libfaketime. That
library looks the offset up in FILE at every call. preload.c also adds a thread (the "witness") that measures the offset
inside the process when it gets a signal, and reports it in its name.

Limitations: a program that does not get the time from the C library is unaffected. Clocks jump, but do not drift. The
`local` environment imports this module.
"""

from __future__ import annotations

import ctypes
import mmap
import re
import signal
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

PROC = Path("/proc")
LIBRARY = "libfaketime.so.1"
REPORTED_OFFSET = re.compile(r"sb(\?|[+-]\d+)\n")
"""The name of the witness thread: "sb?" until it is queried, then its last reading in ms."""
GO_MARK = b"\xff Go buildinf:"
"""Go's linker writes this into every program, also into a stripped one."""
MILLISECOND_NS = 1_000_000
TOLERANCE_NS = 10_000_000
POLL_S = 0.02
WAIT_S = 5.0
LOADING_S = 1.0
"""How long a new process may take to load its libraries."""


class FaketimeError(Exception):
    """The server's clock cannot be read."""


def build_environment(preload: str, libfaketime: str, file: str) -> dict[str, str]:
    """The variables that make a program follow an offset, from the paths of the two libraries and of its file."""
    return {
        "LD_PRELOAD": preload,
        "SPLITBRAIN_LIBFAKETIME": libfaketime,
        "FAKETIME_TIMESTAMP_FILE": file,
        "FAKETIME_NO_CACHE": "1",
    }


def write_offset(file: Path, offset_ns: int) -> None:
    """Replace the file in one step, because the server reads it all the time."""
    new = file.with_suffix(".new")
    new.write_text(f"{offset_ns:+d}e-9\n")  # seconds, without a decimal point, which would depend on the locale
    new.chmod(0o644)
    new.replace(file)


def measure_offset_ns(file: Path, pids: Sequence[int]) -> int:
    """Query the running processes' offsets, and return the one that is farthest from the value in `file`.

    A busy process may need a while to respond, so they are polled for up to WAIT_S. If all have ended, the result is
    the offset with which the next one will start.

    Raises:
        FaketimeError: There are processes, but none responds.
    """
    wanted = int(file.read_text().partition("e")[0])  # "-250000000e-9"
    deadline_s = time.monotonic() + WAIT_S
    while True:
        for pid, thread in read_witnesses(pids):
            ctypes.CDLL(None).tgkill(pid, thread, signal.SIGRTMAX - 3)  # QUESTION of preload.c
        time.sleep(POLL_S)
        readings = list(read_witnesses(pids).values())
        if not readings and not any(map(is_alive, pids)):
            return wanted
        offsets = [int(reading) * MILLISECOND_NS for reading in readings if reading != "?"]
        is_late = time.monotonic() > deadline_s
        if offsets:
            farthest = max(offsets, key=lambda offset: abs(offset - wanted))
            is_confirmed = "?" not in readings and abs(farthest - wanted) < TOLERANCE_NS
            if is_confirmed or is_late:
                return farthest
        elif is_late:
            raise FaketimeError("none of its processes reports its time")


def read_witnesses(pids: Sequence[int]) -> dict[tuple[int, int], str]:
    """Each witness's last reading, by pid and thread id. A forked process has none, but reads the same file."""
    readings = {}
    for pid in pids:
        with suppress(OSError):  # it has ended meanwhile
            for thread in (PROC / str(pid) / "task").iterdir():
                with suppress(OSError):
                    if match := REPORTED_OFFSET.fullmatch((thread / "comm").read_text(errors="replace")):
                        readings[pid, int(thread.name)] = match[1]
    return readings


def is_alive(pid: int) -> bool:
    """Whether the process exists, and is not a zombie."""
    return bool(read_maps(pid))


def read_maps(pid: int) -> str:
    """The memory mappings of a process; "" if it has ended."""
    try:
        return (PROC / str(pid) / "maps").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return ""


def why_unreachable(pids: Sequence[int]) -> str:
    """Report which of these processes would be unaffected, and why; "" if none would."""
    for pid in pids:
        program = PROC / str(pid) / "exe"
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended meanwhile
            name = program.readlink().name
            if name == "busybox":
                continue  # a static shell, which only starts the server
            if is_go_program(program):
                return f"{name} is a Go program"
            if not has_library(pid):
                return f"{name} is linked statically or drops LD_PRELOAD"
    return ""


def is_go_program(program: Path) -> bool:
    """Go reads the kernel's clock directly, even where it is linked with the C library."""
    with program.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        return content.find(GO_MARK) >= 0


def has_library(pid: int) -> bool:
    """Whether the process has loaded libfaketime, or has ended."""
    for _ in range(round(LOADING_S / POLL_S)):
        maps = read_maps(pid)
        if not maps or LIBRARY in maps:
            return True
        time.sleep(POLL_S)
    return False


def main(verb: str, *arguments: str) -> str:
    """Run one command, and return its output."""
    if verb == "offset":
        file, offset_ns = arguments
        write_offset(Path(file), int(offset_ns))
        return ""
    if verb == "show":
        file, *pids = arguments
        measured_ns = measure_offset_ns(Path(file), [int(pid) for pid in pids])
        return f"{measured_ns}\n"
    return why_unreachable([int(pid) for pid in arguments])


if __name__ == "__main__":
    try:
        sys.stdout.write(main(*sys.argv[1:]))
    except (FaketimeError, OSError) as error:
        sys.exit(f"the server's clock cannot be set or read: {error}")
