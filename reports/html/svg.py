"""Builds escaped inline SVG.

Positions are fractions of the width, so a picture fits every screen while its text keeps its size.

>>> str(element("text", "a < b", x=format_share(0.25), class_="name"))
'<text x="25%" class="name">a &lt; b</text>'
"""

from __future__ import annotations

from collections.abc import Iterable

from markupsafe import Markup, escape


def element(tag: str, content: str = "", /, **attributes: object) -> Markup:
    """Build an element. `class_` becomes `class`, `text_anchor` becomes `text-anchor`, and None is omitted."""
    named = Markup("").join(
        Markup(' {}="{}"').format(name.rstrip("_").replace("_", "-"), value)
        for name, value in attributes.items()
        if value is not None
    )
    return Markup("<{0}{1}>{2}</{0}>").format(tag, named, content)


def group(elements: Iterable[Markup], /, **attributes: object) -> Markup:
    """Wrap elements in a <g>."""
    return element("g", Markup("").join(map(escape, elements)), **attributes)


def join_classes(*always: str, **optional: bool) -> str:
    """Build a `class` attribute from the given names and those keywords that are true.

    >>> join_classes("op", "ok", bad=True, wide=False)
    'op ok bad'
    """
    chosen = [name for name, applies in optional.items() if applies]
    return " ".join([*always, *chosen])


def format_share(part: float) -> str:
    """Format a fraction of the width as a percentage."""
    return f"{round(100 * part, 2):g}%"
