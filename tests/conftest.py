"""Marks for the resources that a test needs, and the settings that all tests share.

A test marked `docker` needs a Docker engine, one marked `browser` needs Chromium, and so on; README.md lists the marks.
If the resource is missing, the test is skipped with the reason. With `SPLITBRAIN_NO_SKIPS=1`, as in `.ci/run`, it fails
instead, because a skip would hide untested behaviour. Only the mark `corpus` still skips, because a clone does not
include the histories that others recorded. A resource is looked for only when a test that needs it is about to run.

A test marked `torture` takes minutes. Only `make torture` runs it; other sessions list it in their summary.

A test has TEST_S seconds, including set-up and tear-down (LONG_TEST_S with the mark `torture`). So a test that hangs
fails with a traceback, and does not stall the job.

A busy machine must not fail a test. So the budgets of checkers count CPU time in this process, unless the test is
marked `real_time`, and property tests have no deadline. They generate the same cases every time, except that `make
torture` generates new ones for as long as its time allows (support/torture.py).
"""

from __future__ import annotations

import collections
import functools
import gc
import os
import platform
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import hypothesis
import pytest

from splitbrain.base import clock, deadline, redaction, shutdown
from tests.support import PACKAGES, ROOT, torture
from tests.support.bare_host import HOST

pytest.register_assert_rewrite("tests.support.ground_truth")

ENGINE_ANSWER_S = 10
ENGINE_SOCKET = Path("/var/run/docker.sock")
TEST_S = 600
LONG_TEST_S = 7200
TORTURE = os.environ.get("SPLITBRAIN_TORTURE") == "1"
NO_SKIPS = os.environ.get("SPLITBRAIN_NO_SKIPS") == "1"
WORKERS_MAX = 8
"""Every worker collects all tests again, so more of them save little time and cost much memory."""
GC_THRESHOLD = 50_000
"""With Python's default of 700, the garbage collector scans the same modules and histories again and again."""
BROWSERS = ("chromium", "chromium-browser", "google-chrome")


class RejectsOldNames:
    """Rejects `import harness`, which works only in a checkout and loads a second copy of `splitbrain.harness`."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> None:
        if name in PACKAGES and name != "splitbrain":
            raise ModuleNotFoundError(f"No module named {name!r}; it is splitbrain.{name}")


sys.meta_path.insert(0, RejectsOldNames())


@functools.cache
def docker_missing() -> str | None:
    """Why no Docker engine can be used, or None.

    A child process checks: if no engine responds, the SDK leaks a socket, and that would be an error in this process.
    """
    program = f"import docker; docker.from_env(timeout={ENGINE_ANSWER_S}).ping()"
    timeout_s = 3 * ENGINE_ANSWER_S
    try:
        process = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=timeout_s)
    except subprocess.TimeoutExpired:
        return f"no Docker engine answers within {timeout_s} s"
    if process.returncode == 0:
        return None
    error_lines = process.stderr.strip().splitlines() or ["no reason given"]
    return f"no Docker engine answers: {error_lines[-1]}"


def socket_missing() -> str | None:
    """Why the engine's socket cannot be mounted into a container, or None."""
    return None if ENGINE_SOCKET.is_socket() else f"the engine's socket is not {ENGINE_SOCKET}, so it cannot be lent"


def podman_missing() -> str | None:
    """Why rootful Podman cannot be used, or None."""
    if os.geteuid() != 0:
        return "only root can start rootful Podman"
    return None if shutil.which("podman") else "Podman is not installed; .ci/run installs it"


def x86_64_missing() -> str | None:
    """Why code that depends on the system calls of x86-64 cannot run here, or None."""
    return None if platform.machine() == "x86_64" else f"this machine is {platform.machine()}, not x86-64"


@functools.cache
def loop_missing() -> str | None:
    """Why containers cannot get the loop devices that disk faults need, or None."""
    from splitbrain.harness.environments.docker.availability import why_no_loop_disks

    return why_no_loop_disks({"disk": "loop"})


@functools.cache
def browser_missing() -> str | None:
    """Why no Chromium can be used, or None."""
    named = os.environ.get("SPLITBRAIN_CHROMIUM")
    if named:
        return None if os.access(named, os.X_OK) else f"SPLITBRAIN_CHROMIUM names {named}, which cannot be run"
    if any(os.access(f"/usr/bin/{name}", os.X_OK) or shutil.which(name) for name in BROWSERS):
        return None
    return "no Chromium: neither SPLITBRAIN_CHROMIUM is set nor is one of " + ", ".join(BROWSERS) + " installed"


