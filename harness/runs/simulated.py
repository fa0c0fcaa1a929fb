"""The old entry of searches, on top of `execute`. It goes as soon as nothing imports it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.archive.store import Run
from splitbrain.harness.environments.simulation.recording import Recording
from splitbrain.harness.history import History
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import Anomaly, flat
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness.moments import Memory
from splitbrain.harness.runs.cost import limit_s
from splitbrain.harness.runs.execute import execute, scratch_folder
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.resolve import resolve


@dataclass(frozen=True, repr=False)
class Judged:
    """A finished run and its verdict.

    Attributes:
        plan: What was run.
        result: The verdict; None if the run itself failed, and `failure` says why.
        history: What was recorded.
        exact: The plan with all faults and operations listed.
        digest: A hash of everything that happened on the event loop.
        history_digest: A hash of the history's bytes.
        logs: The lines of each node's log.
        started_ns: The nodes' clock when the history began.
        recording: Everything that happened, with `record`.
        memory: Which random numbers were drawn when, if the plan's world notes them (`randomness/moments.py`).
    """

    plan: Plan
    result: Result | None
    failure: str = ""
    history: History | None = None
    exact: Plan | None = None
    digest: str = ""
    history_digest: str = ""
    logs: Mapping[str, Sequence[str]] = field(default_factory=dict)
    started_ns: int = 0
    recording: Recording | None = None
    memory: Memory = field(default_factory=dict)

    def __repr__(self) -> str:
        outcome = self.result.outcome if self.result else f"failed: {self.failure}"
        return f"<run of {self.plan.system} with seed {self.plan.seed}: {outcome}>"

    def anomalies(self) -> list[Anomaly]:
        """All anomalies, those with the fewest operations first."""
        verdicts = flat(self.result.verdicts) if self.result is not None else ()
        anomalies = [anomaly for verdict in verdicts if verdict.answer == "invalid" for anomaly in verdict.anomalies]
        return sorted(anomalies, key=lambda each: (len(each.ops), len(each.sentence), each.guarantee, each.name))

    def broken(self) -> frozenset[tuple[str, str]]:
        """Guarantee and name of every anomaly. A shrunk run must still show one of them."""
        return frozenset((anomaly.guarantee, anomaly.name) for anomaly in self.anomalies())


def run_judged(
    plan: Plan,
    *,
    system: Any = None,
    workload: Any = None,
    keep: Run | None = None,
    budget_s: float | None = None,
    on_cluster: Any = None,
    branches: Any = None,  # noqa: ARG001
    record: bool = False,
    watcher: Any = None,
) -> Judged:
    """Run a plan and judge what it recorded."""
    observer: Any = Observer()
    if on_cluster is not None:
        observer.on_cluster = on_cluster
    if watcher is not None:
        observer.on_phase = watcher.phase
    with scratch_folder() as folder:
        done = execute(
            resolve(plan, system=system, workload=workload),
            keep.path if keep else folder,
            [observer],
            record="everything" if record else "nothing",
            processor_limit_s=budget_s or limit_s(plan),
        )
    if done.exact is None:
        return Judged(plan, None, done.result.reason)
    names = ("history", "exact", "digest", "history_digest", "logs", "started_ns", "recording", "memory")
    return Judged(plan, done.result, **{name: getattr(done, name) for name in names})
