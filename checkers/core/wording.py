"""Formats values, keys and numbers for the messages of verdicts."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.checkers.core.json_values import thawed
from splitbrain.history.op import Version
from splitbrain.verdicts.verdict import Anomaly

APPLIED_TWICE: Final = "Either the system applied it twice, or a client's automatic retry sent it twice."


def add_retry_note(anomaly: Anomaly) -> Anomaly:
    """Note on a duplicate anomaly that a client's retry may be the cause."""
    return msgspec.structs.replace(anomaly, sentence=f"{anomaly.sentence} {APPLIED_TWICE}")


def format_value(value: Any) -> str:
    """Format a value of a history as JSON, and a set as {1, 2}."""
    if isinstance(value, frozenset | set):
        return "{" + ", ".join(sorted(map(format_value, value))) + "}"
    return msgspec.json.encode(thawed(value), enc_hook=repr).decode()


def format_plain(value: Any) -> str:
    """Format a value as JSON, but leave single words without quotes."""
    if isinstance(value, str) and value and " " not in value:
        return str(value)
    return msgspec.json.encode(value).decode()


def format_key(key: Any) -> str:
    """Format the key of a register; a history of a single one has none."""
    return "the register" if key is None else format_plain(key)


def format_name(key: Any) -> str:
    """Format a key to follow the type of its object, as " k3" in "queue k3"; "" if the object has none."""
    if key is None:
        return ""
    if isinstance(key, str):
        return f" {key}"
    return f" {format_value(key)}"


def format_version(version: Version) -> str:
    """Format generation 2, index 14 as "2.14". A version that is one number has the generation 0."""
    return f"{version[0]}.{version[1]}" if version[0] else str(version[1])


def format_times(count: int) -> str:
    """Format how often something happened: "once", "twice", "3 times"."""
    return {1: "once", 2: "twice"}.get(count, f"{count:,} times")
