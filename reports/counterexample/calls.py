"""Reads one client operation from the history's columns, and describes it in the present tense.

p5 writes 1543 to k8, acknowledged by n2.
p5 reads k8 from n4: not found.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final, NamedTuple

import msgspec

from splitbrain.base.words import join_words, shorten_message
from splitbrain.formats.outcomes import NO_RESPONSE
from splitbrain.formats.validate import is_pair
from splitbrain.history import Operations
from splitbrain.history.op import Version, process_name
from splitbrain.history.operations import FAIL, NEVER
from splitbrain.history.scans import SCANS
from splitbrain.reports.counterexample.delivery import describe_operation, describe_revision
from splitbrain.reports.rows import read_status
from splitbrain.reports.text import (
    LABEL_LIMIT,
    WORD_LIMIT,
    format_json,
    format_key,
    format_name,
    format_value,
    sanitize,
)

VALUE_MAX: Final = 30
ERROR_MAX: Final = 80
LABEL_MAX: Final = 20
MICRO_OPS_MAX: Final = 2
"""How many micro-operations of a transaction a sentence names, unless it is known which keys matter."""
RELEVANT_MICRO_OPS_MAX: Final = 5
"""With more micro-operations on the keys that matter, a sentence leaves out repeated accesses."""
KEY_READS: Final = frozenset({"read", "get", "r", "rr", "rp"})
"""Operations and micro-operations that only look up keys. Unlike `history.functions.READS`, omits queues and logs."""
_ON_KEYS: Final = frozenset({"read", "read-at", "write", "cas", "get", "put", "delete", "append"})
"""Operations whose key is called a key, and not a queue or a lock."""
_CHANGE_PHRASES: Final = {  # what the client does, and where
    "write": ("writes {value}", " to {key}"),
    "put": ("writes {value}", " to {key}"),
    "append": ("appends {value}", " to {key}"),
    "add": ("adds {value}", " to {key}"),
    "remove": ("removes {value}", " from {key}"),
    "enqueue": ("enqueues {value}", " to {key}"),
    "push": ("pushes {value}", " onto {key}"),
    "increment": ("adds {value}", " to {key}"),
    "release": ("releases lock", " {key} with token {value}"),
}


class ClientCall(msgspec.Struct, frozen=True):
    """One client operation, with its invocation and its completion in one record.

    Attributes:
        row: Its row in `Operations`.
        index: The index of its invocation event.
        end: The index of its completion event; None if there is none.
        response: The index of the event by which it had certainly ended; NEVER if it is indeterminate.
        argument, result: The values of the invocation and of the completion.
        status: "ok", "fail", "info" or "running".
        node: The node that it was sent to; "" if that is unknown.
        start_ns, stop_ns: None if the history has no times. An indeterminate operation has no `stop_ns`.
        version: The (generation, log index) that the system reported, if any.
        error: The error of an operation that failed; else "".
        duplicate: The element that it read too often, if that is the anomaly.
    """

    row: int
    index: int
    end: int | None
    response: int
    process: Any
    f: str
    key: Any
    argument: Any
    result: Any
    status: str
    node: str
    start_ns: int | None
    stop_ns: int | None
    version: Version | None
    error: str
    duplicate: Any = None

    @property
    def client(self) -> str:
        """The client's display name, such as "p5"."""
        return sanitize(process_name(self.process), limit=12)

    @property
    def response_ns(self) -> int:
        """When it completed; without a response, when it was sent."""
        return self.stop_ns or self.start_ns or 0

    @property
    def observed(self) -> Any:
        """The value that a read returned, or that a successful cas replaced; None for any other operation."""
        if self.f == "cas" and self.status == "ok" and is_pair(self.argument):
            return self.argument[0]
        return self.result if self.f in ("read", "get") else None

    @property
    def is_read(self) -> bool:
        """Whether it is read-only. A transaction is if all its micro-operations are."""
        if self.f == "txn" and isinstance(self.argument, list):
            return all(
                micro_op[0] in KEY_READS for micro_op in self.argument if isinstance(micro_op, list) and micro_op
            )
        return self.f in KEY_READS

    @property
    def is_indeterminate(self) -> bool:
        """Whether it is unknown if it took effect."""
        return self.status not in ("ok", "fail")

    @property
    def is_doubtful_failure(self) -> bool:
        """Whether it is recorded as failed, with an error such as a timeout."""
        return NO_RESPONSE.search(self.error) is not None

    def overlaps(self, other: ClientCall) -> bool:
        """Whether neither operation had certainly ended when the other began."""
        return self.index < other.response and other.index < self.response


