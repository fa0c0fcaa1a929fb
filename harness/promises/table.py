"""Compares each promise with what the runs showed.

    promised           no run broke it    held
    promised           some run broke it  BROKEN: a bug of the system, or of the promise
    may break          some run broke it  seen
    may break          no run broke it    not seen
    either             no run decided it  untested

What no cell of the row explains, such as a crash, is BROKEN too, in a column with its checker's name.

A violation always counts. A valid answer counts only if the run tested something: operations succeeded, and the faults
are proven. Sessions need not have moved between nodes, because in some configurations only the leader serves reads.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final, Literal

import msgspec

from splitbrain.harness.plan import Setting
from splitbrain.harness.promises.cells import Cell
from splitbrain.harness.promises.figures import Figures, combine_figures
from splitbrain.harness.promises.promise import Promise
from splitbrain.harness.verdicts.verdict import FAILED, Answer, Outcome

State = Literal["held", "broken", "seen", "not-seen", "untested"]
STATES: tuple[State, ...] = ("held", "broken", "seen", "not-seen", "untested")
STATE_WORDS: dict[State, str] = {
    "held": "promised and held",
    "broken": "promised and BROKEN",
    "seen": "may break, seen broken",
    "not-seen": "may break, not seen",
    "untested": "not decided by any run",
}
NOT_ALLOWED: Final = Promise(holds=True, reason="Nothing in this row of the table allows it.")


class RunReport(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of one run.

    Attributes:
        tested: Whether the run has the evidence that its claims need (`checkers/health/evidence.py`).
        reason: Why the outcome is neither valid nor a violation.
        answers: The checker's answer for each guarantee.
        sentences: The first anomaly of each violated guarantee.
        unexplained: A sentence for each checker that found a violation which no cell of the row explains.
        repeat: The command that repeats the run.
        figures: Its measurements; None if no history was recorded.
        kept: Its directory, if it broke a promise or failed.
    """

    seed: int
    outcome: Outcome
    tested: bool
    reason: str = ""
    answers: dict[str, Answer] = {}
    sentences: dict[str, str] = {}
    unexplained: dict[str, str] = {}
    repeat: str = ""
    figures: Figures | None = None
    kept: str = ""


class Observation(msgspec.Struct, frozen=True):
    """The result for one guarantee in one row.

    Attributes:
        promise: What the system predicted.
        state: How the runs compare with that.
        broken: The number of runs that violated the guarantee.
        decided: The number of runs that count for or against it.
        repeat: The command for a run that violated it, or else for the first run.
        sentence: That run's anomaly, if it has one.
    """

    guarantee: str
    promise: Promise
    state: State
    broken: int
    decided: int
    repeat: str = ""
    sentence: str = ""


class MatrixRow(msgspec.Struct, frozen=True):
    """One cell and what its runs showed.

    Attributes:
        observations: One for each guarantee, then one for each checker that found an unexplained violation.
        figures: The combined figures of all runs; None if no run recorded a history.
        troubles: Why runs proved nothing, each reason once.
    """

    cell: Cell
    observations: tuple[Observation, ...]
    figures: Figures | None
    runs: tuple[RunReport, ...]
    troubles: tuple[str, ...] = ()


class CheckedStatement(msgspec.Struct, frozen=True):
    """A `Statement`, compared with the runs.

    Attributes:
        shown: Whether its rows confirm it; None if one of them wasn't run.
        figures: A summary of their figures.
        rows: Their names.
    """

    sentence: str
    shown: bool | None
    figures: str
    rows: tuple[str, ...] = ()


class MatrixTable(msgspec.Struct, frozen=True, kw_only=True):
    """The whole table: the content of `matrix.json`.

    Attributes:
        schema: The version of this format.
        system, on: The system and the environment.
        command: The command that made the table.
        usual: The safest value of every dimension. Rows show only what differs from it.
        guarantees: The columns, in order.
        seconds, jobs, runs: The wall-clock time, the number of processes and the total number of runs.
    """

    schema: int = 1
    system: str
    on: str
    command: str
    usual: dict[str, Setting] = {}
    guarantees: tuple[str, ...] = ()
    rows: tuple[MatrixRow, ...]
    statements: tuple[CheckedStatement, ...] = ()
    seconds: float = 0.0
    jobs: int = 1
    runs: int = 0

    def counts(self) -> dict[State, int]:
        """Count the observations in each state."""
        counts = Counter(observation.state for row in self.rows for observation in row.observations)
        return {state: counts[state] for state in STATES}

    def failures(self) -> list[RunReport]:
        """List the runs in which the environment or the harness failed."""
        return [run for row in self.rows for run in row.runs if run.outcome in FAILED]

    @property
    def exit_code(self) -> int:
        """1 when a promise is broken; else 255 when a run failed; else 2 when a promise was not decided; else 0."""
        counts = self.counts()
        if counts["broken"]:
            return 1
        if self.failures():
            return 255
        for row in self.rows:
            if any(observation.state == "untested" and observation.promise.holds for observation in row.observations):
                return 2
        return 0


def classify_promise(promise: Promise, broken: int, decided: int) -> State:
    """Classify a `promise`, given the number of runs that `decided` it and in how many it was `broken`."""
    if broken:
        return "broken" if promise.holds else "seen"
    if not decided:
        return "untested"
    return "held" if promise.holds else "not-seen"


def build_row(cell: Cell, runs: Sequence[RunReport]) -> MatrixRow:
    """Compare the promises of a cell with its runs."""
    figures = [run.figures for run in runs if run.figures is not None]
    troubles = dict.fromkeys(f"{run.outcome}: {run.reason}" for run in runs if run.reason)
    observations = tuple(_observe(guarantee, promise, runs) for guarantee, promise in cell.promises.items())
    unexplained = sorted({checker for run in runs for checker in run.unexplained})
    observations += tuple(_observe_unexplained(checker, runs) for checker in unexplained)
    combined = combine_figures(figures) if figures else None
    return MatrixRow(cell=cell, observations=observations, figures=combined, runs=tuple(runs), troubles=tuple(troubles))


def _observe_unexplained(checker: str, runs: Sequence[RunReport]) -> Observation:
    broken = [run for run in runs if checker in run.unexplained]
    return Observation(
        guarantee=checker,
        promise=NOT_ALLOWED,
        state="broken",
        broken=len(broken),
        decided=sum(checker in run.unexplained or _is_conclusive(run) for run in runs),
        repeat=broken[0].repeat,
        sentence=broken[0].unexplained[checker],
    )


def _observe(guarantee: str, promise: Promise, runs: Sequence[RunReport]) -> Observation:
    broken = [run for run in runs if run.answers.get(guarantee) == "invalid"]
    held = [run for run in runs if run.answers.get(guarantee) == "valid" and _is_conclusive(run)]
    decided = len(broken) + len(held)
    repeat = ""
    sentence = ""
    if runs:
        example = broken[0] if broken else runs[0]
        repeat = example.repeat
        sentence = example.sentences.get(guarantee, "")
    return Observation(
        guarantee=guarantee,
        promise=promise,
        state=classify_promise(promise, len(broken), decided),
        broken=len(broken),
        decided=decided,
        repeat=repeat,
        sentence=sentence,
    )


def _is_conclusive(run: RunReport) -> bool:
    """Whether a run without a violation counts in favour of a guarantee."""
    return run.tested and run.outcome not in FAILED
