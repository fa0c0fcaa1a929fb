"""Errors for calls that are not allowed in a simulated run.

Threads, signals, subprocesses, real sockets and TLS would make the order of events depend on more than the seed. Such a
call fails immediately, with an error that names the function and the calling line.
"""

from __future__ import annotations

import asyncio
import sys
import sysconfig
from pathlib import Path
from types import FrameType
from typing import Any, Final, NoReturn

from splitbrain.base.errors import SplitbrainError
from splitbrain.harness.environments.simulation.process import CURRENT

SIMULATION: Final = str(Path(__file__).parent)
STANDARD_LIBRARY: Final = (sysconfig.get_paths()["stdlib"], "<frozen")


class SimulationError(SplitbrainError):
    """The simulated run cannot continue: a bug in the harness, a client or a server, not an outcome."""


class RejectedCallError(SimulationError, NotImplementedError):
    """The code made a call that would make the simulation nondeterministic."""

    def __init__(self, call: str, instead: str = "") -> None:
        line, library_call = find_caller(sys._getframe())
        if library_call and library_call != call:
            # Name the function that the user called, and mention the rejected one that it calls in turn.
            reason = f"it calls {call}"
            instead = f"{reason}; {instead}" if instead else reason
            call = library_call
        message = f"{call} is rejected in a simulated run"
        if line:
            message += f" ({line})"
        if instead:
            message += f": {instead}"
        super().__init__(f"{message}.")


class DeadlockError(SimulationError):
    """The awaited result can never arrive, because no callback is ready and no timer is set."""


def reject(call: str, instead: str = "") -> NoReturn:
    """Raise RejectedCallError. In a server, also end the run: the server may swallow the error and never become ready.

    Args:
        call: The function's name, as the program wrote it.
        instead: What the program can do instead.
    """
    error = RejectedCallError(call, instead)
    process = CURRENT.get()
    if process is not None and process.state != "dead":
        loop = asyncio.get_running_loop()
        assert isinstance(loop, RejectingLoop)
        loop.rejection = loop.rejection or error
        loop.stop()
    raise error


def find_caller(frame: FrameType | None) -> tuple[str, str]:
    """Find the innermost line of the user's code, and the standard library function that it called.

    uuid.uuid4() in server.py calls os.urandom: ("server.py:12 in handle", "uuid.uuid4").
    """
    library_call = ""
    while frame is not None:
        code = frame.f_code
        if not code.co_filename.startswith(SIMULATION):
            # site-packages can be a directory inside the standard library.
            if "site-packages" in code.co_filename or not code.co_filename.startswith(STANDARD_LIBRARY):
                return f"{Path(code.co_filename).name}:{frame.f_lineno} in {code.co_name}", library_call
            library_call = f"{frame.f_globals.get('__name__')}.{code.co_qualname}"
        frame = frame.f_back
    return "", ""


def _make_rejecting_method(call: str, instead: str = "") -> Any:
    def method(_self: object, *_arguments: object, **_keywords: object) -> Any:
        reject(call, instead)

    method.__name__ = call.removeprefix("loop.")
    method.__qualname__ = method.__name__
    method.__doc__ = "Refused."
    return method


_USE_STREAMS = "use asyncio.open_connection and asyncio.start_server"


class RejectingLoop(asyncio.AbstractEventLoop):
    """Rejects all event loop methods that would reach the real world.

    Attributes:
        rejection: The first rejected call or spin of a server, which ends the run.
    """

    rejection: SimulationError | None = None

    add_reader = _make_rejecting_method("loop.add_reader", _USE_STREAMS)
    remove_reader = _make_rejecting_method("loop.remove_reader", _USE_STREAMS)
    add_writer = _make_rejecting_method("loop.add_writer", _USE_STREAMS)
    remove_writer = _make_rejecting_method("loop.remove_writer", _USE_STREAMS)
    sock_recv = _make_rejecting_method("loop.sock_recv", _USE_STREAMS)
    sock_recv_into = _make_rejecting_method("loop.sock_recv_into", _USE_STREAMS)
    sock_recvfrom = _make_rejecting_method("loop.sock_recvfrom", _USE_STREAMS)
    sock_recvfrom_into = _make_rejecting_method("loop.sock_recvfrom_into", _USE_STREAMS)
    sock_sendall = _make_rejecting_method("loop.sock_sendall", _USE_STREAMS)
    sock_sendto = _make_rejecting_method("loop.sock_sendto", _USE_STREAMS)
    sock_connect = _make_rejecting_method("loop.sock_connect", _USE_STREAMS)
    sock_accept = _make_rejecting_method("loop.sock_accept", _USE_STREAMS)
    sock_sendfile = _make_rejecting_method("loop.sock_sendfile", _USE_STREAMS)
    sendfile = _make_rejecting_method("loop.sendfile", "write the bytes to the transport")
    start_tls = _make_rejecting_method("loop.start_tls", "simulated links support only plain TCP and UDP")
    connect_accepted_socket = _make_rejecting_method("loop.connect_accepted_socket", _USE_STREAMS)
    create_unix_connection = _make_rejecting_method("loop.create_unix_connection", _USE_STREAMS)
    create_unix_server = _make_rejecting_method("loop.create_unix_server", _USE_STREAMS)
    connect_read_pipe = _make_rejecting_method("loop.connect_read_pipe")
    connect_write_pipe = _make_rejecting_method("loop.connect_write_pipe")
    subprocess_shell = _make_rejecting_method("loop.subprocess_shell")
    subprocess_exec = _make_rejecting_method("loop.subprocess_exec")
    set_default_executor = _make_rejecting_method("loop.set_default_executor", "loop.run_in_executor runs inline")
