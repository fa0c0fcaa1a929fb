"""Seeded bugs that make the leader decide a command before its entry is committed.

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

from . import responses
from .messages import Entry, Reference
from .objects import is_same
from .state import State


def rewrite_command(state: State, command: list[Any]) -> list[Any]:
    """Return the command to log in place of the requested one."""
    if command[0] == "once" and state.has_bug("duplicate-on-retry"):
        _, _session, _number, command = command
    if command[0] == "cas" and state.has_bug("cas-outside-log"):
        return _compare_early(state, command)
    if command[0] == "increment" and state.has_bug("increment-outside-log"):
        return _increment_early(state, command)
    if command[0] == "release" and state.has_bug("lock-released-by-other"):
        return _release_with_holder_token(state, command)
    return command


def _compare_early(state: State, command: list[Any]) -> list[Any]:
    _, key, old, new = command
    current, _ = state.store.read(key)
    if is_same(current, old):
        return ["write", key, new]
    return command


def _increment_early(state: State, command: list[Any]) -> list[Any]:
    _, key, delta = command
    current, _ = state.store.read(key)
    if current is None:
        return ["write", key, delta]
    if type(current) is int:
        return ["write", key, current + delta]
    return command


def _release_with_holder_token(state: State, command: list[Any]) -> list[Any]:
    _, key, _ = command
    lock, _ = state.store.read(key)
    if isinstance(lock, list) and len(lock) == 2:
        _, holder_token = lock  # a held lock reads as [holder, token]
        return ["release", key, holder_token]
    return command


def respond_early(state: State, reference: Reference, entry: Entry) -> bool:
    """Respond to a dequeue before its entry is committed, if that bug is active. Returns whether it did."""
    if entry.command is None or entry.command[0] != "dequeue" or not state.has_bug("dequeue-outside-log"):
        return False
    _, key = entry.command
    queue, _ = state.store.read(key)
    if not isinstance(queue, list) or not queue:
        return False
    responses.send_value(state, reference, "ok", queue[0], entry.version())
    return True
