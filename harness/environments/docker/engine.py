"""Connects to the Docker engine, and explains failures in one sentence.

    with connect() as client:
        client.api.version()

A Unix socket is first opened directly, to tell a missing engine from a missing permission. Over SSH
(DOCKER_HOST=ssh://user@machine), every call uses a session of one connection, and the SDK releases some of them late.
sshd's default of ten sessions is too few for a run; MaxSessions 100 was enough.

Limits: even over SSH, the containers' addresses must be reachable from this machine.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import docker
import docker.errors
import paramiko
import requests

from splitbrain.harness.base.errors import InfrastructureError

TIMEOUT_S: Final = 60
"""Deadline for one answer of the engine."""
CONNECTIONS_MAX: Final = 64
SESSIONS_MAX: Final = 4
"""Maximum number of concurrent calls over SSH."""
FAILURES: Final = (docker.errors.DockerException, requests.RequestException, paramiko.SSHException)
"""What a call of the engine may raise."""
DEFAULT_SOCKET: Final = "unix:///var/run/docker.sock"
REMEDY: Final = "Start one (systemctl start docker), or name one in DOCKER_HOST."


@contextmanager
def connect(timeout_s: float = TIMEOUT_S) -> Iterator[docker.DockerClient]:
    """Open a client for the engine in DOCKER_HOST, or for the local one.

    Raises:
        InfrastructureError: The engine does not answer, or a call inside the block fails.
    """
    host = os.environ.get("DOCKER_HOST") or DEFAULT_SOCKET
    _try_socket(host)
    try:
        client = docker.from_env(timeout=int(timeout_s), max_pool_size=calls_at_once())
    except (*FAILURES, OSError) as error:
        raise InfrastructureError(f"The Docker engine at {host} does not answer: {plain(error)}. {REMEDY}") from error
    try:
        client.api.ping()
        yield client
    except (requests.ConnectionError, requests.Timeout) as error:
        raise InfrastructureError(
            f"The Docker engine at {host} stopped answering: {plain(error)}. {REMEDY}"
            " What could not be removed is left to `splitbrain cleanup`."
        ) from error
    except paramiko.ChannelException as error:
        raise InfrastructureError(
            f"The sshd before the Docker engine at {host} takes no further session;"
            " set MaxSessions 100 in its sshd_config."
        ) from error
    except (docker.errors.DockerException, paramiko.SSHException) as error:
        raise InfrastructureError(f"The Docker engine at {host} refused: {plain(error)}.") from error
    finally:
        client.close()


def calls_at_once() -> int:
    """The maximum number of concurrent engine calls."""
    return SESSIONS_MAX if os.environ.get("DOCKER_HOST", "").startswith("ssh://") else CONNECTIONS_MAX


def plain(error: Exception) -> str:
    """Extract the engine's message from an SDK error, as one line without a final period."""
    message = getattr(error, "explanation", None) or str(error) or type(error).__name__
    text = message.decode(errors="replace") if isinstance(message, bytes) else str(message)
    return " ".join(text.split())[:500].rstrip(".")


def _try_socket(host: str) -> None:
    if not host.startswith("unix://"):
        return
    path = "/" + host.removeprefix("unix://").lstrip("/")
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as trial:
            trial.settimeout(5.0)
            trial.connect(path)
    except PermissionError as error:
        raise InfrastructureError(
            f"You may not use the Docker engine at {path}. Join the group docker, or run this as root."
        ) from error
    except OSError as error:
        reason = error.strerror or str(error)
        raise InfrastructureError(f"No Docker engine answers at {path} ({reason}). {REMEDY}") from error
