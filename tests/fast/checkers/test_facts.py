"""The analysis and the reports read facts from verdicts. Neither a message nor a checker's name decides anything."""

import dataclasses
import json
import re
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain import Anomaly, AnomalyKind, Budget, CheckerInfo, Verdict
from splitbrain.base import registry
from splitbrain.checkers.core.untimed import adapt_to_event_order
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.cli import main
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.reports.ci.junit import render_junit
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.html import Content, render_html
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.states import find_level_states
from splitbrain.verdicts.verdict import flatten_verdicts

# ── a plugin ────────────────────────────────────────────────────────────────────────────────────────────────────────

SEVEN = AnomalyKind(name="seven", headline="Sevens were read", one="read saw a 7", many="reads saw a 7", severity=100)


class NoSevens:
    """No read returns 7."""

    info = CheckerInfo(
        "no-sevens",
        title="freedom from sevens",
        kinds=(SEVEN,),
        polls_budget=True,
        models=("register",),
        cost="O(n)",
        source="Lucky, 2007",
    )

    def check(self, history, budget):
        sevens = [op.index - 1 for op in history.events if op.f == "read" and op.value == 7]
        anomalies = tuple(
            Anomaly(name="seven", guarantee="no-sevens", sentence="It was 7.", ops=(index,)) for index in sevens
        )
        answer = "invalid" if anomalies else "valid"
        return Verdict(self.info.name, answer, anomalies=anomalies)


@pytest.fixture
def installed(monkeypatch):
    """Register NoSevens. The test can uninstall it again."""
    monkeypatch.setitem(registry._entries("checkers"), "no-sevens", SimpleNamespace(load=lambda: NoSevens))
    return monkeypatch


def history_of(model, *calls, **header):
    """One call after another, each as (process, f, argument, result)."""
    events = []
    for process, f, argument, result in calls:
        events.append(Op(index=len(events), time=len(events), process=process, f=f, value=argument))
        events.append(Op(index=len(events), time=len(events), process=process, type="ok", f=f, value=result))
    return History(Header(model=model, **header), events)


def check_read_of(value, tmp_path, *options):
    path = tmp_path / "history.jsonl"
    history = history_of("", (0, "read", None, value))
    path.write_bytes(msgspec.json.Encoder().encode_lines(history.events))
    return main(["check", str(path), "--model", "register", *options])


def test_the_list_shows_the_role_cost_and_source_of_a_plugin(installed, capsys):
    assert main(["list", "checkers"]) == 0
    listed = " ".join(capsys.readouterr().out.split())
    assert "no-sevens No read returns 7. role: guarantee; cost: O(n); source: Lucky, 2007" in listed


def test_a_plugin_keeps_its_wording_and_ranking_after_it_is_uninstalled(installed, tmp_path, capsys):
    assert check_read_of(7, tmp_path, "--check", "linearizability,no-sevens", "--json") == 1
    printed = capsys.readouterr().out
    assert json.loads(printed)["counterexample"]["headline"] == "Sevens were read"
    installed.undo()
    result = msgspec.json.decode(printed, type=Result)
    counterexample = build_counterexample(result, CounterexampleSources())
    assert [group.text for group in counterexample.groups] == [
        "1 read saw a 7",
        "at least 1 read shows a value that was never written",
    ]
    assert "Sevens were read" in render_html(Content(result=result, counterexample=counterexample, history_error=""))


def test_a_plugin_names_what_held_and_the_models_that_it_can_check(installed, tmp_path, capsys):
    assert check_read_of(1, tmp_path, "--check", "no-sevens", "--format", "details") == 0
    assert "Freedom from sevens held." in capsys.readouterr().out
    assert check_read_of(1, tmp_path, "--check", "no-sevens", "--model", "cas-register") == 254
    assert "cannot check the model cas-register, only register" in capsys.readouterr().err


def test_a_plugin_without_info_gets_a_hint_what_to_add(installed, tmp_path, capsys):
    installed.delattr(NoSevens, "info")
    assert check_read_of(1, tmp_path, "--check", "no-sevens") == 254
    assert "info = CheckerInfo('no-sevens')" in capsys.readouterr().err


def make_fake_checker(answer, **info):
    return SimpleNamespace(
        info=CheckerInfo("mine", polls_budget=True, **info), check=lambda *_: Verdict("mine", answer)
    )


@pytest.mark.parametrize(
    ("role", "valid_alone", "unknown_beside_a_valid_one"),
    [
        ("guarantee", "valid", "inconclusive"),
        ("advisory", "valid", "valid"),
        ("measure", "untested", "inconclusive"),
        ("coverage", "untested", "untested"),
    ],
)
def test_the_role_determines_what_a_result_means(role, valid_alone, unknown_beside_a_valid_one):
    def outcome(*checkers):
        return analyze(history_of("register", (0, "read", None, 1)), checkers, Budget()).outcome

    assert outcome(make_fake_checker("valid", role=role)) == valid_alone
    assert outcome(make_fake_checker("unknown", role=role), NoSevens()) == unknown_beside_a_valid_one
    assert outcome(make_fake_checker("invalid", role=role)) == "violation"


