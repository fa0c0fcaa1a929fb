"""The HTML report in a real browser: the first screen, no network requests, and escaped values."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.harness.publishing import saving
from tests.support.browser import LANES_Y, page_of
from tests.support.synthetic_evidence import build_evidence
from tests.support.synthetic_runs import (
    MS,
    Anomaly,
    Header,
    History,
    Op,
    busy_history,
    in_order,
    result_of,
    stale_anomaly,
    stale_history,
    write_run,
)

pytestmark = pytest.mark.browser


def test_the_finding_and_its_counterexample_are_on_the_first_screen(opened) -> None:
    page = opened.page
    heading = page.get_by_role("heading", level=1)
    assert page.title().startswith(f"✗ {heading.inner_text()}")
    assert heading.inner_text() == "Linearizability violated"
    assert heading.bounding_box()["y"] < 200
    steps = page.locator(".steps li")
    assert steps.last.bounding_box()["y"] < 700
    assert steps.last.get_attribute("class") == "bad"
    assert "p902 reads k17 from n1: 3." in steps.last.inner_text()
    assert page.locator(".picture .op").count() == 5


def test_a_line_of_the_counterexample_is_highlighted_in_the_picture(opened) -> None:
    page = opened.page
    number = page.locator(".steps li").last.get_attribute("data-n")
    mark = page.locator(f'.picture .n[data-n="{number}"]')
    assert mark.get_attribute("class") == "n bad"
    page.locator(".steps li").last.hover()
    assert mark.get_attribute("class") == "n bad on"


@pytest.mark.extended
def test_the_html_report_makes_no_network_request(opened) -> None:
    assert len(opened.requests) == 1
    assert opened.requests[0].startswith("file:")


@pytest.mark.extended
def test_without_script_the_summary_is_complete(watched, run_of_6000) -> None:
    page = watched(java_script_enabled=False).open(run_of_6000[0], timeline=False)
    assert page.get_by_role("heading", level=1).is_visible()
    assert page.locator(".picture .op").count() == 5
    assert page.locator("#faults tbody tr").count() == 3
    assert page.locator(".checker").count() == 3
    assert page.get_by_text("needs JavaScript, which is disabled").is_visible()
    assert not page.locator("#viewer").is_visible()


@pytest.mark.extended
def test_dark_follows_the_system_and_can_be_switched(watched, run_of_6000) -> None:
    opened = watched(color_scheme="dark")
    page = opened.open(run_of_6000[0])
    background = "getComputedStyle(document.body).backgroundColor"
    assert page.evaluate(background) == "rgb(12, 16, 21)"
    assert "3f7ff0" in opened.colours(LANES_Y)
    page.locator("#theme").click()
    assert page.evaluate(background) == "rgb(247, 246, 243)"
    assert "3b7dd8" in opened.colours(LANES_Y)
    page.keyboard.press("t")
    assert page.evaluate(background) == "rgb(12, 16, 21)"


@pytest.mark.extended
@pytest.mark.parametrize("width", [360, 390, 768])
def test_a_small_screen_needs_no_sideways_scrolling(watched, run_of_6000, width: int) -> None:
    page = watched(viewport={"width": width, "height": 740}, has_touch=True, is_mobile=True).open(run_of_6000[0])
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    assert page.locator("#verdict h1").bounding_box()["y"] < 150
    assert page.locator("#canvas").bounding_box()["width"] > 250


@pytest.mark.extended
def test_in_print_controls_are_hidden_and_the_counterexample_stays(opened) -> None:
    page = opened.page
    page.emulate_media(media="print")
    assert not page.locator("#toolbar").is_visible()
    assert not page.locator("#theme").is_visible()
    assert page.locator(".picture").is_visible()
    assert page.locator("#canvas").is_visible()


HOSTILE = (
    "<script>document.title='owned'</script>",
    "</script><img src=x onerror=alert(1)>",
    "\"'><svg onload=alert(2)>",
    "{{ 7*7 }} {% raw %}",
    "\x1b[31mred\x00\u202eback <!-- <![CDATA[ ]]> -->",
    "&lt;b&gt; &amp; \\u003c",
)


def test_hostile_values_are_shown_as_text(watched, tmp_path) -> None:
    events = []
    for number, value in enumerate(HOSTILE):
        invoked = Op(0, number * 50 * MS, number, "invoke", f"f{value}", f"key{value}", value, f"node{value}", value)
        events += [(invoked.time, number, invoked), (invoked.time + 20 * MS, number + 100,
                   msgspec.structs.replace(invoked.info(f"error {value}"), time=invoked.time + 20 * MS))]  # fmt: skip
    history = History(Header(splitbrain=1), in_order(events))
    invoked = [op.index for op in history.events if op.type == "invoke"]
    hostile = " ".join(HOSTILE)
    anomaly = Anomaly(
        hostile, hostile, hostile, hostile, tuple(invoked), invoked[0], hostile, hostile, {hostile: hostile}
    )
    fault = build_evidence(hostile, hostile, (hostile,), hostile, 0, 100 * MS, True, (hostile,))
    fields = {"headline": hostile, "title": hostile, "reason": hostile, "repeat": hostile, "plan": {hostile: hostile}}
    result = result_of(history, [anomaly], faults=[fault], truncated=hostile, **fields)
    opened = watched()
    page = opened.open(page_of(tmp_path, history, result))
    title = page.title()
    assert page.locator("img, script:not([type])").count() == 1, "only our own script"
    text = page.locator("body").inner_text()
    for part in HOSTILE[:2]:
        assert part in text
    assert "\\u001b[31mred\\u0000\\u202e" in text
    page.locator("#table-view summary").click()
    opened.until(f"document.querySelectorAll('#table tr').length === {len(HOSTILE)}")
    for at, value in enumerate(HOSTILE[:4]):
        page.locator("#table tr").nth(at).locator("button").click()
        assert value in opened.details().replace('\\"', '"'), "values stand in the details as they were"
    page.locator("#canvas").hover(position={"x": 300, "y": 150})
    assert opened.kept("k:<script>") == 0
    assert opened.kept('"<script>document"') == 1
    assert page.locator("img").count() == 0
    assert page.title() == title


@pytest.mark.extended
def test_the_content_security_policy_blocks_an_injected_script(watched, run_of_6000, tmp_path) -> None:
    broken = tmp_path / "broken.html"
    text = run_of_6000[0].read_text(encoding="utf-8")
    broken.write_text(text.replace("</main>", "<script>document.title='owned'</script></main>"), encoding="utf-8")
    opened = watched()
    page = opened.open(broken)
    assert page.title() != "owned"
    assert any("Content Security Policy" in problem for problem in opened.problems)
    opened.problems.clear()


@pytest.mark.extended
def test_a_history_without_times_is_laid_out_by_events(watched, tmp_path) -> None:
    history = stale_history()
    events = [msgspec.structs.replace(op, time=None) for op in history.events]
    history = History(history.header, events)
    result = result_of(history, [stale_anomaly(history)], faults=())
    page = watched().open(page_of(tmp_path, history, result))
    page.locator("#show-example").click()
    assert "event" in page.locator("#details").inner_text()
    assert page.get_by_text("this history has no times").is_visible()


@pytest.mark.extended
def test_a_run_without_history_says_why(watched, tmp_path) -> None:
    fields = {"headline": "The run failed.", "reason": "no Docker engine answers.", "verdicts": ()}
    result = result_of(History(Header(), []), outcome="infrastructure", faults=(), **fields)
    run = write_run(tmp_path, stale_history(), result)
    run.history_path.unlink()
    saving.write_reports(run, result)
    page = watched().open(run.report_path, timeline=False)
    assert page.get_by_role("heading", level=1).inner_text() == "The run failed"
    assert page.get_by_text("no Docker engine answers.").is_visible()
    assert page.get_by_text("The run recorded no history.").is_visible()


@pytest.mark.extended
def test_an_empty_history_is_drawn_as_empty(watched, tmp_path) -> None:
    history = History(Header(splitbrain=1, model="register"), [])
    result = result_of(history, outcome="untested", headline="Nothing was really tested.", faults=())
    page = watched().open(page_of(tmp_path, history, result))
    assert page.locator("#shown").inner_text() == "all 0 operations"


OPERATIONS_MANY = 100_000
BYTES_MAX = 3_000_000
READY_MS_MAX = 2000
FRAME_MS_MAX = 30


@pytest.mark.extended
def test_a_hundred_thousand_operations_are_small_and_quick(watched, run_of_100000) -> None:
    """Times are CPU time of the page's thread, so a busy machine does not fail the test."""
    assert run_of_100000[0].stat().st_size <= BYTES_MAX
    opened = watched()
    used_ms = opened.stopwatch()
    page = opened.open(run_of_100000[0])
    assert used_ms() < READY_MS_MAX
    assert opened.kept() == OPERATIONS_MANY + 5
    before_ms = used_ms()
    for step in range(24):
        page.keyboard.press("w" if step < 12 else "s")
        opened.drawn()
    assert (used_ms() - before_ms) / 24 < FRAME_MS_MAX


