"""Fake nodes for testing what a client sends and how it interprets responses."""

import asyncio
import contextlib

from splitbrain.interfaces.protocols import Cluster
from splitbrain.system_under_test.leader_follower.server.wire import Decoder, encode
from tests.support.leader_follower.loopback import reserved_addresses

HANG_UP = "hang up"
SILENCE = "silence"
NONSENSE = "nonsense"
OK = {"status": "ok", "value": 5, "version": [2, 7], "applied": [2, 9]}


class ScriptedNodes(Cluster):
    """Fake nodes. `answers` is one response, a dict of responses by node, or a function of node and request.

    `requests` lists (node, request) in order of arrival.
    """

    def __init__(self, answers, up=("n1", "n2", "n3")):
        self.nodes = ("n1", "n2", "n3")
        self.answers = answers
        self.up = up
        self.requests = []

    def address(self, node):
        return self.addresses[node]

    async def __aenter__(self):
        self.ports = contextlib.ExitStack()
        self.addresses = self.ports.enter_context(reserved_addresses(self.nodes))
        self.writers = []
        self.servers = [await asyncio.start_server(self.node(name), *self.addresses[name]) for name in self.up]
        return self

    async def __aexit__(self, *error):
        for server in self.servers:
            server.close()
        for writer in self.writers:
            writer.transport.abort()
        self.ports.close()
        await asyncio.sleep(0.01)

    def node(self, name):
        async def serve(reader, writer):
            self.writers.append(writer)
            decoder = Decoder()
            with contextlib.suppress(OSError):
                while data := await reader.read(65536):
                    for request in decoder.feed(data):
                        self.requests.append((name, request))
                        self.answer(name, request, writer)
            writer.close()

        return serve

    def answer(self, name, request, writer):
        answer = self.answers
        if callable(answer):
            answer = answer(name, request)
        elif isinstance(answer, dict) and name in answer:
            answer = answer[name]
        if answer == HANG_UP:
            writer.close()
        elif answer == NONSENSE:
            writer.write(b"\xff\xff\xff\xff")
        elif answer != SILENCE:
            writer.write(encode({"id": request["id"], "node": name, **answer}))
