"""Reads one client operation from the history's columns, and describes it in the present tense.

p5 writes 1543 to k8. n2 says "done".
p5 reads k8 from n4: nothing there.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.harness.base.words import join_words
from splitbrain.harness.history import Operations
from splitbrain.harness.history.op import Version, process_name
from splitbrain.harness.history.operations import NEVER
from splitbrain.harness.history.scans import SCANS
from splitbrain.reports.rows import read_status
from splitbrain.reports.story.delivery import describe_operation, describe_revision
from splitbrain.reports.text import format_json, format_key, format_name, format_value, sanitize

VALUE_MAX: Final = 30
LABEL_MAX: Final = 20
PARTS_MAX: Final = 2
"""Steps of a transaction that a sentence names, unless it is known which keys matter."""
RELEVANT_PARTS_MAX: Final = 5
READS: Final = frozenset({"read", "get", "r", "rr", "rp"})
_ON_KEYS: Final = frozenset({"read", "write", "cas", "get", "put", "delete", "append"})
"""Operations whose key is called a key, and not a queue or a lock."""
_CHANGES: Final = {
    "write": ("writes {value}", " to {key}"),
    "put": ("writes {value}", " to {key}"),
    "append": ("appends {value}", " to {key}"),
    "add": ("adds {value}", " to {key}"),
    "remove": ("removes {value}", " from {key}"),
    "enqueue": ("puts {value}", " into {key}"),
    "push": ("pushes {value}", " onto {key}"),
    "increment": ("adds {value}", " to {key}"),
    "release": ("releases lock", " {key} with token {value}"),
}


@dataclass(frozen=True)
class ClientCall:
    """One operation.

    Attributes:
        row: its row in `Operations`.
        index, end: the indices of its invocation and completion; `end` is None without an answer.
        response: the event by which it had certainly ended; NEVER if it is indeterminate.
        argument, result: the values of the two events.
        status: "ok", "fail", "info" or "running".
        start_ns, stop_ns: None when unknown.
        version: the version that the system reported.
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

    @property
    def client(self) -> str:
        """The client's display name, such as "p5"."""
        return sanitize(process_name(self.process), 12)

    @property
    def is_read(self) -> bool:
        """Whether it is read-only. A transaction is if all its steps are."""
        if self.f == "txn" and isinstance(self.argument, list):
            return all(step[0] in READS for step in self.argument if isinstance(step, list) and step)
        return self.f in READS


def read_call(operations: Operations, row: int) -> ClientCall:
    """The operation of a row."""
    node = operations.names[operations.node[row]]
    completion = int(operations.completion[row])
    response_ns = int(operations.response_ns[row])
    version = (int(operations.generation[row]), int(operations.log_index[row]))
    return ClientCall(
        row=row,
        index=int(operations.invoke[row]),
        end=None if completion < 0 else completion,
        response=int(operations.response[row]),
        process=operations.names[operations.process[row]],
        f=operations.fs[operations.f[row]],
        key=operations.keys[operations.key[row]],
        argument=operations.values[operations.argument[row]],
        result=operations.values[operations.result[row]],
        status=read_status(operations, row),
        node="" if node is None else sanitize(str(node), 40),
        start_ns=_time_or_none(int(operations.invoke_ns[row])),
        stop_ns=_time_or_none(response_ns) if operations.response[row] != NEVER else None,
        version=version if min(version) >= 0 else None,
    )


def _time_or_none(time_ns: int) -> int | None:
    return None if time_ns < 0 else time_ns


def format_call_value(value: Any) -> str:
    """Format a value for a sentence. A long list is shortened to its last elements."""
    if value is None:
        return "nothing"
    if isinstance(value, list | tuple) and len(format_json(value)) > VALUE_MAX:
        shown = ", ".join(format_value(element, 12) for element in value[-3:])
        return f"[… {shown}]"
    return format_value(value, VALUE_MAX)


