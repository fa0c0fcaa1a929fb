"""Runs on a node: sets and reads the clocks of the server's processes, including statically linked ones.

    python3 process_clocks.py offset -250000000     the wall clock is 250 ms behind from now on
    python3 process_clocks.py rate 100000           and runs 10% fast
    python3 process_clocks.py freeze 1              it is frozen
    python3 process_clocks.py monotonic 1           monotonic clocks are affected too
    python3 process_clocks.py show wall             prints the server's offset from the kernel's clock
    python3 process_clocks.py serve                 reads these commands as JSON lines; resets the clock at their end

Programs read the clock through the vDSO, a small library that the kernel maps into every process. Its last page ends in
zeros. There we write vdso.bin (from vdso.c), and the first bytes of the clock functions are replaced by jumps to it. A
write through /proc/PID/mem gives the process private copies of the pages, so other processes are not affected.
Meanwhile the process is stopped, and none of its threads may be in the middle of these functions.

A forked process inherits our code; one that executes a program loses it. So while a clock is skewed, a background task
looks for new processes and patches them, too.

A change keeps the current reading unless it sets the offset: time gained at a wrong rate remains when the rate returns
to zero.

Limitations: x86-64. The server's processes are those in another control group than ours. The `local` environment
imports this module, and names the processes itself.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import mmap
import os
import re
import signal
import struct
import sys
import threading
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

PROC = Path("/proc")
CODE = Path(__file__).with_name("vdso.bin")
STATE = Path("/run/splitbrain/clocks.json")
FUNCTIONS = ("__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time")
"""In the order of the jumps at the beginning of our code."""
JUMP_OPCODE = 0xE9
JUMP_BYTES = 5
"""An x86 near jump: the opcode, and a 32-bit distance from the end of the instruction."""
# Our code begins with one slot for each jump, then the mark, then the settings.
SLOT_BYTES = 8
MARK = b"splitbrn"
MARK_AT = SLOT_BYTES * len(FUNCTIONS)
SETTINGS_AT = MARK_AT + len(MARK)
SETTING_NAMES = ("sequence", "offset", "rate", "anchor", "frozen", "frozen_at", "monotonic", "monotonic_anchor")
LAYOUT = struct.Struct(f"={len(SETTING_NAMES)}q")
"""The layout of `struct settings` in vdso.c, which explains the fields."""
SEQUENCE = struct.Struct("=q")
"""The first of these fields."""
EM_X86_64 = 62
SHT_DYNSYM = 11
SYMBOL_BYTES = 24
SECTION_BYTES = 64
CLOCK_IDS = {"wall": 0, "monotonic": 1}
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207
TRIES = 100
PAUSE_S = 0.005
POLL_S = 0.05
GENERATIONS_MAX = 3
EXECS_MAX = 4
"""How often one process is tried. Each exec moves its vDSO."""
WAIT_S = 2.0
TOLERANCE_NS = 10_000_000
SAMPLES = 20
Settings = dict[str, int]
ListProcesses = Callable[[], list[int]]


class ClockError(Exception):
    """A process's clock cannot be read or set."""


# ── clock readings ───────────────────────────────────────────────────────────────────────────────────────────────


def compute_reading_ns(settings: Settings, wall_ns: int) -> int:
    """The server's wall clock reading when the kernel's reads `wall_ns`."""
    if settings["frozen"]:
        return settings["frozen_at"]
    gained_ns = (wall_ns - settings["anchor"]) * settings["rate"] // 1_000_000  # the rate is in ppm
    return wall_ns + settings["offset"] + gained_ns


