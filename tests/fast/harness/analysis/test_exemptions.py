"""An allowed anomaly is exempt, and the rest is checked. No fault causes a false positive."""

from itertools import product
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.durability.checker import Durability
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.guarantees.explain import RunGuarantees
from splitbrain.guarantees.table import AllowedViolation, GuaranteeTable, stale_reads
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.exemptions import CheckedRun, _lost_majority
from splitbrain.harness.analysis.findings import list_findings
from splitbrain.harness.analysis.outcome import decide
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.harness.health.exits import check_servers
from splitbrain.harness.health.node_exemptions import Exemption
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from splitbrain.observations.exit_reasons import find_exit_reason
from splitbrain.observations.servers import ServerExit
from splitbrain.plan import Plan
from splitbrain.verdicts.fault_facts import find_facts
from tests.support.synthetic_servers import make_servers


def call(f, value, node="n1", error=None):
    invocation = Op(index=0, process=0, type="invoke", f=f, key="x", value=None if f == "read" else value, node=node)
    return [invocation, replace(invocation, type="fail" if error else "ok", value=value, error=error)]


def fault(kind):
    value = {"id": f"{kind}-1", "nodes": ["n2"], "proven": True}
    return [
        Op(index=0, process=NEMESIS, type=step, f=f"{verb}-{kind}", value=value)
        for verb in ("start", "stop")
        for step in ("invoke", "ok")
    ]


def analyze_run(*parts, breaks=(), checkers=()):
    events = [op for part in parts for op in part]
    events = [replace(op, index=index, time=index * 10**6) for index, op in enumerate(events)]
    guarantees = RunGuarantees(system="store", table=GuaranteeTable({}, *breaks), settings={})
    run = RunFacts(plan=Plan(nodes=3), guarantees=guarantees)
    return analyze(History(Header(model="register"), events), [Linearizability("register"), *checkers], Budget(10), run)


def list_bugs(result):
    return [finding.kind.name for finding in result.findings if finding.guaranteed is not False]


STALE_READ = [*call("write", 1), *call("write", 2), *call("read", 1)]
FINAL = [Op(index=0, process=NEMESIS, type="info", f=FINAL_READS)]


@pytest.mark.parametrize(
    ("later", "bugs"),
    [
        (call("read", 2), []),
        (call("read", 99), ["garbage-read"]),
        ([*call("write", 3, error="refused"), *call("read", 3)], ["aborted-read"]),
        (call("cas", [1, 3]), ["conflicting-updates"]),
    ],
)
def test_an_allowed_stale_read_hides_no_later_anomaly_of_its_key(later, bugs):
    assert list_bugs(analyze_run(STALE_READ, later, breaks=[stale_reads()])) == bugs


def test_a_write_that_only_an_allowed_stale_read_missed_leaves_no_doubt():
    parts = [STALE_READ, call("write", 3), FINAL, call("read", 3)]
    result = analyze_run(*parts, breaks=[stale_reads()], checkers=[Durability()])
    verdicts = tuple(verdict for verdict in result.verdicts if verdict.role == "guarantee")
    assert [verdict.answer for verdict in verdicts] == ["invalid", "unknown"]
    assert decide(verdicts, result.findings).without_expected.outcome == "valid"


@pytest.mark.parametrize("kind", ["corrupt", "disk-lying-fsync"])
def test_a_wrong_response_is_exempt_only_after_a_fault_that_voids_guarantees(kind):
    after = analyze_run(fault(kind), STALE_READ)
    assert after.outcome == "untested"
    assert f"no system guarantees anything after {kind}-1" in after.reason
    assert list_bugs(analyze_run(STALE_READ, fault(kind))) == ["stale-read"]


def test_a_fault_that_allows_stale_reads_does_not_exempt_those_before_it():
    breaks = [AllowedViolation("linearizability", "it is weak", faults="partition")]
    assert list_bugs(analyze_run(fault("partition"), STALE_READ, breaks=breaks)) == []
    assert list_bugs(analyze_run(fault("kill"), STALE_READ, fault("partition"), breaks=breaks)) == ["stale-read"]


@pytest.mark.parametrize("kind", ["disk-error", "disk-full", "disk-read-only"])
def test_acknowledged_writes_must_survive_a_disk_error(kind):
    result = analyze_run(fault(kind), STALE_READ)
    assert result.outcome == "violation"
    assert result.findings[0].guaranteed


