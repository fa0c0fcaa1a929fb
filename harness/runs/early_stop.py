"""Finds a violation during the main phase, for `--stop-on-violation`. `checkers.core.watching` does the checking.

In the simulation, time stands still during a check, so it is made at once, and the run stays repeatable. On real nodes,
a check in this process would delay the clients, and the pause would look like an outage. So another process follows the
history file.

An anomaly that is allowed must not end a run before it shows a bug. So only the checkers of what is promised take part.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.checkers.core.separate_process import BackgroundCall
from splitbrain.checkers.core.watching import Watcher, follow_file
from splitbrain.harness.runs.promises import find_promised
from splitbrain.harness.runs.resolve import Test
from splitbrain.history.op import Op

ASK_EVERY_NS: Final = 20_000_000
"""How often the other process is asked for its result. That takes a system call."""

FindViolation = Callable[[Op], str]
"""Takes each recorded event. Returns a sentence if the history so far has a violation, and "" otherwise."""


@contextmanager
def watch_for_violation(test: Test, history_path: Path) -> Iterator[FindViolation | None]:
    """Watch the history of a run for as long as the block lasts. Yields None unless the plan asks for that."""
    if not test.plan.stop_on_violation:
        yield None
        return
    promised = find_promised(test)
    checkers = [checker for checker in test.checkers if promised.issuperset(checker.info.judged)]
    header = test.workload.header(test.plan)
    if test.environment.is_simulated:
        watcher = Watcher(header, checkers)
        yield lambda op: watcher.read(msgspec.json.encode(op))
        return

    call = BackgroundCall(partial(follow_file, history_path, header, checkers))
    next_question_ns = 0

    def ask_other_process(op: Op) -> str:
        nonlocal next_question_ns
        now_ns = op.time or 0
        if now_ns < next_question_ns:
            return ""
        next_question_ns = now_ns + ASK_EVERY_NS
        return call.poll() or ""

    try:
        yield ask_other_process
    finally:
        call.kill()
