"""Detects responses that do not match their request: `[]` for a transaction, the wrong keys, a wrong shape.

Such a response says nothing about the system, and a checker could mistake it for a success. So it is recorded as
`info`, because it is unknown what the operation did, with an error that describes the problem.
`harness.health.requirements` reports it as an error of the client.

    check = ResponseCheck(Header(1, "counter"))
    check.sanitize(read, read.ok("nonsense"))   info, "malformed-response: the value of a read ..."
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.formats.validate import MODELS, EventCheck, quote_value
from splitbrain.history.header import Header
from splitbrain.history.op import Op, Version, encode_canonical
from splitbrain.history.reasons import DAMAGED, Reason
from splitbrain.history.shapes import fits

WITH_MICRO_OPS: Final = ("txn", "send", "poll")
WRITING_MICRO_OPS: Final = ("w", "write", "append", "put", "send")
POLL: Final = encode_canonical(["poll"])
COUNT: Final = int | float | None
REPEATING: Final = ("watch", "compact", "assign", "subscribe", "commit")
"""Functions whose response repeats the request."""
BY_KEY: Final = ("drain", "committed")
"""Log functions that take a list of keys, and return a result for each key."""


class ResponseCheck:
    """Validates responses against their requests, for the model of a history."""

    def __init__(self, header: Header) -> None:
        self._check = EventCheck(header, str)
        self._model = header.model
        self._issues_ids = header.workload == "ids"

    def sanitize(self, invocation: Op, op: Op) -> Op:
        """Return a client's completion `op`, or if it does not fit: `fail` for a corrupt value, else `info`."""
        try:
            problem = self._describe_misfit(invocation, op)
            if problem:  # check the response again as it will be recorded, where a tuple is a list
                problem = self._describe_misfit(_as_recorded(invocation), _as_recorded(op))
        except (TypeError, ValueError, OverflowError):
            problem = f"the response to {op.f} is not JSON"
        if problem and isinstance(op.value, str) and op.value.startswith(DAMAGED):
            # The model has no strings, but that is the server's fault, not the client's.
            return invocation.fail(Reason.CORRUPT.with_message(op.value.removeprefix(DAMAGED)), node=op.node)
        if problem:
            return invocation.info(Reason.MALFORMED.with_message(problem), value=None, node=op.node)
        return op

    def _describe_misfit(self, invocation: Op, op: Op) -> str:
        f = invocation.f
        requested = invocation.value
        if op.key != invocation.key:
            return f"{f} requested the key {quote_value(invocation.key)}, but the response is for {quote_value(op.key)}"
        if op.version is not None and not fits(Version, op.version):
            found = quote_value(op.version)
            return f"the version of a response must be two whole numbers, [generation, index], not {found}"
        if f == "cas" and op.type != "info" and self._model in MODELS:
            return _describe_other_cas(requested, op)
        if op.type != "ok":
            return ""
        problem = self._check.describe_problem("ok", f, op.value)
        if problem:
            return problem
        if self._model not in MODELS:  # the functions of a plugin's model may mean anything
            return ""
        return self._describe_other_result(f, requested, op)

    def _describe_other_result(self, f: str, requested: Any, op: Op) -> str:
        """Describe how a well-formed `ok` of a built-in model differs from what was `requested`; "" if it fits."""
        if f == "increment" and not fits(COUNT, op.value) and not (self._issues_ids and isinstance(op.value, str)):
            return f"the value of an increment that succeeded must be a number, not {quote_value(op.value)}"
        if f in WITH_MICRO_OPS and _list_requests(op.value, is_response=True) != _list_requests(
            requested, is_response=False
        ):
            return f"the response to {f} must have the steps of its request, {_contrast(requested, op.value)}"
        if f == "txn" and any(micro_op[0] == "r" and len(micro_op) < 3 for micro_op in op.value):
            return f"every read of a txn that succeeded needs its result, even if that is null: {quote_value(op.value)}"
        if self._model == "bank" and f == "read" and isinstance(requested, list) and set(op.value) != set(requested):
            return (
                f"the response to a read must have the accounts of its request, {_contrast(requested, list(op.value))}"
            )
        if f in REPEATING and op.value != requested:
            return f"the response to {f} must repeat its request, {_contrast(requested, op.value)}"
        if f in BY_KEY and self._model == "kafka" and not set(op.value) <= set(requested):
            return f"the response to {f} must have only the keys {_contrast(requested, list(op.value))}"
        if f == "watch" and not requested.get("from") and op.version is None:
            return 'the response to a watch without "from" needs a version: the revision at which the stream begins'
        return ""


def _contrast(wanted: Any, found: Any) -> str:
    return f"{quote_value(wanted)}, not {quote_value(found)}"


def _as_recorded(op: Op) -> Op:
    """Return the event as a reader of the history will see it, after a round trip through JSON."""
    key, value = msgspec.json.decode(msgspec.json.encode([op.key, op.value]))
    return msgspec.structs.replace(op, key=key, value=value)


def _describe_other_cas(requested: Any, op: Op) -> str:
    """A compare-and-set need not repeat [old, new] in its response. If it does, they must match the request."""
    returned = op.value
    repeats = isinstance(returned, list) and len(returned) in (2, 3)
    if repeats and returned[:2] != requested:
        return f"the response to cas must begin with the values of its request, {_contrast(requested, returned)}"
    return ""


def _list_requests(micro_ops: Any, *, is_response: bool) -> list[bytes]:
    """Reduce the well-formed micro-operations of a request or a response to their function, key and written value."""
    requests: list[bytes] = []
    for micro_op in micro_ops:
        f = micro_op[0]
        if f == "rebalance":  # a note of the consumer, which matches no micro-operation
            continue
        if f == "poll":
            if requests[-1:] != [POLL]:  # a rebalance splits the response to one poll in two
                requests.append(POLL)
        elif f == "commit":  # the request need not know its offsets
            requests.append(encode_canonical([f]))
        elif f == "send" and is_response:
            _offset, message = micro_op[2]
            requests.append(encode_canonical([f, micro_op[1], message]))
        elif f in WRITING_MICRO_OPS:
            requests.append(encode_canonical(micro_op[:3]))
        else:
            requests.append(encode_canonical(micro_op[:2]))
    return requests
