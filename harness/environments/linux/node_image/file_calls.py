"""Runs on a node: counts how a server creates, renames, syncs, truncates and deletes files, and holds it at one call.

    python3 file_calls.py run STATE DATA MASK PARENT COMMAND...    trace a command until it or the process PARENT ends
    python3 file_calls.py attach STATE DATA MASK PID...            trace what traced.c starts, in the background
    python3 file_calls.py watch STATE < points.json                arm these crash points; print where it is held
    python3 file_calls.py wait STATE < seconds                     print where it is held, once it is or time is up
    python3 file_calls.py hold STATE                               hold the next sync; print whether a thread is held
    python3 file_calls.py restart STATE                            before a server starts under the same tracer
    python3 file_calls.py delay STATE < seconds                    delay every sync, or none for 0; print `delayed`
    python3 file_calls.py count STATE                              print the calls since the last `count`

STATE is a file that the tracers of a node share, DATA the data directory, and MASK a regular expression for the parts
of a file's name that become "#".

strace reports each call twice, before and after the kernel carries it out, so this works for every language and for
static programs. strace cannot wait for our decision, and its own `when=` counts per thread and knows no patterns of
names. So it writes to a pipe that sends SIGSTOP to its writer (`F_SETSIG`): after each report, strace and the calling
thread are stopped until we continue them. At a crash point we don't, until the harness kills the server or gives up.

A seccomp filter lets all other calls pass at full speed. So the other threads of a held server keep running and serving
clients, until they make such a call themselves. With `run` strace installs that filter, and reports every open. With
`attach` traced.c installs it, and reports only the opens that can create or empty a file.

Limitations: writes to a mapped file, `msync` and io_uring are not seen.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import json
import os
import re
import signal
import subprocess
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, NamedTuple

EVENTS = {
    "rename": "rename",
    "renameat": "rename",
    "renameat2": "rename",
    "fsync": "sync",
    "fdatasync": "sync",
    "truncate": "truncate",
    "ftruncate": "truncate",
    "creat": "truncate",
    "open": "truncate",
    "openat": "truncate",
    "mkdir": "create",
    "mkdirat": "create",
    "unlink": "remove",
    "unlinkat": "remove",
    "rmdir": "remove",
}
"""The event of each system call. Opening a file is "create" if that makes it, and else counts only with O_TRUNC."""
THREAD_STARTS = ("set_robust_list", "set_tid_address", "sigaltstack")
"""strace stops a new thread at every call until it makes a traced one. Threads of glibc and Go, and processes of musl,
begin with these."""
CALL = re.compile(r"(\d+) +(\w+)\((.*)")
RESUMED = re.compile(r"(\d+) +<\.\.\. \w+ resumed>")
SUCCEEDED = re.compile(r"\) += \d+$")
PATH = re.compile(r'(?:(\d+), )?"((?:\\x..)*)"')
"""A path in hex, and the descriptor of the directory that it is relative to."""
NAMES_MAX = 200
PAUSE_S = 0.002
WAIT_PAUSE_S = 0.01
ATTACH_S = 4.0
HOLD_S = 2.0
PR_SET_PDEATHSIG = 1
PF_SIGNALED = 0x400


class FileCall(NamedTuple):
    """A call on a file of the data directory. `file` is relative to that directory, and masked."""

    event: str
    file: str


@contextlib.contextmanager
def lock_state(path: str) -> Iterator[dict[str, Any]]:
    """Lock and load the state of a node, and write it back if the block changes it.

    points:   by id, each armed crash point: its event, file (a glob), besides (globs), only_new, when and count
    matches:  by id, how many calls have matched so far
    held:     the ids of those at which a thread is held
    due:      by file, the id of a point with "next-sync" whose call was made on it
    hold:     until when a sync has to wait for a power loss, on the monotonic clock, and whether one does
    delay_s:  how long every sync has to wait
    delayed:  how many syncs have waited since `delay_s` was last 0
    seen:     by "event file", how many calls succeeded
    known:    the same names, which `count` does not reset
    """
    with os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        before = file.read()
        state = json.loads(before or '{"points": {}, "matches": {}, "held": [], "due": {}, "seen": {}, "known": []}')
        yield state
        after = json.dumps(state).encode().ljust(len(before))  # padded, since truncating is slow
        if after != before:
            os.pwrite(file.fileno(), after, 0)


# ── requests from the harness ─────────────────────────────────────────────────────────────────────────────────────────


def watch(path: str, points: dict[str, Any]) -> list[str]:
    """Arm exactly these points, release the others, and return `held`."""
    with lock_state(path) as state:
        state["points"] = points
        held = [point for point in state["held"] if point in points]
        state["held"] = held
    return held


def wait_until_held(path: str, wait_s: float) -> list[str]:
    """Return `held` once it has an entry, or after `wait_s`. This changes nothing, so its caller may give up on it."""
    deadline_s = time.monotonic() + wait_s
    while True:
        with lock_state(path) as state:
            held: list[str] = state["held"]
        if held or time.monotonic() >= deadline_s:
            return held
        time.sleep(WAIT_PAUSE_S)


def hold_next_sync(path: str) -> bool:
    """Block syncs until the server is killed, for HOLD_S at most. Return whether a thread is held anywhere."""
    with lock_state(path) as state:
        if not _is_holding(state):
            state["hold"] = {"until_s": time.monotonic() + HOLD_S, "is_met": False}
        return bool(state["hold"]["is_met"] or state["held"])


def _is_holding(state: dict[str, Any]) -> bool:
    return "hold" in state and time.monotonic() < state["hold"]["until_s"]


def delay_syncs(path: str, delay_s: float) -> int:
    """Set the state's `delay_s`, and return its `delayed`."""
    with lock_state(path) as state:
        state["delay_s"] = delay_s
        delayed: int = state.get("delayed", 0) if delay_s else state.pop("delayed", 0)
    return delayed


