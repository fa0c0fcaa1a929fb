"""The pytest plugin: gives a test real servers, or runs it under `@simulate` once for each seed.

A test with the mark `cluster` receives running servers as the fixture `cluster` (`cluster.py`). When its body has
ended, the run is checked, and the test fails unless the run is valid.

    pytest --splitbrain-seeds 200

A test under `@simulate` receives the finished run as the fixture `checked`. If the test fails and the run has a
violation, the run is shrunk, and the report shows the anomaly, the counterexample and the command that reproduces this
seed.

The body of the test sees only valid runs and violations. A run that failed or is inconclusive fails the test. An
untested one is skipped if the test has other seeds; if all seeds of a test are skipped, the session fails.

Pytest loads this module into every session, so it must change nothing for a suite that does not use splitbrain.

Limitations: only simulated runs are shrunk, and only by what the checkers see.
"""

from __future__ import annotations

import inspect
import os
import re
import shlex
import sys
import warnings
from collections.abc import Generator, Iterator
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

import pytest

from splitbrain.base import output, shutdown
from splitbrain.base.errors import SplitbrainError, UsageError
from splitbrain.harness.testing import MARK
from splitbrain.randomness import set_order

if TYPE_CHECKING:
    from splitbrain.harness.runs.finished import FinishedRun
    from splitbrain.harness.testing.cluster import DrivenCluster, DrivenRun
    from splitbrain.harness.testing.seeds import SimulateArguments

SEEDS_DEFAULT: Final = 20
SHRINK_BUDGET_S: Final = 30.0
RUNNING_MODULES: Final = ("splitbrain.harness.testing.seeds", "splitbrain.harness.runs.execute")
"""A suite that has imported one of these modules uses splitbrain."""
NO_HASH_SEED: Final = f"Set {set_order.VARIABLE}=0, or splitbrain's simulated runs may not be reproducible."
OUTCOME: Final = "splitbrain_outcome"
"""The attribute of a test's report that has the outcome of its run. Pytest-xdist passes it on."""
CAVEAT: Final = "splitbrain_caveat"
"""The user property of a test that passed with a caveat."""
LEFTOVERS: Final = "splitbrain_leftovers"
"""The key in the output of a pytest-xdist worker."""
TERMINAL: Final = pytest.StashKey[int]()
"""A copy of standard error that pytest does not capture."""
DRIVEN_RUN: Final[pytest.StashKey[DrivenRun]] = pytest.StashKey()
"""The run behind a test's fixture `cluster`."""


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
        """Name the tests that fail the session."""
        for test, all_skipped in self._all_skipped.items():
            if all_skipped:
                terminalreporter.line(f"FAILED {test} - every seed was untested; -rs shows why.", red=True)


class XdistRestart:
    """Restarts the controller of pytest-xdist when a worker requests a hash seed. Only workers import the tests."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage) -> None:
        """Stop the workers first. They have not started a test yet."""
        controller = self._config.pluginmanager.getplugin("dsession")
        if controller is None or str(warning_message.message) != NO_HASH_SEED or not _can_restart(self._config):
            return
        controller.triggershutdown()
        controller.nodemanager.teardown_nodes()
        _restart(self._config)


def pytest_configure(config: pytest.Config) -> None:
    """Watch for tests that prove nothing, and copy standard error now, while it is not captured."""
    config.pluginmanager.register(UntestedTests())
    config.pluginmanager.register(XdistRestart(config))
    config.addinivalue_line("markers", "cluster(file, **fields): the plan of splitbrain's fixture `cluster`")
    descriptor = os.dup(2)
    config.stash[TERMINAL] = descriptor
    config.add_cleanup(lambda: os.close(descriptor))


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    """Add the `--splitbrain-…` options to pytest's command line, and the fixtures."""
    _add_fixtures(pluginmanager)
    group = parser.getgroup("splitbrain", "simulated runs over many seeds")
    group.addoption("--splitbrain-seeds", type=_parse_count, default=None, metavar="N", help="seeds per simulated test")
    group.addoption("--splitbrain-seed", type=int, default=None, metavar="SEED", help="run only this seed")
    group.addoption("--splitbrain-no-shrink", action="store_true", help="do not shrink failing runs")


