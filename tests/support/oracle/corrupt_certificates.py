"""Corrupts certificates. A verifier must reject the result unless the change is harmless.

spoiled(random, certificate, events, words)
"""

from random import Random
from typing import Any

import msgspec


def corrupted(random: Random, certificate: dict[str, Any], events: int, words: tuple[str, ...]) -> dict[str, Any]:
    """Return a copy with one value changed, and sometimes with an entry removed or duplicated.

    Args:
        events: the length of the history.
        words: strings that may occur in a certificate.
    """
    certificate = msgspec.json.decode(msgspec.json.encode(certificate))
    if not certificate:
        return {}
    container, at = random.choice(list(places(certificate)))
    container[at] = other_value(random, container[at], events, words)
    if random.random() < 0.15:
        container, at = random.choice(list(places(certificate)))
        container.pop(at)
    elif random.random() < 0.1 and isinstance(container, list):
        container.insert(at, container[at])
    return certificate


def places(part: Any):
    """Yield (container, key or index) for every value in a certificate."""
    for at, inside in part.items() if isinstance(part, dict) else enumerate(part):
        yield part, at
        if isinstance(inside, dict | list):
            yield from places(inside)


def other_value(random: Random, value: Any, events: int, words: tuple[str, ...]) -> Any:
    """Another value of the same type."""
    if isinstance(value, bool):
        return not value
    if isinstance(value, int):
        near = value + random.choice((-2, -1, 1, 2))
        return random.choice((near, random.randrange(events), random.randrange(events), -1, events, str(value)))
    if isinstance(value, str):
        return random.choice((*words, ""))
    if isinstance(value, list):
        return random.choice((value[::-1], value[1:], value[:-1], []))
    return value
