"""A correct store of registers on SQLite, for the client of ../raftstore. It is the control for the faults of disks.

    server.py NODE PEERS DIRECTORY JOURNAL_MODE

Each operation queries a majority for its newest value, and then stores a value on a majority (Attiya, Bar-Noy and
Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995). So there is no leader, and clocks do not matter. A
node commits before it acknowledges. It never syncs anything itself: all disk access goes through SQLite.

Limitations: it exits on a disk error, and does not survive damaged files or an fsync that lies.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import secrets
import sqlite3
import sys
from typing import Any

Message = dict[str, Any]
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
PEER_TIMEOUT_S = 1.0
LINE_BYTES_MAX = 4 << 20
EMPTY: Message = {"stamp": [0, 0], "value": None}
"""An entry. Its stamp is a counter, and a random number that orders two writes with the same counter."""


class Replica:
    """The entries of this node."""

    def __init__(self, directory: str, journal_mode: str) -> None:
        self._database = sqlite3.connect(f"{directory}/registers.db", isolation_level=None)
        self._database.execute(f"PRAGMA journal_mode = {journal_mode}")
        self._database.execute("PRAGMA synchronous = EXTRA")  # FULL does not sync the removal of a journal
        self._database.execute("PRAGMA wal_autocheckpoint = 100")
        self._database.execute("CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, entry TEXT)")
        # A killed predecessor may have left a commit that can be read, but is not synced. The next commit syncs it.
        self._database.execute(f"PRAGMA user_version = {secrets.randbits(31)}")

    def merge(self, key: str, entry: Message) -> Message:
        """Keep an entry if it is newer than ours, and return the newer one."""
        try:
            rows = self._database.execute("SELECT entry FROM entries WHERE key = ?", (key,)).fetchall()
            ours = json.loads(rows[0][0]) if rows else EMPTY
            if entry["stamp"] <= ours["stamp"]:
                return ours
            self._database.execute("REPLACE INTO entries VALUES (?, ?)", (key, json.dumps(entry)))
        except sqlite3.Error as error:
            print(f"SQLite failed: {error}", flush=True)
            os._exit(1)
        return entry


class Peer:
    """A node of the cluster, which may be this one, and the idle connections to it."""

    def __init__(self, address: str) -> None:
        self.host, port = address.split(":")
        self.port = int(port)
        self._idle: list[Connection] = []

    async def ask(self, request: Message) -> Message | None:
        """Return the response, or None on a timeout."""
        with contextlib.suppress(OSError, ValueError):  # a timeout is an OSError, and half a line is not JSON
            async with asyncio.timeout(PEER_TIMEOUT_S):
                return await self._exchange(request)
        self._close_idle()
        return None

    async def _exchange(self, request: Message) -> Message:
        if self._idle:
            reader, writer = self._idle.pop()
        else:
            reader, writer = await asyncio.open_connection(self.host, self.port, limit=LINE_BYTES_MAX)
        try:
            writer.write(json.dumps(request).encode() + b"\n")
            answer: Message = json.loads(await reader.readline())
        except BaseException:
            writer.close()
            raise
        self._idle.append((reader, writer))
        return answer

    def _close_idle(self) -> None:
        while self._idle:
            _, writer = self._idle.pop()
            writer.close()


class Server:
    """Serves clients and peers on one port, with JSON lines."""

    def __init__(self, replica: Replica, peers: list[Peer]) -> None:
        self._replica = replica
        self._peers = peers
        self._questions: set[asyncio.Task[Message | None]] = set()  # the event loop does not keep its tasks alive

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection."""
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while (line := await reader.readline()).endswith(b"\n"):
                answer = await self._answer(json.loads(line))
                writer.write(json.dumps(answer).encode() + b"\n")

    async def _answer(self, request: Message) -> Message:
        if request["f"] == "merge":
            return self._replica.merge(request["key"], request["entry"])
        key = json.dumps(request["key"])
        entry = await self._merge_on_majority(key, EMPTY)
        if entry is None:
            return {"type": "fail", "error": "no-majority"}
        if request["f"] != "read":  # a delete has no value
            entry = {"stamp": [entry["stamp"][0] + 1, secrets.randbits(62)], "value": request.get("value")}
        if await self._merge_on_majority(key, entry) is None:
            return {"type": "info", "error": "no-majority"}
        return {"type": "ok", "value": entry["value"]}

    async def _merge_on_majority(self, key: str, entry: Message) -> Message | None:
        """Offer an entry to all nodes. Return the newest that a majority has then; None if no majority responds."""
        request = {"f": "merge", "key": key, "entry": entry}
        questions = [asyncio.create_task(peer.ask(request)) for peer in self._peers]
        for question in questions:
            self._questions.add(question)
            question.add_done_callback(self._questions.discard)
        entries = []
        for next_answer in asyncio.as_completed(questions):
            if answer := await next_answer:
                entries.append(answer)
            if len(entries) > len(self._peers) // 2:
                return max(entries, key=lambda found: found["stamp"])
        return None


async def main(name: str, addresses: str, directory: str, journal_mode: str) -> None:
    """Serve forever. `addresses` is "n1=HOST:PORT,n2=…"."""
    peers = {}
    for pair in addresses.split(","):
        node, address = pair.split("=")
        peers[node] = Peer(address)
    server = Server(Replica(directory, journal_mode), list(peers.values()))
    listener = await asyncio.start_server(server.serve, peers[name].host, peers[name].port, limit=LINE_BYTES_MAX)
    await listener.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
