"""The timeline in a real browser: every control, and that what it shows is what the history says."""

from __future__ import annotations

import json
import re
from datetime import datetime
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.cli.show import load_run
from splitbrain.reports.viewer.filters import select_operations
from tests.support.browser import FAULTS_Y, LANES_Y, OPERATIONS, SCRIPT_AT_S, page_of
from tests.support.synthetic_runs import MS, Anomaly, History, busy_history, result_of

pytestmark = [pytest.mark.browser, pytest.mark.extended]

FIRST_LANE_Y = LANES_Y + 10
LATENCY_TOP = 96


def show_the_write(opened, history: History) -> tuple[float, float]:
    """Filter for the counterexample's write; return the time of its midpoint, and the height of its row."""
    opened.page.locator("#show-example").click()
    assert opened.kept("p:904 k:k17") == 1
    write = next(op for op in history.events if op.process == 904)
    return (write.time + 45 * MS) / 1000, FIRST_LANE_Y


def test_a_click_on_an_operation_shows_its_details(opened, run_of_6000) -> None:
    page = opened.page
    history = run_of_6000[1]
    middle, y = show_the_write(opened, history)
    page.locator("#canvas").click(position=opened.spot(middle, y))
    details = opened.details()
    for text in ("write 5", "It happened, once", "p904", "k17", "90 ms", "generation 2, index 0", "pause n2"):
        assert text in details
    write = next(op for op in history.events if op.process == 904)
    opened.until(f"location.hash.includes('op={write.index}')")
    shown = re.search(r"wall clock\s+(\S+ \S+) UTC", details)
    assert shown
    began = json.loads((run_of_6000[0].parent / "log.jsonl").read_text(encoding="utf-8"))["at"]
    passed = datetime.fromisoformat(f"{shown[1]}+00:00") - datetime.fromisoformat(began)
    assert passed.total_seconds() == pytest.approx(write.time / 1e9, abs=0.002)


def test_the_decisive_op_is_one_click_away(opened) -> None:
    opened.page.locator("#show-example").click()
    opened.until("document.getElementById('details').textContent.includes('reveals an anomaly')")
    start, stop = opened.window()
    assert start < SCRIPT_AT_S * 1e6 < stop
    assert stop - start < 0.5e6
    assert opened.colours(LANES_Y).get("b3261e", 0) > 200, "outlined in the colour of anomalies"


def test_an_operation_says_where_it_took_effect_and_an_illegal_response_says_why(opened) -> None:
    page = opened.page
    page.locator("#show-example").click()
    opened.until("document.getElementById('details').textContent.includes('Impossible here')")
    assert "No linearization allows this response. The value could only be" in opened.details()
    chosen = page.locator("#details ol [aria-current]")
    assert chosen.inner_text().startswith("✗ p902 read")
    page.keyboard.press("[")
    opened.until("document.getElementById('details').textContent.includes('Took effect here')")
    order = page.get_by_role("list", name="Order of its key")
    assert order.locator("li").last.inner_text().startswith("✗ p902 read"), "what does not fit after the longest order"
    assert "the longest order that contains it" in opened.details()
    faded = opened.colours(LANES_Y, LANES_Y + 280).get("3b7dd8", 0)
    page.keyboard.press("l")
    assert opened.colours(LANES_Y, LANES_Y + 280)["3b7dd8"] > faded, "operations outside it were faded"


def test_the_wheel_zooms_at_the_pointer_and_belongs_to_the_page_otherwise(opened) -> None:
    page, canvas = opened.page, opened.page.locator("#canvas")
    whole = opened.window()
    canvas.scroll_into_view_if_needed()
    box = canvas.bounding_box()
    x = box["x"] + opened.pixel_of(10e6, *whole)
    page.mouse.move(x, box["y"] + 150)
    scrolled = page.evaluate("scrollY")
    page.mouse.wheel(0, 100)
    opened.until(f"scrollY >= {scrolled + 99}")
    assert opened.window() == whole
    page.mouse.click(x, canvas.bounding_box()["y"] + 150)
    page.mouse.wheel(0, -240)
    start, stop = opened.window_after(whole)
    assert (stop - start) == pytest.approx((whole[1] - whole[0]) / 2.718, rel=0.05)
    assert opened.pixel_of(10e6, start, stop) == pytest.approx(opened.pixel_of(10e6, *whole), abs=4)


