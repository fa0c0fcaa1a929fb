"""How verdicts combine into a result: causes stay separate, and the worst outcome wins."""

from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.advisory import Advisory
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.datatypes.grow_only import SetFull
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.staleness import Staleness
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.results import build_failed_result, count_outcomes
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.history import Header, History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault, Trigger
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.synthetic_servers import make_servers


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


# The names of these checkers appear in headlines and reasons: "Says held."
VALID = FixedChecker(Verdict("says", "valid"))
UNKNOWN = FixedChecker(Verdict("doubts", "unknown", reason="out of time"))
STALE_READ = Anomaly(name="stale-read", guarantee="linearizability", sentence="It lied.")
LOST_WRITE = Anomaly(name="lost-write", guarantee="durability", sentence="It forgot.")
INVALID = FixedChecker(Verdict("accuses", "invalid", anomalies=(STALE_READ,)))
OTHER_INVALID = FixedChecker(Verdict("accuses", "invalid", anomalies=(LOST_WRITE,)))


def history_of(*events):
    return History(Header(splitbrain=1, model="register"), list(events), "")


def busy_history():
    """Return 20 successful operations: process 0 writes a number, process 1 reads it, and so on."""
    events = []
    for number in range(20):
        process = number % 2
        if process == 0:
            f = "write"
            argument = result = number
        else:
            f = "read"
            argument = None
            result = number - 1
        events.append(
            Op(index=len(events), time=number * 10, process=process, type="invoke", f=f, key="k", value=argument)
        )
        events.append(
            Op(index=len(events), time=number * 10 + 5, process=process, type="ok", f=f, key="k", value=result)
        )
    return history_of(*events)


def check_as_run(history, plan, checkers, repeat="", **options):
    """Check a history as that of a run which reached its end, and whose servers all ran."""
    events = list(history.events)
    if all(op.f != "final-reads" for op in events):
        events.append(Op(index=len(events), time=events[-1].time, process=NEMESIS, type="info", f="final-reads"))
    servers = make_servers(events=len(events))
    return analyze(history_of(*events), checkers, Budget(10), RunFacts(plan, servers, repeat=repeat, **options))


def check_busy_history(*checkers):
    return analyze(busy_history(), checkers, Budget(10), title="a file")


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
def test_the_worst_result_decides(checkers, outcome, code):
    result = check_busy_history(*checkers)
    assert result.outcome == outcome
    assert result.exit_code == code


@pytest.mark.parametrize("checker", [VALID, UNKNOWN])
def test_a_history_without_operations_checks_nothing(checker):
    result = analyze(history_of(), [checker], Budget(10), title="a file")
    assert result.outcome == "untested"
    assert result.exit_code == 2
    assert result.reason.startswith("The history has no operation.")


def test_a_history_without_a_success_proves_nothing():
    events = []
    for op in busy_history().events:
        if op.type == "invoke":
            events.append(op)
        else:
            events.append(op.fail("unreachable"))
    result = analyze(history_of(*events), [VALID], Budget(10), title="a file")
    assert result.outcome == "untested"
    assert result.exit_code == 2
    assert result.reason.startswith('None of the 20 operations succeeded. Commonest errors: "unreachable" (20).')
    assert analyze(history_of(*events), [INVALID], Budget(10), title="a file").outcome == "violation"


def test_an_element_that_was_never_read_may_be_lost():
    events = [
        Op(index=0, time=1, process=0, type="invoke", f="add", key="k", value=1),
        Op(index=1, time=2, process=0, type="ok", f="add", key="k", value=1),
        Op(index=2, time=3, process=0, type="invoke", f="read", key="k"),
        Op(index=3, time=4, process=0, type="ok", f="read", key="k", value=[1]),
        Op(index=4, time=5, process=0, type="invoke", f="add", key="k", value=2),
        Op(index=5, time=6, process=0, type="ok", f="add", key="k", value=2),
        Op(index=6, time=7, process=0, type="invoke", f="read", key="k"),
        Op(index=7, time=8, process=0, type="fail", f="read", key="k"),
    ]
    result = analyze(history_of(*events), [SetFull()], Budget(10), title="a file")
    assert result.outcome == "inconclusive"
    assert result.exit_code == 2
    assert "was not read after an acknowledged element" in result.reason
    assert analyze(history_of(*events[:4]), [SetFull()], Budget(10), title="a file").outcome == "valid"


