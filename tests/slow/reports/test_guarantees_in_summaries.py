"""A summary of many runs does not omit a requested guarantee that was untested or violated."""

import pytest

from splitbrain.harness.cli import main
from tests.support import ROOT
from tests.support.ground_truth import GUARANTEES

RUNS = "run --nodes 3 --nemesis none --time-limit 0.5 --quiet-period 0.2 --seed 1 --runs 2 --jobs 1"


@pytest.mark.parametrize(("workload", "is_untested"), [("register", True), ("session", False)])
def test_every_format_names_the_untested_guarantees(workload, is_untested, tmp_path, capsys):
    code = 2 if is_untested else 0
    job = str(tmp_path / "job")
    assert main([*RUNS.split(), "--check", ",".join(GUARANTEES), "-w", workload, "--store", job]) == code
    assert ("monotonic reads were not tested" in capsys.readouterr().out) is is_untested

    assert main(["runs", "summary", job, "--store", str(tmp_path / "all")]) == code
    nightlies = tmp_path / "all/nights"
    for text in (
        capsys.readouterr().out,
        (nightlies / "latest.md").read_text(),
        (nightlies / "latest.html").read_text(),
    ):
        assert ("monotonic reads were not tested" in " ".join(text.split())) is is_untested
    assert ("<error" in (nightlies / "latest.xml").read_text()) is is_untested


@pytest.mark.parametrize(
    ("plan", "code", "text"),
    [
        ([str(ROOT / "examples/partitions-and-clock-skew.toml"), "--bug", "token-ignored"], 1, "1 new failure"),
        (["--check", ",".join(GUARANTEES), "--read", "follower"], 0, "why: "),
    ],
)
def test_a_violation_fails_the_plan_for_ci_or_the_summary_says_why_not(plan, code, text, tmp_path, capsys):
    weak = "--on sim --nodes 3 --nemesis none --time-limit 2 --seed 1"
    assert main(["run", *plan, *weak.split(), "--store", str(tmp_path / "job")]) == 1
    capsys.readouterr()
    assert main(["runs", "summary", str(tmp_path / "job"), "--store", str(tmp_path / "all")]) == code
    assert text in capsys.readouterr().out
