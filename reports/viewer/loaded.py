"""One run in memory, with the lookups that the viewer needs."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from splitbrain.harness.history import History
from splitbrain.harness.history.operations import pair
from splitbrain.harness.history.result import Result
from splitbrain.reports.html.operations import encode_errors, format_values, measure_times
from splitbrain.reports.html.page import list_examples
from splitbrain.reports.rows import find_rows
from splitbrain.reports.story import Story
from splitbrain.reports.story.logs import TimedLogLine
from splitbrain.reports.summary import list_findings


class LoadedAnomaly(NamedTuple):
    """An anomaly. `rows` are its operations, and `culprit` is the row that gives it away; None if it has none."""

    name: str
    guarantee: str
    sentence: str
    rows: list[int]
    culprit: int | None


class LoadedRun:
    """A run's verdict, story, operations and logs.

    Attributes:
        trouble: Why the history cannot be read; "" if it can.
        start_ns, stop_ns, took_ns: One for each operation, in whole microseconds as on the page. An operation without
            an answer lasts to the end of the run, and its `took_ns` is negative.
        error, errors: A code for each operation, and the texts that the codes stand for.
        example_of: The first anomaly that each row is part of.
    """

    def __init__(
        self, result: Result, story: Story, history: History | None, logs: Sequence[TimedLogLine], trouble: str = ""
    ) -> None:
        self.result = result
        self.story = story
        self.logs = logs
        self.trouble = trouble
        self.operations = pair([]) if history is None else history.operations
        self.start_ns, self.took_ns = (column * 1000 for column in measure_times(self.operations, True))
        self.end_ns = max(result.duration_ns, int((self.start_ns + self.took_ns).max(initial=1)))
        self.stop_ns = np.where(self.took_ns < 0, self.end_ns, self.start_ns + self.took_ns)
        self.error, self.errors = encode_errors(self.operations, np.arange(len(self.operations)))
        self.examples: list[LoadedAnomaly] = []
        for anomaly in list_examples(story, list_findings(result)):
            rows = find_rows(self.operations, anomaly["ops"])
            culprit = self.find_row(anomaly["culprit"])
            culprit = rows[-1] if culprit is None and rows else culprit
            self.examples.append(
                LoadedAnomaly(anomaly["name"], anomaly["guarantee"], anomaly["sentence"], rows, culprit)
            )
        self.example_of = {row: example for example in reversed(self.examples) for row in example.rows}

    @cached_property
    def values(self) -> list[str]:
        """Every argument and result as JSON, by its code."""
        return format_values(self.operations.values)

    def find_row(self, index: int | None) -> int | None:
        """The row of the operation that an event of the history invokes."""
        return None if index is None else next(iter(find_rows(self.operations, [index])), None)
