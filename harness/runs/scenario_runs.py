"""Builds the test for a scenario, and compares its finished run with what the scenario expects.

    test = resolve_scenario(read_scenario(path))
    finished = execute(test, folder)
    compare_with_scenario(finished).exit_code

This module is outside `scenario/`, because it builds on `resolve` and `execute`, which import that package.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import PlanError, SplitbrainError
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.resolve import Test, resolve, select
from splitbrain.harness.runs.scenario.language import (
    OPERATIONS,
    Scenario,
    ScenarioError,
    ScenarioStep,
    convert_options,
    find_client_names,
)
from splitbrain.harness.runs.scenario.play import FAULT_KINDS
from splitbrain.harness.verdicts.result import Result
from splitbrain.harness.verdicts.verdict import FAILED, Outcome, Verdict, flatten_verdicts

PLAYED: Final = "played.json"
"""The file in the directory of a scenario's run that says whether it went as written."""


@dataclass(frozen=True)
class ScenarioResult:
    """The run of a scenario, compared with what the scenario says.

    Attributes:
        title: The scenario's first line.
        exit_code: 0 if everything happened as written, 1 after a surprise, 2 if the run proves nothing or could not be
            decided, 255 if it failed.
        steps: A line for each step, by time.
        surprises: A sentence for each step or `expect` that came out differently.
        outcomes: The line number and outcome of each read and write.
        verdict, reason: The run's outcome, and why it is neither valid nor a violation.
        anomalies: Guarantee and name of each kind of anomaly.
        sentences: The description of each anomaly.
    """

    title: str
    exit_code: int
    steps: tuple[str, ...]
    surprises: tuple[str, ...]
    outcomes: tuple[tuple[int, str], ...]
    verdict: Outcome
    reason: str
    anomalies: tuple[tuple[str, str], ...]
    sentences: tuple[str, ...]


def write_played(run: Run, played: ScenarioResult) -> None:
    """Store the comparison. The run's JUnit file and its record are built from it, so call this before `keep`."""
    run.write(PLAYED, msgspec.json.format(msgspec.json.encode(played), indent=1))


def read_played(run: Run) -> ScenarioResult | None:
    """Read the stored comparison; None if the run has none."""
    try:
        return msgspec.json.decode(run.read_optional(PLAYED), type=ScenarioResult)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


def resolve_scenario(scenario: Scenario, system: str | None = None, on: str | None = None) -> Test:
    """Return the test whose main phase is this scenario.

    Args:
        system, on: The names of the system and the environment; None for the defaults.

    Raises:
        UsageError: A setting is wrong, or a step cannot be played there.
    """
    fields: dict[str, Any] = {
        "workload": scenario.workload,
        "nodes": scenario.nodes,
        "concurrency": max(1, len(find_client_names(scenario.steps))),
        "seed": scenario.seed,
        "nemesis": (),
        "op_timeout_s": scenario.timeout_s,
    }
    if system is not None:
        fields["system"] = system
    if on is not None:
        fields["on"] = on
    known = select(fields).options
    defaults = {option.name: option.default for option in known}
    choices = {option.name: option.choices for option in known}
    fields["options"] = convert_options(scenario.options, defaults, scenario.name, choices)
    test = resolve(fields)
    _check_steps(scenario, test, fields)
    return replace(test, scenario=scenario)


def _check_steps(scenario: Scenario, test: Test, fields: dict[str, Any]) -> None:
    """Refuse a step that names an unknown node, or that the workload or the environment cannot do."""
    nodes = set(test.plan.node_names())
    possible_faults = set()
    for step in scenario.steps:
        where = f"{scenario.name}, line {step.line}"
        for node in _find_nodes(step):
            if node not in nodes:
                raise ScenarioError(f"{where}: there is no node {node!r}. Known: {', '.join(sorted(nodes))}.")
        if step.kind == "cut" and step.words["node"] == step.words["other"]:
            raise ScenarioError(f"{where}: a node cannot be cut from itself.")
        if step.kind == "call":
            nodes.add(step.words["name"])
        if step.kind in OPERATIONS and step.kind not in test.workload.operations:
            raise ScenarioError(f"{where}: the {scenario.workload} workload has no operation {step.kind}.")
        fault = FAULT_KINDS.get(step.kind)
        if fault is not None and fault not in possible_faults:
            try:
                resolve({**fields, "nemesis": (fault,), "target": "random"})
            except PlanError as error:
                raise PlanError(f"{where}: {step.text!r} cannot be played: {error}") from error
            possible_faults.add(fault)