def test_the_headline_names_the_violated_guarantee():
    assert check_busy_history(INVALID).headline == "Linearizability was violated."
    assert check_busy_history(INVALID, OTHER_INVALID).headline == "Linearizability and durability were violated."
    assert check_busy_history(VALID).headline == "Says held."


def test_an_undecided_check_says_why():
    assert check_busy_history(UNKNOWN).reason == "doubts: out of time"


def test_a_run_without_its_faults_is_untested_not_valid():
    result = check_as_run(busy_history(), Plan(nemesis=("kill",)), [VALID], "again")
    assert result.outcome == "untested"
    assert result.exit_code == 2
    assert result.reason == "No kill was injected. Raise --time-limit, or try another --target."


def test_a_trigger_that_never_fired_is_named():
    kill = PlannedFault(kind="kill", after=Trigger("rename", file="log"))
    result = check_as_run(busy_history(), Plan(nemesis=("kill",), faults=(kill,)), [VALID], "again")
    assert result.reason.startswith("No kill was injected. It was due just before `log` is renamed.")


def test_a_listed_fault_that_waits_for_an_event_need_not_happen_where_others_do():
    fault = {"fault": "kill-1", "kind": "kill", "nodes": ["n1"], "proven": True}
    events = list(busy_history().events)
    for position, verb in ((10, "start"), (30, "stop")):
        events[position:position] = [
            Op(index=0, time=0, process=NEMESIS, type="invoke", f=f"{verb}-kill"),
            Op(index=0, time=0, process=NEMESIS, type="ok", f=f"{verb}-kill", value=fault),
        ]
    with_a_kill = history_of(*(replace(op, index=index) for index, op in enumerate(events)))
    kill = PlannedFault(kind="kill", at_s=1.0)
    pause = PlannedFault(kind="pause", at_s=1.0)
    never_triggered = PlannedFault(kind="pause", after=Trigger(event="elected", count=99))

    def outcome(*faults):
        return check_as_run(with_a_kill, Plan(faults=faults), [VALID], "").outcome

    assert outcome(kill) == "valid"
    assert outcome(kill, never_triggered) == "valid"
    assert outcome(kill, pause) == "untested"
    assert outcome(never_triggered) == "untested", "none of the plan's faults happened"


def test_a_violation_counts_even_in_an_untested_run():
    result = check_as_run(busy_history(), Plan(nemesis=("kill",)), [INVALID], "again")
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
    for process, event_type, f, key, value in (
        (NEMESIS, "invoke", "start-kill", None, None),
        (NEMESIS, "ok", "start-kill", None, fault),
        (7, "invoke", "read", "k", None),
        (7, "ok", "read", "k", 1),
        (NEMESIS, "invoke", "stop-kill", None, None),
        (NEMESIS, "ok", "stop-kill", None, {**fault, "evidence": "n1 running"}),
    ):
        events.append(
            Op(index=len(events), time=1000 + len(events), process=process, type=event_type, f=f, key=key, value=value)
        )
    result = check_as_run(history_of(*events), Plan(nemesis=("kill",)), [VALID], "again")
    (proof,) = result.faults
    assert proof.fault == "kill-1"
    assert proof.nodes == ("n1",)
    assert proof.proven is True
    assert proof.evidence == ("n1 stopped", "n1 running")
    assert result.outcome == "valid"
    assert result.headline == "Says held under 1 kill."


def test_the_headline_says_when_there_were_no_faults_and_what_was_not_checked():
    plan = Plan(nemesis=())
    result = check_as_run(busy_history(), plan, [VALID], "again", unchecked=["linearizability"])
    assert result.headline == "Says held. No faults were injected. Linearizability was not checked."
    assert check_as_run(busy_history(), plan, [INVALID], "").headline.endswith("No faults were injected.")


