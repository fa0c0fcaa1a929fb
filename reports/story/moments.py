"""Tells what happened, in at most seven numbered lines: faults, elections, what servers deleted, what the client saw.

The lines come from proven faults, from the nodes' logs and from the operations of the example. Of faults and elections
only those appear that relate to the operations (`relations.py`):

    1  11.83 s  The network cuts n2, the leader, off from the other four.
    2  12.15 s  The others elect n4. n2 still says "done" to 287 writes.
    3  15.00 s  The network is whole again.
    4  15.18 s  p5 writes 1543 to k8. n2 says "done".
    5  15.20 s  n2 follows n4, and deletes 324 log entries, 1543 among them.
    6  15.22 s  p5 reads k8 from n4: nothing there.

If there are more than seven lines, those with the lowest weight are dropped. A fault whose end does not fit says
how long it lasts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from splitbrain.harness.history import Operations
from splitbrain.harness.history.fault_families import CRASHING, PAUSING
from splitbrain.harness.history.operations import OK
from splitbrain.harness.history.result import FaultProof
from splitbrain.harness.history.upgrades import NEW, OLD
from splitbrain.reports.story.calls import ClientCall, describe_call, format_call_value, read_call
from splitbrain.reports.story.examples import AnomalyExample, written_value
from splitbrain.reports.story.faults import describe_fault_end, describe_fault_start
from splitbrain.reports.story.logs import LogEvent
from splitbrain.reports.story.nodes import role_at, trouble_at
from splitbrain.reports.story.relations import EXPLAINS, POSSIBLE, TOUCHES, Relations, answer_ns
from splitbrain.reports.story.structure import Form, LogLine, Moment, NodeRow, RoleSpan
from splitbrain.reports.text import format_count, format_pause

LINES_MAX: Final = 7
WRITES: Final = frozenset({"write", "cas", "append", "add"})


@dataclass(frozen=True)
class _DraftMoment:
    """A line before it has a number.

    Attributes:
        weight: its priority. The operations of the example have the highest.
    """

    time_ns: int | None
    form: Form
    text: str
    weight: int
    nodes: tuple[str, ...] = ()
    stop_ns: int | None = None
    call: ClientCall | None = None
    fault: str = ""
    decisive: bool = False
    log: LogLine | None = None


@dataclass(frozen=True)
class Narrator:
    """Builds the numbered lines of a story.

    Attributes:
        relations: the anomaly to explain, and what has to do with it.
        names: the names of the example's transactions, by invocation index.
        fault_summaries: as in `Known`.
        injected_ns: from `find_injections_ns`.
    """

    operations: Operations
    relations: Relations
    names: Mapping[int, str]
    fault_summaries: Mapping[str, str]
    injected_ns: Mapping[str, int]

    @property
    def example(self) -> AnomalyExample:
        return self.relations.example

    def moments(self) -> tuple[Moment, ...]:
        """The numbered lines."""
        room = LINES_MAX - len(self.example.calls)
        context = sorted(self._context_lines(), key=lambda line: -line.weight)[:room]
        context = self._add_ends(context, room - len(context))
        lines = [*self._operation_lines(), *context]
        lines.sort(key=lambda line: (line.time_ns or 0, line.call is None, line.call.index if line.call else 0))
        return tuple(_make_moment(number, line) for number, line in enumerate(lines, 1))

    def _operation_lines(self) -> Iterator[_DraftMoment]:
        for call in self.example.calls:
            decisive = call is self.example.decisive
            ending = self.example.ending if decisive else self.example.endings.get(call.index, "")
            yield _DraftMoment(
                time_ns=self._place_operation_ns(call),
                form="operation",
                text=describe_call(call, ending, self.names.get(call.index, ""), self.example.keys),
                weight=100,
                nodes=(call.node,) if call.node else (),
                stop_ns=call.stop_ns,
                call=call,
                decisive=decisive,
            )

    def _place_operation_ns(self, call: ClientCall) -> int | None:
        """An operation stands where it was sent. If it waited for its node or its leader, it stands at its answer."""
        if call.start_ns is None or call.stop_ns is None or call.status != "ok":
            return call.start_ns
        if self.example.fault:
            return call.stop_ns  # the answer ends a slow recovery
        awaited_ns = [
            fault.stop_ns
            for fault in self.relations.faults
            if fault.kind in CRASHING | PAUSING and call.node in fault.nodes and fault.stop_ns is not None
        ]
        leader = self.relations.find_leader(call)
        if leader is not None and leader in self.relations.elections:
            awaited_ns.append(leader.time_ns)
        has_waited = any(call.start_ns < time_ns < call.stop_ns for time_ns in awaited_ns)
        return call.stop_ns if has_waited else call.start_ns

    # ── faults and servers ───────────────────────────────────────────────────────────────────────────────────────────

    def _context_lines(self) -> Iterator[_DraftMoment]:
        """Yield the faults, elections, deletions, upgrades and restarts that relate to the operations."""
        if any(call.start_ns is None for call in self.example.calls):
            return
        relations = self.relations
        for event, weight in relations.elections.items():
            yield self._election_line(event, weight)
        for fault, weight in relations.weigh_faults().items():
            text = describe_fault_start(fault, self.fault_summaries.get(fault.kind, ""))
            yield _DraftMoment(
                self._find_start_ns(fault), "fault", text, weight, fault.nodes, fault.stop_ns, fault=fault.fault
            )
        if relations.deletion is not None and self._value:
            yield self._deletion_line(relations.deletion)
        elif (rollback := relations.rollback) is not None:
            text = f"{rollback.node} rolls its log back."
            yield _DraftMoment(rollback.time_ns, "deletion", text, EXPLAINS, (rollback.node,), log=rollback.log)
        for row in relations.upgrades:
            old, new = row.versions
            text = f"{row.node} is upgraded from version {old.version} to {new.version}."
            if (old.version, new.version) == (OLD, NEW):
                text = f"{row.node} is upgraded, and starts the new version on its old files."
            yield _DraftMoment(new.start_ns, "upgrade", text, TOUCHES, (row.node,))
        if (restart := relations.restart) is not None:
            text = f"{restart.node} starts again."
            yield _DraftMoment(restart.time_ns, "restart", text, POSSIBLE, (restart.node,), log=restart.log)

    def _add_ends(self, context: Sequence[_DraftMoment], room: int) -> list[_DraftMoment]:
        """Say when each fault ends, if that is before the last operation. Otherwise, a dead node would answer."""
        faults = {fault.fault: fault for fault in self.relations.faults}
        end_ns = max(self._place_operation_ns(call) or 0 for call in self.example.calls)
        lines = []
        for line in context:
            if line.form != "fault" or line.stop_ns is None or line.stop_ns > end_ns:
                lines.append(line)
            elif room > 0:
                room -= 1
                text = describe_fault_end(faults[line.fault])
                lines += [line, _DraftMoment(line.stop_ns, "lifted", text, line.weight, line.nodes, fault=line.fault)]
            else:
                length = format_pause(line.stop_ns - (line.time_ns or 0))
                lines.append(replace(line, text=f"{line.text[:-1]}, for {length}."))
        return lines

    def _find_start_ns(self, fault: FaultProof) -> int:
        """A kill or a pause takes a moment. If its victim still answered an operation, it came after that."""
        start_ns = fault.start_ns
        if fault.kind not in CRASHING | PAUSING or fault.stop_ns is None:
            return start_ns
        for call in self.example.calls:
            was_answered_meanwhile = fault.start_ns <= (call.start_ns or 0) and answer_ns(call) < fault.stop_ns
            if call.node in fault.nodes and call.status == "ok" and was_answered_meanwhile:
                start_ns = max(start_ns, answer_ns(call))
        # A power failure waits for unsynced data. Until it strikes, its victims still help other nodes to answer.
        struck_ns = self.injected_ns.get(fault.fault, 0) if fault.kind == "power" else 0
        for call in self.example.calls:
            if call.status == "ok" and fault.start_ns <= (call.start_ns or 0) <= struck_ns:
                start_ns = max(start_ns, min(struck_ns, answer_ns(call)))
        return start_ns

    @property
    def _value(self) -> str:
        """The value that the origin wrote or read; "" if it is no single one."""
        origin = self.relations.origin
        if origin is None or self.example.missed is not None:
            return self.example.value
        if origin.f == "read" and isinstance(origin.result, int | str):
            return format_call_value(origin.result)
        return format_call_value(written_value(origin)) if origin.f in ("write", "cas") else ""

    def _election_line(self, event: LogEvent, weight: int) -> _DraftMoment:
        before = self._leader_before(event)
        hit = before is not None and trouble_at(before, event.time_ns) is not None
        text = f"The others elect {event.node}" if hit else f"{event.node} is elected"
        twin = self.relations.find_twin(event)
        if event.is_inferred:
            text = f"{event.node} probably leads now"
        elif twin is not None and twin.time_ns <= event.time_ns:
            text = f"{event.node} is elected for the same generation as {twin.node}"
        elif event is self.relations.lacking and self._value:
            text += f", whose log lacks {self._value}"
        aftermath = "" if before is None or event.is_inferred else self._describe_old_leader(before, event)
        nodes = (event.node,) if before is None else (event.node, before.node)
        return _DraftMoment(event.time_ns, "election", f"{text}.{aftermath}", weight, nodes, log=event.log)

    def _leader_before(self, election: LogEvent) -> NodeRow | None:
        """Return the row of the node that was leading just before this election."""
        for row in self.relations.nodes.values():
            role = role_at(row, election.time_ns - 1)
            if row.node != election.node and role is not None and role.state == "leader":
                return row
        return None

    def _describe_old_leader(self, row: NodeRow, election: LogEvent) -> str:
        """Return a sentence about what a replaced leader still served; "" if nothing."""
        role = role_at(row, election.time_ns)
        if role is None or role.state != "replaced":
            return ""
        changes, reads, noun = served(self.operations, row.node, role)
        if changes:
            return f' {row.node} still says "done" to {format_count(changes, noun)}.'
        return f" {row.node} still answers {format_count(reads, 'read')}." if reads else ""

    # ── what a server deleted ────────────────────────────────────────────────────────────────────────────────────────

    def _deletion_line(self, event: LogEvent) -> _DraftMoment:
        leader = ""
        for other in self.relations.events:
            if other.node == event.node and other.kind == "following" and other.time_ns <= event.time_ns:
                leader = other.leader
        follows = f"{event.node} follows {leader}, and" if leader else event.node
        value = self._value
        which = f"{value} among them" if event.count > 1 else f"that of {value}"
        text = f"{follows} deletes {format_count(event.count, 'log entry', 'log entries')}, {which}."
        return _DraftMoment(event.time_ns, "deletion", text, 90, (event.node,), log=event.log)


def find_deleted_changes(operations: Operations, events: Iterable[LogEvent]) -> set[int]:
    """The invocations of all acknowledged changes that the node which acknowledged them deleted later."""
    deleted: set[int] = set()
    reads = [code for code, f in enumerate(operations.fs) if f == "read"]
    changes = (operations.status == OK) & ~np.isin(operations.f, reads)
    for event in events:
        if event.kind == "dropped" and event.after is not None and event.node in operations.names:
            rows = changes & (operations.node == operations.names.index(event.node))
            rows &= (operations.log_index > event.after) & (operations.log_index <= event.after + event.count)
            rows &= operations.response_ns <= event.time_ns
            deleted.update(operations.invoke[rows].tolist())
    return deleted


def served(operations: Operations, node: str, role: RoleSpan) -> tuple[int, int, str]:
    """Return (writes, reads, the noun for those writes) that a `node` served during its `role` as replaced leader.

    One of the `operations` counts if it was sent in that time. If it has a version, that must be of the node's
    own generation: after it stepped down, a node may pass requests on to the next leader.
    """
    if node not in operations.names:
        return 0, 0, ""
    rows = np.flatnonzero(
        (operations.node == operations.names.index(node))
        & (operations.status == OK)
        & (operations.invoke_ns >= role.start_ns)
        & (operations.invoke_ns <= role.stop_ns)
    )
    calls = [read_call(operations, int(row)) for row in rows]
    changes = [call for call in calls if not call.is_read]
    if role.generation:
        changes = [call for call in changes if call.version is None or call.version[0] == role.generation]
    fs = {call.f for call in changes}
    noun = "transaction" if fs == {"txn"} else "write" if fs <= WRITES else "request"
    return len(changes), sum(call.is_read for call in calls), noun


def _make_moment(number: int, line: _DraftMoment) -> Moment:
    return Moment(
        number=number,
        time_ns=line.time_ns,
        form=line.form,
        text=line.text,
        stop_ns=line.stop_ns,
        nodes=line.nodes,
        operation=None if line.call is None else line.call.index,
        fault=line.fault,
        decisive=line.decisive,
        log=line.log,
    )
