"""Reads the raw events of a history, for all verifiers; nothing here is shared with a checker.

    for op in operations(history):
        op.f, op.argument, op.kind, op.result

Time is the index of an event in the history. So `a.response < b.invoke` means that a ended before b began, and it is
never true of an indeterminate a. Certificates name an operation by the index of its invocation.

Verifiers compare keys and values as JSON text, in which 1, 1.0 and true differ.
"""

import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, TypeVar

import msgspec

from splitbrain.base.progress import with_progress
from splitbrain.history import History
from splitbrain.history.events import intern_strings
from splitbrain.history.op import NEMESIS, Op, Version, encode_canonical

NEVER: Final = (1 << 63) - 1
"""The response of an operation that may still take effect."""

json_of = encode_canonical
"""Encodes a value as JSON; equal values give equal text."""
_ENCODER: Final = msgspec.json.Encoder(order="deterministic")


def json_of_each(values: Sequence[Any]) -> list[bytes]:
    """Apply `json_of` to each value. For a long list, this is several times faster than a loop.

    >>> json_of_each([1, 1.0, "two\\nlines"])
    [b'1', b'1.0', b'"two\\\\nlines"']
    """
    try:
        return _ENCODER.encode_lines(values).splitlines()
    except TypeError:  # a map whose keys aren't strings
        return [json_of(value) for value in values]


class Operation(msgspec.Struct, eq=False, gc=False):
    """A client's invocation and its completion.

    Attributes:
        begin, end: The two events; `end` is None if there was no response.
        invoke: Index of the first event.
        response: Index of the second event; NEVER if the operation is indeterminate.
        kind: ok, fail or info. An operation without a response is info.
        session: The process, unless the history names a session.
        argument, result: The values in the request and in the response.
        version: The version in the response, unless the operation is indeterminate.
        error: For a failed operation, its error up to the first colon.
    """

    begin: Op
    invoke: int
    session: Any
    f: str
    key: bytes
    argument: Any
    end: Op | None = None
    response: int = NEVER
    kind: str = "info"
    result: Any = None
    version: Version | None = None
    error: str = ""

    @property
    def found_nothing(self) -> bool:
        """Whether it found a queue or stack empty: it returned null, or failed with "empty"."""
        return self.error == "empty" or (self.kind == "ok" and self.result is None)

    @property
    def is_marked_final(self) -> bool:
        """Whether its invocation or its completion marks it as a final read."""
        return bool(self.begin.final or (self.end is not None and self.end.final))


T = TypeVar("T")
_caches: dict[object, list[Any]] = {}  # by cached function


def cache_latest(read: Callable[[History], T]) -> Callable[[History], T]:
    """Cache a function's result for the latest history, since several verdicts are about the same history."""
    cache: list[tuple[weakref.ref[History], T]] = []  # at most one entry

    def reader(history: History) -> T:
        for reference, result in cache:
            if reference() is history:
                return result
        result = read(history)
        # The result is large, so it is dropped together with its history.
        reference = weakref.ref(history, lambda _: cache.clear())
        cache[:] = [(reference, result)]
        return result

    _caches[reader] = cache
    return reader


def clear_caches(keep: object = None) -> None:
    """Free the results that `cache_latest` holds, except that of the function `keep`."""
    for reader, cache in _caches.items():
        if reader is not keep:
            cache.clear()


@cache_latest
def operations(history: History) -> Sequence[Operation]:
    """All client operations, in order of invocation."""
    ops = stream_operations(history)
    is_run = bool(history.header.plan)  # a long file is checked by key instead, if memory is short
    return sorted(_share_strings(ops) if is_run else ops, key=attrgetter("invoke"))


def _share_strings(ops: Iterable[Operation]) -> Iterator[Operation]:
    keys: dict[bytes, bytes] = {}
    for op in ops:
        op.f = intern_strings(op.begin).f
        op.key = keys.setdefault(op.key, op.key)
        if op.end is not None:
            intern_strings(op.end)
        yield op


def stream_operations(history: History) -> Iterator[Operation]:
    """Yield each client operation when it completes, and then the pending ones. Only those are kept in memory."""
    pending_by_process: dict[Any, Operation] = {}
    for event in with_progress("verifying the certificate", history.events):
        if event.type == "invoke" and event.process != NEMESIS:
            if event.process in pending_by_process:
                yield pending_by_process[event.process]
            session = event.process if event.session is None else event.session
            key = b"null" if event.key is None else json_of(event.key)
            # This runs once per operation, and positional arguments are faster than keywords.
            pending_by_process[event.process] = Operation(event, event.index, session, event.f, key, event.value)
            continue
        op = pending_by_process.pop(event.process, None)
        if op is None:
            continue  # an event of the nemesis
        op.end = event
        op.kind = event.type
        op.result = event.value
        if event.type != "info":
            op.response = event.index
            op.version = event.version
        if event.type == "fail":
            op.error = (event.error or "").partition(":")[0]
        yield op
    yield from pending_by_process.values()


def select(ops: Iterable[Operation], *fs: str, kinds: Sequence[str] = ("ok", "info")) -> list[Operation]:
    """The operations with one of the functions `fs` and one of the outcomes `kinds`."""
    return [op for op in ops if op.f in fs and op.kind in kinds]


def timeline(ops: Iterable[Any]) -> list[tuple[int, Any]]:
    """(event index, operation) for every invocation and every response, in order."""
    events = []
    for op in ops:
        events.append((op.invoke, op))
        if op.response != NEVER:
            events.append((op.response, op))
    return sorted(events, key=lambda event: event[0])


def group(pairs: Iterable[tuple[Any, T]]) -> dict[Any, list[T]]:
    """Collect (label, item) pairs into a list of items for each label."""
    groups: dict[Any, list[T]] = {}
    for label, item in pairs:
        groups.setdefault(label, []).append(item)
    return groups


def by_key(items: Iterable[Any]) -> dict[bytes, list[Any]]:
    """Group operations or accesses by the JSON text of their key."""
    return group((item.key, item) for item in items)


def entries(certificate: Mapping[str, Any], name: str) -> dict[bytes, Any]:
    """For each key of a certificate, the field `name` of its entry, or None if the field is missing."""
    return {json_of(entry.get("key")): entry.get(name) for entry in certificate.get("keys", ())}
