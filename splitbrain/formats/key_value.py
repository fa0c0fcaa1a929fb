"""The usual names and shapes of the operations of a key-value store.

read, Get → get        write, set → put        del, remove → delete        compare-and-set → cas

cas {"from": 1, "to": 2} → cas [1, 2]          among [key, value] pairs: cas [key, 1, 2] → cas [key, [1, 2]]
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.formats.validate import MODELS, WrittenEvent, shows_keys

USUAL_FUNCTIONS: Final = {
    **dict.fromkeys(("get", "read"), "get"),
    **dict.fromkeys(("put", "write", "set"), "put"),
    **dict.fromkeys(("delete", "del", "remove"), "delete"),
    **dict.fromkeys(("cas", "compare-and-set", "compare_and_set", "compareandset"), "cas"),
    **dict.fromkeys(("compare-and-swap", "compare_and_swap", "compareandswap"), "cas"),
    "append": "append",
}
"""Our function for each name, in lower case."""
_CHANGE_FIELDS: Final = (("from", "to"), ("old", "new"), ("expected", "new"), ("expected", "value"))


def has_other_names(functions: Set[str], model: str) -> bool:
    """Whether these are the functions of a key-value store, and must be renamed for the model `kv`."""
    if not all(f.lower() in USUAL_FUNCTIONS for f in functions) or functions <= MODELS["kv"].keys():
        return False
    if model:
        return model == "kv"
    # An append that is read may be to a list, and a remove without a put may be from a set.
    stores = any(USUAL_FUNCTIONS[f.lower()] in ("put", "cas") or f.lower() == "get" for f in functions)
    return stores and not any(functions <= known.keys() for known in MODELS.values())


def rename_functions(events: Sequence[WrittenEvent]) -> list[WrittenEvent]:
    """Give the clients' events the functions of the model `kv`."""
    return [replace(event, f=USUAL_FUNCTIONS[event.f.lower()]) if event.is_client() else event for event in events]


def reshape_changes(events: Sequence[WrittenEvent]) -> list[WrittenEvent]:
    """Write the value of each compare-and-set as [old, new], behind its key if the values have keys."""
    has_pairs = any(event.key is None and shows_keys(event.f, event.type, event.value) for event in events)
    requested: dict[int | str, Any] = {}  # by process, the value of its latest cas as it was written
    reshaped = []
    for event in events:
        if event.f == "cas":
            if event.type == "invoke":
                requested[event.process] = event.value
            # A response of three parts that differs from its request is [old, new, current].
            if event.value == requested.get(event.process):
                event = replace(event, value=_reshape(event.value, has_key=has_pairs and event.key is None))
        reshaped.append(event)
    return reshaped


def _reshape(value: Any, *, has_key: bool) -> Any:
    if has_key and isinstance(value, list) and len(value) == 3:
        key, old, new = value
        return [key, [old, new]]
    if has_key and isinstance(value, list) and len(value) == 2:
        key, change = value
        return [key, _reshape(change, has_key=False)]
    for old_name, new_name in _CHANGE_FIELDS:
        if isinstance(value, dict) and value.keys() == {old_name, new_name}:
            return [value[old_name], value[new_name]]
    return value
