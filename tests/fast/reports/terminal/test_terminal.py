"""The terminal report: one screen at any width, with or without colour and Unicode, all values escaped."""

from __future__ import annotations

import io
import re
import sys
from pathlib import Path

import msgspec
import pytest
from rich.cells import cell_len
from rich.console import Console

from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.reports.counterexample import Counterexample, CounterexampleSources, build_counterexample
from splitbrain.reports.counterexample.picture import draw_counterexample, draw_run
from splitbrain.reports.counterexample.structure import (
    CounterexampleOperation,
    GuaranteeRow,
    LogLine,
    NodeRow,
    RoleSpan,
    Step,
)
from splitbrain.reports.terminal.report import SCREEN_LINES, format_counterexample, print_verdict
from splitbrain.verdicts.result import CoverageGap, RequirementResult
from splitbrain.verdicts.verdict import Outcome
from tests.support.synthetic_evidence import build_evidence
from tests.support.synthetic_runs import (
    MS,
    Counts,
    History,
    Result,
    Run,
    Verdict,
    about,
    result_of,
    stale_anomaly,
    stale_history,
    write_run,
)

FAULT = build_evidence(
    fault="partition-1",
    kind="partition",
    nodes=("n1",),
    detail="n1 | n2 n3",
    start_ns=41_000 * MS,
    stop_ns=42_000 * MS,
    proven=True,
    sides=(("n1",), ("n2", "n3")),
)


def make_console(width: int = 80, encoding: str = "utf-8", colour: bool = False, height: int = 0) -> Console:
    """With a `height`, it is a terminal."""
    file = io.TextIOWrapper(io.BytesIO(), encoding=encoding, write_through=True)
    if height:
        return Console(file=file, width=width, height=height, force_terminal=True, color_system=None)
    return Console(file=file, width=width, highlight=False, force_terminal=colour, no_color=not colour)


def output_of(console: Console) -> str:
    return console.file.buffer.getvalue().decode(console.encoding)


def violation(history: History, **more: object) -> Result:
    return result_of(history, [stale_anomaly(history)], faults=[FAULT], **more)


def render_verdict(
    result: Result, history: History | None, directory: Path, *, details: bool = False, **screen_settings: object
) -> str:
    console = make_console(**screen_settings)
    run = write_run(directory / "run", history or stale_history(), result)
    print_verdict(result, build_counterexample(result, CounterexampleSources(history)), run, console, details=details)
    return output_of(console)


def test_the_whole_block_at_80_columns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    history = stale_history()
    assert (
        render_verdict(violation(history), history, tmp_path, height=40)
        == """\
VIOLATION ✗  Linearizability violated
leader-follower / register on sim, seed 8842, 41.3 s, 5 operations
 ✗ linearizability   1 of 50 keys is not linearizable. The checker stops at the
                     first violation of each key.
 ✓ read-your-writes  Every session read what it had written.
 faults      1 partition

 1  41.000 s  A partition isolates n1 from the other two.
 2  41.210 s  p4 writes 5 to k17, acknowledged by n1.
 3  41.240 s  p7 reads k17 from n1: 5.
 4  41.250 s  p2 reads k17 from n1: 3.
 5  41.255 s  p9 writes 8 to k17, outcome unknown.
 6  41.310 s  p2 reads k17 from n1: 3.
    p2 read 3 after p7 had read 5, although nothing wrote 3 again in between.

 time       1── 210 ms ───2── 30 ms ──3 10 ms ─4────────5── 55 ms ──6─ 25 ms ───
 p4               write 5 ├───────────────────────────────────────┤
 p7                           read: 5 ├───────────────────┤
 p2                                    read: 3 ├────────────┤
 p2                                                         read: 3 ├──────────┤
 p9                                             write 8 ├──────────────────────▷
 partition  ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒

 found       at least 1 non-linearizable operation, served by a node that was
             partitioned
 reproduce   splitbrain replay run
 next        splitbrain shrink run
 report      splitbrain show run --web
"""
    )


@pytest.mark.parametrize("details", [False, True])
def test_a_diagram_that_does_not_fit_on_the_screen_is_only_in_the_details(tmp_path: Path, details: bool) -> None:
    history = stale_history()
    text = render_verdict(violation(history), history, tmp_path, details=details, height=24)
    assert ("├──" in text) == details
    assert "A partition isolates n1" in text


