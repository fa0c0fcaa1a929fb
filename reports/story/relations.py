"""Selects the elections, faults and deletions that have to do with the operations of an example.

Being close in time is not enough. An event is related in one of these ways:

    an election     made the leader of an operation, if another operation had another one, unless a follower
                    answered and the winner had the change
                    replaced a leader that still answered, or made a second leader of its generation
                    was the first after the missing change whose winner lacked it, or for whose winner it was deleted
                    replaced the node that lacks the change, before that was made
    a fault         hit a node while it answered, or hit the leader while an operation waited
                    ended the leadership before such an election
                    kept the node that lacks the change away from it, or last restarted a node that had it

    an upgrade      came between the operations; if none did, it was the last one before them

Of a slow recovery, only its fault and the election after that are selected.
If experiments have repeated the failure with some of the faults, exactly those are selected.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from splitbrain.harness.history.fault_families import CRASHING, PAUSING
from splitbrain.harness.history.result import FaultProof
from splitbrain.reports.story.calls import ClientCall
from splitbrain.reports.story.examples import AnomalyExample
from splitbrain.reports.story.logs import LogEvent
from splitbrain.reports.story.nodes import role_at
from splitbrain.reports.story.structure import NodeRow

NOTICE_NS: Final = 500_000_000
"""A fault that ended at most this long before a leadership did may still have ended it."""
EXPLAINS: Final = 80
"""The weight of what shows how the anomaly came about."""
TOUCHES: Final = 70
"""The weight of a fault that hit an operation, or led to what explains the anomaly."""
POSSIBLE: Final = 60
"""The weight of a possible cause."""


@dataclass(frozen=True)
class Relations:
    """What relates to one example. Each result has a weight: a story that is too long drops the lightest.

    Attributes:
        faults: The proven faults, or all that another tool reports, by time.
        events: The log events, by time.
        nodes: The rows of the nodes, by name.
        needed_faults: As in `Known`.
    """

    example: AnomalyExample
    faults: Sequence[FaultProof]
    events: Sequence[LogEvent]
    nodes: Mapping[str, NodeRow]
    needed_faults: Sequence[str] | None = None

    @cached_property
    def last(self) -> ClientCall:
        """The operation by whose end the damage was done."""
        decisive = self.example.decisive
        if not any(call.f == "cas" and call.status not in ("ok", "fail") for call in self.example.calls):
            return self.example.first_sign or decisive
        # A change without an answer may have taken effect at any time until a read showed it.
        others = [call for call in self.example.calls if call.status == "ok" and call is not decisive]
        latest = max(others, key=answer_ns, default=None)
        if latest is None or latest.f != "read":
            return decisive
        has_seen_the_same = decisive.f == "cas" and latest.result == decisive.argument[0]
        return latest if has_seen_the_same else max(decisive, latest, key=answer_ns)

    @cached_property
    def end_ns(self) -> int:
        return answer_ns(self.last)

    @cached_property
    def calls(self) -> list[ClientCall]:
        """The operations that are narrated: from the origin, or the last sight of what was lost, to the last one."""
        is_cycle = self.last.f == "txn" and self.example.missed is None
        first = self.example.last_sight or self.origin
        if first is None or is_cycle:
            first = self.example.calls[0]
        since = [call for call in self.example.calls if call.index >= first.index or call is self.last]
        return [call for call in since if (call.start_ns or 0) <= self.end_ns]

    @cached_property
    def origin(self) -> ClientCall | None:
        """The operation that made or showed the state which the last one contradicts."""
        earlier = [call for call in self.example.calls if call.status == "ok" and call.response < self.last.response]
        return self.example.missed or max(earlier, key=answer_ns, default=None)

    @cached_property
    def deletion(self) -> LogEvent | None:
        """The rollback by which a node deleted what the origin made or showed."""
        deletion = None if self.origin is None else find_deletion(self.origin, self.events)
        return deletion if deletion is not None and deletion.time_ns <= self.end_ns else None

    @cached_property
    def rollback(self) -> LogEvent | None:
        """The first rollback of the node that acknowledged a missed change, if its log does not say which entries."""
        missed = self.example.missed
        if missed is None:
            return None
        for event in self.events:
            is_meanwhile = (missed.start_ns or 0) <= event.time_ns <= self.end_ns
            is_unclear = event.after is None or missed.version is None
            if event.kind == "dropped" and event.node == missed.node and is_meanwhile and is_unclear:
                return event
        return None

    @cached_property
    def restart(self) -> LogEvent | None:
        """A start of the last operation's node between the operations, if no fault made it."""
        stopped = [fault for fault in self.faults if fault.kind in CRASHING and self.last.node in fault.nodes]
        if any(fault.start_ns <= self.end_ns for fault in stopped) or self.upgrades:
            return None
        return next((event for event in self._between("up") if event.node == self.last.node), None)

    @cached_property
    def upgrades(self) -> list[NodeRow]:
        """The nodes whose upgrade is related, by time. The second of their `versions` is the new one."""
        rows = [row for row in self.nodes.values() if row.versions[1:] and row.versions[1].start_ns <= self.end_ns]
        rows.sort(key=lambda row: row.versions[1].start_ns)
        since_ns = min(answer_ns(call) for call in self.example.calls)
        return [row for row in rows if row.versions[1].start_ns >= since_ns] or rows[-1:]

    def _between(self, kind: str) -> list[LogEvent]:
        """The events of a kind after the origin, and before the end."""
        if self.origin is None:
            return []
        since_ns = answer_ns(self.example.last_sight or self.origin)
        return [event for event in self.events if event.kind == kind and since_ns <= event.time_ns <= self.end_ns]

    # ── elections ────────────────────────────────────────────────────────────────────────────────────────────────────

    @cached_property
    def _all_elections(self) -> list[LogEvent]:
        return [event for event in self.events if event.kind == "elected"]

    @cached_property
    def lacking(self) -> LogEvent | None:
        """The first election after the origin whose winner's log ended before it."""
        version = None if self.origin is None else self.origin.version
        for event in self._between("elected"):
            if version is not None and event.end is not None and event.end < version:
                return event
        return None

    @property
    def _has_stayed_in_queue(self) -> bool:
        """Whether the logs show that every leader had a lost element of a queue. Then a dequeue has lost it."""
        missed = self.example.missed
        if missed is None or missed.f != "enqueue" or missed.version is None or self.lacking or self.deletion:
            return False
        later = self._between("elected")
        return bool(later) and all(event.end is not None for event in later)

    @cached_property
    def elections(self) -> dict[LogEvent, int]:
        """The related elections, with their weights."""
        weights: dict[LogEvent, int] = {}
        if self.example.fault:
            recovered = [fault for fault in self.faults if fault.fault == self.example.fault]
            return dict.fromkeys(self._find_successors(recovered), POSSIBLE)
        leaders = [leader for call in self.calls if (leader := self.find_leader(call)) is not None]
        leaders = sorted(set(leaders), key=lambda event: event.time_ns)
        if self.lacking is None and self._overwriter is not None:
            weights[self._overwriter] = EXPLAINS
        elif len(leaders) > 1 and self.lacking is None and not self._has_stayed_in_queue:
            if not (self._had_change(leaders[-1]) and self._is_read_of_follower):
                weights[leaders[-1]] = EXPLAINS
        elif self.example.anomaly is not None and self.example.anomaly.other_cause and len(self.calls) == 1:
            weights |= dict.fromkeys(leaders, POSSIBLE)  # clients retry when the leader changes
        later = self._between("elected")
        if later and self.example.missed is not None and (later[0].end is None or self.example.missed.version is None):
            weights.setdefault(later[0], POSSIBLE)  # nothing says which winner lacked the change
        for successor in self._find_successors(self._find_away()):
            weights.setdefault(successor, POSSIBLE)
        for call in (self.origin, self.last):
            leader = None if call is None else self.find_leader(call)
            if leader is not None and (twin := self.find_twin(leader)) is not None:
                weights |= {leader: EXPLAINS, twin: EXPLAINS}
                break
        weights |= dict.fromkeys(self._find_replacements(), EXPLAINS)
        if self.lacking is not None:
            weights[self.lacking] = EXPLAINS
        return {event: weight for event, weight in weights.items() if event.time_ns >= 0}

    @property
    def is_explained(self) -> bool:
        """Whether the logs show how a change was lost or missed, so that a story need not guess."""
        return bool(self.lacking or self.deletion or any(self._find_replacements()))

    @cached_property
    def _overwriter(self) -> LogEvent | None:
        """The election of the leader for which a node deleted what the origin made or showed."""
        if self.deletion is None:
            return None
        earlier = [event for event in self._between("elected") if event.time_ns <= self.deletion.time_ns]
        return earlier[-1] if earlier else None

    def _had_change(self, election: LogEvent) -> bool:
        """Whether an election came after the origin, and the winner's log reached that far."""
        version = None if self.origin is None else self.origin.version
        if version is None or election.end is None or self.lacking or self.deletion:
            return False
        return election in self._between("elected") and election.end >= version and not self.find_twin(election)

    @property
    def _is_read_of_follower(self) -> bool:
        """Whether a follower answered the last operation, from its own state."""
        role = role_at(self.nodes.get(self.last.node), self.end_ns - 1)
        return self.last.is_read and role is not None and role.state == "follower"

    def _find_successors(self, faults: Iterable[FaultProof]) -> Iterator[LogEvent]:
        """For each of these faults that hit the leader alone, the next election of another node."""
        for fault in faults:
            if fault.roles != ("leader",):
                continue
            until_ns = self.end_ns if self.example.fault or self.origin is None else answer_ns(self.origin)
            later = [event for event in self._all_elections if fault.start_ns <= event.time_ns <= until_ns]
            yield from [event for event in later if event.node not in fault.nodes][:1]

    def find_leader(self, call: ClientCall) -> LogEvent | None:
        """The election of the leader that served an operation: its own node, the one that this follows, or the last."""
        time_ns = answer_ns(call)
        earlier = [event for event in self._all_elections if event.time_ns <= time_ns]
        role = role_at(self.nodes.get(call.node), time_ns)
        leader = call.node
        if role is None or role.state == "follower":
            own = [event for event in self.events if event.node == call.node and event.time_ns <= time_ns]
            leader = next((event.leader for event in reversed(own) if event.kind == "following"), "")
        return next((event for event in reversed(earlier) if event.node == leader), earlier[-1] if earlier else None)

    def find_twin(self, election: LogEvent) -> LogEvent | None:
        """The election of another node for the same generation."""
        for other in self._all_elections:
            is_same = other.generation == election.generation != 0
            if is_same and other.node != election.node and other.time_ns <= self.end_ns:
                return other
        return None

    def _find_replacements(self) -> Iterator[LogEvent]:
        """The elections that replaced a leader which answered all the same."""
        for call in self.calls:
            is_answerer_unknown = call.status == "ok" and not call.node  # Kafka's driver does not say who answered
            for node in self.nodes if is_answerer_unknown else [call.node]:
                role = role_at(self.nodes.get(node), call.start_ns or 0)
                if role is not None and role.state == "replaced":
                    yield from (event for event in self._all_elections if event.time_ns == role.start_ns)
            # A leader that was hit may have been replaced, although no log shows that it went on leading.
            for fault in self.faults:
                if call.node in fault.nodes and fault.roles == ("leader",) and _touches(fault, call):
                    until_ns = min(self.end_ns, fault.stop_ns or self.end_ns)
                    during = [event for event in self._all_elections if fault.start_ns <= event.time_ns <= until_ns]
                    yield from during[:1]

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def weigh_faults(self) -> dict[FaultProof, int]:
        """The related faults, with their weights."""
        begun = [fault for fault in self.faults if fault.start_ns <= self.end_ns]
        weights: dict[FaultProof, int] = {}

        def relate(faults: Iterable[FaultProof], weight: int) -> None:
            for fault in faults:
                weights[fault] = max(weight, weights.get(fault, 0))

        for call in self.calls:
            relate((fault for fault in begun if _touches(fault, call) and not self._is_late_cut(fault)), TOUCHES)
        losing = self._find_losing(begun)
        has_restarted = any(fault.kind in CRASHING for fault in losing)
        for election, weight in self.elections.items():
            # If the winner had the change, a restart explains its absence better than whatever led to the election.
            if not (has_restarted and self._had_change(election)):
                relate(self._find_unseating(election), weight - (EXPLAINS - TOUCHES))
        relate(losing, POSSIBLE)
        if self.example.fault:
            weights = {fault: EXPLAINS for fault in begun if fault.fault == self.example.fault}
        if self.needed_faults is None:
            return weights
        needed = [fault for fault in begun if fault.fault in self.needed_faults]
        return {fault: max(TOUCHES, weights.get(fault, 0)) for fault in needed}

    def _is_late_cut(self, fault: FaultProof) -> bool:
        """Whether a partition began long after the follower that answered should have had the origin's change."""
        if fault.kind != "partition" or self.origin is None or not self._is_read_of_follower:
            return False
        return fault.start_ns > answer_ns(self.origin) + NOTICE_NS

    def _find_unseating(self, election: LogEvent) -> list[FaultProof]:
        """The fault that ended the leadership before an election; none if no fault did."""
        earlier = [event for event in self._all_elections if event.time_ns < election.time_ns]
        faults = [fault for fault in self.faults if fault.start_ns <= election.time_ns]
        if not earlier:
            return [fault for fault in faults if "leader" in fault.roles][-1:]
        former = earlier[-1]
        ended_ns = election.time_ns
        for event in self.events:
            if event.kind == "deposed" and event.node == former.node and former.time_ns < event.time_ns < ended_ns:
                ended_ns = event.time_ns
        during = [fault for fault in faults if _overlaps(fault, former.time_ns, ended_ns)]
        hits = [fault for fault in during if former.node in fault.nodes]
        stops = [fault for fault in hits if fault.kind in CRASHING and fault.start_ns >= former.time_ns]
        recent = [
            fault for fault in hits if fault.kind not in CRASHING and _overlaps(fault, ended_ns - NOTICE_NS, ended_ns)
        ]
        # A fault on other nodes ends it too, if it leaves the leader without a majority.
        active = [fault for fault in during if _overlaps(fault, ended_ns, ended_ns) and former.node not in fault.nodes]
        silencing = [fault for fault in active if fault.kind in {"partition", *CRASHING, *PAUSING}]
        return stops[:1] or recent[-1:] or silencing[-1:]

    @property
    def _victim(self) -> str:
        """The node that lacked the origin's change."""
        return self.last.node if self.lacking is None else self.lacking.node

    def _find_away(self) -> list[FaultProof]:
        """The faults that were on the victim when the origin's change was made or last seen."""
        if self.origin is None or self._has_stayed_in_queue:
            return []
        since_ns, had_ns = _span_ns(self.example.last_sight or self.origin)
        return [fault for fault in self.faults if self._victim in fault.nodes and _overlaps(fault, since_ns, had_ns)]

    def _find_losing(self, faults: Sequence[FaultProof]) -> list[FaultProof]:
        """The faults through which a node may have missed the origin's change, or lost it."""
        origin = self.origin
        if origin is None or self._has_stayed_in_queue:
            return []
        victim = self._victim
        until_ns = self.end_ns if self.lacking is None else self.lacking.time_ns
        since_ns, _ = _span_ns(self.example.last_sight or origin)
        away = self._find_away()
        later = [fault for fault in faults if since_ns <= fault.start_ns <= until_ns]
        # A node that is only stopped keeps what it has written, unless it mistreats its files.
        restarts = [fault for fault in later if fault.kind in CRASHING and victim in fault.nodes]
        if self.lacking is not None:
            return away or [fault for fault in restarts if fault.kind == "power"][:1] or restarts[-1:]
        if self.deletion is not None:
            return []
        if self._all_elections:
            # The last restart built the state that answered. The first one may have lost what was not saved yet.
            unsaved = [fault for fault in restarts[:1] if fault.kind == "power" or origin.version is None]
            return away + unsaved + restarts[-1:]
        # No log shows the elections. The first fault that hit the origin's node or a leader may have caused one.
        unseating = [fault for fault in later if origin.node in fault.nodes or "leader" in fault.roles]
        stops = [fault for fault in later if fault.kind in CRASHING and not origin.node]
        return away + restarts[:1] + (unseating or stops)[:1]


