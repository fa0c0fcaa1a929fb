"""Removes the events of clients that are not operations on the data, and counts them for the report.

    {:process 1, :type :info, :f :start-capture}        a note: nobody invokes it, and no model has such a function
    {:process 1, :type :invoke, :f :init}               some of Jepsen's tests create their tables with it

An event with data or an error is no note. Any other unknown operation rejects the file, unless `--names` ignores it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence, Set
from typing import Any, Final

import msgspec

from splitbrain.formats.fields import quote_name
from splitbrain.formats.foreign import jepsen_kafka
from splitbrain.formats.key_value import USUAL_FUNCTIONS
from splitbrain.formats.validate import MODELS, WrittenEvent, find_functions
from splitbrain.history.functions import WRITES

_INIT: Final = "init"


def remove_notes(
    events: list[WrittenEvent], model: str, ignored: Collection[str]
) -> tuple[list[WrittenEvent], tuple[str, ...]]:
    """Return the other events, and a sentence for `History.notes` if any was removed.

    Args:
        model: The model in the header, or "".
        ignored: The names that `--names ignore=` gives.
    """
    kinds = {(event.f, event.type) for event in events if event.is_client()}
    functions = {f for f, _ in kinds}
    unknown = {
        f
        for f in functions.difference(find_functions(model), *MODELS.values())
        if f and f.lower() not in USUAL_FUNCTIONS
    }
    skipped = functions.intersection(ignored) - WRITES
    if _INIT in unknown and len(functions) > 1 and not _has_argument(events, _INIT):
        skipped.add(_INIT)
    only_infos = unknown - {f for f, event_type in kinds if event_type != "info"}
    # In a file of completions alone, an info is an indeterminate operation.
    if only_infos and any(event_type == "invoke" for _, event_type in kinds):
        skipped |= only_infos - _find_with_data(events, only_infos)
    counted = set(skipped)
    if functions & jepsen_kafka.LEFT_OUT and jepsen_kafka.is_kafka(events, functions - skipped, model):
        counted |= jepsen_kafka.LEFT_OUT  # that adapter needs them, and removes them itself
    if not counted:
        return events, ()
    counts = Counter(event.f for event in events if event.is_client() and event.f in counted)
    listed = ", ".join(f"{count:,} of {quote_name(f)}" for f, count in sorted(counts.items()))
    kept = [event for event in events if not event.is_client() or event.f not in skipped]
    return kept, (f"Skipped events that do not affect the data: {listed}.",)


def _has_argument(events: Sequence[WrittenEvent], f: str) -> bool:
    return any(event.value not in (None, msgspec.UNSET) for event in events if event.f == f and event.type == "invoke")


def _find_with_data(events: Sequence[WrittenEvent], functions: Set[str]) -> set[str]:
    """Find the functions with an event that has a key, an error, an amount, or a value of another operation."""
    clients = [event for event in events if event.is_client()]
    data = {atom for event in clients if event.f not in functions for atom in _list_atoms([event.key, event.value])}
    return {
        event.f
        for event in clients
        if event.f in functions
        and (
            event.key is not None
            or event.error
            or type(event.value) in (int, float)
            or not data.isdisjoint(_list_atoms(event.value))
        )
    }


def _list_atoms(value: Any) -> Iterator[Any]:
    pending = [value]
    while pending:
        value = pending.pop()
        if isinstance(value, list | dict):
            pending += value.values() if isinstance(value, dict) else value
        elif value not in (None, msgspec.UNSET):
            yield value
