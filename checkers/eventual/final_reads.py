"""Finds the final reads: those marked `final?`, and in our own runs all after the event FINAL_READS."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.checkers.datatypes.calls import Call, is_marked_final
from splitbrain.checkers.wording import format_name
from splitbrain.harness.history import History
from splitbrain.harness.history.op import FINAL_READS, process_name
from splitbrain.harness.history.operations import NEVER


def select_final(history: History, reads: Iterable[Call]) -> list[Call]:
    """The final ones among some reads, whatever their outcome."""
    start = next((op.index for op in history.fault_events if op.f == FINAL_READS), NEVER)
    return [read for read in reads if read.invoke > start or is_marked_final(history, read)]


def find_unanswered(history: History, final_reads: Sequence[Call]) -> Call | None:
    """A marked read that did not succeed, and was not made up for at its node or by its process.

    Our own runs mark none. They know which nodes owe an answer (`checkers/evidence.py`).
    """

    def place_of(read: Call) -> tuple[str, object]:
        node = history.events[read.invoke].node
        return ("process", read.process) if node is None else ("node", node)

    answered = {place_of(read) for read in final_reads if read.ok}
    return next(
        (read for read in final_reads if place_of(read) not in answered and is_marked_final(history, read)), None
    )


def describe_read(history: History, read: Call, noun: str) -> str:
    """Name a final read that succeeded, as in "The final read of set k1 by p2 at n3"."""
    node = history.events[read.response].node
    of_key = "" if read.key is None else f" of {noun}{format_name(read.key)}"
    at_node = "" if node is None else f" at {node}"
    return f"The final read{of_key} by {process_name(read.process)}{at_node}"
