"""A worker is a task that runs one operation at a time, for one process after another.

A session's client is opened for its first operation and closed after the session has ended. If the client raises an
exception or returns a completion that doesn't match, the operation ends `info`.

If the client misses its deadline, `abandon` cancels the task and a new worker takes over. The run doesn't wait for the
old one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from splitbrain.base import plugin_files, system_files
from splitbrain.base.errors import SplitbrainError
from splitbrain.base.words import shorten_message
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.protocols import Client, Nemesis

OpenClient = Callable[[int, int], Client]
"""(worker, process) → a fresh client."""
MAX_ERROR_CHARACTERS: Final = 300
"""An error is truncated to this length in the history."""


class Supervisor(Protocol):
    """The part of the interpreter that a worker reports to."""

    def completed(self, worker: Worker, op: Op) -> None:
        """Accept the completion of the worker's operation."""

    def problem(self, text: str) -> None:
        """Note for the log that a client misbehaved."""


class Worker:
    """One logical thread of a run.

    Attributes:
        thread: Its number, or NEMESIS.
        op: The running operation; None while idle.
    """

    __slots__ = ("_inbox", "_invoker", "_loop", "_supervisor", "abandoned", "op", "task", "thread")

    def __init__(
        self, thread: int | str, invoker: Client, supervisor: Supervisor, loop: asyncio.AbstractEventLoop
    ) -> None:
        self.thread = thread
        self.op: Op | None = None
        self.abandoned = False
        self._invoker = invoker
        self._supervisor = supervisor
        self._loop = loop
        self._inbox: asyncio.Future[Op] = loop.create_future()
        self.task: asyncio.Task[None] = loop.create_task(self._work(), name=f"worker {thread}")

    def begin(self, op: Op) -> None:
        """Start an operation. The worker must be idle."""
        self.op = op
        self._inbox.set_result(op)

    def abandon(self) -> None:
        """Cancel the worker, and ignore any completion that it still produces."""
        self.abandoned = True
        self.op = None
        self.task.cancel()

    async def _work(self) -> None:
        invoke = self._invoker.invoke
        try:
            while not self.abandoned:
                op = await self._inbox
                try:
                    completion = _check_completion(op, await invoke(op))
                except (Exception, SystemExit) as error:  # whatever a client raises, the outcome is unknown
                    description = f"{type(error).__name__}: {error}"
                    if place := plugin_files.locate_error(error):
                        description += f", in {place}"
                    completion = op.info(shorten_message(description, MAX_ERROR_CHARACTERS))
                    self._supervisor.problem(f"{op.f} raised {description}")
                    system_files.report_bug_in_file(error)
                if not self.abandoned:
                    self._inbox = self._loop.create_future()
                    self.op = None
                    self._supervisor.completed(self, completion)
        finally:
            await self._close()

    async def _close(self) -> None:
        try:
            await self._invoker.close()
        except (Exception, SystemExit) as error:  # log it, but don't fail the run
            self._supervisor.problem(f"a client could not be closed: {type(error).__name__}: {error}")


class ClientInvoker:
    """Runs a worker's operations on clients. Each session gets a fresh client."""

    __slots__ = ("_client", "_open_client", "_session", "_worker")

    def __init__(self, worker: int, open_client: OpenClient) -> None:
        self._worker = worker
        self._open_client = open_client
        self._client: Client | None = None
        self._session: int | str = -1

    async def invoke(self, op: Op) -> Op:
        """Run the operation on its session's client, opening that first if needed."""
        session = op.process if op.session is None else op.session
        if session != self._session:
            await self.close()
        client = self._client
        if client is None:
            assert isinstance(op.process, int)
            try:
                client = self._open_client(self._worker, op.process)
            except (OSError, SplitbrainError) as error:
                message = shorten_message(Reason.CLIENT.with_message(error), MAX_ERROR_CHARACTERS)
                return op.fail(message)  # nothing was sent
            self._client = client
            self._session = session
        return await client.invoke(op)

    async def close(self) -> None:
        """Close the current client, if there is one."""
        client = self._client
        self._client = None
        if client is not None:
            await client.close()


class NemesisInvoker:
    """Runs a worker's operations on the nemesis, which outlives the worker."""

    __slots__ = ("invoke",)

    def __init__(self, nemesis: Nemesis) -> None:
        self.invoke = nemesis.invoke

    async def close(self) -> None:
        """Do nothing: the controller heals any remaining faults."""


def _check_completion(op: Op, completion: Op) -> Op:
    """Return the completion if it matches its invocation, and raise otherwise."""
    if completion.type != "invoke" and completion.process == op.process and completion.f == op.f:
        return completion
    raise SplitbrainError(f"the client completed {op.f} of process {op.process} with {completion}")
