"""Tickets drawn from a counter: no number may be given out twice.

A client that saw the counter at 7 draws ticket 8 with the compare-and-set 7 → 8. If that is acknowledged, ticket 8 is
its own. Two acknowledged draws of the same number are what a shop calls selling the last seat twice.

    pip install --no-deps --no-build-isolation examples/tickets
    splitbrain run --workload tickets --replication async --nemesis partition --target leader

The checker is weaker than linearizability, on purpose: it reports violations in the application's terms.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from splitbrain import (
    PENDING,
    Anomaly,
    Budget,
    Checker,
    CheckerInfo,
    Context,
    Generator,
    Header,
    History,
    Op,
    Option,
    Pending,
    Plan,
    Verdict,
    Workload,
    read_from_every_node,
)

COUNTER = "tickets"


@dataclass(frozen=True)
class Draws:
    """A generator that draws the ticket after the newest one that anybody saw.

    Attributes:
        seen: The counter as it was seen last; None before the first ticket.
    """

    seen: int | None = None

    def op(self, ctx: Context) -> tuple[Op | Pending, Generator] | None:
        """Let a free thread draw. A stale number does no harm: the store rejects it."""
        thread = ctx.free_thread()
        if thread is None:
            return PENDING, self
        ticket = 0 if self.seen is None else self.seen + 1
        draw = Op(process=ctx.process(thread), time=ctx.time_ns, f="cas", key=COUNTER, value=[self.seen, ticket])
        return draw, self

    def update(self, ctx: Context, event: Op) -> Generator:
        """Learn from draws, and from rejections that tell what the counter was instead."""
        if event.f == "cas" and event.type == "ok":
            _expected, ticket = event.value
            return Draws(seen=ticket)
        if event.f == "cas" and event.type == "fail" and event.error == "mismatch":
            _expected, _ticket, actual = event.value
            return Draws(seen=actual)
        return self


@dataclass(frozen=True)
class Buyer:
    """A process that got a ticket, and the index of the invocation with which it drew."""

    process: int | str
    invocation: int


@dataclass(frozen=True)
class NoTicketTwice:
    """A checker: every number is acknowledged at most once."""

    info = CheckerInfo("no-ticket-twice")

    def check(self, history: History, budget: Budget) -> Verdict:
        """Go through the history once. Every further draw of a number is an anomaly."""
        owners: dict[int, Buyer] = {}  # by ticket: who got it first
        invocations: dict[int | str, int] = {}  # by process: the index of its latest invocation
        anomalies = []
        for op in history.events:
            if op.type == "invoke":
                invocations[op.process] = op.index
            elif op.type == "ok" and op.f == "cas":
                _expected, ticket = op.value
                buyer = Buyer(process=op.process, invocation=invocations[op.process])
                if ticket in owners:
                    anomalies.append(describe_duplicate(ticket, owner=owners[ticket], other=buyer))
                else:
                    owners[ticket] = buyer
        return Verdict(
            checker=self.info.name,
            answer="invalid" if anomalies else "valid",
            summary=f"{len(owners)} tickets were drawn, {len(anomalies)} of them again.",
            anomalies=tuple(anomalies),  # return all: reports list the first 100, and count the rest
            counts={"tickets": len(owners), "anomalies": len(anomalies)},
        )


def describe_duplicate(ticket: int, owner: Buyer, other: Buyer) -> Anomaly:
    """Name the two draws that got the same ticket. The one that was acknowledged later is the decisive operation."""
    return Anomaly(
        name="ticket-given-twice",
        guarantee="no-ticket-twice",
        sentence=f"Processes {owner.process} and {other.process} both got ticket {ticket}.",
        key=COUNTER,
        ops=tuple(sorted([owner.invocation, other.invocation])),
        decisive_op=other.invocation,
    )


@dataclass(frozen=True)
class TicketsWorkload(Workload):
    """What `splitbrain run --workload tickets` uses."""

    name: str = "tickets"
    summary: str = "tickets drawn from a counter; checked for no number being given out twice"
    operations: frozenset[str] = frozenset({"cas", "read"})
    options: tuple[Option, ...] = ()

    def header(self, plan: Plan) -> Header:
        """Describe the history, so that `splitbrain check` can also check it as a register with compare-and-set."""
        return Header(
            splitbrain=1,  # the version of the history format
            model="cas-register",
            fail_cas="returned",  # a failed compare-and-set shows that the register had another value
            workload=self.name,
            plan=plan.digest(),
        )

    def generator(self, plan: Plan) -> Generator:
        """Draw until the time is up."""
        return Draws()

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Read the counter once more, from every node."""
        return read_from_every_node(plan, [Op(f="read", key=COUNTER)])

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (NoTicketTwice(),)


WORKLOAD = TicketsWorkload()
