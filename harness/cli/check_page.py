"""`splitbrain show FILE`: judges a history file, for the viewer, the browser or the terminal."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.base.errors import HistoryError, UsageError
from splitbrain.harness.cli.check_result import CheckResult, with_story
from splitbrain.harness.cli.fresh_pages import make_directory
from splitbrain.harness.judging.judge import judge
from splitbrain.harness.judging.loading import load_history
from splitbrain.harness.judging.options import CheckOptions
from splitbrain.harness.judging.whole_history import judge_by_options
from splitbrain.harness.publishing.progress import show_progress


def check_file(file: Path) -> CheckResult:
    """Judge a history file. If no checker applies, the result still has its operations."""
    options = CheckOptions(file)
    with show_progress("reading the history") as progress:
        budget = options.new_budget(progress)
        history = load_history(file, options)
        try:
            history, result = judge_by_options(history, options, budget)
        except (HistoryError, UsageError) as error:
            result = judge(history, [], budget, title=file.name)
            result = msgspec.structs.replace(result, outcome="inconclusive", headline="Not judged.", reason=str(error))
        return with_story(history, result, budget, progress)


def write_temporary_page(file: Path, checked: CheckResult) -> Path:
    """Write the page of a history file into a new temporary folder, which stays for the browser."""
    page = make_directory() / f"{file.stem}.html"
    checked.write_page(page, CheckOptions(file))
    return page
