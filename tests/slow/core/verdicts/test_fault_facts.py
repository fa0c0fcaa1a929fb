"""A fault is checked and shown by its facts, which a run keeps, and never by its name."""

import json
from dataclasses import replace

import pytest

from splitbrain import Plan, Result, run_plan
from splitbrain.archive.store import open_run
from splitbrain.base import plugin_files, registry
from splitbrain.base.errors import PlanError
from splitbrain.formats.reader import read_history
from splitbrain.harness.cli import main
from splitbrain.harness.faults.process import KILL
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.harness.shrink.replay import replay
from splitbrain.reports.counterexample.faults import describe_fault_end, describe_fault_start
from splitbrain.verdicts.fault_facts import FAULTS_FILE, encode_facts, find_facts, read_facts
from tests.support import ROOT
from tests.support.renamed_faults import DAMAGED_STORE, compare_runs, register_again

EXAMPLE = ROOT / "examples" / "bitrot.py"


def excuses_an_exit(result: Result, fault: str) -> bool:
    return any(
        f"One server exited after {fault} began, which is allowed" in requirement.shown
        for requirement in result.requirements
    )


def test_a_server_may_reject_its_damaged_file_whatever_the_fault_is_called(tmp_path, monkeypatch):
    register_again("corrupt", "bitrot", tmp_path, monkeypatch)
    result = run_plan({**DAMAGED_STORE, "nemesis": ["bitrot"]}).result
    assert result.outcome == "valid"
    assert excuses_an_exit(result, "bitrot-1")


@pytest.mark.parametrize("name", ["partition", "power"])
def test_a_simulated_run_does_not_depend_on_the_name_of_its_fault(name, tmp_path, monkeypatch):
    compare_runs(name, tmp_path, monkeypatch)


def test_the_fault_of_the_guide_is_checked_and_shown_also_without_its_file(tmp_path, monkeypatch, capsys):
    guide = (ROOT / "docs" / "how-to" / "writing-a-fault.md").read_text()
    for block in guide.split("```python\n")[1:]:
        assert block.partition("```")[0] in EXAMPLE.read_text()
    with monkeypatch.context() as with_file:
        with_file.setenv(plugin_files.VARIABLE, str(EXAMPLE))
        result = run_plan({**DAMAGED_STORE, "nemesis": ["bitrot"], "target": "n1"}, store=tmp_path).result
    assert result.headline.startswith("Linearizability and durability held under 1 flipped bit.")
    assert excuses_an_exit(result, "bitrot-1")

    run = open_run(tmp_path / "latest")
    stored_verdict = run.file("verdict.json").read_bytes()
    assert main(["check", str(run.path)]) == 0
    assert run.file("verdict.json").read_bytes() == stored_verdict
    capsys.readouterr()
    assert main(["show", str(run.path), "--format", "terminal"]) == 0
    assert "1 flipped bit" in capsys.readouterr().out
    assert "<dd>1 flipped bit" in run.file("report.html").read_text()
    (fault,) = run.result().faults
    assert describe_fault_start(fault).endswith(" is killed, and a bit flips.")
    assert describe_fault_end(fault) == "n1 is started."

    run.write(FAULTS_FILE, b'{"bitrot": {"eff')
    assert main(["check", str(run.path)]) == 254
    assert "faults.json is damaged, and the fault 'bitrot' is not installed" in capsys.readouterr().err
    run.file(FAULTS_FILE).unlink()
    assert main(["check", str(run.path)]) == 254
    assert "faults.json is missing" in capsys.readouterr().err
    assert run.file("verdict.json").read_bytes() == stored_verdict
    assert main(["check", str(run.path), "--plugin", str(EXAMPLE)]) == 0


def test_a_run_without_faults_json_gets_its_facts_from_the_registry(tmp_path):
    run_plan(DAMAGED_STORE, store=tmp_path)
    run = open_run(tmp_path / "latest")
    run.file(FAULTS_FILE).unlink()
    verdict = json.loads(run.file("verdict.json").read_text())
    assert replay(run)[0]["same"]
    run.write("verdict.json", json.dumps({**verdict, "outcome": "untested"}).encode())
    assert not replay(run)[0]["same"]
    assert main(["check", str(run.path)]) == 0
    assert excuses_an_exit(run.result(), "corrupt-1")


@pytest.mark.parametrize("f", ["start-partition", "kill", "pause", "bump-clock"])
def test_a_history_of_jepsen_brings_the_facts_that_our_faults_have(f, tmp_path):
    file = tmp_path / "history.edn"
    action = f"{{:process :nemesis :type :info :f :{f} :value nil}}\n"
    write = "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :ok :f :write :value 1}\n"
    file.write_text(action + action + write)
    ((kind, facts),) = read_history(file).header.fault_kinds.items()
    assert (facts.effect, facts.noun) == (find_facts(kind).effect, find_facts(kind).noun)


def test_facts_that_are_damaged_or_behind_a_link_are_not_read(tmp_path):
    file = tmp_path / FAULTS_FILE
    file.write_bytes(encode_facts({"kill": KILL.facts}))
    assert read_facts(tmp_path) == {"kill": KILL.facts}
    file.symlink_to(file.rename(tmp_path / "elsewhere.json"))
    assert read_facts(tmp_path) == {}
    file.unlink()
    file.write_text('{"kill": {"effect": "melts"}}')
    assert read_facts(tmp_path) == {}


def test_a_misspelled_fact_is_rejected():
    with pytest.raises(PlanError, match=r"has an invalid attribute.*'kill'"):
        replace(KILL, effect="kill")


@pytest.mark.parametrize(
    ("system", "like", "counts_as"),
    [
        ("leader-follower", "power", "power"),
        ("leader-follower", "stop", "kill"),
        ("leader-follower", "cpu", "pause"),
        ("leader-follower", "postgres-failover", "mine"),
        ("postgres", "postgres-failover", "postgres-failover"),
    ],
)
def test_a_table_of_guarantees_treats_a_new_fault_like_an_equivalent_one(system, like, counts_as):
    guarantees = guarantees_of(Plan(system=system), registry.load("systems", system))
    assert guarantees.match_faults({"mine": find_facts(like)}) == {counts_as}
