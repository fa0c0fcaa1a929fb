"""Makes the runs of a table of promises, several at the same time, in any environment.

    for index, report in run_trials([Trial(plan, ("durability",), Path("store/…/runs"))], jobs=2):
        ...

Only runs that broke a promise, or that failed, are kept.

Limits: if the system under test hangs in code that never awaits, so does its process.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from concurrent.futures import as_completed
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.archive.store import Run, create_run
from splitbrain.harness.base.workers import workers
from splitbrain.harness.environments.ledger import temporary_folder
from splitbrain.harness.history.reader import read_history
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import answers_by_guarantee, flat
from splitbrain.harness.interfaces.matrix.figures import measure
from splitbrain.harness.interfaces.matrix.table import RunReport
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs import keep
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.resolve import resolve


@dataclass(frozen=True)
class Trial:
    """One run to make.

    Attributes:
        plan: What to run, with all options.
        promised: The guarantees that must hold.
        keep: The folder for runs that broke one of them, or that failed.
    """

    plan: Plan
    promised: tuple[str, ...]
    keep: Path


def run_trials(trials: Sequence[Trial], jobs: int) -> Iterator[tuple[int, RunReport]]:
    """Run them all; yields index and report of each when it ends. With one job they run in this process."""
    if jobs == 1 or len(trials) == 1:
        yield from enumerate(map(run_trial, trials))
        return
    with workers(min(jobs, len(trials))) as pool:
        indexes = {pool.submit(run_trial, trial): index for index, trial in enumerate(trials)}
        for future in as_completed(indexes):
            yield indexes[future], future.result()


def run_trial(trial: Trial) -> RunReport:
    """Make one run, judge it, and say what it showed."""
    with temporary_folder() as folder:
        run = create_run(folder, trial.plan)
        return _report(trial, run, execute(resolve(trial.plan), run.path).result)


def _report(trial: Trial, run: Run, result: Result) -> RunReport:
    from splitbrain.checkers.coverage import Coverage
    from splitbrain.checkers.protocol import Budget

    history = read_history(run.history_path) if run.history_path.exists() else None
    coverage = Coverage(faults=trial.plan.nemesis, nodes=trial.plan.nodes)
    answers = answers_by_guarantee(result.verdicts)
    broken = [verdict for verdict in flat(result.verdicts) if verdict.answer == "invalid"]
    failed = result.outcome in ("infrastructure", "harness")
    keep = failed or any(answers.get(guarantee) == "invalid" for guarantee in trial.promised)
    return RunReport(
        seed=trial.plan.seed,
        outcome=result.outcome,
        tested=history is not None and coverage.check(history, Budget(60.0)).answer == "valid",
        reason=result.reason,
        answers=answers,
        sentences={
            guarantee: verdict.anomalies[0].sentence if verdict.anomalies else verdict.summary
            for verdict in broken
            for guarantee in verdict.guarantees
        },
        repeat=result.repeat,
        figures=measure(history, result) if history is not None else None,
        kept=_keep(trial, run, result) if keep else "",
    )


def _keep(trial: Trial, run: Run, result: Result) -> str:
    """Write the reports, and move the run's directory to where it stays."""
    keep.write_result(run, result)
    run.pack_history()
    target = trial.keep / run.run_id
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.move(run.path, target)
    return str(target)