def _add_fixtures(manager: pytest.PytestPluginManager) -> None:
    """Add the fixtures whose names no earlier plugin uses. Later plugins and conftest.py override ours anyway."""
    taken = {name for plugin in manager.get_plugins() for name in _list_fixtures(plugin)}
    fixtures = ModuleType("splitbrain-fixtures")
    for function in (checked, cluster):
        if function.__name__ not in taken:
            setattr(fixtures, function.__name__, pytest.fixture(function))
    manager.register(fixtures)


def _list_fixtures(plugin: object) -> Iterator[str]:
    """Yield the names of a third-party plugin's fixtures, without running any of its code."""
    holder = plugin if isinstance(plugin, ModuleType) else type(plugin)
    if holder.__name__.startswith("_pytest."):
        return
    for name, value in inspect.getmembers_static(holder):
        for attribute in ("_fixture_function_marker", "_pytestfixturefunction"):  # since and before pytest 8.4
            if marker := inspect.getattr_static(value, attribute, None):
                yield marker.name or name


def _parse_count(text: str) -> int:
    from splitbrain.interfaces import arguments  # not at the top: every start of pytest loads this plugin

    return arguments.count(text)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Turn a test under `@simulate` into one test for each seed."""
    simulation: SimulateArguments | None = getattr(metafunc.function, MARK, None)
    if simulation is None:
        return
    if "checked" not in metafunc.fixturenames:
        raise pytest.UsageError(f"{metafunc.function.__name__}: a test under @simulate takes `checked`.")
    seeds = _choose_seeds(metafunc.config, simulation)
    metafunc.parametrize("checked", seeds, indirect=True, ids=[f"seed-{seed}" for seed in seeds])


def _choose_seeds(config: pytest.Config, simulation: SimulateArguments) -> list[int]:
    only_seed = config.getoption("--splitbrain-seed")
    if only_seed is not None:
        return [only_seed]
    count = config.getoption("--splitbrain-seeds") or simulation.seeds or SEEDS_DEFAULT
    return list(range(simulation.first_seed, simulation.first_seed + count))


@pytest.hookimpl(tryfirst=True)  # before a worker of pytest-xdist reports that it is ready
def pytest_collection_finish(session: pytest.Session) -> None:
    """Restart pytest with a fixed hash seed if any test simulates. Otherwise a failure might not be reproducible."""
    config = session.config
    if set_order.VARIABLE in os.environ:  # the user has chosen a hash seed
        return
    if config.option.collectonly:
        return
    if not any(name in sys.modules for name in RUNNING_MODULES):
        return
    if hasattr(config, "workerinput"):
        # Pytest-xdist passes a warning on to its controller, where `XdistRestart` receives it.
        warning = warnings.WarningMessage(UserWarning(NO_HASH_SEED), UserWarning, filename=__file__, lineno=0)
        details = {"warning_message": warning, "when": "collect", "nodeid": "", "location": None}
        config.hook.pytest_warning_recorded.call_historic(kwargs=details)
    elif _can_restart(config):
        _restart(config)


def _restart(config: pytest.Config) -> None:
    config.get_terminal_writer().line(f"\nRestarting with {set_order.VARIABLE}=0 to make runs reproducible.")
    capture = config.pluginmanager.getplugin("capturemanager")
    if capture is not None:
        capture.suspend_global_capture(in_=True)
    set_order.fix_hash_seed(blocks_interrupts=False)


def _can_restart(config: pytest.Config) -> bool:
    """Whether pytest was started from the command line, not by another program, and would get another hash seed."""
    if sys.flags.ignore_environment or not sys.flags.hash_randomization:
        return False
    program = Path(sys.argv[0])
    is_pytest = program.name in ("pytest", "py.test") or program.parts[-2:] == ("pytest", "__main__.py")
    return is_pytest and list(config.invocation_params.args) == sys.argv[1:]


def checked(request: pytest.FixtureRequest) -> FinishedRun:
    """The finished run of this test's seed. A run outside the simulation is saved in the store, with its logs."""
    from splitbrain.archive.store import default_store
    from splitbrain.harness.planning.selection import select
    from splitbrain.harness.runs import cpu_limit
    from splitbrain.harness.testing.plans import allow_if_file, run_plan

    if not hasattr(request.function, MARK):
        pytest.fail("The fixture `checked` needs @simulate on the test.", pytrace=False)
    simulation: SimulateArguments = getattr(request.function, MARK)
    fields = {**simulation.fields, "seed": request.param}
    cpu_limit.error_output = request.config.stash[TERMINAL]
    try:
        if "system" in fields:
            fields["system"] = allow_if_file(fields["system"], request.path.parent)
        selection = select(fields, system=simulation.system, workload=simulation.workload)
        store = None if selection.environment.is_simulated else default_store()
        with cpu_limit.discard_quietly():
            return run_plan(fields, system=simulation.system, workload=simulation.workload, store=store)
    except SplitbrainError as error:
        message = output.escape_multiline(str(error))
    pytest.fail(message, pytrace=False)  # outside `except`, so that pytest does not print the original error too


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> None:
    """Don't call a test whose run is neither valid nor a violation: whatever it asserts, it must not pass."""
    finished = _find_run(pyfuncitem)
    if finished is None or finished.result.outcome == "violation":
        return
    if finished.result.outcome == "valid" and not finished.result.interrupted:
        return
    # Among many seeds, some produce faults that test nothing. That is not a failure, unless no operation succeeded.
    seeds = _choose_seeds(pyfuncitem.config, getattr(pyfuncitem.function, MARK))
    has_other_seeds = len(seeds) > 1
    if finished.result.outcome == "untested" and finished.result.counts.ok and has_other_seeds:
        pytest.skip(replace(finished, find_directory=None).describe())
    pytest.fail(finished.describe(), pytrace=False)


