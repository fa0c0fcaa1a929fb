"""One run from its plan to its verdict: drive it, judge what it recorded, and write the reports."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from splitbrain.harness.archive.store import Run, create_run
from splitbrain.harness.base import registry, shutdown
from splitbrain.harness.base.errors import PlanError, SplitbrainError
from splitbrain.harness.environments.ledger import temporary_folder
from splitbrain.harness.environments.progress import ReportsProgress
from splitbrain.harness.environments.simulation.compare import compare, same_bytes
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.generator.steering import Steering
from splitbrain.harness.history.result import Result
from splitbrain.harness.interfaces.protocols import EntersNamespace, Environment, Traced
from splitbrain.harness.products.client_programs import UnsupportedWorkloadError
from splitbrain.harness.runs import judging, pages, records
from splitbrain.harness.runs.client_logs import logged_to
from splitbrain.harness.runs.command import repeat_command
from splitbrain.harness.runs.controller import Controller
from splitbrain.harness.runs.judging import Failure
from splitbrain.harness.runs.keys import HELP, keys_pressed
from splitbrain.harness.runs.log_tails import following_logs
from splitbrain.harness.runs.open_operations import answering
from splitbrain.harness.runs.planning import Parts
from splitbrain.harness.runs.preflight import preflight
from splitbrain.harness.runs.progress import PlainLines

if TYPE_CHECKING:
    from splitbrain.reports.story import Story
    from splitbrain.reports.terminal.live import LivePanel

INTERRUPTED_BUDGET_S: Final = 2.0
"""Budget of the checkers after Ctrl-C: what was recorded may show a violation."""


def run_plan(
    parts: Parts, store: Path, *, base_image: str | None = None, quiet: bool = False, twice: bool = False
) -> tuple[Run, Result, Story]:
    """Run a test; its files are kept in a new directory of the store.

    Args:
        parts: What to run.
        store: The folder for run directories.
        base_image: For docker: the image that node images are built from.
        quiet: Whether to show no progress on standard error.
        twice: Whether to repeat the run, and to fail if the two differ. Only in the simulation.

    Raises:
        PlanError, InfrastructureError: The plan cannot run here.
        KeyboardInterrupt: Ctrl-C was pressed before anything was recorded.
    """
    chosen = registry.load("environments", parts.plan.on)(parts.plan.seed, base_image)
    if isinstance(chosen, EntersNamespace):
        chosen.enter_namespace()
    environment = preflight(parts, base_image)
    if twice:
        if not isinstance(environment, SimEnvironment):
            raise PlanError("--twice needs the simulation, since other runs are never identical: add --on sim.")
        environment.record = True
    else:
        pages.record_messages(environment)
    repeat = repeat_command(parts.plan)
    run = create_run(store, parts.plan)
    run.log("run", repeat=repeat, versions=pages.current_versions(parts.system))

    from splitbrain.reports.terminal.live import LivePanel

    header = [f"repeat  {repeat}", f"run     {run.path}"]
    with (
        LivePanel(parts.plan, environment.now_ns, header=header, quiet=quiet) as panel,
        answering(panel.under_way, parts.plan.concurrency, panel.say),
    ):
        if isinstance(environment, ReportsProgress):
            environment.tell = panel.news
        controller = Controller(run, parts.plan, environment, parts.system, parts.workload, panel)
        if parts.plan.stop_on_violation:
            from splitbrain.checkers.streaming import Watch

            controller.watch = Watch(parts.workload.streaming(parts.plan)).event
        if not (quiet or isinstance(environment, SimEnvironment)) and sys.stdin.isatty() and sys.stderr.isatty():
            panel.say(HELP)
            controller.steering = Steering()
        keys = keys_pressed(controller.steering, panel.say) if controller.steering else nullcontext()
        tails = following_logs(panel.logged) if sys.stderr.isatty() and not quiet else nullcontext()
        with logged_to(run.path / "clients.log", panel.warn), keys, tails as controller.on_cluster:
            failure = drive(controller)
        if controller.exact is not None and isinstance(environment, Traced):
            run.write("exact.json", controller.exact.to_json())
        interrupted = controller.interrupted > 0
        if interrupted and not run.history_path.exists():
            raise KeyboardInterrupt
        if twice and failure is None and not interrupted:
            panel.phase("run again")
            failure = _compare_with_second(run, parts, environment)
        result = _judge(run, parts, failure, panel, quiet=quiet, interrupted=interrupted)
        if result.outcome == "violation":
            shutdown.exit_code = result.exit_code
            if isinstance(environment, SimEnvironment) and not result.interrupted:
                pages.store_messages(run, environment.recording())
        panel.phase("report")
        run.log("phase", name="report")
        result, story = judging.keep(run, result)
        run.log("end")
    records.remember(run, parts.plan, result, story)
    return run, result, story


def drive(controller: Controller) -> Failure | None:
    """Run the controller. Return a failure instead of raising it, so that the recorded history is still judged."""
    try:
        controller.execute()
    except SplitbrainError as error:
        controller.run.log("failed", reason=str(error))
        if isinstance(error, UnsupportedWorkloadError):  # a mistake in the plan, and nothing was recorded
            raise
        return "infrastructure", str(error)
    except Exception as error:  # even after a bug of ours, the recorded history is judged
        controller.run.log("failed", reason=repr(error))
        return "harness", f"The harness itself failed: {type(error).__name__}: {error}"
    return None


def _judge(
    run: Run, parts: Parts, failure: Failure | None, panel: LivePanel, *, quiet: bool, interrupted: bool
) -> Result:
    """The verdict of a run. Ctrl-C ends judging early."""
    from splitbrain.checkers.protocol import Budget

    def begin(checker: str) -> None:
        run.log("checker", name=checker)
        panel.next_checker()

    panel.phase("judge")
    show: Callable[[str], Any] = panel.progress if quiet or sys.stderr.isatty() else PlainLines()
    try:
        budget = Budget(min(parts.plan.check_budget_s, shutdown.left_s() / 3), listener=show, on_checker=begin)
        result = judging.judge_stored_run(run, parts.plan, parts.workload, failure, budget)
    except KeyboardInterrupt:
        interrupted = True
        result = judging.judge_stored_run(run, parts.plan, parts.workload, failure, Budget(INTERRUPTED_BUDGET_S))
    return msgspec.structs.replace(result, interrupted=interrupted)


def _compare_with_second(run: Run, parts: Parts, first: Environment) -> Failure | None:
    """Repeat a simulated run in a temporary folder; a failure if the two differ.

    Without equal runs nothing can be replayed or shrunk. They differ if the system under test reads the real time or
    real randomness, or if the simulation has a bug.
    """
    second = preflight(parts, None)
    assert isinstance(first, SimEnvironment) and isinstance(second, SimEnvironment)
    second.record = True
    with temporary_folder() as folder:
        again = create_run(folder, parts.plan)
        Controller(again, parts.plan, second, parts.system, parts.workload).execute()
        difference = compare(first.recording(), second.recording())
        equal = same_bytes(run.history_path, again.history_path) and first.digest() == second.digest()
    run.log("run-twice", equal=difference is None and equal)
    if difference is not None:
        return "harness", f"Two runs of the same plan differ. {difference}"
    if not equal:
        return "harness", "Two runs of the same plan differ: the events are equal, but not their content."
    return None
