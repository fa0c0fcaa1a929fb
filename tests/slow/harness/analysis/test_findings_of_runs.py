"""Findings of simulated runs: a new anomaly from one file, and the built-in ones under aliases."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import pytest

from splitbrain import Budget
from splitbrain.archive.store import Run
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.harness.cli import main, plan_arguments
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.harness.publishing.counterexamples import build_run_counterexample
from splitbrain.harness.runs.execute import execute
from splitbrain.verdicts.anomalies import list_anomalies
from tests.support import ROOT, documents
from tests.support.anomaly_aliases import PREFIX, Renaming, to_first_names

pytestmark = pytest.mark.extended

PAGE = ROOT / "docs/how-to/writing-a-checker.md"
CAUSE = '    cause="stale read",\n'


@pytest.mark.parametrize(
    ("has_cause", "why"),
    [(True, "Expected with --read follower: a follower serves reads locally, and may lag."), (False, "This is a bug")],
)
def test_the_document_adds_an_anomaly_that_is_shown_without_its_file(
    tmp_path: Path, capsys, has_cause: bool, why: str
) -> None:
    text = PAGE.read_text(encoding="utf-8")
    code = "\n\n".join(body for _, language, body in documents.blocks(text) if language == "python")
    assert CAUSE in code
    plugin = tmp_path / "mine" / "empty_read.py"
    plugin.parent.mkdir()
    plugin.write_text(code if has_cause else code.replace(CAUSE, ""))
    *_, with_follower_reads = documents.typed_lines(str(PAGE), text)
    command = [str(plugin) if word.endswith(".py") else word for word in with_follower_reads.words[1:]]
    store = tmp_path / "store"

    assert main([*command, "--store", str(store)]) == 1
    [finding] = Run(store / "latest").result().findings
    assert (finding.kind.name, finding.guaranteed) == ("empty-read", not has_cause)
    printed = capsys.readouterr().out

    shutil.rmtree(plugin.parent)
    assert main(["show", str(store / "latest")]) == 0
    for report in (printed, capsys.readouterr().out):
        assert "Written keys were empty" in report
        assert f"{finding.count} reads found a written key empty" in report
        assert why in " ".join(report.split())


STALE = "--read follower --nemesis partition"
LOSSY = "--replication async --nemesis partition --target leader --interval 0.7 --fault-duration 0.9"


@pytest.mark.parametrize(
    ("workload", "settings"),
    [
        *[(workload, STALE) for workload in ("register", "session", "set", "counter", "append")],
        *[(workload, LOSSY) for workload in ("register", "session", "set", "counter", "queue", "lock", "ids", "txn")],
    ],
)
def test_the_anomalies_of_a_weak_setting_are_not_bugs_and_are_reported_alike_under_aliases(
    tmp_path: Path, workload: str, settings: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, test = plan_arguments.parse(shlex.split(f"-w {workload} {settings} --time-limit 4 --seed 1"))
    finished = execute(test, tmp_path)
    assert finished.result.outcome == "violation"
    assert not any(finding.guaranteed for finding in finished.result.findings)
    for numbered in list_anomalies(finished.result):
        declared = {kind.name for verdict in finished.result.verdicts for kind in verdict.kinds}
        assert numbered.anomaly.name in declared

    facts = RunFacts(test.plan, guarantees=guarantees_of(test.plan, test.system))
    renaming = [Renaming(checker) for checker in test.checkers]
    first = analyze(finished.history, test.checkers, Budget(60), facts, verify="none")
    second = analyze(finished.history, renaming, Budget(60), facts, verify="none")
    assert all(finding.kind.name.startswith(PREFIX) for finding in second.findings)
    assert to_first_names(second.findings) == to_first_names(first.findings)
    assert second.headline == first.headline
    expected = to_first_names(build_run_counterexample(finished.run, first))
    # The report runs the installed checker again, on the events before the first fault.
    installed = {checker.info.name: checker for checker in renaming}
    monkeypatch.setattr("splitbrain.harness.analysis.prefix_check._find_checker", lambda name, _: installed.get(name))
    assert to_first_names(build_run_counterexample(finished.run, second)) == expected
