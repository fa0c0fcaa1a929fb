"""Properties of deriving an outcome from verdicts, on the recorded runs and on seeded histories."""

import dataclasses
import json
import random
import shutil

import pytest
from msgspec.structs import replace

from splitbrain.archive.store import Run, create_run
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.analysis import exemptions
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRun
from splitbrain.harness.campaigns.hunt.instrumentation import InstrumentationCheck
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun
from splitbrain.harness.campaigns.planned_runs import WorkerContext
from splitbrain.harness.cli import main
from splitbrain.harness.health import node_exemptions
from splitbrain.harness.health.node_exemptions import Exemption
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.campaigns import make_here
from tests.support.recorded_runs import analyze as analyze_recording
from tests.support.recorded_runs import copy_recording, read_table

TABLE = read_table()


def add_exemptions(monkeypatch, *added):
    monkeypatch.setattr(exemptions, "SOURCES", (*exemptions.SOURCES, lambda _run: iter(added)))


def list_counting(result):
    return {(each.kind.name, each.count, each.guaranteed) for each in result.findings if each.guaranteed is not False}


# ── time ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def sample_events(rng):
    """Writes and reads of a few keys, one event in each nanosecond. Some reads return an older value."""
    events = []
    written = {key: [None] for key in "abcd"}
    for number in range(60):
        key, f = rng.choice("abcd"), rng.choice(("read", "write"))
        invocation = Op(index=0, process=0, f=f, key=key, value=number if f == "write" else None)
        if f == "write":
            written[key].append(number)
        is_stale = f == "read" and rng.random() < 0.4
        events += [invocation, invocation.ok(rng.choice(written[key]) if is_stale else written[key][-1])]
    return [replace(op, index=index, time=index) for index, op in enumerate(events)]


def check_events(events):
    return analyze(
        History(Header(model="register"), events), [Linearizability("register")], Budget(10), RunFacts(Plan())
    )


@pytest.mark.parametrize("seed", range(30))
def test_exactly_the_anomalies_proven_before_an_exemption_count(seed, monkeypatch):
    rng = random.Random(seed)
    events = sample_events(rng)
    start_ns = rng.randrange(10, len(events))
    proven = list_counting(check_events(events[:start_ns]))
    add_exemptions(monkeypatch, Exemption(reason="rain", effect=rng.choice(("expected", "unclear")), from_ns=start_ns))
    result = check_events(events)
    assert list_counting(result) == proven
    assert (result.for_campaigns.outcome == "violation") == bool(proven)


@pytest.mark.parametrize(
    ("name", "proven_ms"),
    [
        ("exit", 6000),
        ("replicas-diverged", 11500),
        ("follower-read-hides-conflicting-updates", 6010),
        ("follower-read-and-lost-write", 12360),
    ],
)
def test_an_exemption_covers_a_finding_only_if_it_began_by_its_proof(name, proven_ms, tmp_path, monkeypatch):
    run = copy_recording(name, tmp_path)
    proven = list_counting(analyze_recording(run))
    add_exemptions(monkeypatch, Exemption(reason="rain", effect="unclear", from_ns=proven_ms * 10**6 + 1))
    assert list_counting(analyze_recording(run)) == proven
    add_exemptions(monkeypatch, Exemption(reason="snow", effect="unclear", from_ns=proven_ms * 10**6))
    assert analyze_recording(run).outcome == "untested"


@dataclasses.dataclass
class BlamesOneOperation:
    """A checker that does not declare that its anomalies stand whatever follows."""

    position: int
    info = CheckerInfo("blames", polls_budget=True)

    def check(self, history, budget):
        anomaly = Anomaly("odd", "blames", "It is odd.", ops=(int(history.operations.invoke[self.position]),))
        return Verdict("blames", "invalid", anomalies=(anomaly,))


@pytest.mark.parametrize(("position", "outcome"), [(0, "violation"), (-1, "untested")])
def test_an_early_anomaly_that_later_operations_explain_does_not_count(position, outcome, monkeypatch):
    add_exemptions(monkeypatch, Exemption(reason="rain", effect="unclear", from_ns=20))
    history = History(Header(model="register"), sample_events(random.Random(1)))
    assert analyze(history, [BlamesOneOperation(position)], Budget(10), RunFacts(Plan())).outcome == outcome


