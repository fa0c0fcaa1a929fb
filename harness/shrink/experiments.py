"""Decides which faults of a failing run to try next.

Even the right faults fail only in some runs. One failure shows that they suffice, but a trial that passes shows little.
So no candidate is tried many times in a row. They take turns, and a smaller one becomes the best at its first failure:

1. Until one fails, the guesses take turns. A guess that passes gets longer trials.
2. Then the best candidate takes turns with its reductions: without a fault type, without half of its faults, without
   one fault, with a milder fault. This is delta debugging (Zeller and Hildebrandt, 2002) with repeated trials.
3. A candidate that fails rarely gets longer trials. Meanwhile, a larger one that fails often is the best.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal, NamedTuple

from splitbrain.harness.faults.schedule.pacing import WAIT_SHARE
from splitbrain.harness.shrink.suspects import Suspects, build_sequence, close_gaps
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault

TrialOutcome = Literal["same", "other", "none", "unknown"]
"""Whether a run showed the same anomaly, only another one, or none. "unknown": it could not be executed or checked."""
FEW_FAULTS: Final = 4
"""While the best candidate has more, the guesses continue."""
LENGTH_S_MAX: Final = 60.0
"""No trial is longer, unless the failing run was."""
TAIL_S: Final = 1.5
"""How long clients work after the faults, at least."""
GUESS_RUNS: Final = 2
"""After this many trials, a guess is tried for twice as long."""
FAILURES_ENOUGH: Final = 3
"""The best candidate needs no more trials once it has failed this often."""
RUNS_MIN: Final = 4
"""The fewest trials before a reduction is given up, or a candidate counts as rare."""
EXPECTED_FAILURES: Final = 3
"""A reduction is given up once the best candidate would have failed this often. That loses 5 % of equally good ones."""
UNKNOWN_MAX: Final = 3
"""The experiments end after this many runs in a row that could not be executed or checked."""


class Limits(NamedTuple):
    """What trials are worth trying in an environment.

    Attributes:
        length_s_min: The shortest main phase.
        runs_max: The most trials of one candidate.
        share_min: A candidate is rare if a smaller fraction of its trials fails.
    """

    length_s_min: float
    runs_max: int
    share_min: float


REAL: Final = Limits(length_s_min=4.0, runs_max=8, share_min=0.4)
SIMULATED: Final = Limits(length_s_min=2.0, runs_max=30, share_min=0.0)
"""Simulated trials are cheap, and a rare failure is as good as any, because its seed reproduces it."""


@dataclass(frozen=True)
class Candidate:
    """Some faults of the failing run, repeated for `length_s` seconds. `faults` is how a plan lists the `suspects`."""

    faults: tuple[PlannedFault, ...]
    length_s: float
    suspects: Suspects = field(compare=False)


@dataclass
class TrialCount:
    """The trials of one candidate.

    Attributes:
        runs: How many were checked.
        failures: How many of them showed the anomaly.
        others: How many showed only another one.
        unchecked: How many could not be executed or checked.
        running: How many are in progress.
    """

    runs: int = 0
    failures: int = 0
    others: int = 0
    unchecked: int = 0
    running: int = 0

    @property
    def begun(self) -> int:
        return self.runs + self.unchecked + self.running

    def add(self, outcome: TrialOutcome) -> None:
        """Count the result of a running trial."""
        self.running -= 1
        self.unchecked += outcome == "unknown"
        self.runs += outcome != "unknown"
        self.failures += outcome == "same"
        self.others += outcome == "other"


class Experiments:
    """The search for one finding. Call `choose_next` and `begin`, execute the trial, and pass its result to `add`.

    Args:
        plan: The failing run's.
        guesses: From `guess_causes`.

    Attributes:
        counts: The trials of each candidate.
        length_s_max: The longest main phase of a trial.
    """

    def __init__(self, plan: Plan, guesses: Sequence[Suspects], limits: Limits) -> None:
        self.counts: defaultdict[Candidate, TrialCount] = defaultdict(TrialCount)
        self.length_s_max = max(plan.time_limit_s, LENGTH_S_MAX) if plan.operations is None else plan.time_limit_s
        self._plan = plan
        self._limits = limits
        self._consecutive_unknown = 0
        self.guesses = list(dict.fromkeys(self.build(guess, self._find_shortest_s(guess)) for guess in guesses))

    def build(self, suspects: Suspects, length_s: float) -> Candidate:
        """Return the candidate with these faults."""
        if self._plan.operations is not None:  # listed operations keep their times, so the faults must too
            return Candidate(tuple(suspect.planned for suspect in suspects), self._plan.time_limit_s, suspects)
        return Candidate(build_sequence(suspects, self._plan.node_names()), length_s, suspects)

    @property
    def best(self) -> Candidate | None:
        """The simplest candidate that fails often, or else the simplest that has failed at all."""
        failing = [candidate for candidate, count in self.counts.items() if count.failures]
        return min(failing, key=lambda candidate: (self._is_rare(candidate), *_rank(candidate)), default=None)

    @property
    def has_given_up(self) -> bool:
        """Whether the latest trials could not be executed or checked."""
        return self._consecutive_unknown >= UNKNOWN_MAX

    def choose_next(self) -> Candidate | None:
        """Return the candidate to try now; None if more trials would add little."""
        best = self.best
        lists = [] if best is None else [self._list_around(best)]
        if best is None or self._is_rare(best):
            lists.append(self._list_guesses())
        elif len(best.faults) > FEW_FAULTS:
            lists.append([guess for guess in self._list_guesses() if _rank(guess) < _rank(best)])

        def cost(turn: tuple[int, Candidate]) -> float:
            """The first of a list gets twice as much time as the fifth, and three times as much as the ninth."""
            position, candidate = turn
            return (self.counts[candidate].begun + 1) * candidate.length_s * (1 + position / 4)

        turns = [turn for candidates in lists for turn in enumerate(candidates)]
        return min(turns, key=cost)[1] if turns else None

    def begin(self, candidate: Candidate) -> int:
        """Count a trial as running, and return how many of this candidate have begun before it."""
        count = self.counts[candidate]
        count.running += 1
        return count.begun - 1

    def add(self, candidate: Candidate, outcome: TrialOutcome) -> None:
        """Count the result of a trial that has begun."""
        self.counts[candidate].add(outcome)
        self._consecutive_unknown = self._consecutive_unknown + 1 if outcome == "unknown" else 0

    def _is_rare(self, candidate: Candidate) -> bool:
        count = self.counts[candidate]
        return count.runs >= RUNS_MIN and 0 < count.failures < self._limits.share_min * count.runs

    def _list_guesses(self) -> list[Candidate]:
        """List each guess with the length that is due."""
        due = []
        for guess in self.guesses:
            while self.counts[guess].begun >= GUESS_RUNS and guess.length_s < self.length_s_max:
                guess = self._double(guess)
            if self.counts[guess].begun < self._limits.runs_max:
                due.append(guess)
        return due

    def _list_around(self, best: Candidate) -> list[Candidate]:
        """List the best candidate and its reductions that need more trials."""
        best_count = self.counts[best]
        runs = math.ceil(EXPECTED_FAILURES * best_count.runs / best_count.failures)
        runs = min(max(runs, RUNS_MIN), self._limits.runs_max)
        due = []
        for candidate in dict.fromkeys(map(self._lengthen_if_rare, [best, *self._list_reductions(best)])):
            count = self.counts[candidate]
            if candidate == best:
                is_due = count.failures < FAILURES_ENOUGH and count.begun < self._limits.runs_max
            else:
                is_due = not count.failures and count.begun < runs
            if is_due:
                due.append(candidate)
        return due

    def _list_reductions(self, best: Candidate) -> Iterator[Candidate]:
        suspects = best.suspects
        kinds = dict.fromkeys(suspect.planned.kind for suspect in suspects)
        subsets = [tuple(suspect for suspect in suspects if suspect.planned.kind != kind) for kind in kinds]
        subsets.sort(key=len)
        if len(suspects) > 1:
            middle = len(suspects) // 2
            subsets += [suspects[middle:], suspects[:middle]]
        subsets += [suspects[:index] + suspects[index + 1 :] for index in range(len(suspects))]
        for index, suspect in enumerate(suspects):
            subsets += [(*suspects[:index], milder, *suspects[index + 1 :]) for milder in suspect.list_milder()]
        for subset in subsets:
            yield self.build(subset, best.length_s)
        if best.length_s / 2 >= self._find_shortest_s(suspects):
            yield self.build(suspects, best.length_s / 2)

    def _lengthen_if_rare(self, candidate: Candidate) -> Candidate:
        while self._is_rare(candidate) and candidate.length_s < self.length_s_max:
            candidate = self._double(candidate)
        return candidate

    def _double(self, candidate: Candidate) -> Candidate:
        return replace(candidate, length_s=min(2 * candidate.length_s, self.length_s_max))

    def _find_shortest_s(self, suspects: Suspects) -> float:
        """Return the length of a trial in which these faults happen at least once."""
        length_s = self._limits.length_s_min
        for suspect in close_gaps(suspects):
            fault = suspect.planned
            end_s = suspect.start_s if fault.duration_s is None else suspect.stop_s
            length_s = max(length_s, end_s + TAIL_S)
            if fault.until:  # a fault may wait for only a share of the main phase
                waited_s = suspect.stop_s - suspect.start_s - (fault.duration_s or 0.0)
                length_s = max(length_s, waited_s / WAIT_SHARE + TAIL_S)
        return min(float(math.ceil(length_s)), self.length_s_max)


def _rank(candidate: Candidate) -> tuple[int, int, float]:
    """Simpler candidates sort first: those with fewer faults, then with milder ones, then with shorter trials."""
    milder_forms = sum(len(suspect.list_milder()) for suspect in candidate.suspects)
    return len(candidate.faults), milder_forms, candidate.length_s
