"""Runs on a node: makes the server's writes and syncs fail, do nothing or wait, by tracing its processes.

    python3 sync_faults.py STATE error DATA 14 15      from now on, all syncs of these processes and their children fail
    python3 sync_faults.py STATE write-EIO:3 DATA 14   the third write to a file in DATA fails; see INJECTIONS for more
    python3 sync_faults.py STATE hold DATA 14          the next sync does not begin; returns then, or after HOLD_S
    python3 sync_faults.py STATE count                 prints how many calls were changed so far
    python3 sync_faults.py STATE off                   calls work normally again; prints the same

STATE is a directory for this program's files, and DATA the data directory as the server sees it.
Injecting a fault returns when a call of the server was changed, which is the best evidence, or after WAIT_S without
one. strace changes the system calls themselves, so it works for every language and every user.

Limitations: io_uring and writes to a mapped file are not changed. strace counts the calls before a single failure per
thread and system call. So more may pass, and until strace has ended, other threads may get a failure too.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, NoReturn

SYNCS = "fsync,fdatasync"
WRITES = "write,writev,pwrite64,pwritev,pwritev2"
UNFINISHED = " <unfinished ...>"
ATTACH_S = 4.0
WAIT_S = 1.0
HOLD_S = 0.3
SLOW_S = 0.2
DETACH_S = 0.5
END_S = 4.0
POLL_S = 0.005
PATHS_MAX = 500
PF_SIGNALED = 0x400


class Injection(NamedTuple):
    """Which calls strace changes and how, in the terms of its option `inject`, and whether only the `nth`."""

    calls: str
    change: str
    is_single: bool = False
    nth: int = 1


INJECTIONS = {
    "error": Injection(SYNCS, "error=EIO"),
    "lying-fsync": Injection(SYNCS, "retval=0"),
    "slow": Injection(f"{SYNCS},msync", f"delay_enter={int(SLOW_S * 1e6)}"),
    "sync-EIO": Injection(SYNCS, "error=EIO", is_single=True),
    "sync-ENOSPC": Injection(SYNCS, "error=ENOSPC", is_single=True),
    "write-EIO": Injection(WRITES, "error=EIO", is_single=True),
    "write-ENOSPC": Injection(WRITES, "error=ENOSPC", is_single=True),
}
HOLD = Injection(f"{SYNCS},msync", f"delay_enter={int(END_S * 1e6)}")


class Strace:
    """The strace of one node. It runs in the background, and `directory` holds its output and its pid."""

    def __init__(self, directory: Path) -> None:
        self._trace = directory / "sync.trace"
        self._errors = directory / "sync.errors"
        self._pid_file = directory / "sync.pid"

    def inject_errors(self, injection: Injection, data: Path, processes: Sequence[str]) -> str:
        """Trace the processes; returns the first call that was changed, or how many processes are traced."""
        options = []
        if injection.calls == WRITES:  # sockets and logs are written too
            options = ["-y", "-s", "0", *(f"--trace-path={path}" for path in list_newest_files(data, processes))]
        tracer = self._attach(injection, processes, options)
        deadline_s = time.monotonic() + WAIT_S
        while time.monotonic() < deadline_s:
            time.sleep(POLL_S)
            has_ended = tracer.poll() is not None
            if changed := self.list_changed_calls():
                if injection.is_single:
                    self.end()
                return changed[0].replace(f"{data}/", "")
            if has_ended:
                sys.exit(f"strace ended: {self._errors.read_text()[-300:].strip()}")
        return f"{self._count_attached()} processes are traced; no call was affected yet"

    def hold(self, processes: Sequence[str]) -> str:
        """Keep the next sync from beginning, and wait for one. The tracing ends when the server is killed."""
        tracer = self._attach(HOLD, processes, ["-e", "signal=none"])
        if tracer.poll() is None and os.fork() == 0:
            _release_when_killed(tracer.pid, processes)
        deadline_s = time.monotonic() + HOLD_S
        while time.monotonic() < deadline_s and tracer.poll() is None:
            if b"sync(" in self._trace.read_bytes():
                return "held"
            time.sleep(POLL_S)
        return "no sync"

    def end(self) -> None:
        """Stop tracing. strace waits forever if it detaches from a process whose threads are exiting; then kill it."""
        if not self._pid_file.exists():
            return
        pid = int(self._pid_file.read_text())
        began_s = time.monotonic()
        with contextlib.suppress(OSError):  # it is gone
            # By now the pid may be another program's. A zombie has no command line.
            while bytes(self._trace) in Path(f"/proc/{pid}/cmdline").read_bytes():
                waited_s = time.monotonic() - began_s
                if waited_s > END_S:
                    sys.exit("strace does not end")
                os.kill(pid, signal.SIGTERM if waited_s < DETACH_S else signal.SIGKILL)
                time.sleep(POLL_S)
        self._pid_file.unlink()

    def list_changed_calls(self) -> list[str]:
        """The changed calls from strace's output, without their pids."""
        lines = self._trace.read_text(errors="replace").splitlines() if self._trace.exists() else []
        calls = []
        unfinished: dict[str, str] = {}
        # Where two threads call concurrently, strace splits a call over two lines:
        #     14 fsync(3 <unfinished ...>
        #     14 <... fsync resumed>) = 0 (INJECTED)
        for line in lines:
            pid, _, text = " ".join(line.split()).partition(" ")
            if text.endswith(UNFINISHED):
                unfinished[pid] = text.removesuffix(UNFINISHED)
            elif text.endswith(("(INJECTED)", "(DELAYED)")):
                _, resumed, result = text.partition(" resumed>")
                if resumed and pid in unfinished:
                    calls.append(unfinished.pop(pid) + result)
                else:
                    calls.append(text)
        return calls

    def _attach(
        self, injection: Injection, processes: Sequence[str], options: Sequence[str]
    ) -> subprocess.Popen[bytes]:
        """Start strace on the processes and their future children, and wait until it has attached or ended."""
        self.end()
        self._trace.write_bytes(b"")
        if not processes:
            sys.exit("the server does not run")
        change = f"{injection.change}:when={injection.nth}" if injection.is_single else injection.change
        command = ["strace", "-f", "-p", ",".join(processes), "-o", str(self._trace), *options]
        command += ["-e", f"trace={injection.calls}", "-e", f"inject={injection.calls}:{change}"]
        with self._errors.open("wb") as errors:
            tracer = subprocess.Popen(  # noqa: S603 - fixed arguments, pids and paths
                command, stdin=subprocess.DEVNULL, stdout=errors, stderr=errors, start_new_session=True
            )
        self._pid_file.write_text(str(tracer.pid))
        deadline_s = time.monotonic() + ATTACH_S
        while not self._count_attached() and tracer.poll() is None:
            if time.monotonic() > deadline_s:
                sys.exit(f"strace attached to no process in {ATTACH_S:g} s")
            time.sleep(POLL_S)
        return tracer

    def _count_attached(self) -> int:
        return self._errors.read_text().count(" attached")


