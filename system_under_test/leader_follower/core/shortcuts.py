"""Planted bugs that make the leader decide a command before its entry is committed.

A correct node decides a command when it applies the entry (`store.py`). These bugs decide on the leader's state when
the request arrives, and log the result. So they miss the entries that are still in flight.

>>> from random import Random
>>> from splitbrain.system_under_test.leader_follower.core.node import Configuration, StoreNode
>>> state = StoreNode(Configuration("n1", ("n1",), bug="cas-outside-log"), Random(1)).state
>>> rewrite_command(state, ["cas", "x", None, 6])    # x holds nothing yet
['write', 'x', 6]

Without a bug, every command is logged unchanged.
"""

from __future__ import annotations

from typing import Any

from . import answers
from .messages import Entry, Reference
from .objects import same
from .state import State


def rewrite_command(state: State, command: list[Any]) -> list[Any]:
    """Return the command to log in place of the requested one."""
    if command[0] == "once" and state.has_bug("duplicate-on-retry"):
        command = command[3]
    if command[0] == "cas" and state.has_bug("cas-outside-log"):
        return _compare_early(state, command)
    if command[0] == "increment" and state.has_bug("increment-outside-log"):
        return _increment_early(state, command)
    if command[0] == "release" and state.has_bug("lock-released-by-other"):
        return _release_with_holder_token(state, command)
    return command


def _compare_early(state: State, command: list[Any]) -> list[Any]:
    _, key, old, new = command
    return ["write", key, new] if same(state.store.read(key)[0], old) else command


def _increment_early(state: State, command: list[Any]) -> list[Any]:
    _, key, delta = command
    current = state.store.read(key)[0]
    return ["write", key, (current or 0) + delta] if current is None or type(current) is int else command


def _release_with_holder_token(state: State, command: list[Any]) -> list[Any]:
    holder = state.store.read(command[1])[0]
    return ["release", command[1], holder[1]] if isinstance(holder, list) and len(holder) == 2 else command


def answer_early(state: State, reference: Reference, entry: Entry) -> bool:
    """Answer a dequeue before its entry is committed, if that bug is active. Returns whether it did.

    Args:
        state: This node; changed in place.
        reference: Who waits for the answer, and the number of the request.
        entry: The log entry that was just appended.
    """
    if entry.command is None or entry.command[0] != "dequeue" or not state.has_bug("dequeue-outside-log"):
        return False
    queue = state.store.read(entry.command[1])[0]
    if not isinstance(queue, list) or not queue:
        return False
    answers.served(state, reference, "ok", queue[0], entry.version())
    return True