def test_keys_zoom_pan_and_show_everything_again(opened) -> None:
    page = opened.page
    whole = opened.window()
    page.locator("#canvas").focus()
    page.keyboard.press("+")
    nearer = opened.window()
    assert nearer[1] - nearer[0] == pytest.approx((whole[1] - whole[0]) / 2)
    page.keyboard.press("ArrowRight")
    moved = opened.window()
    assert moved[0] == pytest.approx(nearer[0] + (nearer[1] - nearer[0]) / 4)
    page.keyboard.press("a")
    assert opened.window() == pytest.approx(nearer)
    page.keyboard.press("-")
    assert opened.window() == pytest.approx(whole)
    page.keyboard.press("w")
    page.keyboard.press("0")
    assert opened.window() == whole


def test_dragging_pans_and_dragging_with_shift_selects_an_interval(opened) -> None:
    page, canvas = opened.page, opened.page.locator("#canvas")
    page.keyboard.press("w")
    before = opened.window()
    canvas.scroll_into_view_if_needed()
    box = canvas.bounding_box()
    y = box["y"] + FIRST_LANE_Y
    page.mouse.move(box["x"] + 500, y)
    page.mouse.down()
    page.mouse.move(box["x"] + 400, y, steps=4)
    page.mouse.up()
    after = opened.window()
    assert after[0] > before[0]
    assert after[1] - after[0] == pytest.approx(before[1] - before[0])
    page.keyboard.down("Shift")
    page.mouse.move(box["x"] + 300, y)
    page.mouse.down()
    page.mouse.move(box["x"] + 500, y, steps=4)
    page.mouse.up()
    page.keyboard.up("Shift")
    page.get_by_role("button", name="zoom here").click()
    marked = opened.window()
    assert marked[1] - marked[0] < (after[1] - after[0]) / 3


def test_the_overview_chooses_a_window(opened) -> None:
    page, canvas = opened.page, opened.page.locator("#canvas")
    whole = opened.window()
    canvas.scroll_into_view_if_needed()
    box = canvas.bounding_box()
    page.mouse.move(box["x"] + 300, box["y"] + 17)
    page.mouse.down()
    page.mouse.move(box["x"] + 400, box["y"] + 17, steps=5)
    page.mouse.up()
    start, stop = opened.window()
    assert opened.pixel_of(start, *whole) == pytest.approx(300, abs=3)
    assert opened.pixel_of(stop, *whole) == pytest.approx(400, abs=3)


def count_matching(history: History, predicate) -> int:
    """Count the operations for which `predicate(invocation, completion)` is true."""
    running = {}
    count = 0
    for op in history.events:
        if op.process == "nemesis":
            continue
        if op.type == "invoke":
            running[op.process] = op
        else:
            count += bool(predicate(running.pop(op.process), op))
    return count


FILTERS = {
    "p:3": lambda invoked, done: invoked.process == 3,
    "p:p3|4": lambda invoked, done: invoked.process in (3, 4),
    "k:k17": lambda invoked, done: invoked.key == "k17",
    "f:read|cas": lambda invoked, done: invoked.f in ("read", "cas"),
    "!f:read": lambda invoked, done: invoked.f != "read",
    "s:fail": lambda invoked, done: done.type == "fail",
    "s:fail f:write": lambda invoked, done: done.type == "fail" and invoked.f == "write",
    "err:timeout": lambda invoked, done: "timeout" in (done.error or ""),
    'err:"no answer within"': lambda invoked, done: "no answer within" in (done.error or ""),
    "n:n2": lambda invoked, done: done.node == "n2",
    "lat:>50ms": lambda invoked, done: done.time // 1000 - invoked.time // 1000 >= 50_000,
    "t:4..5": lambda invoked, done: invoked.time // 1000 <= 5e6 and done.time // 1000 >= 4e6,
    "during:kill": lambda invoked, done: invoked.time // 1000 <= 14e6 and done.time // 1000 >= 12e6,
    "is:anomaly": None,
    "not-leader": lambda invoked, done: "not-leader" in (done.error or ""),
}


def test_filters_keep_the_matching_operations(opened, run_of_6000) -> None:
    _, history, anomalies = run_of_6000
    assert opened.kept() == OPERATIONS + 5
    for text, predicate in FILTERS.items():
        wanted = (
            len({at for anomaly in anomalies for at in anomaly.ops})
            if predicate is None
            else count_matching(history, predicate)
        )
        assert 0 < wanted < OPERATIONS, text
        assert opened.kept(text) == wanted, text
    assert opened.kept("anomaly:1") == len(anomalies[0].ops)
    assert opened.kept("anomaly:outage|1") == len({at for anomaly in anomalies for at in anomaly.ops})


