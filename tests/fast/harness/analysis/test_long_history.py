"""A file that does not fit into --memory gets the verdict and the errors of a whole one. No process is started."""

import gzip
import json
import re

import pytest

from splitbrain.checkers.core import separate_process
from splitbrain.checkers.core.compose import check_in_process
from splitbrain.formats import blocks
from splitbrain.harness.analysis import by_key, options
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.harness.cli import main
from splitbrain.history import parts
from tests.support.long_histories import check_json, without_measures, write_registers

SMALL = ("--memory", "1")


@pytest.fixture(autouse=True)
def in_this_process(monkeypatch):
    monkeypatch.setattr(by_key, "call_isolated", lambda function, budget, _: function(budget))
    monkeypatch.setattr(separate_process, "check_isolated", check_in_process)
    monkeypatch.setattr(blocks, "BLOCK_BYTES", 5000)


@pytest.fixture
def path(tmp_path):
    return write_registers(tmp_path / "history.jsonl")


def change_lines(path, change):
    lines = path.read_text().splitlines()
    change(lines)
    path.write_text("\n".join(lines) + "\n")


def compare(capsys, path, *words):
    """Return the result of a divided check, after making sure that a whole one agrees."""
    divided = check_json(capsys, path, *SMALL, *words)
    assert "checked in groups of keys" in divided["verdicts"][-1]["summary"]
    assert without_measures(divided) == without_measures(check_json(capsys, path, *words))
    return divided


def test_a_valid_history_is_verified_and_a_response_in_one_part_refutes_its_fault(path, capsys):
    result = compare(capsys, path)
    assert result["outcome"] == "valid"
    assert "not_rechecked" not in result["verdicts"][0]
    assert "kill-1 did not stop n1" in result["faults"][0]["evidence"][-1]


@pytest.mark.parametrize("broken", [{77}, {3, 150, 199}])
def test_a_violation_is_found_and_reported(path, broken, capsys):
    result = compare(capsys, write_registers(path, broken=broken))
    assert {anomaly["key"] for anomaly in result["verdicts"][0]["anomalies"]} == broken
    assert result["counterexample"]["moments"]


def test_a_violation_gets_an_html_report(path, tmp_path):
    page = tmp_path / "page.html"
    assert main(["check", str(write_registers(path, broken={5})), *SMALL, "--html", str(page)]) == 1
    assert "does not fit into --memory" in page.read_text()


def test_a_compressed_file_is_divided(path, capsys):
    path.write_bytes(gzip.compress(path.read_bytes()))
    assert compare(capsys, path)["outcome"] == "valid"


def test_a_file_that_was_truncated_is_checked_up_to_its_last_complete_line(path, capsys):
    path.write_bytes(path.read_bytes()[:-420])
    assert "is truncated in line" in compare(capsys, path)["truncated"]


def test_a_file_without_a_header_has_its_model_guessed(path, capsys):
    change_lines(path, lambda lines: lines.pop(0))
    assert check_json(capsys, path, *SMALL)["headline"] == "Linearizability held."


def test_a_history_in_which_no_read_succeeds_is_untested(path, capsys):
    path.write_text(path.read_text().replace('"type":"ok","f":"read"', '"type":"fail","error":"no","f":"read"'))
    assert compare(capsys, path)["reason"].startswith("No read succeeded (200 tried).")


def test_verify_none_is_obeyed(path, capsys):
    assert "--verify none" in compare(capsys, path, "--verify", "none")["verdicts"][0]["not_rechecked"]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("{broken}", "this is not JSON"),
        ('{"index":900,"process":7,"f":3}', "the f must be a name"),
        ('{"index":900,"process":7,"f":"raed"}', "the operation is called raed"),
        ('{"index":900,"process":7,"f":"read","f":"read"}', "twice"),
        ('{"index":900,"process":7,"type":"ok","f":"read","value":1}', "that it never invoked"),
        ('{"index":900}', "names neither its process"),
    ],
)
def test_a_malformed_line_is_rejected_with_the_same_message(path, line, message, capsys):
    change_lines(path, lambda lines: lines.insert(901, f"\n{line}"))
    assert main(["check", str(path), *SMALL]) == 254
    sentence = capsys.readouterr().err
    assert "line 903: " in sentence
    assert message in sentence
    assert main(["check", str(path)]) == 254
    assert capsys.readouterr().err == sentence


