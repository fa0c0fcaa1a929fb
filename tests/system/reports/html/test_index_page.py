"""The index page in a browser: filters, keys, and the warning that it is out of date."""

from __future__ import annotations

from collections.abc import Callable
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest

from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.archive.triage import triage
from splitbrain.reports.html.index_page import render_index

pytestmark = [pytest.mark.browser, pytest.mark.extended]


def records() -> list[Record]:
    result = []
    for nightly in range(12):
        day = (date(2020, 12, 1) + timedelta(days=nightly)).isoformat()
        for fault in ("kill", "pause"):
            for seed in (1, 2, 3):
                is_lost = fault == "kill" and nightly == 11
                findings = (RecordedAnomaly("lost-write", "Lost writes", guaranteed=True),) if is_lost else ()
                result.append(
                    Record(
                        run=f"s/{nightly}-{fault}-{seed}",
                        at=f"{day}T02:00:00+00:00",
                        configuration=RunConfiguration("store", "register", "sim"),
                        faults=(fault,),
                        outcome="violation" if is_lost else "valid",
                        headline="Lost writes" if is_lost else "No anomalies found",
                        findings=findings,
                        seed=seed,
                        unavailable_s=0.5,
                    )
                )
    return result


@pytest.fixture
def opened(watched: Callable[..., Any], tmp_path: Path) -> Any:
    page = tmp_path / "index.html"
    page.write_bytes(render_index(triage(records()), store="store"))
    return watched().open(page, timeline=False)


def test_a_cell_a_word_and_a_chip_filter_the_table_and_the_address_keeps_them(opened: Any) -> None:
    summary = opened.locator("#said")
    assert summary.inner_text() == "72 runs in 24 rows"
    opened.locator(".cell").first.click()
    assert summary.inner_text() == "36 runs in 12 rows: store / register on sim, kill"
    opened.locator("#filter").fill("is:new seed:2")
    assert summary.inner_text().startswith("3 runs in 1 row") and "is%3Anew" in opened.url
    opened.reload()
    assert summary.inner_text().startswith("3 runs in 1 row")


def test_keys_move_between_rows_and_the_page_says_how_old_it_is(opened: Any) -> None:
    assert "days old" in opened.locator("#stale").inner_text()
    for key in "jjjk":
        opened.keyboard.press(key)
    assert opened.locator("#rows tr").nth(1).get_attribute("class") == "at"
    opened.locator(".mark").click()
    assert opened.locator("#marking").is_visible()


def test_a_long_configuration_does_not_break_the_name_of_a_fault(opened: Any) -> None:
    lines = opened.locator("#rows tr").last.evaluate(
        """(row) => {
            row.cells[2].textContent = "target leader, ".repeat(40);
            row.cells[3].textContent = "partition";
            const range = document.createRange();
            range.selectNodeContents(row.cells[3]);
            return range.getClientRects().length;
        }"""
    )
    assert lines == 1
