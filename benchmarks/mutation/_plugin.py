"""A pytest plugin for mutmut's runs. It keeps unrelated failures from counting as kills, and limits the time."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from mutmut.mutation.trampoline import get_mutant_under_test

RESULTS = Path(__file__).resolve().parents[2]
EXCLUDED = RESULTS / "excluded.txt"
"""The tests that fail without a mutant, mostly because they inspect the code that mutmut has rewritten."""
KILLS = RESULTS / "kills.txt"
"""Each killed mutant, with the test that killed it."""
SECONDS = float(os.environ.get("MUTANT_SECONDS", "inf"))


def _has_mutant() -> bool:
    return "__mutmut_" in get_mutant_under_test()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Drop the excluded tests, and begin with those whose path resembles that of the mutated module."""
    if not _has_mutant():
        return
    excluded = set(EXCLUDED.read_text().splitlines()) if EXCLUDED.exists() else set()
    module_path = get_mutant_under_test().split(".")[1:-1]
    items[:] = [item for item in items if item.nodeid not in excluded]
    # The tests of a file stay together, since they may share expensive fixtures.
    paths = list(dict.fromkeys(item.path for item in items))
    paths.sort(key=lambda path: -sum(part in str(path.relative_to(RESULTS)) for part in module_path))
    items.sort(key=lambda item: paths.index(item.path))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """Count a mutant as a survivor once its tests have used up their time."""
    if _has_mutant() and time.process_time() > SECONDS:
        pytest.exit("out of time", returncode=0)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Record each failure. Without a mutant, it excludes the test instead of ending the session."""
    report = yield
    if report.failed and get_mutant_under_test() == "stats":
        _append(EXCLUDED, item.nodeid)
        report.outcome = "skipped"
        report.longrepr = (str(item.path), 0, "fails without a mutant")
    elif report.failed and _has_mutant():
        _append(KILLS, f"{get_mutant_under_test()} {item.nodeid}")
    return report


def _append(path: Path, line: str) -> None:
    with path.open("a") as file:
        print(line, file=file)
