"""`cleanup --on ssh` and the undo log."""

from splitbrain.base.undo_log import MANUAL, UndoEntry, UndoLog, list_leftovers
from splitbrain.harness.environments import cleaning
from splitbrain.interfaces.environment_kind import CleanupRequest


def test_an_entry_is_cleared_once_all_its_machines_are_clean(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(cleaning, "clean_machines", lambda *_: [])
    with UndoLog("r1", map(str, cleaning.list_machines({"machines": "a,b"}))) as undo_log:
        undo_log.add(UndoEntry(MANUAL, "servers"))
    for machines, is_left in [("a", True), ("a,b,c", False)]:
        options = {"machines": machines}
        cleaning.clean_remote(CleanupRequest(run_id=None, everything=False, images=False, options=options))
        assert any(change.run_id == "r1" for change in list_leftovers()) == is_left
