"""Printing a verdict to a closed pipe, in a real process."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.support.synthetic_evidence import build_evidence
from tests.support.synthetic_runs import (
    MS,
    History,
    Result,
    result_of,
    stale_anomaly,
    stale_history,
    write_run,
)

FAULT = build_evidence(
    fault="partition-1",
    kind="partition",
    nodes=("n1",),
    detail="n1 | n2 n3",
    start_ns=41_000 * MS,
    stop_ns=42_000 * MS,
    proven=True,
    sides=(("n1",), ("n2", "n3")),
)


PROGRAM = """
import sys
from pathlib import Path

from splitbrain.archive.store import Run
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.reports.terminal.report import print_verdict

run = Run(Path(sys.argv[1]))
sys.stdin.read()  # wait until the test has closed the pipe
result = run.result()
print_verdict(result, build_counterexample(result, CounterexampleSources()), run)
sys.exit(7)
"""


def violation(history: History, **more: object) -> Result:
    return result_of(history, [stale_anomaly(history)], faults=[FAULT], **more)


def test_a_closed_pipe_leaves_the_exit_code_alone(tmp_path: Path) -> None:
    history = stale_history()
    run = write_run(tmp_path, history, violation(history))
    process = subprocess.Popen(
        [sys.executable, "-c", PROGRAM, str(run.path)],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip
    assert process.stdout is not None
    process.stdout.close()
    process.stdout = None
    _, errors = process.communicate(b"", timeout=300)
    assert (process.returncode, errors) == (7, b"")
