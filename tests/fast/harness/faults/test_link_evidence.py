"""A link fault is verified only if every probed link shows it, and healed only if none does."""

from contextlib import closing
from itertools import product
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.faults import links
from splitbrain.randomness.streams import Random


class ScriptedNet:
    """Only the links from the nodes in `affected` show the symptoms, whatever the fault asks for."""

    def __init__(self, symptoms, stages):
        self.symptoms, self.stages, self.affected = symptoms, iter(stages), ()
        self.reaches, self.round_trip_ms = self.make_probe("arrives", True), self.make_probe("trips", [1.0])
        self.echoes = self.make_probe("echoes", [1, 2])
        self.clog = self.shape

    def make_probe(self, name, usual):
        unusual = self.symptoms.get(name, usual)
        return AsyncMock(side_effect=lambda source, *_: unusual if source in self.affected else usual)

    def shapes(self):
        return set()

    async def shape(self, _links):
        self.affected = next(self.stages)


@pytest.mark.parametrize(
    ("kind", "symptoms", "suffices"),
    [
        (links.CLOG, {"arrives": False}, True),
        (links.LOSS, {"trips": [1.0, None]}, True),
        (links.PACKET_CORRUPT, {"trips": [500.0]}, False),
        (links.LATENCY, {"trips": [1.0, 101.0, 101.0]}, True),
        (links.LATENCY, {"trips": [100.0, 100.0, 500.0]}, False),
        (links.PACKET_DUPLICATE, {"echoes": [1, 1, 2]}, True),
        (links.PACKET_REORDER, {"trips": [201.0], "echoes": [2, 1]}, True),
        (links.PACKET_REORDER, {"trips": [201.0]}, False),
    ],
)
def test_the_evidence_of_a_link_fault_covers_each_probed_link(kind, symptoms, suffices):
    nodes, planned = ("n1", "n2"), Stub(delay_ms=100, scenario="")
    for during, after in product((nodes, ("n1",), ("n2",)), ((), ("n2",))):
        net = ScriptedNet(symptoms, [during, after])
        context = Stub(planned=planned, random=Random(1), all_nodes=nodes, interface=lambda _, net=net: net)
        fault = kind.make(context)
        with closing(SimEnvironment(1).new_event_loop()) as loop:
            assert loop.run_until_complete(fault.inject(["n1"])).proven == (suffices and during == nodes)
            assert loop.run_until_complete(fault.heal(["n1"])).proven == (not after)
