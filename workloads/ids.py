"""Clients increment one counter and use each result as a unique id.

The only anomaly is an id that was issued twice. Gaps are allowed, as when a client dies. The `counter` workload is
stricter.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.datatypes.unique_ids import UniqueIds
from splitbrain.generator import Generator, repeat
from splitbrain.history import Header
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import Option
from splitbrain.plan import Plan
from splitbrain.workloads import messages
from splitbrain.workloads.protocol import Workload
from splitbrain.workloads.read_back import once_per_node

NEXT_ID: Final = Op(f="increment", key="ids", value=1)


@dataclass(frozen=True)
class IdsWorkload(Workload):
    """Generates ids by incrementing a counter."""

    name: str = "ids"
    examples = messages.IDS
    summary: str = "ids from a counter; checked for duplicate ids"
    operations: frozenset[str] = frozenset({"increment"})
    options: tuple[Option, ...] = ()
    allows_further_writes = True
    has_sessions = False  # an id need not be the count

    def header(self, plan: Plan) -> Header:
        return Header(splitbrain=1, model="counter", workload=self.name, plan=plan.digest())

    def generator(self, plan: Plan) -> Generator:
        return repeat(NEXT_ID)

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Take one more id from every node: a node that has missed increments repeats an id."""
        return once_per_node(plan, [NEXT_ID])

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        return (UniqueIds(f="increment"),)


WORKLOAD = IdsWorkload()
