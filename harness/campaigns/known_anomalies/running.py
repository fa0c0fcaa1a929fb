"""Makes the runs of a known anomaly.

Each run is a process of its own. Drivers have background threads that reconnect, and one that outlived its run could
write to the next cluster.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
from pathlib import Path

import msgspec

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.campaigns.known_anomalies.results import Trial
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import flat
from splitbrain.reports.story import Story


def run_trial(arguments: str, seed: int, store: Path) -> Trial:
    """Run `splitbrain run` with these `arguments` and this `seed`, and keep the run in the `store`.

    Raises:
        InfrastructureError: The run could not start, failed or was interrupted, so it says nothing about the product.
    """
    began_ns = clock.monotonic_ns()
    run = _run_process([*shlex.split(arguments), f"--seed={seed}", f"--store={store}"])
    result = run.result()
    if result.outcome in ("infrastructure", "harness") or (result.interrupted and result.outcome != "violation"):
        reason = "The run was interrupted" if result.interrupted else result.reason.rstrip(".")
        raise InfrastructureError(f"{reason}. See {run.path}.")
    return Trial(
        arguments=arguments,
        seed=seed,
        date=clock.utc_now().date(),
        duration_s=round((clock.monotonic_ns() - began_ns) / 1e9),
        outcome=result.outcome,
        reason=result.reason,
        findings=_describe_findings(run, result),
        run=f"{run.path.parent.name}/{run.run_id}",
    )


def _run_process(arguments: list[str]) -> Run:
    """Wait for `splitbrain run`, which limits the time of each of its phases."""
    command = [sys.executable, "-P", "-m", "splitbrain.harness.cli", "run", "--json", *arguments]
    with subprocess.Popen(  # noqa: S603 - a list, and our own program
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        try:
            output, errors = process.communicate()
        except KeyboardInterrupt:
            process.terminate()  # it removes its cluster, and ends within ten seconds
            process.communicate()
            raise
    try:
        return Run(Path(msgspec.json.decode(output)["run"]))
    except msgspec.DecodeError:
        message = errors.decode(errors="replace").strip().rpartition("\n")[2].removeprefix("splitbrain: ")
        raise InfrastructureError(message or f"The run ended with exit status {process.returncode}.") from None


def _describe_findings(run: Run, result: Result) -> dict[str, str]:
    """Describe each kind of anomaly: with the report's count where it has one, else with the first example."""
    story = run.read_optional("story.json")
    groups = msgspec.json.decode(story, type=Story).groups if story else ()
    findings = {group.name: group.text for group in groups}
    for verdict in flat(result.verdicts):
        for anomaly in verdict.anomalies if verdict.answer == "invalid" else ():
            findings.setdefault(anomaly.name, anomaly.sentence.rstrip("."))
    return findings