def _find_nodes(step: ScenarioStep) -> list[str]:
    """Return the names and aliases of the nodes that a step uses."""
    nodes = []
    if step.when is not None:
        awaited_node, _ = step.when
        nodes.append(awaited_node)
    if "node" in step.words:
        nodes.append(step.words["node"])
    if step.words.get("other", "all") != "all":
        nodes.append(step.words["other"])
    if step.kind == "call" and " " not in step.words["whom"]:  # not "the leader" or "a follower"
        nodes.append(step.words["whom"])
    return nodes


def compare_with_scenario(finished: FinishedRun) -> ScenarioResult:
    """Compare the run of a scenario with the outcomes after its arrows, and with its `expect` lines."""
    scenario = finished.test.scenario
    assert scenario is not None, "the run had no scenario"
    playback = finished.playback
    result = finished.result
    anomalies = finished.anomalies()
    surprises = list(playback.surprises)
    if result.outcome in ("valid", "violation"):
        surprises += _find_unmet_expectations(scenario.steps, _find_broken_names(finished))
    surprises += _find_unexpected(scenario.steps, finished.malfunctions())

    steps_by_time = sorted(playback.steps, key=itemgetter(0))
    return ScenarioResult(
        title=scenario.title,
        exit_code=_choose_exit_code(result, has_surprises=bool(surprises)),
        steps=tuple(f"{time_ns / 1e9:8.3f} s  {text}" for time_ns, text in steps_by_time),
        surprises=tuple(surprises),
        outcomes=tuple(sorted(playback.outcomes)),
        verdict=result.outcome,
        reason=result.reason,
        anomalies=tuple(sorted({(anomaly.guarantee, anomaly.name) for anomaly in anomalies})),
        sentences=tuple(anomaly.sentence for anomaly in anomalies),
    )


def _choose_exit_code(result: Result, *, has_surprises: bool) -> int:
    if result.interrupted or result.outcome in FAILED:
        return result.exit_code
    if has_surprises:
        return 1
    if result.outcome not in ("valid", "violation"):
        return result.exit_code
    if result.reason:  # the violation stands, but the run failed before its end
        return SplitbrainError.exit_code
    return 0


def _find_broken_names(finished: FinishedRun) -> set[str]:
    """Return the names of the run's anomalies and broken guarantees, which are what an `expect` line can name."""
    names = set()
    for anomaly in finished.anomalies():
        names.add(anomaly.name)
        names.add(anomaly.guarantee)
    result = finished.result
    if result.outcome == "violation" and not names:  # a checker need not list anomalies
        return {verdict.checker for verdict in result.verdicts if verdict.answer == "invalid"}
    return names


def _find_unexpected(steps: Sequence[ScenarioStep], malfunctions: Sequence[Verdict]) -> list[str]:
    """Return a sentence for each kind of malfunction that no `expect` names."""
    expected = {step.words["what"] for step in steps if step.kind == "expect"}
    # A malfunction that is not a violation is an error of the client, which no line can expect.
    errors = [verdict.reason for verdict in malfunctions if verdict.answer != "invalid"]
    if "nothing broken" in expected:  # that line reports all violations
        return errors
    sentences: dict[str, str] = {}
    for verdict in flatten_verdicts(malfunctions):
        for anomaly in verdict.anomalies:
            if expected.isdisjoint((anomaly.name, anomaly.guarantee)):
                sentences.setdefault(anomaly.name, anomaly.sentence)
    return errors + [f"no line expects {name}: {sentence}" for name, sentence in sentences.items()]


def _find_unmet_expectations(steps: Sequence[ScenarioStep], broken: set[str]) -> list[str]:
    """Return a sentence for each `expect` that the broken anomalies and guarantees don't match."""
    surprises = []
    for step in steps:
        if step.kind != "expect":
            continue
        expected = step.words["what"]
        if expected == "nothing broken" and broken:
            surprises.append(f"line {step.line}: expected no violation, but found {', '.join(sorted(broken))}")
        elif expected != "nothing broken" and expected not in broken:
            found = ", ".join(sorted(broken)) or "no violation"
            surprises.append(f"line {step.line}: expected {expected}, but found {found}")
    return surprises