def note_restart(path: str) -> None:
    """Forget the holds that were meant for the previous process."""
    with lock_state(path) as state:
        state.pop("hold", None)
        state["due"] = {}


def take_counts(path: str) -> dict[str, int]:
    """Return the state's `seen`, and reset it."""
    with lock_state(path) as state:
        seen: dict[str, int] = state["seen"]
        state["seen"] = {}
    return seen


# ── tracing ──────────────────────────────────────────────────────────────────────────────────────────────────────────


class StraceParser:
    r"""Turns the output of strace into calls on the data directory.

    strace writes a line in two pieces, before and after the call. If another thread comes between, it looks like this:

        14 fsync(3 <unfinished ...>
        15 unlink("\x61") = 0
        14 <... fsync resumed>) = 0
    """

    def __init__(self, data: str, mask: str) -> None:
        self._directories = {os.path.normpath(data), os.path.realpath(data)}
        self._mask = re.compile(mask)
        self._line = ""
        self._calls: dict[str, FileCall | None] = {}
        """By thread, the call that it has begun; None if that does not concern the data directory."""

    def read(self, text: str) -> Iterator[tuple[str, FileCall, str]]:
        """Yield (thread, call, "before" or "after") for the next piece of output. A call that fails has no "after"."""
        for piece in text.splitlines(keepends=True):
            is_first_piece = not self._line
            is_last_piece = piece.endswith("\n")
            self._line += piece
            line = self._line.rstrip("\n")
            if is_last_piece:
                self._line = ""

            started_call = CALL.match(line)
            match = started_call or RESUMED.match(line)
            if match is None:
                continue
            thread = match[1]
            if started_call and is_first_piece:
                _, name, arguments = started_call.groups()
                call = self._parse(thread, name, arguments)
                self._calls[thread] = call
                if call is not None:
                    yield thread, call, "before"
            if is_last_piece and not line.endswith("<unfinished ...>"):
                call = self._calls.pop(thread, None)
                if call is not None and SUCCEEDED.search(line):
                    yield thread, call, "after"

    def _parse(self, thread: str, name: str, arguments: str) -> FileCall | None:
        if name not in EVENTS:
            return None
        may_create = name == "creat" or "O_CREAT" in arguments
        changes_file = not name.startswith("open") or "O_TRUNC" in arguments
        if not may_create and not changes_file:
            return None
        try:
            path = _find_path(thread, arguments)
        except OSError:  # the descriptor is not open, or the thread was killed
            return None
        for directory in self._directories:
            if f"{path}/".startswith(f"{directory}/"):
                masked = self._mask.sub("#", path[len(directory) + 1 :] or ".")
                if may_create and not os.path.lexists(f"/proc/{thread}/root{path}"):
                    return FileCall(event="create", file=masked)
                return FileCall(event=EVENTS[name], file=masked) if changes_file else None
        return None