@pytest.mark.parametrize("width", [60, 64, 75, 80, 100, 120, 200])
@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_only_a_command_may_be_wider_than_the_screen(tmp_path: Path, width: int, encoding: str) -> None:
    history = stale_history(key="a key of quite some length")
    result = violation(history, title="a product with a long name / a workload with one on docker")
    lines = render_verdict(result, history, tmp_path, width=width, encoding=encoding).splitlines()
    assert len(lines) <= SCREEN_LINES or width < 80
    for line in lines:
        assert len(line) <= min(width, 100) or re.match(r" (next|reproduce|report) +splitbrain ", line), line


@pytest.mark.parametrize("width", [60, 80, 120])
def test_the_first_line_names_the_verdict_and_the_finding(tmp_path: Path, width: int) -> None:
    history = stale_history()
    first = render_verdict(violation(history), history, tmp_path, width=width).splitlines()[0]
    assert first == "VIOLATION ✗  Linearizability violated"


def test_a_long_headline_wraps_instead_of_being_truncated() -> None:
    headline = "A headline that goes on " * 8 + "to its end"
    console = make_console(60)
    print_verdict(violation(stale_history()), Counterexample(headline=headline), console=console)
    assert headline in " ".join(output_of(console).split())


def test_an_untested_run_names_its_coverage_gap_and_what_to_change(tmp_path: Path) -> None:
    requirement = RequirementResult(
        "recovery", gaps=(CoverageGap("The cluster did not recover.", "Read the servers' logs."),)
    )
    result = result_of(
        stale_history(), outcome="untested", reason="The cluster did not recover.", requirements=(requirement,)
    )
    text = render_verdict(result, None, tmp_path)
    assert text.startswith("UNTESTED ?  The cluster did not recover\n")
    assert text.count("The cluster did not recover") == 1
    assert " next        Read the servers' logs.\n" in text


def test_a_terminal_without_unicode_gets_ascii(tmp_path: Path) -> None:
    history = stale_history(value_of=lambda value: f"wért {value}")
    text = render_verdict(violation(history), history, tmp_path, encoding="ascii", height=40)
    assert text.isascii()
    assert "VIOLATION [x]" in text
    assert "|---" in text
    assert '"w\\xe9rt 5"' in text


def test_without_colour_there_is_no_control_code(tmp_path: Path) -> None:
    history = stale_history()
    assert "\x1b" not in render_verdict(violation(history), history, tmp_path)


def test_colour_does_not_change_the_words(tmp_path: Path) -> None:
    history = stale_history()
    plain = render_verdict(violation(history), history, tmp_path, colour=False)
    coloured = render_verdict(violation(history), history, tmp_path, colour=True)
    assert "\x1b[1;31mVIOLATION ✗" in coloured
    assert re.sub(r"\x1b\[[\d;]*m", "", coloured) == plain


@pytest.mark.parametrize("outcome", ["inconclusive", "untested", "infrastructure", "harness"])
def test_an_outcome_that_is_not_a_verdict_says_why(tmp_path: Path, outcome: Outcome) -> None:
    result = result_of(stale_history(), outcome=outcome, headline="It went wrong.", reason="Because of the weather.")
    text = render_verdict(result, None, tmp_path)
    assert text.startswith(outcome.upper())
    assert ("UNTESTED ?  Because of the weather" if outcome == "untested" else "why         Because of") in text
    assert "No anomalies found" not in text


def test_a_valid_run_lists_what_was_checked_and_what_was_not_tested(tmp_path: Path) -> None:
    history = stale_history()
    text = render_verdict(result_of(history, truncated="The file is truncated in line 9."), history, tmp_path)
    assert text.startswith("VALID ✓  leader-follower / register on sim, seed 8842, 41.3 s\n")
    assert "✓ linearizability   All 50 keys are linearizable." in text
    assert "faults      1 partition, 1 kill, 1 pause (1 unverified)" in text
    assert "note        The file is truncated" in text


def test_the_block_names_the_violated_guarantees(tmp_path: Path) -> None:
    history = stale_history()
    verdicts = (*violation(history).verdicts, about("monotonic-reads", "invalid"))
    text = render_verdict(violation(history, verdicts=verdicts), history, tmp_path)
    assert re.findall(r"(?m)^ ✗ (\S+)", text) == ["linearizability", "monotonic-reads"]


def test_the_details_name_every_checker(tmp_path: Path) -> None:
    history = stale_history()
    text = render_verdict(violation(history), history, tmp_path, details=True)
    assert " ✗ linearizability  1 of 50 keys is not linearizable." in text
    assert "again in between.\n    Possible states before that: 3.\n" in text
    assert " ✓ statistics  98.1 % of the operations succeeded." in text
    assert " run  4 ok, 0 failed, 1 indeterminate; 1 fault, verified" in text
    assert text.index("statistics") < text.index("VIOLATION"), "the verdict comes last"


