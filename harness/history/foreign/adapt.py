"""Chooses the adapters for a foreign history, by the functions that occur in it."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.history import normalize
from splitbrain.harness.history.foreign import final_reads, jepsen_kafka, jepsen_long_fork, maelstrom
from splitbrain.harness.history.infer_model import EVENTUAL_MODELS, guess_model
from splitbrain.harness.history.op import NEMESIS
from splitbrain.harness.history.validate import Event


def adapt(events: list[Event], model: str, preferred: Sequence[str]) -> tuple[list[Event], str]:
    """Translate the events of another tool into ours.

    Args:
        events: In order.
        model: What the file or the user says; "" if neither does.
        preferred: The models that the run's folder suggests.

    Returns:
        The events with their keys, and their model, which is "" if that stays open.

    Raises:
        ArrangementError: The events cannot be translated.
    """
    functions = {event.f for event in events if event.process != NEMESIS}
    if functions == {maelstrom.ECHO} and not model:
        raise maelstrom.refuse_echo(events)
    if maelstrom.is_broadcast(functions, model):
        events = maelstrom.rename_broadcasts(events)
        model = model or "eventual-set"
    elif jepsen_kafka.is_kafka(events, functions, model):
        events = jepsen_kafka.translate(events)
        model = "kafka"
    elif jepsen_long_fork.has_misnamed_transactions(events, functions, model):
        model = model or jepsen_long_fork.choose_model(events)
        events = jepsen_long_fork.rename_transactions(events)
    events = normalize.with_keys(events)
    if model in EVENTUAL_MODELS or (not model and "add" in functions):
        events = final_reads.mark_after_silence(events)
    model = model or guess_model(events, preferred).model
    if model in EVENTUAL_MODELS:
        events = final_reads.mark_without_times(events)
    return events, model
