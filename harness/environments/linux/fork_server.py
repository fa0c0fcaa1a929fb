"""Starts our own Python programs by forking an interpreter that has loaded them already.

A new interpreter needs 40 to 60 ms of CPU time for its imports, and a power loss would start three. A fork needs 5 ms.

    harness ── fork server ── waiter ── program

The harness sends a request with three descriptors: the program's input, its output, and a pipe. On that pipe, the
waiter reports the program's pid, and later its exit status. The fork server ends with the harness.

This file is also the fork server's program, so it imports only the standard library.
"""

from __future__ import annotations

import contextlib
import ctypes
import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from functools import cache
from importlib.machinery import SourceFileLoader
from types import CodeType

PYTHON = (sys.executable, "-I", "-S")
REQUEST_BYTES_MAX = 1 << 17
NUMBER_BYTES = 4
# The names of these constants are the kernel's.
CLONE_NEWNS = 0x20000
CLONE_NEWPID = 0x20000000
MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_REC, MS_SLAVE = 0x2, 0x4, 0x8, 0x4000, 0x80000


class ForkedProcess:
    """A program that a fork server has started. Its members work like those of `subprocess.Popen`."""

    def __init__(self, reports: int) -> None:
        self._reports = reports
        self.returncode: int | None = None
        self.pid = self._read_report()
        if self.pid < 0:
            os.close(reports)
            raise ChildProcessError("the fork server could not start a process")

    def poll(self) -> int | None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            poller = select.poll()
            poller.register(self._reports, select.POLLIN)
            if not poller.poll(None if timeout is None else timeout * 1e3):
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0)
            self.returncode = self._read_report()
            os.close(self._reports)
        return self.returncode

    def kill(self) -> None:
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)

    def _read_report(self) -> int:
        report = os.read(self._reports, NUMBER_BYTES)
        return int.from_bytes(report, signed=True) if report else -signal.SIGKILL  # the waiter was killed


class ForkServer:
    """The harness's side. `prefix` is a command that the server runs under, such as `ip netns exec NAME`."""

    def __init__(self, prefix: Sequence[str] = ()) -> None:
        self._requests, other_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with other_end:
            self.process = subprocess.Popen(  # noqa: S603 - our own program
                [*prefix, *PYTHON, __file__],
                stdin=other_end.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )

    def spawn(self, argv: Sequence[str], stdin: int, output: int, init: int = 0) -> ForkedProcess:
        """Run a Python file in a new session. Raises OSError if that fails.

        Args:
            argv: The file, and its arguments.
            stdin, output: Descriptors. `output` gets both stdout and stderr.
            init: The first process of a pid namespace in which it runs, with a private /proc; 0 for none.
        """
        reports, write_end = os.pipe()
        try:
            socket.send_fds(self._requests, [json.dumps([argv, init]).encode()], [stdin, output, write_end])
        finally:
            os.close(write_end)
        return ForkedProcess(reports)

    def close(self, signal_number: int = signal.SIGKILL) -> None:
        """End the server, but not the programs that it has started. Idempotent."""
        self._requests.close()
        self.process.send_signal(signal_number)
        self.process.wait()


def _serve() -> CodeType:
    """Handle requests until the harness ends. Returns only in a program's process, with the code to execute."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps the waiters
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not request:
                sys.exit()
            sys.argv, init = json.loads(request)
            code = _load(sys.argv[0])
            if os.fork() == 0:
                break
            for descriptor in descriptors:
                os.close(descriptor)
    _fork_program(init, *descriptors)
    return code


@cache
def _load(file: str) -> CodeType:
    """Compile a program, and import what it imports."""
    code = SourceFileLoader("program", file).get_code("program")
    assert code is not None
    exec(code, {"__file__": file})  # noqa: S102 - our own program, which does not run without the name "__main__"
    gc.freeze()  # or each fork would copy all objects when it collects garbage
    return code


def _fork_program(init: int, stdin: int, output: int, reports: int) -> None:
    """Runs in the waiter, and returns only in the program's process."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for source, target in (stdin, 0), (output, 1), (output, 2):
        os.dup2(source, target)
    os.close(stdin)
    os.close(output)
    if init:
        _call("setns", os.open(f"/proc/{init}/ns/pid", os.O_RDONLY), CLONE_NEWPID)  # it applies to our children
    if pid := os.fork():
        with contextlib.suppress(BrokenPipeError):  # the harness has ended
            os.write(reports, pid.to_bytes(NUMBER_BYTES))
            _, status = os.waitpid(pid, 0)
            os.write(reports, os.waitstatus_to_exitcode(status).to_bytes(NUMBER_BYTES, signed=True))
        os._exit(0)
    os.close(reports)
    os.setsid()
    if init:
        _call("unshare", CLONE_NEWNS)
        _call("mount", None, b"/", None, MS_REC | MS_SLAVE, None)  # disks that the harness mounts later still appear
        _call("mount", b"proc", b"/proc", b"proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, None)


def _call(function: str, *arguments: int | bytes | None) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function} failed")


def _run(code: CodeType) -> None:
    """Execute a program, and skip the interpreter's cleanup, which would copy every page of the fork."""
    status = 0
    try:
        exec(code, {"__name__": "__main__", "__file__": sys.argv[0]})  # noqa: S102 - our own program
    except SystemExit as request:
        if not isinstance(request.code, int):
            raise
        status = request.code
    sys.stdout.flush()
    os._exit(status)


if __name__ == "__main__":
    _run(_serve())