def test_a_guarantee_that_spans_keys_says_how_much_memory_is_enough(path, capsys):
    result = check_json(capsys, path, *SMALL, "--model", "session")
    assert result["outcome"] == "inconclusive"
    enough = re.search(r"give --memory (\d+)", result["reason"])[1]
    assert check_json(capsys, path, "--memory", enough, "--model", "session")["outcome"] == "valid"


@pytest.mark.parametrize(("broken", "outcome"), [((), "inconclusive"), ({5}, "violation")])
def test_the_checkers_that_can_be_divided_run_although_another_cannot(path, broken, outcome, capsys):
    result = check_json(capsys, write_registers(path, broken=broken), *SMALL, "--check", "linearizability,causal")
    assert result["outcome"] == outcome
    assert "needs the whole history" in result["verdicts"][1]["reason"]


def test_a_key_that_does_not_fit_is_inconclusive(path, capsys):
    path.write_text(re.sub(r'"key":\d+', '"key":1', path.read_text()))
    result = check_json(capsys, path, *SMALL)
    assert result["outcome"] == "inconclusive"
    assert "a key has so many operations that it needs about 2 MiB" in result["reason"]


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda lines: lines.append(lines.pop(9)), "contradict the order of its lines"),
        (lambda lines: lines.append('{"process":7,"f":"read"}'), "some events have an index"),
        (lambda lines: lines.append('{"index":9999,"process":7,"f":"write"}'), "without its value"),
        (lambda lines: lines.append('{"index":9999,"process":7,"f":"read","value":[1,null]}'), "may be [key, value]"),
        (lambda lines: lines.insert(4, lines[3]), "in line 5, process 0 invokes write while"),
        (lambda lines: lines.insert(0, "["), "one JSON operation per line"),
    ],
)
def test_a_file_that_must_be_read_as_a_whole_is_inconclusive(path, change, why, capsys):
    change_lines(path, change)
    result = check_json(capsys, path, *SMALL)
    assert result["outcome"] == "inconclusive"
    assert why in result["reason"]


def make_run(capsys, store, *words):
    main(["run", "--time-limit", "1", "--seed", "3", "--nemesis", "none", "--store", str(store), "--json", *words])
    return json.loads(capsys.readouterr().out)["outcome"]


def test_a_long_run_is_not_called_valid_and_keeps_its_verdict(tmp_path, capsys):
    assert make_run(capsys, tmp_path) == "valid"
    stored = (tmp_path / "latest" / "verdict.json").read_bytes()
    for words in ((), ("--check", "linearizability")):
        result = check_json(capsys, tmp_path / "latest", *SMALL, *words)
        assert result["outcome"] == "inconclusive"
        assert result["verdicts"][0]["answer"] == "valid"
    assert (tmp_path / "latest" / "verdict.json").read_bytes() == stored


def test_a_long_run_keeps_its_expected_anomalies_and_shows_them_again_without_a_verdict(tmp_path, capsys):
    assert make_run(capsys, tmp_path, "--replication", "async", "--read", "follower") == "violation"
    verdict = tmp_path / "latest" / "verdict.json"
    findings = json.loads(verdict.read_text())["findings"]
    assert findings[0]["guaranteed"] is False
    assert check_json(capsys, tmp_path / "latest", *SMALL)["findings"] == findings
    verdict.unlink()
    result = check_json(capsys, tmp_path / "latest", *SMALL)
    assert result["outcome"] == "violation"
    assert "checked in groups of keys" in result["verdicts"][-1]["summary"]


def test_the_temporary_file_never_has_a_name(path, tmp_path, monkeypatch):
    directory = tmp_path / "temporary"
    directory.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(directory))
    monkeypatch.setattr(parts, "CHUNK_BYTES", 1)
    listings = []

    def list_directory(function, budget, _):
        listings.append(list(directory.iterdir()))
        return function(budget)

    monkeypatch.setattr(by_key, "call_isolated", list_directory)
    assert main(["check", str(path), *SMALL]) == 0
    assert listings
    assert not any(listings)


def test_the_default_time_limit_grows_with_a_long_file(path, monkeypatch):
    assert CheckOptions(path).new_budget(str).seconds == 120
    monkeypatch.setattr(options, "BYTES_PER_S", 1)
    assert CheckOptions(path).new_budget(str).seconds == path.stat().st_size
    assert CheckOptions(path, budget=5).new_budget(str).seconds == 5
