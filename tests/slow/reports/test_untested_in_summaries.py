"""Summaries of many runs name each requested guarantee that was not tested."""

import pytest

from splitbrain.harness.cli import main
from tests.support.ground_truth import GUARANTEES

RUNS = "run --nodes 3 --nemesis none --time-limit 0.5 --quiet-period 0.2 --seed 1 --runs 2 --jobs 1"


@pytest.mark.parametrize(("read", "is_untested"), [("leader", True), ("auto", False)])
def test_every_format_names_them(read, is_untested, tmp_path, capsys):
    job = str(tmp_path / "job")
    assert main([*RUNS.split(), "--check", ",".join(GUARANTEES), "--read", read, "--store", job]) == 0
    assert ("Not tested: read-your-writes, monotonic-reads" in capsys.readouterr().out) is is_untested

    assert main(["runs", "summary", job, "--store", str(tmp_path / "all")]) == 0
    nights = tmp_path / "all/nights"
    for text in (capsys.readouterr().out, (nights / "latest.md").read_text(), (nights / "latest.html").read_text()):
        assert ("did not test monotonic" in text) is is_untested
    assert (nights / "latest.xml").read_text().count("<skipped") == (2 if is_untested else 0)
