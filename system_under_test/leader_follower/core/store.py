"""The replicated state machine, to which every node applies the log in order.

>>> store = StateMachine()
>>> store.apply(Entry(1, 1, ["write", "x", 5]))
CommandResult(error=None, value=5, version=(1, 1))
>>> store.apply(Entry(1, 2, ["cas", "x", 4, 6]))
CommandResult(error='mismatch', value=5, version=(1, 1))
>>> store.read("x"), store.applied
((5, (1, 1)), (1, 2))

Keys hold objects (`objects.py`). A key that was never written reads as None, of version (0, 0). Every operation is
decided here, when its entry is applied. So all nodes get the same result, and the value in a rejection was current at
that position of the log.

A transaction is one entry, so it is isolated and atomic: if one part is rejected, none takes effect.

`dump` and `load` serialize the whole state, including the sessions:

>>> other = StateMachine()
>>> other.load(store.dump())
>>> other.read("x"), other.applied
((5, (1, 1)), (1, 2))
"""

from __future__ import annotations

import json
from typing import Any

from .commands import CHANGES, COMPARISONS
from .messages import NO_VERSION, Command, Entry, Version
from .objects import OperationRejected, StoredObject, apply_operation, kind_of, type_tagged
from .sessions import CommandResult, SessionTable

RESPONSE_BYTES_MAX = 768 * 1024
"""The most that a transaction may have read, as JSON, so that its response fits into a frame."""
TRANSACTION_WRITES = {"w": "write", "append": "append"}
"""The parts of a transaction that write, and the operation that each performs."""


Objects = dict[tuple[str, Any], StoredObject]
"""Objects by `type_tagged(key)`."""


class StateMachine:
    """The objects by key, and the client sessions. Every command is deterministic, so equal logs give equal states."""

    def __init__(self) -> None:
        self._objects: Objects = {}
        self.sessions = SessionTable()
        self.applied: Version = NO_VERSION
        """Version of the last applied entry."""
        self.tears_transactions = False
        """A seeded bug: the last key that a transaction wrote changes only after the next entry."""
        self._delayed_writes: Objects = {}

    def read(self, key: Any) -> tuple[Any, Version]:
        """Return the key's value, and the version of the entry that changed it last."""
        stored = self._objects.get(type_tagged(key))
        if stored is None:
            return None, NO_VERSION
        return stored.render(), stored.version

    def apply(self, entry: Entry) -> CommandResult:
        """Apply the next entry of the log."""
        assert entry.index == self.applied[1] + 1, f"entry {entry.index} applied after {self.applied}"
        self.applied = entry.version()
        delayed_writes = self._delayed_writes
        self._delayed_writes = {}
        result = self._recall_or_decide(entry)
        self._objects.update(delayed_writes)
        return result

    def _recall_or_decide(self, entry: Entry) -> CommandResult:
        """Execute the entry's command, unless it is a retry whose result the session remembers."""
        if entry.command is None or entry.command[0] != "once":
            return self._decide(entry.command)
        _, session, number, command = entry.command
        result = self.sessions.recall(session, number)
        if result is None:
            result = self._decide(command)
            self.sessions.remember(session, number, result)
        return result

    def dump(self) -> dict[str, Any]:
        """Serialize the whole state to JSON data. Equal states give equal data."""
        objects = []
        for tagged_key in sorted(self._objects):
            _, key = tagged_key
            objects.append([key, *self._objects[tagged_key].dump()])
        return {"applied": list(self.applied), "objects": objects, "sessions": self.sessions.dump()}

    def load(self, data: dict[str, Any]) -> None:
        """Restore the state from the result of `dump`."""
        generation, index = data["applied"]
        self.applied = (generation, index)
        self._objects = {type_tagged(key): StoredObject.load(parts) for key, *parts in data["objects"]}
        self.sessions.load(data["sessions"])

    def _decide(self, command: Command) -> CommandResult:
        """Execute the command of the entry at `self.applied`."""
        if command is None or command[0] in CHANGES:
            return CommandResult(error=None, value=None, version=NO_VERSION)
        f, key, *arguments = command
        if f == "txn":
            return self._transact(arguments[0])
        if f == "open":
            _, session = self.applied  # the entry's index is the session's id
            self.sessions.open(session)
            return CommandResult(error=None, value=session, version=self.applied)
        if f == "delete":
            self._objects[type_tagged(key)] = StoredObject(version=self.applied)
            return CommandResult(error=None, value=None, version=self.applied)
        try:
            value = _apply_to_key(self._objects, f, key, arguments, self.applied)
        except OperationRejected as rejection:
            stored = self._objects.get(type_tagged(key))
            seen_version = NO_VERSION if stored is None else stored.version
            return CommandResult(error=rejection.error, value=rejection.value, version=seen_version)
        return CommandResult(error=None, value=value, version=self.applied)

    def _transact(self, parts: list[list[Any]]) -> CommandResult:
        """Run all parts on copies of the objects that they write, and keep the copies if no part was rejected."""
        staged: Objects = {}
        for f, key, _ in parts:
            tagged_key = type_tagged(key)
            if f in TRANSACTION_WRITES and tagged_key in self._objects and tagged_key not in staged:
                staged[tagged_key] = self._objects[tagged_key].copy()
        try:
            results = [self._run_part(part, staged) for part in parts]
            if len(json.dumps(results, separators=(",", ":"))) > RESPONSE_BYTES_MAX:
                raise OperationRejected("too-large")
        except OperationRejected as rejection:
            return CommandResult(error=rejection.error, value=None, version=self.applied)
        if self.tears_transactions and len(staged) > 1:
            last_key, last_object = staged.popitem()
            self._delayed_writes = {last_key: last_object}
        self._objects.update(staged)
        return CommandResult(error=None, value=results, version=self.applied)

    def _run_part(self, part: list[Any], staged: Objects) -> list[Any]:
        """Run one part of a transaction, and return it with its result. Writes go to `staged`, and reads see them."""
        f, key, value = part
        if f == "r":
            tagged_key = type_tagged(key)
            stored = staged.get(tagged_key) or self._objects.get(tagged_key)
            value = None if stored is None else stored.render()
        elif f in ("rr", "rp"):
            value = _scan(self._objects | staged, f, query=key)
        else:
            _apply_to_key(staged, TRANSACTION_WRITES[f], key, [value], self.applied)
        return [f, key, value]


def _scan(objects: Objects, f: str, query: list[Any]) -> dict[str, Any]:
    """Return the values of the string keys in a range ("rr"), or of those that match a predicate ("rp")."""
    values = {key: objects[tag, key].render() for tag, key in sorted(objects) if isinstance(key, str)}
    if f == "rr":
        first_key, last_key = query
        return {key: value for key, value in values.items() if value is not None and first_key <= key <= last_key}
    sign, bound = query
    compare = COMPARISONS[sign]
    return {key: value for key, value in values.items() if type(value) in (int, float) and compare(value, bound)}


def _apply_to_key(objects: Objects, f: str, key: Any, arguments: list[Any], version: Version) -> Any:
    """Apply one operation to one key. If it raises OperationRejected, `objects` is unchanged."""
    tagged_key = type_tagged(key)
    kind = kind_of(f)
    target = objects.get(tagged_key)
    if target is None or (target.kind != kind and target.is_null()):
        target = StoredObject(kind)
    if target.kind != kind:
        raise OperationRejected("wrong-type")
    _, index = version
    value = apply_operation(target, f, arguments, index)
    target.version = version
    objects[tagged_key] = target
    return value