@pytest.mark.extended
def test_one_indeterminate_operation_among_a_hundred_thousand_stays_visible(watched, tmp_path) -> None:
    events = []
    for number in range(OPERATIONS_MANY):
        at = number * 300_000
        invoked = Op(0, at, number % 10, "invoke", "read", "k")
        done = invoked.info("timeout") if number == 61_234 else invoked.ok(1)
        events += [invoked, msgspec.structs.replace(done, time=at + 200_000)]
    events = [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]
    history = History(Header(splitbrain=1), events)
    opened = watched()
    opened.open(page_of(tmp_path, history, result_of(history, faults=())))
    assert opened.colours(0, 34).get("c9590a", 0) >= 2, "in the overview"
    assert opened.colours(LANES_Y - 20, LANES_Y + 220).get("c9590a", 0) >= 6


@pytest.mark.extended
def test_the_html_report_of_a_very_long_run_says_that_it_is_a_sample(watched, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("splitbrain.reports.html.operations.ROWS_MAX", 500)
    history = busy_history(2000)
    opened = watched()
    page = opened.open(page_of(tmp_path, history, result_of(history)))
    assert "This report holds 4" in page.locator("#shown").inner_text()
    assert "of 2,000: all that did not succeed, and a sample of the others." in page.locator("#shown").inner_text()


@pytest.mark.extended
def test_the_rate_of_a_very_long_run_is_that_of_all_operations(watched, tmp_path, monkeypatch) -> None:
    """The report samples densely around an anomaly, so a rate computed from the sample would peak there."""
    events = []
    for number in range(20_000):
        invoked = Op(0, number * 3 * MS, number % 10, "invoke", "read", "k")
        events += [invoked, msgspec.structs.replace(invoked.ok(1), time=number * 3 * MS + 2 * MS)]
    events = [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]
    history = History(Header(splitbrain=1), events)
    anomaly = Anomaly("stale-read", "linearizability", "A read was stale.", "k", (20_000,), 20_000)
    pixels = []
    for limit in (20_000, 3_000):
        monkeypatch.setattr("splitbrain.reports.html.operations.ROWS_MAX", limit)
        opened = watched()
        page = opened.open(page_of(tmp_path / str(limit), history, result_of(history, [anomaly], faults=())))
        height = int(page.locator("#canvas").bounding_box()["height"])
        pixels.append([opened.colours(0, 34)["3b7dd8"], opened.colours(height - 56)["3b7dd8"]])
    assert pixels[1] == pytest.approx(pixels[0], rel=0.03)
