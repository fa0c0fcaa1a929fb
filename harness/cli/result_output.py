"""Prints the result of `run`, `check` and `show`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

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
        print_json(build_json(run, result, counterexample))
        return
    from splitbrain.reports.terminal.report import print_verdict

    print_verdict(result, counterexample, run, details=details)


def build_json(run: Run | None, result: Result, counterexample: Counterexample) -> dict[str, Any]:
    """Build the document that --json prints."""
    data: dict[str, Any] = msgspec.json.decode(result.to_json())
    data["run"] = str(run.path) if run else None
    data["counterexample"] = msgspec.to_builtins(counterexample)
    return data
