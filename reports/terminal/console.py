"""Provides the rich console of all reports. It never interprets data as markup or as an escape sequence.

Rich emits its own escape sequences for styles, so its output cannot be escaped afterwards like all other output
(`splitbrain.base.output`). This console escapes the text before it is styled.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any, TextIO

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from splitbrain.base.output import Output, escape_multiline


class EscapingConsole(Console):
    """A console that escapes control characters. Everything that it prints passes through `render`."""

    def __init__(self, file: TextIO | Output, **settings: Any) -> None:
        output = file if isinstance(file, Output) else Output(file)
        super().__init__(file=output.styled, highlight=False, markup=False, emoji=False, **settings)

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Escape every segment except rich's own control segments."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(escape_multiline(segment.text), segment.style)


def make_console(stderr: bool = False) -> Console:
    """Return a console on standard output or standard error. NO_COLOR and FORCE_COLOR decide about colour."""
    return EscapingConsole(sys.stderr if stderr else sys.stdout)
