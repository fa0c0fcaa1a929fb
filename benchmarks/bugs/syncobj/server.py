"""Registers on PySyncObj, for the client of ../raftstore. Reads go through the log, so all operations are linearizable.

    server.py NODE PEERS DIRECTORY COMPACTION_ENTRIES REDIAL_SECONDS

The library keeps its default settings, apart from its two files and the last two arguments (defaults: 5000 and 5).
"""

from __future__ import annotations

import contextlib
import json
import queue
import socketserver
import sys
import threading
import time
import warnings
from typing import Any

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated

REQUEST_TIMEOUT_S = 3
TICK_S = 0.05
STATES = ("follower", "candidate", "leader")


class Registers(SyncObj):
    """The replicated object."""

    def __init__(self, address: str, others: list[str], settings: SyncObjConf) -> None:
        super().__init__(address, others, settings)
        # The library replicates only the attributes that are set after its own constructor.
        self.values: dict[str, Any] = {}

    @replicated
    def execute(self, f: str, key: str, value: Any) -> Any:
        """Read or write, and return the register's value."""
        if f == "write":
            self.values[key] = value
        return self.values.get(key)


class Server(socketserver.ThreadingTCPServer):
    """Takes one request per connection."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128
    registers: Registers


class Handler(socketserver.StreamRequestHandler):
    """Handles one JSON request line."""

    server: Server

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            line = self.rfile.readline()
            if line.endswith(b"\n"):
                reply = answer(self.server.registers, json.loads(line))
                self.wfile.write(json.dumps(reply).encode() + b"\n")


def answer(registers: Registers, request: dict[str, Any]) -> dict[str, Any]:
    """Every error of the library counts as an unknown outcome."""
    results: queue.SimpleQueue[tuple[Any, int]] = queue.SimpleQueue()
    registers.execute(
        request["f"],
        json.dumps(request["key"]),
        request.get("value"),
        callback=lambda value, error: results.put((value, error)),
    )
    try:
        value, error = results.get(timeout=REQUEST_TIMEOUT_S)
    except queue.Empty:
        return {"type": "info", "error": "timeout"}
    if error != FAIL_REASON.SUCCESS:
        return {"type": "info", "error": f"reason-{error}"}
    return {"type": "ok", "value": value}


def log_state(registers: Registers, state: str) -> None:
    """The library logs nothing, and without terms its bugs cannot be distinguished."""
    status = registers.getStatus()
    _, last_index, last_term = registers._SyncObj__raftLog[-1]  # its status lacks the last entry
    committed = f"{status['commit_idx']} entries are committed"
    log = f"{committed}, and entry {last_index} has term {last_term}"
    print(f"{time.time():.3f} became {state} in term {status['raft_term']}; {log}")
    sys.stdout.flush()


def main() -> None:
    """Clients use the port in PEERS, and the library uses the next one."""
    name, peers, directory, compaction_entries, redial_s = sys.argv[1:]
    warnings.simplefilter("ignore", FutureWarning)  # older releases cause one at every dump
    for_clients = {}
    for_peers = {}
    for peer in peers.split(","):
        node, address = peer.split("=")
        host, port = address.split(":")
        for_clients[node] = (host, int(port))
        for_peers[node] = f"{host}:{int(port) + 1}"
    settings = SyncObjConf(
        journalFile=f"{directory}/journal",
        fullDumpFile=f"{directory}/dump",
        logCompactionMinEntries=int(compaction_entries),
        connectionRetryTime=float(redial_s),
        onStateChanged=lambda _, state: log_state(server.registers, STATES[state]),
        autoTick=False,  # the library's own thread could load the dump before `values` is set
    )
    others = [address for node, address in for_peers.items() if node != name]
    server = Server(for_clients[name], Handler)
    server.registers = Registers(for_peers[name], others, settings)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        server.registers.doTick(TICK_S)


if __name__ == "__main__":
    main()
