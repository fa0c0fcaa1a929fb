"""Counts the results of a campaign, and derives its exit code. The memory does not grow with the number of runs."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.archive.manifests import write_exit_code
from splitbrain.archive.store import Run
from splitbrain.base import shutdown
from splitbrain.base.errors import SplitbrainError
from splitbrain.base.words import format_outcome_count
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.statistics import describe_rate
from splitbrain.verdicts.verdict import FAILED, INTERRUPTED_CODE, are_enough_decided

AS_EXPECTED_CODE: Final = 0
UNEXPECTED_CODE: Final = 1
INCONCLUSIVE_CODE: Final = 2
FAILED_CODE: Final = 255
URGENCY: Final = (AS_EXPECTED_CODE, INCONCLUSIVE_CODE, FAILED_CODE, UNEXPECTED_CODE)
"""The exit codes, the most urgent last: one violation counts, however many other runs failed."""


@dataclass
class RunTally:
    """Counts of runs.

    Attributes:
        decided: The runs that reached a verdict. Untested, inconclusive and failed runs did not.
        unexpected: The runs that contradict what was expected of them.
    """

    outcomes: Counter[str] = field(default_factory=Counter)
    decided: int = 0
    unexpected: int = 0

    @property
    def runs(self) -> int:
        return self.outcomes.total()

    @property
    def failed(self) -> int:
        """How many runs crashed or hung."""
        return sum(self.outcomes[outcome] for outcome in FAILED)

    def add(self, result: WorkerResult[Any]) -> None:
        """Count one run."""
        self.outcomes[result.outcome] += 1
        if result.is_decided:
            self.decided += 1
        if result.is_unexpected:
            self.unexpected += 1

    def find_exit_code(self, enough: int = 0) -> int:
        """Return 1 for an unexpected outcome; else 255 if a run failed; else 2 if too few runs were decided; else 0.

        Args:
            enough: How many runs must be decided; 0 for half of them.
        """
        if self.unexpected:
            return UNEXPECTED_CODE
        if self.failed:
            return FAILED_CODE
        if enough:
            has_evidence = self.decided >= enough
        else:
            has_evidence = are_enough_decided(self.decided, self.runs)
        return AS_EXPECTED_CODE if has_evidence else INCONCLUSIVE_CODE

    def format_outcomes(self) -> str:
        """Format the counts: "2 untested, 10 valid"."""
        return ", ".join(format_outcome_count(count, outcome) for outcome, count in sorted(self.outcomes.items()))

    def describe_rate(self) -> str:
        """Describe how often such runs contradict what is expected, with the confidence interval."""
        return describe_rate(self.unexpected, max(self.decided, self.unexpected))


@dataclass
class CampaignResult:
    """The totals and the exit code of a campaign.

    Attributes:
        total: All runs.
        directory: Its own directory in the store, if it has one.
        workers: The maximum number of concurrent runs.
        manifest: The directory of its manifest.
        made: The directories that should have a record, relative to the store.
        unindexed: How many saved runs are missing from the index, because it could not be written.
        is_interrupted: Whether Ctrl-C or SIGTERM ended it early.
        error: What else ended it early or kept it from writing a report, such as a full disk.
    """

    total: RunTally = field(default_factory=RunTally)
    directory: Run | None = None
    workers: int = 0
    manifest: Run | None = None
    made: list[str] = field(default_factory=list)
    unindexed: int = 0
    is_interrupted: bool = False
    error: SplitbrainError | None = None

    @property
    def is_complete(self) -> bool:
        return not self.is_interrupted and self.error is None

    @property
    def exit_code(self) -> int:
        """The exit code for all runs together; 0 if there were none."""
        return self.total.find_exit_code() if self.total.runs else AS_EXPECTED_CODE

    def final_exit_code(self, exit_code: int | None = None) -> int:
        """Return the code with which the process will exit after `finish(exit_code)`, even if that raises."""
        code = self.exit_code if exit_code is None else exit_code
        if code == UNEXPECTED_CODE:  # no later failure hides a violation
            return code
        if self.is_interrupted:
            return INTERRUPTED_CODE
        return code if self.error is None else self.error.exit_code

    def finish(self, exit_code: int | None = None) -> int:
        """Finish a command that has printed its results, and put its exit code on the manifest.

        Args:
            exit_code: Replaces `self.exit_code`, where the command knows more: findings that are known, for example.

        Raises:
            KeyboardInterrupt, SplitbrainError: The campaign ended early. After Ctrl-C, a violation still gives 1.
        """
        code = self.exit_code if exit_code is None else exit_code
        if code == UNEXPECTED_CODE:
            shutdown.exit_code = UNEXPECTED_CODE  # no later error may hide it
        if self.manifest is not None and self.error is None:
            write_exit_code(self.manifest, code)
        if self.is_interrupted:
            raise KeyboardInterrupt
        if self.error is not None:
            raise self.error
        return code


def pick_most_urgent(*exit_codes: int) -> int:
    """Combine exit codes; 0 for none.

    >>> pick_most_urgent(2, 255), pick_most_urgent(255, 1), pick_most_urgent()
    (255, 1, 0)
    """
    return max(exit_codes, key=URGENCY.index, default=AS_EXPECTED_CODE)
