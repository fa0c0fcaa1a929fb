"""A remote node is queried for its crash points only after a change, and no held thread is missed."""

import asyncio
import json

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.linux.node_image import file_calls
from splitbrain.harness.environments.traced_files import RemoteTracedFiles
from splitbrain.plan.script import Trigger

SYNC = Trigger(event="sync")


class Node:
    """Responds as `file_calls.py` does, from a real state file."""

    def __init__(self, state):
        self.state = str(state)
        self.verbs = []
        self.is_reachable = True

    async def ask(self, _node, verb, question):
        self.verbs.append(verb)
        if not self.is_reachable:
            raise InfrastructureError("no route")
        return await asyncio.to_thread(file_calls.handle_request, verb, self.state, question)

    def hold(self, number):
        with file_calls.lock_state(self.state) as state:
            state["held"].append(str(number))


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path / "state")


def test_unchanged_crash_points_are_sent_once_and_a_held_thread_is_reported_and_released(node):
    async def watch():
        files = RemoteTracedFiles(node.ask, wait_s=0.5)
        for _ in range(5):
            assert await files.watch("n1", {3: SYNC}) == []
        node.hold(3)
        async with asyncio.timeout(20):
            while not (held := await files.watch("n1", {3: SYNC})):
                pass
        assert held == [3]
        assert node.verbs.count("watch") == 1
        assert await files.watch("n1", {}) == []

    asyncio.run(watch())
    assert json.loads(file_calls.handle_request("wait", node.state, b"0")) == []


def test_a_node_that_was_unreachable_gets_its_crash_points_resent(node):
    async def watch():
        files = RemoteTracedFiles(node.ask, wait_s=0.5)
        await files.watch("n1", {3: SYNC})
        node.is_reachable = False
        with pytest.raises(InfrastructureError):
            await files.watch("n1", {3: SYNC})
        node.is_reachable = True
        await files.watch("n1", {3: SYNC})

    asyncio.run(watch())
    assert node.verbs == ["watch", "wait", "watch"]