@pytest.mark.parametrize(
    ("named", "alike", "unlike"),
    [
        ("partition", "loss latency bandwidth clog swizzle reset port membership", "kill clock-skew cpu"),
        ("kill", "restart crash-loop rolling-restart stop memory disk-full disk-error", "loss pause"),
        ("pause", "freeze cpu disk-slow disk-hung", "loss restart clock-skew"),
        ("power", "disk-error disk-full disk-failed-sync", "kill memory disk-slow crash-loop"),
        ("clock-skew", "clock-drift clock-strobe clock-freeze", "cpu"),
    ],
)
def test_a_fault_inherits_the_exemptions_of_the_faults_that_it_implies(named, alike, unlike):
    table = GuaranteeTable({}, AllowedViolation("linearizability", "it is weak", faults=named))
    guarantees = RunGuarantees(system="store", table=table, settings={})
    for kind in f"{alike} {unlike}".split():
        explanation = guarantees.explain_guarantee(guarantees.match_faults({kind: find_facts(kind)}), "linearizability")
        is_excused = explanation is not None and not explanation.guaranteed
        assert is_excused == (kind in alike.split()), kind


@pytest.mark.parametrize(
    ("errors", "bugs"),
    [
        (["no-data", "no-data", "timeout"], ["lost-data"]),
        (["no-data", "timeout", "timeout"], []),
        (["no-data", "no-data", None], []),
    ],
)
def test_data_is_lost_if_a_majority_says_that_it_does_not_exist_and_no_node_has_it(errors, bugs):
    reads = [call("read", 1, f"n{number}", error) for number, error in enumerate(errors, 1)]
    assert list_bugs(analyze_run(call("write", 1), FINAL, *reads, breaks=[stale_reads()])) == bugs


def test_an_exception_below_a_warning_is_not_why_a_server_exited():
    fatal = "ERROR Main - exiting abnormally\njava.io.IOException: No snapshot found\n\tat Main.load\n"
    noise = "WARN Cnxn - Close of session\njava.io.IOException: not running\n\tat Cnxn.read\n"
    log = f"{noise}{fatal}{noise}ERROR Utils - Exiting JVM with code 1\n"
    assert find_exit_reason(log, 1) == "java.io.IOException: No snapshot found"
    assert find_exit_reason(f"{noise}INFO shutdown complete\n", 1) == "java.io.IOException: not running"


def identify_exit(log, code=2):
    reason = find_exit_reason(log, code)
    server_exit = ServerExit(node="n1", code=code, last_lines="", reason=reason, started_s=0, noticed_s=1)
    return check_servers(make_servers(exits=(server_exit,), events=1), []).anomalies[0].identity


@pytest.mark.parametrize(
    ("log", "signature"),
    [
        ("panic: index 7 is lost\n\ngoroutine 9 [running]:\nmain.f(0x1)\n\t/a/main.go:3\n", "panic: index is lost"),
        ('{"level":"fatal","ts":1,"msg":"no WAL","error":"open /d/n2/0.wal: gone"}\n', "no WAL: open gone"),
        ('Traceback:\n  File "a.py", line 3\n    f()\nKeyError: 17\n', "KeyError:"),
        ("thread 'main' panicked at src/a.rs:7:1:\nno leader\nnote: run with X\n", "thread main panicked at no leader"),
        ("Sat Dec 26 10:00:01 n3 the log has a gap at 71\n", "the log has a gap at"),
        ("settings: on-damage=panic\nbad header\n", "bad header"),
        ("panic: old\nsplitbrain: the server exited with code 2\nstarting\nbad header\n", "bad header"),
    ],
)
def test_an_exit_is_identified_by_the_line_that_says_why(log, signature):
    assert identify_exit(f"ready\n{log}") == f"server-exit: {signature}"


def test_the_last_line_before_a_signal_is_not_a_reason():
    assert identify_exit("served a request\n", code=139) == "server-exit"


def test_after_the_loss_of_a_majority_availability_is_exempt_from_the_first_damage_on(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.analysis.exemptions.may_stay_down", lambda node, *_: node != "n1")
    starts = [("partition", 1), ("corrupt", 2), ("corrupt", 3)]
    faults = [SimpleNamespace(facts=find_facts(kind), start_ns=start_ns) for kind, start_ns in starts]
    [exemption] = _lost_majority(SimpleNamespace(servers=None, plan=Plan(nodes=3), faults=faults, anomalies=[]))
    assert (exemption.effect, exemption.from_ns) == ("unclear", 2)


def test_a_finding_counts_if_one_anomaly_does_and_is_expected_only_if_all_are():
    exemptions = [Exemption(reason="a", effect="unclear", from_ns=2 * 10**9), Exemption(reason="b", from_ns=3 * 10**9)]
    for times_s in product((1, 2, 3), repeat=2):
        exits = [ServerExit(node="n1", code=1, last_lines="", started_s=0, noticed_s=time_s) for time_s in times_s]
        verdict = check_servers(make_servers(exits=exits), [])
        run = CheckedRun(plan=Plan(), history=History(Header(), []), faults=[], verdicts=[verdict])
        vars(run)["exemptions"] = exemptions
        [finding] = list_findings(run)
        assert (finding.guaranteed is False, finding.is_unclear) == (min(times_s) > 1, min(times_s) == 2), times_s
