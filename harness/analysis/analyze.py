"""Turns a history into a result. Runs, `splitbrain check` and Python tests all call `analyze`, so they agree.

result = analyze(history, [Linearizability("register")], Budget(10))
result.outcome
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from splitbrain.checkers.core.compose import check_all
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.checkers.core.symptoms import with_symptoms
from splitbrain.checkers.core.unknown_writes import drop_explained_anomalies
from splitbrain.harness.analysis import results
from splitbrain.harness.analysis.verification import verify_verdicts
from splitbrain.harness.health.activity import Coverage
from splitbrain.harness.health.availability import Availability
from splitbrain.harness.health.corrupt_values import check_integrity
from splitbrain.harness.health.statistics import Statistics
from splitbrain.history import History
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.plan import Thresholds
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.analysis.run_facts import RunFacts


def analyze(
    history: History,
    checkers: Sequence[Checker],
    budget: Budget,
    run: RunFacts | None = None,
    *,
    named: Sequence[str] = (),
    title: str = "",
    verify: str = "quick",
) -> Result:
    """Run the checkers, verify their certificates, apply the exemptions, and decide the outcome.

    Args:
        budget: The time limit for all checkers and verifiers together.
        run: The run's plan and observations, if splitbrain recorded the history. Then the servers, the logs and the
            guarantees are checked too, and whether the run tested what it was meant to.
        named: The guarantees that the user asked for. Unless each was tested, the result is not valid.
        title: The title of the result, such as the name of the file. A run has the title of its plan.
        verify: How many certificates to verify: "quick", "all" or "none". See `verify_verdicts`.

    Returns:
        A verdict for each checker, and their combined `outcome`. A checker that runs out of time does not raise: its
        verdict is "unknown".
    """
    verdicts = check_all(history, [*checkers, *_choose_extra_checkers(run)], budget)
    if run is None:
        verdicts = [drop_explained_anomalies(history, verdict) for verdict in verdicts]
    verifiers = checkers if run is None else [*checkers, *run.log_checkers]
    verdicts = verify_verdicts(history, verdicts, verifiers, budget, verify, is_run=run is not None)
    checkers_by_name = {checker.info.name: checker for checker in checkers}
    verdicts = [with_symptoms(history, verdict, checkers_by_name.get(verdict.checker), budget) for verdict in verdicts]

    # From here on, verdicts are only added, and never edited.
    if corruption := check_integrity(history):
        verdicts.append(corruption)
    if run is not None:
        from splitbrain.harness.analysis.run_result import build_run_result  # it loads what runs need

        return build_run_result(history, verdicts, run, checkers, budget, named)
    why_untested = Coverage().check(history, Budget()).reason
    return results.build_history_result(
        history, verdicts, assess_faults(history), title=title, why_untested=why_untested, named=named
    )


def _choose_extra_checkers(run: RunFacts | None) -> list[Checker]:
    """Choose the checkers of statistics and logs, and of availability if a run has faults or thresholds."""
    if run is None:
        return [Statistics()]
    thresholds = run.plan.thresholds
    if not run.plan.nemesis and thresholds == Thresholds():
        return [*run.log_checkers, Statistics()]
    availability = Availability(thresholds.success_share_min, thresholds.unavailable_s_max)
    return [*run.log_checkers, availability, Statistics()]
