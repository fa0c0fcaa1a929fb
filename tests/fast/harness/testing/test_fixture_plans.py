"""What the fixture `cluster` accepts and reports."""

import io

from splitbrain.base import shutdown
from splitbrain.harness.testing.cluster import resolve_for_test
from splitbrain.harness.testing.pytest_plugin import pytest_terminal_summary


def test_a_test_may_record_a_lock_without_tokens():
    test = resolve_for_test({"on": "running", "workload": "mutex", "options": {"addresses": "127.0.0.1:1"}})
    assert test.workload.header(test.plan).model == "mutex"


def test_the_summary_lists_leftovers(monkeypatch):
    monkeypatch.setattr(shutdown, "manual_undos", {"keys r1-*": "delete them"})
    terminal = io.StringIO()
    pytest_terminal_summary(terminal)
    assert "keys r1-*" in terminal.getvalue()
