"""`splitbrain show FILE`: judges a history file, and writes its page."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness.base.errors import HistoryError, UsageError
from splitbrain.harness.cli.check_result import with_story
from splitbrain.harness.interfaces.protocols import Progress
from splitbrain.harness.judging.judge import judge
from splitbrain.harness.judging.loading import load_history
from splitbrain.harness.judging.options import CheckOptions
from splitbrain.harness.judging.whole_history import judge_by_options


def write_checked_page(file: Path, page: Path, progress: Progress) -> None:
    """Write the page of a history file. If no checker applies, the page still gets a timeline."""
    options = CheckOptions(file)
    budget = options.new_budget(progress)
    history = load_history(file, options)
    try:
        history, result = judge_by_options(history, options, budget)
    except (HistoryError, UsageError) as error:
        result = judge(history, [], budget, title=file.name)
        result = msgspec.structs.replace(result, outcome="inconclusive", headline="Not judged.", reason=str(error))
    with_story(history, result, budget, progress).write_page(page, options)
