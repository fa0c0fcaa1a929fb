"""Messages of a simulated run: which are kept, and when they were under way."""

from __future__ import annotations

from splitbrain.harness.environments.simulation.recording import RecordedEvent
from splitbrain.reports.html.messages import NetworkMessage, decode_messages, encode_messages, pair_messages

EVENTS = (
    RecordedEvent(100, "n1", "send", "data", "n2", 20, 1),
    RecordedEvent(110, "n1", "send", "data", "n3", 20, 2),
    RecordedEvent(120, "n1", "drop", "data", "n4", 20),
    RecordedEvent(150, "n2", "deliver", "data", "n1", 20, 1, '..{"vote":1}'),
    RecordedEvent(160, "n3", "deliver", "end", "n1", 0, 2),
)


def test_a_message_is_paired_with_its_arrival_and_a_dropped_one_never_arrives() -> None:
    assert list(pair_messages(EVENTS)) == [
        NetworkMessage(120, None, "n1", "n4"),
        NetworkMessage(100, 150, "n1", "n2", '{"vote":1}'),
    ]


def test_stored_messages_are_read_on_the_clock_of_the_history() -> None:
    assert decode_messages(encode_messages(pair_messages(EVENTS)), 100, 0) == [
        NetworkMessage(0, 50, "n1", "n2", '{"vote":1}'),
        NetworkMessage(20, None, "n1", "n4"),
    ]
