"""`splitbrain run`: run a test."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from splitbrain.harness.runs import planning


def main(argv: Sequence[str]) -> int:
    """Run a test; returns the exit code of its outcome."""
    given, parts = planning.parse(argv)
    if given.dry:
        sys.stdout.write(parts.plan.to_json().decode() + "\n")
        return 0
    from splitbrain.harness.archive.marks import find_marks
    from splitbrain.harness.archive.store import default_store
    from splitbrain.harness.runs import judging, overview
    from splitbrain.harness.runs.run import run_plan

    store = given.store or default_store()
    run, result, story = run_plan(parts, store, base_image=given.base_image, quiet=given.json, twice=given.twice)
    judging.show(run, result, story, as_json=given.json)
    run.pack_history()
    if given.keep:
        overview.prune(store, given.keep, find_marks(given.plan), [run])
    overview.refresh(run.path.parent.parent)
    return result.exit_code