def read_call(operations: Operations, row: int) -> ClientCall:
    """Gather one row of the history's columns into a record."""
    node = operations.names[operations.node.item(row)]
    response = operations.response.item(row)
    version = (operations.generation.item(row), operations.log_index.item(row))
    return ClientCall(
        row=row,
        index=operations.invoke.item(row),
        end=_none_if_negative(operations.completion.item(row)),
        response=response,
        process=operations.names[operations.process.item(row)],
        f=operations.fs[operations.f.item(row)],
        key=operations.keys[operations.key.item(row)],
        argument=operations.values[operations.argument.item(row)],
        result=operations.values[operations.result.item(row)],
        status=read_status(operations, row),
        node="" if node is None else sanitize(str(node), LABEL_LIMIT),
        start_ns=_none_if_negative(operations.invoke_ns.item(row)),
        stop_ns=None if response == NEVER else _none_if_negative(operations.response_ns.item(row)),
        version=version if min(version) >= 0 else None,
        error=_read_error(operations, row),
    )


def _read_error(operations: Operations, row: int) -> str:
    if operations.status.item(row) != FAIL:
        return ""
    if operations.error is None:
        error = operations.events[operations.completion.item(row)].error
    else:
        error = operations.errors[operations.error.item(row)]
    return sanitize(shorten_message(str(error), ERROR_MAX)) if error else ""


def _none_if_negative(number: int) -> int | None:
    """The columns mark a missing number with a negative one."""
    return None if number < 0 else number


def format_call_value(value: Any, duplicate: Any = None) -> str:
    """Format a value for a sentence. A long list is shortened to its last elements, or to copies of `duplicate`."""
    if value is None:
        return "nothing"
    if isinstance(value, list | tuple) and len(format_json(value)) > VALUE_MAX:
        if duplicate is not None and value.count(duplicate) > 1:
            copy = format_value(duplicate, 12)
            return f"[… {copy} … {copy} …]"
        last_elements = ", ".join(format_value(element, 12) for element in value[-3:])
        return f"[… {last_elements}]"
    return format_value(value, VALUE_MAX)


def label_call(call: ClientCall, missing: str = "") -> str:
    """Name an operation in a few words, for a picture: "write 1543", "read: nothing".

    Args:
        missing: The element that a list or a set should have shown, and did not: "read: no 1543".
    """
    if missing and isinstance(call.result, list | tuple) and call.f in ("read", "txn"):
        return f"read: no {missing}"
    if call.f == "txn":
        return "transaction"
    if action := describe_operation(call.f, call.argument, call.result):
        return call.f if len(action) > LABEL_MAX else action
    if call.f in ("read", "get"):
        return f"read: {format_call_value(call.result, call.duplicate)}" if call.status == "ok" else "read"
    if call.f == "cas" and _has_length(call.argument, 2):
        return f"CAS {'→'.join(map(format_call_value, call.argument))}"
    if call.f == "write" and call.argument is None and call.key is not None:
        return "delete"
    label = sanitize(call.f, WORD_LIMIT)
    if call.argument is not None and call.f != "acquire":
        label += f" {format_call_value(call.argument)}"
    if call.status == "ok" and call.result not in (None, call.argument):
        label += f": {format_call_value(call.result)}"
    return label


# ── sentences ────────────────────────────────────────────────────────────────────────────────────────────────────────


class _Predicate(NamedTuple):
    """A sentence without its subject, such as `writes 5 to k1` and `, acknowledged by n2.`.

    The two parts are separate because a counterexample may replace the outcome with what is wrong about it.
    """

    action: str
    outcome: str = "."


def describe_call(call: ClientCall, ending: str = "", name: str = "", keys: Collection[Any] = ()) -> str:
    """Describe an operation and its outcome.

    Args:
        ending: Replaces the description of the outcome. It begins with its own punctuation.
        name: The subject, such as "T1" for a transaction. By default it is the client.
        keys: For a transaction or a drain, the keys to mention.
    """
    if not ending and call.status == "ok" and call.version:
        _, revision = call.version
        ending = describe_revision(call.f, call.result, revision)
    predicate = _build_predicate(call, keys)
    return f"{name or call.client} {predicate.action}{ending or predicate.outcome}"