def cluster(request: pytest.FixtureRequest) -> Iterator[DrivenCluster]:
    """Real servers and their faults, as the mark `cluster` describes them. The test's recorded calls are checked."""
    from splitbrain.archive.store import default_store
    from splitbrain.harness.testing.cluster import DrivenCluster, DrivenRun, resolve_for_test

    run = None
    try:
        fields = _read_cluster_mark(request)
        own_names = [name for name in ("system", "workload") if not isinstance(fields.get(name, ""), str)]
        objects = {name: fields.pop(name) for name in own_names}
        run = DrivenRun(resolve_for_test(fields, **objects), default_store())
        run.start()
    except SplitbrainError as error:
        message = output.escape_multiline(str(error))
    except KeyboardInterrupt:
        if run is not None:
            run.finish()
        raise
    else:
        request.node.stash[DRIVEN_RUN] = run
        yield DrivenCluster(run)
        run.finish()
        return
    pytest.fail(message, pytrace=False)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """In a worker of pytest-xdist, send the leftovers to the controller, which prints the summary."""
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput[LEFTOVERS] = shutdown.describe_leftovers().rstrip()


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Collect the leftovers of a worker. One that crashed has no output."""
    if leftovers := getattr(node, "workeroutput", {}).get(LEFTOVERS):
        shutdown.leftovers[node] = leftovers


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List the caveats of the tests that passed, and what the tests have left on the user's servers."""
    for report in terminalreporter.getreports("passed"):
        for name, value in report.user_properties:
            if name == CAVEAT:
                terminalreporter.line(output.escape_line(f"{report.nodeid} passed, but {value}."))
    terminalreporter.write(output.escape_multiline(shutdown.describe_leftovers()))


