"""Checks that a simulated run can be repeated. Without equal runs, nothing can be replayed or shrunk.

Two runs of one plan differ if the system under test reads the real time or real randomness, or if the simulation has a
bug.
"""

from __future__ import annotations

from dataclasses import replace

from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.environments.simulation.compare import compare
from splitbrain.harness.runs.execute import check_remains, execute, scratch_directory
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.verdicts.verdict import FAILED


def run_again(first: FinishedRun) -> FinishedRun:
    """Repeat a run that recorded everything. Return the first run, marked as failed if the second one differs."""
    if first.recording is None or first.result.outcome in FAILED:
        return first
    with scratch_directory() as directory:
        second = execute(first.test, directory, record="everything")
    difference = _describe_difference(first, second)
    first.run.log("run-twice", equal=not difference)
    if not difference:
        return first
    failure = Failure("harness", f"Two runs of the same plan differ. {difference}")
    return replace(first, result=check_remains(first.test, first.run, failure).result)


def _describe_difference(first: FinishedRun, second: FinishedRun) -> str:
    """Say where two runs first differ; "" if they are identical."""
    assert first.recording is not None
    if second.recording is None:
        return f"The second one failed: {second.result.reason}"
    first_difference = compare(first.recording, second.recording)
    if first_difference is not None:
        return str(first_difference)
    if first.digest != second.digest or first.history_digest != second.history_digest:
        return "The events are equal, but not their content."
    return ""
