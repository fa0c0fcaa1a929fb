"""A run names the keys that it leaves on the user's servers only if it may have written some."""

import pytest

from splitbrain.base import shutdown
from splitbrain.harness.cli import main


def test_a_run_whose_servers_never_respond_leaves_no_keys(tmp_path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(shutdown, "manual_undos", {})
    command = f"run etcd --on running --addresses 127.0.0.1:1 --nemesis none --start-limit 1 --store {tmp_path}"
    assert main(command.split()) == 255
    assert '"leftover"' not in (tmp_path / "latest" / "log.jsonl").read_text()
