"""The verdict block: at most twenty lines, right at every width, with and without colour and Unicode, and inert.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.support.made_runs import (
    MS,
    FaultProof,
    History,
    Result,
    result_of,
    stale_anomaly,
    stale_history,
    write_run,
)

FAULT = FaultProof(
    "partition-1", "partition", ("n1",), "n1 | n2 n3", 41_000 * MS, 42_000 * MS, True, sides=(("n1",), ("n2", "n3"))
)


def violation(history: History, **more: object) -> Result:
    return result_of(history, [stale_anomaly(history)], faults=[FAULT], **more)


def test_a_closed_pipe_leaves_the_exit_code_alone(tmp_path: Path) -> None:
    history = stale_history()
    run = write_run(tmp_path, history, violation(history))
    program = (
        "import sys; from pathlib import Path; from splitbrain.harness.archive.store import Run;"
        "from splitbrain.reports.story import StorySources, build_story;"
        "from splitbrain.reports.terminal.report import print_verdict;"
        "run = Run(Path(sys.argv[1])); sys.stdin.read(); result = run.result();"
        "print_verdict(result, build_story(result, StorySources()), run); sys.exit(7)"
    )
    process = subprocess.Popen(
        [sys.executable, "-c", program, str(run.path)],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip
    assert process.stdout is not None
    process.stdout.close()
    process.stdout = None
    _, errors = process.communicate(b"", timeout=300)
    assert (process.returncode, errors) == (7, b"")