@functools.cache
def namespaces_missing() -> str | None:
    """Why no network namespace can be created, or None."""
    from splitbrain.harness.environments.local.namespaces import why_no_namespaces

    return why_no_namespaces() or None


@functools.cache
def user_namespaces_missing() -> str | None:
    """Why no user namespace can be created, or None."""
    from splitbrain.harness.environments.local.namespaces import can_enter_user_namespace

    return None if can_enter_user_namespace() else "this kernel allows no user namespaces"


def actionlint_missing() -> str | None:
    """Why workflows cannot be linted, or None."""
    is_installed = shutil.which("actionlint") or Path(sys.executable).with_name("actionlint").exists()
    return None if is_installed else "actionlint is not installed; .ci/run --all installs it"


def strace_missing() -> str | None:
    """Why processes of this machine cannot be traced, or None."""
    from splitbrain.harness.environments.traced_files import why_no_tracing

    return why_no_tracing() or None


def registry_missing() -> str | None:
    """Why no container registry can be started on this machine, or None."""
    return None if shutil.which("docker-registry") else "docker-registry is not installed; .ci/run installs it"


def faketime_missing() -> str | None:
    """Why processes of this machine cannot load libfaketime, or None."""
    from splitbrain.harness.environments.local.clocks import find_libfaketime

    return None if find_libfaketime() else "libfaketime is not installed; .ci/run installs it"


def go_missing() -> str | None:
    """Why Go programs cannot be built, or None."""
    return None if shutil.which("go") else "Go is not installed; the benchmarks need 1.25 or newer"


def etcd_missing() -> str | None:
    """Why etcd cannot run as a process of this machine, or None."""
    is_installed = shutil.which("etcd") and shutil.which("etcdctl")
    return None if is_installed else "etcd and etcdctl are not installed; .ci/run installs them"


@functools.cache
def volume_missing() -> str | None:
    """Why no ext4 volume can be mounted, or None."""
    if os.geteuid() != 0:
        return "no ext4 volume: only root can mount one"
    path = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"
    missing = [tool for tool in ("mkfs.ext4", "mount", "umount") if shutil.which(tool, path=path) is None]
    if missing:
        return f"no ext4 volume: {missing[0]} is not installed"
    return None if Path("/dev/loop-control").exists() else "no ext4 volume: this machine has no loop devices"


def corpus_directory() -> Path:
    """Where the recorded histories are looked for; a relative path starts at the root of the project."""
    return ROOT / os.environ.get("SPLITBRAIN_CORPUS", "../shared/corpus")


@functools.cache
def corpus_missing() -> str | None:
    """Why the histories recorded by others cannot be read, or None."""
    directory = corpus_directory()
    return None if directory.is_dir() else f"no recorded histories at {directory} (SPLITBRAIN_CORPUS names the place)"


# A developer's own settings must not affect a test. A test that needs one sets it.
for name in ("SPLITBRAIN_STORE", "SPLITBRAIN_SEED", "COLUMNS", "NO_COLOR", "FORCE_COLOR"):
    os.environ.pop(name, None)

# A test that calls make is not part of the make that started the tests.
for name in ("MAKEFLAGS", "MAKELEVEL", "SIDE_BY_SIDE"):
    os.environ.pop(name, None)

# Keep the order of sets random: our code must not depend on it. Setting this also stops the plugin restarting pytest.
os.environ.setdefault("PYTHONHASHSEED", "random")

# Nothing here multiplies matrices, and hundreds of processes would each start NumPy's threads for that.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")

hypothesis.settings.register_profile(
    "splitbrain",
    deadline=None,
    derandomize=not TORTURE,
    database=None,
    print_blob=True,
    suppress_health_check=(hypothesis.HealthCheck.too_slow,),
)
hypothesis.settings.load_profile("splitbrain")

MISSING: dict[str, Callable[[], str | None]] = {
    "docker": docker_missing,
    "socket": socket_missing,
    "podman": podman_missing,
    "loop": loop_missing,
    "browser": browser_missing,
    "namespaces": namespaces_missing,
    "user_namespaces": user_namespaces_missing,
    "actionlint": actionlint_missing,
    "etcd": etcd_missing,
    "go": go_missing,
    "registry": registry_missing,
    "faketime": faketime_missing,
    "strace": strace_missing,
    "corpus": corpus_missing,
    "volume": volume_missing,
    "x86_64": x86_64_missing,
}


