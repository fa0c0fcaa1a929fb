"""Finds the final reads: those marked `final?`, and in splitbrain's runs all after the event FINAL_READS.

The harness retries a final read that is incomplete. It then counts as an ordinary read, even if the retry gets no
response: the node may have caught up since.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.checkers.core.calls import Call, is_marked_final
from splitbrain.checkers.core.wording import format_name
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS, process_name
from splitbrain.history.operations import NEVER


def select_final(history: History, reads: Iterable[Call]) -> list[Call]:
    """Select the final reads, whatever their outcome."""
    start = next((op.index for op in history.fault_events if op.f == FINAL_READS), NEVER)
    return [read for read in reads if read.invoke > start or is_marked_final(history, read)]


def select_retried(history: History, final_reads: Sequence[Call]) -> list[Call]:
    """Return those unmarked final reads of one object after which the same node was queried again, with any outcome."""
    nodes = {read.invoke: history.events[read.invoke].node for read in final_reads}
    last_starts = {nodes[read.invoke]: read.invoke for read in final_reads if nodes[read.invoke]}
    unmarked = [read for read in final_reads if not is_marked_final(history, read)]
    return [read for read in unmarked if read.ok and read.response < last_starts.get(nodes[read.invoke], -1)]


def describe_failed_retry(history: History, retried: Sequence[Call], final_reads: Sequence[Call]) -> str:
    """Identify a node that has repeated reads of an object, but no final read that succeeded; "" if there is none."""
    responding = {history.events[read.invoke].node for read in final_reads}
    for read in retried:
        if (node := history.events[read.invoke].node) not in responding:
            return f"{node} did not respond when its final read was retried, so it may be missing updates"
    return ""


def find_unsuccessful_read(history: History, final_reads: Sequence[Call]) -> Call | None:
    """Find a marked read that did not succeed, and that no other final read at the same place replaced.

    splitbrain's runs mark no reads. For them, `harness/health/requirements.py` checks that every node responded.
    """
    completed = {_describe_place(history, read) for read in final_reads if read.ok}
    marked = (read for read in final_reads if is_marked_final(history, read))
    return next((read for read in marked if _describe_place(history, read) not in completed), None)


def describe_unread(history: History, calls: Sequence[Call], final_reads: Sequence[Call]) -> str:
    """Identify a node that has no marked read after the last acknowledged change of an object; "" if there is none.

    Args:
        calls, final_reads: All calls of the object, and its final reads that succeeded.
    """
    marked = [read for read in final_reads if is_marked_final(history, read)]
    if not marked:
        return ""
    last_change = max((call.response for call in calls if call.f != "read" and call.ok), default=-1)
    places_read = {_describe_place(history, read) for read in marked if read.invoke > last_change}
    calls_with_node = [call for call in calls if call.ok and _find_node(history, call) is not None]
    for call in (*marked, *calls_with_node):
        place = _describe_place(history, call)
        if place not in places_read:
            return f"no final read {place} follows the last acknowledged update, so it may be missing updates"
    return ""


def _find_node(history: History, call: Call) -> str | None:
    """Return the node recorded in a call's invocation, or else in its completion."""
    responding_node = None if call.response == NEVER else history.events[call.response].node
    return history.events[call.invoke].node or responding_node


def _describe_place(history: History, call: Call) -> str:
    """Describe where a call was served: "at n1". If the history records no node, use its process instead."""
    node = _find_node(history, call)
    return f"by {process_name(call.process)}" if node is None else f"at {node}"


def describe_read(history: History, read: Call, noun: str) -> str:
    """Identify a final read that succeeded, as in "The final read of set k1 by p2 at n3"."""
    node = history.events[read.response].node
    of_key = "" if read.key is None else f" of {noun}{format_name(read.key)}"
    at_node = "" if node is None else f" at {node}"
    return f"The final read{of_key} by {process_name(read.process)}{at_node}"
