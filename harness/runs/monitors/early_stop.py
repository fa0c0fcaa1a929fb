"""Ends the main phase at the first violation. `checkers.core.watching` does the checking.

In the simulation, virtual time stops during a check, so it runs inline, and the run stays deterministic. On real nodes,
a check in this process would delay the clients, and the pause would look like an outage. So another process follows the
history file, unless the run is so short that its checks cost less than starting that process.

An anomaly that is allowed must not end a run before it shows a bug. So only guaranteed properties are checked.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.base.workers import open_pool
from splitbrain.checkers.core.watching import Watcher, follow_file
from splitbrain.harness.planning.plan_guarantees import find_guaranteed
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.background import run_in_background
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.history.op import Op
from splitbrain.plan import Plan

EXIT_POLL_S: Final = 0.5
AFTER_EXIT_S: Final = 2.0
"""How long the main phase continues after a crash, since the same cause often ends other servers too."""
LOW_PRIORITY: Final = 10
INLINE_OPERATIONS_MAX: Final = 2000
"""A real run with no more planned operations is checked inline."""

FindViolation = Callable[[Op], str]
"""Takes each recorded event. Returns a sentence if the history so far has a violation, and "" otherwise."""


class StopAtViolation(Monitor):
    """Implements `--stop-on-violation`. If the check itself fails, the run continues without it."""

    @staticmethod
    def applies_to(plan: Plan) -> bool:
        return plan.stop_on_violation

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        run = self.run
        has_failed = False

        def check(op: Op) -> None:
            nonlocal has_failed
            try:
                if not has_failed and not run.stop.is_set() and (violation := find_violation(op)):
                    run.end_main_phase(violation)
            except Exception as error:
                has_failed = True
                run.interpreter.problem(f"The watch for violations failed: {type(error).__name__}: {error}")

        with watch_for_violation(run.test, run.directory.history_path) as find_violation:
            for op in run.recorder.events:
                check(op)
            run.recorder.listeners.append(check)
            try:
                yield
            finally:
                run.recorder.listeners.remove(check)


class StopAtCrash(Monitor):
    """Ends the main phase soon after a crash that is a violation. Hunts on real clusters add it, to save time."""

    def during_main(self) -> AbstractAsyncContextManager[object]:
        return run_in_background(self._poll(), name="watch exits")

    async def _poll(self) -> None:
        server_exit = None
        while server_exit is None:
            await asyncio.sleep(EXIT_POLL_S)
            server_exit = self.run.servers.find_unexpected_exit(self.run.recorder.events)
        await asyncio.sleep(AFTER_EXIT_S)
        self.run.end_main_phase(f"the server of {server_exit.node} exited.")


@contextmanager
def watch_for_violation(test: Test, history_path: Path) -> Iterator[FindViolation]:
    """Watch the history of a run for as long as the block lasts."""
    guaranteed = find_guaranteed(test)
    checkers = [checker for checker in test.checkers if guaranteed.issuperset(checker.info.checked)]
    header = test.workload.header(test.plan)
    if test.environment.is_simulated or test.plan.rate * test.plan.extended_limit_s <= INLINE_OPERATIONS_MAX:
        watcher = Watcher(header, checkers)
        yield lambda op: watcher.read(msgspec.json.encode(op))
        return

    with open_pool(1) as pool:
        pool.submit(os.nice, LOW_PRIORITY)
        violation = pool.submit(follow_file, history_path, header, checkers)
        yield lambda _op: violation.result() if violation.done() else ""
