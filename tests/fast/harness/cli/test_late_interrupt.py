"""A run that has its verdict stores it, even if it is interrupted then."""

import signal

from splitbrain.base import shutdown
from splitbrain.harness.cli import main
from splitbrain.harness.publishing import saving


def test_ctrl_c_before_the_reports_loses_none(tmp_path, monkeypatch):
    keep_run = saving.save_run

    def interrupt_and_keep(*arguments):
        signal.raise_signal(signal.SIGINT)
        return keep_run(*arguments)

    monkeypatch.setattr(shutdown, "exit_code", 130)
    monkeypatch.setattr(saving, "save_run", interrupt_and_keep)
    assert main(["run", "--nemesis", "none", "--time-limit", "1", "--rate", "30", "--store", str(tmp_path)]) == 130
    assert {"verdict.json", "junit.xml", "report.html"} <= {path.name for path in (tmp_path / "latest").iterdir()}
