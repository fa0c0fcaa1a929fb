"""Formats numbers and lists of names for messages."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence


def format_number(number: int) -> str:
    """Format a number with separators: 48,211."""
    return f"{number:,}"


def format_count(number: int, noun: str, plural: str = "") -> str:
    """Format a `number` with its `noun`: "1 fault", "2 faults". Pass `plural` if it is irregular."""
    if number != 1:
        noun = plural or (f"{noun}es" if noun.endswith("ss") else f"{noun}s")
    return f"{format_number(number)} {noun}"


def format_outcome_count(number: int, outcome: str) -> str:
    """Format how many runs or histories had an outcome.

    >>> format_outcome_count(1, "violation"), format_outcome_count(3, "violation"), format_outcome_count(3, "valid")
    ('1 violation', '3 violations', '3 valid')
    """
    if outcome == "violation":
        return format_count(number, outcome)
    return f"{format_number(number)} {outcome}"


def format_failovers(count: int | None) -> str:
    """Return "7 failovers" or "no failover"; "" if the count is unknown."""
    if count is None:
        return ""
    return format_count(count, "failover") if count else "no failover"


def join_words(words: Sequence[str], conjunction: str = "and") -> str:
    """Join one or more words.

    >>> join_words(["n1"]), join_words(["n1", "n2", "n3"], "or")
    ('n1', 'n1, n2 or n3')
    """
    if len(words) == 1:
        return words[0]
    return f"{', '.join(words[:-1])} {conjunction} {words[-1]}"


def format_abridged(names: Sequence[str], limit: int) -> str:
    """List the first `limit` names, which may contain commas, and count the others.

    >>> format_abridged(["a", "b", "c", "d"], limit=2)
    'a; b; and 2 more'
    """
    text = "; ".join(names[:limit])
    if len(names) > limit:
        text += f"; and {len(names) - limit} more"
    return text


def shorten_message(text: str, limit: int) -> str:
    """Shorten a message to `limit` characters by leaving out its middle. The cause or the advice usually comes last.

    >>> shorten_message("connection to server at 10.0.0.1, port 5432 failed: too many clients", 35)
    'connection to ser… too many clients'
    """
    if len(text) <= limit:
        return text
    tail = limit // 2
    return f"{text[: limit - tail - 1]}…{text[len(text) - tail :]}"


QUOTATION = r'"[^"]*"|`[^`]*`|(?:Last lines|Its log says): .*'
"""The ways in which our sentences quote a server."""


def name_services(text: str, services: Mapping[str, str], *, is_application: bool = False) -> str:
    """Replace the nodes in a text by their services, which are given by node. Replicas are numbered, as in Compose.

    >>> name_services("n1 | n2 n3, see n3/server.log", {"n1": "app", "n2": "app", "n3": "db"})
    'app-1 | app-2 db, see n3/server.log'
    >>> name_services('n2 said "n2". Last lines: The cluster is down; column n2', {"n2": "db"}, is_application=True)
    'db said "n2". Last lines: The cluster is down; column n2'
    """
    names = {}
    for node, service in services.items():
        replicas = [other for other in services if services[other] == service]
        names[node] = service if len(replicas) == 1 else f"{service}-{replicas.index(node) + 1}"
    if is_application:
        names |= {"The cluster": "The application", "the cluster": "the application"}
    pattern = rf"{QUOTATION}|\bn\d+\b(?!/)|[Tt]he cluster(?= )"
    return re.sub(pattern, lambda match: names.get(match[0], match[0]), text)
