"""Clients in any language: a program that reads one operation per line and responds to each with one line of JSON.

    → {"id": 2, "f": "write", "key": "k1", "value": 3, "timeout_ms": 1900}
    ← {"id": 2, "type": "ok"}

Each worker has its own program, which runs one operation at a time; `docs/reference/client-protocol.md` has the rules.
If a program hangs, crashes or prints invalid output, that one operation is indeterminate, and its error quotes stderr.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import re
import signal
from collections import deque
from typing import Annotated, Any, Final, Literal, cast

import msgspec

from splitbrain.base import commands
from splitbrain.base.redaction import redact, redact_report
from splitbrain.base.words import shorten_message
from splitbrain.formats.recorder import redact_error
from splitbrain.formats.repeated_names import find_repeated_name
from splitbrain.history.op import Op, Version

STDIN, STDOUT, STDERR = range(3)
LINE_BYTES_MAX: Final = 16 << 20
LOG_LINES_MAX: Final = 10_000
LOG_LINE_BYTES_MAX: Final = 2_000
GRACE_S: Final = 1.0
"""How long after the plan's timeout a program that has not responded is killed."""
EXIT_S: Final = 2.0
"""How long a program may take to exit after its stdin was closed."""
DRAIN_S: Final = 0.2
"""How long to read the pipes after an exit. A child may hold them open forever."""
TIMEOUT_FRACTION: Final = 0.9
"""A program gets this fraction of its time, so that it can still respond after its own request has timed out."""
LINES_QUOTED: Final = 3
QUOTE_MAX: Final = 300
NOT_QUOTED: Final = re.compile(r"[\s^~]*|\s+at .*")
"""Blank lines, underlines, and the stack frames of JavaScript and Java, which would crowd out the error message."""
WITH_RESULT: Final = frozenset({"txn", "increment", "acquire", "contains", "read-at"})
"""Operations whose argument must not be mistaken for their result."""
WITHOUT_RESULT: Final = frozenset({"write", "append", "enqueue", "release", "transfer"})
"""Operations whose completion keeps the argument, whatever the program returns."""
LOG: Final = logging.getLogger("client program")


class ProgramResponse(msgspec.Struct):
    """One line from a program. The fields mean the same as in `Op`."""

    type: Literal["ok", "fail", "info"]
    value: Any = msgspec.UNSET
    error: str | None = None
    version: Version | None = None
    token: Version | None = None
    applied: Version | None = None
    node: str | None = None
    operations: frozenset[str] | None = None
    value_bytes_max: Annotated[int, msgspec.Meta(ge=1)] | None = None


class NoResponseError(Exception):
    """The program exited, or did not respond in time. The message starts with "exit" or "timeout"."""


