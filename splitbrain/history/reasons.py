"""Why an operation did not succeed. An error is a code, then optionally a colon and a message: "timeout: n2".

Clients choose the code from a status or a driver's error code. Verdicts depend only on the codes below, and only
reports read the message. An error with any other code means that the request was not served, and proves nothing else.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final


class Reason(StrEnum):
    """The error codes that have a meaning."""

    # The stored data explains these. `functions.py` says which function may be rejected with which.
    MISMATCH = "mismatch"
    EMPTY = "empty"
    HELD = "held"
    NOT_HOLDER = "not-holder"
    INSUFFICIENT = "insufficient"
    ABSENT = "absent"
    TOO_LARGE = "too-large"
    OVERFLOW = "overflow"

    TIMEOUT = "timeout"
    THROTTLED = "throttled"
    ABORTED = "aborted"
    """The transaction was rolled back. A retry may succeed."""
    NO_DATA = "no-data"
    """The table, stream or bucket that holds the run's data does not exist."""
    CORRUPT = "corrupt-value"
    """The operation read a stored value that no client can have written."""
    CLIENT = "client"
    """The client failed. That says nothing about the server."""
    UNSUPPORTED = "unsupported"
    MALFORMED = "malformed-response"
    """The response does not fit the request."""
    UNEXPECTED = "unexpected-response"
    """The response is neither a success nor an error that the client knows."""

    def with_message(self, message: object) -> str:
        """Return the error of a completion."""
        return f"{self}: {message}"


DAMAGED: Final = "damaged value: "
"""Begins the result of a successful read whose stored text cannot be parsed."""

_BY_CODE: Final = {reason.value: reason for reason in Reason}


def find_reason(error: str | None) -> Reason | None:
    """Return the reason that an error names, if any.

    >>> find_reason("held: by p3"), find_reason("held up by a timeout")
    (<Reason.HELD: 'held'>, None)
    """
    return _BY_CODE.get(error.partition(":")[0]) if error else None


def strip_code(error: str | None) -> str:
    """Return the message of an error that names a reason."""
    return (error or "").partition(":")[2].strip()
