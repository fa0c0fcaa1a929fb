"""Encoding and validation of frames, messages and requests."""

import json

import pytest

from splitbrain.system_under_test.leader_follower.core.commands import BadRequest, build_command
from splitbrain.system_under_test.leader_follower.core.log import Log
from splitbrain.system_under_test.leader_follower.core.messages import (
    Entry,
    Forward,
    ForwardResponse,
    VoteResponse,
)
from splitbrain.system_under_test.leader_follower.core.replication import BATCH_BYTES, BATCH_ENTRIES
from splitbrain.system_under_test.leader_follower.core.requests import parse_request
from splitbrain.system_under_test.leader_follower.server.json_text import from_json, to_json
from splitbrain.system_under_test.leader_follower.server.wire import (
    BadFrame,
    Decoder,
    decode_message,
    encode,
    encode_message,
)
from tests.fast.system_under_test.leader_follower.message_builders import (
    acknowledgement,
    append_request,
    vote_request,
)

MESSAGES = [
    vote_request(generation=3, log_end=(2, 17), pre_vote=True),
    VoteResponse(generation=3, granted=False, pre_vote=False),
    append_request(
        generation=3,
        previous=(2, 17),
        entries=[Entry(3, 18, None), Entry(3, 19, ["cas", "k", None, "ü"])],
        commit_index=16,
        round=4,
    ),
    acknowledgement(generation=3, index=19, round=4),
]


@pytest.mark.parametrize("message", MESSAGES)
def test_messages_round_trip_wherever_the_stream_is_split(message):
    frame = encode_message("n1", message)
    for cut in range(len(frame)):
        decoder = Decoder()
        values = decoder.feed(frame[:cut]) + decoder.feed(frame[cut:] + frame)
        assert [decode_message(value) for value in values] == [("n1", message)] * 2


@pytest.mark.parametrize("value", [None, True, "ü\n", -5, 1 << 70, 1.5, [], {}, [1, [2, {"a": None}], ()], {"k": [1]}])
def test_json_matches_the_standard_library(value):
    text = to_json(value)
    assert text == json.dumps(value, separators=(",", ":"))
    assert from_json(text) == from_json(f" {text}\n") == json.loads(text)


@pytest.mark.parametrize("text", ["", " ", "[1", "[1] 2", "NaN", "-Infinity", "'a'", "nul"])
def test_invalid_json_is_a_value_error(text):
    with pytest.raises(ValueError, match=r"JSON|Expecting|Extra data"):
        from_json(text)


@pytest.mark.parametrize("value", [float("nan"), [float("inf")]])
def test_nan_and_infinity_are_not_encoded(value):
    with pytest.raises(ValueError, match="not JSON compliant"):
        to_json(value)


@pytest.mark.parametrize(
    "data",
    [
        (1 << 20).to_bytes(4, "big")[:3] + b"\x01",  # a length of 1 MiB and one byte
        b"\xff\xff\xff\xff",
        b"\0\0\0\1x",
        b"\0\0\0\3NaN",
        b"\0\0\0\1\xff",
        (200_000).to_bytes(4, "big") + b"[" * 200_000,  # nested too deeply
    ],
)
def test_a_malformed_frame_is_rejected(data):
    with pytest.raises(BadFrame):
        Decoder().feed(data)


@pytest.mark.parametrize(
    "value",
    [
        [],
        ["n1"],
        ["n1", "vote?"],
        ["n1", "vote?", 1, 2, 3, 1],
        ["n1", "vote?", 1, -2, 3, True],
        ["n1", "vote?", True, 2, 3, True],
        [1, "vote!", 1, True, True],
        ["n1", ["vote!"], 1, True, True],
        ["n1", "append?", 1, 0, 0, [[1, 2, None]], 0, 0],
        ["n1", "append?", 1, 0, 0, [[1, 1]], 0, 0],
        ["n1", "append?", 1, 0, 0, [[1, 1, ["drop", "k"]]], 0, 0],
        ["n1", "append?", 1, 0, 0, [[1, 1, ["write", "k"]]], 0, 0],
        ["n1", "append?", 1, 0, 0, [[1, 1, []]], 0, 0],
        ["n1", "append?", 1, 0, 0, [5], 0, 0],
        ["n1", "append?", 1, 0, 0, [[1, 1, ["once", 1, 1, ["open"]]]], 0, 0],
        ["n1", "forward?", 1, 5, None],
        ["n1", "forward?", 1, 5, []],
        ["n1", "forward?", 1, 5, ["write", "k"]],
        ["n1", "forward?", 1, -5, ["write", "k", 1]],
        ["n1", "forward!", 5, []],
    ],
)
def test_a_malformed_message_is_rejected(value):
    with pytest.raises(BadFrame):
        decode_message(value)


