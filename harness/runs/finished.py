"""`FinishedRun`, the value that `execute` returns to commands, campaigns and Python tests."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.base import output
from splitbrain.observations.servers import Servers, read_servers
from splitbrain.verdicts.verdict import Anomaly, Outcome, flatten_verdicts

if TYPE_CHECKING:
    from splitbrain.archive.store import Run
    from splitbrain.harness.planning.test import Test
    from splitbrain.history import History
    from splitbrain.interfaces.recording import Recording
    from splitbrain.plan import Plan
    from splitbrain.plan.script import FileOperation
    from splitbrain.verdicts.result import Result


@dataclass(frozen=True, repr=False)
class FinishedRun:
    """A run and its verdict. Everything but `run` is in memory, and stays valid when the directory is removed.

    Attributes:
        run: The directory that it wrote to.
        result: The verdict. If the run itself failed, its outcome is "infrastructure" or "harness".
        history: The recorded history; None if nothing was, or if the run exceeded its CPU time.
        exact: The plan with all faults and operations listed; None if the run failed.
        started_ns: The environment's clock when the history began.
        file_operations: The servers' file system calls in the main phase, rarest first; empty unless the plan traces
            files.
        crashed_in: The phases in which a server was crashed (`faults/phases.py`).
        find_directory: Returns the directory with the run's HTML report, for the message of a failed assertion; None
            without one.

    Only a simulated run has these:
        digest: A hash of everything that happened on the event loop.
        history_digest: A hash of the history's bytes.
        logs: The lines of each node's log.
        recording: What `execute` was asked to record.
    """

    test: Test
    run: Run
    result: Result
    history: History | None = None
    exact: Plan | None = None
    started_ns: int = 0
    file_operations: tuple[FileOperation, ...] = ()
    crashed_in: frozenset[str] = frozenset()
    find_directory: Callable[[], Path] | None = field(default=None, compare=False)
    digest: str = ""
    history_digest: str = ""
    logs: Mapping[str, Sequence[str]] = field(default_factory=dict)
    recording: Recording | None = None

    def __repr__(self) -> str:
        return f"<run of {self.result.title} with seed {self.plan.seed}: {self.result.outcome}>"

    @property
    def plan(self) -> Plan:
        return self.test.plan

    @cached_property
    def servers(self) -> Servers | None:
        """The harness's observations of the servers; None if the history lacks its end."""
        return None if self.history is None else read_servers(self.history.fault_events)

    def anomalies(self) -> list[Anomaly]:
        """Return all anomalies, those with the fewest operations first. A run without any may still be untested."""

        def simplest_first(anomaly: Anomaly) -> tuple[int, int, str, str]:
            return len(anomaly.ops), len(anomaly.sentence), anomaly.guarantee, anomaly.name

        anomalies: list[Anomaly] = []
        for verdict in flatten_verdicts(self.result.verdicts):
            if verdict.answer == "invalid":
                anomalies += verdict.anomalies
        return sorted(anomalies, key=simplest_first)

    def assert_valid(self) -> None:
        """Raise AssertionError unless the run is valid: it tested something, and every guarantee held."""
        __tracebackhide__ = True  # pytest shows the caller instead
        self._assert_outcome_in("valid")

    def assert_no_violation(self) -> None:
        """Raise AssertionError if the run violated a guarantee or did not reach its end. It may be untested.

        This is for a shrunk plan, which may do too little to be valid. Any other test wants `assert_valid`.
        """
        __tracebackhide__ = True
        self._assert_outcome_in("valid", "untested", "inconclusive")

    def _assert_outcome_in(self, *accepted: Outcome) -> None:
        __tracebackhide__ = True
        if self.result.interrupted or self.result.outcome not in accepted:
            raise AssertionError(self.describe())

    def saved_in(self, directory: Path) -> FinishedRun:
        """Return a copy of the run whose HTML report is in this directory."""
        return replace(self, find_directory=lambda: directory)

    def describe(self) -> str:
        """Return the outcome, an example of each anomaly type, and the path of the HTML report."""
        result = self.result
        outcome = "interrupted" if result.interrupted else result.outcome
        lines = [f"{outcome}: {result.headline}"]
        if result.reason:
            lines.append(result.reason)
        first_of_each_kind: dict[str, str] = {}
        for anomaly in self.anomalies():
            first_of_each_kind.setdefault(anomaly.name, anomaly.sentence)
        lines += [f"{name}: {sentence}" for name, sentence in first_of_each_kind.items()]
        lines.append(f"({result.title}, seed {self.plan.seed})")
        if self.find_directory is not None:
            lines.append(f"report: {self.find_directory() / 'report.html'}")
        return output.escape_multiline("\n".join(lines))


class RunInterrupted(KeyboardInterrupt):
    """Ctrl-C or SIGTERM ended a run early. The cluster is removed, and what was recorded is checked.

    Attributes:
        finished: The run, for a caller that wants to save it before it stops.
    """

    def __init__(self, finished: FinishedRun) -> None:
        super().__init__()
        self.finished = finished

    def __reduce__(self) -> tuple[Any, ...]:
        """Reach another process as a plain KeyboardInterrupt: a run cannot be pickled."""
        return KeyboardInterrupt, ()
