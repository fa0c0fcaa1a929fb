"""The pytest plugin: a test under `@simulate` is one test for each seed; a failing one is shrunk in its report.

    pytest --splitbrain-seeds 200

The test receives the finished run as the fixture `judged`. If the test fails and the run has a violation, the run is
shrunk, and the report shows the anomaly, the story and the command that repeats this seed.

Limits: simulated environment only. Only what the checkers see can be shrunk.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import Any, Final

import pytest

from splitbrain.harness.base import output, registry
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness import set_order
from splitbrain.harness.runs.processor_limit import discard_quietly
from splitbrain.harness.runs.simulated import Judged, run_judged
from splitbrain.harness.testing.plans import plan_from
from splitbrain.harness.testing.seeds import MARK, Simulation

SEEDS_DEFAULT: Final = 20
SHRINK_BUDGET_S: Final = 30.0
SLOWNESS: Final = 3.0
"""The assumed processor time of a run, in multiples of `cost_s`. It sets the time limit while shrinking."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("splitbrain", "simulated runs over many seeds")
    group.addoption("--splitbrain-seeds", type=int, default=None, metavar="N", help="seeds per simulated test")
    group.addoption("--splitbrain-seed", type=int, default=None, metavar="SEED", help="run only this seed")
    group.addoption("--splitbrain-no-shrink", action="store_true", help="do not shrink failing runs")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """One test for each seed."""
    simulation: Simulation | None = getattr(metafunc.function, MARK, None)
    if simulation is None:
        return
    if "judged" not in metafunc.fixturenames:
        raise pytest.UsageError(f"{metafunc.function.__name__}: a test under @simulate takes `judged`.")
    only_seed, seed_count = (
        metafunc.config.getoption("--splitbrain-seed"),
        metafunc.config.getoption("--splitbrain-seeds"),
    )
    count = seed_count or simulation.seeds or SEEDS_DEFAULT
    seeds = [only_seed] if only_seed is not None else list(range(simulation.first_seed, simulation.first_seed + count))
    metafunc.parametrize("judged", seeds, indirect=True, ids=[f"seed-{seed}" for seed in seeds])


def pytest_collection_finish(session: pytest.Session) -> None:
    """Restart pytest with a fixed hash seed if any test simulates. Otherwise a failure might not be repeatable."""
    config = session.config
    if (
        set_order.VARIABLE in os.environ  # the user has simulation a hash seed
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
    """Whether a test module imports anything from `harness.testing`."""
    used = vars(module.obj).values() if module is not None else ()
    return any(str(getattr(thing, "__module__", "")).startswith("splitbrain.harness.testing.") for thing in used)


def _is_main_program(config: pytest.Config) -> bool:
    """Whether pytest was started from the command line rather than called by another program."""
    program = Path(sys.argv[0])
    typed = program.name in ("pytest", "py.test") or program.parts[-2:] == ("pytest", "__main__.py")
    return typed and list(config.invocation_params.args) == sys.argv[1:]


@pytest.fixture
def judged(request: pytest.FixtureRequest) -> Judged:
    """The judged run of this test's seed."""

    simulation: Simulation = getattr(request.function, MARK)
    parts = {"system": simulation.system, "workload": simulation.workload}
    with discard_quietly():
        run = run_judged(plan_from({**simulation.data, "seed": request.param}, **parts), **parts)
    if run.result is None:
        pytest.fail(output.lines(f"The run itself failed: {run.failure}"), pytrace=False)
    if run.result.outcome == "untested":
        reason = output.lines(f"This run proves nothing. {run.result.reason}")
        if not run.result.counts.ok:
            pytest.fail(reason, pytrace=False)
        pytest.skip(reason)
    return run


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    """Add a section to the report of a simulated test that failed."""
    outcome = yield
    simulation: Simulation | None = getattr(getattr(item, "function", None), MARK, None)
    failed = call.when == "call" and call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception)
    run: Judged | None = getattr(item, "funcargs", {}).get("judged")
    if simulation is None or run is None or not failed:
        return

    lines = [f"replay   {_replay_command(item)} --splitbrain-seed {run.plan.seed}"]
    if run.anomalies() and run.exact is not None and not item.config.getoption("--splitbrain-no-shrink"):
        with discard_quietly():
            lines += _shrink(simulation, run, run.exact)
    outcome.get_result().sections.append(("splitbrain", output.lines("\n".join(lines))))


def _replay_command(item: pytest.Item) -> str:
    """The command that runs the test again from where pytest was started."""
    file = os.path.relpath(item.path, item.config.invocation_params.dir)
    test = shlex.quote(f"{file}::{item.nodeid.partition('::')[2].partition('[')[0]}")
    order = os.environ.get(set_order.VARIABLE, "0")
    return f"pytest {test}" if order in ("0", "random") else f"{set_order.VARIABLE}={order} pytest {test}"


def _shrink(simulation: Simulation, run: Judged, exact: Plan) -> list[str]:
    """The story of the smallest run that still fails, as lines of a report."""
    from splitbrain.harness.shrink.candidates import Candidates
    from splitbrain.harness.shrink.shrinker import shrink
    from splitbrain.harness.shrink.story import tell

    wanted, parts = run.broken(), {"system": simulation.system, "workload": simulation.workload}
    trials = Candidates(wanted, SLOWNESS, parts=parts)
    shrunk = shrink(exact, trials, trials.now_ns, SHRINK_BUDGET_S)
    small = run_judged(shrunk.plan, **parts)
    assert small.history is not None, "it failed a moment ago"
    anomaly = next(each for each in small.anomalies() if (each.guarantee, each.name) in wanted)
    patterns = getattr(simulation.system or registry.load("systems", shrunk.plan.system), "events", {})
    before, after = shrunk.before, shrunk.after
    return [
        f"shrunk   {before.operations} operations, {before.faults} faults"
        f" → {after.operations} operations, {after.faults} faults"
        + ("" if shrunk.is_minimal else " (the budget ended before the search did)"),
        "",
        tell(small.history.events, anomaly, small.logs, patterns, small.started_ns),
    ]
