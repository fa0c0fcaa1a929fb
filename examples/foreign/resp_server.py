"""A small server of the Redis protocol (RESP2) in plain asyncio. It knows nothing of splitbrain.

PING, ECHO, GET, SET key value [PX milliseconds], DEL, INCR, SUBSCRIBE, PUBLISH, SAVE; pipelined requests are handled
in order. It is here to be run in the simulation unmodified (in_simulation.py), and on a real socket:

    python examples/foreign/resp_server.py 6380
"""

import asyncio
import contextlib
import json
import random
import sys
import time

IDLE_S = 300.0
"""The server hangs up on a client that sends nothing for this long."""
SWEEP_S = 0.05
SWEEP_KEYS_MAX = 20
BACKLOG_MAX = 100
"""How many published messages may wait for one subscriber. It misses further ones."""


class Database:
    """Values with an optional deadline, and the subscribers of each channel."""

    def __init__(self):
        self.values = {}
        self.deadlines = {}
        self.channels = {}
        self.lock = asyncio.Lock()
        self.saved = b"{}"

    def get(self, key):
        """Return the value, or None if there is none or it has expired."""
        if self.deadlines.get(key, float("inf")) <= time.monotonic():
            self.delete(key)
        return self.values.get(key)

    def delete(self, key):
        """Delete a key, and return whether it existed."""
        self.deadlines.pop(key, None)
        return self.values.pop(key, None) is not None

    async def sweep(self):
        """Delete expired keys in the background. Like Redis, look at a random sample of them each time."""
        while True:
            await asyncio.sleep(SWEEP_S)
            expiring = sorted(self.deadlines)
            sample_size = min(SWEEP_KEYS_MAX, len(expiring))
            for key in random.sample(expiring, sample_size):
                self.get(key)  # deletes the key if it has expired


def simple(text):
    """Encode a short reply without line breaks, such as OK."""
    return b"+%s\r\n" % text


def failure(text):
    """Encode an error reply."""
    return b"-ERR %s\r\n" % text.encode()


def number(value):
    """Encode an integer reply."""
    return b":%d\r\n" % value


def bulk(value):
    """Encode any bytes, preceded by their length. None has the length -1."""
    if value is None:
        return b"$-1\r\n"
    return b"$%d\r\n%s\r\n" % (len(value), value)


def array(parts):
    """Encode a list of replies that are encoded already."""
    return b"*%d\r\n" % len(parts) + b"".join(parts)


async def read_request(reader):
    """Read one request as a list of arguments. Return None once the client has hung up."""
    line = await reader.readline()
    if not line:
        return None
    if not line.startswith(b"*"):  # an inline command, as typed into telnet
        return line.split()
    # "*2" announces two arguments. Each has a line with its length, such as "$3", and a line with its bytes.
    count = int(line[1:])
    words = []
    for _ in range(count):
        length_line = await reader.readline()
        length = int(length_line[1:])
        content = await reader.readexactly(length + len(b"\r\n"))
        words.append(content[:length])
    return words


class Session:
    """One connection: a task that handles requests, and one that passes published messages on."""

    def __init__(self, database, reader, writer):
        self.database = database
        self.reader = reader
        self.writer = writer
        self.messages = asyncio.Queue(BACKLOG_MAX)
        self.subscribed = set()

    async def run(self):
        """Serve the connection until it ends, and then cancel its subscriptions."""
        try:
            async with asyncio.TaskGroup() as group:
                pushing = group.create_task(self.push())
                await self.serve()
                pushing.cancel()
        except* (OSError, ValueError, TimeoutError, asyncio.IncompleteReadError):
            pass  # the client went away, was idle for too long, or does not speak the protocol
        finally:
            for channel in self.subscribed:
                self.database.channels[channel].discard(self)
            self.writer.close()
            with contextlib.suppress(OSError):
                await self.writer.wait_closed()

    async def serve(self):
        """Handle requests in order."""
        while True:
            async with asyncio.timeout(IDLE_S):
                words = await read_request(self.reader)
            if words is None:
                return
            if words:
                reply = await self.answer(command=words[0].upper(), arguments=words[1:])
                self.writer.write(reply)
                await self.writer.drain()

    async def push(self):
        """Send the messages that others publish to this session's channels."""
        while True:
            message = await self.messages.get()
            self.writer.write(message)
            await self.writer.drain()

    async def answer(self, command, arguments):
        """Run one command, and return the encoded reply."""
        database = self.database
        match command, arguments:
            case b"PING", []:
                return simple(b"PONG")
            case b"ECHO", [word]:
                return bulk(word)
            case b"GET", [key]:
                return bulk(database.get(key))
            case b"SET", [key, value]:
                database.deadlines.pop(key, None)
                database.values[key] = value
                return simple(b"OK")
            case b"SET", [key, value, option, milliseconds] if option.upper() == b"PX":
                database.values[key] = value
                database.deadlines[key] = time.monotonic() + int(milliseconds) / 1000
                return simple(b"OK")
            case b"DEL", [*keys]:
                deleted = sum(database.delete(key) for key in keys)
                return number(deleted)
            case b"INCR", [key]:
                return await self.increment(key)
            case b"SUBSCRIBE", [channel]:
                self.subscribed.add(channel)
                database.channels.setdefault(channel, set()).add(self)
                return array([bulk(b"subscribe"), bulk(channel), number(len(self.subscribed))])
            case b"PUBLISH", [channel, message]:
                receivers = self.publish(channel, message)
                return number(receivers)
            case b"SAVE", []:
                await self.save()
                return simple(b"OK")
            case _:
                return failure(f"unknown command {command.decode(errors='replace')!r}")

    async def increment(self, key):
        async with self.database.lock:
            old = self.database.get(key) or b"0"
            await asyncio.sleep(0)  # lets other sessions run, as a read from a disk would
            try:
                new = int(old) + 1
            except ValueError:
                return failure("value is not an integer")
            self.database.values[key] = b"%d" % new
            return number(new)

    def publish(self, channel, message):
        """Queue a message for the channel's subscribers, and return how many had room for it."""
        encoded = array([bulk(b"message"), bulk(channel), bulk(message)])
        receivers = 0
        for session in self.database.channels.get(channel, ()):
            with contextlib.suppress(asyncio.QueueFull):
                session.messages.put_nowait(encoded)
                receivers += 1
        return receivers

    async def save(self):
        """Take a snapshot. It is encoded on another thread, which shows that the simulation can run executors."""
        values = {key.decode(): value.decode() for key, value in self.database.values.items()}
        loop = asyncio.get_running_loop()
        snapshot = await loop.run_in_executor(None, json.dumps, values)
        self.database.saved = snapshot.encode()


async def main(host, port):
    """Serve until cancelled."""
    database = Database()

    def serve_connection(reader, writer):
        return Session(database, reader, writer).run()  # asyncio runs this coroutine as a task

    server = await asyncio.start_server(serve_connection, host, port)
    async with server, asyncio.TaskGroup() as group:
        group.create_task(database.sweep())
        await server.serve_forever()


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main("127.0.0.1", int(sys.argv[1])))
