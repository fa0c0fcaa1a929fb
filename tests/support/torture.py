"""How many random histories a test compares: a fixed few, or under torture fresh ones for its share of the time.

    @some_and_many(5_000)
    def test_a_checker_agrees_with_brute_force(seeds):
        for seed in seeds: ...
        seeds.note(invalid=...)            # for the table at the end of `make torture`

A test gets the seeds 0 to 4,999, always the same. Under the mark `torture` it gets fresh ones, until its share of
TORTURE_S seconds (3600 if unset) is over, or with SPLITBRAIN_HISTORIES until it has that many. Tests of fixed length
run first; the others share the remaining time, so a slow machine compares less but finishes as early.
SPLITBRAIN_TORTURE_SEED, printed above the table, reproduces them.

Limitations: a test uses at least LEAST seeds, so that its assertions about their mix are reliable. This can make the
session longer than TORTURE_S.
"""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

LEAST = 400
FIRST_OF_SAMPLES = 500_000
"""Above the seeds of the slow tests, and below those of torture."""
TORTURE_S = float(os.environ.get("TORTURE_S", "3600"))
HISTORIES = int(os.environ.get("SPLITBRAIN_HISTORIES", "0"))
# Processes of pytest-xdist inherit it, so that one number stands for the whole session.
FIRST = int(os.environ.setdefault("SPLITBRAIN_TORTURE_SEED", str(1_000_000 + secrets.randbelow(10**9))))


@dataclass(frozen=True)
class Few:
    """The same seeds every time, and how many histories each stands for."""

    count: int
    each: int = 1
    first: int = 0


@dataclass(frozen=True)
class Many:
    """Fresh seeds for a share of the time: `least` seeds or more, with `each` histories per seed."""

    least: int = LEAST
    each: int = 1


class Seeds:
    """Seeds in turn; `len` is how many were used so far.

    `seeds[1::2]` uses every second one, and counts those left out as well.
    """

    def __init__(self, first: int, count: int, least: int, until: float, each: int) -> None:
        self.first = first
        self.count = count
        self.least = least
        self.until = until
        self.each = each
        self.drawn = 0
        self.compared: int | None = None
        self.invalid: int | None = None

    def __len__(self) -> int:
        return self.drawn

    def __iter__(self) -> Iterator[int]:
        return self.every(0, 1)

    def __getitem__(self, part: slice) -> Iterator[int]:
        return self.every(part.start or 0, part.step or 1)

    def every(self, start: int, step: int) -> Iterator[int]:
        self.drawn = start
        while self.drawn < self.count and (self.drawn < self.least or time.monotonic() < self.until):
            seed = self.first + self.drawn
            self.drawn += step
            yield seed

    def note(self, invalid: int, compared: int | None = None) -> None:
        """For the table: how many histories were invalid, and how many were compared if some were skipped."""
        self.invalid = invalid
        self.compared = compared

    def row(self) -> tuple[int, int | None]:
        return self.drawn * self.each if self.compared is None else self.compared, self.invalid


def some_and_many(some: int, each: int = 1, least: int = LEAST) -> pytest.MarkDecorator:
    """Run the test on the same few seeds always, and on many fresh ones under torture."""
    many = pytest.param(Many(min(some, least), each), marks=pytest.mark.torture, id="many")
    return pytest.mark.parametrize("seeds", [pytest.param(Few(some, each), id="some"), many], indirect=True)


def sample(count: int) -> pytest.MarkDecorator:
    """Run a test of the fast tier on a few fixed seeds that no other tier uses."""
    param = pytest.param(Few(count, first=FIRST_OF_SAMPLES), id="sample")
    return pytest.mark.parametrize("seeds", [param], indirect=True)


def many(least: int = LEAST, each: int = 1) -> pytest.MarkDecorator:
    """Run the test on fresh seeds, under torture only."""
    param = pytest.param(Many(least, each), marks=pytest.mark.torture, id="many")
    return pytest.mark.parametrize("seeds", [param], indirect=True)


class Shares:
    """Divides the time that is left among the tests that are left, and remembers what each compared."""

    def __init__(self) -> None:
        self.until = 0.0
        self.left = 0
        self.workers = 1
        self.rows: dict[str, tuple[int, int | None]] = {}
        self.failed: set[str] = set()

    def share_s(self) -> float:
        share_s = max(0.0, self.until - time.monotonic()) * self.workers / max(self.left, 1)
        self.left -= self.workers
        return share_s

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Run tests of fixed length first, and start the clock after collection."""
        self.until = time.monotonic() + TORTURE_S
        self.left = sum(map(shares_time, items))
        self.workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
        if self.left:
            items.sort(key=shares_time)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        row = dict(report.user_properties).get("compared")
        if row is not None:
            self.rows[report.nodeid] = row
        if report.failed:
            self.failed.add(report.nodeid)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not self.rows:
            return
        terminalreporter.section(f"compared; SPLITBRAIN_TORTURE_SEED={FIRST} draws the same again")
        terminalreporter.write_line(f"{'histories':>12} {'invalid':>10} {'mismatches':>10}  test")
        for name, (compared, invalid) in sorted(self.rows.items()):
            wrong = int(name in self.failed)
            terminalreporter.write_line(f"{compared:>12,} {format_count(invalid):>10} {wrong:>10}  {short_name(name)}")
        compared, invalid = (sum(row[column] or 0 for row in self.rows.values()) for column in (0, 1))
        wrong = len(self.failed & set(self.rows))
        terminalreporter.write_line(f"{compared:>12,} {invalid:>10,} {wrong:>10}  together")


def format_count(number: int | None) -> str:
    return "-" if number is None else f"{number:,}"


def short_name(name: str) -> str:
    return name.removeprefix("tests/").replace("-many]", "]").replace("[many-", "[").replace("[many]", "")


def shares_time(item: pytest.Item) -> bool:
    """Whether a test generates histories for a share of the time."""
    callspec: Any = getattr(item, "callspec", None)
    return callspec is not None and isinstance(callspec.params.get("seeds"), Many)


SHARES = Shares()


@pytest.fixture
def seeds(request: pytest.FixtureRequest) -> Iterator[Seeds]:
    """The seeds of a test; what it compared goes into the table."""
    amount = request.param
    if isinstance(amount, Few):
        yield Seeds(amount.first, amount.count, amount.count, 0.0, amount.each)
        return
    until = time.monotonic() + SHARES.share_s()
    count = -(-HISTORIES // amount.each) if HISTORIES else 1 << 62
    fresh = Seeds(FIRST, count, count if HISTORIES else amount.least, until, amount.each)
    yield fresh
    request.node.user_properties.append(("compared", fresh.row()))


def gate_or_torture(cases: Iterable[Any], in_gate: Collection[Any]) -> list[Any]:
    """The cases of a test that takes long. Those in `in_gate` always run, and the others only under torture."""
    cases = list(cases)
    assert all(case in cases for case in in_gate), in_gate
    return [pytest.param(case, marks=() if case in in_gate else pytest.mark.torture) for case in cases]
