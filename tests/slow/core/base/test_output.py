"""Printed data never controls the terminal, and a closed pipe does not change the exit code."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import unicodedata
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.base.output import Output, escape_line, escape_multiline, guarding_streams
from splitbrain.harness.cli import main

ESCAPE = "\x1b[2J\x1b]0;owned\x07\x9b31m\x7f\r\b\u202e\u2066"
SPLITBRAIN = [sys.executable, "-c", "import sys; from splitbrain.harness.cli import main; sys.exit(main())"]
DIRECTION_AND_LINE_MARKS = set("\u200e\u200f\u061c\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069\u2028\u2029")


def control_characters(text: str) -> set[str]:
    """Characters that a terminal obeys, by their Unicode category; line feeds are how programs print lines."""
    controls = {character for character in text if unicodedata.category(character) in ("Cc", "Cs")}
    return controls | (set(text) & DIRECTION_AND_LINE_MARKS)


@given(st.text())
def test_escaped_text_has_no_control_characters(text: str) -> None:
    assert control_characters(escape_line(text)) == set()
    assert control_characters(escape_multiline(text)) <= {"\n", "\t"}


@given(st.recursive(st.none() | st.text(), lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner)))
def test_a_json_document_stays_the_same_document(value: object) -> None:
    try:
        text = json.dumps(value, ensure_ascii=False).encode("utf-8", "strict").decode()
    except UnicodeEncodeError:  # JSON cannot hold a lone surrogate
        return
    assert json.loads(escape_multiline(text)) == value


def test_plain_print_calls_are_escaped_too(capsys: pytest.CaptureFixture[str]) -> None:
    with guarding_streams():
        print(f"a{ESCAPE}b")
        print(f"a{ESCAPE}b", file=sys.stderr)
    for text in capsys.readouterr():
        assert control_characters(text) == {"\n"}
        assert text.startswith("a\\u001b[2J")


def test_characters_that_the_encoding_lacks_are_escaped() -> None:
    raw = io.BytesIO()
    stream = Output(io.TextIOWrapper(raw, encoding="ascii"))
    print("held ✓", file=stream)
    stream.flush()
    assert raw.getvalue() == b"held \\u2713\n"


HOSTILE_HISTORY = f"""{{"splitbrain":1,"model":"register"}}
{{"process":0,"type":"invoke","f":"write","key":{json.dumps(ESCAPE)},"value":{json.dumps("[bold]" + ESCAPE)}}}
{{"process":0,"type":"ok","f":"write","key":{json.dumps(ESCAPE)},"value":{json.dumps("[bold]" + ESCAPE)}}}
{{"process":1,"type":"invoke","f":"read","key":{json.dumps(ESCAPE)}}}
{{"process":1,"type":"ok","f":"read","key":{json.dumps(ESCAPE)},"value":null}}
"""


@pytest.mark.parametrize(
    ("history", "options", "code"),
    [
        (HOSTILE_HISTORY, (), 1),
        (HOSTILE_HISTORY, ("--json",), 1),
        (HOSTILE_HISTORY.replace('"ok"', json.dumps(ESCAPE)), (), 254),
        (HOSTILE_HISTORY.replace('"write"', json.dumps(ESCAPE)), (), 254),
        (HOSTILE_HISTORY.replace("register", json.dumps(ESCAPE)[1:-1]), (), 254),
        (HOSTILE_HISTORY, ("--model", ESCAPE), 254),
        (HOSTILE_HISTORY, ("--initial", ESCAPE), 254),
        (HOSTILE_HISTORY, (f"--{ESCAPE}",), 254),
    ],
)
def test_a_hostile_history_cannot_control_the_terminal(
    history: str, options: tuple[str, ...], code: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / f"{ESCAPE}.jsonl"
    file.write_text(history, encoding="utf-8")
    assert main(["check", str(file), *options]) == code
    output = capsys.readouterr()
    assert control_characters(output.out + output.err) <= {"\n"}
    assert output.out or len(output.err.splitlines()) == 1


def test_a_traceback_cannot_control_the_terminal_and_keeps_the_exit_code(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["check", f"{ESCAPE}.jsonl", "--debug"]) == 254
    output = capsys.readouterr().err
    assert "Traceback" in output
    assert control_characters(output) == {"\n"}


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_a_violation_whose_pipe_was_closed_is_still_a_violation(options: tuple[str, ...], tmp_path: Path) -> None:
    file = tmp_path / "history.jsonl"
    file.write_text(HOSTILE_HISTORY, encoding="utf-8")
    reading, writing = os.pipe()
    os.close(reading)
    process = subprocess.run(
        [*SPLITBRAIN, "check", file, *options], stdout=writing, stderr=subprocess.PIPE, timeout=300
    )
    os.close(writing)
    assert (process.returncode, process.stderr) == (1, b"")


def test_output_that_a_full_disk_swallowed_is_an_error(tmp_path: Path) -> None:
    file = tmp_path / "history.jsonl"
    file.write_text(HOSTILE_HISTORY, encoding="utf-8")
    with Path("/dev/full").open("w") as full:
        process = subprocess.run(
            [*SPLITBRAIN, "check", file, "--json"], stdout=full, stderr=subprocess.PIPE, timeout=300
        )
    assert process.returncode == 255
    assert process.stderr == b"splitbrain: Standard output cannot be written: No space left on device.\n"


def test_a_program_without_standard_output_keeps_its_exit_code(tmp_path: Path) -> None:
    file = tmp_path / "history.jsonl"
    file.write_text(HOSTILE_HISTORY, encoding="utf-8")
    closing = ["sh", "-c", 'exec "$@" >&- 2>&-', "sh"]
    assert subprocess.run([*closing, *SPLITBRAIN, "check", file], timeout=300).returncode == 1
    assert subprocess.run([*closing, *SPLITBRAIN, "check", "nowhere"], timeout=300).returncode == 254


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_a_simulating_command_whose_standard_streams_are_closed_exits_as_any_other(closed: str) -> None:
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}  # so it starts again
    closing = ["sh", "-c", f'exec "$@" {closed}', "sh"]
    assert subprocess.run([*closing, *SPLITBRAIN, "run", "--dry-run"], env=environment, timeout=300).returncode == 0
