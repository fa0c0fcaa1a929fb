"""The headline of a small history names its anomaly, and the counterexample shows the offending operation."""

import json

import pytest

from splitbrain.harness.cli import main


def txn(process, *steps):
    return process, "txn", None, list(steps)


def check(tmp_path, capsys, operations, *options, **header):
    """Return the report on operations (process, f, key, value) that ran one after another, as a single line."""
    lines = [{"splitbrain": 1, "model": "transactions", **header}]
    for process, f, key, value in operations:
        lines += [{"process": process, "type": kind, "f": f, "key": key, "value": value} for kind in ("invoke", "ok")]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    assert main(["check", str(path), *options]) == 1
    return " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize("level", ["strong-session-snapshot-isolation", "strict-serializable"])
def test_a_session_that_misses_its_own_append_is_named_in_the_headline(tmp_path, capsys, level):
    report = check(tmp_path, capsys, [txn(0, ["append", "a", 1]), txn(0, ["r", "a", []])], "--check", level)
    assert "Read-your-writes violated" in report
    assert "Dependency cycle: p0 ran T1 before T2, but T2 missed what T1 wrote to a." in report


def test_a_session_that_no_longer_sees_a_write_is_reported_as_non_monotonic(tmp_path, capsys):
    report = check(tmp_path, capsys, [txn(0, ["w", "a", 1]), txn(1, ["r", "a", 1]), txn(1, ["r", "a", None])])
    assert "Monotonic reads violated" in report


def test_a_row_that_vanished_is_shown_even_if_it_is_the_last_of_many_reads(tmp_path, capsys):
    reads = txn(0, ["r", "a", 0], ["r", "b", 0], ["r", "c", 0], ["r", "d", None])
    report = check(tmp_path, capsys, [reads], initial=0)
    assert "Lost row" in report
    assert "1 T1 reads d: nothing." in report


REORDERED = [txn(0, ["append", 1, 10]), txn(0, ["append", 1, 20]), txn(1, ["r", 1, [20, 10]])]


def test_a_cycle_of_appends_comes_with_the_read_that_shows_their_order(tmp_path, capsys):
    report = check(tmp_path, capsys, REORDERED)
    assert "1 T1 appends 10 to key 1, acknowledged." in report
    assert "3 p1 reads key 1: [20,10]." in report


def test_the_html_report_draws_the_cycle_although_the_counterexample_shows_a_read_outside_it(tmp_path, capsys):
    page = tmp_path / "page.html"
    check(tmp_path, capsys, REORDERED, "--html", str(page))
    assert "session order" in page.read_text()


def test_a_stale_read_of_a_register_comes_with_the_write_that_it_returned(tmp_path, capsys):
    report = check(tmp_path, capsys, [txn(0, ["w", "a", 1]), txn(1, ["w", "a", 2]), txn(2, ["r", "a", 1])])
    assert "Real-time order violated (G-single-realtime)" in report
    assert "1 p0 writes 1 to a, acknowledged." in report


@pytest.mark.parametrize(
    ("change", "found", "headline", "line"),
    [
        (("delete", "a", None), "x", "Resurrected value", "2 p0 deletes a, acknowledged."),
        (("put", "a", "y"), "x", "Stale read", "2 p0 writes y to a, acknowledged."),
        (("put", "a", "y"), None, "Stale read", "2 p1 reads a: not found."),
        (("put", "a", "y"), "z", "Garbage read: a value that was never written", "p1 reads a: z."),
        (("append", "a", "y"), "x", "Linearizability violated", "p0 appends y to a, acknowledged."),
    ],
)
def test_a_wrong_get_is_explained_by_the_change_before_it(tmp_path, capsys, change, found, headline, line):
    report = check(tmp_path, capsys, [(0, "put", "a", "x"), (0, *change), (1, "get", "a", found)], model="kv")
    assert headline in report
    assert line in report
