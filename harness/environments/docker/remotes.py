"""Two alternatives to SSH for running commands on a node: Docker's exec, and nsenter.

Exec is `--control exec`. It needs only the engine, and takes about 50 ms per command. nsenter takes about 2 ms, but
needs root on the engine's machine; the probes of disks and the environment `compose` use it. In both cases the command
joins the container's control groups, so the container's limits apply.

Limitations: with exec, a command that times out keeps running on the node.
"""

from __future__ import annotations

import contextlib
import json
import shlex
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator, Sequence
from typing import Any, Final

from docker import DockerClient
from docker.utils.socket import frames_iter

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.completed_command import OUTPUT_BYTES_MAX, CompletedCommand, shorten
from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, format_error
from splitbrain.harness.environments.linux.host import MINIMAL_ENVIRONMENT, ContainerOnHost

JOIN_CGROUPS: Final = 'for group; do shift; [ "$group" = -- ] && break; echo $$ >"$group/cgroup.procs"; done; exec "$@"'
"""A shell script that joins the given control groups, then executes the command after --."""
LIMIT_INPUT: Final = 'head -c "$0" | "$@"'
"""A shell script that passes only the first $0 bytes of its input to a command."""
STDOUT: Final = 1
STDERR: Final = 2


def run_with_nsenter(
    host: ContainerOnHost,
    arguments: Sequence[str],
    stdin: bytes,
    timeout_s: float,
    limits_of: ContainerOnHost | None = None,
) -> CompletedCommand:
    """Run a command in a container's namespaces.

    Args:
        limits_of: The container whose control groups the command joins; None means the same one.
    """
    if not host.is_here():
        raise RemoteError(host.node, shorten(shlex.join(arguments)), None, "its container is not on this machine")
    groups = [str(group) for group in (limits_of or host).cgroups()]
    nsenter = ["nsenter", "--target", str(host.pid), "--mount", "--uts", "--ipc", "--net", "--pid", "--"]
    command = ["sh", "-c", JOIN_CGROUPS, "join", *groups, "--", *nsenter, *arguments]
    try:
        result = subprocess.run(  # noqa: S603 (a list of arguments, and no shell text from data)
            command, input=stdin, capture_output=True, timeout=timeout_s, env=MINIMAL_ENVIRONMENT, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise RemoteError(host.node, shorten(shlex.join(arguments)), None) from error
    return CompletedCommand(status=result.returncode, output=_decode(result.stdout), errors=_decode(result.stderr))


def run_with_exec(
    client: DockerClient, node: str, container: str, arguments: Sequence[str], stdin: bytes, timeout_s: float
) -> CompletedCommand:
    """Run a command with Docker's exec. `container` is an id; `node` only appears in errors."""
    command = list(arguments)
    if stdin and client.api.base_url.startswith("https:"):
        # TLS cannot close only one direction, so the command learns from the length where its input ends.
        command = ["sh", "-c", LIMIT_INPUT, str(len(stdin)), *command]
    try:
        with start_exec(client, container, command, timeout_s, has_input=bool(stdin)) as (exec_id, connection):
            output = _communicate(connection, stdin)
        status = client.api.exec_inspect(exec_id)["ExitCode"]
    except (*ENGINE_ERRORS, OSError) as error:
        reason = "" if isinstance(error, TimeoutError) else format_error(error)
        raise RemoteError(node, shorten(shlex.join(arguments)), None, reason) from error
    return CompletedCommand(status=status, output=_decode(output[STDOUT]), errors=_decode(output[STDERR]))


@contextlib.contextmanager
def start_exec(
    client: DockerClient, container: str, arguments: Sequence[str], timeout_s: float, *, has_input: bool = True
) -> Iterator[tuple[str, Any]]:
    """Start a command in a container. Yields the exec's id, and the socket or SSH channel of its input and output."""
    exec_id = client.api.exec_create(container, list(arguments), stdin=has_input)["Id"]
    attached = client.api.exec_start(exec_id, socket=True)
    connection: Any = getattr(attached, "_sock", attached)
    try:
        connection.settimeout(timeout_s)
        yield exec_id, connection
    finally:
        if hasattr(attached, "_response"):  # it owns the socket, and would complain if that were closed first
            attached._response.close()
        attached.close()
        connection.close()


class JsonLines:
    """Exchanges JSON lines with a program in a container. `name` is what errors call that program."""

    def __init__(self, connection: Any, name: str) -> None:
        self._connection = connection
        self._name = name
        self._frames: Iterator[tuple[int, bytes]] = frames_iter(connection, tty=False)  # type: ignore[no-untyped-call]  # the SDK has no types

    def call(self, request: object) -> Any:
        """Send a line, and return the response. Raises `InfrastructureError` if the program has ended."""
        output = errors = b""
        try:
            self._connection.sendall(f"{json.dumps(request)}\n".encode())
            for stream, data in self._frames:
                if stream != STDOUT:
                    errors += data
                elif (output := output + data).endswith(b"\n"):
                    return json.loads(output)
        except (OSError, *ENGINE_ERRORS) as error:
            errors = format_error(error).encode()
        lines = errors.decode(errors="replace").strip().splitlines() or ["its container has stopped"]
        raise InfrastructureError(f"{self._name} has ended: {lines[-1]}")


def _communicate(connection: socket.socket, stdin: bytes) -> dict[int, bytearray]:
    """Send all input, and read STDOUT and STDERR to their end."""
    output = {STDOUT: bytearray(), STDERR: bytearray()}
    if stdin:  # concurrently: the command may fill its output buffer before it has read all input
        threading.Thread(target=_send, args=(connection, stdin), daemon=True).start()
    for stream, data in frames_iter(connection, tty=False):  # type: ignore[no-untyped-call]  # the SDK has no types
        free_bytes = max(0, OUTPUT_BYTES_MAX - len(output[stream]))
        output[stream] += data[:free_bytes]
    return output


def _send(connection: socket.socket, stdin: bytes) -> None:
    with contextlib.suppress(OSError):  # the command may exit without reading all input
        connection.sendall(stdin)
        if not isinstance(connection, ssl.SSLSocket):
            connection.shutdown(socket.SHUT_WR)


def _decode(data: bytes | bytearray) -> str:
    return bytes(data[:OUTPUT_BYTES_MAX]).decode(errors="replace")
