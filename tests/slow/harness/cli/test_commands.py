"""The command line: exit codes, one-line errors, results on standard output.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

import json

from splitbrain.harness.cli import main


def test_a_checker_that_needs_too_much_memory_is_ended_and_reports_its_progress(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.analysis.options.MEMORY_PER_BYTE", 0.1)  # the file seems to fit
    lines = ['{"splitbrain":1,"model":"register"}']
    for value in range(20_000):
        lines += [f'{{"process":0,"type":"{kind}","f":"write","value":{value}}}' for kind in ("invoke", "ok")]
    path = tmp_path / "history.jsonl"
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
    assert main(["check", str(path), "--memory", "1", "--json"]) == 2
    result = json.loads(capsys.readouterr().out)
    verdict = result["verdicts"][0]
    assert result["outcome"] == "inconclusive"
    assert verdict["answer"] == "unknown"
    assert verdict["reason"].startswith("it needed more than its 1 MiB; nothing was decided.")
