"""What comes before and after the run of a scenario: its test, and the comparison with what it expects.

finished = execute(resolve_scenario(read_scenario(path)), folder)
compare_with_scenario(finished).exit_code
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base.errors import PlanError, SplitbrainError
from splitbrain.harness.history.verdict import FAILED, Outcome, Verdict, flat
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.resolve import Test, resolve, select
from splitbrain.harness.runs.scenario.language import OPERATIONS, Scenario, ScenarioError, ScenarioStep, names, typed
from splitbrain.harness.runs.scenario.play import KINDS

PLAYED: Final = "played.json"
"""The file in the directory of a scenario's run that says whether it went as written."""


@dataclass(frozen=True)
class Played:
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
        sentences: One for each anomaly.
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


def write_played(run: Run, played: Played) -> None:
    """Store the comparison. The run's JUnit file and its record follow it, so call this before `keep`."""
    run.write(PLAYED, msgspec.json.format(msgspec.json.encode(played), indent=1))


def read_played(run: Run) -> Played | None:
    """The stored comparison; None if the run has none."""
    try:
        return msgspec.json.decode(run.read_optional(PLAYED), type=Played)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


def resolve_scenario(scenario: Scenario, system: str | None = None, on: str | None = None) -> Test:
    """Return the test whose main phase is this scenario.

    Args:
        scenario: What to play.
        system, on: The names of the system and the environment; None for the defaults.

    Raises:
        UsageError: A setting is wrong, or a step cannot be played there.
    """
    fields: dict[str, Any] = {
        "workload": scenario.workload,
        "nodes": scenario.nodes,
        "concurrency": max(1, len(names(scenario.steps))),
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
    fields["options"] = typed(scenario.options, defaults, scenario.name, choices)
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
        if step.kind in KINDS and (fault := KINDS[step.kind][0]) not in possible_faults:
            try:
                resolve({**fields, "nemesis": (fault,), "target": "random"})
            except PlanError as error:
                raise PlanError(f"{where}: {step.text!r} cannot be played: {error}") from error
            possible_faults.add(fault)


def _find_nodes(step: ScenarioStep) -> list[str]:
    """The names of nodes that a step uses."""
    nodes = [step.when[0]] if step.when is not None else []
    if "node" in step.words:
        nodes.append(step.words["node"])
    if step.words.get("other", "all") != "all":
        nodes.append(step.words["other"])
    if step.kind == "call" and " " not in step.words["whom"]:  # not "the leader" or "a follower"
        nodes.append(step.words["whom"])
    return nodes


def compare_with_scenario(finished: FinishedRun) -> Played:
    """Compare the run of a scenario with the outcomes after its arrows, and with its `expect` lines."""
    scenario = finished.test.scenario
    assert scenario is not None, "the run had no scenario"
    playback = finished.playback
    result = finished.result
    anomalies = finished.anomalies()
    surprises = list(playback.surprises)
    is_decided = result.outcome in ("valid", "violation")
    if is_decided:
        broken = {word for anomaly in anomalies for word in (anomaly.name, anomaly.guarantee)}
        if result.outcome == "violation" and not broken:  # a checker need not list anomalies
            broken = {verdict.checker for verdict in result.verdicts if verdict.answer == "invalid"}
        surprises += _compare_verdict(scenario.steps, broken)
    surprises += _find_unexpected(scenario.steps, finished.malfunctions())

    if result.interrupted or result.outcome in FAILED:
        exit_code = result.exit_code
    elif surprises:
        exit_code = 1
    elif not is_decided:
        exit_code = result.exit_code
    elif result.reason:  # the violation stands, but the run failed before its end
        exit_code = SplitbrainError.exit_code
    else:
        exit_code = 0
    steps = sorted(playback.steps, key=lambda step: step[0])
    return Played(
        title=scenario.title,
        exit_code=exit_code,
        steps=tuple(f"{time_ns / 1e9:8.3f} s  {text}" for time_ns, text in steps),
        surprises=tuple(surprises),
        outcomes=tuple(sorted(playback.outcomes)),
        verdict=result.outcome,
        reason=result.reason,
        anomalies=tuple(sorted({(anomaly.guarantee, anomaly.name) for anomaly in anomalies})),
        sentences=tuple(anomaly.sentence for anomaly in anomalies),
    )


def _find_unexpected(steps: Sequence[ScenarioStep], malfunctions: Sequence[Verdict]) -> list[str]:
    """A sentence for each kind of malfunction that no `expect` names."""
    expected = {step.words["what"] for step in steps if step.kind == "expect"}
    # A malfunction that is not a violation is an error of the client, which nothing can expect.
    errors = [verdict.reason for verdict in malfunctions if verdict.answer != "invalid"]
    if "nothing broken" in expected:  # that line reports all violations
        return errors
    sentences: dict[str, str] = {}
    for verdict in flat(malfunctions):
        for anomaly in verdict.anomalies:
            if expected.isdisjoint((anomaly.name, anomaly.guarantee)):
                sentences.setdefault(anomaly.name, anomaly.sentence)
    return errors + [f"no line expects {name}: {sentence}" for name, sentence in sentences.items()]


def _compare_verdict(steps: Sequence[ScenarioStep], broken: set[str]) -> list[str]:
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
