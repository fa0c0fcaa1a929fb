"""The interface of a workload: its client operations, their meaning, and their checkers. Workloads do no I/O."""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol, Self, runtime_checkable

from splitbrain.harness.generator import Generator, clients, stagger
from splitbrain.harness.history import Header
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Option
from splitbrain.harness.plan import Plan
from splitbrain.workloads.read_back import Question
from splitbrain.workloads.roles import Roles

if TYPE_CHECKING:  # `run --help` loads a workload, and must not wait for the checkers
    from splitbrain.checkers.protocol import Checker
    from splitbrain.checkers.streaming import StreamingChecker


@runtime_checkable
class Streamed(Protocol):
    """A workload that can be judged while it runs."""

    def streaming(self, plan: Plan) -> Sequence[StreamingChecker]:
        """Create new streaming checkers for one run."""


class Workload:
    """A way to use the system, together with the promises that it tests. Each workload is a subclass.

    Attributes:
        name: As registered.
        summary: One line for a list.
        operations: The `f` values that it can send.
        optional_operations: Those of them that it can do without. It leaves out what a system lacks, and the run's
            report says so. A system that lacks one of the others is refused.
        left_out: The optional operations that its generators must not send; set by `without`.
        options: Its command-line options.
        sets_pace: Whether its generator keeps to the plan's rate by itself.
        hops: Whether its sessions read from nodes that it chooses, in order to test replicas.
        reads_ranges: Whether its transactions read ranges of keys, so that the system must support that.
    """

    name: str
    summary: str
    operations: frozenset[str]
    options: tuple[Option, ...]
    optional_operations: frozenset[str] = frozenset()
    left_out: frozenset[str] = frozenset()
    sets_pace: bool = False
    hops: bool = False
    reads_ranges: bool = False

    def find_needed(self, plan: Plan) -> frozenset[str]:
        """The operations that a system must have to run this plan."""
        return self.operations - self.optional_operations

    def without(self, operations: frozenset[str]) -> Self:
        """Return a copy that sends none of these optional operations."""
        changed = copy.copy(self)
        vars(changed)["left_out"] = operations  # most workloads are frozen
        return changed

    def header(self, plan: Plan) -> Header:
        """What the operations mean: goes into the history's first line."""
        raise NotImplementedError

    def generator(self, plan: Plan) -> Generator:
        """Client operations of the main phase. `paced` applies the rate, and the controller the time limit."""
        raise NotImplementedError

    def roles(self, plan: Plan) -> Roles:
        """Which workers are impatient, or only read. By default, all are patient."""
        return Roles()

    def paced(self, plan: Plan) -> Generator:
        """The operations of `generator` at the plan's rate. The result is also told the events of the nemesis."""
        work = self.generator(plan)
        return clients(work if self.sets_pace else stagger(1.0 / plan.rate, work))

    def find_latest_write(self, events: Sequence[Op]) -> Question | None:
        """A read that shows whether a node has caught up, so that the quiet period can end early; None if unknown."""
        return None

    def final_reads(self, plan: Plan, events: Sequence[Op]) -> Generator:
        """Reads after everything is healed and quiet, without which a lost update stays invisible."""
        raise NotImplementedError

    def checkers(self, plan: Plan) -> Sequence[Checker]:
        """Create the checkers that judge the history."""
        raise NotImplementedError
