"""How verdicts combine into a result: causes stay separate, and the worst outcome wins."""

from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from splitbrain.checkers.advisory import Extra
from splitbrain.checkers.datatypes import SetFull
from splitbrain.checkers.judge import count_outcomes, failed_result, judge_history, judge_run
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.staleness import Staleness
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.servers import Servers
from splitbrain.harness.history.verdict import Anomaly, Verdict
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, Trigger


@dataclass
class FixedChecker:
    verdict: Verdict

    @property
    def info(self):
        return CheckerInfo(self.verdict.checker, polls_budget=True)

    def check(self, history, budget):
        return self.verdict


class RaisingChecker:
    info = CheckerInfo("raises", polls_budget=True)

    def check(self, history, budget):
        raise ZeroDivisionError("oh")


VALID = FixedChecker(Verdict("says", "valid"))
UNKNOWN = FixedChecker(Verdict("doubts", "unknown", reason="out of time"))
INVALID = FixedChecker(Verdict("accuses", "invalid", anomalies=(Anomaly("stale-read", "linearizability", "It lied."),)))
OTHER = FixedChecker(Verdict("accuses", "invalid", anomalies=(Anomaly("lost-write", "durability", "It forgot."),)))


def history(*events):
    return History(Header(splitbrain=1, model="register"), list(events), "")


def busy_history(count=20):
    events = []
    for i in range(count):
        f, value = ("write", i) if i % 2 == 0 else ("read", None)
        events.append(Op(len(events), i * 10, i % 2, "invoke", f, "k", value))
        events.append(Op(len(events), i * 10 + 5, i % 2, "ok", f, "k", i - i % 2))
    return history(*events)


def judge_as_run(recorded, plan, checkers, repeat="", **options):
    """Judge a history as that of a run which reached its end, and whose servers all ran."""
    events = list(recorded.events)
    if all(op.f != "final-reads" for op in events):
        events.append(Op(len(events), events[-1].time, NEMESIS, "info", "final-reads"))
    servers = Servers(exits=(), states=dict.fromkeys(plan.node_names(), "running"), events=len(events))
    return judge_run(history(*events), plan, checkers, Budget(10), repeat, servers=servers, **options)


def judge(*checkers):
    return judge_history(busy_history(), checkers, Budget(10), "a file")


@pytest.mark.parametrize(
    ("checkers", "outcome", "code"),
    [
        ([VALID], "valid", 0),
        ([VALID, UNKNOWN], "inconclusive", 2),
        ([VALID, INVALID], "violation", 1),
        ([UNKNOWN, INVALID], "violation", 1),
        ([VALID, RaisingChecker()], "inconclusive", 2),
    ],
)
def test_the_worst_answer_decides(checkers, outcome, code):
    result = judge(*checkers)
    assert (result.outcome, result.exit_code) == (outcome, code)


@pytest.mark.parametrize("checker", [VALID, UNKNOWN])
def test_a_history_without_operations_judges_nothing(checker):
    result = judge_history(history(), [checker], Budget(10), "a file")
    assert (result.outcome, result.exit_code) == ("untested", 2)
    assert result.reason.startswith("The history has no operation.")


def test_a_history_without_a_success_proves_nothing():
    events = [op if op.type == "invoke" else op.fail("unreachable") for op in busy_history().events]
    result = judge_history(history(*events), [VALID], Budget(10), "a file")
    assert (result.outcome, result.exit_code) == ("untested", 2)
    assert result.reason.startswith('None of the 20 operations succeeded. Commonest errors: "unreachable" (20).')
    assert judge_history(history(*events), [INVALID], Budget(10), "a file").outcome == "violation"


