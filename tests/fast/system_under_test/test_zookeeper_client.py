"""ZooKeeper: the requests behind reads and writes, and what a node's status means."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from kazoo.exceptions import BadVersionError, ConnectionLoss, NodeExistsError, NoNodeError

from splitbrain.harness.products import Status
from splitbrain.system_under_test.zookeeper import ZooKeeperStore, parse_status


def scripted_store(*answers: object, read: str = "local") -> ZooKeeperStore:
    """A store whose requests get these responses, in order."""
    session = Mock()
    request = Mock(name="request", get=Mock(side_effect=answers))
    for method in (session.get_async, session.set_async, session.create_async, session.sync_async):
        method.return_value = request
    return ZooKeeperStore(session, read, timeout_s=1)


@pytest.mark.parametrize(("read", "before"), [("local", []), ("sync", ["sync_async"]), ("quorum", ["set_async"])])
def test_the_option_read_decides_what_precedes_a_read(read, before) -> None:
    answers_before = [None for _ in before]
    store = scripted_store(*answers_before, (b"7", Mock(version=0)), read=read)
    assert store.get("k") == ("7", 1)
    assert [name for name, _, _ in store.session.method_calls] == [*before, "get_async"]


@pytest.mark.parametrize(("version", "answer"), [(0, NodeExistsError), (3, BadVersionError), (3, NoNodeError)])
def test_a_conditional_write_reports_a_conflict(version, answer) -> None:
    assert scripted_store(answer).put("k", "1", version) is None


def test_a_plain_write_succeeds_although_another_client_creates_the_key() -> None:
    assert scripted_store(NoNodeError, NodeExistsError, Mock(version=1)).put("k", "1") == 2


def test_a_write_is_not_repeated_after_a_lost_connection() -> None:
    with pytest.raises(ConnectionLoss):
        scripted_store(ConnectionLoss, Mock(version=1)).put("k", "1")


def test_the_status_has_the_role_and_the_generation() -> None:
    answer = "Zookeeper version: 3.8.0-5a02a05, built on 2022-02-25\nZxid: 0x30000001f\nMode: leader\n"
    assert parse_status(answer) == Status(is_leader=True, term=3, version="3.8.0")
    assert not parse_status(answer.replace("leader", "follower")).is_leader
    assert parse_status("This ZooKeeper instance is not currently serving requests\n").not_ready_reason
