"""`splitbrain check` takes several histories, and rejects a file with a way forward."""

import json

import pytest

from splitbrain.harness.cli import main


def operations(*calls, **fields):
    return [
        {"process": 0, "f": f, "value": value, "start": 2 * row + 1, "end": 2 * row + 2, **fields}
        for row, (f, value) in enumerate(calls)
    ]


PAIRS = [("write", ["a", 5]), ("write", ["b", 6]), ("read", ["a", 5])]
FILES = {
    "good": operations(("write", 1), ("read", 1)),
    "bad": operations(("write", 1), ("read", 2)),
    "pairs": operations(*PAIRS),
    "pairs-with-key": operations(*PAIRS, key="x"),
    "completions": [{"process": 0, "type": "ok", "f": f, "value": value} for f, value in PAIRS],
    "other-fields": [{"key": "k", "what": "put-begin", "value": 1}],
    "other-type": [{"process": 0, "f": "read", "type": "maybe"}],
}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, records in FILES.items():
        (tmp_path / name).write_text(json.dumps(records))


@pytest.mark.parametrize(
    ("words", "code", "summary"),
    [
        ("good good", 0, "2 histories: 2 valid"),
        ("bad bad", 1, "2 histories: 2 violations violation bad violation bad"),
        ("bad --model register good", 1, "2 histories: 1 violation, 1 valid violation bad"),
        ("-- -missing good", 254, "2 histories: 1 rejected, 1 valid rejected -missing"),
        ("pairs pairs-with-key", 1, "2 histories: 1 rejected, 1 violation rejected pairs violation pairs-with-key"),
    ],
)
def test_the_worst_history_decides_the_exit_code(words, code, summary, capsys):
    assert main(["check", *words.split()]) == code
    assert " ".join(capsys.readouterr().out.split()).endswith(summary)


def test_json_has_a_line_for_each_history(capsys):
    assert main(["check", "good", "missing", "bad", "--json"]) == 1
    results = map(json.loads, capsys.readouterr().out.splitlines())
    assert [(each["path"], each["exit_code"]) for each in results] == [("good", 0), ("missing", 254), ("bad", 1)]


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("good bad --html page.html", "once for each"),
        ("good bad --convert-to out.edn", "once for each"),
        ("pairs", "a field named key"),
        ("completions", "a field named key"),
        ("other-fields", "--names process=FIELD,f=FIELD"),
        ("other-type", "docs/reference/histories.md"),
    ],
)
def test_a_rejection_offers_a_way_forward(words, advice, capsys):
    assert main(["check", *words.split()]) == 254
    assert advice in capsys.readouterr().err
