"""The four session guarantees, and what "an order of writes" means for them.

    read-your-writes       a read sees the writes that its session had completed
    monotonic-reads        a read sees what earlier reads of its session saw
    monotonic-writes       writes are in the order of their session, and a read that sees one sees those before it
    writes-follow-reads    a write comes after what its session had read, and a read that sees the write sees that, too

They hold if the writes can be put into an order, and each read be given a set of writes that it sees, so that the read
returned what the writes of its object in that set produce. It *reflects* the last of them that overwrites the object,
and all after that one. Later operations are bound by what it reflects. `checkers.sessions.models` has the writes and
objects of each model.

An operation is earlier than another if it had completed when the other began. All requested guarantees share one
order. A `Definition` says what else that order has to respect; every verdict names it.

Sources: Terry et al., PDIS 1994; Viotti and Vukolić, ACM Computing Surveys 2016.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

import msgspec

from splitbrain.history import Header
from splitbrain.verdicts.verdict import Answer, Verdict

RYW: Final = "read-your-writes"
MR: Final = "monotonic-reads"
MW: Final = "monotonic-writes"
WFR: Final = "writes-follow-reads"
GUARANTEES: Final = (RYW, MR, MW, WFR)
ORDERS: Final = {
    "real-time": "one order of writes that respects real time",
    "convergent": "one order of writes, regardless of real time",
    "weak": "an order of writes for each session",
}


@dataclass(frozen=True)
class Definition:
    """The constraints on the order of writes.

    Attributes:
        order: "real-time": all sessions agree on one order, and a write that ended before another began comes first, as
            with a single leader. "convergent": all sessions agree on one order. "weak": each session may see the writes
            in a different order.
        per_key: Check each key separately, ignoring what a session did on other keys.
    """

    order: Literal["real-time", "convergent", "weak"] = "real-time"
    per_key: bool = False

    def adapt_to(self, header: Header) -> Definition:
        """Drop the real-time requirement if the header says that only sessions are ordered."""
        if header.order == "session" and self.order == "real-time":
            return replace(self, order="convergent")
        return self

    def annotate(self, verdict: Verdict) -> Verdict:
        """Return the verdict, annotated with this definition."""
        return msgspec.structs.replace(verdict, definition=str(self), shared_order=self.order != "weak")

    def __str__(self) -> str:
        if self.per_key:
            return f"{ORDERS[self.order]}, each key independently"
        return ORDERS[self.order]


REAL_TIME: Final = Definition()
CONVERGENT: Final = Definition(order="convergent")
WEAK: Final = Definition(order="weak")


def build_part_verdict(guarantee: str, answer: Answer, **fields: Any) -> Verdict:
    """Build the part of a verdict that is about one guarantee."""
    return Verdict(guarantee, answer, guarantees={guarantee: answer}, **fields)


@dataclass(frozen=True)
class Rules:
    """A subset of GUARANTEES under one definition."""

    guarantees: frozenset[str]
    definition: Definition

    @classmethod
    def of(cls, guarantees: Collection[str], definition: Definition) -> Rules:
        """The rules for some guarantees."""
        return cls(guarantees=frozenset(guarantees), definition=definition)

    def __contains__(self, guarantee: str) -> bool:
        return guarantee in self.guarantees

    def encode(self) -> dict[str, Any]:
        """Describe the rules for a certificate."""
        return {
            "guarantees": sorted(self.guarantees),
            "order": self.definition.order,
            "per_key": self.definition.per_key,
        }
