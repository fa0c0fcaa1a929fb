"""What the harness saw of the servers, for histories that a test makes by hand."""

from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.observations.servers import READY, ProbeResult, Servers, to_event

NOT_READY = to_event(ProbeResult(probe=READY, ending="timed out", is_required=False, problem="n1 does not answer"))


def make_servers(**fields):
    return Servers(**{"exits": (), "recovery": Lifecycle().recovery, "events": None} | fields)