def test_a_finding_that_counts_leaves_out_the_anomalies_on_exempted_keys(monkeypatch):
    events = sample_events(random.Random(2))
    exempted, *others = check_events(events).verdicts[0].anomalies
    add_exemptions(monkeypatch, Exemption(reason="rain", keys=[exempted.key]))
    assert list_counting(check_events(events)) == {("stale-read", len(others), None)}


# ── order ────────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("name", [name for name, cells in TABLE.items() if cells[2:] or name.startswith("exit")])
def test_the_order_of_exemptions_is_irrelevant(name, tmp_path, monkeypatch):
    rng = random.Random(name)
    for reason in ("rain", "snow"):
        effect = rng.choice(("expected", "unclear"))
        add_exemptions(monkeypatch, Exemption(reason=reason, effect=effect, from_ns=rng.choice((0, 7 * 10**9))))
    run = copy_recording(name, tmp_path)
    result = analyze_recording(run)
    monkeypatch.setattr(exemptions, "SOURCES", exemptions.SOURCES[::-1])
    monkeypatch.setattr(node_exemptions, "NODE_SOURCES", node_exemptions.NODE_SOURCES[::-1])
    assert analyze_recording(run) == result


# ── evidence ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def remove_logs(run):
    shutil.rmtree(run.path / "nodes")


def remove_fault_proofs(run):
    run.history_path.write_text(run.history_path.read_text().replace('"proven":true', '"proven":false'))


def remove_tail(run):
    """Truncate the history before its last read, which is the only one to show some of the anomalies."""
    lines = run.history_path.read_text().splitlines(keepends=True)
    reads = [number for number, line in enumerate(lines) if json.loads(line).get("f") == "read"]
    run.history_path.write_text("".join(lines[: reads[-2] if reads else 1]))


def remove_record_of_servers(run):
    lines = run.history_path.read_text().splitlines(keepends=True)
    run.history_path.write_text("".join(lines[:-1]))


@pytest.mark.parametrize("remove", [remove_logs, remove_fault_proofs, remove_tail, remove_record_of_servers])
def test_a_run_that_lacks_evidence_is_never_valid(remove, tmp_path):
    for name in TABLE:
        run = copy_recording(name, tmp_path / name)
        remove(run)
        assert analyze_recording(run).for_campaigns.outcome != "valid", name


# ── commands ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("options", "guaranteed"), [("--read follower", {False}), ("--read follower --bug cas-outside-log", {True, False})]
)
def test_run_check_hunt_and_nightly_agree_on_the_findings_of_one_run(options, guaranteed, tmp_path):
    load = "--nodes 3 --keys 1 --rate 1000 --time-limit 0.3 --nemesis none --seed 1"
    assert main(["run", *f"{load} {options}".split(), "--store", str(tmp_path)]) == 1
    run = Run((tmp_path / "latest").resolve())
    result = run.result()
    assert {finding.guaranteed for finding in result.findings} == guaranteed
    bugs = {finding.kind.name for finding in result.findings if finding.guaranteed}

    (run.path / "verdict.json").unlink()
    assert main(["check", str(run.path)]) == 1
    assert run.result().findings == result.findings

    hunted = make_here(HuntRun(name="hunt", plan=run.plan()))
    assert {broken.anomaly for broken in hunted.facts.violations} == bugs
    assert hunted.outcome == result.for_campaigns.outcome

    nightly = make_here(ConfigurationRun(name="nightly", plan=run.plan()), tmp_path)
    assert nightly.run.result().findings == result.findings
    assert nightly.is_unexpected == bool(bugs)


def test_check_agrees_with_a_hunt_that_attributes_a_failure_to_its_tracer(tmp_path, monkeypatch):
    blame = InstrumentationCheck(sentence="It fails only when traced.", is_caused_by_tracer=True)
    monkeypatch.setattr("splitbrain.harness.campaigns.hunt.hunt_run.check_instrumentation", lambda *_: blame)
    options = {"bug": "cas-outside-log", "keys": 1}
    plan = prepare_test(
        {"nodes": 3, "time_limit_s": 0.3, "rate": 1000, "nemesis": [], "seed": 1, "options": options}
    ).plan
    run = create_run(tmp_path, plan)
    hunted = HuntRun(name="hunt", plan=plan).make(WorkerContext(run, Observer()))
    assert (hunted.outcome, hunted.reason, hunted.facts.violations) == ("untested", blame.sentence, ())
    assert main(["check", str(run.path)]) == 2
