"""Standard output and standard error, as every command uses them.

Histories, file names, plug-ins and remote machines decide part of what is printed, and a terminal obeys the escape
sequences in it. So nothing is printed past an `Output`: it escapes all control and invisible characters.

    with guarded():
        print("\\x1b[2J")        # prints \\u001b[2J

The escapes are those of JSON, so a JSON document keeps its meaning.

A reader that goes away (`splitbrain run | head -1`) does not stop the program or change its exit code: the rest of the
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

from splitbrain.harness.base.errors import StoreError

ACTING: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\ufffe\uffff\ud800-\udfff"
    "\U000e0000-\U000e007f]"
)
"""Characters to escape: controls, direction marks, invisible characters, lone surrogates and tags."""

LAST_STANDARD: Final = 2
"""The number of standard error, the last of the three standard streams."""


def one_line(text: str) -> str:
    """Escape control and invisible characters, including line breaks.

    >>> one_line("a\\x1b[31m")
    'a\\\\u001b[31m'
    """
    return ACTING.sub(_escape_as_json, text)


def lines(text: str) -> str:
    """As `one_line`, but line breaks and tabs stay."""
    return ACTING.sub(lambda match: match[0] if match[0] in "\n\t" else _escape_as_json(match), text)


def encodable(text: str) -> str:
    """Escape what UTF-8 cannot hold: the bytes of a path that is not valid UTF-8.

    >>> encodable("bad\\udcff")
    'bad\\\\udcff'
    """
    return text.encode(errors="backslashreplace").decode()


def _escape_as_json(match: re.Match[str]) -> str:
    number = ord(match.group())
    if number < 0x10000:
        return f"\\u{number:04x}"
    # JSON writes a code point above U+FFFF as a UTF-16 surrogate pair.
    return f"\\u{0xD800 + (number - 0x10000 >> 10):04x}\\u{0xDC00 + (number - 0x10000 & 0x3FF):04x}"


class Output:
    """A text stream that escapes control characters. Everything but writing is delegated to the wrapped stream.

    Args:
        neutral: Whether the text is escaped already, and may contain the escape sequences of our own styles.
        vital: Whether a failed write, on a full disk for example, is an error.
    """

    def __init__(self, stream: TextIO, *, neutral: bool = False, vital: bool = False) -> None:
        self._stream = stream
        self._neutral = neutral
        self._vital = vital

    @property
    def styled(self) -> TextIO:
        """The same stream, for text that is escaped already."""
        return cast("TextIO", Output(self._stream, neutral=True, vital=self._vital))

    def write(self, text: str) -> int:
        """Write the text, escaping characters that the stream's encoding lacks.

        Raises:
            StoreError: it cannot be written, and is vital.
        """
        shown = text if self._neutral else lines(text)
        with self._discard_after_error():
            try:
                self._stream.write(shown)
            except UnicodeEncodeError as error:
                self._stream.write(shown.encode(error.encoding, "backslashreplace").decode(error.encoding))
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
                nowhere = os.open(os.devnull, os.O_WRONLY)
                os.dup2(nowhere, self._stream.fileno())
                os.close(nowhere)
            if self._vital and not is_reader_gone:
                raise StoreError(f"Standard output cannot be written: {error.strerror}.") from error

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def reopen() -> None:
    """Open /dev/null in place of each closed standard stream.

    Call it before opening any file. Otherwise that file gets the free descriptor, and child processes print into it.
    """
    while (number := os.open(os.devnull, os.O_RDWR)) <= LAST_STANDARD:
        os.set_inheritable(number, True)
    os.close(number)
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, "w" if number else "r", encoding="utf-8", closefd=False))


def guard(*names: str) -> None:
    """Wrap the named streams (default: stdout and stderr) in an `Output`. A closed stream discards its text."""
    for name in names or ("stdout", "stderr"):
        stream = getattr(sys, name)
        if not isinstance(stream, Output):
            file = stream or os.fdopen(os.open(os.devnull, os.O_WRONLY), "w", encoding="utf-8")
            setattr(sys, name, Output(file, vital=name == "stdout"))


@contextlib.contextmanager
def guarded() -> Iterator[None]:
    """Apply `guard` for the duration of the block."""
    before = sys.stdout, sys.stderr
    guard()
    try:
        yield
    finally:
        try:
            sys.stderr.flush()
            sys.stdout.flush()
        finally:
            sys.stdout, sys.stderr = before


class MarkdownTable:
    """A Markdown table on standard output that grows row by row.

    Args:
        columns: Their names.
        quiet: Whether to print nothing.
    """

    def __init__(self, columns: Iterable[str], *, quiet: bool = False) -> None:
        self._quiet = quiet
        names = list(columns)
        self.add(*names)
        if not quiet:
            sys.stdout.write("|" + "---|" * len(names) + "\n")

    def add(self, *cells: object) -> None:
        """Print a row."""
        if not self._quiet:
            sys.stdout.write(f"| {' | '.join(map(str, cells))} |\n")
            sys.stdout.flush()