def _read_cluster_mark(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Return the fields of the plan: those of the mark's file, if it names one, and then its keyword arguments."""
    from splitbrain.harness.testing.plans import allow_if_file
    from splitbrain.plan.plan import merge_fields, read_fields

    mark = request.node.get_closest_marker("cluster")
    if mark is None:
        raise UsageError('Specify the cluster: @pytest.mark.cluster(system="etcd"), or ("plan.toml").')
    directory = request.path.parent
    fields = read_fields(directory / mark.args[0]) if mark.args else {}
    fields = merge_fields(fields, mark.kwargs)
    if isinstance(fields.get("system"), str):
        fields["system"] = allow_if_file(fields["system"], directory)
    return fields


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Check what a test did with its `cluster`. If the test has already failed, add the verdict to its report."""
    __tracebackhide__ = True
    run = item.stash.get(DRIVEN_RUN, None)
    try:
        yield
    except (Exception, pytest.fail.Exception):
        if run is not None:
            item.add_report_section("call", "splitbrain", run.finish().describe())
        raise
    if run is None:
        return
    rejection = run.rejection  # before the run ends, after which it rejects the calls of leftover threads
    finished = run.finish()
    if rejection:
        pytest.fail(f"{output.escape_multiline(rejection)}\n{finished.describe()}", pytrace=False)
    if finished.result.outcome == "valid":
        item.user_properties += [(CAVEAT, caveat) for caveat in finished.result.caveats]
        return
    lines = [finished.describe()]
    if not finished.result.counts.operations:
        lines.insert(0, "The test recorded nothing: wrap each call to the servers in `with cluster.record(...)`.")
    elif finished.result.outcome == "inconclusive" and not run.has_recovered:
        lines.append("The test has no final reads: call `cluster.recover()`, and then read what it wrote.")
    pytest.fail("\n".join(lines), pytrace=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    """Add a section to the report of a test under `@simulate` that failed."""
    outcome = yield
    finished = _find_run(item)
    if finished is None or call.when != "call":
        return
    report = outcome.get_result()
    setattr(report, OUTCOME, finished.result.outcome)
    if call.excinfo is None or call.excinfo.errisinstance(pytest.skip.Exception):
        return

    lines = [f"replay   {_format_replay_command(item)} --splitbrain-seed {finished.plan.seed}"]
    if finished.find_directory is not None:
        lines.append(f"run      {finished.find_directory()}")
    can_shrink = finished.test.environment.is_simulated and finished.anomalies() and finished.exact is not None
    if can_shrink and not item.config.getoption("--splitbrain-no-shrink"):
        lines += _shrink(finished)
    report.sections.append(("splitbrain", output.escape_multiline("\n".join(lines))))


def _find_run(item: pytest.Item) -> FinishedRun | None:
    """Return the run of a test under `@simulate`; None for any other test."""
    function = getattr(item, "function", None)
    if not hasattr(function, MARK):
        return None
    fixtures = getattr(item, "funcargs", None) or {}
    finished: FinishedRun | None = fixtures.get("checked")
    return finished


def _format_replay_command(item: pytest.Item) -> str:
    """Return the command that runs the test again, from the directory where pytest was started."""
    file = os.path.relpath(item.path, item.config.invocation_params.dir)
    # A node id looks like "tests/test_store.py::test_name[seed-3]".
    _, _, name_with_seed = item.nodeid.partition("::")
    name, _, _ = name_with_seed.partition("[")
    command = shlex.join(["pytest", f"{file}::{name}"])
    hash_seed = os.environ.get(set_order.VARIABLE, "0")
    if hash_seed in ("0", "random"):
        return command
    return f"{set_order.VARIABLE}={hash_seed} {command}"


def _shrink(finished: FinishedRun) -> list[str]:
    """Shrink a failing run. Returns the lines for the report: the remaining faults, the counterexample and the plan."""
    from splitbrain.harness.publishing.counterexamples import build_counterexample_within
    from splitbrain.harness.runs.cpu_limit import discard_quietly
    from splitbrain.harness.shrink.regression import format_plan
    from splitbrain.harness.shrink.summary import describe_trials
    from splitbrain.harness.shrink.trials import shrink_here

    with discard_quietly():
        trials, small = shrink_here(finished, SHRINK_BUDGET_S)
    lines = [f"shrunk   {sentence}" for sentence in describe_trials(trials)]
    if small is None or trials.best is None:
        return lines
    steps = build_counterexample_within(None, small.result, small.history).moments
    lines += ["", *(f"{(step.time_ns or 0) / 1e9:8.3f} s  {step.text}" for step in steps)]
    return [*lines, "", format_plan(trials.build_final_plan(trials.best), finished.test)]
