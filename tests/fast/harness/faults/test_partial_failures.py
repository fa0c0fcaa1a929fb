"""An injection or a healing that misses one of its two targets, or one of its links, is not verified."""

import asyncio
import itertools
from functools import partial
from unittest.mock import AsyncMock

import pytest

from splitbrain.base import registry
from splitbrain.harness.faults.fault import Evidence, FaultKind
from splitbrain.observations.faults import fault_windows
from splitbrain.plan import Plan
from tests.support.fake_machines import FakeMachines, run_virtual
from tests.support.oracle.single_faults import SingleFaults

TARGETS = ("n1", "n3")
CUT_LINKS = [link for target in TARGETS for link in itertools.permutations((target, "n2"))]
METHODS = {
    "kill": ("kill", "start"),
    "stop": ("stop", "start"),
    "pause": ("pause", "resume"),
    "power": ("kill", "start"),
    "restart": ("kill", None),
    "crash-loop": ("start", None),
    "cpu": ("limit_cpu", "limit_cpu"),
    "memory": ("limit_memory", "limit_memory"),
    "freeze": ("freeze", "thaw"),
    "clock-skew": ("set_offset_ns", "set_offset_ns"),
    "clock-drift": ("set_rate_ppm", "set_rate_ppm"),
    "clock-freeze": ("freeze_clock", "set_offset_ns"),
    "clock-strobe": ("set_offset_ns", None),
}
"""The methods of `FakeMachines` that inject and heal each fault."""
STEPS = [
    (kind, step, method)
    for kind, methods in METHODS.items()
    for step, method in zip(("start", "stop"), methods, strict=True)
    if method
]


def assert_only_this_step_is_unverified(machines, kind, failing_step, replacements):
    """Inject and heal a fault, while some methods of the machines are replaced during one of the two steps."""
    plan = Plan(nemesis=(kind,), nodes=3, target=",".join(TARGETS))
    nemesis = SingleFaults(plan, machines, AsyncMock(return_value="n2"))

    steps = []

    def dispatch(working, broken, *arguments, **options):
        return (broken if steps[-1] == failing_step else working)(*arguments, **options)

    for name, replacement in replacements.items():
        setattr(machines, name, partial(dispatch, getattr(machines, name), replacement))

    async def perform(step):
        steps.append(step)
        completion = await nemesis.do(f"{step}-{kind}")
        await asyncio.sleep(3)
        return completion

    async def perform_both():
        return [await perform("start"), await perform("stop")]

    [window] = fault_windows(run_virtual(perform_both()))
    assert window.had_effect == window.adds_coverage == (failing_step != "start"), window.evidence
    assert window.healed_proven == (failing_step != "stop"), window.evidence
    assert not window.proven


@pytest.mark.parametrize("missed", TARGETS)
@pytest.mark.parametrize(("kind", "step", "method"), STEPS)
def test_one_node_is_missed(kind, step, method, missed):
    machines = FakeMachines()
    working = getattr(machines, method)

    async def miss_one(node, *arguments):
        return None if node == missed else await working(node, *arguments)

    assert_only_this_step_is_unverified(machines, kind, step, {method: miss_one})


class MachinesWithFilters(FakeMachines):
    """Like real nodes, they report their packet filters."""

    count_traffic = AsyncMock()

    async def read_blocked_links(self, destinations):
        return {link for link in self.partitioned | self.reset | self.port_cuts if link[1] in destinations}


@pytest.mark.parametrize("make_machines", [FakeMachines, MachinesWithFilters])
@pytest.mark.parametrize("missed", CUT_LINKS)
@pytest.mark.parametrize("step", ["start", "stop"])
@pytest.mark.parametrize(("kind", "method"), [("partition", "cut"), ("reset", "resets"), ("port", "cut_port")])
def test_one_link_is_missed(kind, method, step, missed, make_machines):
    machines = make_machines()
    working = getattr(machines, method)

    async def miss_one(links=(), *arguments, **options):
        await working(set(links) ^ {missed}, *arguments, **options)

    assert_only_this_step_is_unverified(machines, kind, step, {method: miss_one, "heal": miss_one})


def test_the_unverified_heal_of_a_plugin_is_recorded(monkeypatch):
    class Stuck:
        async def inject(self, nodes):
            return Evidence("broken", proven=True)

        async def heal(self, nodes):
            return Evidence("still broken", proven=False)

    kind = FaultKind("break something", needs={"processes"}, make=lambda context: Stuck())
    load = registry.load
    monkeypatch.setattr(registry, "load", lambda group, name: kind if name == "stuck" else load(group, name))
    assert_only_this_step_is_unverified(FakeMachines(), "stuck", "stop", {})
