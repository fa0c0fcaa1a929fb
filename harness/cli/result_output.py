"""Prints the result of `run`, `check` and `show`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from splitbrain.archive.store import Run
from splitbrain.interfaces.arguments import print_json
from splitbrain.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.reports.counterexample import Counterexample


def print_result(
    run: Run | None, result: Result, counterexample: Counterexample, *, as_json: bool, details: bool = False
) -> None:
    """Print the verdict with its counterexample, or everything as JSON.

    Args:
        run: None for a history file.
        details: Whether the text includes every checker's summary.
    """
    if as_json:
        data = msgspec.json.decode(result.to_json())
        data["run"] = str(run.path) if run else None
        data["counterexample"] = msgspec.to_builtins(counterexample)
        print_json(data)
        return
    from splitbrain.reports.terminal.report import print_verdict

    print_verdict(result, counterexample, run, details=details)
