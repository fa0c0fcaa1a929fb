"""How verification may change a verdict, and that reading, checking and verifying end in time."""

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.cli.result_output import print_result
from splitbrain.harness.publishing import counterexamples
from tests.support.fake_verifiers import EMPTY_HISTORY, FakeChecker, confirms, endless, gives_up, recheck, verdict_of

# ── the verification ──────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_refuted_certificate_is_a_bug_and_no_violation():
    result = recheck(verdict_of("one"), FakeChecker("one", lambda: "the events do not show it."))
    assert (result.outcome, result.verdicts[0].answer) == ("inconclusive", "unknown")
    assert "bug in splitbrain" in result.headline


def test_a_confirmed_violation_survives_the_refutation_of_another():
    result = recheck(verdict_of("one", "two"), FakeChecker("one", lambda: "no."), FakeChecker("two", confirms))
    assert result.outcome == "violation"
    assert [verdict.answer for verdict in result.verdicts] == ["unknown", "invalid"]


def test_the_terminal_says_how_much_was_verified(capsys):
    after = recheck(verdict_of("one"), FakeChecker("one", confirms, gives_up))
    print_result(None, after, counterexamples.build_counterexample_within(None, after, EMPTY_HISTORY), as_json=False)
    assert "one: Verified 1 of 2 anomalies." in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize(("extent", "checked"), [("none", 0), ("quick", 1), ("all", 1)])
def test_the_command_verifies_as_much_as_requested(tmp_path, monkeypatch, capsys, extent, checked):
    calls = []

    def verify(*_):
        calls.append(1)
        return [confirms]

    monkeypatch.setattr("splitbrain.checkers.linearizability.Linearizability.verify", verify)
    path = tmp_path / "history.jsonl"
    path.write_text(
        '{"process":0,"type":"invoke","f":"write","value":1}\n{"process":0,"type":"ok","f":"write","value":1}\n'
    )
    assert main(["check", str(path), "--model", "register", "--verify", extent]) == 0
    assert len(calls) == checked
    assert ("Not verified: --verify none" in " ".join(capsys.readouterr().out.split())) == (extent == "none")


# ── reading ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_file_that_takes_too_long_to_read_is_inconclusive(tmp_path, monkeypatch, capsys):
    path = tmp_path / "history.jsonl"
    path.write_text("")
    monkeypatch.setattr("splitbrain.harness.analysis.whole_history.load_history", lambda path, given: endless(path))
    assert main(["check", str(path), "--model", "register", "--check-timeout", "0.1"]) == 2
    assert "takes longer than the time limit of 0.1 s" in capsys.readouterr().err
