"""Plugins are loaded by name, and a misspelled name gets a suggestion."""

import pytest

from splitbrain.base import registry
from splitbrain.base.errors import PlanError


@pytest.mark.parametrize("group", registry.GROUPS)
def test_every_registered_plugin_can_be_loaded(group):
    for name in registry.names(group):
        assert registry.load(group, name) is not None


def test_a_misspelled_name_gets_a_suggestion():
    with pytest.raises(PlanError, match=r"no workload 'regster'\. Did you mean 'register'\?"):
        registry.load("workloads", "regster")


def test_a_plugin_that_cannot_be_imported_gives_a_one_line_error(monkeypatch):
    class BrokenEntryPoint:
        value = "nowhere:THING"

        def load(self):
            raise ImportError("No module named 'nowhere'")

    monkeypatch.setattr(registry, "_entries", lambda group: {"broken": BrokenEntryPoint()})
    with pytest.raises(PlanError, match=r"The fault 'broken' \(nowhere:THING\) cannot be loaded"):
        registry.load("faults", "broken")