def test_the_viewer_in_the_terminal_filters_as_the_html_report_does(opened, run_of_6000) -> None:
    run = load_run(run_of_6000[0].parent)
    more = [
        "anomaly:1",
        "anomaly:outage|1",
        "v:17",
        "lat:<2ms t:..3",
        "s:indeterminate",
        "p12",
        "k:",
        "i:0",
        "k:k17 with:0",
    ]
    for text in [*FILTERS, *more]:
        assert select_operations(run, text).sum() == opened.kept(text), text


def test_an_invalid_filter_shows_a_hint_and_keeps_the_last_result(opened) -> None:
    page = opened.page
    before = opened.kept("k:k17")
    assert opened.kept("k:k17 colour:red") == before
    assert "There is no “colour:”" in page.locator("#filter-hint").inner_text()
    assert page.locator("#filter").get_attribute("aria-invalid") == "true"
    assert opened.kept("nothing-is-called-this") == 0
    assert page.locator("#filter-hint").inner_text() == ""


def test_outcomes_are_switched_in_the_legend(opened) -> None:
    page = opened.page
    number = int(page.locator("#legend button").first.inner_text().split()[0].replace(",", ""))
    page.locator("#legend button").first.click()
    assert page.locator("#legend button").first.get_attribute("aria-pressed") == "false"
    assert opened.kept() == OPERATIONS + 5 - number


def test_rows_by_key_and_the_table_agree_with_the_history(opened, run_of_6000) -> None:
    page = opened.page
    history = run_of_6000[1]
    page.locator("#lane").select_option("key")
    number = opened.kept("k:k17 t:21.3..21.32")
    assert number > 0
    page.locator("#table-view summary").click()
    opened.until(f"document.querySelectorAll('#table tr').length === {number}")
    rows = page.locator("#table tr")
    indices = [int(rows.nth(at).locator("td").first.inner_text()) for at in range(number)]
    assert all(history.events[index].key == "k17" for index in indices)
    rows.nth(0).locator("button").focus()
    page.keyboard.press("Enter")
    opened.until(f"location.hash.includes('op={indices[0]}')")
    assert page.locator("#table [aria-current] button:focus").count() == 1, "drawing again keeps the focus"


def test_keys_step_through_anomalies_errors_and_faults(opened) -> None:
    page = opened.page
    page.locator("#canvas").focus()
    page.keyboard.press("n")
    assert page.locator("#details h3").inner_text() == "read: 3"
    assert "This reveals an anomaly" in opened.details()
    page.keyboard.press(",")
    assert "Part of an anomaly" in opened.details()
    page.keyboard.press("Escape")
    page.keyboard.press("e")
    assert page.locator("#details p b").first.inner_text().strip() in ("Failed.", "Unknown.")
    page.keyboard.press("b")
    start, stop = opened.window()
    assert start < 4e6 < 9e6 < stop < 12e6
    page.keyboard.press("?")
    assert page.locator("#help").is_visible()
    page.keyboard.press("Escape")
    assert not page.locator("#help").is_visible()


def test_letters_typed_into_the_filter_are_not_commands(opened) -> None:
    page = opened.page
    whole = opened.window()
    page.locator("#filter").press_sequentially("www")
    assert opened.window() == whole
    assert page.locator("html").get_attribute("data-theme") == "auto"


def test_the_url_restores_the_view(watched, run_of_6000) -> None:
    path, _, anomalies = run_of_6000
    opened = watched()
    page = opened.open(path, f"#op={anomalies[0].decisive_op}")
    assert "This reveals an anomaly" in opened.details()
    page = opened.open(path, "#z=3-10&q=k:k17&lane=node")
    page.reload()
    page.wait_for_selector("html[data-ready]", state="attached")
    assert opened.window() == pytest.approx((3e6, 10e6))
    assert page.locator("#filter").input_value() == "k:k17"
    assert page.locator("#lane").input_value() == "node"


def test_an_address_typed_over_and_the_back_button_are_followed(opened, run_of_6000) -> None:
    page = opened.page
    anomalies = run_of_6000[2]
    page.evaluate(f"location.hash = '#op={anomalies[0].decisive_op}'")
    opened.until("document.querySelector('#details h3')?.textContent === 'read: 3'")
    page.evaluate(f"location.hash = '#op={anomalies[1].decisive_op}'")
    opened.until("document.querySelector('#details').textContent.includes('It took 3 s')")
    opened.until("location.hash.includes('z=')")  # the page has completed the address
    page.go_back()
    opened.until("document.querySelector('#details h3')?.textContent === 'read: 3'")
    page.evaluate("location.hash = '#q=f:cas&z=5-6'")
    opened.until("document.getElementById('filter').value === 'f:cas'")
    assert opened.window() == pytest.approx((5e6, 6e6))
    assert not page.locator("#details").is_visible()


