"""Every combination of outcomes has the exit code that docs/reference/exit-codes.md gives it."""

import itertools
import re

import pytest

from splitbrain.base import shutdown
from splitbrain.base.errors import PlanError, StoreError, UndoError
from splitbrain.harness.analysis.outcome import decide
from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.tally import CampaignResult, RunTally, pick_most_urgent
from splitbrain.verdicts.verdict import EXIT_CODES, Verdict
from tests.support import ROOT

PAGE = (ROOT / "docs/reference/exit-codes.md").read_text()
CODES = {outcome: int(code) for code, outcome in re.findall(r"^\| (\d+) \| `(\w+)` \|", PAGE, re.MULTILINE)}
PRECEDENCE = re.search(r"^    (harness  >.*)$", PAGE, re.MULTILINE)[1].split("  >  ")
SERIES = [series for length in range(1, 6) for series in itertools.combinations_with_replacement(CODES, length)]


def test_each_outcome_has_its_code():
    assert EXIT_CODES == CODES


def test_the_leftmost_outcome_of_a_run_takes_precedence():
    verdicts = {
        "valid": Verdict("a", "valid", guarantees={"a": "valid"}),
        "violation": Verdict("b", "invalid", guarantees={"b": "invalid"}),
        "inconclusive": Verdict("c", "unknown", reason="no time", guarantees={"c": "unknown"}),
        "untested": Verdict("d", "unknown", reason="no faults", role="coverage"),
    }
    for count, failed in itertools.product(range(1, 5), (None, "infrastructure", "harness")):
        for outcomes in itertools.permutations(verdicts, count):
            decision = decide([verdicts[outcome] for outcome in outcomes], [], failed and Failure(failed, "why"))
            assert decision.outcome == next(outcome for outcome in PRECEDENCE if outcome in (*outcomes, failed))
            if failed or "untested" in outcomes:
                assert all(row.outcome != "valid" for row in decision.guarantees)


def count(outcomes):
    tally = RunTally()
    for outcome in outcomes:
        tally.add(WorkerResult(outcome=outcome, is_decided=CODES[outcome] < 2, is_unexpected=outcome == "violation"))
    return tally


def expect(outcomes, needed):
    if "violation" in outcomes:
        return 1
    if "harness" in outcomes or "infrastructure" in outcomes:
        return 255
    return 0 if outcomes.count("valid") >= needed else 2


@pytest.mark.parametrize("enough", [0, 1, 2])
def test_a_series_passes_if_enough_runs_are_valid_and_none_failed(enough):
    for outcomes in SERIES:
        assert count(outcomes).find_exit_code(enough) == expect(outcomes, enough or len(outcomes) / 2), outcomes


def test_one_configuration_cannot_make_up_for_another():
    for outcomes in itertools.product(CODES, repeat=3):
        assert pick_most_urgent(*map(CODES.get, outcomes)) == expect(outcomes, needed=3), outcomes


@pytest.mark.parametrize("outcome", CODES)
@pytest.mark.parametrize(
    ("ending", "raised", "code"),
    [
        ({"is_interrupted": True}, KeyboardInterrupt, 130),
        ({"error": StoreError("full")}, StoreError, 255),
        ({"error": UndoError("left")}, UndoError, 255),
        ({"error": PlanError("wrong")}, PlanError, 254),
    ],
)
def test_a_campaign_that_ends_early_never_passes(outcome, ending, raised, code, monkeypatch):
    monkeypatch.setattr(shutdown, "exit_code", None)
    result = CampaignResult(total=count([outcome]), **ending)
    assert result.final_exit_code() == (1 if outcome == "violation" else code)
    with pytest.raises(raised):
        result.finish()
    assert (shutdown.exit_code == 1) == (outcome == "violation")

    complete = CampaignResult(total=count([outcome]))
    assert complete.final_exit_code() == complete.finish() == CODES[outcome]
    assert complete.final_exit_code(0) == complete.finish(0) == 0