def change_settings(settings: Settings, verb: str, value: int, wall_ns: int, monotonic_ns: int) -> Settings:
    """Return the settings after one command.

    Args:
        verb, value: The command, as in the module docstring.
        wall_ns, monotonic_ns: The kernel's clocks now.
    """
    # Move the anchor to now, without changing the clock's reading.
    reading_ns = compute_reading_ns(settings, wall_ns)
    anchored = settings | {"offset": reading_ns - wall_ns, "anchor": wall_ns, "monotonic_anchor": monotonic_ns}
    if verb == "offset":
        return anchored | {"offset": value, "frozen_at": wall_ns + value}
    if verb == "rate":
        return anchored | {"rate": value}
    if verb == "freeze":
        return anchored | {"frozen": value, "frozen_at": reading_ns}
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
        self._start = int(match[1], 16)
        self._end = int(match[2], 16)

    def patch(self, code: bytes, *, is_paused: bool = False) -> None:
        """Redirect the clock functions to our code, unless they are redirected already.

        Args:
            is_paused: See `stop_temporarily`.

        Raises:
            ClockError: The vDSO has an unexpected layout, or the process cannot be stopped.
        """
        image = self.image()
        if find_our_code(image) is not None:
            return
        offset = find_free_offset(image, code)
        entries = find_functions(image)
        for _ in range(TRIES):
            with stop_init() if self._pid == 1 else stop_temporarily(self._pid, is_paused=is_paused):
                if any(self._would_resume_in_jump(thread, entries.values()) for thread in _threads(self._pid)):
                    continue  # let the process run on, and try again
                self._write(offset, code)
                for slot, name in enumerate(FUNCTIONS):
                    self._write(entries[name], encode_jump(entries[name], offset + SLOT_BYTES * slot))
                return
        raise ClockError(f"process {self._pid}: it was always in the middle of its clock functions")

    def write(self, settings: Settings) -> None:
        """Update the settings under a seqlock: an odd sequence number means that a write is in progress."""
        image = self.image()
        code_offset = find_our_code(image)
        if code_offset is None:
            raise ClockError(f"process {self._pid}: its clock functions are the kernel's")
        start = code_offset + SETTINGS_AT
        (sequence,) = SEQUENCE.unpack_from(image, start)
        odd_sequence = sequence | 1
        packed = LAYOUT.pack(*(settings[name] for name in SETTING_NAMES))
        self._write(start, SEQUENCE.pack(odd_sequence))
        self._write(start + SEQUENCE.size, packed[SEQUENCE.size :])
        self._write(start, SEQUENCE.pack(odd_sequence + 1))

    def image(self) -> bytes:
        """Read the vDSO from the process's memory."""
        with (PROC / str(self._pid) / "mem").open("rb", buffering=0) as memory:
            memory.seek(self._start)
            image = memory.read(self._end - self._start)
        if not image.startswith(b"\x7fELF"):
            raise ClockError(f"process {self._pid} has replaced its memory")
        return image

    def _would_resume_in_jump(self, thread: int, entries: Iterable[int]) -> bool:
        """Whether a stopped thread would resume inside the bytes that the jumps overwrite."""
        try:
            fields = _read(self._pid, f"task/{thread}/syscall").split()
        except ClockError:
            if thread in _threads(self._pid):
                raise
            return False  # it was already ending when the process was stopped
        program_counter = fields[-1]
        if not program_counter.startswith("0x"):  # the file says "running"
            return False
        instruction = int(program_counter, 16) - self._start
        return any(entry < instruction < entry + JUMP_BYTES for entry in entries)

    def _write(self, offset: int, data: bytes) -> None:
        with (PROC / str(self._pid) / "mem").open("r+b", buffering=0) as memory:
            memory.seek(self._start + offset)
            memory.write(data)


def find_our_code(image: bytes) -> int | None:
    """The offset of our code, found by following the first clock function's jump; None if it is not patched."""
    entry = find_functions(image)[FUNCTIONS[0]]
    if image[entry] != JUMP_OPCODE:
        return None
    (distance,) = struct.unpack_from("<i", image, entry + 1)
    offset: int = entry + JUMP_BYTES + distance
    if image[offset + MARK_AT : offset + SETTINGS_AT] != MARK:  # the kernel's own code may begin with a jump, too
        return None
    return offset


