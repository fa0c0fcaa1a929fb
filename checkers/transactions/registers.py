"""Decides isolation levels for registers whose values repeat, and builds the certificates.

    possible_writers        lists the transactions that may have written each read's value
    inference               derives what must precede what, and rules out most of them
    ordering, visibility    search for an order and for the writer of each remaining read

Read committed needs no search; see `committed`. For the other levels, stronger ones are tried first. A serial order
that respects real time proves every level, and is the easiest to find.

Cost: the problem is NP-complete (Papadimitriou, JACM 1979), so a search may end without a result.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.committed import order_commits
from splitbrain.checkers.transactions.conditions import SearchLimitError, UnsolvableError
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.graph_arrays import list_session_edges
from splitbrain.checkers.transactions.inference import ImpossibleError, Inference, VisibilityScope
from splitbrain.checkers.transactions.ordering import LazyClauseSearch
from splitbrain.checkers.transactions.possible_writers import (
    INITIAL,
    RegisterProblem,
    TooManyWritersError,
    build_problem,
)
from splitbrain.checkers.transactions.precedence import (
    Precedence,
    build_session_chains,
    build_single_chains,
    build_time_chains,
)
from splitbrain.checkers.transactions.table import Ints
from splitbrain.checkers.transactions.visibility import VisibilitySearch
from splitbrain.verdicts.hierarchy import (
    ATOMIC,
    CAUSAL,
    COMMITTED,
    MONOTONIC,
    NO_ORDER,
    REAL_TIME,
    SERIAL,
    SESSION,
    SNAPSHOT,
    Level,
    get_level,
)

ATTEMPT_STEPS_PER_S: Final = 1_500_000
"""For each second of the budget, the work that a stronger level gets before the requested one is searched."""
_VISIBILITY_SCOPES: Final[dict[int, VisibilityScope]] = {MONOTONIC: "nothing", ATOMIC: "session"}
"""The visibility scope of each level. At all stronger ones, it is "everything"."""


@dataclass
class RegisterResult:
    """A certificate (without its level), some transactions of a violation, or why neither was found."""

    certificate: dict[str, Any] = field(default_factory=dict)
    suspects: Ints | None = None
    why_inconclusive: str = ""


def find_order(
    problem: RegisterProblem, level: Level, seconds_left: Callable[[], float], steps_max: float = math.inf
) -> LazyClauseSearch:
    """Find an order that proves a level, and return the search that holds it.

    Args:
        problem: The reads and writes. Possible writers that are ruled out are removed from it.
        level: Any level above read committed.
        seconds_left: Returns the remaining time; the search stops at 0.
        steps_max: The work after which the search stops too; see `clingo_search`.

    Raises:
        ImpossibleError: No such order exists.
        SearchLimitError: The search reached a limit of time, work or size.
    """
    inference = _set_up_inference(problem, level)
    inference.run()
    if level.strength >= SNAPSHOT:
        search = LazyClauseSearch(inference, seconds_left, steps_max)
    else:
        search = VisibilitySearch(inference, seconds_left, steps_max, level)
    try:
        search.run()
    except UnsolvableError as error:
        reads = np.array([search.conditions.read_of[index] for index in error.conditions], np.int64)
        raise ImpossibleError(np.unique(problem.read_txn[reads[reads >= 0]])) from error
    return search


def _set_up_inference(problem: RegisterProblem, level: Level) -> Inference:
    """Start from the order that the level respects: real time, sessions, or none."""
    times = None
    arcs = None
    if level.order == REAL_TIME:
        chains = build_time_chains(problem.invoke, problem.response)
        times = (problem.invoke, problem.response)
    elif level.order == SESSION:
        chains = build_session_chains(problem.session, problem.ok)
        arcs = _link_indeterminate(problem)
    else:
        chains = build_single_chains(problem.ok)
    try:
        precedence = Precedence(chains, is_split=level.strength == SNAPSHOT, times=times, arcs=arcs)
        visibility = None
        if CAUSAL <= level.strength < SNAPSHOT:
            visibility = Precedence(chains, is_split=False, times=None, arcs=arcs)
    except MemoryError:
        reason = f"{len(problem):,} transactions are too many to track their precedence"
        raise SearchLimitError(reason) from None
    return Inference(problem, precedence, visibility, _VISIBILITY_SCOPES.get(level.strength, "everything"))


def _link_indeterminate(problem: RegisterProblem) -> tuple[Ints, Ints]:
    """Return an arc to each indeterminate transaction from the last acknowledged one of its session."""
    earlier, later = list_session_edges(problem.session, problem.response)
    is_indeterminate = ~problem.ok[later]
    return earlier[is_indeterminate], later[is_indeterminate]


class RegisterCheck:
    """Checks one history at any level.

    Attributes:
        results: The result of each search so far. No level is searched twice.
    """

    def __init__(self, facts: Facts, has_real_time: bool, budget: Budget) -> None:
        self._facts = facts
        self._has_real_time = has_real_time
        self.budget = budget
        self.results: dict[Level, RegisterResult] = {}
        self._ambiguity = f"values repeat among {len(facts.table):,} transactions"  # each search makes it more precise

    def check(self, level: Level) -> RegisterResult:
        """Check a level. The certificate may be for a stronger level."""
        if level.strength == COMMITTED:
            return self._check_committed(level)
        for stronger in self._list_stronger_levels(level):
            # Without real time the stronger level can be the harder one, so its work is limited.
            steps_max = math.inf if stronger.order == REAL_TIME else ATTEMPT_STEPS_PER_S * self.budget.seconds
            result = self._search_once(stronger, steps_max)
            if result.certificate:
                return result
        return self._search_once(level, math.inf)

    def _list_stronger_levels(self, level: Level) -> list[Level]:
        """Return the levels that imply this one and are worth trying first."""
        orders = (REAL_TIME, SESSION) if self._has_real_time else (SESSION,)
        candidates = [get_level(strength, order) for order in orders for strength in (SERIAL, SNAPSHOT)]
        if level.order == NO_ORDER and level.strength < SNAPSHOT:
            candidates.append(get_level(level.strength, SESSION))  # the same level with sessions
        return [other for other in candidates if other.implies(level) and not level.implies(other)]

    def _check_committed(self, level: Level) -> RegisterResult:
        problem = self.build_problem(level)
        try:
            commits = order_commits(problem, level.order)
        except ImpossibleError as error:
            return RegisterResult(suspects=error.txns)
        return RegisterResult(certificate={"commits": problem.invoke[commits].tolist()})

    def add_advice(self, reason: str) -> str:
        """Extend the reason for an inconclusive verdict: how ambiguous the history is, and what would help."""
        if not self._facts.has_repeated_values:
            return f"{reason}. Reading each key before writing it, or appending to lists, would help"
        if self._has_real_time:
            advice = "More distinct values, or fewer clients, would help"
        else:
            advice = "Timestamps, or more distinct values, would help"
        return f"{reason}; {self._ambiguity}. {advice}"

    def build_problem(self, level: Level) -> RegisterProblem:
        """Collect the reads and writes, with the possible writers at a level.

        Raises:
            TooManyWritersError: The reads have too many possible writers.
        """
        return build_problem(self._facts, level)

    def _search_once(self, level: Level, steps_max: float) -> RegisterResult:
        if level not in self.results:
            self.results[level] = self._search(level, steps_max)
        return self.results[level]

    def _search(self, level: Level, steps_max: float) -> RegisterResult:
        try:
            problem = self.build_problem(level)
            candidate_counts = np.bincount(problem.candidate_read, minlength=1)
            ambiguous_count = np.count_nonzero(candidate_counts > 1)
            self._ambiguity = f"{ambiguous_count:,} reads have up to {candidate_counts.max():,} possible writers"
            search = find_order(problem, level, self.budget.left_s, steps_max)
        except ImpossibleError as error:
            return RegisterResult(suspects=error.txns)
        except (SearchLimitError, TooManyWritersError) as error:
            return RegisterResult(why_inconclusive=self.add_advice(str(error)))
        return RegisterResult(certificate=self._certify(search, level))

    def _certify(self, search: LazyClauseSearch, level: Level) -> dict[str, Any]:
        """Encode the order that a search has found. A certificate names transactions by their invocations."""
        problem = search.problem
        is_commit, txns = np.divmod(search.order.nodes, max(1, len(problem)))  # see `Precedence` for split nodes
        happened = search.happened[txns]
        order = problem.invoke[txns[happened]]
        if level.strength == SNAPSHOT:
            return {"schedule": np.column_stack([order, is_commit[happened]]).tolist()}
        if not isinstance(search, VisibilitySearch):
            return {"order": order.tolist()}

        invocations = problem.invoke.tolist()
        writers = []
        reads = np.column_stack([problem.read_txn, problem.read_place, problem.read_key, search.writer])
        for reader, micro_op, key, writer in reads.tolist():
            writer_invocation = None if writer == INITIAL else invocations[writer]
            writers.append([invocations[reader], micro_op, self._facts.table.keys[key], writer_invocation])
        return {"commits": order.tolist(), "writers": writers}
