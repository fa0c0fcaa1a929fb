"""Shows the progress of a slow command on standard error.

A terminal gets one line that disappears at the end. A log file gets a plain line every few seconds, so quick commands
write nothing there.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from splitbrain.base import clock, output
from splitbrain.reports.text import sanitize

PLAIN_INTERVAL_S: Final = 5.0
"""Seconds between two plain lines, and before the first."""
REPEAT_S: Final = 60.0
"""Seconds before a plain line is written again without a change. CI services end jobs that stay silent."""


@contextmanager
def show_progress(step: str) -> Iterator[Callable[[str], None]]:
    """Show `step`, and yield a function that replaces it with the next step."""
    if not sys.stderr.isatty():
        yield PlainLines()
        return
    from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    from splitbrain.reports.terminal.console import make_console

    columns = (SpinnerColumn(), TimeElapsedColumn(), TextColumn("{task.description}", markup=False))
    with Progress(*columns, console=make_console(stderr=True), transient=True) as spinner:
        task = spinner.add_task(sanitize(step), total=None)
        yield lambda text: spinner.update(task, description=sanitize(text))


class PlainLines:
    """Writes a line for a step, but at most one every PLAIN_INTERVAL_S seconds."""

    def __init__(self) -> None:
        self._started_ns = clock.monotonic_ns()
        self._last_ns = self._started_ns
        self._last_text = ""

    def __call__(self, text: str) -> None:
        """Write the step, unless the last line is too recent."""
        now_ns = clock.monotonic_ns()
        pause_s = REPEAT_S if text == self._last_text else PLAIN_INTERVAL_S
        if now_ns - self._last_ns >= pause_s * 1e9:
            self._last_text = text
            self._last_ns = now_ns
            elapsed_s = (now_ns - self._started_ns) / 1e9
            sys.stderr.write(f"{elapsed_s:6.0f} s  {text}\n")


class StatusLine:
    """Progress for a command that also prints results. Call `clear` before printing; the next `show` draws again."""

    def __init__(self) -> None:
        self._started_ns = clock.monotonic_ns()
        self._plain = None if sys.stderr.isatty() else PlainLines()
        self._current_line = ""

    def show(self, text: str) -> None:
        """Replace the line. In a log file, write a plain line every few seconds."""
        if self._plain is not None:
            self._plain(text)
            return
        elapsed_s = (clock.monotonic_ns() - self._started_ns) / 1e9
        line = output.escape_line(f"{elapsed_s:4.0f} s  {text}")
        self._draw(line[: shutil.get_terminal_size().columns - 1])  # a line that wraps cannot be replaced

    def clear(self) -> None:
        """Remove the line from the terminal."""
        self._draw("")

    def _draw(self, line: str) -> None:
        if line == self._current_line:
            return
        stream = sys.stderr.styled if isinstance(sys.stderr, output.Output) else sys.stderr
        blanks = " " * len(self._current_line)
        stream.write(f"\r{blanks}\r{line}")
        stream.flush()
        self._current_line = line
