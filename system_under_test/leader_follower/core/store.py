"""The replicated state machine, to which every node applies the log in order.

>>> store = StateMachine()
>>> store.apply(Entry(1, 1, ["write", "x", 5]))
CommandResult(error=None, value=5, version=(1, 1))
>>> store.apply(Entry(1, 2, ["cas", "x", 4, 6]))
CommandResult(error='mismatch', value=5, version=(1, 1))
>>> store.read("x"), store.applied
((5, (1, 1)), (1, 2))

Keys hold objects (`objects.py`). A key that was never written reads as None, of version (0, 0). Every operation is
decided here, when its entry is applied. So all nodes get the same result, and the value in a refusal was current at
that position of the log.

A transaction is one entry, so it is isolated and atomic: if one part is refused, none takes effect.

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
from .messages import NOTHING, Command, Entry, Version
from .objects import Object, OperationRefused, change, kind_of, type_tagged
from .sessions import CommandResult, SessionTable

ANSWER_BYTES_MAX = 768 * 1024
"""The most that a transaction may have read, as JSON, so that its answer fits into a frame."""
MICRO_WRITES = {"w": "write", "append": "append"}

Objects = dict[tuple[str, Any], Object]


class StateMachine:
    """Objects by key, and sessions."""

    def __init__(self) -> None:
        self._objects: Objects = {}
        self.sessions = SessionTable()
        self.applied: Version = NOTHING
        """Version of the last applied entry."""
        self.tears_transactions = False
        """A planted bug: the last key that a transaction wrote changes only after the next entry."""
        self._late: Objects = {}

    def read(self, key: Any) -> tuple[Any, Version]:
        """The key's value, and the entry that changed it last."""
        stored = self._objects.get(type_tagged(key))
        return (None, NOTHING) if stored is None else (stored.render(), stored.version)

    def apply(self, entry: Entry) -> CommandResult:
        """Apply the next entry of the log."""
        assert entry.index == self.applied[1] + 1, f"entry {entry.index} applied after {self.applied}"
        self.applied = entry.version()
        late = self._late
        self._late = {}
        outcome = self._recall_or_decide(entry)
        self._objects.update(late)
        return outcome

    def _recall_or_decide(self, entry: Entry) -> CommandResult:
        if entry.command is None or entry.command[0] != "once":
            return self._decide(entry.command)
        _, session, number, command = entry.command
        outcome = self.sessions.recall(session, number)
        if outcome is None:
            outcome = self._decide(command)
            self.sessions.remember(session, number, outcome)
        return outcome

    def dump(self) -> dict[str, Any]:
        """The whole state as JSON-able data; equal states give equal data."""
        return {
            "applied": list(self.applied),
            "objects": [[name[1], *self._objects[name].dump()] for name in sorted(self._objects)],
            "sessions": self.sessions.dump(),
        }

    def load(self, data: dict[str, Any]) -> None:
        """Restore the state from the result of `dump`."""
        generation, index = data["applied"]
        self.applied = (generation, index)
        self._objects = {type_tagged(key): Object.load(parts) for key, *parts in data["objects"]}
        self.sessions.load(data["sessions"])

    def _decide(self, command: Command) -> CommandResult:
        """Execute the command of the entry at `self.applied`."""
        if command is None or command[0] in CHANGES:
            return CommandResult(None, None, NOTHING)
        f, key, *arguments = command
        if f == "txn":
            return self._transact(arguments[0])
        if f == "open":
            self.sessions.open(self.applied[1])
            return CommandResult(None, self.applied[1], self.applied)
        if f == "delete":
            self._objects[type_tagged(key)] = Object(version=self.applied)
            return CommandResult(None, None, self.applied)
        try:
            return CommandResult(None, _apply_to_key(self._objects, f, key, arguments, self.applied), self.applied)
        except OperationRefused as refusal:
            stored = self._objects.get(type_tagged(key))
            return CommandResult(refusal.error, refusal.value, NOTHING if stored is None else stored.version)

    def _transact(self, parts: list[list[Any]]) -> CommandResult:
        """Run all parts on copies of the objects, and keep the copies if no part was refused."""
        written = dict.fromkeys(type_tagged(key) for f, key, _ in parts if f in MICRO_WRITES)
        staged = {name: self._objects[name].copy() for name in written if name in self._objects}
        results = []
        try:
            for f, key, value in parts:
                if f == "r":
                    stored = (staged if type_tagged(key) in written else self._objects).get(type_tagged(key))
                    results.append([f, key, None if stored is None else stored.render()])
                elif f in ("rr", "rp"):
                    results.append([f, key, _scan(self._objects | staged, f, key)])
                else:
                    _apply_to_key(staged, MICRO_WRITES[f], key, [value], self.applied)
                    results.append([f, key, value])
            if len(json.dumps(results, separators=(",", ":"))) > ANSWER_BYTES_MAX:
                raise OperationRefused("too-large")
        except OperationRefused as refusal:
            return CommandResult(refusal.error, None, self.applied)
        if self.tears_transactions and len(staged) > 1:
            self._late = dict([staged.popitem()])
        self._objects.update(staged)
        return CommandResult(None, results, self.applied)


def _scan(objects: Objects, f: str, query: list[Any]) -> dict[str, Any]:
    """Return the values of the string keys in a range ("rr"), or of those that match a predicate ("rp")."""
    rows = [(name[1], objects[name].render()) for name in sorted(objects) if isinstance(name[1], str)]
    if f == "rr":
        return {key: value for key, value in rows if value is not None and query[0] <= key <= query[1]}
    compare = COMPARISONS[query[0]]
    return {key: value for key, value in rows if type(value) in (int, float) and compare(value, query[1])}


def _apply_to_key(objects: Objects, f: str, key: Any, arguments: list[Any], version: Version) -> Any:
    """Apply one operation to one key. If it raises OperationRefused, `objects` is unchanged."""
    name = type_tagged(key)
    kind = kind_of(f)
    target = objects.get(name)
    if target is None or (target.kind != kind and target.is_null()):
        target = Object(kind)
    if target.kind != kind:
        raise OperationRefused("wrong-type")
    value = change(target, f, arguments, version[1])
    target.version = version
    objects[name] = target
    return value
