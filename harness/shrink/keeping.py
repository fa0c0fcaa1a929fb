"""Keeps what a search found as runs in the store: with verdict and reports, and for a shrunk run a story and a test."""

from __future__ import annotations

from pathlib import Path
from pprint import pformat
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import Run, create_run, open_run
from splitbrain.harness.base.errors import SplitbrainError, UsageError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.harness.interfaces.environment_kind import environment_traits
from splitbrain.harness.plan import Plan, read_plan
from splitbrain.harness.runs import keep, pages
from splitbrain.harness.runs.resolve import Test, select
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.harness.shrink.candidates import Wanted
from splitbrain.harness.shrink.story import tell

TEST: Final = '''"""{sentence}

Found and shrunk by splitbrain; splitbrain replay tells it step by step.
"""

from splitbrain.harness.testing import run_plan

PLAN = {plan}


def {name}():
    judged = run_plan(PLAN)
    assert judged.result is not None, judged.failure
    assert {anomaly!r} not in judged.broken(), judged.anomalies()[0].sentence
'''


def require_simulated(plan: Plan, path: Path) -> Plan:
    """Return the plan if it runs in the simulation.

    Raises:
        UsageError: It is for another environment than the simulation.
    """
    if not environment_traits(plan.on).is_simulated:
        raise UsageError(f"{path} ran on {plan.on}. Only simulated runs can be repeated exactly.")
    return plan


def exact_plan_of(path: Path) -> Plan:
    """The plan of a run or plan file with all faults and operations listed; if they aren't, a run of it lists them."""
    if path.is_file():
        plan = read_plan(path)
    else:
        run = open_run(path)
        exact = run.file("exact.json")
        plan = read_plan(exact) if exact.is_file() else run.plan()
    require_simulated(plan, path)
    if plan.faults is not None and plan.operations is not None:
        return plan
    judged = run_judged(plan)
    if judged.exact is None:
        raise SplitbrainError(f"{path}: cannot be run again: {judged.failure}")
    return judged.exact


def keep_run(store: Path, plan: Plan) -> Run:
    """Run a plan once more, into the store, as `splitbrain run` would have."""
    return _keep(store, plan)[0]


def keep_shrunk(store: Path, plan: Plan, wanted: Wanted) -> tuple[Run, str, Anomaly]:
    """As `keep_run`, with a story and a test; returns the run, the story and the anomaly that they are about.

    Args:
        store: The folder of run directories.
        plan: The shrunk plan, which must fail.
        wanted: Pairs of guarantee and anomaly name; the story is about the first anomaly that matches.
    """
    run, judged = _keep(store, plan)
    assert judged.history is not None, "the plan failed a moment ago"
    anomaly = next(each for each in judged.anomalies() if (each.guarantee, each.name) in wanted)
    events = getattr(select(plan).system, "events", {})
    story = tell(judged.history.events, anomaly, judged.logs, events, judged.started_ns)
    run.write("story.txt", story.encode())
    run.write(f"test_no_{anomaly.name.replace('-', '_')}.py", test_source(plan, anomaly).encode())
    return run, story, anomaly


def _keep(store: Path, plan: Plan) -> tuple[Run, Judged]:
    run = create_run(store, plan)
    judged = run_judged(plan, keep=run, record=True)
    if judged.result is not None and judged.exact is not None:
        if judged.recording is not None:
            pages.store_messages(run, judged.recording)
        keep.write_result(run, judged.result)
        run.write("exact.json", judged.exact.to_json())
        run.log("digest", digest=judged.digest)
    run.pack_history()
    return run, judged


def test_source(plan: Plan, anomaly: Anomaly, parts: Test | None = None) -> str:
    """A Python test that fails as long as this plan shows this anomaly.

    Args:
        plan: What to run.
        anomaly: What it shows.
        parts: The system and workload, if they are not installed.
    """
    sentence = one_line(anomaly.sentence).replace("\\", "\\\\").replace('"', '\\"')  # it may quote the system
    return TEST.format(
        sentence=sentence,
        plan=pformat(plan_data(plan, parts), width=110, sort_dicts=False),
        name=f"test_no_{anomaly.name}".replace("-", "_"),
        anomaly=(anomaly.guarantee, anomaly.name),
    )


def plan_data(plan: Plan, parts: Test | None = None) -> dict[str, Any]:  # noqa: ARG001
    """A plan as `testing.plan_from` reads it: only what differs from the defaults."""
    options = {option.name: option.default for option in select(plan).options}
    data: dict[str, Any] = msgspec.to_builtins(plan)
    data["options"] = {name: value for name, value in plan.options.items() if value != options.get(name)}
    defaults = msgspec.to_builtins(Plan())
    if plan.faults is not None:
        del data["nemesis"]  # it follows from the faults
    return {name: value for name, value in data.items() if value != defaults[name]}
