"""The client of a key-value store with watch streams. docs/reference/logs-and-watches.md describes the operations."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from splitbrain.harness.clients.http import JsonStream
from splitbrain.harness.products.key_value import KeyValueClient, Refused
from splitbrain.history.op import Op

RESPONSES_MAX: Final = 200
"""The most responses that one operation takes from a stream."""
NEXT_RESPONSE_S: Final = 0.001
"""How long an operation that has a response waits for another."""
SILENCE_S: Final = 30.0
"""The timeout of a stream's connection. After so long a silence, the stream counts as closed."""


class WatchingClient(KeyValueClient):
    """Adds the operation `events`. A subclass adds `_watch`, which calls `_follow`, and the writes that it has.

    The base class calls the method `_put` for the operation `put`, and so on.
    """

    _stream: JsonStream | None = None
    _end_reason = "closed"
    """Why there is no stream."""

    async def invoke(self, op: Op) -> Op:
        if op.f == "events":
            return await self._take_responses(op)
        if op.f != "watch":
            return await super().invoke(op)
        self._end_stream()
        completion = await super().invoke(op)
        if completion.type != "ok":
            self._end_stream()
        return completion

    async def close(self) -> None:
        self._end_stream()
        await super().close()

    def parse_response(self, line: Any) -> list[Any] | int:
        """Translate a line of the stream into a list of events, or into the revision of a bookmark.

        Raises:
            Refused: The server ends the stream: "closed", or "compacted: 9" if revisions before 9 are gone.
        """
        raise NotImplementedError

    async def _follow(self, stream: JsonStream) -> None:
        """Make this the client's stream, and wait until the server has accepted it."""
        self._stream = stream
        status = await stream.wait_for_status()
        if status != 200:
            raise Refused(f"status {status}")

    async def _take_responses(self, op: Op) -> Op:
        """Wait for a response, and return it with those that follow immediately.

        The completion names no node: a response may have waited here since before its node was killed.
        """
        responses: list[Any] = []
        try:
            while self._stream is not None and len(responses) < RESPONSES_MAX:
                wait_s = NEXT_RESPONSE_S if responses else self._timeout_s / 2
                async with asyncio.timeout(wait_s):
                    line = await self._stream.read()
                responses.append(self.parse_response(line))
        except TimeoutError:
            pass
        except Refused as error:
            self._end_stream(str(error))
        except EOFError:
            self._end_stream()
        if responses:  # if the stream has ended too, the next operation reports that
            return op.ok(responses)
        if self._stream is None:
            return op.fail(self._end_reason)
        return op.fail("timeout")

    def _end_stream(self, reason: str = "closed") -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream = None
        self._end_reason = reason
