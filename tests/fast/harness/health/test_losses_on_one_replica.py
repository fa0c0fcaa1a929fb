"""A write missing from the final reads is not called lost if the audit has seen it on some replica."""

import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.analysis.findings import list_findings
from splitbrain.harness.health.replicas import find_gaps
from splitbrain.history import History
from splitbrain.history.header import Header
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.observations.audits import Audit, Difference
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict
from tests.support.synthetic_histories import Script
from tests.support.synthetic_servers import make_servers


def counts(verdict, history, servers):
    [finding] = list_findings(CheckedRun(plan=Plan(), history=history, faults=[], verdicts=[verdict], servers=servers))
    return not finding.is_unclear


@pytest.mark.parametrize(
    ("written", "answers", "is_lost"),
    [
        (7, {"n1": "7", "n2": None}, False),
        (7, {"n1": "7:padding", "n2": "3"}, False),
        (7, {"n1": "3", "n2": None}, True),
        (None, {"n1": "3", "n2": None}, False),
        (None, {"n1": "3", "n2": "4"}, True),
    ],
)
def test_a_write_is_lost_unless_a_replica_shows_its_value(written, answers, is_lost):
    write = Op(index=0, process=0, type="invoke", f="write", key="k", value=written)
    history = History(Header(model="register"), [write])
    kind = AnomalyKind(
        name="lost-write", headline="Lost", one="a", many="b", severity=1, witness="lost change", breaks="durability"
    )
    loss = Anomaly(name=kind.name, guarantee="durability", sentence="It is gone.", key="k", ops=(0,))
    verdict = Verdict(checker="durability", answer="invalid", summary="", anomalies=(loss,), kinds=(kind,))
    difference = Difference(key="k", answers=answers)
    audit = Audit(began_s=0, ended_s=1, state="behind", is_final=True, differences=(difference,))
    servers = make_servers(events=None, audits=(audit,))
    assert counts(verdict, history, servers) == is_lost


def test_a_replica_that_is_silent_in_the_final_audit_is_named():
    audit = Audit(began_s=0, ended_s=1, state="agreed", is_final=True, nodes=("n1", "n2"), silent=("n3",))
    [gap] = find_gaps(make_servers(events=None, audits=(audit,), recovery=Lifecycle().recovery), [])
    assert "n3 did not respond" in gap.detail


@pytest.mark.parametrize(
    ("state", "limit_s", "is_violation"), [("behind", None, False), ("behind", 5, True), ("agreed", None, True)]
)
def test_a_replica_that_is_behind_fails_to_converge_only_if_a_limit_is_set(state, limit_s, is_violation):
    script = Script()
    script.event(1, "invoke", "add", 7, key="k")
    script.event(1, "ok", "add", 7, key="k")
    script.event(NEMESIS, "info", FINAL_READS)
    script.read(1, [7], node="n1")
    script.read(1, [], node="n2")
    history = History(Header(model="set"), script.events)
    verdict = with_checker_info(Eventual().check(history, Budget()), Eventual.info)
    difference = Difference(key="k", answers={"n1": "[7]", "n2": None})
    audit = Audit(
        began_s=0, ended_s=15, state=state, is_final=True, is_overdue=True, behind=("n2",), differences=(difference,)
    )
    servers = make_servers(events=None, audits=(audit,), recovery=Lifecycle(recover_s=limit_s).recovery)
    assert counts(verdict, history, servers) == is_violation
