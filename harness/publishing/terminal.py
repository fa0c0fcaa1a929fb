"""Shows one run in the terminal.

- The live panel shows the phase, the events and the checkers' progress.
- A thread feeds it the last log line of each node.
- On a real cluster, single keys show the pending operations, or end the main phase (`KEY_HELP`).
- Ctrl-\\, or `kill -QUIT`, prints every pending operation and where its client waits, like the thread dump of a Java
  program. The run continues.
"""

from __future__ import annotations

import asyncio
import os
import select
import signal
import sys
import termios
import threading
import tty
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from splitbrain.base import plugin_files
from splitbrain.harness.planning.repeat_command import add_directory, repeat_command
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.progress import PlainLines
from splitbrain.harness.runs.observer import Observer
from splitbrain.history.op import Op
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import Cluster
from splitbrain.reports.terminal.live import LivePanel

KEY_HELP: Final = "keys    s open operations   q finish early"
KEY_POLL_S: Final = 0.2
LOG_POLL_S: Final = 0.5
STACK_FRAMES_MAX: Final = 4

PrintLine = Callable[[str], None]


@contextmanager
def observe_in_terminal(test: Test, directory: Path, *, quiet: bool) -> Iterator[list[Observer]]:
    """Yield the observers for `execute`. The panel stays until the block ends, and the terminal is then restored.

    Args:
        quiet: Whether to show nothing on standard error, unless Ctrl-\\ asks for the pending operations.
    """
    with ExitStack() as cleanup:
        display = _Display(test, directory, cleanup, quiet=quiet)
        observers: list[Observer] = [display]
        if sys.stderr.isatty() and not quiet:
            observers.append(_LogTails(display, cleanup))
            if sys.stdin.isatty() and not test.environment.is_simulated:
                observers.append(_Keys(display, cleanup))
        yield observers


class _Display(Observer):
    """Feeds the live panel. The panel needs the environment's clock, so it is created when the run starts."""

    panel: LivePanel

    def __init__(self, test: Test, directory: Path, cleanup: ExitStack, *, quiet: bool) -> None:
        self._test = test
        self._plan = test.plan
        self._directory = directory
        self._cleanup = cleanup
        self._quiet = quiet

    def on_start(self, environment: Environment) -> None:
        command = add_directory(repeat_command(self._test.plan), self._directory)
        header = [f"reproduce  {plugin_files.add_to_command(command)}", f"directory  {self._directory}"]
        self.panel = LivePanel(self._plan, environment.now_ns, header=header, quiet=self._quiet)
        self._cleanup.enter_context(self.panel)
        dump_on_quit = dumping_pending_operations(self.panel.pending_operations, self._plan.concurrency, self.panel.say)
        self._cleanup.enter_context(dump_on_quit)
        environment.report_progress = self.panel.news

    def on_phase(self, name: str) -> None:
        self.panel.phase(name)
        if name != "analyze":
            return
        self._show_progress: PrintLine = self.panel.progress
        if not self._quiet and not sys.stderr.isatty():
            self._show_progress = PlainLines()

    def on_event(self, op: Op) -> None:
        self.panel.event(op)

    def on_checker(self, name: str) -> None:
        self.panel.next_checker()

    def on_progress(self, text: str) -> None:
        self._show_progress(text)

    def on_warning(self, text: str) -> None:
        self.panel.warn(text)


class _WhileClusterRuns(Observer):
    """An observer whose thread ends when checking begins, or with the panel if the run never gets that far."""

    def __init__(self, display: _Display, cleanup: ExitStack) -> None:
        self._display = display
        self._running = cleanup.enter_context(ExitStack())

    def on_phase(self, name: str) -> None:
        if name == "analyze":
            self._running.close()


class _LogTails(_WhileClusterRuns):
    def on_cluster(self, cluster: Cluster) -> None:
        self._running.enter_context(following_logs(cluster, self._display.panel.logged))


class _Keys(_WhileClusterRuns):
    def on_start(self, environment: Environment) -> None:
        self._display.panel.say(KEY_HELP)
        self._running.enter_context(handling_keys())


# ── the tails of the logs ────────────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def following_logs(cluster: Cluster, show: Callable[[str, str], None]) -> Iterator[None]:
    """Keep calling `show` with each node and its last log line. A thread does it, so a slow node delays nothing."""
    ended = threading.Event()

    def follow() -> None:
        while not ended.wait(LOG_POLL_S):
            for node in cluster.nodes:
                with suppress(Exception):  # the server may just have been removed; its last line stays
                    lines = cluster.log_tail(node).strip().splitlines()
                    if lines:
                        show(node, lines[-1])

    threading.Thread(target=follow, name="log tails", daemon=True).start()
    try:
        yield
    finally:
        ended.set()


# ── key presses ──────────────────────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def handling_keys() -> Iterator[None]:
    """Read single keys from the terminal during the block, and then restore its settings."""
    terminal = sys.stdin.fileno()
    original_settings = termios.tcgetattr(terminal)
    ended = threading.Event()

    def read_keys() -> None:
        with suppress(OSError):  # a terminal that was closed gives an error, or no key
            while not ended.is_set():
                readable, _, _ = select.select([terminal], [], [], KEY_POLL_S)
                if not readable:
                    continue
                key = os.read(terminal, 1)  # sys.stdin would buffer a second key, where select does not see it
                if not key:
                    return
                _handle_key(key)

    reader = threading.Thread(target=read_keys, name="keys", daemon=True)
    tty.setcbreak(terminal)
    reader.start()
    try:
        yield
    finally:
        ended.set()
        reader.join()
        with suppress(termios.error):  # the terminal may be gone
            termios.tcsetattr(terminal, termios.TCSADRAIN, original_settings)


def _handle_key(key: bytes) -> None:
    match key:
        case b"q":  # as the first Ctrl-C
            os.kill(os.getpid(), signal.SIGINT)
        case b"s":  # as Ctrl-\
            os.kill(os.getpid(), signal.SIGQUIT)


# ── pending operations ────────────────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def dumping_pending_operations(
    list_open: Callable[[], Sequence[tuple[int | str, str]]], concurrency: int, say: PrintLine
) -> Iterator[None]:
    """During the block, respond to SIGQUIT with a line for each pending client operation.

    Args:
        list_open: Returns the pending operations as (process, description).
        concurrency: The number of workers. Process p runs on worker p modulo this.
    """

    def dump(_number: int, _frame: object) -> None:
        try:
            stacks = {task.get_name(): _format_stack(task.get_coro()) for task in asyncio.all_tasks()}
        except RuntimeError:  # no loop runs now
            stacks = {}
        operations = [(process, text) for process, text in list_open() if isinstance(process, int)]
        say(f"{len(operations)} under way")
        for process, text in operations:
            stack = stacks.get(f"worker {process % concurrency}", "")
            say(f"  {text}  {stack}".rstrip())

    previous_handler = signal.signal(signal.SIGQUIT, dump)
    try:
        yield
    finally:
        signal.signal(signal.SIGQUIT, previous_handler)


def _format_stack(coroutine: Any) -> str:
    """Describe where a coroutine waits, innermost function first: "read at streams.py:713 < invoke at client.py:88"."""
    places = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        file_name = Path(frame.f_code.co_filename).name
        places.append(f"{frame.f_code.co_name} at {file_name}:{frame.f_lineno}")
        coroutine = coroutine.cr_await
    places.reverse()
    return " < ".join(places[:STACK_FRAMES_MAX])
