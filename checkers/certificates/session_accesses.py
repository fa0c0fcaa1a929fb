"""Splits operations into reads and writes of objects, and says which writes can produce the value of a read.

A read reflects a *source*, which is a write that overwrites the object or else the initial value, and then *updates*:
appends to a list or a string, or additions to a set or a counter. Applying them must give its value.

A certificate names an access by the index of its invocation, plus PART times its position in the operation:

    transaction    each micro-operation. Only the last overwrite of a key counts. A read must end with the earlier
                   writes of its transaction, which are then removed from it
    increment      the addition, and a read of the count that it returned, unless all return only their argument
    read of a set  the elements that are added once and otherwise unused, and then each other element, in the order of
                   their first use. Such an element is an object of its own, which is true while it is in the set.
                   An add or remove that returned false only reads it
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates.accesses import TracedAccess, trace_register
from splitbrain.checkers.certificates.events import NEVER, Operation, by_key, cache_latest, group, json_of, operations
from splitbrain.checkers.certificates.registers import effect_of
from splitbrain.history import History
from splitbrain.history.header import get_initial

PART: Final = 10**10
_SETS: Final = ("set", "set-full", "grow-set", "set-final", "eventual-set")
_COUNTERS: Final = ("counter", "counter-bounds", "eventual-counter")
_LISTS: Final = ("list", "log", "transactions", "list-append", "rw-register", "long-fork", "multi-register")


@dataclass(eq=False, slots=True)
class Access(TracedAccess):
    """A read or write of the object `key`, which is or belongs to the key `scope` of the history.

    Attributes:
        content, initial: What it read or wrote, and the initial value of its object.
        fate: Why it is left out: "aborted-read" or "intermediate-read" for a write, after the anomaly of reading it,
            and "internal-read" for a read that contradicts its transaction.
    """

    name: int = 0
    scope: bytes = b""
    content: Any = None
    initial: Any = None
    is_update: bool = False
    fate: str = ""

    @property
    def must_report_version(self) -> bool:
        """Whether it needs a version. Writes, and reads of the initial value, do not."""
        return self.operation.version is not None or not (self.wrote or (self.traced and self.source is None))


class Reflection(NamedTuple):
    """The writes that a read reflects. A source of None is the initial value."""

    source: Access | None
    updates: Sequence[Access] = ()

    @property
    def writes(self) -> Sequence[Access]:
        return self.updates if self.source is None else [self.source, *self.updates]


class SessionAccesses:
    """All reads and writes of a history.

    Attributes:
        by_name, left_out: The accesses that count, and those with a `fate`.
        versioned: The objects whose versions are consistent. The writes of others have no version.
        is_counter, is_set, is_string: The type of the objects that have updates, if they are not lists.
    """

    def __init__(self, history: History) -> None:
        model = history.header.model
        self.timed = history.header.order != "session"
        self.is_counter = model in _COUNTERS
        self.is_set = model in _SETS
        self.is_string = model == "kv"
        self.shows_order = not self.is_counter and not self.is_set
        self._is_register = self.shows_order and model not in _LISTS
        split = _split_set if self.is_set else _split_counter if self.is_counter else _split_transactions
        accesses = list(with_deadline_checks((_split_registers if self._is_register else split)(history)))
        self.by_name = {access.name: access for access in accesses if not access.fate}
        self.left_out = {access.name: access for access in accesses if access.fate}
        self.by_key = by_key(self.by_name.values())
        writes = [access for access in self.by_name.values() if access.wrote]
        self._writes_of = group(((write.key, write.is_update, write.value), write) for write in writes)
        self._updates = by_key(write for write in writes if write.is_update)
        self._overwrites = by_key(write for write in writes if not write.is_update)
        self._of_operation = group((access.invoke, access) for access in accesses if self.is_set)
        deleted = {op.key for op in operations(history) if op.f == "delete"}
        self.versioned = {key for key in self.by_key.keys() - deleted if self._trace_versions(key)}
        for write in writes:
            if write.key not in self.versioned:
                write.version = None

    def _trace_versions(self, key: bytes) -> bool:
        accesses = self.by_key[key]
        has_any = any(access.version for access in accesses) or all(access.response == NEVER for access in accesses)
        if not self._is_register or key in self._updates or not has_any:
            return False
        return trace_register(accesses, json_of(accesses[0].initial), timed=self.timed)

    def is_register(self, key: bytes) -> bool:
        """Whether the values of an object are only compared, and never taken apart."""
        if self.is_set:
            return bool(self.by_key[key][0].scope != key)
        return key not in self._updates and (self._is_register or key in self._overwrites)

    def list_parts(self, read: Access) -> Sequence[Access]:
        """The reads that see the same writes as this one: all parts of a read of a set."""
        return self._of_operation[read.invoke] if self.is_set else [read]

    def list_own_increments(self, read: Access) -> tuple[Access, ...]:
        """The increment that returned a count, which it must reflect; () for an ordinary read."""
        own = self.by_name.get(read.invoke, read)
        return (own,) if own.wrote else ()

    def is_in_time(self, write: Access, read: Access) -> bool:
        """Whether a write had begun when a read ended. Only an increment can be seen by its own operation."""
        if write.operation is read.operation:
            return self.is_counter
        return not self.timed or write.invoke < read.response

    def produces(self, reflection: Reflection, read: Access) -> bool:
        """Whether these writes are available to a read, and give its value."""
        source, updates = reflection
        if not all(
            write.wrote and write.key == read.key and self.is_in_time(write, read) for write in reflection.writes
        ):
            return False
        if (source and source.is_update) or len({write for write in updates if write.is_update}) < len(updates):
            return False
        start = read.initial if source is None else source.content
        if read.key in self.versioned:
            if read.traced:
                return source is read.source
            if source is not None and source.must_report_version:
                return False
        if self.is_register(read.key):
            return json_of(start) == read.value
        if self.is_counter:
            if not set(self.list_own_increments(read)) <= set(updates):
                return False
            return bool((start or 0) + sum(write.content for write in updates) == (read.content or 0))
        if self.is_set:
            return {write.value for write in updates} == set(self._split(read.content))
        return self._split(read.content) == self._split(start) + [
            unit for write in updates for unit in self._add(write)
        ]

    def _split(self, value: Any) -> list[Any]:
        """The characters or elements of a value. One of another type is a single unit that no update has."""
        if value is None or isinstance(value, str if self.is_string else list):
            return list(value or ()) if self.is_string else [json_of(element) for element in value or ()]
        return [(json_of(value),)]

    def _add(self, update: Access) -> list[Any]:
        return list(update.content) if self.is_string else [update.value]

    def list_reflections(self, read: Access) -> Iterator[Reflection]:
        """Yield every choice of writes that `produces` the value of a read."""
        if self.is_register(read.key):
            choices = map(Reflection, [*self._writes_of.get((read.key, False, read.value), ()), None])
            return (choice for choice in choices if self.produces(choice, read))
        return self._list_sums(read) if self.is_counter else self._list_sequences(read)

    def _list_sums(self, read: Access) -> Iterator[Reflection]:
        own = self.list_own_increments(read)
        writes = [
            write for write in self._updates.get(read.key, ()) if self.is_in_time(write, read) and write not in own
        ]
        left = (read.content or 0) - (read.initial or 0) - sum(write.content for write in own)
        stack = [(0, left, sum(write.content for write in writes), own)]
        while stack:
            check_deadline()
            position, left, available, chosen = stack.pop()
            if left == 0:
                yield Reflection(None, chosen)
            elif 0 < left <= available:
                write = writes[position]
                stack.append((position + 1, left, available - write.content, chosen))
                stack.append((position + 1, left - write.content, available - write.content, (*chosen, write)))

    def _list_sequences(self, read: Access) -> Iterator[Reflection]:
        units = self._split(read.content)
        if self.is_set:
            units = sorted(set(units))
        for source in (None, *self._overwrites.get(read.key, ())):
            start = self._split(read.initial if source is None else source.content)
            if units[: len(start)] != start or not (source is None or self.is_in_time(source, read)):
                continue
            stack: list[tuple[int, tuple[Access, ...]]] = [(len(start), ())]
            while stack:
                check_deadline()
                position, chosen = stack.pop()
                if position == len(units):
                    yield Reflection(source, chosen)
                    continue
                if self.is_string:
                    text = read.content if isinstance(read.content, str) else ""
                    fitting = [write for write in self._updates[read.key] if text.startswith(write.content, position)]
                else:
                    fitting = self._writes_of.get((read.key, True, units[position]), [])
                for write in fitting:
                    if write not in chosen and self.is_in_time(write, read):
                        stack.append((position + len(self._add(write)), (*chosen, write)))


session_accesses_of = cache_latest(SessionAccesses)


def _access(op: Operation, role: str, content: Any, initial: Any, part: int = 0, key: bytes = b"") -> Access:
    """Make a "read", an "overwrite" or an "update"."""
    return Access(
        operation=op,
        key=key or op.key,
        invoke=op.invoke,
        response=op.response,
        wrote=role != "read",
        value=json_of(content),
        version=op.version,
        name=op.invoke + part * PART,
        scope=key or op.key,
        content=content,
        initial=initial,
        is_update=role == "update",
        fate="aborted-read" if op.kind == "fail" and role != "read" else "",
    )


def _split_registers(history: History) -> Iterator[Access]:
    def normalize(value: Any) -> Any:
        return None if history.header.model == "kv" and value == "" else value

    initial = normalize(history.header.initial)
    for op in operations(history):
        if op.f in ("read", "get") and op.kind == "ok":
            yield _access(op, "read", normalize(op.result), initial)
        elif op.f in ("write", "put", "delete"):
            yield _access(op, "overwrite", None if op.f == "delete" else normalize(op.argument), initial)
        elif op.f == "append" and op.argument:
            yield _access(op, "update", op.argument, initial)
        elif op.f == "cas":
            effect = effect_of(op, history.header)
            if op.kind == "fail" and effect is not None and effect.sees is not None:
                yield _access(op, "read", normalize(msgspec.json.decode(effect.sees)), initial)
            else:
                yield _access(op, "overwrite", normalize(op.argument[1]), initial)


def _split_counter(history: History) -> Iterator[Access]:
    def has_count(op: Operation) -> bool:
        return op.f == "increment" and op.kind == "ok" and type(op.result) is int

    initial = history.header.initial
    return_counts = any(has_count(op) and json_of(op.result) != json_of(op.argument) for op in operations(history))
    for op in operations(history):
        if op.f != "read" and op.argument:
            yield _access(op, "update", op.argument, initial)
        if op.f == "read" and op.kind == "ok":
            yield _access(op, "read", op.result, initial)
        elif return_counts and has_count(op):
            yield _access(op, "read", op.result, initial, part=1)


def _split_set(history: History) -> Iterator[Access]:
    initial = [json_of(element) for element in history.header.initial or ()]
    for key, of_key in by_key(operations(history)).items():
        ops = [op for op in of_key if op.kind == "ok" or op.f in ("add", "remove")]
        unchanged = {op for op in ops if op.kind == "ok" and op.result is False and op.argument is not False}
        uses = [
            (json_of(op.argument), "contains" if op in unchanged else op.f)
            for op in ops
            if op.f != "read" and op.kind != "fail"
        ]
        uses_of = group([*((element, "initial") for element in initial), *uses])
        separate = dict.fromkeys(element for element, functions in uses_of.items() if functions != ["add"])
        for op in ops:
            of_elements = []
            if op.f == "read":
                found = {json_of(element): element for element in op.result or ()}
                yield _access(op, "read", [found[element] for element in found if element not in separate], None)
                of_elements = [("read", element in found, part, element) for part, element in enumerate(separate, 1)]
            elif op.f == "contains":
                of_elements = [("read", op.result, 0, json_of(op.argument))]
            elif op in unchanged:
                of_elements = [("read", op.f == "add", 0, json_of(op.argument))]
            elif json_of(op.argument) in separate:
                of_elements = [("overwrite", op.f == "add", 0, json_of(op.argument))]
            else:
                yield _access(op, "update", op.argument, None)
            for role, is_present, part, element in of_elements:
                access = _access(op, role, is_present, element in initial, part)
                access.key = key + b"\n" + element
                yield access


def _split_transactions(history: History) -> Iterator[Access]:
    for op in operations(history):
        value = op.result if op.kind == "ok" and op.f in ("txn", "read") else op.argument
        own_writes: dict[bytes, list[Access]] = {}  # by key, from the last overwrite on
        for part, (f, key, *rest) in enumerate(value if op.f == "txn" else [(op.f, op.begin.key, value)]):
            role = "read" if f in ("r", "read") else "update" if f == "append" else "overwrite"
            initial = get_initial(history.header.initial, key)
            access = _access(op, role, rest[0] if rest else None, initial, part, json_of(key))
            own = own_writes.setdefault(access.key, [])
            if role == "overwrite":
                for write in own:
                    write.fate = write.fate or "intermediate-read"
                own.clear()
            if access.wrote:
                own.append(access)
                yield access
            elif op.kind == "ok" and (not own or _remove_own_writes(access, own)):
                yield access


def _remove_own_writes(read: Access, own: Sequence[Access]) -> bool:
    """Remove the earlier writes of its transaction from a read. Returns False if nothing is left to check."""
    appended = [write.content for write in own if write.is_update]
    if not own[0].is_update:
        if appended and isinstance(own[0].content, list | None):
            is_right = read.value == json_of([*(own[0].content or ()), *appended])
        else:
            is_right = not appended and read.value == own[0].value
        if is_right:
            return False
    elif isinstance(read.content, list) and json_of(read.content[-len(appended) :]) == json_of(appended):
        read.content = read.content[: -len(appended)]
        read.value = json_of(read.content)
        return True
    read.fate = "internal-read"
    return True
