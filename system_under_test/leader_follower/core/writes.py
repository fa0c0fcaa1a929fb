"""The leader appends client commands to its log, and responds when their entries are applied."""

from __future__ import annotations

from typing import Any

from . import replication, responses, seeded_shortcuts
from .commands import build_command, wrap_in_session
from .messages import Reference, Request
from .state import State, WaitingWrite

WAITING_WRITES_MAX = 4096


def build_request_command(request: Request) -> list[Any]:
    """Build the command to log for a client's request."""
    return wrap_in_session(request.session, build_command(request.f, request.key, request.value))


def submit(state: State, reference: Reference, command: list[Any]) -> None:
    """Append a command to the log, where its client waits until `replication.apply_committed` responds.

    A rejection must come before the command is appended. Afterwards, it may still take effect.
    """
    if state.role != "leader":
        responses.reject(state, reference, "not-leader")
    elif state.disk_full:
        responses.reject(state, reference, "disk-full")
    elif len(state.writes) >= WAITING_WRITES_MAX:
        responses.reject(state, reference, "busy")
    else:
        command = seeded_shortcuts.rewrite_command(state, command)
        entry = replication.append_as_leader(state, command)
        deadline_ns = state.now_ns + state.configuration.wait_ns
        if not seeded_shortcuts.respond_early(state, reference, entry):
            state.writes[entry.index] = WaitingWrite(deadline_ns, entry.generation, reference)


def expire(state: State) -> None:
    """Tell clients that waited too long that their write is in the log, but not known to be committed."""
    while state.writes and next_deadline_ns(state) <= state.now_ns:
        oldest_index = next(iter(state.writes))
        waiting = state.writes.pop(oldest_index)
        responses.send_interrupted(state, waiting.reference, "not-replicated")


def next_deadline_ns(state: State) -> int:
    """Return when the oldest waiting write expires. There must be one; index order is also deadline order."""
    return next(iter(state.writes.values())).deadline_ns