@pytest.mark.parametrize(
    ("frame", "problem"),
    [
        ({}, "id"),
        ({"id": True}, "id"),
        ({"id": 1, "f": "drop"}, "f must be"),
        ({"id": 1, "f": ["read"]}, "f must be"),
        ({"id": 1, "f": "read", "key": 1.5}, "key"),
        ({"id": 1, "f": "read", "key": True}, "key"),
        ({"id": 1, "f": "read", "key": "x" * 9000}, "key"),
        ({"id": 1, "f": "read", "key": 1 << 70}, "key"),
        ({"id": 1, "f": "write", "value": [1]}, "value"),
        ({"id": 1, "f": "write", "value": "x" * 9000}, "value"),
        ({"id": 1, "f": "write", "value": float("inf")}, "value"),
        ({"id": 1, "f": "cas", "value": 5}, "value"),
        ({"id": 1, "f": "cas", "value": [1, float("-inf")]}, "value"),
        ({"id": 1, "f": "cas", "value": [1, 2, 3]}, "value"),
        ({"id": 1, "f": "increment", "value": "1"}, "value must be a whole number"),
        ({"id": 1, "f": "txn", "value": [["r", "x"]]}, "value must be one to"),
        ({"id": 1, "f": "txn", "key": "x", "value": [["r", "x", None]]}, "key must be null"),
        ({"id": 1, "f": "dequeue", "value": 5}, "value must be null"),
        ({"id": 1, "f": "once", "value": 5}, "f must be"),
        ({"id": 1, "f": "write", "session": 5}, "session"),
        ({"id": 1, "f": "write", "session": [1, -5]}, "session"),
        ({"id": 1, "f": "write", "session": [1, True]}, "session"),
        ({"id": 1, "f": "read", "mode": "psychic"}, "mode"),
        ({"id": 1, "f": "read", "mode": ["leader"]}, "mode"),
        ({"id": 1, "f": "read", "token": 5}, "token"),
        ({"id": 1, "f": "read", "token": [1, -5]}, "token"),
        ({"id": 1, "f": "read", "token": [1, "5"]}, "token"),
    ],
)
def test_a_bad_request_is_rejected_with_the_name_of_the_field(frame, problem):
    with pytest.raises(BadRequest, match=problem):
        parse_request(1, frame)


def test_a_valid_request_is_parsed():
    request = parse_request(4, {"id": 7, "f": "read", "key": "x", "mode": "session", "token": [2, 14]})
    assert request.reference == (4, 7)
    assert request.mode == "session"
    assert request.token == (2, 14)


def test_a_request_with_a_session_is_parsed():
    request = parse_request(4, {"id": 7, "f": "increment", "key": "x", "value": 3, "session": [12, 1]})
    assert request.f == "increment"
    assert request.key == "x"
    assert request.value == 3
    assert request.session == (12, 1)


@pytest.mark.parametrize(
    "message", [Forward(generation=3, number=77, command=["write", "x", 5]), ForwardResponse(77, {"status": "ok"})]
)
def test_forwarding_messages_round_trip(message):
    (value,) = Decoder().feed(encode_message("n1", message))
    assert decode_message(value) == ("n1", message)


def test_the_largest_entries_fit_a_frame_in_the_largest_batch():

    # JSON needs twelve bytes for this character. `encode_message` raises if a frame is too large.
    longest = "\N{GRINNING FACE}" * 8192
    log = Log([Entry(1, index, ["cas", longest, longest, longest]) for index in range(1, 5)])
    batch = log.batch(1, BATCH_ENTRIES, BATCH_BYTES)
    assert len(batch) >= 1
    encode_message("n1", append_request(generation=1, entries=batch))
    part = ["append", "\N{GRINNING FACE}" * 1000, "\N{GRINNING FACE}" * 1000]
    transaction = build_command("txn", None, [part] * 10)
    batch = Log([Entry(1, index, transaction) for index in range(1, 5)]).batch(1, BATCH_ENTRIES, BATCH_BYTES)
    encode_message("n1", append_request(generation=1, entries=batch))
    small = Log([Entry(1, index, ["write", "k", "x" * 500]) for index in range(1, 1000)])
    assert 20 < len(small.batch(1, BATCH_ENTRIES, BATCH_BYTES)) <= BATCH_ENTRIES
    assert encode([1]) == b"\0\0\0\3[1]"
