"""Progress reports while an environment prepares a run; building images takes minutes.

A command sets `Environment.report_progress`, and gets calls such as:

    report_progress("building x, step 2/4: RUN make", "gcc -c y.c")
"""

from __future__ import annotations

from collections.abc import Callable

ProgressCallback = Callable[[str, str], None]
"""Called with a short description of the current step, and its latest output line ("" if there is none)."""


def ignore_progress(step: str, line: str) -> None:
    """Discard a progress report."""
