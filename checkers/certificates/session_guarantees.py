"""The session guarantees, and the variants of their definition, as the verifiers define them.

Definition (Terry et al., "Session guarantees for weakly consistent replicated data", 1994). The writes have an order.
Each read sees some of the writes, and returns what those of its object produce in that order. It *reflects* the last
one that overwrites the object, and all after it. The guarantees say what it sees:

    read-your-writes     a read sees the earlier writes of its session
    monotonic-reads      a read sees what the earlier reads of its session saw
    monotonic-writes     a write follows the earlier writes of its session, and any read that sees it also sees them
    writes-follow-reads  a write follows what the earlier reads of its session saw, and any read that sees the write
                         also sees that

An operation is "earlier" if it ended before the other began. Three levels are made of these guarantees (Brzeziński et
al., "From session causality to causal consistency", 2004; Bouajjani et al., "On verifying causal consistency", 2017):

    pram                 the first three
    causal-convergent    all four
    causal               all four say what a read sees, but the writes need no common order. A read is wrong only if it
                         lacks a write that nothing overwrote, or puts a write before one that this write had seen.
                         The causal order must be acyclic
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

READ_YOUR_WRITES: Final = "read-your-writes"
MONOTONIC_READS: Final = "monotonic-reads"
MONOTONIC_WRITES: Final = "monotonic-writes"
WRITES_FOLLOW_READS: Final = "writes-follow-reads"
ALL_GUARANTEES: Final = frozenset({READ_YOUR_WRITES, MONOTONIC_READS, MONOTONIC_WRITES, WRITES_FOLLOW_READS})

_GUARANTEES_OF_LEVEL: Final = {
    "pram": frozenset({READ_YOUR_WRITES, MONOTONIC_READS, MONOTONIC_WRITES}),
    "causal-convergent": ALL_GUARANTEES,
    "causal": ALL_GUARANTEES,
}


@dataclass(frozen=True)
class SessionVariant:
    """The variant of the definition that a certificate is about: its field `asked`.

    Attributes:
        guarantees: Some of the four.
        order: "convergent": all sessions share one order of writes. "real-time": that order also respects real time.
            "weak": each session has its own order.
        per_key: Whether the guarantees relate only operations on the same key.
    """

    guarantees: frozenset[str]
    order: str
    per_key: bool


CAUSAL_VARIANT: Final = SessionVariant(guarantees=ALL_GUARANTEES, order="convergent", per_key=False)
"""The only variant of the level `causal`."""


def parse_variant(certificate: Mapping[str, Any]) -> SessionVariant:
    """Read the variant from a certificate. Raises ValueError if there is no such variant."""
    variant = certificate["asked"]
    guarantees = frozenset(variant["guarantees"])
    is_known = guarantees <= ALL_GUARANTEES and variant["order"] in ("real-time", "convergent", "weak")
    if not is_known or not isinstance(variant["per_key"], bool):
        raise ValueError("it refers to unknown guarantees")
    return SessionVariant(guarantees=guarantees, order=variant["order"], per_key=variant["per_key"])


def expand_levels(names: Iterable[str]) -> set[str]:
    """Replace each level among these names by the guarantees that it is made of."""
    guarantees: set[str] = set()
    for name in names:
        guarantees |= _GUARANTEES_OF_LEVEL.get(name, {name})
    return guarantees
