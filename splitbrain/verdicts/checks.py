"""The return type of verifiers. The verifiers and the code that runs them share only this."""

from collections.abc import Callable, Sequence
from typing import TypeAlias

Checks: TypeAlias = Sequence[Callable[[], str]]
"""One function per key or anomaly. Each returns what is wrong with the certificate, or "" if it is correct.

A malformed certificate may also make it raise KeyError, IndexError, TypeError or ValueError, which refutes it too.
"""


class GaveUpError(Exception):
    """The verifier cannot finish, so the certificate is neither confirmed nor refuted. The message says why."""
