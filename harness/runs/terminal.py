"""The observers that show one run to the user: the live panel, the tails of the logs, and key presses."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from splitbrain.harness.generator.steering import Steering
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.runs.keys import HELP, keys_pressed
from splitbrain.harness.runs.log_tails import following_logs
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.open_operations import answering
from splitbrain.harness.runs.progress import PlainLines
from splitbrain.harness.runs.repeat_command import repeat_command_of
from splitbrain.harness.runs.resolve import Test
from splitbrain.reports.terminal.live import LivePanel


@contextmanager
def observe_in_terminal(test: Test, folder: Path, *, quiet: bool) -> Iterator[list[Observer]]:
    """Yield the observers for `execute`. The panel stays until the block ends, and the terminal is then restored.

    Args:
        test: What runs.
        folder: Where it writes to.
        quiet: Whether to show nothing on standard error, unless Ctrl-\\ asks for the open operations.
    """
    with ExitStack() as cleanup:
        display = _Display(test, folder, cleanup, quiet=quiet)
        observers: list[Observer] = [display]
        if sys.stderr.isatty() and not quiet:
            observers.append(_LogTails(display, cleanup))
            if sys.stdin.isatty() and not test.environment.is_simulated:
                observers.append(_Keys(display, cleanup))
        yield observers


class _Display(Observer):
    """Feeds the live panel, which needs the environment's clock and so begins with the run."""

    panel: LivePanel

    def __init__(self, test: Test, folder: Path, cleanup: ExitStack, *, quiet: bool) -> None:
        self._test = test
        self._plan = test.plan
        self._folder = folder
        self._cleanup = cleanup
        self._quiet = quiet

    def on_start(self, environment: Environment) -> None:
        header = [f"repeat  {repeat_command_of(self._test)}", f"run     {self._folder}"]
        self.panel = LivePanel(self._plan, environment.now_ns, header=header, quiet=self._quiet)
        self._cleanup.enter_context(self.panel)
        self._cleanup.enter_context(answering(self.panel.under_way, self._plan.concurrency, self.panel.say))
        environment.tell = self.panel.news

    def on_phase(self, name: str) -> None:
        self.panel.phase(name)
        if name == "judge":
            self._show_progress = self.panel.progress if self._quiet or sys.stderr.isatty() else PlainLines()

    def on_event(self, op: Op) -> None:
        self.panel.event(op)

    def on_checker(self, name: str) -> None:
        self.panel.next_checker()

    def on_progress(self, text: str) -> None:
        self._show_progress(text)

    def on_warning(self, text: str) -> None:
        self.panel.warn(text)


class _WhileClusterRuns(Observer):
    """An observer whose thread ends when judging begins, or with the panel if the run never gets that far."""

    def __init__(self, display: _Display, cleanup: ExitStack) -> None:
        self._display = display
        self._running = cleanup.enter_context(ExitStack())

    def on_phase(self, name: str) -> None:
        if name == "judge":
            self._running.close()


class _LogTails(_WhileClusterRuns):
    def on_cluster(self, cluster: Cluster) -> None:
        follow = self._running.enter_context(following_logs(self._display.panel.logged))
        follow(cluster)


class _Keys(_WhileClusterRuns):
    def on_start(self, environment: Environment) -> None:
        self.steering = Steering()
        self._display.panel.say(HELP)
        self._running.enter_context(keys_pressed(self.steering, self._display.panel.say))