def _find_path(thread: str, arguments: str) -> str:
    """The absolute path of the file that a call names; for a rename, the new one."""
    paths: list[tuple[str, str]] = PATH.findall(arguments)  # (descriptor of a directory or "", path in hex)
    if not paths:  # the call takes a descriptor, as in fsync(3)
        descriptor = re.split(r"\D", arguments)[0]
        return _read_link(thread, f"fd/{descriptor}").removesuffix(" (deleted)")
    descriptor, in_hex = paths[-1]
    name = bytes.fromhex(in_hex.replace("\\x", "")).decode(errors="replace")
    directory = _read_link(thread, f"fd/{descriptor}" if descriptor else "cwd")
    return os.path.normpath(name if name.startswith("/") else f"{directory}/{name}")


def _read_link(thread: str, name: str) -> str:
    return os.readlink(f"/proc/{thread}/{name}")  # noqa: PTH115 (several times as fast as pathlib)


def record_call(state: dict[str, Any], call: FileCall, when: str) -> str | None:
    """Count a call. Return the id of the crash point at which its thread has to be held, if there is one."""
    seen = state["seen"]
    name = f"{call.event} {call.file}"
    if when == "after" and (name in seen or len(seen) < NAMES_MAX):
        seen[name] = seen.get(name, 0) + 1
    is_new = name not in state["known"] and len(state["known"]) < NAMES_MAX
    if when == "after" and is_new:
        state["known"].append(name)
    holding_point: str | None = None
    if (call.event, when) == ("sync", "before"):
        due = state["due"].pop(call.file, None)
        holding_point = due if due in state["points"] else None
    for point, trigger in state["points"].items():
        awaits_sync = trigger["when"] == "next-sync"
        awaited = (trigger["event"], "after" if awaits_sync else trigger["when"])
        if awaited != (call.event, when) or not fnmatchcase(call.file, trigger["file"]):
            continue
        is_excluded = any(fnmatchcase(call.file, glob) for glob in trigger["besides"])
        if is_excluded or (trigger["only_new"] and not is_new):
            continue
        matches = state["matches"].get(point, 0) + 1
        state["matches"][point] = matches
        if matches < trigger["count"]:
            continue
        if awaits_sync:
            if state["due"].get(call.file) not in state["points"]:
                state["due"][call.file] = point
        elif holding_point is None:
            holding_point = point
    if holding_point is not None:
        state["held"].append(holding_point)
    return holding_point


class Tracer:
    """Runs one strace. `arguments` tell it which command to start, or which processes to attach to.

    `main` is the pid of a container's main process, if it attaches to that.
    """

    def __init__(self, state: str, data: str, mask: str, arguments: Sequence[str], main: str = "") -> None:
        self._main = main
        self._state = state
        self._parser = StraceParser(data, mask)
        self._is_ending = False
        note_restart(state)
        self._fifo = Path(f"{state}.{os.getpid()}")
        os.mkfifo(self._fifo, 0o600)
        self._pipe = os.open(self._fifo, os.O_RDWR | os.O_NONBLOCK)
        calls = ",".join(
            f"?{name}" for name in (*EVENTS, *THREAD_STARTS)
        )  # "?": not every architecture has all of them
        command = ["strace", "-f", "-qq", "-xx", "-e", "signal=none", "-e", f"trace={calls}", "-o", str(self._fifo)]
        self.strace = subprocess.Popen(  # noqa: S603 - fixed arguments, and pids or our own command
            [*command, *arguments], process_group=0, preexec_fn=self._stop_at_every_write
        )

    def _stop_at_every_write(self) -> None:
        """Runs in the new process before it executes strace: every write to the pipe now sends it SIGSTOP."""
        fcntl.fcntl(self._pipe, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(self._pipe, fcntl.F_SETSIG, signal.SIGSTOP)
        fcntl.fcntl(self._pipe, fcntl.F_SETFL, os.O_NONBLOCK | os.O_ASYNC)

    def forward_signal(self, number: int, _frame: object = None) -> None:
        """Send a signal to the traced command. strace itself ignores the signal."""
        self._is_ending = number == signal.SIGHUP
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.strace.pid, number)

    def follow(self) -> int:
        """Handle each report of strace, until it ends. Returns its exit status, which it takes from its command."""
        while True:
            _, status = os.waitpid(self.strace.pid, os.WUNTRACED)
            if not os.WIFSTOPPED(status):
                break
            with contextlib.suppress(OSError, ValueError):  # nothing to read, or a full disk: the server must continue
                output = os.read(self._pipe, 1 << 16).decode()
                for thread, call, when in self._parser.read(output):
                    self._handle(thread, call, when)
            os.kill(self.strace.pid, signal.SIGCONT)
        self._fifo.unlink(missing_ok=True)
        code = os.waitstatus_to_exitcode(status)
        self.strace.returncode = code
        if code < 0:
            return 128 - code  # killed by the signal -code; report it as a shell does
        return code

    def _handle(self, thread: str, call: FileCall, when: str) -> None:
        """Count a call. At a crash point, block until the harness releases the thread or kills it."""
        with lock_state(self._state) as state:
            point = record_call(state, call, when)
            begins_sync = point is None and (call.event, when) == ("sync", "before")
            awaits_power_loss = begins_sync and _is_holding(state)
            delay_s = state.get("delay_s", 0) if begins_sync else 0
            if delay_s:
                state["delayed"] = state.get("delayed", 0) + 1
        if awaits_power_loss:
            self._await_power_loss(thread)
        elif delay_s:
            time.sleep(delay_s)
        has_main = point is not None and bool(self._main) and not _is_killed(self._main)
        while point is not None:
            time.sleep(PAUSE_S)
            if has_main and _is_killed(self._main):
                # The engine kills the other processes once that one has ended, which it cannot while strace is stopped.
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(thread), signal.SIGKILL)
            with lock_state(self._state) as state:
                if point not in state["held"]:
                    return
                if self._is_ending or _is_killed(thread):  # a killed thread cannot end without strace
                    state["held"].remove(point)
                    return

    def _await_power_loss(self, thread: str) -> None:
        while not (self._is_ending or _is_killed(thread)):
            with lock_state(self._state) as state:
                if not _is_holding(state):
                    return
                state["hold"]["is_met"] = True
            time.sleep(PAUSE_S)


