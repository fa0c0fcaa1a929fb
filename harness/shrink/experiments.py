"""Decides which excerpt of a failing run to try next on a real cluster, and interprets the results.

A run takes seconds, and even the right faults fail only in some runs. So no candidate is tried many times in a row. The
candidates take turns, and the first failure of a smaller one makes it the best:

1. Until one fails, the guesses take turns. The first ones get more of them.
2. Then the best excerpt takes turns with its smaller ones. Its own runs count how often it fails, and the others are
the controls: each omits one fault. An excerpt with many faults first loses them in blocks. 3. An excerpt that turns out
to fail rarely is replaced by a larger one that fails often.

Limitations: the counts include the failure that made an excerpt the best one, so they are a little too high on average.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from math import comb
from typing import Final, Literal, NamedTuple

from splitbrain.harness.shrink.suspects import Excerpt, Suspect, excerpt_around

TrialOutcome = Literal["same", "other", "none", "unknown"]
"""Whether a run showed the same anomaly, only another one, or none. "unknown": it could not be executed or checked."""
RUNS_MAX: Final = 10
"""The most runs of one excerpt."""
CONFIRMING_FAILURES: Final = 5
"""An excerpt that has failed this often needs no more runs."""
CONTROLS_MIN: Final = 4
"""The fewest runs without a fault before that fault counts as settled."""
SINGLES_MAX: Final = 4
"""Up to this many faults are removed one by one."""
RARE_RUNS: Final = 6
RARE_SHARE: Final = 0.3
"""An excerpt is rare if a smaller fraction than this fails, in at least RARE_RUNS runs."""
SIGNIFICANCE: Final = 0.05
"""The largest p-value at which a fault counts as needed."""
UNKNOWN_MAX: Final = 3
"""The experiments end after this many runs in a row that could not be executed or checked."""


@dataclass
class TrialCount:
    """The runs of one plan.

    Attributes:
        runs: How many were checked.
        failures: How many of them showed the anomaly.
        others: How many showed only another one.
        running: How many are in progress.
    """

    runs: int = 0
    failures: int = 0
    others: int = 0
    running: int = 0

    @property
    def begun(self) -> int:
        return self.runs + self.running

    @property
    def is_rare(self) -> bool:
        return self.runs >= RARE_RUNS and self.failures < RARE_SHARE * self.runs


def is_needed(with_fault: TrialCount, without: TrialCount) -> bool:
    """Whether only runs with a fault failed, and the difference is significant (Fisher's exact test, one-sided).

    >>> with_fault = TrialCount(runs=5, failures=3)
    >>> is_needed(with_fault, without=TrialCount(runs=8)), is_needed(with_fault, without=TrialCount(runs=2))
    (True, False)
    """
    if without.failures:
        return False
    # If the fault made no difference, the failures could have fallen on any of the runs. The p-value is the fraction of
    # those arrangements in which they all fall on runs with the fault.
    failures = with_fault.failures
    return comb(with_fault.runs, failures) <= SIGNIFICANCE * comb(with_fault.runs + without.runs, failures)


def describe_control(fault: str, without: TrialCount, *, is_certain: bool) -> str:
    """Describe the control runs without a fault. `fault` is a phrase such as "a kill of the leader"."""
    if not without.runs:
        return f"May need {fault}; it was not tested without it."
    if without.failures:
        return f"It also fails without {fault}, in {without.failures} of {without.runs} runs."
    counts = f"0 of {without.runs} runs fail without it"
    if without.others:
        counts = f"without it, 0 of {without.runs} runs show this anomaly, and {without.others} show another"
    claim = "Needs" if is_certain else "May need"
    return f"{claim} {fault}; {counts}."


class _Turn(NamedTuple):
    """An excerpt that deserves another run. The one with the lowest `priority` runs next."""

    priority: float
    excerpt: Excerpt


class Experiments:
    """The trials of one finding. Call `begin_next`, execute the run, and pass its result to `add`.

    Args:
        guesses: From `guess_excerpts`.
        last_s: When the witness ended.

    Attributes:
        counts: The runs of each excerpt.
    """

    def __init__(self, guesses: Sequence[Excerpt], last_s: float) -> None:
        self.counts: defaultdict[Excerpt, TrialCount] = defaultdict(TrialCount)
        self._guesses = guesses
        self._last_s = last_s
        self._consecutive_unknown = 0

    @property
    def best(self) -> Excerpt | None:
        """The smallest excerpt that fails often, or else the smallest that failed at all."""

        def rank(excerpt: Excerpt) -> tuple[bool, int, int]:
            count = self.counts[excerpt]
            return count.is_rare, len(excerpt.faults), -count.failures

        failing = [excerpt for excerpt, count in self.counts.items() if count.failures]
        return min(failing, key=rank, default=None)

    def begin_next(self) -> Excerpt | None:
        """Return the excerpt to run now; None if more runs would add little."""
        if self._consecutive_unknown >= UNKNOWN_MAX:
            return None
        best = self.best
        turns = [] if best is None else self._list_reductions(best)
        if best is None or self.counts[best].is_rare:
            turns += self._list_guesses()
        if not turns:
            return None
        excerpt = min(turns, key=lambda turn: turn.priority).excerpt
        self.counts[excerpt].running += 1
        return excerpt

    def add(self, excerpt: Excerpt, trial: TrialOutcome) -> None:
        """Count a run that `begin_next` requested."""
        count = self.counts[excerpt]
        count.running -= 1
        if trial == "unknown":
            self._consecutive_unknown += 1
            return
        self._consecutive_unknown = 0
        count.runs += 1
        if trial == "same":
            count.failures += 1
        elif trial == "other":
            count.others += 1

    def find_needed(self) -> list[Suspect]:
        """Return the faults of the best excerpt that the controls show to be needed."""
        best = self.best
        if best is None:
            return []
        return [fault for fault in best.faults if is_needed(self.counts[best], self.counts[best.without(fault)])]

    def _list_guesses(self) -> list[_Turn]:
        turns = []
        for position, guess in enumerate(self._guesses):
            count = self.counts[guess]
            if count.begun < RUNS_MAX and not count.is_rare:
                # The first guess gets 1.5 times as many runs as the second, twice as many as the third, and so on.
                turns.append(_Turn(priority=(count.begun + 1) * (1 + position / 2), excerpt=guess))
        return turns

    def _list_reductions(self, best: Excerpt) -> list[_Turn]:
        """List the turns of the best excerpt and of those with fewer faults. All get about equally many runs."""
        best_count = self.counts[best]
        turns: list[_Turn] = []
        for smaller in self._list_smaller(best):
            count = self.counts[smaller]
            is_settled = count.failures > 0 or (count.runs >= CONTROLS_MIN and is_needed(best_count, count))
            if count.begun < RUNS_MAX and not is_settled:
                turns.append(_Turn(priority=count.begun + 1, excerpt=smaller))
        if best_count.begun < RUNS_MAX and best_count.failures < CONFIRMING_FAILURES:
            turns.append(_Turn(priority=best_count.begun, excerpt=best))
        return turns

    def _list_smaller(self, excerpt: Excerpt) -> list[Excerpt]:
        faults = excerpt.faults
        if len(faults) <= SINGLES_MAX:
            return [excerpt.without(fault) for fault in faults]
        # As in delta debugging (Zeller and Hildebrandt, 2002): each half, then all but one quarter.
        middle = len(faults) // 2
        parts = [faults[middle:], faults[:middle]]
        for quarter in range(4):
            start = len(faults) * quarter // 4
            end = len(faults) * (quarter + 1) // 4
            parts.append(faults[:start] + faults[end:])
        smaller = [excerpt_around(part, self._last_s) for part in parts]
        if excerpt.start_s == 0:  # it may need the time before its faults
            smaller.append(Excerpt(faults[middle:], start_s=0.0, stop_s=excerpt.stop_s))
        return list(dict.fromkeys(smaller))
