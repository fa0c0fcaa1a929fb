"""Lets a test resolve plans for Docker without probing this machine."""

from __future__ import annotations

import pytest

from splitbrain.harness.environments.docker.environment import DockerEnvironment


def pretend_docker_works(monkeypatch: pytest.MonkeyPatch) -> None:
    """An engine responds, and the kernel supports every fault and option."""
    monkeypatch.setattr(DockerEnvironment, "preflight", lambda _self, _system: None)
    monkeypatch.setattr(DockerEnvironment, "explain_unusable", lambda _self, _options: None)
    monkeypatch.setattr(DockerEnvironment, "find_unavailable", lambda _self, _options: {})