def test_an_element_that_nobody_read_afterwards_may_be_lost():
    events = [
        Op(0, 1, 0, "invoke", "add", "k", 1),
        Op(1, 2, 0, "ok", "add", "k", 1),
        Op(2, 3, 0, "invoke", "read", "k"),
        Op(3, 4, 0, "ok", "read", "k", [1]),
        Op(4, 5, 0, "invoke", "add", "k", 2),
        Op(5, 6, 0, "ok", "add", "k", 2),
        Op(6, 7, 0, "invoke", "read", "k"),
        Op(7, 8, 0, "fail", "read", "k"),
    ]
    result = judge_history(history(*events), [SetFull()], Budget(10), "a file")
    assert (result.outcome, result.exit_code) == ("inconclusive", 2)
    assert "was not read after an acknowledged element" in result.reason
    assert judge_history(history(*events[:4]), [SetFull()], Budget(10), "a file").outcome == "valid"


def test_the_headline_names_what_was_broken():
    assert judge(INVALID).headline == "Linearizability was broken."
    assert judge(INVALID, OTHER).headline == "Linearizability and durability were broken."
    assert judge(VALID).headline == "Says held."


def test_an_undecided_check_says_why():
    assert judge(UNKNOWN).reason == "doubts: out of time"


def test_a_run_without_its_faults_is_untested_not_valid():
    result = judge_as_run(busy_history(), Plan(nemesis=("kill",)), [VALID], "again")
    assert (result.outcome, result.exit_code) == ("untested", 2)
    assert result.reason == "No kill was injected. Raise --time-limit, or try another --target."


def test_a_listed_fault_that_waits_for_an_event_need_not_happen_where_others_do():
    fault = {"fault": "kill-1", "kind": "kill", "nodes": ["n1"], "proven": True}
    events = list(busy_history().events)
    for place, verb in ((10, "start"), (30, "stop")):
        events[place:place] = [
            Op(0, 0, NEMESIS, "invoke", f"{verb}-kill"),
            Op(0, 0, NEMESIS, "ok", f"{verb}-kill", None, fault),
        ]
    happened = history(*(replace(op, index=index) for index, op in enumerate(events)))
    kill = PlannedFault(kind="kill", at_s=1.0)
    pause = PlannedFault(kind="pause", at_s=1.0)
    late = PlannedFault(kind="pause", after=Trigger(event="elected", count=99))

    def outcome(*faults):
        return judge_as_run(happened, Plan(faults=faults), [VALID], "").outcome

    assert (outcome(kill), outcome(kill, late), outcome(kill, pause)) == ("valid", "valid", "untested")
    assert outcome(late) == "untested", "then nothing happened that the plan asks for"


def test_a_violation_counts_even_in_an_untested_run():
    result = judge_as_run(busy_history(), Plan(nemesis=("kill",)), [INVALID], "again")
    assert result.outcome == "violation"


def test_the_result_lists_faults_with_their_evidence():
    fault = {
        "fault": "kill-1",
        "kind": "kill",
        "nodes": ["n1"],
        "detail": "n1",
        "proven": True,
        "evidence": "n1 stopped",
    }
    events = list(busy_history().events)
    for f, type_, value in (
        ("start-kill", "invoke", None),
        ("start-kill", "ok", fault),
        ("stop-kill", "invoke", None),
        ("stop-kill", "ok", {**fault, "evidence": "n1 running"}),
    ):
        events.append(Op(len(events), 1000 + len(events), NEMESIS, type_, f, None, value))
        if (f, type_) == ("start-kill", "ok"):
            events.append(Op(len(events), 1000 + len(events), 7, "invoke", "read", "k"))
            events.append(Op(len(events), 1000 + len(events), 7, "ok", "read", "k", 1))
    result = judge_as_run(history(*events), Plan(nemesis=("kill",)), [VALID], "again")
    (proof,) = result.faults
    assert (proof.fault, proof.nodes, proof.proven) == ("kill-1", ("n1",), True)
    assert proof.evidence == ("n1 stopped", "n1 running")
    assert (result.outcome, result.headline) == ("valid", "Says held under 1 kill.")


