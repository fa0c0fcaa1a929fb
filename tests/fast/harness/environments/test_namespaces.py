"""The network namespaces of the environment `local`, without starting a process."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.harness.environments.local import namespaces


def test_a_probe_listener_runs_only_inside_the_namespace_of_its_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It listens on every address, so outside a namespace other machines could reach it."""
    started: list[list[str]] = []
    monkeypatch.setattr(namespaces.commands, "start_watchdog", lambda *_: None)
    monkeypatch.setattr(namespaces.subprocess, "Popen", lambda command, **_: started.append(command))

    namespaces.NodeNamespaces("run", ["n1", "n2"], tmp_path).listen()

    assert [command[1:4] for command in started] == [
        ["netns", "exec", "splitbrain-run-n1"],
        ["netns", "exec", "splitbrain-run-n2"],
    ]
