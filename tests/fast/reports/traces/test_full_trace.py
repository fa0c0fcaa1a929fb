"""The full trace of a simulated run, as text and in Chrome's trace format.

In that format, the phase "ph" of an event is "X" for a slice of time, and "s" and "f" for the two ends of an arrow.
"""

from itertools import pairwise

from splitbrain.history.op import Op
from splitbrain.interfaces.recording import RecordedEvent
from splitbrain.reports.traces.chrome_trace import _list_operation_slices
from splitbrain.reports.traces.full_trace import format_events, list_chrome_events

# Columns: time in ns, node, kind, what, peer, size, number of the message, content.
EVENTS = [
    RecordedEvent(1_000, "n1", "send", "data", "n2", 7, 1),
    RecordedEvent(1_000, "n1", "send", "data", "n3", 7, 2),
    RecordedEvent(1_300, "n1", "send", "data", "n2", 7, 3),
    RecordedEvent(1_300, "n1", "drop", "data", "n3", 7),
    RecordedEvent(2_000, "n2", "deliver", "data", "n1", 7, 1, "·7,hello"),
    RecordedEvent(2_100, "n2", "disk", "append log", "", 12),
    RecordedEvent(9_000, "n2", "deliver", "data", "n1", 7, 3, "x"),
]


def test_each_event_is_a_line():
    trace = list(format_events(EVENTS, 3))
    assert trace[0] == "0.000001 s  n1       send     data to n2, 7 bytes  #1"
    assert trace[4] == "0.000002 s  n2       deliver  data from n1, 7 bytes  #1  ·7,hello"
    assert trace[5] == "0.000002 s  n2       disk     append log, 12 bytes"
    assert trace[-1] == "3 more events were left out."
    assert len(trace) == len(EVENTS) + 1


def test_an_arrow_leads_from_where_a_message_was_sent_to_where_it_arrived():
    flows = [(event["ph"], event["id"], event["ts"]) for event in list_chrome_events(EVENTS) if event["ph"] in "sf"]
    assert flows == [("s", 1, 1.0), ("s", 3, 1.3), ("f", 1, 2.0), ("f", 3, 9.0)]


def test_each_arrow_begins_and_ends_in_a_slice():
    trace = list(list_chrome_events(EVENTS))
    slices = [event for event in trace if event["ph"] == "X" and "message" in event["args"]]
    arrow_ends = [event for event in trace if event["ph"] in "sf"]
    for end in arrow_ends:
        on_its_thread = [event for event in slices if (event["pid"], event["tid"]) == (end["pid"], end["tid"])]
        around_it = [event for event in on_its_thread if event["ts"] <= end["ts"] <= event["ts"] + event["dur"]]
        assert end["id"] in [event["args"]["message"] for event in around_it]


def test_slices_of_a_thread_do_not_overlap_unless_they_are_equal():
    threads = {}
    for event in list_chrome_events(EVENTS):
        if event["ph"] == "X":
            threads.setdefault((event["pid"], event["tid"]), []).append((event["ts"], event["dur"]))
    assert len(threads) == 3
    for slices in threads.values():
        for (start, length), (following, _) in pairwise(slices):
            assert length > 0
            assert following == start or start + length <= following + 1e-9


def test_the_slice_of_a_read_ends_with_its_result():
    events = [
        Op(index=0, time=1000, process=0, f="read"),
        Op(index=1, time=3000, process=0, type="ok", f="read", value=7),
    ]
    slices = [event for event in _list_operation_slices(events, 0) if event.get("cat") == "operation"]
    assert [(event["ts"], event["args"]["value"]) for event in slices] == [(1, None), (3, 7)]