def test_a_truncated_list_of_anomalies_is_counted_as_a_lower_bound(tmp_path: Path) -> None:
    history = stale_history()
    broken = Verdict("c", "invalid", anomalies=(stale_anomaly(history),), counts={"anomalies": 5000})
    text = render_verdict(
        violation(history, verdicts=(with_checker_info(broken, CheckerInfo("c")),)), history, tmp_path
    )
    assert "at least 1 non-linearizable operation" in text


def test_without_a_history_the_explanation_is_still_shown(tmp_path: Path) -> None:
    text = render_verdict(violation(stale_history()), None, tmp_path)
    assert "p2 read 3 after p7 had read 5" in text
    assert "├" not in text


def test_a_foreign_history_has_no_commands(tmp_path: Path) -> None:
    history = stale_history()
    console = make_console()
    result = violation(history, plan={}, repeat="", counts=Counts(operations=5, ok=4, fail=0, info=1))
    print_verdict(result, build_counterexample(result, CounterexampleSources(history)), console=console)
    assert "p2 reads k17" in output_of(console)
    assert "splitbrain" not in output_of(console)
    assert "seed" not in output_of(console)


def test_the_counterexample_alone_is_plain_text() -> None:
    history = stale_history()
    text = format_counterexample(build_counterexample(violation(history), CounterexampleSources(history)))
    assert text.startswith(" 1  ")
    assert "p2 read 3 after p7 had read 5" in text
    assert "├" in text
    assert "VIOLATION" not in text


HOSTILE = "\x1b[2J\x1b]0;owned\x07 \u202e \r\n [bold red]markup[/] {braces} %s"
CONTROL_CHARACTERS = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]")


def test_hostile_values_cannot_control_the_terminal(tmp_path: Path) -> None:
    history = stale_history(value_of=lambda value: f"{HOSTILE}{value}", key=HOSTILE)
    anomaly = msgspec.structs.replace(stale_anomaly(history, key=HOSTILE, sentence=HOSTILE), guarantee=HOSTILE)
    fields = {"title": HOSTILE, "headline": HOSTILE, "reason": HOSTILE, "repeat": HOSTILE, "plan": {"seed": HOSTILE}}
    faults = [msgspec.structs.replace(FAULT, detail=HOSTILE, fault=HOSTILE, kind=HOSTILE, nodes=(HOSTILE,))]
    result = result_of(history, [anomaly], faults=faults, **fields)
    text = render_verdict(result, history, tmp_path, width=120, details=True)
    assert not CONTROL_CHARACTERS.search(text)
    counterexample = build_counterexample(result, CounterexampleSources(history))
    assert not CONTROL_CHARACTERS.search(counterexample.to_json().decode())
    assert "[bold red]markup[/]" in text


def test_wide_characters_do_not_push_the_rows_apart(tmp_path: Path) -> None:
    history = stale_history(value_of=lambda value: "漢字" * value)
    text = render_verdict(violation(history), history, tmp_path, width=100)
    assert all(cell_len(line) <= 100 for line in text.splitlines() if "splitbrain" not in line)


def test_a_closed_pipe_is_not_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class ClosedPipe(io.StringIO):
        def write(self, _text: str) -> int:
            raise BrokenPipeError

    monkeypatch.setattr(sys, "stdout", ClosedPipe())
    result = violation(stale_history())
    print_verdict(result, build_counterexample(result, CounterexampleSources()), Run(tmp_path))


def stale_part(name: str, stale: int, reads: int) -> Verdict:
    counts = {"reads": reads, "stale_reads": stale}
    if reads:
        counts["k_max"] = 1 + stale
    return Verdict(
        f"staleness: {name}",
        "valid",
        "",
        counts=counts,
        measures={"delta_ms_p99": 1.5, "delta_ms_max": 22.0},
        title=name,
    )


def render_details(verdict: Verdict, directory: Path) -> str:
    result = msgspec.structs.replace(result_of(stale_history(), []), verdicts=(verdict,))
    return render_verdict(result, None, directory, details=True)


def test_staleness_is_shown_by_node_and_by_fault(tmp_path: Path) -> None:
    parts = (
        stale_part("node n1", stale=0, reads=9),
        stale_part("node n2", stale=3, reads=1200),
        stale_part("during cut-1", stale=0, reads=0),
    )
    text = render_details(Verdict("staleness", "valid", "Three were stale.", parts=parts), tmp_path)
    lines = [line.rstrip() for line in text.splitlines() if line.startswith("    ")]
    assert lines[:3] == [
        "    stale reads        of  share  versions  ms p99  ms max",
        "    node n1      0      9  0.0 %         0     1.5    22.0",
        "    node n2      3  1,200  0.2 %         3     1.5    22.0",
    ]
    assert "cut-1" not in text


