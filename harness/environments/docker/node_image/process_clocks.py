"""Runs on a node: sets and reads the clocks of the server's processes, static programs included.

    python3 process_clocks.py offset -250000000     the wall clock is 250 ms behind from now on
    python3 process_clocks.py rate 100000           and gains a tenth
    python3 process_clocks.py freeze 1              it stands still
    python3 process_clocks.py monotonic 1           monotonic clocks are affected too
    python3 process_clocks.py show wall             prints the server's offset from the kernel's clock

Programs read the clock through the vDSO, a small library that the kernel maps into every process. Its last page ends
in zeroes. There we write vdso.bin (from vdso.c), and the first bytes of the clock functions are replaced by jumps to
it. A write through /proc/PID/mem gives the process pages of its own, so other processes are not affected. Meanwhile the
process is stopped, and none of its threads may be in the middle of these functions.

A forked process inherits our code; one that executes a program loses it. So while a clock is wrong, a keeper in the
background looks for new processes and puts it into them, too.

A change keeps the current reading unless it sets the offset: time gained at a wrong rate remains when the rate returns
to zero.

Limits: x86-64. The server's processes are those in another control group than ours. The `local` environment imports
this module, and names the processes itself.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import signal
import struct
import subprocess
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

PROC = Path("/proc")
CODE = Path(__file__).with_name("vdso.bin")
STATE = Path("/run/splitbrain/clocks.json")
FUNCTIONS = ("__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time")
"""In the order of the jumps at the beginning of our code."""
JUMP_BYTES = 5
MARK = b"splitbrn"
MARK_AT = 8 * len(FUNCTIONS)
SETTINGS_AT = MARK_AT + len(MARK)
NAMES = ("sequence", "offset", "rate", "anchor", "frozen", "frozen_at", "monotonic", "monotonic_anchor")
LAYOUT = struct.Struct(f"={len(NAMES)}q")
"""As `struct settings` of vdso.c."""
SYMBOLS = 11
SYMBOL_BYTES = 24
SECTION_BYTES = 64
CLOCKS = {"wall": 0, "monotonic": 1}
TRIES = 100
PAUSE_S = 0.005
LOOK_EVERY_S = 0.05
WAIT_S = 2.0
CLOSE_NS = 10_000_000
Settings = dict[str, int]
ListProcesses = Callable[[], list[int]]
SHOW = """
import ctypes, mmap, sys
image, entry = sys.stdin.buffer.read(), int(sys.argv[1])
class Timespec(ctypes.Structure):
    _fields_ = (("s", ctypes.c_long), ("n", ctypes.c_long))
room = mmap.mmap(-1, len(image), prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
room.write(image)
theirs = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.POINTER(Timespec))(
    ctypes.addressof(ctypes.c_char.from_buffer(room)) + entry)
libc, number = ctypes.CDLL(None), int(sys.argv[2])
def ns(ask):
    shown = Timespec()
    ask(number, shown)
    return shown.s * 10**9 + shown.n
def kernel(number, shown):
    libc.syscall(228, number, ctypes.byref(shown))
