"""One run of a hunt: its plan with the faults of a template, and what it showed of the cluster."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import ClassVar

import msgspec

from splitbrain.harness.base import clock
from splitbrain.harness.campaigns.cases import Case, CaseResult, Workbench
from splitbrain.harness.campaigns.explore import templates
from splitbrain.harness.campaigns.explore.states import Sampler, abstract_states, circumstances
from splitbrain.harness.environments.simulation.compare import compare
from splitbrain.harness.history.verdict import FAILED
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.randomness.streams import Streams
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.resolve import resolve
from splitbrain.harness.shrink import edits

AnomalyKey = tuple[str, str]
"""The guarantee and the name of an anomaly."""


@dataclass(frozen=True, kw_only=True)
class Explored:
    """What a run of a hunt showed.

    Attributes:
        anomalies: For each kind, the sentence of the anomaly with the fewest operations.
        headlines: For each kind, what reports call it.
        states: The abstract states that were reached.
        circumstances: (fault kind, role of its target, phase of the cluster) for each fault.
        compared: Whether the run was repeated.
        differs: How the repeated run differed; "" if it didn't.
        processor_ns: Processor time.
    """

    anomalies: dict[AnomalyKey, str] = field(default_factory=dict)
    headlines: dict[AnomalyKey, str] = field(default_factory=dict)
    states: frozenset[str] = frozenset()
    circumstances: frozenset[tuple[str, str, str]] = frozenset()
    compared: bool = False
    differs: str = ""
    processor_ns: int = 0


@dataclass(frozen=True, kw_only=True)
class HuntCase(Case[Explored]):
    """One run of a hunt. Its plan lists its faults.

    Attributes:
        template: Where the faults come from, for the statistics.
        twice: Whether to repeat the run, and compare.
        wants_failures: Whether the hunt still has room for any failure.
        known: The kinds of anomaly that it has runs of. One with another kind is kept in any case. None if the
            hunt keeps no runs.
    """

    template: str = ""
    twice: bool = False
    wants_failures: bool = False
    known: frozenset[AnomalyKey] | None = None

    is_always_kept: ClassVar[bool] = False

    def make(self, bench: Workbench) -> CaseResult[Explored]:
        began_ns = clock.processor_ns()
        sampler = Sampler()
        finished = bench.execute(resolve(self.plan), [sampler], is_search=True)
        if finished.history is None or finished.result.outcome in FAILED:
            return bench.conclude(finished, Explored(), is_worth_keeping=self.known is not None)

        differs = _describe_difference(finished, bench) if self.twice else ""
        anomalies: dict[AnomalyKey, str] = {}
        for anomaly in finished.anomalies():
            anomalies.setdefault((anomaly.guarantee, anomaly.name), anomaly.sentence)
        events = finished.history.events
        recovering_ns = round(2e9 * edits.unit_s(self.plan))
        explored = Explored(
            anomalies=dict(sorted(anomalies.items())),
            headlines=_find_headlines(finished, anomalies),
            states=abstract_states(sampler.snapshots, events, finished.started_ns),
            circumstances=circumstances(sampler.snapshots, events, finished.started_ns, recovering_ns),
            compared=self.twice,
            differs=differs,
            processor_ns=clock.processor_ns() - began_ns,
        )
        is_new = self.known is not None and not self.known.issuperset(anomalies)
        is_wanted = finished.result.outcome == "violation" and (self.wants_failures or is_new)
        return bench.conclude(finished, explored, is_worth_keeping=is_wanted)


def _find_headlines(finished: FinishedRun, kinds: Iterable[AnomalyKey]) -> dict[AnomalyKey, str]:
    from splitbrain.reports.story.kinds import kind_of

    verdicts = finished.result.verdicts
    return {(guarantee, name): kind_of(name, guarantee, verdicts).headline for guarantee, name in kinds}


def with_template(plan: Plan, template: str) -> Plan:
    """Return the plan with a list of faults that its seed draws from a template, and from its other kinds of faults."""
    random = Streams(plan.seed).stream("templates")
    draw = templates.Draw(plan.node_names(), edits.unit_s(plan), plan.time_limit_s, random)
    kinds = [kind for kind in plan.nemesis if random.random() < 0.7]
    listed = edits.with_faults(plan, templates.swarm(template, kinds, draw))
    return msgspec.structs.replace(listed, combine=True, world=_choose_scheduler(plan))


def _choose_scheduler(plan: Plan) -> dict[str, Setting]:
    """The plan's world. If it names no scheduler, a fifth of the seeds use PCT, two fifths a random order."""
    if "scheduler" in plan.world:
        return plan.world
    random = Streams(plan.seed).stream("scheduler")
    scheduler = random.choice(("pct", "random", "random", "fifo", "fifo"))
    depth = {"pct_depth": random.choice((2, 3, 4))} if scheduler == "pct" else {}
    return {**plan.world, "scheduler": scheduler, **depth}


def _describe_difference(first: FinishedRun, bench: Workbench) -> str:
    """Repeat a run. Returns a sentence about the first difference; "" if the two are equal."""
    second = bench.repeat(first)
    if (first.digest, first.history_digest) == (second.digest, second.history_digest):
        return ""
    if first.history is not None and second.history is not None:
        for event, other in zip(first.history.events, second.history.events, strict=False):
            if event != other:
                events = [f"{op.type} {op.f} at {op.time} ns" for op in (event, other)]
                return f"event {event.index} is {events[0]} in the first run, {events[1]} in the second"
    # The histories are equal, but not what happened on the loop: two more runs, recorded this time, show where.
    again = bench.repeat(first, "everything").recording
    once_more = bench.repeat(first, "everything").recording
    difference = compare(again, once_more) if again is not None and once_more is not None else None
    if difference is not None:
        return "; ".join(line.strip() for line in str(difference).splitlines()[:3])
    return "the histories are equal as far as both go, but what happened on the loop differs"
