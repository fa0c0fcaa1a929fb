"""The leader appends client commands to its log, and answers them when their entries are applied."""

from __future__ import annotations

from typing import Any

from . import answers, planted_shortcuts, replication
from .commands import build_command, wrap_in_session
from .messages import Reference, Request
from .state import State, WaitingWrite

WAITING_WRITES_MAX = 4096


def build_request_command(request: Request) -> list[Any]:
    """Build the command to log for a client's request."""
    return wrap_in_session(request.session, build_command(request.f, request.key, request.value))


def submit(state: State, reference: Reference, command: list[Any]) -> None:
    """Append a command to the log, where its client waits until `replication.apply_committed` answers it.

    A rejection must come before the command is appended. Afterwards, nobody can promise that it has no effect.
    """
    if state.role != "leader":
        answers.reject(state, reference, "not-leader")
    elif state.transfer is not None:
        answers.reject(state, reference, "transferring")
    elif state.disk_full:
        answers.reject(state, reference, "disk-full")
    elif len(state.writes) >= WAITING_WRITES_MAX:
        answers.reject(state, reference, "busy")
    else:
        command = planted_shortcuts.rewrite_command(state, command)
        entry = replication.append_as_leader(state, command)
        deadline_ns = state.now_ns + state.configuration.wait_ns
        if not planted_shortcuts.answer_early(state, reference, entry):
            state.writes[entry.index] = WaitingWrite(deadline_ns, entry.generation, reference)


def expire(state: State) -> None:
    """Tell clients that waited too long that their write is in the log, but not known to be committed."""
    while state.writes and next_deadline_ns(state) <= state.now_ns:
        oldest_index = next(iter(state.writes))
        waiting = state.writes.pop(oldest_index)
        answers.send_interrupted(state, waiting.reference, "not-replicated")


def next_deadline_ns(state: State) -> int:
    """Return when the oldest waiting write expires. There must be one; index order is also deadline order."""
    return next(iter(state.writes.values())).deadline_ns
