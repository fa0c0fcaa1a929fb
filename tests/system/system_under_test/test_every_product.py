"""Each product shows one known anomaly, and stays valid in the safe configuration.

All products together take too long for every commit, so the date chooses a third of them. SPLITBRAIN_PRODUCTS chooses
instead: `all`, or names such as `kafka,redis`.
"""

from __future__ import annotations

import datetime
import os
import shlex
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness import cli
from splitbrain.harness.campaigns.known_anomalies.entries import Entry, read_entries, select_entries

ENTRIES = [entry for entry in read_entries() if entry.ci]
OVERHEAD_S = 20
"""A rough time for starting, healing and judging a cluster. It only serves to balance the thirds."""
SLOW_OVERHEAD_S = {"kafka": 70, "patroni": 50, "galera": 40}


def estimate_s(entry: Entry) -> float:
    words = shlex.split(entry.run)
    time_limit_s = float(words[words.index("--time-limit") + 1]) if "--time-limit" in words else 30
    return time_limit_s + SLOW_OVERHEAD_S.get(entry.product, OVERHEAD_S)


def choose_entries(day: datetime.date, request: str = "") -> list[Entry]:
    if request:
        return ENTRIES if request == "all" else [entry for entry in select_entries(request.split(",")) if entry.ci]
    thirds: list[list[Entry]] = [[], [], []]
    for entry in sorted(ENTRIES, key=estimate_s, reverse=True):
        min(thirds, key=lambda third: sum(map(estimate_s, third))).append(entry)
    return thirds[day.toordinal() % 3]


def cases_of_today() -> list[Any]:
    entries = choose_entries(datetime.datetime.now(datetime.UTC).date(), os.environ.get("SPLITBRAIN_PRODUCTS", ""))
    return [
        pytest.param(entry, id=entry.name, marks=[pytest.mark.loop] if "--disk loop" in entry.run else [])
        for entry in entries
    ]


def test_three_days_in_a_row_test_every_product_once() -> None:
    days = [datetime.date(2026, 12, 31) + datetime.timedelta(days) for days in range(3)]
    tested = [entry.product for day in days for entry in choose_entries(day)]
    assert sorted(tested) == [entry.product for entry in choose_entries(days[0], "all")]


@pytest.mark.docker
@pytest.mark.parametrize("entry", cases_of_today())
@pytest.mark.real_time
def test_the_anomaly_is_found_and_its_control_is_valid(
    entry: Entry, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    command = ["demo", "anomalies", entry.name, "--controls", "1", "--store", str(tmp_path)]
    assert cli.main(command) == 0, "".join(capsys.readouterr())
