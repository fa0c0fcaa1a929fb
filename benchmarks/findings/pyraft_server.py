"""Registers on pyraft. Its own `get` reads locally, so a command of ours sends reads through the log.

    pyraft_server.py NODE PEERS DIRECTORY

pyraft starts empty unless an operator names a checkpoint, so don't kill it.
"""

from __future__ import annotations

import json
import logging
import os
import sys

from front import Message, forward, parse_peers, serve
from pyraft.common import RaftException
from pyraft.raft import RaftNode


def apply(node: RaftNode, words: list[str]) -> str:
    """Run a committed command, and return the register's value as JSON."""
    _, f, key, value = words
    if f == "write":
        node.data[key] = value
    return node.data.get(key, "null")


def execute(node: RaftNode, request: Message) -> Message:
    """Every error of the library counts as an unknown outcome."""
    try:
        result = node.propose(["register", request["f"], json.dumps(request["key"]), json.dumps(request.get("value"))])
    except RaftException as error:
        result = error
    if isinstance(result, str):
        return {"type": "ok", "value": json.loads(result)}
    return {"type": "info", "error": f"pyraft: {result}"}


def main() -> None:
    """Clients use the port in PEERS, and the library uses the next two."""
    name, peers, directory = sys.argv[1:]
    os.chdir(directory)  # the library writes its log into the current directory
    logging.getLogger("pyraft").setLevel(logging.INFO)
    addresses = parse_peers(peers)
    ensemble = {peer: f"{host}:{port + 1}" for peer, (host, port) in addresses.items()}
    node = RaftNode(name, ensemble[name], ensemble)
    node.worker.handler["register"] = [apply, "we", 3, 3]  # "e": make an entry in the log
    node.start()

    def answer(request: Message) -> Message:
        if node.state == "l":
            return execute(node, request)
        leaders = [addresses[peer.nid] for peer in node.get_peers().values() if peer.state == "l"]
        return forward(request, leaders[0] if leaders else None)

    serve(addresses[name], answer)


if __name__ == "__main__":
    main()
