"""Puts lists of names into sentences."""

from __future__ import annotations

from collections.abc import Sequence


def join_words(words: Sequence[str], conjunction: str = "and") -> str:
    """Join one or more words.

    >>> join_words(["n1"]), join_words(["n1", "n2", "n3"], "or")
    ('n1', 'n1, n2 or n3')
    """
    if len(words) == 1:
        return words[0]
    return f"{', '.join(words[:-1])} {conjunction} {words[-1]}"


def name_some(names: Sequence[str], limit: int) -> str:
    """List the first `limit` names, which may contain commas, and count the others.

    >>> name_some(["a", "b", "c", "d"], limit=2)
    'a; b; and 2 more'
    """
    text = "; ".join(names[:limit])
    if len(names) > limit:
        text += f"; and {len(names) - limit} more"
    return text