def _release_when_killed(tracer: int, processes: Sequence[str]) -> NoReturn:
    """Runs in the background. A thread that strace delays cannot die, so strace has to go with it."""
    for descriptor in (0, 1, 2):
        os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
    os.setsid()
    with contextlib.suppress(OSError):  # strace has ended
        handle = os.pidfd_open(tracer)
        deadline_s = time.monotonic() + END_S
        while time.monotonic() < deadline_s and not _are_dying(processes):
            time.sleep(POLL_S)
        signal.pidfd_send_signal(handle, signal.SIGKILL)
    os._exit(0)


def _are_dying(processes: Sequence[str]) -> bool:
    """Whether one of the processes was killed, or all are gone."""
    flags = []
    for pid in processes:
        with contextlib.suppress(OSError):  # it is gone
            fields = Path("/proc", pid, "stat").read_text().rpartition(")")[2].split()
            flags.append(int(fields[6]))  # field 9, counted from 0 after the command's name
    return not flags or any(flag & PF_SIGNALED for flag in flags)


def list_newest_files(data: Path, processes: Sequence[str]) -> list[Path]:
    """The files of the data directory that were written last, as the server names them, which may be in a container.

    strace takes no pattern, so a file that is created later is missed.
    """
    written_ns = {}
    for pid in processes:
        root = Path("/proc", pid, "root")
        for directory, _, names in os.walk(root / data.relative_to("/")):
            for name in names:
                path = Path(directory, name)
                with contextlib.suppress(OSError):  # it was removed meanwhile
                    if path.is_file() and not path.is_symlink():
                        written_ns["/" / path.relative_to(root)] = path.stat().st_mtime_ns
        if written_ns:
            return sorted(written_ns, key=written_ns.__getitem__)[-PATHS_MAX:]
    sys.exit("no running server has a file in its data directory")


def main(state: str, verb: str, data: str = "", *pids: str) -> str:
    """Run one of the commands in the module docstring, and return what to print."""
    strace = Strace(Path(state))
    if verb == "hold":
        return strace.hold(pids)
    kind, _, nth = verb.partition(":")
    if kind in INJECTIONS:
        return strace.inject_errors(INJECTIONS[kind]._replace(nth=int(nth or 1)), Path(data), pids)
    if verb == "off":
        strace.end()
    return str(len(strace.list_changed_calls()))


if __name__ == "__main__":
    sys.stdout.write(main(*sys.argv[1:]) + "\n")
