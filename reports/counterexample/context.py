"""Selects the faults and leader changes that a counterexample shows with its operations.

The context runs from the last evidence that all was well to the operation that shows the damage.
It also has every fault that was active during an operation of the example. It says what happened meanwhile, and not
what caused the anomaly: only experiments can show that.

The last evidence that all was well is when the damaged thing was last seen intact:

    a lost write        the last read that returned it, or else the write itself
    any other response  the node that gave it was up to date: it acknowledged a write, or returned that write's value
    a server's exit     its last response

A response from a leader that had already been replaced is no such evidence. The context then begins with the election
that replaced it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from msgspec.structs import replace

from splitbrain.history import Operations
from splitbrain.history.operations import OK
from splitbrain.reports.counterexample.calls import ClientCall, read_call
from splitbrain.reports.counterexample.examples import ROWS_MAX, AnomalyExample
from splitbrain.reports.counterexample.nodes import role_at
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import NodeRow
from splitbrain.verdicts.result import FaultEvidence
from splitbrain.verdicts.verdict import Anomaly

_OVERWRITES: Final = ("write", "put")


@dataclass(frozen=True)
class Context:
    """An interval of the history, and the faults that are shown with it, by time."""

    start_ns: int
    end_ns: int
    faults: Sequence[FaultEvidence]

    def includes(self, time_ns: int) -> bool:
        """Whether a time lies in the interval."""
        return self.start_ns <= time_ns <= self.end_ns


def find_context(
    example: AnomalyExample,
    operations: Operations,
    faults: Sequence[FaultEvidence],
    events: Sequence[LogEvent],
    nodes: Mapping[str, NodeRow],
    healed_ns: Mapping[str, int],
) -> Context | None:
    """Return the context of an example; None if its operations have no times.

    A fault's `stop_ns` is when its healing began, but it can have an effect until its time in `healed_ns`.
    """
    if any(call.start_ns is None for call in example.shown_calls):
        return None
    # The steps read as one timeline, so no fault between two of them is left out, unless a later one shows no damage.
    first = example.last_seen or example.shown_calls[0]
    start_ns = first.start_ns or 0
    if not example.is_loss:
        start_ns = min(start_ns, _find_up_to_date_ns(operations, example.decisive, first.index))
    for call in example.calls:
        if election := _find_missed_election(call, faults, events, nodes):
            start_ns = min(start_ns, election.time_ns)

    end_ns = max(call.response_ns for call in example.calls)
    if example.first_missing is not None:
        end_ns = example.first_missing.response_ns
    if example.audit is not None:
        end_ns = example.audit.time_ns
    shown = []
    for fault in faults:
        until_healed = fault
        if fault.stop_ns is not None and fault.fault in healed_ns:
            until_healed = replace(fault, stop_ns=healed_ns[fault.fault])
        is_concurrent = overlaps(until_healed, start_ns, end_ns) or is_active_during(until_healed, example)
        if is_concurrent or fault.fault == example.fault:
            shown.append(fault)
    return Context(start_ns=start_ns, end_ns=end_ns, faults=shown)


def find_context_without_operations(
    anomaly: Anomaly, operations: Operations, faults: Sequence[FaultEvidence], run_end_ns: int
) -> Context:
    """Return the context of an anomaly that no client saw. Unless a server has exited, it begins with the run."""
    end_ns = anomaly.proven_ns or run_end_ns
    start_ns = 0
    if anomaly.proven_ns is not None and anomaly.key in operations.names:
        is_served = (operations.node == operations.names.index(anomaly.key)) & (operations.status == OK)
        start_ns = int(operations.invoke_ns[is_served & (operations.response_ns <= end_ns)].max(initial=0))
    start_ns = min([start_ns, *(fault.start_ns for fault in faults if fault.fault in anomaly.faults)])
    shown = [fault for fault in faults if overlaps(fault, start_ns, end_ns)]
    return Context(start_ns=start_ns, end_ns=end_ns, faults=shown)


def is_active_during(fault: FaultEvidence, example: AnomalyExample) -> bool:
    """Whether a fault was active while one of an example's operations ran."""
    return any(overlaps(fault, call.start_ns or 0, call.response_ns) for call in example.shown_calls)


def overlaps(fault: FaultEvidence, start_ns: int, stop_ns: int) -> bool:
    """Whether a fault was active at any time of an interval."""
    return fault.start_ns <= stop_ns and (fault.stop_ns is None or fault.stop_ns >= start_ns)


def _find_up_to_date_ns(operations: Operations, call: ClientCall, before_index: int) -> int:
    """Return when the newest write was sent that the node of `call` had acknowledged or returned before an event.

    Returns 0 if there is none.
    """
    is_served = (operations.node == operations.node[call.row]) & (operations.status == OK)
    served = np.flatnonzero(is_served & (operations.response < before_index))
    latest_first = (read_call(operations, int(row)) for row in served[::-1][:ROWS_MAX])
    acknowledged_ns = next((each.start_ns or 0 for each in latest_first if not each.is_read), 0)

    # Encode each pair of a key and a value as one number. If a value was written twice, only the first write counts.
    key_offsets = operations.key.astype(np.int64) * len(operations.values)
    overwrite_codes = [code for code, f in enumerate(operations.fs) if f in _OVERWRITES]
    writes = np.flatnonzero(np.isin(operations.f, overwrite_codes) & (operations.invoke < before_index))
    written, first_positions = np.unique(key_offsets[writes] + operations.argument[writes], return_index=True)
    was_returned = np.isin(written, key_offsets[served] + operations.result[served])
    returned_ns = operations.invoke_ns[writes[first_positions[was_returned]]].max(initial=0)
    return max(acknowledged_ns, int(returned_ns))


def _find_missed_election(
    call: ClientCall, faults: Sequence[FaultEvidence], events: Sequence[LogEvent], nodes: Mapping[str, NodeRow]
) -> LogEvent | None:
    """Return the election that had replaced an operation's node, if that node still acted as leader or was cut off."""
    sent_ns = call.start_ns or 0
    elections = [event for event in events if event.kind == "elected" and event.time_ns <= sent_ns]
    for node in [call.node] if call.node else nodes:  # Kafka's driver does not say which node responded
        own = [election for election in elections if election.node == node]
        if not own:
            continue
        later = [election for election in elections if election.time_ns > own[-1].time_ns]
        successor = next((election for election in later if election.shard == own[-1].shard), None)
        if successor is None:
            continue
        role = role_at(nodes.get(node), sent_ns)
        if role is not None and role.state == "replaced":
            return successor
        for fault in faults:
            has_lasted = fault.start_ns <= successor.time_ns and overlaps(fault, sent_ns, sent_ns)
            if has_lasted and node in fault.nodes and fault.facts.effect == "partitions":
                return successor
    return None