def test_a_fault_in_the_table_and_on_the_timeline_leads_to_its_window(opened) -> None:
    page = opened.page
    whole = opened.window()
    page.locator("#canvas").click(position=opened.spot(13e6, FAULTS_Y))
    start, stop = opened.window_after(whole)
    assert 11e6 < start < 12e6 < 14e6 < stop < 15e6
    page.keyboard.press("0")
    page.get_by_role("button", name="kill n3").first.click()
    assert opened.window() == pytest.approx((start, stop))
    ends = page.locator("#log-lines [aria-current] .text")
    opened.until("document.querySelectorAll('#log-lines [aria-current]').length === 2")
    # A repaint may replace the rows while they are read, and the inner text of a removed row has no line breaks.
    assert [text.split()[0] for text in ends.all_text_contents()] == ["start-kill:", "stop-kill:"]


def test_faults_are_switched_off_singly_and_by_type(opened) -> None:
    page = opened.page
    kill = page.get_by_role("checkbox", name="Show kill n3 on the timeline")
    kill.uncheck()
    whole = opened.window()
    page.locator("#canvas").click(position=opened.spot(13e6, FAULTS_Y))
    assert opened.window() == whole, "there is no band to click"
    button = page.locator("#legend").get_by_role("button", name="kill")
    assert button.get_attribute("aria-pressed") == "false"
    button.click()
    assert kill.is_checked()
    page.locator("#canvas").click(position=opened.spot(13e6, FAULTS_Y))
    opened.window_after(whole)


def test_one_key_shows_only_the_operations_of_an_anomaly(opened, run_of_6000) -> None:
    page = opened.page
    anomalies = run_of_6000[2]
    page.keyboard.press("n")
    page.keyboard.press("m")
    assert opened.kept() == len(anomalies[0].ops)
    assert page.locator("#filter").input_value() == "anomaly:1"
    page.get_by_role("button", name="minimal").click()
    assert opened.kept() == OPERATIONS + 5


def test_an_anomaly_is_shown_in_the_whole_run_in_its_window_or_alone(opened, run_of_6000) -> None:
    whole = opened.window()
    seen = {}
    opened.page.keyboard.press("n")
    near = opened.window()
    for name in ("minimal", "whole", "window"):
        opened.page.locator("#details").get_by_role("button", name=name).click()
        seen[name] = opened.kept(), opened.window()
    assert near != whole
    needed = len(run_of_6000[2][0].ops)
    everything = OPERATIONS + 5
    assert seen == {"minimal": (needed, near), "whole": (everything, whole), "window": (everything, near)}


def test_operations_hidden_in_the_minimal_view_are_restored_one_by_one(opened, run_of_6000) -> None:
    page = opened.page
    anomalies = run_of_6000[2]
    page.keyboard.press("n")
    page.keyboard.press("m")
    needed = opened.kept()
    assert needed == len(anomalies[0].ops)
    left_out = page.locator("#details .restorable button")
    assert left_out.first.get_attribute("aria-pressed") == "false"
    left_out.nth(0).click()
    left_out.nth(1).click()
    assert opened.kept() == needed + 2
    opened.until("/with%3A\\d+%7C/.test(location.hash)")
    page.reload()
    page.wait_for_selector("html[data-ready]", state="attached")
    assert opened.kept() == needed + 2, "the address keeps them"
    assert left_out.nth(0).get_attribute("aria-pressed") == "true"
    left_out.nth(0).click()
    assert opened.kept() == needed + 1
    page.keyboard.press("m")
    assert opened.kept() == OPERATIONS + 5


def test_hovering_over_an_operation_shows_a_tooltip(opened, run_of_6000) -> None:
    page = opened.page
    middle, y = show_the_write(opened, run_of_6000[1])
    page.locator("#canvas").hover(position=opened.spot(middle, y))
    tip = page.locator("#tip").inner_text()
    for text in ("write 5", "succeeded, 90 ms", "p904, k17, n1", "pause n2, unverified"):
        assert text in tip
    assert float(page.locator("#cursor").inner_text().removesuffix(" s")) == pytest.approx(21.345, abs=0.002)
    page.mouse.move(5, 5)
    assert not page.locator("#tip").is_visible()
    assert not page.locator("#cursor").is_visible()


