"""A system, a workload and an environment may have options with the same name."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, replace
from typing import Any

import pytest

from splitbrain.base import registry
from splitbrain.guarantees.cells import Cell
from splitbrain.harness.campaigns.nightly import matrix
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning import selection
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.products import Option
from splitbrain.interfaces.options import unprefix_options
from splitbrain.system_under_test.etcd import Etcd
from splitbrain.workloads.register import WORKLOAD


@dataclass(frozen=True)
class Parts:
    """The real registry, except for this system and this workload."""

    system: Any
    workload: Any

    def load(self, group: str, name: str) -> Any:
        if group == "systems":
            return self.system
        if group == "workloads":
            return self.workload
        return registry.load(group, name)


@pytest.fixture
def parse_plan(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Parses a command line. The system and the workload both have `read`; the system and docker both have `port`."""
    system = Etcd()
    system.options = (*system.options, Option("port", 7, "a number"))
    parts = Parts(system, replace(WORKLOAD, options=(*WORKLOAD.options, Option("read", 0.5, "fraction of reads"))))

    class FakeRegistry:
        load = staticmethod(parts.load)
        names = staticmethod(registry.names)

    monkeypatch.setattr(selection, "registry", FakeRegistry)
    return lambda words: plan_arguments.parse(["etcd", *shlex.split(words)])[1].plan


def test_each_owner_gets_its_own_value(parse_plan: Any) -> None:
    plan = parse_plan("--read 0.25 --etcd-read serializable --port 9 --docker-port peer")
    assert plan.options["read"] == 0.25
    assert unprefix_options(plan.options, "etcd")["read"] == "serializable"
    assert unprefix_options(plan.options, "etcd")["port"] == 9
    assert unprefix_options(plan.options, "docker")["port"] == "peer"


def test_the_reproduce_command_prefixes_ambiguous_options(parse_plan: Any) -> None:
    plan = parse_plan("--seed 3 --nemesis port --etcd-read serializable --docker-port peer")
    command_line = repeat_command(plan)
    assert {"--etcd-read", "serializable", "--docker-port", "peer"} <= set(shlex.split(command_line))


def test_a_row_of_the_matrix_prefixes_ambiguous_options(monkeypatch: pytest.MonkeyPatch) -> None:
    workload = replace(WORKLOAD, options=(*WORKLOAD.options, Option("read", 0.5, "fraction of reads")))
    monkeypatch.setattr(matrix, "registry", Parts(Etcd(), workload))
    cell = Cell(workload="register", configuration={"read": "serializable"}, faults=(), guarantees={})
    plan = matrix.build_row_plan(cell, "etcd", "docker")
    assert (plan.options["read"], plan.options["etcd-read"]) == (0.5, "serializable")
