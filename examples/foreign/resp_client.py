"""A client of the Redis protocol in plain asyncio. It knows nothing of splitbrain, either."""

import asyncio


class ServerError(Exception):
    """An error reply of the server."""


def encode_request(words):
    r"""Encode a command as an array of bulk strings: ("GET", "k") becomes b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"."""
    request = b"*%d\r\n" % len(words)
    for word in words:
        content = word if isinstance(word, bytes) else str(word).encode()
        request += b"$%d\r\n%s\r\n" % (len(content), content)
    return request


class RespClient:
    """One connection. The server responds to requests in the order in which they were sent."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer

    @classmethod
    async def connect(cls, host, port, timeout_s=5.0):
        """Connect, or raise OSError or TimeoutError."""
        reader, writer = await asyncio.wait_for(asyncio.open_connection(host, port), timeout_s)
        return cls(reader, writer)

    async def call(self, *words, timeout_s=5.0):
        """Send one command, and return its reply. An error reply is raised as `ServerError`."""
        [answer] = await self.pipeline([words], timeout_s)
        if isinstance(answer, ServerError):
            raise answer
        return answer

    async def pipeline(self, requests, timeout_s=5.0):
        """Send all commands at once, and then read all replies. An error reply is returned among them."""
        for words in requests:
            self.writer.write(encode_request(words))
        async with asyncio.timeout(timeout_s):
            await self.writer.drain()
            return [await self.read() for _ in requests]

    async def read(self):
        """Read the next reply or published message. Its first byte gives the type."""
        line = await self.reader.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError("the server went away")
        kind = line[:1]
        rest = line[1:].removesuffix(b"\r\n")
        if kind == b"+":
            return rest.decode()
        if kind == b"-":
            return ServerError(rest.decode())
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return await self.read_bulk_string(length=int(rest))
        # What remains is "*": an array of so many elements.
        return [await self.read() for _ in range(int(rest))]

    async def read_bulk_string(self, length):
        """Read the bytes that a line such as "$5" has announced. The length -1 stands for None."""
        if length == -1:
            return None
        content = await self.reader.readexactly(length + len(b"\r\n"))
        return content[:length]

    async def close(self):
        self.writer.close()
        await self.writer.wait_closed()
