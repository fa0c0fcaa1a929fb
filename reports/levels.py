"""Gives each guarantee a title, and a place in the picture of its lattice."""

from __future__ import annotations

from typing import Final, NamedTuple


class Box(NamedTuple):
    """A guarantee in the picture of its lattice.

    Attributes:
        title, meaning: Its display name and a short explanation.
        column, row: Its position in the picture, with the strongest on top.
    """

    title: str
    meaning: str
    column: int
    row: int


BOXES: Final = {
    # The guarantees of single objects.
    "durability": Box("Durable", "what was acknowledged stays", column=0, row=0),
    "linearizability": Box("Linearizable", "as if there were only one copy", column=2, row=0),
    "sequential": Box("Sequential", "one order that all clients agree on", column=2, row=1),
    "causal-convergent": Box("Causal", "no effect is seen before its cause", column=2, row=2),
    "pram": Box("PRAM", "each client’s work is seen in its order", column=1, row=3),
    "read-your-writes": Box("Read your writes", "a client sees what it wrote", column=0, row=4),
    "monotonic-reads": Box("Monotonic reads", "a client never sees an older state", column=1, row=4),
    "monotonic-writes": Box("Monotonic writes", "a client’s writes keep their order", column=2, row=4),
    "writes-follow-reads": Box("Writes follow reads", "writes follow what their client read", column=3, row=4),
    # The isolation levels.
    "strict-serializable": Box("Strict serializable", "one after another, in real time", column=2, row=0),
    "strong-session-serializable": Box(
        "Session serializable", "one after another, as each client did them", column=1, row=0
    ),
    "serializable": Box("Serializable", "as if one after another", column=0, row=0),
    "strong-snapshot-isolation": Box("Strong snapshot", "snapshots in real time", column=2, row=1),
    "strong-session-snapshot-isolation": Box(
        "Session snapshot", "snapshots that see the client’s own work", column=1, row=1
    ),
    "snapshot-isolation": Box("Snapshot isolation", "reads see one snapshot", column=0, row=1),
    "strong-session-parallel-snapshot-isolation": Box(
        "Session parallel", "parallel snapshots that see the client’s own work", column=1, row=2
    ),
    "parallel-snapshot-isolation": Box("Parallel snapshot", "snapshots that may differ in order", column=0, row=2),
    "causal": Box("Causal", "no effect is seen before its cause", column=1, row=3),
    "causal-cerone": Box("Causal by reads", "what a writer had read is seen too", column=0, row=3),
    "strong-session-read-atomic": Box(
        "Session read atomic", "whole transactions, and the client’s own work", column=1, row=4
    ),
    "read-atomic": Box("Read atomic", "no transaction is seen in part", column=0, row=4),
    "monotonic-read-committed": Box(
        "Monotonic committed", "a monotonic view, and commits in each client’s order", column=1, row=5
    ),
    "monotonic-atomic-view": Box("Monotonic view", "a transaction that was seen stays seen", column=0, row=5),
    "strong-read-committed": Box("Strong committed", "commits in real time", column=2, row=6),
    "strong-session-read-committed": Box("Session committed", "commits in each client’s order", column=1, row=6),
    "read-committed": Box("Read committed", "only committed data is read", column=0, row=6),
    "strong-read-uncommitted": Box("Strong uncommitted", "writes keep real time", column=2, row=7),
    "strong-session-read-uncommitted": Box("Session uncommitted", "writes keep each client’s order", column=1, row=7),
    "read-uncommitted": Box("Read uncommitted", "writes keep one order", column=0, row=7),
}
