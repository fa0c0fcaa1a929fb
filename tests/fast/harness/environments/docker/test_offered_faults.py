"""Faults that the environment `docker` offers."""

from __future__ import annotations

from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.faults.catalogue import find_fault


def test_containers_can_be_paused_and_limited_but_not_frozen() -> None:
    offered = DockerEnvironment(None).faults
    for kind in ("pause", "cpu", "memory"):
        assert find_fault(kind).needs <= offered, kind
    assert not find_fault("freeze").needs <= offered
