"""One run of an exploration. Tasks and findings are plain data, so runs can be made in any process, on any machine.

finding, *branches = explore_whole(Task(plan, template="isolate-leader"))
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.harness.base import clock
from splitbrain.harness.campaigns.explore import templates
from splitbrain.harness.campaigns.explore.boundaries import Boundary, Counter, golden
from splitbrain.harness.campaigns.explore.branches import Branches, turned
from splitbrain.harness.campaigns.explore.mutation import Corpus
from splitbrain.harness.campaigns.explore.states import Sampler, abstract_states, circumstances
from splitbrain.harness.environments.simulation.branching import BranchReport
from splitbrain.harness.environments.simulation.compare import compare
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.plan import Plan, Setting
from splitbrain.harness.plan.script import PlannedFault
from splitbrain.harness.randomness.streams import Streams
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.harness.shrink import edits


class Task(msgspec.Struct, frozen=True):
    """One run to make.

    Attributes:
        plan: What to run, with its seed.
        kinds: Kinds of faults that it may have.
        template: Draws its faults; "" if the plan lists them.
        twice: Whether to repeat the run, and compare.
        branches: How many branches go on from each promising moment.
        label: Without a template, what kind of run it is.
    """

    plan: Plan
    kinds: tuple[str, ...] = ()
    template: str = ""
    twice: bool = False
    branches: int = 0
    label: str = ""


class Found(msgspec.Struct, frozen=True):
    """One anomaly of a run."""

    guarantee: str
    name: str
    sentence: str


class Finding(msgspec.Struct, frozen=True):
    """The result of one run.

    Attributes:
        plan: What was run, all faults listed.
        template: The task's template, or its label.
        outcome, reason: As in a result.
        anomalies: One of each kind.
        states: The abstract states that were reached.
        circumstances: (fault kind, role of its target, phase of the cluster) for each fault.
        compared: Whether the run was repeated.
        differs: How the repeated run differed; "" if it didn't.
        processor_ns: Processor time.
        branch: Which branch of the run this is; "" for the run itself.
        digests: The digests of the event loop and of the history.
    """

    plan: Plan
    template: str
    outcome: str
    reason: str = ""
    anomalies: tuple[Found, ...] = ()
    states: frozenset[str] = frozenset()
    circumstances: frozenset[tuple[str, str, str]] = frozenset()
    compared: bool = False
    differs: str = ""
    processor_ns: int = 0
    branch: str = ""
    digests: tuple[str, str] = ("", "")


def explore_some(tasks: Sequence[Task]) -> list[Finding]:
    """Run the tasks in order. Each run's finding is followed by those of its branches."""
    return [finding for task in tasks for finding in explore_whole(task)]


def explore_whole(task: Task) -> list[Finding]:
    """Make a run and judge it; then the same for all its branches."""
    began_ns = clock.processor_ns()
    plan = _plan_task(task)
    sampler = Sampler(_now_ns)

    def encode(judged: Judged) -> bytes:  # in a branch, whose processor time counts from the fork
        return msgspec.msgpack.encode(_make_finding(task, judged.plan, judged, sampler, "", 0))

    branches = Branches(task.branches, encode) if task.branches else None

    def begin(cluster: Cluster) -> None:
        sampler.begin(cluster)
        if branches is not None:
            branches.watch(cluster)

    judged = run_judged(plan, on_cluster=begin, branches=branches)
    differs = _describe_difference(judged, run_judged(plan)) if task.twice else ""
    finding = _make_finding(task, plan, judged, sampler, differs, began_ns)
    return [
        finding,
        *(_receive_branch(task, plan, report) for report in (branches.reports if branches is not None else ())),
    ]


def _receive_branch(task: Task, plan: Plan, report: BranchReport) -> Finding:
    """The finding that a branch sent. With `twice`, the branch is run again from the beginning, and compared."""
    branch = report.turn.salt
    if report.data is None:
        return Finding(turned(plan, report.turn), task.template or task.label, "harness", report.why, branch=branch)
    finding = msgspec.msgpack.decode(report.data, type=Finding)
    finding = msgspec.structs.replace(finding, branch=branch, compared=task.twice)
    again = run_judged(finding.plan) if task.twice else None
    if again is None or (again.digest, again.history_digest) == finding.digests:
        return finding
    return msgspec.structs.replace(
        finding, differs="the branch differs when it is run from the start instead of forked"
    )