def describe_call(call: ClientCall, ending: str = "", name: str = "", keys: Collection[Any] = ()) -> str:
    """Describe what a client did and what it was answered.

    Args:
        call: One client operation.
        ending: Replaces the description of the answer; it begins with its own punctuation.
        name: "T1" for a transaction.
        keys: For a transaction or a drain, the keys to mention.
    """
    who = name or call.client
    key = "" if call.key is None else format_name(call.key, 24)
    if call.f in _ON_KEYS and key:
        key = format_key(call.key)
    if call.status == "ok" and call.version and not ending:
        ending = describe_revision(call.f, call.result, call.version[1])
    if did := describe_operation(call.f, call.argument, call.result, keys):
        is_plain = call.status == "ok" and call.f not in ("send", "txn")
        return f"{who} {did}{ending or ('.' if is_plain else _describe_answer(call))}"
    if call.f == "delete" and key:
        return f"{who} deletes {key}{ending or _describe_answer(call)}"
    if call.f == "txn" and isinstance(call.argument, list):
        answer = "." if call.is_read and call.status == "ok" else _describe_answer(call)
        return f"{who} {_describe_steps(call, keys)}{ending or answer}"
    if call.f in ("read", "get"):
        source = f" from {call.node}" if call.node else ""
        shown = {"ok": ": nothing there." if call.result is None else f": {format_call_value(call.result)}."}
        return (
            f"{who} reads{f' {key}' if key else ''}{source}{ending or shown.get(call.status, _describe_answer(call))}"
        )
    if call.f == "cas" and isinstance(call.argument, list | tuple) and len(call.argument) == 2:
        old, new = map(format_call_value, call.argument)
        what = f" {key}" if key else ""
        if call.status == "fail" and isinstance(call.result, list | tuple) and len(call.result) == 3:
            actual = format_call_value(call.result[2])
            return f"{who} wants to change{what} from {old} to {new}{ending or f', but finds {actual}.'}"
        return f"{who} changes{what} from {old} to {new}{ending or _describe_answer(call)}"
    return _describe_other(call, who, key, ending)


def label_call(call: ClientCall, missing: str = "") -> str:
    """The operation in a few words, for a picture: "write 1543", "read: nothing".

    Args:
        missing: the element that a list or a set should have shown, and did not: "read: no 1543".
    """
    if missing and isinstance(call.result, list | tuple) and call.f in ("read", "txn"):
        return f"read: no {missing}"
    if call.f == "txn":
        return "transaction"
    if did := describe_operation(call.f, call.argument, call.result):
        return call.f if len(did) > LABEL_MAX else did
    if call.f in ("read", "get"):
        return f"read: {format_call_value(call.result)}" if call.status == "ok" else "read"
    if call.f == "cas" and isinstance(call.argument, list | tuple) and len(call.argument) == 2:
        return f"change to {format_call_value(call.argument[1])}"
    result = (
        "" if call.status != "ok" or call.result in (None, call.argument) else f": {format_call_value(call.result)}"
    )
    asked = "" if call.argument is None or call.f == "acquire" else f" {format_call_value(call.argument)}"
    return f"{sanitize(call.f, 24)}{asked}{result}"


