"""Redirects the logging of client libraries to a file in the run directory, away from the progress display."""

from __future__ import annotations

import logging
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def logged_to(file: Path, tell: Callable[[str], None] | None = None) -> Iterator[None]:
    """Write log records, warnings and uncaught exceptions of threads to a file for the duration of the block.

    Args:
        file: The log file. The first record creates it.
        tell: Called with the first warning of each kind, and at the end with the number of further ones.
    """
    handler = logging.FileHandler(file, encoding="utf-8", delay=True)
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logger = logging.getLogger()
    before = threading.excepthook
    warnings = _Warnings(tell)
    logger.addHandler(handler)
    if tell is not None:
        logger.addHandler(warnings)
    logging.captureWarnings(True)
    threading.excepthook = _log_exception
    try:
        yield
    finally:
        threading.excepthook = before
        logging.captureWarnings(False)
        logger.removeHandler(handler)
        logger.removeHandler(warnings)
        handler.close()
        if tell is not None and (more := warnings.counts.total() - len(warnings.counts)):
            tell(f"{more:,} more warnings like these in {file.name}")


class _Warnings(logging.Handler):
    """Forwards only the first warning for each logger and message template."""

    def __init__(self, tell: Callable[[str], None] | None) -> None:
        super().__init__(logging.WARNING)
        self.tell, self.counts = tell, Counter[tuple[str, str]]()

    def emit(self, record: logging.LogRecord) -> None:
        kind = record.name, record.getMessage() if record.msg == "%s" else str(record.msg)
        self.counts[kind] += 1
        if self.tell is not None and self.counts[kind] == 1:
            self.tell(f"{record.name}: {record.getMessage().partition(chr(10))[0]}")


def _log_exception(failure: threading.ExceptHookArgs) -> None:
    """A thread of a client library died."""
    lines = traceback.format_exception(failure.exc_type, failure.exc_value, failure.exc_traceback)
    logging.getLogger("threads").error("%s", "".join(lines).rstrip())