def test_a_log_that_could_not_be_read_leaves_a_run_untested():
    result = check_as_run(busy_history(), Plan(nemesis=()), [VALID], "again", unread_logs=["n2"])
    assert result.outcome == "untested"
    assert result.reason == "The log of n2 could not be read. Rerun the test and let it finish."


def test_operations_are_counted_by_completion_type():
    events = [
        Op(index=0, time=0, process=0, type="invoke", f="read", key="k"),
        Op(index=1, time=1, process=0, type="ok", f="read", key="k", value=1),
        Op(index=2, time=2, process=1, type="invoke", f="read", key="k"),
        Op(index=3, time=3, process=1, type="fail", f="read", key="k"),
        Op(index=4, time=4, process=2, type="invoke", f="read", key="k"),
        Op(index=5, time=5, process=2, type="info", f="read", key="k"),
        Op(index=6, time=6, process=3, type="invoke", f="read", key="k"),
    ]
    counts = count_outcomes(history_of(*events).operations)
    assert counts.operations == 4
    assert counts.ok == 1
    assert counts.fail == 1
    assert counts.info == 1
    assert counts.running == 1


def test_a_run_that_recorded_nothing_still_has_a_result():
    result = build_failed_result(Plan(), "infrastructure", "No engine.", "again")
    assert result.exit_code == 255
    assert result.reason == "No engine."


def test_checking_twice_gives_the_same_bytes():
    assert check_busy_history(VALID, INVALID).to_json() == check_busy_history(VALID, INVALID).to_json()


def test_an_interrupted_run_says_so():
    events = [*busy_history().events]
    events.append(
        Op(
            index=len(events),
            time=2_500_000_000,
            process=NEMESIS,
            type="info",
            f="interrupted",
            value="the main phase ended early",
        )
    )
    events.append(Op(index=len(events), time=2_600_000_000, process=NEMESIS, type="info", f="final-reads"))
    result = check_as_run(history_of(*events), Plan(nemesis=()), [VALID], "again")
    assert result.truncated == "The run was interrupted after 2.5 s. The verdict covers the operations up to then."
    assert result.outcome == "valid"
    assert result.exit_code == 130
    broken = check_as_run(history_of(*events), Plan(nemesis=()), [INVALID], "again")
    assert broken.outcome == "violation"
    assert broken.exit_code == 1


def test_an_undecided_extra_checker_does_not_change_the_outcome():
    result = check_busy_history(VALID, Advisory(UNKNOWN))
    assert result.outcome == "valid"
    assert result.exit_code == 0
    assert result.headline == "Says held."
    assert [verdict.answer for verdict in result.verdicts[:2]] == ["valid", "unknown"]
    assert check_busy_history(VALID, Advisory(INVALID)).outcome == "violation"
    alone = check_busy_history(Advisory(UNKNOWN))
    assert alone.outcome == "untested"
    assert alone.headline == "No guarantee was checked."


def test_staleness_is_left_out_of_the_headline():
    assert check_busy_history(VALID, Staleness()).headline == "Says held."


@pytest.mark.parametrize(("unknown", "outcome"), [((0,), "inconclusive"), ((), "violation")])
def test_a_write_of_an_unknown_value_may_explain_a_read_when_guarantees_are_checked_together(unknown, outcome):
    steps = [
        (0, "invoke", "write", None),
        (0, "info", "write", None),
        (1, "invoke", "read", None),
        (1, "ok", "read", 5),
    ]
    events = [
        Op(index=index, time=index, process=process, type=kind, f=f, key="k", value=value)
        for index, (process, kind, f, value) in enumerate(steps)
    ]
    history = History(Header(splitbrain=1, model="session"), events, unknown=unknown)
    assert analyze(history, [Sessions()], Budget(10), title="a file").outcome == outcome
