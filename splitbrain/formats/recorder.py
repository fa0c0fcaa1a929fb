"""Writes the history to disk as it happens. The order in which it receives events is the order of the history.

Each event is one line. Lines go to the operating system at most `FLUSH_NS` after their event (the interpreter calls
`flush` when there is nothing to record), so a harness that is killed loses no more than the last tenth of a second.
Each event is encoded when it is recorded, so changing its value later doesn't change the file.

    recorder = Recorder(run.history_path, Header(model="register"), clock.monotonic_ns)
    recorder.record(Op(process=0, f="read"))
    recorder.close()

Limitations: all events are kept in memory as well, for the final reads; one takes about 200 bytes. Lines are not
fsynced one by one: a machine that loses power may lose the last seconds.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec

from splitbrain.base.errors import StoreError
from splitbrain.base.redaction import redact, redact_report
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, Op
from splitbrain.history.reasons import find_reason

FLUSH_NS: Final = 50_000_000
FLUSH_LINES: Final = 4096


class Recorder:
    """Numbers and timestamps events, and appends them to a history file.

    Attributes:
        listeners: Called with every event, after it has its index and time.
        start_ns: The run's clock when the history began.
    """

    def __init__(self, path: Path, header: Header, now_ns: Callable[[], int]) -> None:
        self.events: list[Op] = []
        self.listeners: list[Callable[[Op], None]] = []
        self._path = path
        self._now_ns = now_ns
        self.start_ns = now_ns()
        self._flushed_ns = self.start_ns
        self._encode = msgspec.json.Encoder().encode
        self._lines: list[bytes] = [msgspec.json.encode(header)]
        try:
            self._file: BinaryIO | None = path.open("xb", buffering=0)
        except OSError as error:
            raise StoreError(f"{path}: the history cannot be created: {error.strerror}.") from error
        self.flush()

    def elapsed_ns(self) -> int:
        """Return the time since the recorder was created, on the run's clock."""
        return self._now_ns() - self.start_ns

    def record(self, op: Op) -> Op:
        """Give an event its index and time, write it, and call the listeners. Returns it as recorded.

        A value that JSON cannot hold is replaced by its text; an `ok` that had one becomes `info`, with an error that
        says so.

        Raises:
            StoreError: The disk is full or gone.
        """
        now_ns = self._now_ns()
        op_error = redact_error(op.error) if isinstance(op.error, str) else op.error
        # This runs once per event, and positional arguments are faster than keywords.
        recorded = Op(
            len(self.events),
            now_ns - self.start_ns,
            op.process,
            op.type,
            op.f,
            op.key,
            _redact_fault_value(op.value) if op.process == NEMESIS else op.value,
            op.node,
            op.session,
            op.version,
            op_error,
            op.token,
            op.applied,
            http_exchange=op.http_exchange,
            exchange_status=op.exchange_status,
            unmet=op.unmet,
        )
        try:
            line = self._encode(recorded)
        except (TypeError, ValueError, OverflowError) as error:
            recorded = _make_encodable(recorded, error)
            line = self._encode(recorded)
        self.events.append(recorded)
        self._lines.append(line)
        if len(self._lines) >= FLUSH_LINES or now_ns - self._flushed_ns >= FLUSH_NS:
            self.flush()
        for listener in self.listeners:
            listener(recorded)
        return recorded

    def flush(self) -> None:
        """Hand everything to the operating system.

        Raises:
            StoreError: The disk is full or gone. The lines written so far stay readable.
        """
        self._flushed_ns = self._now_ns()
        if not self._lines or self._file is None:
            return
        data = memoryview(b"\n".join(self._lines) + b"\n")
        self._lines = []
        try:
            while data:
                written = self._file.write(data)
                data = data[written:]
        except OSError as error:
            raise StoreError(
                f"{self._path}: the history cannot be written: {error.strerror}. What was written is readable."
            ) from error

    def close(self) -> None:
        """Write what is left and make it durable; idempotent.

        Raises:
            StoreError: The disk is full or gone.
        """
        if self._file is None:
            return
        try:
            self.flush()
            os.fsync(self._file.fileno())
        finally:
            self._file.close()
            self._file = None


def _redact_fault_value(value: Any) -> Any:
    """Remove secrets from a fault event, whose evidence or reason may quote a server."""
    if isinstance(value, dict):
        texts = {name: text for name, text in value.items() if isinstance(text, str)}
        return value | {
            name: redact(text) if name == "evidence" else redact_report(text) for name, text in texts.items()
        }
    return redact(value) if isinstance(value, str) else value


def _make_encodable(op: Op, error: Exception) -> Op:
    """Replace a key or value that JSON cannot encode by its `repr`."""
    if op.type == "ok" and op.process != NEMESIS:
        op = msgspec.structs.replace(op, type="info", error=None)  # its result is lost, so no checker may rely on it
    if op.error is None:
        op = msgspec.structs.replace(op, error=f"unwritable-value: {error}")
    if not isinstance(op.key, str | int | None):
        op = msgspec.structs.replace(op, key=repr(op.key))
    return msgspec.structs.replace(op, value=repr(op.value))


def redact_error(error: str) -> str:
    """Redact the message of an error. Its reason stays, even if a secret is spelled like it."""
    code = find_reason(error) or ""
    return code + redact(error.removeprefix(code))