def _describe_other(call: ClientCall, who: str, key: str, ending: str) -> str:
    """Describe an operation on a queue, a lock, a counter or an unknown object."""
    target = f" {key}" if key else ""
    if call.f == "contains" and call.status == "ok":
        finds = "finds" if call.result else "does not find"
        return f"{who} {finds} {format_call_value(call.argument)} in{target or ' the set'}{ending or '.'}"
    if call.f == "pop" and call.status == "ok":
        return f"{who} pops {format_call_value(call.result)} from{target or ' the stack'}{ending or '.'}"
    if call.f == "dequeue":
        if call.status == "ok" and call.result is not None:
            return f"{who} takes {format_call_value(call.result)} out of{target or ' the queue'}{ending or '.'}"
        if call.status in ("ok", "fail"):
            return f"{who} finds{target or ' the queue'}{ending or ' empty.'}"
    if call.f == "acquire" and call.status == "ok":
        source = f" from {call.node}" if call.node else ""
        token = (
            ""
            if call.result is None or call.result == call.argument
            else f", with token {format_call_value(call.result)}"
        )
        return f"{who} gets lock{target}{source}{ending or f'{token}.'}"
    if call.f == "acquire" and call.status == "fail":
        return f"{who} asks for lock{target}{ending or ', but it is held.'}"
    if call.f == "generate" and call.status == "ok":
        purpose = f" for {key}" if key else ""
        return f"{who} gets {format_call_value(call.result)}{purpose}{ending or '.'}"
    if call.f in _CHANGES and call.argument is not None:
        verb, where = _CHANGES[call.f]
        text = verb + (where if key or "{value}" in where else "")
        answer = _describe_answer(call)
        if call.f == "increment" and call.status == "ok" and isinstance(call.result, int):
            source = f" from {call.node}" if call.node else ""
            answer = f" and gets {format_call_value(call.result)}{source}."
        return f"{who} {text.format(value=format_call_value(call.argument), key=key)}{ending or answer}"
    details = f" {format_call_value(call.argument)}" if call.argument is not None else ""
    details += f" of {key}" if key else ""
    answered = f": {format_call_value(call.result)}." if call.status == "ok" and call.result != call.argument else ""
    return f"{who} asks for {sanitize(call.f, 24)}{details}{ending or answered or _describe_answer(call)}"


def _describe_answer(call: ClientCall) -> str:
    """Describe the answer, as the end of a sentence."""
    if call.status == "ok":
        return f'. {call.node} says "done".' if call.node else '. The system says "done".'
    if call.status == "fail":
        return ", but the transaction fails." if call.f == "txn" else ", but is refused."
    return ", and gets no answer."


def _describe_steps(call: ClientCall, keys: Collection[Any]) -> str:
    """Describe the steps of a transaction that touch these keys, with their results."""
    steps = call.result if call.status == "ok" and isinstance(call.result, list) else call.argument
    wanted = normalize_steps(steps)
    relevant = [step for step in wanted if keys and (step[0] in SCANS or _concerns(step[1], keys))]
    if relevant:
        wanted = relevant
    words = [describe_transaction_step(step) for step in wanted[: RELEVANT_PARTS_MAX if relevant else PARTS_MAX]]
    if len(words) < len(wanted):
        return f"{' and '.join(words)}, and {len(steps) - len(words)} more"
    return join_words(words) if words else ""


def _concerns(key: Any, keys: Collection[Any]) -> bool:
    """Whether a key is one of these. A certificate names what a predicate read of x as {"key": "x", "is": …}."""
    return any(key == other or (isinstance(other, dict) and key == other.get("key")) for other in keys)


def normalize_steps(steps: Any) -> list[list[Any]]:
    """Return a transaction's steps as [function, key, value]. Elle omits the value of an empty read."""
    known = steps if isinstance(steps, list | tuple) else ()
    return [[*step, None][:3] for step in known if isinstance(step, list | tuple) and len(step) in (2, 3)]


def describe_transaction_step(step: list[Any]) -> str:
    """One step of a transaction: "appends 1 to k43"."""
    f, key, value = step
    name = format_key(key)
    if f in ("rr", "rp") and isinstance(key, list) and len(key) == 2:
        one, other = (format_name(part, 24) for part in key)
        name = f"the keys {one} to {other}" if f == "rr" else f"all keys with a value {one} {other}"
        if value == {}:
            return f"finds no key from {one} to {other}" if f == "rr" else f"finds no key with a value {one} {other}"
    if f in READS:
        return f"reads {name}: {format_call_value(value)}"
    return f"{'appends' if f == 'append' else 'writes'} {format_call_value(value)} to {name}"