def test_of_very_many_faults_the_stalest_are_shown_and_no_line_is_too_long(tmp_path: Path) -> None:
    long_name = "partition" * 9
    parts = tuple(stale_part(f"during {long_name}-{number}", stale=number, reads=50) for number in range(40))
    text = render_details(Verdict("staleness", "valid", "", parts=parts), tmp_path)
    assert text.count("during") == 12
    assert "and 28 less stale" in text
    assert "78.0 %" in text
    assert all(cell_len(line) <= 80 for line in text.splitlines() if "during" in line)


@pytest.mark.parametrize(("width", "place"), [(80, "n2 line 9"), (100, "n2/server.log:9")])
def test_the_log_line_of_a_deletion_is_quoted(width: int, place: str) -> None:
    dropped = "dropped 324 entries after 806 that the leader does not have"
    moments = (
        Step(
            number=1,
            time_ns=0,
            form="deletion",
            text="Gone.",
            log=LogLine(node="n2", file="n2/server.log", line=9, text=dropped),
        ),
        Step(
            number=2,
            time_ns=MS,
            form="election",
            text="New.",
            log=LogLine(node="n4", file="n4/server.log", line=6, text="leader"),
        ),
    )
    counterexample = Counterexample(headline="Lost", summary="", moments=moments)
    console = make_console(width)
    print_verdict(violation(stale_history()), counterexample, console=console)
    assert f" log {place}: {dropped}" in " ".join(output_of(console).split())
    assert f"{place}: {dropped}" in " ".join(format_counterexample(counterexample, width).split())


def test_a_full_block_still_says_what_held_under_which_faults() -> None:
    nodes = tuple(NodeRow(node=f"n{n}", roles=(RoleSpan("leader", start_ns=n * MS, stop_ns=9 * MS),)) for n in range(5))
    rows = tuple(
        GuaranteeRow(guarantee=f"g{n}", outcome="untested", detail="Not checked.") for n in range(SCREEN_LINES)
    )
    counterexample = Counterexample(headline="No anomalies found", nodes=nodes, guarantees=rows)
    faults = tuple(build_evidence(fault=f"f{n}", kind=f"kind{n}", proven=True) for n in range(20))
    console = make_console(40)
    print_verdict(result_of(stale_history(), faults=faults), counterexample, console=console)
    text = " ".join(output_of(console).split())
    assert all(f"{row.guarantee} Not checked." in text for row in rows)
    assert all(f"1 {fault.kind} fault" in text for fault in faults)


def test_the_picture_has_a_row_for_every_client() -> None:
    operations = tuple(
        CounterexampleOperation(
            index=n, client=f"p{n}", text="read", status="ok", start_event=n, stop_event=9, decisive=n == 4
        )
        for n in range(5)
    )
    rows = draw_counterexample(Counterexample(headline="", summary="", operations=operations), 80)[1:]
    assert [row.plain.split()[0] for row in rows] == ["p0", "p1", "p2", "p3", "p4"]


def test_the_picture_names_the_services() -> None:
    roles = (RoleSpan(state="leader", start_ns=0, stop_ns=5),)
    nodes = (
        NodeRow(node="n1", service="postgres-primary", roles=roles),
        NodeRow(node="n2", service="db", roles=roles),
    )
    rows = draw_run(Counterexample(headline="", summary="", nodes=nodes), end_ns=5, width=80)
    assert [row.plain.split()[:2] for row in rows[1:]] == [["postgres-primary", "n1"], ["db", "n2"]]
    assert max(len(row.plain) for row in rows) <= 80


@pytest.mark.parametrize(("outcome", "copies"), [("inconclusive", 1), ("valid", 2), ("violation", 2), ("untested", 2)])
def test_only_inconclusive_rows_abbreviate_a_repeated_detail(outcome: str, copies: int, tmp_path: Path) -> None:
    history = stale_history()
    result = violation(history)
    detail = "Repeated, " + "and long " * 10
    rows = tuple(GuaranteeRow(guarantee=name, outcome=outcome, detail=detail) for name in ("first", "second"))
    counterexample = build_counterexample(result, CounterexampleSources(history))
    counterexample = msgspec.structs.replace(counterexample, guarantees=rows)
    console = make_console()
    print_verdict(result, counterexample, write_run(tmp_path / "run", history, result), console)
    assert output_of(console).count("Repeated") == copies
