"""Plays a scenario: on a cluster of its own, recorded, judged and kept like any other run."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import Run, create_run
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.history.reader import read_history
from splitbrain.harness.history.recorder import Recorder
from splitbrain.harness.history.verdict import flat
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs import judge, keep
from splitbrain.harness.runs.command import environment_options
from splitbrain.harness.runs.resolve import Test, require_available, resolve
from splitbrain.harness.runs.scenario.language import Scenario, Step, names, typed
from splitbrain.harness.runs.scenario.play import KINDS, Player

READY_S: Final = 60.0


def play_scenario(path: Path, scenario: Scenario, system: str, on: str, store: Path) -> dict[str, Any]:
    """Play a scenario, and compare what happens with what it expects.

    Args:
        path: The scenario's file, for errors.
        scenario: What to play.
        system: The name of the system under test.
        on: The environment.
        store: Where the run is kept.

    Returns:
        Steps, surprises, verdict and anomalies, for JSON. `as_told` says whether everything happened as expected.
    """
    from splitbrain.checkers.judge import judge_run
    from splitbrain.checkers.protocol import Budget

    plan = Plan(
        system=system,
        workload=scenario.workload,
        on=on,
        nodes=scenario.nodes,
        concurrency=max(1, len(names(scenario.steps))),
        seed=scenario.seed,
        nemesis=(),
        op_timeout_s=scenario.timeout_s,
    )
    parts = resolve(plan)
    known = [*parts.system.options, *parts.workload.options, *environment_options(on)]
    defaults, choices = ({option.name: getattr(option, of) for option in known} for of in ("default", "choices"))
    plan = msgspec.structs.replace(plan, options=typed(scenario.options, defaults, str(path), choices))
    parts = replace(parts, plan=plan)
    environment = _preflight(parts, scenario, path)
    run = create_run(store, plan)
    player = _play(run, parts, scenario, environment)

    history, budget = read_history(run.history_path), Budget(plan.check_budget_s)
    checkers = parts.workload.checkers(plan)
    result = judge_run(history, plan, checkers, budget, f"splitbrain run {path}")
    result, _ = keep.write_result(run, judge.verified(history, result, checkers, budget))
    run.pack_history()
    anomalies = [
        anomaly for verdict in flat(result.verdicts) if verdict.answer == "invalid" for anomaly in verdict.anomalies
    ]
    broken = {word for anomaly in anomalies for word in (anomaly.name, anomaly.guarantee)}
    surprises = [*player.surprises, *_compare_verdict(scenario.steps, broken)]
    return {
        "as_told": not surprises,
        "steps": sorted(player.log, key=lambda line: float(line.split()[0])),
        "surprises": surprises,
        "outcomes": sorted(player.outcomes),
        "verdict": result.outcome,
        "anomalies": sorted({(anomaly.guarantee, anomaly.name) for anomaly in anomalies}),
        "sentences": [anomaly.sentence for anomaly in anomalies],
        "run": str(run.path),
    }


def _compare_verdict(steps: Sequence[Step], broken: set[str]) -> list[str]:
    """A sentence for each `expect` that the verdict doesn't fulfil; `broken`: names of anomalies and guarantees."""
    surprises = []
    for step in (step for step in steps if step.kind == "expect"):
        expected = step.words["what"]
        if expected == "nothing broken" and broken:
            surprises.append(f"line {step.line}: expected no violation, but found {', '.join(sorted(broken))}")
        elif expected != "nothing broken" and expected not in broken:
            found = ", ".join(sorted(broken)) or "no violation"
            surprises.append(f"line {step.line}: expected {expected}, but found {found}")
    return surprises


def _preflight(parts: Test, scenario: Scenario, path: Path) -> Environment:
    """Return the environment, after checking that it supports every step.

    Raises:
        PlanError: It cannot carry out one of the steps.
    """
    steps = {KINDS[step.kind][0]: step for step in scenario.steps if step.kind in KINDS}
    for kind, step in steps.items():
        try:
            resolve(msgspec.structs.replace(parts.plan, nemesis=(kind,)))
        except PlanError as error:
            raise PlanError(f"{path}, line {step.line}: {step.text!r} cannot be played: {error}") from error
    require_available(parts)
    return parts.build_environment()


def _play(run: Run, parts: Test, scenario: Scenario, environment: Environment) -> Player:
    """Play the scenario into the run's history; Ctrl-C removes the cluster first."""
    plan, system, options = parts.plan, parts.system, dict(parts.plan.options)

    async def perform() -> Player:
        async with environment.cluster(system, plan.node_names(), options, run.run_id) as cluster:
            await system.wait_ready(cluster, options, READY_S)
            recorder = Recorder(run.history_path, parts.workload.header(plan), environment.now_ns)
            try:
                player = Player(scenario, system, cluster, options, recorder)
                await player.play()
                return player
            finally:
                recorder.close()
                await cluster.collect_logs(run.path / "nodes")

    loop = environment.new_event_loop()
    asyncio.set_event_loop(loop)
    playing = loop.create_task(perform())
    before = signal.signal(signal.SIGINT, lambda _number, _frame: loop.call_soon_threadsafe(playing.cancel))
    try:
        return loop.run_until_complete(playing)
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    finally:
        signal.signal(signal.SIGINT, before)
        asyncio.set_event_loop(None)
        loop.close()
