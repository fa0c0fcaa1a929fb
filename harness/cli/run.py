"""`splitbrain run`: run a test."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.runs import planning
from splitbrain.harness.runs.resolve import Test, enter_namespace, require_available, resolve, select

if TYPE_CHECKING:
    from splitbrain.harness.runs.keep import KeptRun


def main(argv: Sequence[str]) -> int:
    """Run a test; returns the exit code of its outcome."""
    if "--matrix" in argv:
        from splitbrain.harness.cli import matrix

        return matrix.main([word for word in argv if word != "--matrix"])
    if argv and argv[0].endswith(".txt"):
        from splitbrain.harness.cli import scenario

        return scenario.main(argv)
    given, fields = planning.parse_fields(argv)
    enter_namespace(select(fields).plan.on)
    test = resolve(fields, base_image=given.base_image)
    if given.twice and not test.environment.is_simulated:
        raise PlanError("--twice needs the simulation, since other runs are never identical: add --on sim.")
    if given.dry:
        sys.stdout.write(test.plan.to_json().decode() + "\n")
        return 0
    require_available(test)

    from splitbrain.harness.archive.marks import find_marks
    from splitbrain.harness.archive.store import default_store
    from splitbrain.harness.runs import keep, overview

    store = given.store or default_store()
    kept = _run_and_keep(test, store, quiet=given.json, twice=given.twice)
    keep.show(kept.run, kept.result, kept.story, as_json=given.json)
    if given.keep:
        overview.prune(store, given.keep, find_marks(given.plan), [kept.run])
    overview.refresh(store)
    return kept.result.exit_code


def _run_and_keep(test: Test, store: Path, *, quiet: bool, twice: bool) -> KeptRun:
    """Run a test in front of the user. It is kept even if Ctrl-C ends it."""
    from dataclasses import replace

    from splitbrain.harness.base import shutdown
    from splitbrain.harness.runs.execute import execute
    from splitbrain.harness.runs.finished import RunInterrupted
    from splitbrain.harness.runs.keep import begin_run, keep
    from splitbrain.harness.runs.terminal import observe_in_terminal
    from splitbrain.harness.runs.twice import run_again

    folder = begin_run(test, store)
    with observe_in_terminal(test, folder, quiet=quiet) as observers:

        def begin_phase(name: str) -> None:
            for observer in observers:
                observer.on_phase(name)

        try:
            finished = execute(test, folder, observers, record="everything" if twice else "messages")
        except RunInterrupted as interruption:
            finished = interruption.finished
        if twice and not finished.result.interrupted:
            begin_phase("run again")
            finished = run_again(finished)
        if finished.result.outcome == "violation":
            shutdown.exit_code = finished.result.exit_code
        finished = replace(finished, history=None)  # the reports read it again, and it may be huge
        begin_phase("report")
        return keep(finished, store)
