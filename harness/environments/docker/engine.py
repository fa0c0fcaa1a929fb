"""Connects to the Docker engine, and explains failures in one sentence.

    with connect() as client:
        client.api.version()

The engine is chosen as the `docker` command chooses it: by DOCKER_HOST, else DOCKER_CONTEXT, else the current context.

A Unix socket is first opened directly, to tell a missing engine from a missing permission. Over SSH
(DOCKER_HOST=ssh://user@machine), every call uses a session of one connection, and the SDK releases some of them late.
sshd's default of ten sessions is too few for a run; MaxSessions 100 was enough.
"""

from __future__ import annotations

import hashlib
import json
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import docker
import docker.errors
import paramiko
import requests
from docker.tls import TLSConfig
from docker.utils import kwargs_from_env
from requests.adapters import HTTPAdapter

from splitbrain.base.errors import InfrastructureError
from splitbrain.base.words import shorten_message

TIMEOUT_S: Final = 60
"""Deadline for one response of the engine."""
QUERY_TIMEOUT_S: Final = 10
"""Deadline for the description of the engine's machine."""
CONNECTIONS_MAX: Final = 64
SESSIONS_MAX: Final = 4
"""Maximum number of concurrent calls over SSH."""
ENGINE_ERRORS: Final = (docker.errors.DockerException, requests.RequestException, paramiko.SSHException)
"""The errors that an engine call may raise."""
ALREADY_IN_STATE: Final = (HTTPStatus.NOT_MODIFIED, HTTPStatus.CONFLICT)
"""The engine's status codes if a container is in the requested state already, or has exited."""
GONE_OR_BUSY: Final = (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
"""The engine's status codes for a removal if the resource is gone, being removed, or in use."""
UNAME_ARCHITECTURES: Final = {"amd64": "x86_64", "arm64": "aarch64"}
"""Some engines report Go's name of the architecture."""
MESSAGE_LENGTH_MAX: Final = 500
DEFAULT_SOCKET: Final = "unix:///var/run/docker.sock"
REMEDY: Final = "Start one (systemctl start docker), or set DOCKER_HOST."


@dataclass(frozen=True)
class EngineMachine:
    """The machine on which the engine runs containers: this one, a virtual one, or a remote one.

    Attributes:
        architecture: Its CPU architecture, as `uname -m` prints it: "x86_64", "aarch64".
        kernel: Its kernel's release, as `uname -r` prints it.
        is_here: Whether this process runs on it, outside any container, and the engine is not rootless.
    """

    architecture: str
    kernel: str
    is_here: bool


_MACHINES: Final[dict[str, EngineMachine | None]] = {}
"""A cache, by the engine's address. None marks an engine that did not respond, until `connect` reaches it."""


def find_machine() -> EngineMachine | None:
    """Describe the engine's machine; None if no engine responds. Each engine is queried once, even a dead one."""
    try:
        return _query_machine(find_engine()["base_url"])
    except InfrastructureError:
        return None


def why_no_host_access() -> str | None:
    """Why this process cannot act on containers from outside; None if it can."""
    machine = find_machine()
    if machine is not None and not machine.is_here:
        return "the harness is not root on the engine's machine; run it as root there, with a rootful engine"
    if os.geteuid() != 0:
        return "the harness is not root on the engine's machine; run it as root there"
    return None


def _query_machine(host: str) -> EngineMachine | None:
    if host not in _MACHINES:
        try:
            with connect(QUERY_TIMEOUT_S) as client:
                _MACHINES[host] = _describe_machine(host, client.api.info())
        except InfrastructureError:
            _MACHINES[host] = None
    return _MACHINES[host]


def _describe_machine(host: str, info: dict[str, Any]) -> EngineMachine:
    here = os.uname()
    is_rootless = "name=rootless" in (info.get("SecurityOptions") or ())
    is_same_system = info["Name"] == here.nodename and info["KernelVersion"] == here.release
    is_here = False
    if is_same_system and host.startswith("unix://") and not is_rootless:
        # A container may have its host's name, but it does not have the engine's files.
        is_here = os.path.isdir(info["DockerRootDir"])  # noqa: PTH112 (Path.is_dir raises without permission)
    architecture = UNAME_ARCHITECTURES.get(info["Architecture"], info["Architecture"])
    return EngineMachine(architecture=architecture, kernel=info["KernelVersion"], is_here=is_here)


def find_engine() -> dict[str, Any]:
    """The arguments of `DockerClient` that name the engine: `base_url`, and maybe `tls`.

    Raises:
        InfrastructureError: The context does not exist, or it or the certificates cannot be read.
    """
    directory = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"))  # noqa: PTH111 (a user may have no home)
    try:
        name = "default" if os.environ.get("DOCKER_HOST") else _find_context_name(directory)
        if name == "default":
            return _read_variables()
        return _read_context(directory, name)
    except (OSError, ValueError, KeyError, docker.errors.TLSParameterError) as error:
        raise InfrastructureError(f"Docker's settings in {directory} cannot be used: {format_error(error)}.") from error


def _read_variables() -> dict[str, Any]:
    """The engine that DOCKER_HOST, DOCKER_CERT_PATH and DOCKER_TLS_VERIFY name."""
    engine: dict[str, Any] = {"base_url": DEFAULT_SOCKET, **kwargs_from_env()}
    if tls := engine.get("tls"):
        engine["tls"] = _EngineTls(client_cert=tls.cert, ca_cert=tls.ca_cert, verify=tls.verify)
    return engine


def _find_context_name(directory: Path) -> str:
    if name := os.environ.get("DOCKER_CONTEXT"):
        return name
    try:
        config = json.loads((directory / "config.json").read_bytes())
    except (OSError, ValueError):  # the docker command continues without the file, too
        return "default"
    return config.get("currentContext") or "default"


def _read_context(directory: Path, name: str) -> dict[str, Any]:
    """Read a Docker context from its files.

    The SDK can do this too, but it finds no context without a config.json, and ignores certificates unless all three
    files exist.
    """
    digest = hashlib.sha256(name.encode()).hexdigest()
    description = directory / "contexts" / "meta" / digest / "meta.json"
    if not description.exists():
        raise InfrastructureError(f"There is no Docker context {name!r}. Choose one that `docker context ls` lists.")
    endpoint = json.loads(description.read_bytes())["Endpoints"]["docker"]
    tls_directory = directory / "contexts" / "tls" / digest / "docker"
    files = {path.stem: str(path) for path in tls_directory.glob("*.pem")}  # the keys are "ca", "cert" and "key"
    is_verified = not endpoint.get("SkipTLSVerify")
    if not endpoint["Host"].startswith("tcp://") or (is_verified and not files):
        return {"base_url": endpoint["Host"]}
    certificate = (files["cert"], files["key"]) if "cert" in files else None
    tls = _EngineTls(client_cert=certificate, ca_cert=files.get("ca"), verify=is_verified)
    return {"base_url": endpoint["Host"], "tls": tls}


class _EngineTls(TLSConfig):
    """Trusts the CA in Docker's settings. With the SDK's class, REQUESTS_CA_BUNDLE and CURL_CA_BUNDLE would win."""

    def configure_client(self, client: docker.APIClient) -> None:
        super().configure_client(client)
        if self.ca_cert or not self.verify:
            client.mount("https://", _FixedTrustAdapter(client.verify or False))


class _FixedTrustAdapter(HTTPAdapter):
    """Verifies every request in the same way: by the authority in a file, or not at all."""

    def __init__(self, verify: str | bool) -> None:
        super().__init__(pool_maxsize=CONNECTIONS_MAX)
        self._verify = verify

    def send(self, request: requests.PreparedRequest, *args: Any, **options: Any) -> requests.Response:
        options["verify"] = self._verify
        return super().send(request, *args, **options)


@contextmanager
def connect(timeout_s: float = TIMEOUT_S) -> Iterator[docker.DockerClient]:
    """Open a client for the engine that the `docker` command would use.

    Raises:
        InfrastructureError: The engine does not respond, or a call inside the block fails.
    """
    engine = find_engine()
    host = engine["base_url"]
    _try_socket(host)
    try:
        client = docker.DockerClient(**engine, timeout=int(timeout_s), max_pool_size=find_concurrency_limit())
    except (*ENGINE_ERRORS, OSError) as error:
        raise InfrastructureError(
            f"The Docker engine at {host} does not respond: {format_error(error)}. {REMEDY}"
        ) from error
    try:
        client.api.ping()
        if _MACHINES.get(host) is None:
            _MACHINES.pop(host, None)  # it may have been silent before
        yield client
    except (requests.ConnectionError, requests.Timeout) as error:
        raise InfrastructureError(
            f"The Docker engine at {host} stopped responding: {format_error(error)}. {REMEDY}"
            " Run `splitbrain cleanup` for whatever could not be removed."
        ) from error
    except paramiko.ChannelException as error:
        raise InfrastructureError(
            f"The SSH server of the Docker engine at {host} accepts no more sessions;"
            " set MaxSessions 100 in its sshd_config."
        ) from error
    except (docker.errors.DockerException, paramiko.SSHException) as error:
        raise InfrastructureError(
            f"The Docker engine at {host} rejected the request: {format_error(error)}."
        ) from error
    finally:
        client.close()


def find_concurrency_limit() -> int:
    """The maximum number of concurrent engine calls."""
    is_over_ssh = find_engine()["base_url"].startswith("ssh://")
    return SESSIONS_MAX if is_over_ssh else CONNECTIONS_MAX


def format_error(error: Exception) -> str:
    """Extract the engine's message from an SDK error, as one line without a final period."""
    message = getattr(error, "explanation", None) or str(error) or type(error).__name__
    if isinstance(message, bytes):
        message = message.decode(errors="replace")
    one_line = " ".join(str(message).split())
    return shorten_message(one_line, MESSAGE_LENGTH_MAX).rstrip(".")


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
        raise InfrastructureError(f"No Docker engine responds at {path} ({reason}). {REMEDY}") from error
