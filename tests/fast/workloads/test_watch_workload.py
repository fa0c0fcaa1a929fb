"""A watcher resumes exactly where its stream ended."""

import pytest

from splitbrain.history.op import Op
from splitbrain.plan import Plan
from splitbrain.workloads.watch import WORKLOAD

OPENED = Op(process=0, f="watch", value={"key": "k1"}).ok(version=(0, 4))
EVENTS = Op(process=0, f="events")


@pytest.mark.parametrize(
    ("events", "start"),
    [
        ([EVENTS.fail("timeout")], None),
        ([EVENTS.info("timeout")], 5),
        ([EVENTS.fail("closed")], 5),
        ([EVENTS.ok([[["put", "k1", 1, 7]]]), EVENTS.fail("closed")], 8),
        ([EVENTS.ok([[["put", "k1", 1, 7]], 9]), EVENTS.fail("closed")], 10),
        ([EVENTS.fail("compacted: 20")], 20),
    ],
)
def test_a_stream_resumes_after_its_last_revision(events, start):
    state = WORKLOAD.generator(Plan(options={"starts": "usual"}))
    for op in [OPENED, *events]:
        state = state.after(op)
    if start is None:
        assert state.streams[0].next_op() == Op(f="events")
    else:
        assert state.streams[0].next_op() == Op(f="watch", value={"key": "k1", "from": start})
