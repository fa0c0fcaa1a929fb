"""The size of a file chooses its reader, and must not change its faults."""

import json

from splitbrain.formats import reader
from splitbrain.harness.analysis.long_history import check_long_file
from splitbrain.harness.analysis.options import CheckOptions

EVENTS = (
    {"process": 0, "type": "invoke", "f": "write", "value": 1},
    {"process": 0, "type": "ok", "f": "write", "value": 1},
    {"process": "nemesis", "type": "info", "f": "kill"},
    {"process": "nemesis", "type": "info", "f": "kill"},
    {"process": 0, "type": "invoke", "f": "read"},
    {"process": 0, "type": "ok", "f": "read", "value": 1},
)


def test_jepsens_faults_are_translated_in_a_long_file_too(tmp_path, monkeypatch):
    path = tmp_path / "history.jsonl"
    lines = [json.dumps({"index": index, "time": index, **event}) for index, event in enumerate(EVENTS)]
    path.write_text("\n".join(lines) + "\n")
    monkeypatch.setattr(reader, "LONG", 0)
    assert [event.f for event in reader.read_history(path).fault_events] == ["start-kill", "start-kill"]

    options = CheckOptions(path, memory=100)
    _, result = check_long_file(options, options.new_budget(str))
    assert [fault.kind for fault in result.faults] == ["kill"]
