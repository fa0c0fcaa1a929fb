"""`replay` reruns a real finding until the same one shows."""

from __future__ import annotations

from types import SimpleNamespace as Stub

import pytest

from splitbrain.base import clock
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.reproducing import Reproduction
from splitbrain.harness.campaigns.tally import RunTally
from splitbrain.harness.health.exits import EXITED, check_servers
from splitbrain.harness.publishing.progress import StatusLine
from splitbrain.observations.servers import ServerExit
from splitbrain.plan import Plan
from tests.support.synthetic_servers import make_servers


def make_result(ending: str) -> Stub:
    """The result of a run with this outcome, or with a server that exited with this panic."""
    if not ending.startswith("panic"):
        return Stub(outcome=ending)
    server_exit = ServerExit(node="n1", code=1, last_lines="", reason=ending, started_s=0, noticed_s=1)
    return Stub(
        outcome="violation",
        for_campaigns=Stub(outcome="violation"),
        verdicts=[check_servers(make_servers(exits=(server_exit,), events=1), [])],
        findings=[Stub(kind=EXITED, guaranteed=True)],
    )


@pytest.mark.parametrize(
    ("endings", "words", "exit_code"),
    [
        (["valid", "panic: no entry 9"], "1 of 2 runs", 1),
        (["panic: other", "infrastructure", "panic: no entry 9"], "1 of 3 runs", 1),
        (["valid", "valid", "valid"], "0 of 3 runs", 0),
        (["valid", "panic: other", "valid"], "0 of 3 runs, but too few were valid to rule it out", 2),
        (["untested", "untested", "untested"], "0 of 3 runs, but too few were valid to rule it out", 2),
        (["infrastructure"], "0 of 1 run, but too few were valid to rule it out", 255),
    ],
)
def test_a_plan_is_rerun_until_its_finding_shows(endings: list[str], words: str, exit_code: int) -> None:
    campaign = Reproduction([Plan(on="local")], make_result("panic: no entry 7"), runs_max=3)
    results = map(make_result, endings)
    while not campaign.is_over and (planned_run := campaign.next_run()):
        result = next(results)
        run = Stub(path="run", result=lambda result=result: result)
        campaign.add(planned_run, WorkerResult(outcome=result.outcome, run=run))
    assert campaign.describe() == f"The finding showed in {words}."
    assert campaign.find_exit_code() == exit_code


def test_piped_output_shows_progress_during_a_run(monkeypatch, capsys) -> None:
    now = Stub(seconds=0)
    monkeypatch.setattr(clock, "monotonic_ns", lambda: now.seconds * 10**9)
    campaign = Reproduction([Plan(on="local")], make_result("panic"), runs_max=3)
    status = StatusLine()
    campaign.next_run()
    while now.seconds < 12:
        now.seconds += 1
        status.show(campaign.describe_progress(RunTally()))
    assert capsys.readouterr().err.splitlines() == [
        "     5 s  run 1 of 3: running for 5 s",
        "    10 s  run 1 of 3: running for 10 s",
    ]
