"""A finding says whether an anomaly type is a bug. That follows from the type's cause, and never from its name."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
import pytest

from splitbrain import Anomaly, AnomalyKind, Budget, CheckerInfo, Header, History, Op, Verdict
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.anomaly_types import list_anomaly_types
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.verdicts.result import Result
from tests.support.anomaly_aliases import rename_kind, to_first_names

STALE_ETCD = "etcd --read serializable"
NEW = AnomalyKind(name="new", headline="Something new", one="new thing", many="new things")
EVENTS = [
    Op(index=0, time=0, process=0, type="invoke", f="write", key="k", value=1),
    Op(index=1, time=10, process=0, type="ok", f="write", key="k", value=1),
    Op(index=2, time=20, process=1, type="invoke", f="read", key="k"),
    Op(index=3, time=30, process=1, type="ok", f="read", key="k"),
]
HISTORY = History(Header(model="register"), EVENTS)


@dataclass(frozen=True)
class Reporter:
    """A checker that reports one anomaly of each of its types."""

    kinds: tuple[AnomalyKind, ...]
    guarantees: tuple[str, ...] = ("linearizability",)

    @property
    def info(self) -> CheckerInfo:
        return CheckerInfo("reporter", guarantees=(*self.guarantees[::-1], "reports"), polls_budget=True)

    def check(self, history: History, budget: Budget) -> Verdict:
        anomalies = tuple(
            Anomaly(
                name=kind.name, guarantee=self.guarantees[0], sentence="It is odd.", key="k", ops=(0, 2), decisive_op=2
            )
            for kind in self.kinds
        )
        return Verdict("reporter", "invalid", anomalies=anomalies, kinds=self.kinds)


def describe_run(arguments: str) -> RunFacts:
    _, test = plan_arguments.parse([*arguments.split(), "--nemesis", "none", "--seed", "1"])
    return RunFacts(test.plan, guarantees=guarantees_of(test.plan, test.system))


def check_reported(run: RunFacts | None, checker: Reporter) -> Result:
    return analyze(HISTORY, [checker], Budget(60), run)


@pytest.mark.parametrize(
    ("declared", "guaranteed"),
    [
        ({}, True),
        ({"cause": "lost write"}, True),
        ({"cause": "missing at the end"}, None),
        ({"cause": "stale read"}, False),
    ],
)
def test_stale_reads_exempt_a_new_anomaly_only_if_its_type_says_so(
    declared: dict[str, Any], guaranteed: bool | None
) -> None:
    kind = msgspec.structs.replace(NEW, **declared)
    [finding] = check_reported(describe_run(STALE_ETCD), Reporter((kind,))).findings
    assert (finding.kind, finding.count, finding.guaranteed) == (kind, 1, guaranteed)
    assert finding.remedy == ("--read linearizable" if guaranteed is False else "")


def test_an_anomaly_without_a_type_is_a_bug() -> None:
    class Undeclared(Reporter):
        def check(self, history: History, budget: Budget) -> Verdict:
            return msgspec.structs.replace(super().check(history, budget), kinds=())

    [finding] = check_reported(describe_run(STALE_ETCD), Undeclared((NEW,))).findings
    assert finding.guaranteed is True
    assert finding.text == "1 case of new"


@pytest.mark.parametrize(
    ("declared", "guaranteed"),
    [
        ({}, True),
        ({"forbidden_from": "read-committed"}, True),
        ({"forbidden_from": "serializable"}, False),
        ({"cause": "stale read"}, False),
    ],
)
def test_a_weak_isolation_level_exempts_a_new_anomaly_only_if_its_type_says_so(
    declared: dict[str, Any], guaranteed: bool
) -> None:
    checker = Reporter((msgspec.structs.replace(NEW, **declared),), guarantees=("serializable", "transactions"))
    [finding] = check_reported(describe_run("postgres -w txn"), checker).findings
    assert finding.guaranteed is guaranteed


def test_a_bug_comes_before_a_more_severe_anomaly_that_is_allowed() -> None:
    allowed = msgspec.structs.replace(NEW, name="allowed", severity=100, cause="stale read")
    checker = Reporter((allowed, NEW))
    assert [finding.kind for finding in check_reported(describe_run(STALE_ETCD), checker).findings] == [NEW, allowed]

    without_guarantees = check_reported(None, checker).findings
    assert [(finding.kind, finding.guaranteed) for finding in without_guarantees] == [(allowed, None), (NEW, None)]


def test_a_misspelled_cause_is_rejected() -> None:
    with pytest.raises(ValueError, match="not 'stale-read'"):
        AnomalyKind(name="new", headline="", one="", many="", cause="stale-read")


@pytest.mark.parametrize(
    ("arguments", "guarantees"),
    [
        (STALE_ETCD, ("linearizability",)),
        ("mongodb --write-concern 1", ("linearizability",)),
        ("postgres -w txn", ("serializable", "transactions")),
    ],
)
def test_every_built_in_anomaly_type_is_checked_and_reported_alike_under_an_alias(
    arguments: str, guarantees: tuple[str, ...]
) -> None:
    run = describe_run(arguments)
    answers = set()
    for kind in list_anomaly_types():
        first = check_reported(run, Reporter((kind,), guarantees))
        second = check_reported(run, Reporter((rename_kind(kind),), guarantees))
        assert second.findings[0].kind.name != kind.name
        assert to_first_names(second) == to_first_names(first), kind.name
        counterexamples = [build_counterexample(result, CounterexampleSources(HISTORY)) for result in (first, second)]
        assert to_first_names(counterexamples[1]) == to_first_names(counterexamples[0]), kind.name
        answers.add(first.findings[0].guaranteed)
    assert answers >= {True, False}
