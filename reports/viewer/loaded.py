"""Holds one run in memory, with the lookups that the viewer needs."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from splitbrain.history import History
from splitbrain.history.operations import pair
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.logs import TimedLogLine
from splitbrain.reports.html.operations import encode_errors, format_values, measure_times
from splitbrain.reports.html.timeline_data import MarkedAnomaly, list_examples, list_further_anomalies
from splitbrain.reports.rows import find_rows
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result


class LoadedAnomaly(NamedTuple):
    """An anomaly. `rows` are its operations, and `decisive_op` is the row that reveals it; None if it has none."""

    name: str
    guarantee: str
    sentence: str
    rows: list[int]
    decisive_op: int | None


class LoadedRun:
    """A run's verdict, counterexample, operations and logs.

    Attributes:
        history_error: Why the history cannot be read; "" if it can.
        start_ns, stop_ns, took_ns: int64, one for each operation, rounded to microseconds as on the HTML report. One
            without a response lasts to the end of the run, and its `took_ns` is negative.
        error, errors: A code for each operation, and the texts that the codes stand for.
        example_of: The first example that each row is part of.
        further: For each anomaly type, the rows of those that are not among the examples.
        anomaly_rows: The rows of all anomalies.
    """

    def __init__(
        self,
        result: Result,
        counterexample: Counterexample,
        history: History | None,
        logs: Sequence[TimedLogLine],
        history_error: str = "",
    ) -> None:
        self.result = result
        self.counterexample = counterexample
        self.logs = logs
        self.history_error = history_error
        self.operations = pair([]) if history is None else history.operations
        start_us, took_us = measure_times(self.operations, timed=True)
        self.start_ns = start_us * 1000
        self.took_ns = took_us * 1000
        self.end_ns = max(result.duration_ns, int((self.start_ns + self.took_ns).max(initial=1)))
        self.stop_ns = np.where(self.took_ns < 0, self.end_ns, self.start_ns + self.took_ns)
        self.error, self.errors = encode_errors(self.operations, np.arange(len(self.operations)))
        examples = list_examples(counterexample, list_anomalies(result))
        self.examples = [self._locate(anomaly) for anomaly in examples]
        self.further = [
            LoadedAnomaly(
                kind.name, kind.guarantee, kind.sentence, find_rows(self.operations, kind.ops), decisive_op=None
            )
            for kind in list_further_anomalies(counterexample, examples)
        ]
        self.anomaly_rows = [row for anomaly in (*self.examples, *self.further) for row in anomaly.rows]
        self.example_of = {row: example for example in reversed(self.examples) for row in example.rows}

    @cached_property
    def values(self) -> list[str]:
        """Every argument and result as JSON, by its code."""
        return format_values(self.operations.values)

    def find_row(self, index: int | None) -> int | None:
        """Return the row of the operation that this event invokes; None if it invokes none."""
        if index is None:
            return None
        rows = find_rows(self.operations, [index])
        return rows[0] if rows else None

    def _locate(self, anomaly: MarkedAnomaly) -> LoadedAnomaly:
        rows = find_rows(self.operations, anomaly.ops)
        decisive_op = self.find_row(anomaly.decisive_op)
        if decisive_op is None and rows:
            decisive_op = rows[-1]
        return LoadedAnomaly(
            name=anomaly.name,
            guarantee=anomaly.guarantee,
            sentence=anomaly.sentence,
            rows=rows,
            decisive_op=decisive_op,
        )
