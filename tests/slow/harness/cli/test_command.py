"""The installed command: fast help, one-line errors, and no needless imports."""

from __future__ import annotations

import resource
import statistics
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.support import ROOT

HELP_S = 0.15
STARTS = 9
UNRELATED = (
    "splitbrain.checkers.sessions.",
    "splitbrain.checkers.transactions",
    "splitbrain.checkers.datatypes.",
    "splitbrain.checkers.models.collections",
    "splitbrain.harness.health.recorded_run",
    "splitbrain.formats.foreign.edn",
    "splitbrain.interfaces.protocols",
    "importlib.metadata",
    "asyncio",
    "docker",
)
HEAVY = ("docker", "jinja2", "msgspec", "networkx", "numpy", "paramiko", "rich", "argparse", "asyncio")


def splitbrain() -> Path:
    script = Path(sys.executable).with_name("splitbrain")
    assert script.exists(), f"{script} is missing; run `make setup`"
    return script


def test_help_loads_nothing_that_it_does_not_need() -> None:
    code = f"""
import sys
from splitbrain.harness.cli import main
assert main(["--help"]) == 0
print(sorted(set({HEAVY!r}) & set(sys.modules)), file=sys.stderr)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=300, check=True)
    assert done.stderr.strip() == "[]"


def test_checking_a_register_loads_no_other_checker() -> None:
    """For small histories, imports take longer than the check."""
    history = ROOT / "examples" / "histories" / "stale-read.jsonl"
    code = f"""
import sys
from splitbrain.harness.cli import main
assert main(["check", {str(history)!r}]) == 1
print(sorted(name for name in sys.modules if name.startswith({UNRELATED!r})), file=sys.stderr)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=300, check=True)
    assert done.stderr.strip() == "[]"


def test_the_help_of_run_loads_neither_numpy_nor_a_checker() -> None:
    code = """
import sys
from splitbrain.harness.cli import main
assert main(["run", "--help"]) == 0
print(sorted({"numpy", "rich", "docker", "splitbrain.checkers"} & {*sys.modules}), file=sys.stderr)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=300, check=True)
    assert done.stderr.strip() == "[]"


def cpu_time_s(words: Sequence[str | Path]) -> float:
    """User and system time of one command, which hardly depends on the machine's load."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(words, capture_output=True, timeout=300, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def test_help_is_fast() -> None:
    """The median of several starts. It waits for nothing, so on an idle machine this is what a person waits."""
    took_s = [cpu_time_s([splitbrain(), "--help"]) for _ in range(STARTS)]
    assert statistics.median(took_s) < HELP_S, f"`splitbrain --help` took {sorted(took_s)} s; at most {HELP_S} s"


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ((), "usage: splitbrain"),
        (("runn",), "Did you mean 'run'?"),
        (("run", "--workload", "registr"), "Did you mean 'register'?"),
        (("run", "--nemesis", "partitoin"), "Did you mean 'partition'?"),
        (("run", "--nodse", "3"), "Did you mean '--nodes'?"),
        (("run", "--replication", "asink"), "Did you mean 'async'?"),
        (("run", "--nodes", "none"), "must be a whole number of at least 1, not 'none'"),
        (("run", "no-such-plan.toml"), "no-such-plan.toml"),
        (("check", "no-such-file.jsonl"), "no-such-file.jsonl"),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else "",
)
def test_bad_input_gets_a_one_line_error(words: tuple[str, ...], message: str, tmp_path: Path) -> None:
    done = subprocess.run([splitbrain(), *words], cwd=tmp_path, capture_output=True, text=True, timeout=300)
    assert done.returncode == 254
    assert message in done.stderr + done.stdout
    if words:
        assert done.stdout == ""
        assert len(done.stderr.strip().splitlines()) == 1
    assert not list(tmp_path.iterdir()), "something was left behind"
