"""How verification may change a verdict, and that reading, checking and verifying end in time.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

import msgspec
import pytest

from splitbrain.checkers.core.advisory import Advisory
from splitbrain.harness.cli import main
from splitbrain.harness.publishing import saving
from tests.support.fake_verifiers import FakeChecker, confirms, endless, gives_up, recheck, verdict_of


@pytest.mark.parametrize(
    ("checkers", "missing"),
    [
        ([FakeChecker("one", endless)], "not verified: not enough time"),
        ([FakeChecker("one", gives_up)], "not verified: too much to look at"),
        ([FakeChecker("one", confirms, confirms, endless, confirms)], "verified 2 of 4 anomalies"),
        ([FakeChecker("one", confirms, gives_up, confirms)], "verified 2 of 3 anomalies"),
        ([Advisory(FakeChecker("one", gives_up))], "not verified: too much to look at"),
        ([], "not verified: one has no verifier"),
    ],
)
def test_a_certificate_that_cannot_be_verified_changes_nothing(checkers, missing):
    before = verdict_of("one")
    after = recheck(before, *checkers)
    assert after.verdicts[0].not_rechecked == missing
    assert msgspec.structs.replace(after, verdicts=before.verdicts) == before


def test_reports_that_take_too_long_do_not_cost_the_verdict_of_a_stored_run(tmp_path, monkeypatch, capsys):
    assert main(["run", "--time-limit", "1", "--seed", "1", "--store", str(tmp_path), "--nemesis", "none"]) == 0
    monkeypatch.setattr("splitbrain.harness.cli.check_run.REPORTS_END", 0.0)
    monkeypatch.setattr(saving, "write_reports", lambda run, result: endless(run))
    capsys.readouterr()
    assert main(["check", str(tmp_path / "latest")]) == 0
    output = capsys.readouterr()
    assert output.out.startswith("VALID")
    assert "No time was left to write the reports" in output.err


def test_interrupting_the_reports_loses_nothing(tmp_path, monkeypatch, capsys):
    def interrupt(run, result):
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr(saving, "write_reports", interrupt)
        assert main(["run", "--time-limit", "1", "--seed", "1", "--store", str(tmp_path), "--nemesis", "none"]) == 130
    assert "The verdict is VALID. Writing the reports." in capsys.readouterr().err
    assert list(tmp_path.glob("latest/certificates/*.json"))
    assert main(["show", str(tmp_path / "latest"), "--format", "files"]) == 0
    assert (tmp_path / "latest/report.html").is_file()
