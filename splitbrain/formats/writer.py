"""Exports a history as JSON lines (our own format) or as Jepsen's EDN.

In EDN, keys are written as `[key value]`, as in Jepsen's independent tests. EDN has no header. If the operations alone
would be checked differently, the first line is a comment with the header, which other tools skip. Reading an export
back gives the same operations and the same verdict. The copy of another tool's history remains
foreign where possible: `--fail-cas` and `--model` apply differently to our own.

Limitations: strings are written as EDN strings, except for `:type`, `:f`, `:nemesis` and the functions of
micro-operations.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterator
from typing import Any, BinaryIO, Final

import msgspec
import numpy as np

from splitbrain.formats.foreign.adapters import WHOLE_FILE_MODELS
from splitbrain.formats.infer_model import guess_model
from splitbrain.formats.normalize import TimeCheck
from splitbrain.formats.validate import shows_keys
from splitbrain.history.header import EDN_HEADER, Header
from splitbrain.history.history import History
from splitbrain.history.op import NEMESIS, Op

_KEYWORD: Final = re.compile(r"[A-Za-z*+!_?<>=.&%$|-][\w*+!?<>=.&%$|/#-]*\Z", re.ASCII)
_SPECIAL_FLOATS: Final = {"nan": "##NaN", "inf": "##Inf", "-inf": "##-Inf"}
TUPLE: Final = "jepsen.independent/tuple"
_EVIDENT_MODELS: Final = ("", "cas-register", "kv", "register", "transactions")
"""Models whose operations mean the same in the files of other tools."""
_MICRO_OP_FUNCTIONS: Final = frozenset({"r", "rr", "rp", "w", "append", "read", "write"})
"""The functions of micro-operations; Jepsen has them as keywords."""


def write_jsonl(history: History, stream: BinaryIO) -> None:
    """Write the header and the events, one JSON object per line."""
    header = _complete_header(history)
    if header != Header():
        stream.write(msgspec.json.encode(header) + b"\n")
    for op in _events_to_write(history, header):
        stream.write(msgspec.json.encode(op) + b"\n")


def write_edn(history: History, stream: BinaryIO) -> None:
    """Write one EDN map per line, as in a `history.edn`."""
    pair_prefix = _choose_pair_prefix(history)
    header = _complete_header(history)
    if _needs_header(history, header):
        stream.write(EDN_HEADER + msgspec.json.encode(header) + b"\n")
    keys: dict[int | str, Any] = {}  # by process, the key of its latest invocation
    text = io.TextIOWrapper(stream, encoding="utf-8", newline="\n", write_through=True)
    try:
        for op in _events_to_write(history, header):
            if op.type == "invoke":
                keys[op.process] = op.key
            else:  # a completion need not repeat the key, but a pair must
                op = msgspec.structs.replace(op, key=keys.get(op.process, op.key))
            entries = [f":{name} {value}" for name, value in _format_fields(op, pair_prefix)]
            text.write("{" + ", ".join(entries) + "}\n")
    finally:
        text.detach()


def _complete_header(history: History) -> Header:
    """Return the header of the copy. It says if the source was truncated, since the copy ends in a whole line."""
    header = msgspec.structs.replace(history.header, truncated=history.truncated)
    # A foreign file is rejected if its times contradict the indexes that we add. With some models, it is read slowly.
    if not header.splitbrain and (header.model in WHOLE_FILE_MODELS or _has_unordered_times(history)):
        return msgspec.structs.replace(header, splitbrain=1)
    return header


def _has_unordered_times(history: History) -> bool:
    times = np.array([op.time for op in history.events if op.time is not None and op.is_client()], np.int64)
    return TimeCheck(Header()).add(times).disagrees


def _needs_header(history: History, header: Header) -> bool:
    """Whether the header says something that a reader would not take from the operations."""
    failed = (op.f for op in history.events if op.type == "fail")
    if header.splitbrain and ("cas" in failed or _has_unordered_times(history)):
        return True
    meaning = msgspec.structs.replace(
        header, splitbrain=0, model="", workload="", source="", expected=None, fault_kinds={}
    )
    if meaning != Header() or header.model not in _EVIDENT_MODELS:
        return True
    return header.model not in ("", guess_model(history.events).model)


def _events_to_write(history: History, header: Header) -> Iterator[Op]:
    """Yield the events, leaving out the value of a write if it is unknown."""
    unknown = frozenset(history.unknown)
    # With our header, a failed compare-and-set counts as a mismatch only if its error says so.
    must_name_mismatch = header.splitbrain and not history.header.splitbrain
    source = msgspec.structs.replace(history.header, fail_cas="mismatch")
    for op in history.events:
        if op.index in unknown:
            yield msgspec.structs.replace(op, value=msgspec.UNSET)
        elif must_name_mismatch and op.f == "cas" and op.type == "fail" and source.is_mismatch(op.error):
            yield msgspec.structs.replace(op, error="mismatch")
        else:
            yield op


def _choose_pair_prefix(history: History) -> str | None:
    """Return the prefix of each `[key value]`: a tag if a reader needs one, else "". None if there are no keys."""
    clients = [op for op in history.events if op.process != NEMESIS]
    if all(op.key is None for op in clients):
        return None
    are_keys_evident = not history.unknown and any(shows_keys(op.f, op.type, [op.key, op.value]) for op in clients)
    return "" if are_keys_evident else f"#{TUPLE} "


def _format_fields(op: Op, pair_prefix: str | None) -> Iterator[tuple[str, str]]:
    """Yield the name and the EDN text of each field that an event has."""
    yield "index", str(op.index)
    if op.time is not None:
        yield "time", str(op.time)
    yield "type", f":{op.type}"
    yield "process", f":{op.process}" if op.process == NEMESIS else format_edn(op.process)
    yield "f", f":{op.f}" if _KEYWORD.match(op.f) else format_edn(op.f)
    if op.value is msgspec.UNSET:
        if op.key is not None:
            yield "key", format_edn(op.key)
    elif pair_prefix is not None and op.process != NEMESIS:
        yield "value", pair_prefix + format_edn([op.key, op.value], micro_ops=op.f == "txn")
    else:
        yield "value", format_edn(op.value, micro_ops=op.f == "txn")
    for name in ("node", "session", "version", "error", "token", "applied", "http_exchange"):
        value = getattr(op, name)
        if value is not None:
            yield name, format_edn(value)
    if op.final:
        yield "final?", "true"


def format_edn(value: Any, *, micro_ops: bool = False) -> str:
    """Format a JSON value as EDN. With `micro_ops`, the function of each micro-operation is a keyword."""
    if value is None:
        return "nil"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | float):
        text = repr(value)
        return _SPECIAL_FLOATS.get(text, text)
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False)
    if isinstance(value, dict):
        return "{" + ", ".join(f"{format_edn(key)} {format_edn(item)}" for key, item in value.items()) + "}"
    format_element = _format_micro_op if micro_ops else format_edn
    return "[" + " ".join(map(format_element, value)) + "]"


def _format_micro_op(micro_op: Any) -> str:
    if isinstance(micro_op, list) and micro_op and isinstance(micro_op[0], str) and micro_op[0] in _MICRO_OP_FUNCTIONS:
        return "[" + " ".join([f":{micro_op[0]}", *map(format_edn, micro_op[1:])]) + "]"
    return format_edn(micro_op)
