"""Decides isolation levels for registers whose values repeat, and builds the certificates.

It tries the strongest level first. A serial order that respects real time proves every level at once, and is the
easiest to find.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.transactions.committed import order_commits
from splitbrain.checkers.transactions.conditions import OpenConditionsError, UnsolvableError
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.graph import sessions
from splitbrain.checkers.transactions.inference import ImpossibleError, Inference
from splitbrain.checkers.transactions.ordering import Ordering
from splitbrain.checkers.transactions.possible_writers import INITIAL, RegisterProblem, TooManyError, problem_of
from splitbrain.checkers.transactions.precedence import (
    Precedence,
    chains_by_session,
    chains_by_time,
    chains_of_one,
)
from splitbrain.checkers.transactions.table import Ints
from splitbrain.checkers.transactions.visibility import Visibility
from splitbrain.harness.history.levels import (
    ATOMIC,
    CAUSAL,
    COMMITTED,
    MONOTONIC,
    NO_ORDER,
    REAL_TIME,
    SESSION,
    SNAPSHOT,
    STRICT,
    STRONG_SESSION,
    Level,
    broken_by,
)

ATTEMPT_STEPS_PER_S: Final = 1_500_000
"""For each second of the budget, the work that a stronger level gets before the requested one is searched."""
_SEES: Final = {MONOTONIC: "nothing", ATOMIC: "session"}


@dataclass
class RegisterOutcome:
    """A certificate (without its level), some transactions that break the level, or why neither was found."""

    certificate: dict[str, Any] = field(default_factory=dict)
    broken_by: Ints | None = None
    why_not: str = ""


def find_order(
    problem: RegisterProblem, level: Level, seconds_left: Callable[[], float], steps_max: float = math.inf
) -> Ordering:
    """Find an order that proves a level.

    Args:
        problem: The reads and writes. Possible writers that are ruled out are removed from it.
        level: Any level above read committed.
        seconds_left: Returns the remaining time; the search stops at 0.
        steps_max: The work after which the search stops too; see `clause_learning`.

    Raises:
        ImpossibleError: No such order exists.
        OpenConditionsError: The search reached a limit of time, work or size.
    """
    p = problem
    strong = level.strength >= SNAPSHOT
    times = None
    arcs = None
    if level.order == REAL_TIME:
        chains = chains_by_time(p.invoke, p.response)
        times = (p.invoke, p.response)
    elif level.order == SESSION:
        chains = chains_by_session(p.session.astype(np.int32), p.ok)
        arcs = _link_indeterminate(p)
    else:
        chains = chains_of_one(p.ok)
    try:
        precedence = Precedence(chains, level.strength == SNAPSHOT, times, arcs)
        visible = (
            Precedence(chains, split=False, times=None, arcs=arcs) if CAUSAL <= level.strength < SNAPSHOT else None
        )
    except MemoryError:
        raise OpenConditionsError(f"{len(p):,} transactions are too many to keep track of what precedes what") from None
    inference = Inference(p, precedence, visible, _SEES.get(level.strength, "everything"))
    inference.run()
    if strong:
        search = Ordering(inference, seconds_left, steps_max)
    else:
        search = Visibility(inference, seconds_left, steps_max, level.strength, keeps_sessions=level.order == SESSION)
    try:
        search.find()
    except UnsolvableError as error:
        reads = [search.conditions.about[number] for number in error.conditions]
        txns = p.read_txn[np.array([read for read in reads if read >= 0], np.int64)]
        raise ImpossibleError(np.unique(txns)) from error
    return search


def _link_indeterminate(p: RegisterProblem) -> tuple[Ints, Ints]:
    """Return an arc to each indeterminate transaction from the last acknowledged one of its session."""
    earlier, later = sessions(p.session.astype(np.int32), p.response)
    return earlier[~p.ok[later]], later[~p.ok[later]]


class Registers:
    """Judges one history at any level, and caches the answers."""

    def __init__(self, facts: Facts, real_time: bool, budget: Budget) -> None:
        self.facts = facts
        self.real_time = real_time
        self.budget = budget
        self.answers: dict[Level, RegisterOutcome] = {}
        self._figures = f"values repeat among {len(facts.table):,} transactions"

    def judge(self, level: Level) -> RegisterOutcome:
        """Judge a level, trying stronger ones first."""
        if level.strength == COMMITTED:
            return self._judge_committed(level)
        stronger = [STRICT] if self.real_time else []
        stronger.append(STRONG_SESSION)
        if level.order == NO_ORDER and level.strength < SNAPSHOT:
            stronger.append(broken_by(level.strength, SESSION)[0])  # the same level with sessions
        for other in [each for each in stronger if each.implies(level) and not level.implies(each)]:
            # Without real time the stronger level can be the harder one, so its work is limited.
            steps_max = math.inf if other.order == REAL_TIME else ATTEMPT_STEPS_PER_S * self.budget.seconds
            if (outcome := self._answer(other, steps_max)).certificate:
                return outcome
        return self._answer(level, math.inf)

    def _judge_committed(self, level: Level) -> RegisterOutcome:
        problem = self.problem(level)
        try:
            commits = order_commits(problem, level.order)
        except ImpossibleError as error:
            return RegisterOutcome(broken_by=error.txns)
        return RegisterOutcome(certificate={"commits": problem.invoke[commits].tolist()})

    def advise(self, reason: str) -> str:
        """Extend the reason for an inconclusive verdict: how ambiguous the history is, and what would help."""
        remedy = (
            "More different values, or fewer clients,"
            if self.real_time
            else "Recorded times, or more different values,"
        )
        return f"{reason}; {self._figures}. {remedy} would help"

    def problem(self, level: Level) -> RegisterProblem:
        """Collect the reads and writes, with the possible writers at a level.

        Raises:
            TooManyError: The reads have too many possible writers.
        """
        return problem_of(self.facts, level)

    def _answer(self, level: Level, steps_max: float) -> RegisterOutcome:
        if level not in self.answers:
            self.answers[level] = self._find(level, steps_max)
        return self.answers[level]

    def _find(self, level: Level, steps_max: float) -> RegisterOutcome:
        try:
            problem = self.problem(level)
            writers = np.bincount(problem.option_read, minlength=1)
            self._figures = f"{np.count_nonzero(writers > 1):,} reads have up to {writers.max():,} possible writers"
            search = find_order(problem, level, self.budget.left_s, steps_max)
        except ImpossibleError as error:
            return RegisterOutcome(broken_by=error.txns)
        except (OpenConditionsError, TooManyError) as error:
            return RegisterOutcome(why_not=self.advise(str(error)))
        return RegisterOutcome(dict(self._certify(search, level)))

    def _certify(self, search: Ordering, level: Level) -> Iterator[tuple[str, Any]]:
        p = search.problem
        index = p.invoke.tolist()
        nodes = [node for node in search.order.nodes.tolist() if search.happened[node % len(p)]]
        if level.strength == SNAPSHOT:
            yield "schedule", [[index[node % len(p)], int(node >= len(p))] for node in nodes]
        elif isinstance(search, Visibility):
            yield "commits", [index[node] for node in nodes]
            reads = zip(
                p.read_txn.tolist(), p.read_place.tolist(), p.read_key.tolist(), search.writer.tolist(), strict=True
            )
            keys = self.facts.table.keys
            yield (
                "writers",
                [[index[t], step, keys[key], None if w == INITIAL else index[w]] for t, step, key, w in reads],
            )
        else:
            yield "order", [index[node] for node in nodes]
