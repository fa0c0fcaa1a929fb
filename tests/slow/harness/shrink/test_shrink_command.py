"""`splitbrain shrink` on a real run: the result is minimal, has a counterexample, and comes with a failing test."""

import gc
import json
import re
import signal

import pytest

from splitbrain import run_plan
from splitbrain.archive.store import open_run
from splitbrain.harness.cli import main
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink import edits
from splitbrain.harness.shrink.candidates import CandidateRunner, choose_anomalies
from tests.support.torture import gate_or_torture

BUGGY = {
    "without a fault": "--bug cas-outside-log --keys 1 --rate 1500 -c 8 --time-limit 0.3 --nemesis none",
    "with a fault": "--bug read-without-confirmation --nemesis partition --target leader --interval 0.2"
    " --fault-duration 0.35"
    " --rate 120 -c 6 --time-limit 2 --heartbeat-ms 20 --election-timeout-ms 100 --wait-ms 300",
}


@pytest.fixture(scope="module", params=gate_or_torture(BUGGY, ["with a fault"]))
def shrunk(request, tmp_path_factory):
    store = tmp_path_factory.mktemp("store")
    words = f"run --seed 2 --nodes 3 --quiet-period 0.3 {BUGGY[request.param]}".split()
    assert main([*words, "--store", str(store), "--json"]) == 1
    failing = (store / "latest").resolve()
    with pytest.MonkeyPatch.context() as patch:  # no candidate is ended because the machine is slow
        patch.setattr("splitbrain.harness.shrink.shrinker.SLOWNESS_MIN", 10.0)
        assert main(["shrink", str(failing), "--time-limit", "300", "--store", str(store), "--json"]) == 1
    return open_run(store / "latest")


def broken_by(plan):
    return {(anomaly.guarantee, anomaly.name) for anomaly in run_plan(plan).anomalies()}


@pytest.mark.extended
def test_the_shrunk_run_is_small_and_every_element_is_needed(shrunk):
    report = json.loads((shrunk.path / "shrunk.json").read_bytes())
    assert report["before"]["operations"] > 100
    assert report["after"]["operations"] <= 6
    assert report["is_minimal"]
    assert report["after"]["faults"] == min(1, report["before"]["faults"])
    plan = shrunk.plan()
    wanted = (report["guarantee"], report["anomaly"])
    assert wanted in broken_by(plan)
    for element in (*edits.list_faults(plan), *edits.list_operations(plan)):
        assert wanted not in broken_by(edits.without_element(plan, element))


@pytest.mark.extended
def test_the_counterexample_lists_every_operation_and_a_conclusion(shrunk):
    counterexample = (shrunk.path / "counterexample.txt").read_text()
    assert len(re.findall(r" s  p\d+ ", counterexample)) == len(shrunk.plan().operations)
    assert counterexample.splitlines()[-1].startswith("So: ")
    assert "leads" in counterexample.splitlines()[0]


@pytest.mark.extended
def test_the_test_that_it_writes_fails_until_the_bug_is_gone(shrunk):
    (path,) = shrunk.path.glob("test_no_*.py")
    module = {}
    source = path.read_text()
    exec(compile(source, str(path), "exec"), module)
    (test,) = [value for name, value in module.items() if name.startswith("test_no_")]
    with pytest.raises(AssertionError):
        test()
    module["PLAN"]["options"]["bug"] = ""
    test()


@pytest.mark.extended
def test_the_time_limit_also_ends_the_runs_without_each_fault(tmp_path, capsys):
    words = f"run --seed 2 --nodes 3 --quiet-period 0.3 {BUGGY['with a fault']}".split()
    assert main([*words, "--store", str(tmp_path)]) == 1
    assert main(["shrink", "--time-limit", "0.001", "--store", str(tmp_path)]) == 1
    printed = capsys.readouterr().out
    assert "The time limit expired" in printed
    assert "it was not tested without it" in printed


@pytest.mark.extended
def test_candidates_fail_alike_with_one_job_and_with_two(shrunk):
    """`test_shrinking.py` shows that equal results lead to the same search steps."""
    plan = shrunk.plan()
    plans = [plan, *(edits.without_element(plan, operation) for operation in edits.list_operations(plan)[:3]), plan]
    answers = []
    finished = run_plan(plan)
    for jobs in (1, 2):
        with CandidateRunner(finished.test, choose_anomalies(finished.result), slowness=1000.0, width=jobs) as trials:
            answers.append(trials(plans))
    assert answers[0] == answers[1]
    first, *without_an_operation, last = answers[0]
    assert first is not None
    assert last is not None
    assert without_an_operation == [None] * (len(plans) - 2)


def test_a_run_over_its_time_limit_reports_that_and_cleans_up(capfd, tmp_path):
    plan = prepare_test({"nodes": 3, "time_limit_s": 30.0}).plan
    handlers = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGPROF)]
    result = execute(prepare_test(plan), tmp_path, cpu_limit_s=0.1).result
    assert result.outcome == "harness"
    assert result.reason == "The run exceeded its limit of 0.1 CPU seconds."
    assert [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGPROF)] == handlers
    gc.collect()
    assert capfd.readouterr() == ("", "")


def test_a_run_without_a_violation_is_rejected(tmp_path, capsys):
    words = "run --seed 2 --time-limit 0.3 --nodes 3 --nemesis none"
    main([*words.split(), "--store", str(tmp_path), "--json"])
    assert main(["shrink", str(tmp_path / "latest"), "--store", str(tmp_path)]) == 254
    assert "Nothing to shrink: the run is valid, and shows no anomaly." in capsys.readouterr().err
    assert main(["shrink", "--store", str(tmp_path)]) == 254
    assert "Nothing to shrink" in capsys.readouterr().err, "without a run, it takes the latest"
