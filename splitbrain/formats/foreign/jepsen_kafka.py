"""The Kafka workload of Jepsen, which Maelstrom uses too.

    theirs                                          ours
    the key 3                                       the key "3"
    assign [3], with :seek-to-beginning? true       assign {"3": 0}
    assign [3]                                      assign {"3": null}
    assign [3], in a text file                      assign {}, then assign {"3": null}: it may have been a seek
    subscribe [3]                                   subscribe {"3": null}: the member may begin anywhere
    [:poll] as a result                             ["poll", {}]
    :rebalance-log [{:keys [3]}]                    ["rebalance", ["3"]] around every poll, since its place is unknown
    a failed transaction that polled key 3          ends with ["rebalance", ["3"]], since their client may not rewind
    crash, debug-topic-partitions                   left out

Source: jepsen.tests.kafka, and maelstrom.workload.kafka.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.formats.validate import MODELS, WrittenEvent
from splitbrain.history.functions import find_first_micro_ops
from splitbrain.history.op import encode_canonical

NOT_RECORDED: Final = "not recorded"
"""The `seeks_to_beginning` of events from the text files, which leave that field out."""
_CRASH: Final = "crash"
LEFT_OUT: Final = frozenset({_CRASH, "debug-topic-partitions"})
_WITH_MICRO_OPS: Final = ("send", "poll", "txn")


def is_kafka(events: Sequence[WrittenEvent], functions: Set[str], model: str) -> bool:
    """Whether this is a history of logs, and in Jepsen's form rather than ours."""
    if model not in ("", "kafka") or not functions <= {*MODELS["kafka"], *LEFT_OUT}:
        return False
    first_micro_ops = find_first_micro_ops(events, _WITH_MICRO_OPS)
    if not model and not any(micro_op[0] in ("send", "poll") for micro_op in first_micro_ops):
        return False
    return any(_is_in_jepsens_form(event) for event in events if event.is_client())


def _is_in_jepsens_form(event: WrittenEvent) -> bool:
    if event.f in LEFT_OUT or event.rebalance_log is not None:
        return True
    if event.f == "assign":
        return isinstance(event.value, list)
    if event.f == "subscribe":
        return isinstance(event.value, list) and any(isinstance(key, int) for key in event.value)
    return event.f in _WITH_MICRO_OPS and _translate_micro_ops(event) != event.value


def translate(events: Sequence[WrittenEvent]) -> list[WrittenEvent]:
    """Return the events in our form. Malformed events are left for validation to report."""
    translated = []
    for event in events:
        if not event.is_client():
            translated.append(event)
            continue
        has_new_client = event.f == _CRASH and event.type == "ok"
        may_seek = event.f == "assign" and event.type == "invoke" and event.seeks_to_beginning == NOT_RECORDED
        if has_new_client or may_seek:
            reset = replace(event, f="assign", value={})  # the process gives up its positions
            translated += [replace(reset, type="invoke"), replace(reset, type="ok")]
        if event.f not in LEFT_OUT:
            translated.append(replace(event, value=_translate_value(event)))
    return translated


def _translate_value(event: WrittenEvent) -> Any:
    if not isinstance(event.value, list):
        return event.value
    if event.f in ("assign", "subscribe"):
        offset = 0 if event.f == "assign" and event.seeks_to_beginning is True else None
        return dict.fromkeys(map(_name_key, event.value), offset)
    if event.f not in _WITH_MICRO_OPS:
        return event.value
    micro_ops = _translate_micro_ops(event)
    if event.type == "invoke":
        return micro_ops
    rebalanced_keys = _list_rebalanced(event.rebalance_log)
    if rebalanced_keys:
        micro_ops = _surround_polls(micro_ops, ["rebalance", rebalanced_keys])
    if event.type == "fail":
        polled_keys = _list_polled(micro_ops)
        if polled_keys:
            micro_ops.append(["rebalance", polled_keys])
    return micro_ops


def _translate_micro_ops(event: WrittenEvent) -> Any:
    if not isinstance(event.value, list):
        return event.value
    micro_ops = []
    for micro_op in event.value:
        match micro_op:
            case ["send", key, message]:
                micro_ops.append(["send", _name_key(key), message])
            case ["poll"] | ["poll", None] if event.type == "ok":
                micro_ops.append(["poll", {}])
            case ["poll", dict(messages)]:
                micro_ops.append(["poll", {key: pairs or [] for key, pairs in messages.items()}])
            case _:
                micro_ops.append(micro_op)
    return micro_ops


def _name_key(key: Any) -> str:
    """Name a key as the EDN reader names it in a map."""
    return key if isinstance(key, str) else encode_canonical(key).decode()


def _list_rebalanced(log: Any) -> list[str]:
    if not isinstance(log, list):
        return []
    keys: set[str] = set()
    for entry in log:
        match entry:
            case {"keys": list(moved)}:
                keys.update(map(_name_key, moved))
    return sorted(keys)


def _list_polled(micro_ops: list[Any]) -> list[str]:
    keys: set[str] = set()
    for micro_op in micro_ops:
        match micro_op:
            case ["poll", dict(messages)]:
                keys.update(messages)
    return sorted(keys)


def _surround_polls(micro_ops: list[Any], rebalance: list[Any]) -> list[Any]:
    """Put the micro-operation `rebalance` before every poll, and at the end."""
    surrounded = []
    for micro_op in micro_ops:
        match micro_op:
            case ["poll", *_]:
                surrounded.append(rebalance)
        surrounded.append(micro_op)
    return [*surrounded, rebalance]
