"""Processes that share the keys of a history give the verdict of a single check. tests/fast has the other cases."""

import pytest

from tests.support.long_histories import check_json, without_measures, write_registers


@pytest.mark.parametrize("options", [("--jobs", "2"), ("--memory", "40"), ("--memory", "40", "--jobs", "2")])
def test_other_processes_find_the_same_violations_as_a_single_check(options, tmp_path, capsys):
    path = write_registers(tmp_path / "history.jsonl", keys=4000, broken={7, 3000})
    divided = check_json(capsys, path, *options)
    assert divided["verdicts"][0]["summary"] == "2 of 4000 keys are not linearizable."
    assert ("groups of keys" in divided["verdicts"][1]["summary"]) == ("--memory" in options)
    assert without_measures(divided) == without_measures(check_json(capsys, path))