class ClientProgram(asyncio.SubprocessProtocol):
    """A running client program.

    Attributes:
        opened_with: The fields of its last `open` request.
        operations: The operations that it offered in its response; None if it named none.
        value_bytes_max: The longest value that it takes, if it named a limit.
        exited: Done once the program has exited and its output is read.
    """

    def __init__(self) -> None:
        self.opened_with: dict[str, Any] = {}
        self.operations: frozenset[str] | None = None
        self.value_bytes_max: int | None = None
        self.exited = asyncio.Future[None]()
        self._response = asyncio.Future[ProgramResponse]()
        self._request_id = 0
        self._sent_s = 0.0
        self._buffers = {STDOUT: bytearray(), STDERR: bytearray()}
        self._last_lines: deque[str] = deque(maxlen=LINES_QUOTED)
        self._stray_line = ""
        self._has_logged_stray_line = False
        self._stderr_lines = 0

    @classmethod
    async def start(cls, command: str) -> ClientProgram:
        """Start the program in its own process group, which dies with the harness."""
        _, program = await asyncio.get_running_loop().subprocess_exec(cls, "sh", "-c", command, start_new_session=True)
        return program

    async def send_request(self, timeout_s: float, extra_s: float = 0.0, /, **fields: Any) -> ProgramResponse:
        """Send one request and return its response. Fields that are None are omitted.

        It waits `extra_s` longer than the timeout that the program is given.

        Raises:
            NoResponseError: The program exited or timed out. A late response may still come; see `wait_until_idle`.
        """
        self._request_id += 1
        self._sent_s = asyncio.get_running_loop().time()
        self._response = asyncio.Future()
        self._stray_line = ""
        request = {"id": self._request_id, **fields, "timeout_ms": round(timeout_s * TIMEOUT_FRACTION * 1000)}
        line = msgspec.json.encode({name: value for name, value in request.items() if value is not None})
        self._stdin.write(line + b"\n")
        if await self._wait_for_response(timeout_s + extra_s):
            return self._response.result()
        if self.exited.done():
            raise NoResponseError(self.describe_exit())
        raise NoResponseError(f"timeout: the client program did not answer within {timeout_s:.1f} s{self.quote()}")

    def has_responded(self) -> bool:
        """Whether the program has responded to its last request."""
        return self._response.done()

    async def wait_until_idle(self, op_timeout_s: float) -> bool:
        """Wait for a late response, and kill the program if none comes. Returns whether it can be used again.

        Args:
            op_timeout_s: The plan's timeout. A program that ignores a shorter one is not killed for that.
        """
        left_s = max(0.0, self._sent_s + op_timeout_s - asyncio.get_running_loop().time())
        if not await self._wait_for_response(left_s + GRACE_S):
            await self.kill()
        return not self.exited.done()

    async def close(self) -> None:
        """Close stdin, and kill the program if it does not exit."""
        self._stdin.close()
        await asyncio.wait([self.exited], timeout=EXIT_S)
        await self.kill()

    async def kill(self) -> None:
        """Kill the program and its children."""
        if not self.exited.done():
            self._kill_group()
            await asyncio.wait([self.exited])

    def quote(self) -> str:
        """Format the program's latest output as the end of an error message."""
        unfinished_line = _decode(self._buffers[STDERR])
        stderr = " / ".join(line for line in [*self._last_lines, unfinished_line] if line)
        stdout = self._stray_line or _decode(self._buffers[STDOUT])[:QUOTE_MAX]
        quotation = ""
        if stdout:
            quotation += f"; stdout: {stdout}"
        if stderr:
            quotation += f"; stderr: {stderr[-QUOTE_MAX:]}"
        return quotation

    def describe_exit(self) -> str:
        """Format the exit status and the latest output as the error of an operation."""
        return f"client: the client program ended with status {self._transport.get_returncode()}{self.quote()}"

    # ── called by asyncio ────────────────────────────────────────────────────────────────────────────────────────────

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.SubprocessTransport", transport)
        self._stdin = cast("asyncio.WriteTransport", self._transport.get_pipe_transport(STDIN))
        self._watchdog = commands.start_watchdog('kill -KILL "-$1"', str(self._transport.get_pid()))

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        buffer = self._buffers[fd]
        *line_ends, rest = data.split(b"\n")
        for end in line_ends:
            if fd == STDOUT:
                self._read_response(buffer + end)
            else:
                self._log_stderr(buffer + end)
            buffer.clear()
        buffer += rest[: LINE_BYTES_MAX - len(buffer)]
        if len(buffer) == LINE_BYTES_MAX:
            self._kill_group()
            self._stray_line = f"a line of more than {LINE_BYTES_MAX >> 20} MiB"

    def process_exited(self) -> None:
        self._kill_group()
        commands.cancel_watchdog(self._watchdog)
        asyncio.get_running_loop().call_later(DRAIN_S, self._transport.close)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._buffers[STDERR]:
            self.pipe_data_received(STDERR, b"\n")
        self._transport.close()
        self.exited.set_result(None)

    # ── helpers ──────────────────────────────────────────────────────────────────────────────────────────────────────

    async def _wait_for_response(self, timeout_s: float) -> bool:
        events: list[asyncio.Future[Any]] = [self._response, self.exited]
        await asyncio.wait(events, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        return self._response.done()

    def _kill_group(self) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._transport.get_pid(), signal.SIGKILL)

    def _read_response(self, line: bytearray) -> None:
        """Accept the response to the current request, and skip every other line."""
        try:
            fields = msgspec.json.decode(line, type=dict[str, Any])
            if fields.get("id") != self._request_id or self._response.done():
                raise ValueError("no open request has this id")
            name = find_repeated_name(line)
            if name is not None:
                raise ValueError(f"it has the field {name!r} twice")
            self._response.set_result(msgspec.convert(fields, ProgramResponse))
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            self._stray_line = f"({shorten_message(str(error), QUOTE_MAX)}) {_decode(line)[:QUOTE_MAX]}"
            if not self._has_logged_stray_line:
                LOG.warning("Skipping lines on stdout that are not responses. The first: %s", self._stray_line)
            self._has_logged_stray_line = True

    def _log_stderr(self, line: bytearray) -> None:
        text = _decode(line)
        if not NOT_QUOTED.fullmatch(text):
            self._last_lines.append(text.strip())
        self._stderr_lines += 1
        if self._stderr_lines <= LOG_LINES_MAX:
            LOG.warning("stderr: %s", text)
        if self._stderr_lines == LOG_LINES_MAX:
            LOG.warning("A program wrote %d lines to stderr. Its further lines are not logged.", LOG_LINES_MAX)


def _decode(line: bytearray) -> str:
    return redact(line[:LOG_LINE_BYTES_MAX].decode(errors="replace")).replace("\r", " ").rstrip()


def is_result_missing(op: Op, response: ProgramResponse) -> bool:
    """Whether the program returned `ok` without the result that the operation must return."""
    needs_result = (op.value is None and op.f != "delete") or op.f in WITH_RESULT
    return needs_result and response.type == "ok" and response.value is msgspec.UNSET


def complete(op: Op, response: ProgramResponse, home: str) -> Op:
    """Build the completion of an operation from the program's response.

    Args:
        op: The invocation.
        response: The program's response. Many JSON libraries write null for an unset field, so null counts as left out.
        home: The node that responded, unless the program names another.
    """
    is_result = response.type == "ok" and op.f in WITH_RESULT
    keeps_argument = op.f in WITHOUT_RESULT or (response.value is None and not is_result)
    value = op.value if keeps_argument else response.value
    completion = op.ok(value, version=response.version, node=redact_report(response.node) if response.node else home)
    error = None
    if response.type != "ok":
        error = shorten_message(redact_error(response.error or response.type), QUOTE_MAX)
    return msgspec.structs.replace(
        completion, type=response.type, error=error, token=response.token, applied=response.applied
    )
