"""Redirects the logging of client libraries to a file in the run directory, away from the progress display."""

from __future__ import annotations

import logging
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from splitbrain.base.redaction import redact


@contextmanager
def logging_to(file: Path, show_warning: Callable[[str], None] | None = None) -> Iterator[None]:
    """Write log records, warnings and uncaught exceptions of threads to a file for the duration of the block.

    Args:
        file: The log file. The first record creates it.
        show_warning: Called with the first warning of each kind, and at the end with the number of additional ones.
    """
    file_handler = logging.FileHandler(file, encoding="utf-8", delay=True)
    file_handler.setFormatter(_FirstTracebacks())
    first_warnings = _FirstWarnings(show_warning or (lambda _text: None))
    logger = logging.getLogger()
    previous_hook = threading.excepthook

    logger.addHandler(file_handler)
    if show_warning is not None:
        logger.addHandler(first_warnings)
    logging.captureWarnings(True)
    threading.excepthook = _log_thread_exception
    try:
        yield
    finally:
        threading.excepthook = previous_hook
        logging.captureWarnings(False)
        logger.removeHandler(file_handler)
        logger.removeHandler(first_warnings)
        file_handler.close()
        repeats = first_warnings.counts.total() - len(first_warnings.counts)
        if repeats:
            first_warnings.show(f"{repeats:,} more warnings like these in {file.name}")


class _FirstTracebacks(logging.Formatter):
    """Gives only the first error of each logger and type its traceback.

    A library may log each refused connection. Formatting all their tracebacks takes longer than the requests do.
    """

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")
        self._seen: set[tuple[str, type]] = set()

    def format(self, record: logging.LogRecord) -> str:
        _, error, _ = record.exc_info or (None, None, None)
        kind = (record.name, type(error))
        if error is None or kind not in self._seen:
            self._seen.add(kind)
            return redact(super().format(record))
        brief = logging.makeLogRecord({**vars(record), "exc_info": None, "exc_text": None})
        return redact(f"{super().format(brief)} ({type(error).__name__}: {error})")


class _FirstWarnings(logging.Handler):
    """Shows only the first warning for each logger and message template, and counts the others."""

    def __init__(self, show: Callable[[str], None]) -> None:
        super().__init__(logging.WARNING)
        self.show = show
        self.counts = Counter[tuple[str, str]]()

    def emit(self, record: logging.LogRecord) -> None:
        template = str(record.msg)
        if record.msg == "%s":  # such a template would make all messages of the logger look alike
            template = record.getMessage()
        kind = (record.name, template)
        self.counts[kind] += 1
        if self.counts[kind] == 1:
            first_line, _, _ = record.getMessage().partition("\n")
            self.show(f"{record.name}: {first_line}")


def _log_thread_exception(failure: threading.ExceptHookArgs) -> None:
    lines = traceback.format_exception(failure.exc_type, failure.exc_value, failure.exc_traceback)
    logging.getLogger("threads").error("%s", "".join(lines).rstrip())