def answer_ns(call: ClientCall) -> int:
    """When an operation was answered; without an answer, when it was sent."""
    return call.stop_ns or call.start_ns or 0


def find_deletion(change: ClientCall, events: Iterable[LogEvent]) -> LogEvent | None:
    """The log event by which the node that acknowledged a change deleted it; None when no log shows that."""
    if change.version is None or change.stop_ns is None:
        return None
    index = change.version[1]
    for event in events:
        covers = event.after is not None and event.after < index <= event.after + event.count
        if event.kind == "dropped" and event.node == change.node and event.time_ns >= change.stop_ns and covers:
            return event
    return None


def _span_ns(call: ClientCall) -> tuple[int, int]:
    return call.start_ns or 0, answer_ns(call)


def _overlaps(fault: FaultProof, start_ns: int, stop_ns: int) -> bool:
    return fault.start_ns <= stop_ns and (fault.stop_ns is None or fault.stop_ns >= start_ns)


def _touches(fault: FaultProof, call: ClientCall) -> bool:
    """Whether a fault hit an operation's node while it ran, or hit the leader that it waited for."""
    start_ns, stop_ns = _span_ns(call)
    if not _overlaps(fault, start_ns, stop_ns):
        return False
    if call.node in fault.nodes or not call.node:
        return True
    return "leader" in fault.roles and (call.status != "ok" or fault.start_ns >= start_ns)