def _build_predicate(call: ClientCall, keys: Collection[Any]) -> _Predicate:
    if action := describe_operation(call.f, call.argument, call.result, keys):  # on a log or a watch stream
        if call.status == "ok" and call.f not in ("send", "txn"):
            return _Predicate(action)
        return _Predicate(action, _describe_outcome(call))
    if call.f == "txn" and isinstance(call.argument, list):
        if call.is_read and call.status == "ok":
            return _Predicate(_describe_micro_ops(call, keys))
        return _Predicate(_describe_micro_ops(call, keys), _describe_outcome(call))

    key = _name_object(call)
    is_delete = call.f == "delete" or (call.f == "write" and call.argument is None)
    if is_delete and key:
        return _Predicate(f"deletes {key}", _describe_outcome(call))
    if call.f == "read-at":
        return _describe_read(call, f"{key} as of revision {call.argument}")
    if call.f in ("read", "get"):
        return _describe_read(call, key)
    if call.f == "cas" and _has_length(call.argument, 2):
        return _describe_cas(call, key)
    if call.f == "transfer" and isinstance(call.argument, dict) and call.argument.keys() == {"from", "to", "amount"}:
        amount, source, destination = (format_call_value(call.argument[name]) for name in ("amount", "from", "to"))
        return _Predicate(f"transfers {amount} from {source} to {destination}", _describe_outcome(call))
    if call.f == "acquire" and not call.is_indeterminate:
        return _describe_acquire(call, key)
    if call.f in _CHANGE_PHRASES and call.argument is not None:
        return _describe_change(call, key)
    return _describe_retrieval(call, key) or _describe_unknown(call, key)


def _name_object(call: ClientCall) -> str:
    if call.key is None:
        return ""
    return format_key(call.key) if call.f in _ON_KEYS else format_name(call.key, 24)


def _describe_read(call: ClientCall, key: str) -> _Predicate:
    action = "reads" + _optional(" ", key) + _optional(" from ", call.node)
    if call.status != "ok":
        return _Predicate(action, _describe_outcome(call))
    if call.result is None:
        return _Predicate(action, ": not found.")
    return _Predicate(action, f": {format_call_value(call.result, call.duplicate)}.")


def _describe_cas(call: ClientCall, key: str) -> _Predicate:
    old, new = map(format_call_value, call.argument)
    action = f"CAS{_optional(' ', key)} {old}→{new}"
    if call.status == "fail" and _has_length(call.result, 3):  # [old, new, the value that it found]
        return _Predicate(action, f" fails: the current value is {format_call_value(call.result[2])}.")
    return _Predicate(action, _describe_outcome(call))


def _describe_acquire(call: ClientCall, key: str) -> _Predicate:
    lock = "lock" + _optional(" ", key)
    if call.status == "fail":
        return _Predicate(f"tries to acquire {lock}", ", but it is held.")
    action = f"acquires {lock}" + _optional(" from ", call.node)
    if call.result is None or call.result == call.argument:
        return _Predicate(action)
    return _Predicate(action, f", with token {format_call_value(call.result)}.")


def _describe_change(call: ClientCall, key: str) -> _Predicate:
    template, place = _CHANGE_PHRASES[call.f]
    if key or "{value}" in place:
        template += place
    action = template.format(value=format_call_value(call.argument), key=key)
    if call.f == "increment" and call.status == "ok" and isinstance(call.result, int):
        source = _optional(" from ", call.node)
        return _Predicate(action, f" and gets {format_call_value(call.result)}{source}.")
    return _Predicate(action, _describe_outcome(call))


def _describe_retrieval(call: ClientCall, key: str) -> _Predicate | None:
    """Describe what a client got from a set, a stack, a queue or a generator of ids; None for any other operation."""
    match call.f, call.status:
        case "contains", "ok":
            verb = "finds" if call.result else "does not find"
            return _Predicate(f"{verb} {format_call_value(call.argument)} in {key or 'the set'}")
        case "pop", "ok":
            return _Predicate(f"pops {format_call_value(call.result)} from {key or 'the stack'}")
        case "dequeue", "ok" if call.result is not None:
            return _Predicate(f"dequeues {format_call_value(call.result)} from {key or 'the queue'}")
        case "dequeue", "ok" | "fail":
            return _Predicate(f"finds {key or 'the queue'}", " empty.")
        case "generate", "ok":
            return _Predicate(f"gets {format_call_value(call.result)}" + _optional(" for ", key))
    return None


def _describe_unknown(call: ClientCall, key: str) -> _Predicate:
    """Describe an operation that has no specific wording."""
    action = f"invokes {sanitize(call.f, WORD_LIMIT)}"
    if call.argument is not None:
        action += f" {format_call_value(call.argument)}"
    action += _optional(" on ", key)
    if call.status == "ok" and call.result != call.argument:
        return _Predicate(action, f": {format_call_value(call.result)}.")
    return _Predicate(action, _describe_outcome(call))