def test_the_headline_says_when_there_were_no_faults_and_what_was_not_checked():
    plan = Plan(nemesis=())
    result = judge_as_run(busy_history(), plan, [VALID], "again", unchecked=["linearizability"])
    assert result.headline == "Says held. No faults were injected. Linearizability was not checked."
    assert judge_as_run(busy_history(), plan, [INVALID], "").headline.endswith("No faults were injected.")


def test_a_log_that_could_not_be_read_leaves_a_run_untested():
    result = judge_as_run(busy_history(), Plan(nemesis=()), [VALID], "again", unread_logs=["n2"])
    assert (result.outcome, result.reason) == (
        "untested",
        "The log of n2 could not be read. Run it again and let it finish.",
    )


def test_operations_are_counted_by_how_they_ended():
    op = Op(0, 0, 0, "invoke", "read", "k")
    events = [
        op,
        Op(1, 1, 0, "ok", "read", "k", 1),
        Op(2, 2, 1, "invoke", "read", "k"),
        Op(3, 3, 1, "fail", "read", "k"),
        Op(4, 4, 2, "invoke", "read", "k"),
        Op(5, 5, 2, "info", "read", "k"),
        Op(6, 6, 3, "invoke", "read", "k"),
    ]
    counts = count_outcomes(history(*events).operations)
    assert (counts.operations, counts.ok, counts.fail, counts.info, counts.running) == (4, 1, 1, 1, 1)


def test_a_run_that_recorded_nothing_still_has_a_result():
    result = failed_result(Plan(), "infrastructure", "No engine.", "again")
    assert (result.exit_code, result.reason) == (255, "No engine.")


def test_judging_twice_gives_the_same_bytes():
    assert judge(VALID, INVALID).to_json() == judge(VALID, INVALID).to_json()


def test_an_interrupted_run_says_so():
    events = [*busy_history().events]
    events.append(Op(len(events), 2_500_000_000, NEMESIS, "info", "interrupted", None, "the main phase ended early"))
    events.append(Op(len(events), 2_600_000_000, NEMESIS, "info", "final-reads"))
    result = judge_as_run(history(*events), Plan(nemesis=()), [VALID], "again")
    assert result.truncated == "The run was interrupted after 2.5 s. The verdict covers the operations up to then."
    assert (result.outcome, result.exit_code) == ("valid", 130)
    broken = judge_as_run(history(*events), Plan(nemesis=()), [INVALID], "again")
    assert (broken.outcome, broken.exit_code) == ("violation", 1)


def test_an_undecided_extra_checker_does_not_change_the_outcome():
    result = judge(VALID, Extra(UNKNOWN))
    assert (result.outcome, result.exit_code, result.headline) == ("valid", 0, "Says held.")
    assert [verdict.answer for verdict in result.verdicts[:2]] == ["valid", "unknown"]
    assert judge(VALID, Extra(INVALID)).outcome == "violation"
    assert (judge(Extra(UNKNOWN)).outcome, judge(Extra(UNKNOWN)).headline) == (
        "untested",
        "No guarantee was checked.",
    )


def test_staleness_is_a_measure_until_a_bound_is_asked_for():
    assert judge(VALID, Staleness()).headline == "Says held."
    assert judge(VALID, Staleness(k_max=9)).headline == "Says and staleness held."


@pytest.mark.parametrize(("unknown", "outcome"), [((0,), "inconclusive"), ((), "violation")])
def test_a_write_of_an_unknown_value_may_explain_a_read_when_guarantees_are_judged_together(unknown, outcome):
    steps = [
        (0, "invoke", "write", None),
        (0, "info", "write", None),
        (1, "invoke", "read", None),
        (1, "ok", "read", 5),
    ]
    events = [Op(index, index, process, kind, f, "k", value) for index, (process, kind, f, value) in enumerate(steps)]
    recorded = History(Header(splitbrain=1, model="session"), events, unknown=unknown)
    assert judge_history(recorded, [Sessions()], Budget(10), "a file").outcome == outcome