def _is_killed(thread: str) -> bool:
    try:
        fields = Path("/proc", thread, "stat").read_text().rpartition(")")[2].split()
    except OSError:
        return True
    flags = int(fields[6])  # field 9, counted from 0 after the command's name
    return bool(flags & PF_SIGNALED)


def run(state: str, data: str, mask: str, parent: str, *command: str) -> int:
    """Trace a command. It gets our SIGTERM, and SIGHUP when the parent ends."""
    tracer = Tracer(state, data, mask, ["--seccomp-bpf", "--", *command])
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, tracer.forward_signal)
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGHUP, 0, 0, 0)
    if os.getppid() != int(parent):
        tracer.forward_signal(signal.SIGHUP)
    return tracer.follow()


def attach(state: str, data: str, mask: str, *pids: str) -> None:
    """Trace processes and their future children until they end. Returns when the first is traced, or gone."""
    if os.fork() == 0:
        os.setsid()
        for descriptor in (0, 1, 2):
            os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
        tracer = Tracer(state, data, mask, ["--seccomp-bpf", "-p", ",".join(pids)], main=pids[0])
        os._exit(tracer.follow())
    for _ in range(int(ATTACH_S / PAUSE_S)):
        try:
            status = Path("/proc", pids[0], "status").read_text()
        except OSError:
            return
        is_traced = "TracerPid:\t0\n" not in status
        is_zombie = "State:\tZ" in status
        if is_traced or is_zombie:
            return
        time.sleep(PAUSE_S)
    sys.exit(f"strace did not attach to the server in {ATTACH_S:g} s")


def handle_request(verb: str, state: str, request: bytes) -> str:
    """Execute `watch`, `wait`, `hold`, `restart`, `delay` or `count`, with JSON as input and output."""
    if verb == "watch":
        return json.dumps(watch(state, json.loads(request)))
    if verb == "wait":
        return json.dumps(wait_until_held(state, float(request)))
    if verb == "hold":
        return json.dumps(hold_next_sync(state))
    if verb == "restart":
        note_restart(state)
        return ""
    if verb == "delay":
        return json.dumps(delay_syncs(state, float(request)))
    return json.dumps(take_counts(state))


def main(verb: str, state: str, *arguments: str) -> None:
    """Run one of the commands in the module docstring."""
    if verb == "run":
        sys.exit(run(state, *arguments))
    elif verb == "attach":
        attach(state, *arguments)
    else:
        sys.stdout.write(handle_request(verb, state, sys.stdin.buffer.read()))


if __name__ == "__main__":
    main(*sys.argv[1:])