def _describe_outcome(call: ClientCall) -> str:
    """Describe the outcome, as the end of a sentence."""
    if call.status == "ok" and call.f in ("add", "remove") and call.result is False and call.argument is not False:
        return ", which changes nothing."
    if call.status == "ok":
        return f", acknowledged{_optional(' by ', call.node)}."
    if call.status == "fail":
        failure = "aborts" if call.f == "txn" else "the operation fails"
        return f", but {failure}{_optional(': ', call.error.removesuffix('.'))}."
    return ", outcome unknown."


def _optional(prefix: str, name: str) -> str:
    """Return the name after its prefix, such as " from n2"; "" if there is no name."""
    return prefix + name if name else ""


def _has_length(value: Any, length: int) -> bool:
    return isinstance(value, list | tuple) and len(value) == length


# ── micro-operations of transactions ─────────────────────────────────────────────────────────────────────────────────


def _describe_micro_ops(call: ClientCall, keys: Collection[Any]) -> str:
    """Describe a transaction's micro-operations on these keys, or else its first ones."""
    has_results = call.status == "ok" and isinstance(call.result, list)
    raw_micro_ops = call.result if has_results else call.argument
    micro_ops = normalize_micro_ops(raw_micro_ops)
    relevant = [micro_op for micro_op in micro_ops if _is_relevant(micro_op, keys)]
    shown = relevant or micro_ops[:MICRO_OPS_MAX]
    if len(shown) > RELEVANT_MICRO_OPS_MAX:
        shown = _keep_first_and_last(shown)
    phrases = []
    for f, key, value in shown:
        is_unknown = f in KEY_READS and value is None and not has_results
        phrases.append(f"reads {format_key(key)}" if is_unknown else describe_micro_op([f, key, value], call.duplicate))
    if len(shown) < len(relevant or micro_ops):
        return f"{' and '.join(phrases)}, and {len(raw_micro_ops) - len(shown)} more"
    return join_words(phrases) if phrases else ""


def _keep_first_and_last(micro_ops: list[list[Any]]) -> list[list[Any]]:
    """Keep the first and the last read and write of each key, since dependencies arise from those."""
    places: dict[str, list[int]] = {}
    for place, (f, key, _) in enumerate(micro_ops):
        places.setdefault(repr((f, key)), []).append(place)
    kept = {place for group in places.values() for place in (group[0], group[-1])}
    return [micro_ops[place] for place in sorted(kept)]


def _is_relevant(micro_op: list[Any], keys: Collection[Any]) -> bool:
    """Whether a micro-operation may touch one of these keys."""
    f, micro_op_key, _ = micro_op
    for key in keys:
        if f in SCANS or micro_op_key == key:
            return True
        # A certificate names what a predicate read of x as {"key": "x", "is": …}.
        if isinstance(key, dict) and micro_op_key == key.get("key"):
            return True
    return False


def normalize_micro_ops(micro_ops: Any) -> list[list[Any]]:
    """Return a transaction's well-formed micro-operations as [function, key, value]."""
    if not isinstance(micro_ops, list | tuple):
        return []
    normalized = []
    for micro_op in micro_ops:
        if _has_length(micro_op, 3):
            normalized.append(list(micro_op))
        elif _has_length(micro_op, 2):
            normalized.append([*micro_op, None])  # Elle omits the value of an empty read
    return normalized


def describe_micro_op(micro_op: list[Any], duplicate: Any = None) -> str:
    """Describe one micro-operation of a transaction: "appends 1 to k43"."""
    f, key, value = micro_op
    if f == "rr" and isinstance(key, list) and len(key) == 2:  # a range read
        first, last = (format_name(bound, 24) for bound in key)
        if value == {}:
            return f"finds no key from {first} to {last}"
        return f"reads the keys {first} to {last}: {format_call_value(value)}"
    if f == "rp" and isinstance(key, list) and len(key) == 2:  # a predicate read
        condition = " ".join(format_name(part, 24) for part in key)
        if value == {}:
            return f"finds no key with a value {condition}"
        return f"reads all keys with a value {condition}: {format_call_value(value)}"
    if f in KEY_READS:
        return f"reads {format_key(key)}: {format_call_value(value, duplicate)}"
    verb = "appends" if f == "append" else "writes"
    return f"{verb} {format_call_value(value)} to {format_key(key)}"
