"""What was learned about correct and broken servers, as one table: `tests/support/recordings/table.txt`."""

import pytest

from splitbrain.harness.judging.outcome import decide_rest
from tests.support.recorded_runs import RECORDINGS, analyze, copy_recording, format_findings, read_table

TABLE = read_table()


@pytest.mark.parametrize("name", TABLE)
def test_a_recorded_run_has_the_outcomes_and_findings_of_its_row(name, tmp_path):
    result = analyze(copy_recording(name, tmp_path))
    assert [result.outcome, decide_rest(result).outcome, *format_findings(result)] == TABLE[name]


def test_every_recording_has_a_row():
    assert {path.name for path in RECORDINGS.iterdir() if path.is_dir()} == set(TABLE)
