"""NATS: which responses of JetStream mean that a key is empty, that a write failed, or that nothing is known."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from nats.js.errors import APIError, NoStreamResponseError, NotFoundError

from splitbrain.harness.products import Refused
from splitbrain.system_under_test.nats import NatsStore

# Error codes of JetStream.
NO_MESSAGE_FOUND = 10037
STREAM_NOT_FOUND = 10059
WRONG_LAST_SEQUENCE = 10071
STORE_FAILED = 10077


def failing_store(error: Exception) -> NatsStore:
    jetstream = Mock(publish=AsyncMock(side_effect=error), get_msg=AsyncMock(side_effect=error))
    return NatsStore(Mock(jetstream=Mock(return_value=jetstream)), direct=True, timeout_s=1)


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (NoStreamResponseError(), Refused),
        (TimeoutError(), TimeoutError),
        (APIError(503, err_code=STORE_FAILED), APIError),
    ],
)
def test_only_an_undelivered_write_is_rejected(error, raised) -> None:
    with pytest.raises(raised):
        asyncio.run(failing_store(error).put("k", "1", 7))


def test_a_write_to_an_empty_key_is_conditional_too() -> None:
    store = failing_store(APIError(400, err_code=WRONG_LAST_SEQUENCE))
    assert asyncio.run(store.put("k", "1", 0)) is None
    assert store.jetstream.publish.call_args.kwargs["headers"] == {"Nats-Expected-Last-Subject-Sequence": "0"}


def test_a_missing_stream_is_not_an_empty_key() -> None:
    assert asyncio.run(failing_store(NotFoundError(404, err_code=NO_MESSAGE_FOUND)).get("k")) == (None, 0)
    with pytest.raises(NotFoundError):
        asyncio.run(failing_store(NotFoundError(404, err_code=STREAM_NOT_FOUND)).get("k"))


def test_updates_read_from_the_leader_although_reads_are_direct() -> None:
    store = failing_store(NotFoundError())
    asyncio.run(store.get("k"))
    asyncio.run(store.get_latest("k"))
    assert [call.kwargs["direct"] for call in store.jetstream.get_msg.call_args_list] == [True, False]