LEFT_OUT: collections.Counter[str] = collections.Counter()
"""The `torture` tests that this session leaves out, and the number of cases of each."""


def pytest_configure(config: pytest.Config) -> None:
    gc.set_threshold(GC_THRESHOLD)
    config.pluginmanager.register(torture, "torture")
    config.pluginmanager.register(torture.SHARES, "torture-shares")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """One worker for each core that this process may use. By default, xdist counts the machine's physical cores."""
    if hasattr(os, "sched_getaffinity"):
        return min(len(os.sched_getaffinity(0)), WORKERS_MAX)
    return min(os.cpu_count() or 1, WORKERS_MAX)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the `torture` tests unless they are selected, and order the rest."""
    left_out = [item for item in items if not TORTURE and item.get_closest_marker("torture") is not None]
    LEFT_OUT.update(item.nodeid.partition("[")[0] for item in left_out)
    config.hook.pytest_deselected(items=left_out)
    kept = set(items).difference(left_out)
    items[:] = [item for item in items if item in kept]
    # Browser tests come last: their driver keeps an event loop running in this thread, and no other can run after it.
    items.sort(key=needs_browser)


def pytest_collection_finish() -> None:
    """Hide all modules and tests from the garbage collector, whose pauses would otherwise use up short budgets."""
    gc.collect()
    gc.freeze()


def needs_browser(item: pytest.Item) -> bool:
    return item.get_closest_marker("browser") is not None


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the omitted tests."""
    if LEFT_OUT:
        terminalreporter.section("left out: takes minutes, `make torture` runs it")
    for name, cases in LEFT_OUT.items():
        noun = "cases" if cases > 1 else "case"
        terminalreporter.write_line(f"{name} ({cases} {noun})")


def list_resource_marks(item: pytest.Item) -> list[str]:
    return [mark for mark in MISSING if item.get_closest_marker(mark) is not None]


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Choose the clock of budgets, and skip what this machine cannot run, with the reason."""
    if item.get_closest_marker("real_time"):
        deadline.now_ns = clock.monotonic_ns
    else:
        deadline.now_ns = clock.cpu_ns
    for mark in list_resource_marks(item):
        reason = MISSING[mark]()
        if reason is not None:
            pytest.skip(reason)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Turn a skip into a failure where none is allowed, whoever skipped: the hook above or the test itself."""
    report = yield
    lacks_corpus = "corpus" in list_resource_marks(item) and corpus_missing() is not None
    if NO_SKIPS and report.skipped and not lacks_corpus and not hasattr(report, "wasxfail"):
        reason = report.longrepr
        if isinstance(reason, tuple):
            _file, _line, reason = reason
        report.outcome = "failed"
        report.longrepr = f"no test may be skipped here, but: {reason}"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Limit the time of a test. The alarm ends even a test whose event loop never runs again."""
    limit_s = LONG_TEST_S if item.get_closest_marker("torture") else TEST_S

    def out_of_time(_number: int, _frame: object) -> None:
        pytest.fail(f"not over after {limit_s} s")

    previous = signal.signal(signal.SIGALRM, out_of_time)
    signal.alarm(limit_s)
    try:
        return (yield)
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, previous)


@pytest.fixture(scope="session")
def corpus() -> Path:
    """The directory of histories recorded by others; use it with the mark `corpus`."""
    return corpus_directory()


@pytest.fixture(scope="session")
def tickets(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory that installs the plugin of examples/tickets, with its metadata, when it is on PYTHONPATH."""
    directory = tmp_path_factory.mktemp("tickets")
    source = directory / "source"
    shutil.copytree(ROOT / "examples" / "tickets", source, ignore=shutil.ignore_patterns("__pycache__"))
    code = "import sys, setuptools.build_meta as b; b.prepare_metadata_for_build_wheel(sys.argv[1])"
    subprocess.run(
        [sys.executable, "-c", code, str(directory)], cwd=source, check=True, capture_output=True, timeout=300
    )
    shutil.copy(source / "tickets.py", directory / "tickets.py")
    return directory


@pytest.fixture(scope="module")
def bare_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hide the machine's programs, user and environment variables from the tests of a file."""
    with HOST.activate(home=tmp_path_factory.mktemp("home")):
        yield


@pytest.fixture(autouse=True)
def _forget_earlier_tests() -> None:
    """Secrets and leftovers are registered for the whole process."""
    redaction.clear()
    shutdown.leftovers.clear()
    shutdown.manual_undos.clear()
