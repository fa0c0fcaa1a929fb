"""Registers on one Raft group of OxideDB, wired as its launcher does. Reads use its ReadIndex.

    oxidedb_server.py NODE PEERS DIRECTORY

SQLite syncs every commit, which OxideDB's README asks for if power may fail. All else is the default.
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from front import Message, forward, parse_peers, serve
from oxidedb.proto.raft_pb2_grpc import add_RaftServiceServicer_to_server
from oxidedb.raft.network_client import RaftNetworkClient
from oxidedb.raft.node import MemoryRaftNode, NodeState
from oxidedb.raft.raft_servicer import RaftServicer
from oxidedb.raft.state_machine import CommandType, MVCCStateMachine, serialize_command
from oxidedb.raft.storage import create_raft_storage
from oxidedb.storage.engine import SQLiteEngine


def execute(node: MemoryRaftNode, request: Message) -> Message:
    """Every error of the library counts as an unknown outcome."""
    key = json.dumps(request["key"]).encode()
    if request["f"] == "write":
        value = json.dumps(request["value"]).encode()
        result = node.propose(serialize_command(CommandType.SET, key=key, value=value))
        if result.success:
            return {"type": "ok"}
    else:
        result = node.get(key)
        if result.success:
            return {"type": "ok", "value": json.loads(result.value or "null")}
    return {"type": "info", "error": f"oxidedb: {result.error_msg}"}


def main() -> None:
    """Clients use the port in PEERS, and the library uses the next one."""
    name, peers, directory = sys.argv[1:]
    addresses = parse_peers(peers)
    own_id = int(name.removeprefix("n"))
    others = {int(peer.removeprefix("n")): f"{host}:{port + 1}" for peer, (host, port) in addresses.items()}
    own_address = others.pop(own_id)
    node = MemoryRaftNode(
        node_id=own_id,
        peers=sorted(others),
        state_machine=MVCCStateMachine(),
        storage=create_raft_storage(engine=SQLiteEngine(f"{directory}/raft.db", synchronous="FULL")),
        network_client=RaftNetworkClient(others),
    )
    server = grpc.server(ThreadPoolExecutor(max_workers=10))
    add_RaftServiceServicer_to_server(RaftServicer(node), server)
    server.add_insecure_port(own_address)
    server.start()

    def answer(request: Message) -> Message:
        if node.state == NodeState.LEADER:
            return execute(node, request)
        return forward(request, addresses.get(f"n{node.leader_id}"))

    serve(addresses[name], answer)


if __name__ == "__main__":
    main()
