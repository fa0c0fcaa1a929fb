"""Gives a node a private process table: a pid namespace, as a container has.

No process can leave the namespace, whatever it does to its parent, session or user. It sees and can signal only the
processes of its node. When the namespace's first process ends, the kernel kills all others. That process is a `cat`
which reads a pipe from the harness, so it ends with the harness, even after a SIGKILL.

Limitations: needs root or a user namespace, and `unshare`. Without them, programs start as ordinary processes, and only
their supervisors end them (`harness/environments/server.py`).
"""

from __future__ import annotations

import ctypes
import os
import secrets
import signal
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import IO, Final

from splitbrain.base import commands
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.linux.fork_server import CLONE_NEWPID, ForkedProcess, ForkServer

KERNEL_SETTINGS: Final = Path("/proc/sys/kernel")


@cache
def can_create_pid_namespace() -> bool:
    """Whether this process may create a pid namespace, and mount a /proc for it."""
    if os.geteuid() != 0 or commands.find_program("unshare") is None:
        return False
    return commands.run(["unshare", "--pid", "--fork", "--mount-proc", "true"]).returncode == 0


class Machine:
    """The pid namespace of one node. Each command in it has a private mount namespace.

    Args:
        prefix: The arguments that run a command in the node's network namespace.

    Attributes:
        fork_server: Starts the commands. It stays outside of the namespace.
        traced_servers: By program, a fork server that runs under a tracer. So a restart needs no new tracer.
        init: The first process. It adopts every process whose supervisor was killed.

    Raises:
        InfrastructureError: The kernel rejects the namespace.
    """

    def __init__(self, prefix: Sequence[str]) -> None:
        self.traced_servers: dict[str, ForkServer] = {}
        self._children: list[ForkedProcess] = []
        try:
            # `unshare` puts all future children of the calling thread into the namespace.
            with ThreadPoolExecutor(max_workers=1) as thread:
                self.init = thread.submit(_start_init).result()
        except (OSError, subprocess.SubprocessError) as error:
            raise InfrastructureError(f"A node's pid namespace cannot be created: {error}.") from error
        self.fork_server = ForkServer(prefix)

    def spawn(self, argv: Sequence[str], stdin: IO[bytes], output: IO[bytes], program: str = "") -> ForkedProcess:
        """Run a Python file in a new session. `pid` is the host's number for it. It sees 0 as its parent's."""
        fork_server = self.traced_servers.get(program, self.fork_server)
        child = fork_server.spawn(argv, stdin.fileno(), output.fileno(), self.init.pid)
        self._children = [other for other in self._children if other.returncode is None]
        self._children.append(child)
        return child

    def end(self) -> None:
        """Kill every process of the node. Returns when none is left."""
        self.init.kill()
        for child in self._children:
            child.wait()
        self.init.communicate()
        self.fork_server.close()
        for fork_server in self.traced_servers.values():
            fork_server.close(signal.SIGHUP)  # a killed tracer would leave its strace stopped


def _start_init() -> subprocess.Popen[bytes]:
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWPID) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return subprocess.Popen(  # noqa: S603 - a fixed command
        [commands.find_program("cat") or "cat"],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        preexec_fn=_prepare_init,
    )


def _prepare_init() -> None:
    """Runs in the first process, before it executes `cat`."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps what it adopts
    # Nodes share /tmp, where servers name files after their pid. So each node counts from a random number.
    with suppress(OSError):
        pid_max = int((KERNEL_SETTINGS / "pid_max").read_bytes())
        (KERNEL_SETTINGS / "ns_last_pid").write_bytes(b"%d" % secrets.randbelow(pid_max))