def test_two_fingers_zoom(watched, run_of_6000) -> None:
    opened = watched(viewport={"width": 400, "height": 900}, has_touch=True, is_mobile=True)
    page = opened.open(run_of_6000[0])
    whole = opened.window()
    page.evaluate(
        """() => {
        const canvas = document.getElementById("canvas"), box = canvas.getBoundingClientRect();
        canvas.setPointerCapture = () => {};
        const send = (type, id, x) => canvas.dispatchEvent(new PointerEvent(type, { pointerId: id, pointerType: "touch",
          clientX: box.left + x, clientY: box.top + 220, bubbles: true, isPrimary: id === 1 }));
        send("pointerdown", 1, 200);
        send("pointerdown", 2, 240);
        send("pointermove", 1, 160);
        send("pointermove", 2, 280);
        send("pointerup", 1, 160);
        send("pointerup", 2, 280); }"""
    )
    start, stop = opened.window()
    assert (whole[1] - whole[0]) / (stop - start) == pytest.approx(3, rel=0.05)


def test_many_rows_are_scrolled(watched, tmp_path) -> None:
    history = busy_history(1500, processes=30)
    invoked = [op.index for op in history.events if op.type == "invoke" and op.key == "k49"]
    anomaly = Anomaly("n", "g", "Something is off.", "k49", tuple(invoked[-1:]), invoked[-1])
    opened = watched()
    page = opened.open(page_of(tmp_path, history, result_of(history, [anomaly])))
    page.locator("#lane").select_option("key")
    scroller = "document.getElementById('scroller')"
    assert page.evaluate(f"{scroller}.scrollHeight > {scroller}.clientHeight"), "50 keys do not fit"
    page.keyboard.press("n")
    opened.drawn()
    assert page.evaluate(f"{scroller}.scrollTop") > 0, "the decisive operation's row is brought into view"
    assert opened.colours(LANES_Y).get("b3261e", 0) > 50


@pytest.mark.parametrize("kind", ["jsonl", "csv", "trace", "png", "svg"])
def test_exports_contain_the_operations(opened, kind: str) -> None:
    page = opened.page
    number = opened.kept("k:k17")
    with page.expect_download() as started:
        page.locator("#export").select_option(kind)
    content = Path(started.value.path()).read_bytes()
    if kind == "jsonl":
        records = [json.loads(line) for line in content.splitlines()]
        assert len(records) == number
        assert {record["key"] for record in records} == {"k17"}
    elif kind == "csv":
        assert len(content.splitlines()) == number + 1
    elif kind == "trace":
        assert len(json.loads(content)["traceEvents"]) == 2 * (OPERATIONS + 5) + 6
    elif kind == "svg":
        assert content.startswith(b"<svg") and content.count(b'class="operation"') == number
        assert b"<title>write 5, succeeded</title>" in content
    else:
        assert content.startswith(b"\x89PNG")


def test_cycles_and_their_transactions_lead_to_their_place_on_the_timeline(watched, tmp_path) -> None:
    lines: list[dict[str, object]] = [{"splitbrain": 1, "model": "list-append"}]
    for process, own, other in ((0, "x", "y"), (2, "a", "b")):
        pair = [
            {
                "process": process + number,
                "type": "invoke",
                "f": "txn",
                "value": [["append", written, 1], ["r", read, None]],
            }
            for number, (written, read) in enumerate(((own, other), (other, own)))
        ]
        answers = [
            {**invoked, "type": "ok", "value": [invoked["value"][0], [*invoked["value"][1][:2], [1]]]}
            for invoked in pair
        ]
        lines += [*pair, *answers]
    history = tmp_path / "cycle.jsonl"
    path = tmp_path / "cycle.html"
    history.write_text("\n".join(map(json.dumps, lines)), encoding="utf-8")
    assert main(["check", str(history), "--html", str(path)]) == 1
    opened = watched()
    page = opened.open(path)
    page.locator("#counterexample .cycle .wide a").nth(1).click()
    opened.until("document.getElementById('details').textContent.includes('append 1 to y')")
    assert "Part of an anomaly" in opened.details() or "This reveals an anomaly" in opened.details()
    page.get_by_text("2 cycles").click()
    page.get_by_role("button", name="G1c: 2 transactions on a, b").click()
    opened.until("document.getElementById('details').textContent.includes('append 1 to b')")
