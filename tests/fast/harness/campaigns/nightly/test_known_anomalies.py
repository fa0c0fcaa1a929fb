"""The known anomalies can be run, and have fair controls."""

from __future__ import annotations

import shlex

import pytest

from splitbrain.harness.campaigns.nightly.known_anomalies import KnownAnomaly, read_entries
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.faults.catalogue import validate_names
from splitbrain.plan import Plan
from tests.support.any_machine import pretend_docker_works

ENTRIES = read_entries()


def plan_of(arguments: str) -> Plan:
    given, parts = plan_arguments.parse(shlex.split(arguments))
    validate_names(parts.plan)
    assert given.seed is None
    assert parts.plan.on == "docker"
    assert parts.workload.find_needed(parts.plan) <= parts.system.operations
    return parts.plan


@pytest.mark.parametrize("entry", ENTRIES, ids=lambda entry: entry.name)
def test_a_control_changes_either_the_configuration_or_the_fault_type(
    entry: KnownAnomaly, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend_docker_works(monkeypatch)
    run = plan_of(entry.run)
    control = plan_of(entry.control)
    is_other_configuration = (run.system, run.options) != (control.system, control.options)
    is_other_fault = run.nemesis != control.nemesis
    assert is_other_configuration != is_other_fault
    assert bool(run.nemesis) == bool(control.nemesis)
    for setting in ("workload", "target", "duration_s"):
        assert getattr(run, setting) == getattr(control, setting), setting


def test_every_product_has_one_entry_for_ci() -> None:
    assert [entry.product for entry in ENTRIES if entry.ci] == sorted({entry.product for entry in ENTRIES})