@pytest.mark.parametrize(("needs_real_time", "answer"), [(True, "unknown"), (False, "invalid")])
def test_a_plugin_declares_whether_it_needs_real_time(needs_real_time, answer):
    history = history_of("register", order="session")
    checker = adapt_to_event_order(make_fake_checker("invalid", needs_real_time=needs_real_time), history.header)
    assert checker.check(history, Budget()).answer == answer


# ── other words, other names ─────────────────────────────────────────────────────────────────────────────────────────

WRITES = [(0, "write", 1, 1), (0, "write", 2, 2)]
STALE = [*WRITES, (1, "read", None, 2), (1, "read", None, 1)]
FRESH = [*WRITES, (1, "read", None, 2)]
APPEND = (0, "txn", [["append", "x", 1]], [["append", "x", 1]])
SESSION_CHECKERS = ("sessions", "pram", "causal", "causal-convergent", "monotonic-reads", "sequential")
CASES = {
    "a stale read": (history_of("register", *STALE), ["linearizability", "staleness"]),
    "a fresh read": (history_of("register", *FRESH), ["linearizability", "staleness"]),
    "only measures": (history_of("register", *FRESH), ["staleness", "availability"]),
    **{f"{name} broken": (history_of("session", *STALE), [name]) for name in SESSION_CHECKERS},
    **{f"{name} held": (history_of("session", *FRESH), [name]) for name in SESSION_CHECKERS},
    "no real time": (history_of("session", *STALE, order="session"), ["sessions", "linearizability"]),
    "a lost write": (history_of("register", *WRITES, (1, "read", None, 1)), ["durability"]),
    "a missed append": (
        history_of("list-append", APPEND, (1, "txn", [["r", "x", None]], [["r", "x", []]])),
        ["transactions"],
    ),
    "transactions": (
        history_of("list-append", APPEND, (1, "txn", [["r", "x", None]], [["r", "x", [1]]])),
        ["transactions"],
    ),
    "counted twice": (history_of("counter", (0, "increment", 1, 1), (1, "read", None, 2)), ["counter"]),
    "a lost element": (history_of("set", (0, "add", 1, 1), (1, "read", None, [])), ["set-full"]),
}


def reword(verdict):
    """Replace every sentence of a verdict with one that would mislead code that searches it for words."""
    words = "Checked by one order. Either read-uncommitted: or not."
    anomalies = tuple(replace(anomaly, sentence=words) for anomaly in verdict.anomalies)
    parts = tuple(replace(reword(part), checker=f"part {number}") for number, part in enumerate(verdict.parts))
    reason = words if verdict.reason else ""
    return replace(verdict, summary=words, reason=reason, anomalies=anomalies, parts=parts)


class DisguisedChecker:
    """A checker under another name, with other sentences."""

    def __init__(self, checker, name):
        self.checker = checker
        self.info = dataclasses.replace(checker.info, name=name)

    def check(self, history, budget):
        return reword(self.checker.check(history, budget))


def structure_of(history, checkers):
    """Return everything about a result and its reports except the wording."""
    checkers = [adapt_to_event_order(checker, history.header) for checker in checkers]
    result = analyze(history, checkers, Budget(), verify="all")
    counterexample = build_counterexample(result, CounterexampleSources(history))
    page = render_html(Content(result=result, counterexample=counterexample, history=history, history_error=""))
    page_without_scripts = re.sub(r"(?s)<script.*?</script>", "", page)
    return {
        "outcome": result.outcome,
        "verdicts": [
            (part.answer, part.role, part.guarantees, part.not_rechecked) for part in flatten_verdicts(result.verdicts)
        ],
        "levels": find_level_states(result.verdicts),
        "headline": counterexample.headline,
        "groups": [replace(group, checker="") for group in counterexample.groups],
        "moments": counterexample.moments,
        "has a conclusion": bool(counterexample.conclusion),
        "rows": sorted(row.outcome for row in counterexample.guarantees),
        "page": re.findall(r"<(\w+)", page_without_scripts),
        "junit": re.findall(rb"<(\w+)", render_junit(result, counterexample)),
    }


@pytest.mark.parametrize("case", CASES)
def test_other_messages_and_names_change_no_outcome_and_no_structure(case):
    history, names = CASES[case]
    checkers = suites.create_checkers(names)
    misleading = ("coverage", "transactions")
    disguised = [DisguisedChecker(checker, name) for checker, name in zip(checkers, misleading, strict=False)]
    assert structure_of(history, disguised) == structure_of(history, checkers)
