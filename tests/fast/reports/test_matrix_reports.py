"""The table of promises on the screen and as a page."""

import io
import re
from html.parser import HTMLParser

import pytest
from rich.console import Console

from splitbrain.harness.promises import Cell, CheckedStatement, MatrixTable, Promise, RunReport, build_row
from splitbrain.harness.promises.table import STATE_WORDS
from splitbrain.reports.html.matrix_page import render_matrix_page
from splitbrain.reports.terminal.matrix import print_table

HOLDS = Promise(holds=True, reason="a majority has it")
MAY_BREAK = Promise(holds=False, reason="only one node <has> it")
USUAL = {"replication": "quorum", "fencing": True}


def cell(name="", **switches):
    return Cell(
        name=name,
        workload="register",
        configuration=USUAL | switches,
        faults=("kill", "partition"),
        promises={"linearizability": HOLDS, "durability": MAY_BREAK},
    )


def run(**answers):
    all_answers = {"linearizability": "valid", "durability": "valid"} | answers
    return RunReport(
        seed=1,
        outcome="valid",
        tested=True,
        answers=all_answers,
        sentences={name: "p1 read <b>7</b> too late" for name, answer in all_answers.items() if answer == "invalid"},
        repeat="splitbrain run --seed 1 " + "--very-long-option value " * 4,
    )


def table(*runs, **more):
    rows = (build_row(cell("the named row"), runs), build_row(cell(replication="async", fencing=False), runs))
    statements = (
        CheckedStatement("One is fast.", shown=True, figures="3 ms"),
        CheckedStatement("Two is slow.", shown=False, figures="3 ms too"),
    )
    settings = {"statements": statements, "runs": len(runs) * 2, "seconds": 12.3, "jobs": 2} | more
    return MatrixTable(
        system="made",
        on="sim",
        command="splitbrain run made --matrix",
        usual=USUAL,
        guarantees=("linearizability", "durability", "read-your-writes"),
        rows=rows,
        **settings,
    )


KEPT = table(run(), run(durability="invalid"))
BROKEN = table(run(), run(linearizability="invalid"))


def render_table(matrix, width=100):
    out = io.StringIO()
    print_table(matrix, console=Console(file=out, width=width, highlight=False))
    return out.getvalue()


def test_every_row_is_printed_with_its_results() -> None:
    lines = [line.split() for line in render_table(KEPT).splitlines()]
    assert ["the", "named", "row", "kill", "partition", "✓", "1/2", "·"] in lines
    assert ["replication=async", "fencing=false", "kill", "partition", "✓", "1/2", "·"] in lines


def test_the_sums_and_the_statements_are_printed() -> None:
    text = render_table(KEPT)
    assert "promised and held 2   promised and BROKEN 0   may break, seen broken 2" in text
    assert "✓ One is fast." in text
    assert "– Two is slow.  (not shown)" in text
    assert "4 runs of 2 rows in 12 s with 2 processes" in text


def test_a_broken_promise_is_printed_with_the_command_that_repeats_it() -> None:
    text = render_table(BROKEN)
    assert "BROKEN  linearizability in 1 of 2 runs: the named row" in text
    assert "promised  a majority has it" in text
    assert "seen      p1 read <b>7</b> too late" in text
    assert ("repeat    " + run().repeat).strip() in [line.strip() for line in text.splitlines()]


@pytest.mark.parametrize("matrix", [KEPT, BROKEN, table(runs=0)], ids=["kept", "broken", "dry"])
def test_the_table_fits_sixty_columns(matrix) -> None:
    lines = render_table(matrix, width=60).splitlines()
    assert [line for line in lines if len(line) > 60 and not line.strip().startswith("repeat")] == []


def test_a_dry_table_lists_the_promises() -> None:
    lines = [line.split() for line in render_table(table(runs=0)).splitlines()]
    assert ["the", "named", "row", "kill", "partition", "must", "may", "·"] in lines
    assert "Nothing was run. 2 rows: 2 guarantees must hold, 2 may break" in render_table(table(runs=0))


class ParsedPage(HTMLParser):
    """Ids, links into the page, tags, and the text of the page."""

    def __init__(self, source):
        super().__init__()
        self.ids = []
        self.links = []
        self.tags = []
        self.text = []
        self.feed(source)

    def handle_starttag(self, tag, attrs):
        attributes = dict(attrs)
        self.tags.append(tag)
        if "id" in attributes:
            self.ids.append(attributes["id"])
        link = attributes.get("href", "")
        if link.startswith("#"):
            self.links.append(link.removeprefix("#"))

    def handle_data(self, data):
        self.text.append(data)


def test_every_square_leads_to_its_reason() -> None:
    page = ParsedPage(render_matrix_page(BROKEN))
    assert set(page.links) <= set(page.ids)
    for row in (0, 1):
        assert f"row-{row}-linearizability" in page.links
        assert f"row-{row}-durability" in page.links
    text = "".join(page.text)
    assert "a majority has it." in text
    assert run().repeat.strip() in text
    assert "p1 read <b>7</b> too late" in text


def test_the_picture_has_a_legend_and_marks_unjudged_guarantees() -> None:
    source = render_matrix_page(KEPT)
    signs = re.findall(r'<span class="chip ([a-z-]+)">', source)
    assert signs == list(STATE_WORDS)
    squares = len(re.findall(r'<rect class="square ', source))
    blanks = len(re.findall(r'<text class="blank"', source))
    assert (squares, blanks) == (4, 2 * len(KEPT.guarantees) - 4)
    assert blanks > 0


def test_the_picture_is_wide_enough_for_its_contents() -> None:
    source = render_matrix_page(KEPT)
    width = int(re.search(r'<svg class="matrix" width="(\d+)"', source)[1])
    places = [int(left) for left in re.findall(r'<(?:rect class="square|text)[^>]* x="(\d+)', source)]
    assert max(places) + 46 < width


def test_the_page_is_self_contained_and_has_no_script() -> None:
    source = render_matrix_page(BROKEN)
    page = ParsedPage(source)
    assert not {"script", "link", "img", "iframe", "b7"} & set(page.tags)
    assert "default-src &#39;none&#39;" in source or "default-src 'none'" in source
    assert "<b>7</b>" not in source
    assert "<has>" not in source


@pytest.mark.parametrize(
    ("matrix", "word"),
    [(KEPT, "PROMISES KEPT"), (BROKEN, "PROMISE BROKEN"), (table(run(linearizability="unknown")), "INCONCLUSIVE")],
)
def test_the_page_begins_with_one_word(matrix, word) -> None:
    assert re.search(r"<h1>.*?</span>(.*?)</h1>", render_matrix_page(matrix))[1] == word
