"""Faults that the environment `docker` offers."""

from __future__ import annotations

from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.faults.catalogue import find_fault


def test_containers_can_be_paused_but_no_machine_stands_still_as_a_whole() -> None:
    offered = DockerEnvironment(None).faults
    assert [find_fault(kind).needs <= offered for kind in ("pause", "cpu", "memory", "freeze")] == [
        True,
        True,
        True,
        False,
    ]
