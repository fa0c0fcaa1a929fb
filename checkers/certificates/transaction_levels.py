"""The isolation levels, as the verifiers of transactions define them.

The sources are Adya, "Weak consistency" (thesis, 1999), for the two weakest levels; Biswas and Enea, "On the complexity
of checking transactional consistency" (2019); and Cerone, Bernardi and Gotsman, "A framework for transactional
consistency models with atomic visibility" (2015).
"""

from enum import IntEnum, auto
from typing import Final, NamedTuple

_ORDERS: Final = ("", "session", "real-time")
"""Each includes those before it."""


class Strength(IntEnum):
    """The requirements of a level on reads and writes. Each includes those before it."""

    UNCOMMITTED = auto()
    """The writes of all keys fit one order of commits."""
    COMMITTED = auto()
    """A read returns the transaction's own write, or a state that an earlier commit left."""
    MONOTONIC = auto()
    """Once a transaction has read from a writer, its later reads see all writes of that writer."""
    ATOMIC = auto()
    """If a transaction reads from a writer, all its reads see all writes of that writer."""
    CAUSAL = auto()
    """A transaction that sees a writer also sees all that the writer had seen."""
    PARALLEL = auto()
    """Of two transactions that write the same key, one sees the other."""
    SNAPSHOT = auto()
    """A transaction sees a prefix of the order of commits."""
    SERIAL = auto()
    """A transaction sees all transactions that commit before it."""


class LevelDefinition(NamedTuple):
    """An isolation level, and the order that it must respect: "session", "real-time" or none."""

    strength: Strength
    order: str = ""

    def implies(self, other: "LevelDefinition") -> bool:
        """Whether this level is at least as strong as the other."""
        return self.strength >= other.strength and _ORDERS.index(self.order) >= _ORDERS.index(other.order)


LEVELS: Final = {
    "read-uncommitted": LevelDefinition(Strength.UNCOMMITTED),
    "strong-session-read-uncommitted": LevelDefinition(Strength.UNCOMMITTED, "session"),
    "strong-read-uncommitted": LevelDefinition(Strength.UNCOMMITTED, "real-time"),
    "read-committed": LevelDefinition(Strength.COMMITTED),
    "strong-session-read-committed": LevelDefinition(Strength.COMMITTED, "session"),
    "strong-read-committed": LevelDefinition(Strength.COMMITTED, "real-time"),
    "monotonic-atomic-view": LevelDefinition(Strength.MONOTONIC),
    "monotonic-read-committed": LevelDefinition(Strength.MONOTONIC, "session"),
    "read-atomic": LevelDefinition(Strength.ATOMIC),
    "strong-session-read-atomic": LevelDefinition(Strength.ATOMIC, "session"),
    "causal-cerone": LevelDefinition(Strength.CAUSAL),
    "causal": LevelDefinition(Strength.CAUSAL, "session"),
    "parallel-snapshot-isolation": LevelDefinition(Strength.PARALLEL),
    "strong-session-parallel-snapshot-isolation": LevelDefinition(Strength.PARALLEL, "session"),
    "snapshot-isolation": LevelDefinition(Strength.SNAPSHOT),
    "strong-session-snapshot-isolation": LevelDefinition(Strength.SNAPSHOT, "session"),
    "strong-snapshot-isolation": LevelDefinition(Strength.SNAPSHOT, "real-time"),
    "serializable": LevelDefinition(Strength.SERIAL),
    "strong-session-serializable": LevelDefinition(Strength.SERIAL, "session"),
    "strict-serializable": LevelDefinition(Strength.SERIAL, "real-time"),
    # Repeatable read is serializability with phantoms allowed; see `TxnHistory.allow_phantoms`.
    "repeatable-read": LevelDefinition(Strength.SERIAL),
    "strong-session-repeatable-read": LevelDefinition(Strength.SERIAL, "session"),
    "strong-repeatable-read": LevelDefinition(Strength.SERIAL, "real-time"),
}
