"""The pytest plugin: a test under `@simulate` is one test for each seed; a failing one is shrunk in its report.

    pytest --splitbrain-seeds 200

The test receives the finished run as the fixture `judged`. If the test fails and the run has a violation, the run is
shrunk, and the report shows the anomaly, the story and the command that repeats this seed.

The body of the test sees only valid runs and violations. A run that failed or is inconclusive fails the test. An
untested one is skipped if other seeds can make up for it; if all seeds of a test are skipped, the session fails.

Limits: only simulated runs are shrunk, and only by what the checkers see.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from splitbrain.harness.base import output
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.randomness import set_order
from splitbrain.harness.testing.seeds import MARK, SimulateArguments

if TYPE_CHECKING:
    from splitbrain.harness.runs.finished import FinishedRun

SEEDS_DEFAULT: Final = 20
SHRINK_BUDGET_S: Final = 30.0
RUNNING_MODULES: Final = ("splitbrain.harness.testing.", "splitbrain.harness.runs.execute")
OUTCOME: Final = "splitbrain_outcome"
"""The attribute of a test's report that has the outcome of its run. Pytest-xdist passes it on."""
TERMINAL: Final = pytest.StashKey[int]()
"""A copy of standard error that pytest does not capture."""


class UntestedTests:
    """Fails the session if all seeds of a test were untested. Otherwise pytest would exit with 0."""

    def __init__(self) -> None:
        self._all_skipped: dict[str, bool] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note how one seed ended."""
        if hasattr(report, OUTCOME):
            test = re.sub(r"seed--?\d+", "seed-*", report.nodeid)
            is_untested = report.skipped and getattr(report, OUTCOME) == "untested"
            self._all_skipped[test] = self._all_skipped.get(test, True) and is_untested

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Change the exit status."""
        if any(self._all_skipped.values()) and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        """Say why."""
        for test, all_skipped in self._all_skipped.items():
            if all_skipped:
                terminalreporter.line(f"FAILED {test} - every seed was untested; -rs shows why.", red=True)


def pytest_configure(config: pytest.Config) -> None:
    """Watch for tests that prove nothing, and copy standard error now, while it is not captured."""
    config.pluginmanager.register(UntestedTests())
    config.stash[TERMINAL] = descriptor = os.dup(2)
    config.add_cleanup(lambda: os.close(descriptor))


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("splitbrain", "simulated runs over many seeds")
    group.addoption("--splitbrain-seeds", type=_parse_count, default=None, metavar="N", help="seeds per simulated test")
    group.addoption("--splitbrain-seed", type=int, default=None, metavar="SEED", help="run only this seed")
    group.addoption("--splitbrain-no-shrink", action="store_true", help="do not shrink failing runs")


def _parse_count(text: str) -> int:
    from splitbrain.harness.interfaces import arguments  # not at the top: every start of pytest loads this plug-in

    return arguments.count(text)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """One test for each seed."""
    simulation: SimulateArguments | None = getattr(metafunc.function, MARK, None)
    if simulation is None:
        return
    if "judged" not in metafunc.fixturenames:
        raise pytest.UsageError(f"{metafunc.function.__name__}: a test under @simulate takes `judged`.")
    seeds = _choose_seeds(metafunc.config, simulation)
    metafunc.parametrize("judged", seeds, indirect=True, ids=[f"seed-{seed}" for seed in seeds])


def _choose_seeds(config: pytest.Config, simulation: SimulateArguments) -> list[int]:
    only_seed = config.getoption("--splitbrain-seed")
    if only_seed is not None:
        return [only_seed]
    count = config.getoption("--splitbrain-seeds") or simulation.seeds or SEEDS_DEFAULT
    return list(range(simulation.first_seed, simulation.first_seed + count))


def pytest_collection_finish(session: pytest.Session) -> None:
    """Restart pytest with a fixed hash seed if any test simulates. Otherwise a failure might not be repeatable."""
    config = session.config
    if (
        set_order.VARIABLE in os.environ  # the user has chosen a hash seed
        or config.option.collectonly
        or not any(_simulates(module) for module in {item.getparent(pytest.Module) for item in session.items})
        or not _is_main_program(config)
    ):
        return
    config.get_terminal_writer().line(f"\nStarting again with {set_order.VARIABLE}=0: equal seeds give equal runs.")
    if (capture := config.pluginmanager.getplugin("capturemanager")) is not None:
        capture.suspend_global_capture(in_=True)
    set_order.fix()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes() -> None:
    """Fix the hash seed of pytest-xdist's workers, which inherit this environment."""
    os.environ.setdefault(set_order.VARIABLE, "0")


def _simulates(module: pytest.Module | None) -> bool:
    """Whether a test module imports a function that makes runs."""
    used = vars(module.obj).values() if module is not None else ()
    return any(str(getattr(thing, "__module__", "")).startswith(RUNNING_MODULES) for thing in used)