def measure_image_offset_ns(image: bytes, clock_id: int) -> int:
    """How far a clock of the process with this vDSO is ahead of the kernel's, in nanoseconds.

    It runs a copy of the process's clock function, and takes the fastest of SAMPLES readings.
    """
    code_offset = find_our_code(image)
    if code_offset is None:
        return 0
    samples = []
    with mmap.mmap(-1, len(image), prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC) as memory:
        memory.write(image)
        SEQUENCE.pack_into(memory, code_offset + SETTINGS_AT, 0)  # a copy made during a write would wait forever
        address = ctypes.addressof(ctypes.c_char.from_buffer(memory)) + find_functions(image)[FUNCTIONS[0]]
        clock_gettime = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.c_void_p)(address)
        timespec = (ctypes.c_long * 2)()
        for _ in range(SAMPLES):
            before_ns = time.clock_gettime_ns(clock_id)
            clock_gettime(clock_id, timespec)
            after_ns = time.clock_gettime_ns(clock_id)
            reading_ns: int = timespec[0] * 10**9 + timespec[1]
            samples.append((after_ns - before_ns, reading_ns - (before_ns + after_ns) // 2))
    _, offset_ns = min(samples)
    return offset_ns


@contextmanager
def stop_temporarily(pid: int, *, is_paused: bool) -> Iterator[None]:
    """Stop all threads of a process for the duration of the block. A process that was stopped stays stopped.

    State "D" (a slow disk or a frozen container) counts as stopped: the thread gets the signal before it runs again.
    A traced process is in state "t" both when it is paused and during a call, so the caller specifies which
    (`is_paused`).
    """
    was_running = not is_paused and not _all_threads_in(pid, "T")
    try:
        os.kill(pid, signal.SIGSTOP)
        for _ in range(TRIES):
            if _all_threads_in(pid, "TtD"):
                break
            time.sleep(PAUSE_S)
            if not _all_threads_in(pid, "TtD"):
                os.kill(pid, signal.SIGSTOP)  # another process may have sent it SIGCONT
        else:
            raise ClockError(f"process {pid} cannot be stopped")
        yield
    except ProcessLookupError as error:
        raise ClockError(f"process {pid} is gone") from error
    finally:
        if was_running:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


@contextmanager
def stop_init() -> Iterator[None]:
    """Stop process 1 for the duration of the block. It ignores a SIGSTOP from inside its own container.

    A thread of ours traces it instead. When that thread ends, the kernel resumes the process, with its pending signals.
    """
    from concurrent.futures import ThreadPoolExecutor  # here, since every node imports this module at its start

    ptrace = ctypes.CDLL(None).ptrace

    def interrupt() -> bool:
        threads = _threads(1)
        for thread in threads:
            ptrace(PTRACE_SEIZE, thread, None, None)  # fails if we trace it already
        results = [ptrace(PTRACE_INTERRUPT, thread, None, None) for thread in threads]
        return not any(results) and _all_threads_in(1, "TtD")

    with ThreadPoolExecutor(max_workers=1) as tracer:
        for _ in range(TRIES):
            if tracer.submit(interrupt).result():
                break
            time.sleep(PAUSE_S)
        else:
            raise ClockError("process 1 cannot be stopped")
        yield


@lru_cache(maxsize=16)
def find_functions(image: bytes) -> dict[str, int]:
    """Find the offsets of the clock functions in the vDSO's ELF symbol table.

    Raises:
        ClockError: A function is missing, or the vDSO is not for x86-64.
    """
    # ELF64 header: e_machine is at byte 18, e_shoff at 40, and e_shnum at 60.
    if image[:5] != b"\x7fELF\x02" or struct.unpack_from("<H", image, 18) != (EM_X86_64,):
        raise ClockError("this machine's vDSO is not that of x86-64")
    (table_offset,) = struct.unpack_from("<Q", image, 40)
    (section_count,) = struct.unpack_from("<H", image, 60)
    symbols: dict[str, int] = {}
    for number in range(section_count):
        section = _read_section_header(image, table_offset, number)
        if section.kind != SHT_DYNSYM:
            continue
        string_table = _read_section_header(image, table_offset, section.link)
        for entry in range(section.offset, section.offset + section.size, SYMBOL_BYTES):
            name_offset, address = struct.unpack_from("<I4xQ", image, entry)  # st_name and st_value
            name_start = string_table.offset + name_offset
            name_end = image.index(0, name_start)
            symbols[image[name_start:name_end].decode()] = address
    missing = [name for name in FUNCTIONS if name not in symbols]
    if missing:
        raise ClockError(f"this kernel's vDSO has no {missing[0]}")
    return {name: symbols[name] for name in FUNCTIONS}


class ElfSection(NamedTuple):
    """sh_type, sh_offset, sh_size and sh_link. For a symbol table, `link` is the number of its string table."""

    kind: int
    offset: int
    size: int
    link: int


def _read_section_header(image: bytes, table_offset: int, number: int) -> ElfSection:
    return ElfSection(*struct.unpack_from("<4xI16xQQI", image, table_offset + number * SECTION_BYTES))


def find_free_offset(image: bytes, code: bytes) -> int:
    """The offset at which the code fits into the zeros at the vDSO's end; raises ClockError if it does not fit."""
    offset = (len(image) - len(code)) // 16 * 16  # aligned to 16 bytes
    if offset < 0 or any(image[offset:]):
        raise ClockError("this kernel's vDSO has no room at its end")
    return offset


def encode_jump(source: int, destination: int) -> bytes:
    """The instruction at `source` that continues at `destination`."""
    return struct.pack("<Bi", JUMP_OPCODE, destination - source - JUMP_BYTES)


def _threads(pid: int) -> list[int]:
    return [int(directory.name) for directory in (PROC / str(pid) / "task").iterdir()]


def _all_threads_in(pid: int, letters: str) -> bool:
    for thread in _threads(pid):
        try:
            state = _read(pid, f"task/{thread}/stat").rpartition(")")[2].split()[0]
        except ClockError:
            continue  # it has ended meanwhile, as the threads of a server with one for each request do
        if state not in letters and state != "Z":  # a main thread that has ended stays a zombie
            return False
    return True


def _read(pid: int, name: str) -> str:
    try:
        return (PROC / str(pid) / name).read_text()
    except OSError as error:
        raise ClockError(f"process {pid}: {name} cannot be read: {error.strerror}") from error


# ── the server's processes ───────────────────────────────────────────────────────────────────────────────────────────


def list_server_processes() -> list[int]:
    """The pids of all live processes outside of our control group, except our test writes.

    A test write runs in the server's control group. If it were stopped to be patched, its nsenter would stop
    permanently.
    """
    own = (PROC / "self/cgroup").read_text()
    pids = []
    for directory in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it ended meanwhile
            if (directory / "cgroup").read_text() == own:
                continue
            letter = (directory / "stat").read_text().rpartition(")")[2].split()[0]
            command = (directory / "cmdline").read_bytes()
            # A process that exits loses its memory, and with it its command, before it becomes a zombie.
            is_alive = letter not in "ZX" and bool(command)
            is_test_write = bytes(CODE.with_name("disk_tool.py")) in command
            if is_alive and not is_test_write:
                pids.append(int(directory.name))
    return sorted(pids)


def visit_processes(processes: ListProcesses) -> Iterator[int]:
    """Yield each pid once, including those forked meanwhile: a child inherits the old clock of its parent."""
    seen: set[int] = set()
    for _ in range(GENERATIONS_MAX):
        # Children come first. An init such as dumb-init forwards our SIGCONT, which would resume a child that we patch.
        new = sorted(set(processes()) - seen, reverse=True)
        if not new:
            return
        seen.update(new)
        yield from new


def apply(
    settings: Settings, code: bytes, processes: ListProcesses, *, only_unpatched: bool = False, is_paused: bool = False
) -> None:
    """Apply the settings to every process of the server, ignoring those that exit meanwhile.

    Args:
        code: The content of vdso.bin.
        processes: Returns the server's pids.
        is_paused: Whether the processes are stopped, and must stay so.
        only_unpatched: Skip processes that have our code. The pid cannot tell, because exec keeps it but drops the
            code.
    """
    for pid in visit_processes(processes):
        for tries_left in reversed(range(EXECS_MAX)):
            try:
                vdso = Vdso(pid)
                if not only_unpatched or find_our_code(vdso.image()) is None:
                    vdso.patch(code, is_paused=is_paused)
                    vdso.write(settings)
                break
            except (ClockError, OSError):
                if only_unpatched or pid not in processes():
                    break
                if not tries_left:
                    raise
                time.sleep(PAUSE_S)


def measure_offset_ns(settings: Settings, clock: str, processes: ListProcesses) -> int:
    """Measure the offset of a clock in each process, and return the one that is farthest from what was set.

    A process that has just started may still be unpatched; it is polled for up to WAIT_S.
    """

    def compute_offset_ns() -> int:
        wall_ns = time.time_ns()
        return compute_reading_ns(settings, wall_ns) - wall_ns if clock == "wall" or settings["monotonic"] else 0

    deadline_s = time.monotonic() + WAIT_S
    while True:
        wanted = compute_offset_ns()
        images = set()
        for pid in processes():
            with suppress(ClockError, OSError):
                images.add(Vdso(pid).image())
        offsets = [measure_image_offset_ns(image, CLOCK_IDS[clock]) for image in images]
        farthest = max(offsets, key=lambda offset: abs(offset - wanted), default=wanted)
        lowest, highest = sorted((wanted, compute_offset_ns()))  # a drifting clock has moved during the measurement
        if lowest - TOLERANCE_NS < farthest < highest + TOLERANCE_NS or time.monotonic() > deadline_s:
            return farthest
        time.sleep(POLL_S)


def start_thread(work: Callable[[], None]) -> None:
    """Work in the background of the agent."""
    threading.Thread(target=work).start()


def start_daemon(work: Callable[[], None]) -> None:
    """Work in a process that outlives this command."""
    if os.fork():
        return
    os.setsid()
    for descriptor in (0, 1, 2):
        os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
    work()
    os._exit(0)


def patch_new_processes() -> None:
    """Patch new processes for as long as a clock fault is active."""
    with STATE.with_suffix(".keeper").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return  # another thread or daemon does it
        while True:
            time.sleep(POLL_S)
            with lock_settings() as settings:
                if not is_wrong(settings):
                    fcntl.flock(lock, fcntl.LOCK_UN)  # before the next fault can change the settings
                    return
                apply(settings, CODE.read_bytes(), list_server_processes, only_unpatched=True)


@contextmanager
def lock_settings() -> Iterator[Settings]:
    """Lock and load the stored settings, and write them back after the block."""
    with STATE.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        stored = file.read()
        settings: Settings = json.loads(stored) if stored else dict.fromkeys(SETTING_NAMES, 0)
        yield settings
        file.truncate(0)
        file.write(json.dumps(settings))


def main(verb: str, argument: str, in_background: Callable[[Callable[[], None]], None] = start_thread) -> str:
    """Run one command, and return its output."""
    if verb == "show":
        with lock_settings() as settings:
            snapshot = dict(settings)
        # Measure without the lock, which is needed to patch the new processes that we may wait for.
        offset_ns = measure_offset_ns(snapshot, argument, list_server_processes)
        return f"{offset_ns}\n"
    with lock_settings() as settings:
        settings |= change_settings(settings, verb, int(argument), time.time_ns(), time.monotonic_ns())
        apply(settings, CODE.read_bytes(), list_server_processes)
    if is_wrong(settings):
        in_background(patch_new_processes)
    return ""


def serve() -> None:
    """Run the commands on standard input. When it closes, as it does if the harness dies, reset a skewed clock."""
    STATE.parent.mkdir(exist_ok=True)
    is_skewed = False
    try:
        for line in sys.stdin:
            verb, argument = json.loads(line)
            is_skewed |= verb == "offset"
            sys.stdout.write(f"{json.dumps(main(verb, argument))}\n")
            sys.stdout.flush()
    finally:
        if is_skewed:
            main("offset", "0")


if __name__ == "__main__":
    try:
        if sys.argv[1] == "serve":
            serve()
        else:
            sys.stdout.write(main(sys.argv[1], sys.argv[2], start_daemon))
    except (ClockError, OSError) as error:
        sys.exit(f"the server's clock cannot be set or read: {error}")
