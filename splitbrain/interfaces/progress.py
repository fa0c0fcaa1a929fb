"""Progress reports while an environment prepares a run; building images takes minutes.

A command sets `Environment.tell`, and gets calls such as `tell("building x, step 2/4: RUN make", "gcc -c y.c")`.
"""

from __future__ import annotations

from collections.abc import Callable

Tell = Callable[[str, str], None]
"""Called with a short description of the current step, and its latest output line ("" if there is none)."""


def say_nothing(step: str, line: str) -> None:
    """Discard a progress report."""
