"""Re-checks what checkers say, from the raw events: a second opinion on every certificate.

    events         the one reader of raw events
    orders         whether an order of operations is legal, and whether a legal order exists
    registers      linearizability of registers
    objects        linearizability of everything else: queues, stacks, sets, locks, counters, lists, any declared model
    sessions       session guarantees, PRAM and causal consistency
    sequential, staleness, durability, durable_appends, eventual, token, transactions, invariants, logs, watches

A checker registers its verifier as its method `verify(history, verdict)`, which returns `Checks`;
`checkers.recheck` runs it for as long as there is time. Verifiers share no code with checkers, on purpose;
only the declaration of a model is used, since it says what an object is.
"""

from collections.abc import Callable, Sequence
from typing import TypeAlias

Checks: TypeAlias = Sequence[Callable[[], str]]
"""One function per key or anomaly. Each returns what is wrong with the certificate, or "" if it is correct."""


class GaveUpError(Exception):
    """The verifier cannot finish, so the certificate is neither confirmed nor refuted. The message says why."""
