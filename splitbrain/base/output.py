"""Makes standard output and standard error safe to print anything to.

Histories, file names, plugins and remote machines decide part of what is printed, and a terminal obeys the escape
sequences in it. So all text goes through an `Output`, which escapes control and invisible characters, and redacts
secrets.

    with guarding_streams():
        print("\\x1b[2J")        # prints \\u001b[2J

The escapes are the same as in JSON, so a JSON document keeps its meaning.

A closed pipe (`splitbrain run | head -1`) does not stop the program or change its exit code: the rest of the
text is dropped. Only `terminal.console` may style text; it escapes the text itself, and writes to `styled`.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import stat
import sys
from collections.abc import Iterable, Iterator
from typing import Any, Final, TextIO, cast

from splitbrain.base.errors import StoreError
from splitbrain.base.redaction import redact_report

UNSAFE_CHARACTERS: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\ufffe\uffff\ud800-\udfff"
    "\U000e0000-\U000e007f]"
)
"""Characters to escape: controls, direction marks, invisible characters, lone surrogates and tags."""

STDERR_DESCRIPTOR: Final = 2


def escape_line(text: str) -> str:
    """Escape control and invisible characters, including line breaks.

    >>> escape_line("a\\x1b[31m")
    'a\\\\u001b[31m'
    """
    return UNSAFE_CHARACTERS.sub(_escape_as_json, text)


def escape_multiline(text: str) -> str:
    """Like `escape_line`, but keep line breaks and tabs."""
    return UNSAFE_CHARACTERS.sub(_escape_unless_layout, text)


def escape_unencodable(text: str) -> str:
    """Escape what UTF-8 cannot hold: the bytes of a path that is not valid UTF-8.

    >>> escape_unencodable("bad\\udcff")
    'bad\\\\udcff'
    """
    return text.encode(errors="backslashreplace").decode()


def _escape_unless_layout(match: re.Match[str]) -> str:
    character = match.group()
    if character in "\n\t":
        return character
    return _escape_as_json(match)


def _escape_as_json(match: re.Match[str]) -> str:
    number = ord(match.group())
    if number < 0x10000:
        return f"\\u{number:04x}"
    # JSON writes a code point above U+FFFF as a UTF-16 surrogate pair.
    offset = number - 0x10000
    high = 0xD800 + (offset >> 10)
    low = 0xDC00 + (offset & 0x3FF)
    return f"\\u{high:04x}\\u{low:04x}"


class Output:
    """A text stream that escapes control characters. Everything but writing is delegated to the wrapped stream.

    Args:
        is_escaped: Whether the text is escaped already, and may contain the escape sequences of our own styles.
        is_required: Whether a failed write, on a full disk for example, is an error.
    """

    def __init__(self, stream: TextIO, *, is_escaped: bool = False, is_required: bool = False) -> None:
        self._stream = stream
        self._is_escaped = is_escaped
        self._is_required = is_required

    @property
    def styled(self) -> TextIO:
        """The same stream, for text that is escaped already."""
        return cast("TextIO", Output(self._stream, is_escaped=True, is_required=self._is_required))

    def write(self, text: str) -> int:
        """Write the text, escaping characters that the stream cannot encode.

        Raises:
            StoreError: The stream is required, and cannot be written.
        """
        redacted = redact_report(text)
        escaped = redacted if self._is_escaped else escape_multiline(redacted)
        with self._discard_after_error():
            try:
                self._stream.write(escaped)
            except UnicodeEncodeError as error:
                self._stream.write(escaped.encode(error.encoding, "backslashreplace").decode(error.encoding))
        return len(text)

    def writelines(self, texts: Iterable[str]) -> None:
        for text in texts:
            self.write(text)

    def flush(self) -> None:
        with self._discard_after_error():
            self._stream.flush()

    @contextlib.contextmanager
    def _discard_after_error(self) -> Iterator[None]:
        """After a write error, redirect the stream to /dev/null."""
        try:
            yield
        except OSError as error:
            is_reader_gone = isinstance(error, BrokenPipeError)
            with contextlib.suppress(OSError, ValueError):
                if error.errno == errno.EIO:  # from a terminal that was closed, or from a broken disk
                    is_reader_gone = stat.S_ISCHR(os.fstat(self._stream.fileno()).st_mode)
                null_device = os.open(os.devnull, os.O_WRONLY)
                os.dup2(null_device, self._stream.fileno())
                os.close(null_device)
            if self._is_required and not is_reader_gone:
                raise StoreError(f"Standard output cannot be written: {error.strerror}.") from error

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def open_missing_streams() -> None:
    """Open /dev/null in place of each closed standard stream.

    Call it before opening any file. Otherwise that file gets the free descriptor, and child processes print into it.
    """
    # `open` returns the lowest free descriptor. So keep opening until that is not a standard stream.
    descriptor = os.open(os.devnull, os.O_RDWR)
    while descriptor <= STDERR_DESCRIPTOR:
        os.set_inheritable(descriptor, True)
        descriptor = os.open(os.devnull, os.O_RDWR)
    os.close(descriptor)

    for descriptor, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            mode = "r" if name == "stdin" else "w"
            setattr(sys, name, os.fdopen(descriptor, mode, encoding="utf-8", closefd=False))


def guard_streams(*names: str) -> None:
    """Wrap the named streams (default: stdout and stderr) in an `Output`. A closed stream discards its text."""
    for name in names or ("stdout", "stderr"):
        stream = getattr(sys, name)
        if isinstance(stream, Output):
            continue
        if stream is None:
            stream = os.fdopen(os.open(os.devnull, os.O_WRONLY), "w", encoding="utf-8")
        setattr(sys, name, Output(stream, is_required=name == "stdout"))


@contextlib.contextmanager
def guarding_streams() -> Iterator[None]:
    """Apply `guard_streams` for the duration of the block."""
    stdout = sys.stdout
    stderr = sys.stderr
    guard_streams()
    try:
        yield
    finally:
        try:
            sys.stderr.flush()
            sys.stdout.flush()
        finally:
            sys.stdout = stdout
            sys.stderr = stderr


printed_warnings: set[str] = set()
"""The warnings of the current command."""


def warn(sentence: str) -> None:
    """Print a warning on standard error, once per command: some commands parse their arguments several times."""
    if sentence not in printed_warnings:
        printed_warnings.add(sentence)
        sys.stderr.write(f"warning: {escape_line(sentence)}\n")