looks = []
for _ in range(20):
    before, shown, after = ns(kernel), ns(lambda n, t: theirs(n, ctypes.byref(t))), ns(kernel)
    looks.append((after - before, shown - (before + after) // 2))
print(min(looks)[1])
"""
"""Runs a copy of a process's clock function, and prints its offset from the kernel in the fastest of 20 samples."""


class ClockError(Exception):
    """A process' clock cannot be read or set."""


# ── what a clock shows ───────────────────────────────────────────────────────────────────────────────────────────────


def shown_ns(settings: Settings, wall_ns: int) -> int:
    """What the server's wall clock shows while the kernel's shows `wall_ns`."""
    if settings["frozen"]:
        return settings["frozen_at"]
    return wall_ns + settings["offset"] + (wall_ns - settings["anchor"]) * settings["rate"] // 1_000_000


def changed(settings: Settings, verb: str, value: int, wall_ns: int, monotonic_ns: int) -> Settings:
    """Return the settings after one command.

    Args:
        settings: The current settings.
        verb, value: The command, as in the module docstring.
        wall_ns, monotonic_ns: The kernel's clocks now.
    """
    now = shown_ns(settings, wall_ns) - wall_ns
    after = settings | {"offset": now, "anchor": wall_ns, "monotonic_anchor": monotonic_ns}
    if verb == "offset":
        return after | {"offset": value, "frozen_at": wall_ns + value}
    if verb == "rate":
        return after | {"rate": value}
    if verb == "freeze":
        return after | {"frozen": value, "frozen_at": wall_ns + now}
    assert verb == "monotonic", verb
    return settings | {verb: value}


def is_wrong(settings: Settings) -> bool:
    """Whether the clock differs from the kernel's."""
    return any(settings[name] for name in ("offset", "rate", "frozen"))


# ── one process ──────────────────────────────────────────────────────────────────────────────────────────────────────


class Vdso:
    """The vDSO of one process."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        match = re.search(r"^([0-9a-f]+)-([0-9a-f]+) .*\[vdso\]$", _read(pid, "maps"), re.MULTILINE)
        if match is None:
            raise ClockError(f"process {pid} has no vDSO")
        self._start, self._end = int(match[1], 16), int(match[2], 16)

    def put(self, code: bytes, *, is_paused: bool = False) -> None:
        """Redirect the clock functions to our code, unless they are redirected already. For `is_paused`, see `stopped`.

        Raises:
            ClockError: The vDSO has an unexpected layout, or the process cannot be stopped.
        """
        image = self.image()
        if place_of(image) is not None:
            return
        offset = room_for(image, code)
        entries = functions(image)
        for _ in range(TRIES):
            with stopped(self._pid, is_paused=is_paused):
                if any(self._is_within(thread, list(entries.values())) for thread in _threads(self._pid)):
                    continue
                self._write(offset, code)
                for number, name in enumerate(FUNCTIONS):
                    self._write(entries[name], jump(entries[name], offset + 8 * number))
                return
        raise ClockError(f"process {self._pid}: it was always in the middle of its clock functions")

    def write(self, settings: Settings) -> None:
        """Update the settings under a seqlock: an odd sequence number means that a write is in progress."""
        image = self.image()
        at = place_of(image)
        if at is None:
            raise ClockError(f"process {self._pid}: its clock functions are the kernel's")
        (sequence,) = struct.unpack_from("=q", image, at + SETTINGS_AT)
        self._write(at + SETTINGS_AT, struct.pack("=q", sequence | 1))
        self._write(at + SETTINGS_AT + 8, LAYOUT.pack(*(settings[name] for name in NAMES))[8:])
        self._write(at + SETTINGS_AT, struct.pack("=q", (sequence | 1) + 1))

    def image(self) -> bytes:
        """Read the vDSO from the process's memory."""
        with (PROC / str(self._pid) / "mem").open("rb", buffering=0) as memory:
            memory.seek(self._start)
            return memory.read(self._end - self._start)

    def _is_within(self, thread: int, entries: list[int]) -> bool:
        """Whether a stopped thread would resume inside the bytes that the jumps overwrite."""
        try:
            fields = _read(self._pid, f"task/{thread}/syscall").split()
        except ClockError:
            if thread in _threads(self._pid):
                raise
            return False  # it was already ending when the process was stopped
        instruction = int(fields[-1], 16) - self._start if fields[-1].startswith("0x") else 0
        return any(entry < instruction < entry + JUMP_BYTES for entry in entries)

    def _write(self, offset: int, data: bytes) -> None:
        with (PROC / str(self._pid) / "mem").open("r+b", buffering=0) as memory:
            memory.seek(self._start + offset)
            memory.write(data)


def place_of(image: bytes) -> int | None:
    """The offset of our code, found by following the first clock function's jump; None if it is not patched."""
    entry = functions(image)[FUNCTIONS[0]]
    if image[entry] != 0xE9:
        return None
    offset = entry + JUMP_BYTES + int(struct.unpack_from("<i", image, entry + 1)[0])
    return offset if image[offset + MARK_AT : offset + SETTINGS_AT] == MARK else None


def offset_in(image: bytes, number: int) -> int:
    """The offset in ns between a process's clock with id `number` and the kernel's."""
    if place_of(image) is None:
        return 0
    command = [sys.executable, "-I", "-S", "-c", SHOW, str(functions(image)[FUNCTIONS[0]]), str(number)]
    result = subprocess.run(command, input=image, capture_output=True, timeout=20, check=False)  # noqa: S603 - our own code
    if result.returncode != 0:
        raise ClockError(f"a clock function cannot be run ({result.returncode}): {result.stderr.decode()[-200:]}")
    return int(result.stdout)


@contextmanager
def stopped(pid: int, *, is_paused: bool) -> Iterator[None]:
    """Stop all threads of a process for the duration of the block. A process that was stopped stays stopped.

    State "D" (a slow disk or a frozen container) counts as stopped: the thread gets the signal before it runs again.
    A traced process is in state "t" both when it is paused and during a call, so the caller says which (`is_paused`).
    """
    was_running = not is_paused and not _all_threads_in(pid, "T")
    try:
        os.kill(pid, signal.SIGSTOP)
        for _ in range(TRIES):
            if _all_threads_in(pid, "TtD"):
                break
            time.sleep(PAUSE_S)
        else:
            raise ClockError(f"process {pid} cannot be stopped")
        yield
    except ProcessLookupError as error:
        raise ClockError(f"process {pid} is gone") from error
    finally:
        if was_running:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


def functions(image: bytes) -> dict[str, int]:
    """Find the offsets of the clock functions in the vDSO's ELF symbol table.

    Raises:
        ClockError: A function is missing, or the vDSO is not for x86-64.
    """
    # ELF64 header: e_machine is at byte 18 (62 = x86-64), e_shoff at 40, and e_shnum at 60.
    if image[:5] != b"\x7fELF\x02" or struct.unpack_from("<H", image, 18) != (62,):
        raise ClockError("this machine's vDSO is not that of x86-64")
    (sections,) = struct.unpack_from("<Q", image, 40)
    (count,) = struct.unpack_from("<H", image, 60)
    symbols: dict[str, int] = {}
    for number in range(count):
        kind, at, size, names = _section(image, sections, number)
        if kind != SYMBOLS:
            continue
        _, strings, _, _ = _section(image, sections, names)
        for entry in range(at, at + size, SYMBOL_BYTES):
            name, value = struct.unpack_from("<I4xQ", image, entry)
            start = strings + name
            symbols[image[start : image.index(0, start)].decode()] = value
    missing = [name for name in FUNCTIONS if name not in symbols]
    if missing:
        raise ClockError(f"this kernel's vDSO has no {missing[0]}")
    return {name: symbols[name] for name in FUNCTIONS}


def _section(image: bytes, sections: int, number: int) -> tuple[int, int, int, int]:
    """Read sh_type, sh_offset, sh_size and sh_link from a section header."""
    kind, at, size, link = struct.unpack_from("<4xI16xQQI", image, sections + number * SECTION_BYTES)
    return kind, at, size, link


def room_for(image: bytes, code: bytes) -> int:
    """The offset at which the code fits into the zeros at the vDSO's end; raises ClockError if it does not fit."""
    offset = (len(image) - len(code)) & ~15
    if offset < 0 or any(image[offset:]):
        raise ClockError("this kernel's vDSO has no room at its end")
    return offset


def jump(source: int, destination: int) -> bytes:
    """The instruction at `source` that continues at `destination`."""
    return b"\xe9" + struct.pack("<i", destination - source - JUMP_BYTES)


def _threads(pid: int) -> list[int]:
    return [int(folder.name) for folder in (PROC / str(pid) / "task").iterdir()]


def _all_threads_in(pid: int, letters: str) -> bool:
    for thread in _threads(pid):
        try:
            state = _read(pid, f"task/{thread}/stat").rpartition(")")[2].split()[0]
        except ClockError:
            continue  # it has ended meanwhile, as the threads of a server with one for each request do
        if state not in letters:
            return False
    return True


def _read(pid: int, name: str) -> str:
    try:
        return (PROC / str(pid) / name).read_text()
    except OSError as error:
        raise ClockError(f"process {pid}: {name} cannot be read: {error.strerror}") from error


# ── the server's processes ───────────────────────────────────────────────────────────────────────────────────────────


def server_processes() -> list[int]:
    """The pids of all live processes outside of our control group."""
    own = (PROC / "self/cgroup").read_text()
    pids = []
    for folder in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it ended meanwhile
            letter = (folder / "stat").read_text().rpartition(")")[2].split()[0]
            if letter not in "ZX" and (folder / "cgroup").read_text() != own:
                pids.append(int(folder.name))
    return sorted(pids)


def apply(
    settings: Settings, code: bytes, processes: ListProcesses, *, to_new: bool = False, is_paused: bool = False
) -> None:
    """Apply the settings to every process of the server, ignoring those that exit meanwhile.

    Args:
        settings: The clock settings.
        code: The content of vdso.bin.
        processes: Returns the server's pids.
        is_paused: Whether the processes are stopped, and must stay so.
        to_new: Skip processes that have our code. The pid cannot tell, because exec keeps it but drops the code.
    """
    for pid in processes():
        try:
            vdso = Vdso(pid)
            if to_new and place_of(vdso.image()) is not None:
                continue
            vdso.put(code, is_paused=is_paused)
            vdso.write(settings)
        except (ClockError, OSError):
            if not to_new and pid in processes():
                raise


def offset_ns(settings: Settings, clock: str, processes: ListProcesses) -> int:
    """The offset of the servers' clocks; of several, the one that is farthest from what was set.

    A process that has just started may still have the right time; it is asked again for up to WAIT_S.
    """
    deadline_s = time.monotonic() + WAIT_S
    while True:
        wall_ns = time.time_ns()
        wanted = shown_ns(settings, wall_ns) - wall_ns if clock == "wall" or settings["monotonic"] else 0
        images = set()
        for pid in processes():
            with suppress(ClockError, OSError):
                images.add(Vdso(pid).image())
        offsets = [offset_in(image, CLOCKS[clock]) for image in images]
        farthest = max(offsets, key=lambda offset: abs(offset - wanted), default=wanted)
        if abs(farthest - wanted) < CLOSE_NS or time.monotonic() > deadline_s:
            return farthest
        time.sleep(LOOK_EVERY_S)


def keep() -> None:
    """Fork a daemon that patches new processes for as long as a clock fault is active."""
    if os.fork():
        return
    os.setsid()
    for number in (0, 1, 2):
        os.dup2(os.open(os.devnull, os.O_RDWR), number)
    with STATE.with_suffix(".keeper").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os._exit(0)  # there is one already
        while True:
            time.sleep(LOOK_EVERY_S)
            with locked() as settings:
                if not is_wrong(settings):
                    os._exit(0)
                apply(settings, CODE.read_bytes(), server_processes, to_new=True)


@contextmanager
def locked() -> Iterator[Settings]:
    """Lock and load the stored settings, and write them back after the block."""
    with STATE.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        settings: Settings = json.loads(file.read() or "null") or dict.fromkeys(NAMES, 0)
        yield settings
        file.truncate(0)
        file.write(json.dumps(settings))


def main(verb: str, argument: str) -> None:
    """Carry out one command."""
    if verb == "show":
        with locked() as settings:
            now = dict(settings)
        sys.stdout.write(f"{offset_ns(now, argument, server_processes)}\n")  # unlocked, for the keeper
        return
    with locked() as settings:
        settings |= changed(settings, verb, int(argument), time.time_ns(), time.monotonic_ns())
        apply(settings, CODE.read_bytes(), server_processes)
        wrong = is_wrong(settings)
    if wrong:
        keep()


if __name__ == "__main__":
    try:
        main(sys.argv[1], sys.argv[2])
    except (ClockError, OSError) as error:
        sys.exit(f"the server's clock cannot be set or read: {error}")
