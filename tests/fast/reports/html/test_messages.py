"""Messages of a simulated run: which are kept, and when they were in flight."""

from __future__ import annotations

from splitbrain.interfaces.recording import RecordedEvent
from splitbrain.reports.html.messages import NetworkMessage, decode_messages, encode_messages, pair_messages

# Columns: time in ns, node, kind, what, peer, size, number of the message, content.
EVENTS = (
    RecordedEvent(100, "n1", "send", "data", "n2", 20, 1),
    RecordedEvent(110, "n1", "send", "data", "n3", 20, 2),
    RecordedEvent(120, "n1", "drop", "data", "n4", 20),
    RecordedEvent(150, "n2", "deliver", "data", "n1", 20, 1, '..{"vote":1}'),
    RecordedEvent(160, "n3", "deliver", "end", "n1", 0, 2),
)


def test_a_message_is_paired_with_its_arrival_and_a_dropped_one_never_arrives() -> None:
    assert list(pair_messages(EVENTS)) == [
        NetworkMessage(sent_ns=120, arrived_ns=None, source="n1", target="n4"),
        NetworkMessage(sent_ns=100, arrived_ns=150, source="n1", target="n2", text='{"vote":1}'),
    ]


def test_stored_messages_are_read_on_the_clock_of_the_history() -> None:
    assert decode_messages(encode_messages(pair_messages(EVENTS)), 100, 0) == [
        NetworkMessage(sent_ns=0, arrived_ns=50, source="n1", target="n2", text='{"vote":1}'),
        NetworkMessage(sent_ns=20, arrived_ns=None, source="n1", target="n4"),
    ]