def _is_main_program(config: pytest.Config) -> bool:
    """Whether pytest was started from the command line rather than called by another program."""
    program = Path(sys.argv[0])
    typed = program.name in ("pytest", "py.test") or program.parts[-2:] == ("pytest", "__main__.py")
    return typed and list(config.invocation_params.args) == sys.argv[1:]


@pytest.fixture
def judged(request: pytest.FixtureRequest) -> FinishedRun:
    """The finished run of this test's seed. A run outside the simulation is kept in the store, with its logs."""
    from splitbrain.harness.archive.store import default_store
    from splitbrain.harness.runs import processor_limit
    from splitbrain.harness.runs.resolve import select
    from splitbrain.harness.testing.plans import allow_if_file, run_plan

    simulation: SimulateArguments = getattr(request.function, MARK)
    fields = {**simulation.fields, "seed": request.param}
    processor_limit.error_output = request.config.stash[TERMINAL]
    try:
        if "system" in fields:
            fields["system"] = allow_if_file(fields["system"], request.path.parent)
        selection = select(fields, system=simulation.system, workload=simulation.workload)
        store = None if selection.environment.is_simulated else default_store()
        with processor_limit.discard_quietly():
            return run_plan(fields, system=simulation.system, workload=simulation.workload, store=store)
    except SplitbrainError as error:
        message = output.lines(str(error))
    pytest.fail(message, pytrace=False)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> None:
    """Don't call a test whose run is neither valid nor a violation: whatever it asserts, it must not pass."""
    finished = _find_run(pyfuncitem)
    if finished is None or finished.result.outcome == "violation":
        return
    try:
        finished.assert_valid()
    except AssertionError as error:
        message = str(error)
    else:
        return
    # Among many seeds, some draw faults that test nothing. The system is not to blame, unless it served nobody.
    has_other_seeds = len(_choose_seeds(pyfuncitem.config, getattr(pyfuncitem.function, MARK))) > 1
    if finished.result.outcome == "untested" and finished.result.counts.ok and has_other_seeds:
        pytest.skip(message)
    pytest.fail(message, pytrace=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    """Add a section to the report of a test under `@simulate` that failed."""
    outcome = yield
    failed = call.when == "call" and call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception)
    finished = _find_run(item)
    if finished is not None and call.when == "call":
        setattr(outcome.get_result(), OUTCOME, finished.result.outcome)
    if finished is None or not failed:
        return

    lines = [f"replay   {_replay_command(item)} --splitbrain-seed {finished.plan.seed}"]
    if not finished.test.environment.is_simulated:
        lines.append(f"run      {finished.run.path}")
    elif finished.anomalies() and finished.exact is not None and not item.config.getoption("--splitbrain-no-shrink"):
        lines += _shrink(finished)
    outcome.get_result().sections.append(("splitbrain", output.lines("\n".join(lines))))


def _find_run(item: pytest.Item) -> FinishedRun | None:
    """The run of a test under `@simulate`; None for any other test."""
    if not hasattr(getattr(item, "function", None), MARK):
        return None
    finished: FinishedRun | None = (getattr(item, "funcargs", None) or {}).get("judged")
    return finished


def _replay_command(item: pytest.Item) -> str:
    """The command that runs the test again from where pytest was started."""
    file = os.path.relpath(item.path, item.config.invocation_params.dir)
    test = shlex.quote(f"{file}::{item.nodeid.partition('::')[2].partition('[')[0]}")
    order = os.environ.get(set_order.VARIABLE, "0")
    return f"pytest {test}" if order in ("0", "random") else f"{set_order.VARIABLE}={order} pytest {test}"


def _shrink(finished: FinishedRun) -> list[str]:
    """The listing of the smallest run that still fails, as lines of a report."""
    from splitbrain.harness.runs.execute import execute, scratch_folder
    from splitbrain.harness.runs.processor_limit import discard_quietly
    from splitbrain.harness.runs.stories import list_finished
    from splitbrain.harness.shrink.candidates import choose_anomalies, find_wanted
    from splitbrain.harness.shrink.shrinker import shrink_run

    wanted = choose_anomalies(finished.result)
    with discard_quietly(), scratch_folder() as folder:
        shrunk, test = shrink_run(finished, wanted, SHRINK_BUDGET_S)
        small = execute(test, folder)
        anomaly = find_wanted(small, wanted)
        if anomaly is None:
            return ["not shrunk: the run does not fail in the same way again. Does the system read the real clock?"]
        listing = list_finished(small, anomaly)
    sizes = [f"{size.operations} operations, {size.faults} faults" for size in (shrunk.before, shrunk.after)]
    remark = "" if shrunk.is_minimal else " (the budget ended before the search did)"
    return [f"shrunk   {sizes[0]} → {sizes[1]}{remark}", "", listing]
