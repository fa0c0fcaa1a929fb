"""Chooses the adapters for a foreign history, by the functions that occur in it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.formats import key_value, normalize
from splitbrain.formats.foreign import (
    final_reads,
    jepsen_kafka,
    jepsen_long_fork,
    jepsen_nemesis,
    jepsen_versions,
    maelstrom,
    value_shapes,
)
from splitbrain.formats.foreign.client_notes import remove_notes
from splitbrain.formats.infer_model import EVENTUAL_MODELS, guess_model
from splitbrain.formats.validate import WrittenEvent
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS

WHOLE_FILE_MODELS: Final = ("kafka", *EVENTUAL_MODELS)
"""The models whose adapters depend on the order of events, or on fields that examples lack."""


def adapt(events: list[WrittenEvent], header: Header, preferred: Sequence[str]) -> tuple[list[WrittenEvent], Header]:
    """Translate the events of another tool into ours.

    Args:
        events: In order.
        header: What the file or the user says.
        preferred: The models that the run's directory suggests.

    Returns:
        The events with their keys, and the header with the facts of their faults and with their model, which is "" if
        that stays open.

    Raises:
        ArrangementError: The events cannot be translated.
    """
    model = header.model
    events, header = adapt_faults(events, header)
    functions = {event.f for event in events if event.process != NEMESIS}
    if functions == {maelstrom.ECHO} and not model:
        raise maelstrom.reject_echo(events)
    if maelstrom.is_broadcast(functions, model):
        events = maelstrom.rename_broadcasts(events)
        model = model or "eventual-set"
    elif jepsen_kafka.is_kafka(events, functions, model):
        events = jepsen_kafka.translate(events)
        model = "kafka"
    elif jepsen_long_fork.has_misnamed_transactions(events, functions, model):
        model = model or jepsen_long_fork.choose_model(events)
        events = jepsen_long_fork.rename_transactions(events)
    elif jepsen_versions.has_versions(events, functions):
        events = jepsen_versions.drop_versions(events)
    elif key_value.has_other_names(functions, model):
        events = key_value.rename_functions(events)
    if "cas" in map(key_value.USUAL_FUNCTIONS.get, map(str.lower, functions)):
        events = key_value.reshape_changes(events)
    events = normalize.split_keys(events)
    events = value_shapes.translate(events, functions, model)
    if model in EVENTUAL_MODELS or (not model and "add" in functions):
        events = final_reads.mark_after_silence(events)
    model = model or guess_model(events, preferred).model
    if model in EVENTUAL_MODELS and final_reads.are_unknown(events):
        events = final_reads.mark_without_times(events)
        header = replace(header, final_reads="guessed")
    if model == "eventual-set":
        events = final_reads.unmark_repeated(events)
    return events, replace(header, model=model)


def needs_adapting(examples: list[WrittenEvent], header: Header, preferred: Sequence[str] = ()) -> bool:
    """Whether an adapter may change the clients' events of a foreign history. It tries them all on the examples.

    The readers of long files apply no adapters, so they must decline such a history.

    Args:
        examples: At least one event for each combination of function, type and shape of value.
    """
    events, _ = remove_notes(examples, header.model, ())
    try:
        events, header = adapt(events, header, preferred)
    except normalize.ArrangementError:
        return True
    return events != examples or header.model in WHOLE_FILE_MODELS


def adapt_faults(events: list[WrittenEvent], header: Header) -> tuple[list[WrittenEvent], Header]:
    """Translate only the events of the nemesis, and add the facts of their faults to the header."""
    events = jepsen_nemesis.translate(events)
    return events, replace(header, fault_kinds=jepsen_nemesis.list_facts(events) | header.fault_kinds)
