"""Makes the runs that known anomalies still lack. Each anomaly has one run at a time, but several run in parallel."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import clock
from splitbrain.harness.campaigns.cases import Case, CaseResult, Expect
from splitbrain.harness.campaigns.known_anomalies.results import AnomalyResults, Trial, write_trials
from splitbrain.harness.campaigns.runner import Campaign
from splitbrain.harness.plan import Plan
from splitbrain.harness.publishing.records import read_story
from splitbrain.harness.verdicts.verdict import FAILED, flatten_verdicts


@dataclass(frozen=True, kw_only=True)
class AnomalyCase(Case[None]):
    """An attempt to show the anomaly `name`, or a run of its control. `arguments` go to `splitbrain run`."""

    arguments: str


class AnomaliesCampaign(Campaign):
    """Completes the results of known anomalies, and stores each trial at once.

    Args:
        unfinished: The anomalies that lack runs.
        plans: The plan for each of their commands, by its arguments.
        store: Where the results are kept.
        on_done: Called when an anomaly needs no further run, with "", or when a run failed, with the reason.
    """

    def __init__(
        self,
        unfinished: Sequence[AnomalyResults],
        plans: Mapping[str, Plan],
        store: Path,
        on_done: Callable[[AnomalyResults, str], None],
    ) -> None:
        self._by_name = {results.entry.name: results for results in unfinished}
        self._waiting = deque(unfinished)
        self._plans = plans
        self._store = store
        self._on_done = on_done

    def next_case(self) -> AnomalyCase | None:
        if not self._waiting:
            return None
        results = self._waiting.popleft()
        next_run = results.next_run()
        assert next_run is not None, "only an anomaly that lacks a run waits"
        arguments, seed = next_run
        is_attempt = arguments == results.entry.run
        return AnomalyCase(
            name=results.entry.name,
            plan=msgspec.structs.replace(self._plans[arguments], seed=seed),
            expect=Expect.SHOWS if is_attempt else Expect.HOLDS,
            arguments=arguments,
        )

    def add(self, case: AnomalyCase, result: CaseResult[None]) -> None:
        results = self._by_name[case.name]
        assert result.run is not None, "every run is kept"
        if result.outcome in FAILED:  # it says nothing about the product, so it uses up no attempt
            self._on_done(results, f"{result.reason.rstrip('.')}. See {result.run.path}.")
            return
        trial = Trial(
            arguments=case.arguments,
            seed=case.plan.seed,
            date=clock.utc_now().date(),
            duration_s=round(sum(seconds for _, seconds in result.run.durations())),
            outcome=result.outcome,
            reason=result.reason,
            findings=_describe_findings(result.run),
            run=f"{result.run.path.parent.name}/{result.run.run_id}",
        )
        results.trials.append(trial)
        write_trials(self._store, results)
        if results.next_run() is None:
            self._on_done(results, "")
        else:
            self._waiting.appendleft(results)


def _describe_findings(run: Run) -> dict[str, str]:
    """Describe each kind of anomaly: with the report's count where it has one, else with the first example."""
    story = read_story(run)
    findings = {group.name: group.text for group in story.groups} if story else {}
    for verdict in flatten_verdicts(run.result().verdicts):
        if verdict.answer == "invalid":
            for anomaly in verdict.anomalies:
                findings.setdefault(anomaly.name, anomaly.sentence.rstrip("."))
    return findings
