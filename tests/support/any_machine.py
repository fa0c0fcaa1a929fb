"""Lets a test resolve plans for Docker without asking this machine what it can do."""

from __future__ import annotations

import pytest

from splitbrain.harness.environments.docker.environment import DockerEnvironment


def pretend_docker_works(monkeypatch: pytest.MonkeyPatch) -> None:
    """An engine answers, and the kernel supports every fault and option."""
    monkeypatch.setattr(DockerEnvironment, "preflight", lambda _self, _system: None)
    monkeypatch.setattr(DockerEnvironment, "refused", lambda _self, _options: None)
    monkeypatch.setattr(DockerEnvironment, "lacking", lambda _self, _options: {})