def _plan_task(task: Task) -> Plan:
    if not task.template:
        return task.plan
    draw = _make_draw(task.plan, "templates")
    kinds = [kind for kind in task.kinds if draw.random.random() < 0.7]
    return _with_faults(task.plan, templates.swarm(task.template, kinds, draw))


def mutated(plan: Plan, corpus: Corpus) -> Plan:
    """The plan with a schedule derived from the corpus by the plan's seed."""
    return _with_faults(plan, corpus.mutant(_make_draw(plan, "mutants")))


def _make_draw(plan: Plan, stream: str) -> templates.Draw:
    random = Streams(plan.seed).stream(stream)
    return templates.Draw(plan.node_names(), edits.unit_s(plan), plan.time_limit_s, random)


def _with_faults(plan: Plan, faults: Sequence[PlannedFault]) -> Plan:
    return msgspec.structs.replace(edits.with_faults(plan, faults), combine=True, world=_choose_scheduler(plan))


def _choose_scheduler(plan: Plan) -> dict[str, Setting]:
    """The plan's world. If it names no scheduler, a fifth of the seeds use PCT, two fifths a random order."""
    if "scheduler" in plan.world:
        return plan.world
    random = Streams(plan.seed).stream("scheduler")
    scheduler = random.choice(("pct", "random", "random", "fifo", "fifo"))
    depth = {"pct_depth": random.choice((2, 3, 4))} if scheduler == "pct" else {}
    return {**plan.world, "scheduler": scheduler, **depth}


def _make_finding(task: Task, plan: Plan, judged: Judged, sampler: Sampler, differs: str, began_ns: int) -> Finding:
    if judged.result is None or judged.history is None:
        return Finding(plan, task.template or task.label, "harness", judged.failure)
    events, started_ns = judged.history.events, judged.started_ns
    # The anomalies with the fewest operations come last, so that they replace others of the same kind.
    anomalies = {(anomaly.guarantee, anomaly.name): anomaly.sentence for anomaly in reversed(judged.anomalies())}
    return Finding(
        plan,
        task.template or task.label,
        judged.result.outcome,
        judged.result.reason,
        tuple(Found(*key, anomalies[key]) for key in sorted(anomalies)),
        abstract_states(sampler.snapshots, events, started_ns),
        circumstances(sampler.snapshots, events, started_ns, round(2e9 * edits.unit_s(plan))),
        task.twice,
        differs,
        clock.processor_ns() - began_ns,
        digests=(judged.digest, judged.history_digest),
    )


def _describe_difference(first: Judged, second: Judged) -> str:
    """A sentence about the first difference of two runs of one plan; "" if they are equal."""
    if (first.digest, first.history_digest) == (second.digest, second.history_digest):
        return ""
    if first.history is not None and second.history is not None:
        for event, other in zip(first.history.events, second.history.events, strict=False):
            if event != other:
                events = [f"{op.type} {op.f} at {op.time} ns" for op in (event, other)]
                return f"event {event.index} is {events[0]} in the first run, {events[1]} in the second"
    # The histories are equal, but not what happened on the loop: two more runs, recorded this time, show where.
    again, once_more = (run_judged(first.plan, record=True).recording for _ in range(2))
    difference = compare(again, once_more) if again is not None and once_more is not None else None
    if difference is not None:
        return "; ".join(line.strip() for line in str(difference).splitlines()[:3])
    return "the histories are equal as far as both go, but what happened on the loop differs"


def find_boundaries(plan: Plan) -> list[Boundary]:
    """Every boundary of a run of this plan without faults, in order."""
    counter = Counter(_now_ns)
    run_judged(golden(plan), on_cluster=counter.begin, watcher=counter)
    return counter.found()


def _now_ns() -> int:
    """Virtual time of the simulation that runs now."""
    return round(asyncio.get_running_loop().time() * 1e9)


def facts(finding: Finding) -> Mapping[str, Any]:
    """Summarize a finding for JSON."""
    return {
        "seed": finding.plan.seed,
        "template": finding.template,
        "outcome": finding.outcome,
        "reason": finding.reason,
        "anomalies": [msgspec.to_builtins(anomaly) for anomaly in finding.anomalies],
    }
