"""Selects the elections, faults and deletions that have to do with the operations of an example.

A run has dozens of faults and elections, and being close in time to an anomaly is not enough. Most rules use two
operations of the example: the *origin* made or showed a change, and the *last* operation contradicts it. The *victim*
is the node that lacks the change.

An election is related if:

- it made the leader of one operation, while another operation had another leader. The exception is a read that a
  follower served although the winner had the change;
- it replaced a leader that still served requests, or made a second leader of the same generation;
- it was the first after the change whose winner lacked the change, or for whose winner a node deleted it;
- it replaced the victim before the change was made.

A fault is related if:

- it hit a node while that node served an operation, or hit the leader while an operation waited;
- it hit a service behind the application while an operation ran, or was the first to hit one after a missed change;
- it was the first to kill such a service after the origin, or is a user's command that may have done so;
- it ended the leadership before a related election;
- it kept the victim away from the change, or restarted a node that had it;
- it was active when a change that is lost was acknowledged;
- it was the first power loss of the node that had acknowledged such a change, and no log explains the loss;
- it damaged the files of that node or of the victim, a restart may have revealed that, and no log explains the loss;
- nothing else explains why the victim lacks the change, and it hit the victim shortly before the change was made;
- no other fault is, and it was the last crash of one of several nodes whose responses disagree;
- no other fault is, and it hit a node shortly before that node acknowledged a change that is lost.

In a sharded system, only the elections of the shards that served the operations count (`shards.py`).

A snapshot is related if it was the first after the origin that the victim or its leader got from another node.

An upgrade is related if it came between the operations. If none did, the last one before them is.

For a write that was applied again, only the faults that can have made it repeat are selected: those that hit it, and
the last restart before its value came back. For a slow recovery, only its fault and the next election are.
If experiments have reproduced the failure with some of the faults, exactly those faults are selected.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from splitbrain.reports.counterexample.calls import ClientCall
from splitbrain.reports.counterexample.examples import AnomalyExample
from splitbrain.reports.counterexample.nodes import role_at
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import NodeRow
from splitbrain.verdicts.damage import find_earlier_damage, has_damaged
from splitbrain.verdicts.result import FaultEvidence

NOTICE_NS: Final = 500_000_000
"""A fault that ended at most this long before a leadership did may still have ended it."""
DORMANT_CRASHES_MAX: Final = 2
"""Damage is unrelated to a change if its node crashed more often than this between the two."""
EXPLAINS: Final = 80
"""The weight of what shows how the anomaly came about."""
TOUCHES: Final = 70
"""The weight of a fault that hit an operation, or led to what explains the anomaly."""
POSSIBLE: Final = 60
"""The weight of a possible cause."""


@dataclass(frozen=True)
class Relations:
    """The events that relate to one example. If there are too many, those with the lowest weights are dropped.

    Attributes:
        faults: The faults that were verified or damaged files, or all that another tool reports, by time.
        events: The log events, by time.
        nodes: The rows of the nodes, by name.
        needed_faults: As in `CounterexampleSources`.
        has_shards: Whether the system has one leader per shard. `events` then lacks the elections of unrelated shards.
    """

    example: AnomalyExample
    faults: Sequence[FaultEvidence]
    events: Sequence[LogEvent]
    nodes: Mapping[str, NodeRow]
    needed_faults: Sequence[str] | None = None
    has_shards: bool = False

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    @cached_property
    def last(self) -> ClientCall:
        """The operation by whose end the damage was done."""
        decisive = self.example.decisive
        if not any(call.f == "cas" and call.is_indeterminate for call in self.example.calls):
            return self.example.first_missing or decisive
        # A change without a response may have taken effect at any time until a read showed it.
        others = [call for call in self.example.calls if call.status == "ok" and call is not decisive]
        latest = max(others, key=response_ns, default=None)
        if latest is None or latest.f != "read":
            return decisive
        if decisive.f == "cas" and latest.result == decisive.argument[0]:
            return latest  # it saw the same value as the decisive operation
        return max(decisive, latest, key=response_ns)

    @cached_property
    def end_ns(self) -> int:
        """When the last operation completed. Nothing later can be a cause."""
        return response_ns(self.last)

    @cached_property
    def origin(self) -> ClientCall | None:
        """The operation that made or showed the change which the last one contradicts."""
        earlier = [call for call in self.example.calls if call.status == "ok" and call.response < self.last.response]
        return self.example.missed or max(earlier, key=response_ns, default=None)

    @cached_property
    def calls(self) -> list[ClientCall]:
        """The operations from the origin, or from the last read of the lost value, to the last one."""
        is_cycle = self.last.f == "txn" and self.example.missed is None
        first = self.example.last_seen or self.origin
        if first is None or is_cycle:
            first = self.example.calls[0]
        since_first = [call for call in self.example.calls if call.index >= first.index or call is self.last]
        return [call for call in since_first if (call.start_ns or 0) <= self.end_ns]

    @property
    def _is_read_of_follower(self) -> bool:
        """Whether a follower served the last operation, from its own state."""
        role = role_at(self.nodes.get(self.last.node), self.end_ns - 1)
        return self.last.is_read and role is not None and role.state == "follower"

    # ── deletions, restarts and upgrades ─────────────────────────────────────────────────────────────────────────────

    @cached_property
    def deletion(self) -> LogEvent | None:
        """The rollback by which a node deleted what the origin made or showed."""
        if self.origin is None or self.example.repeated is not None:
            return None
        deletion = find_deletion(self.origin, self.events)
        if deletion is None or deletion.time_ns > self.end_ns:
            return None
        return deletion

    @cached_property
    def rollback(self) -> LogEvent | None:
        """The first rollback on the node that acknowledged a missed change, if it is unknown which entries it hit.

        Once that node is elected again, its log has survived. A later rollback hits newer entries.
        """
        missed = self.example.missed
        if missed is None:
            return None
        own_elections = [event for event in self._list_since_origin("elected") if event.node == missed.node]
        until_ns = own_elections[0].time_ns if own_elections else self.end_ns
        for event in self.events:
            is_meanwhile = (missed.start_ns or 0) <= event.time_ns <= until_ns
            is_unclear = event.after is None or missed.version is None
            if event.kind == "dropped" and event.node == missed.node and is_meanwhile and is_unclear:
                return event
        return None

    @cached_property
    def snapshot(self) -> LogEvent | None:
        """The snapshot that the victim or its leader got from another node, unless the logs explain enough."""
        if self.is_explained:
            return None
        return next((event for event in self._list_since_origin("restored") if event.node in self._responders), None)

    @cached_property
    def _responders(self) -> frozenset[str]:
        """The nodes from whose state the last operation may have been served."""
        election = self.find_leader(self.last)
        return frozenset({self._victim} if election is None else {self._victim, election.node})

    @cached_property
    def restart(self) -> LogEvent | None:
        """A start of the last operation's node between the operations, unless a fault or an upgrade explains it."""
        crashes = [fault for fault in self.faults if fault.facts.crashes and self.last.node in fault.nodes]
        if any(fault.start_ns <= self.end_ns for fault in crashes) or self.upgrades:
            return None
        return next((event for event in self._list_since_origin("up") if event.node == self.last.node), None)

    @cached_property
    def upgrades(self) -> list[NodeRow]:
        """The nodes whose upgrade is related, by time."""
        upgraded = [row for row in self.nodes.values() if len(row.versions) > 1 and _upgrade_ns(row) <= self.end_ns]
        upgraded.sort(key=_upgrade_ns)
        first_response_ns = min(response_ns(call) for call in self.example.calls)
        between_operations = [row for row in upgraded if _upgrade_ns(row) >= first_response_ns]
        return between_operations or upgraded[-1:]

    def _list_since_origin(self, kind: str) -> list[LogEvent]:
        """Return the events of a kind between the origin, or the last read of the lost value, and the end."""
        if self.origin is None:
            return []
        since_ns = response_ns(self.example.last_seen or self.origin)
        return [event for event in self.events if event.kind == kind and since_ns <= event.time_ns <= self.end_ns]

    # ── elections ────────────────────────────────────────────────────────────────────────────────────────────────────

    @cached_property
    def elections(self) -> dict[LogEvent, int]:
        """The related elections, with their weights."""
        if self.example.fault:  # a slow recovery
            faults = [fault for fault in self.faults if fault.fault == self.example.fault]
            return dict.fromkeys(self._find_successors(faults), POSSIBLE)

        if self.example.repeated is not None:
            return {}

        weights = self._weigh_leader_change()
        later = self._list_since_origin("elected")
        missed = self.example.missed
        if later and missed is not None and (later[0].log_end is None or missed.version is None):
            weights.setdefault(later[0], POSSIBLE)  # nothing says which winner lacked the change
        for election in self._find_successors(self._find_faults_on_victim()):
            weights.setdefault(election, POSSIBLE)
        for election in (*self._find_duplicate_leaders(), *self._find_replacements()):
            weights[election] = EXPLAINS
        if self.election_without_change is not None:
            weights[self.election_without_change] = EXPLAINS
        # An election with a negative time was before the history began.
        return {election: weight for election, weight in weights.items() if election.time_ns >= 0}

    @cached_property
    def election_without_change(self) -> LogEvent | None:
        """The first election after the origin whose winner's log ended before the origin's change."""
        if self.origin is None or self.origin.version is None:
            return None
        for election in self._list_since_origin("elected"):
            if election.log_end is not None and election.log_end < self.origin.version:
                return election
        return None

    @property
    def is_explained(self) -> bool:
        """Whether the logs show how a change was lost or missed, so that a counterexample need not guess."""
        return self.is_loss_logged or any(self._find_replacements())

    def find_leader(self, call: ClientCall) -> LogEvent | None:
        """Return the election of the leader that served an operation.

        That leader is the operation's own node, or the one that this node followed, or else the last one elected.
        """
        time_ns = response_ns(call)
        leader = call.node
        role = role_at(self.nodes.get(call.node), time_ns)
        if role is None or role.state == "follower":
            leader = find_followed_leader(self.events, call.node, time_ns)
        earlier = [election for election in self._all_elections if election.time_ns <= time_ns]
        for election in reversed(earlier):
            if election.node == leader:
                return election
        return earlier[-1] if earlier else None

    def find_predecessor(self, election: LogEvent) -> str:
        """Return the node that led the same shard before this election; "" if none is known."""
        same_shard = [other for other in self._all_elections if other.shard == election.shard]
        earlier = [other for other in same_shard if other.time_ns < election.time_ns]
        return earlier[-1].node if earlier else ""

    def find_duplicate_election(self, election: LogEvent) -> LogEvent | None:
        """Return the election of another node for the same generation."""
        if election.generation == 0:  # the log does not say
            return None
        for other in self._all_elections:
            if other.generation == election.generation and other.node != election.node and other.time_ns <= self.end_ns:
                return other
        return None

    @cached_property
    def _all_elections(self) -> list[LogEvent]:
        return [event for event in self.events if event.kind == "elected"]

    @cached_property
    def backend_nodes(self) -> frozenset[str]:
        """The nodes that are not client-facing. Any operation may have used them."""
        return frozenset(row.node for row in self.nodes.values() if row.is_behind)

    def _targets_leader(self, fault: FaultEvidence) -> bool:
        """Whether a fault hit a leader, and not just that of a shard which has nothing to do with the example."""
        is_own_shard = any(election.node in fault.nodes for election in self._all_elections)
        return "leader" in fault.roles and (is_own_shard or not self.has_shards)

    def _touches(self, fault: FaultEvidence, call: ClientCall) -> bool:
        """Whether a fault hit an operation's node while it ran, or hit the leader that it waited for."""
        start_ns, stop_ns = _span_ns(call)
        if self.backend_nodes.intersection(fault.nodes):
            return _overlaps(fault, start_ns, stop_ns + (NOTICE_NS if call.is_indeterminate else 0))
        if not _overlaps(fault, start_ns, stop_ns):
            return False
        if call.node in fault.nodes or not call.node or not fault.nodes:  # a user's command may hit any node
            return True
        return self._targets_leader(fault) and (call.status != "ok" or fault.start_ns >= start_ns)

    def _list_elections(self, since_ns: int, until_ns: int) -> list[LogEvent]:
        return [election for election in self._all_elections if since_ns <= election.time_ns <= until_ns]

    @property
    def is_loss_logged(self) -> bool:
        """Whether a log shows that a leader lacked the origin's change, or that a node deleted it."""
        return self.election_without_change is not None or self.deletion is not None

    @property
    def _has_stayed_in_queue(self) -> bool:
        """Whether the logs show that every leader had a lost element of a queue. Then a dequeue has lost it."""
        missed = self.example.missed
        if missed is None or missed.f != "enqueue" or missed.version is None or self.is_loss_logged:
            return False
        later = self._list_since_origin("elected")
        return bool(later) and all(election.log_end is not None for election in later)

    def _weigh_leader_change(self) -> dict[LogEvent, int]:
        """Weigh the election that stands between the operations, if their leaders or a deletion point to one."""
        distinct_leaders = {self.find_leader(call) for call in self.calls}
        leaders = sorted(filter(None, distinct_leaders), key=lambda election: election.time_ns)
        if self.election_without_change is None:
            overwriter = self._find_overwriter()
            if overwriter is not None:
                return {overwriter: EXPLAINS}
            if len(leaders) > 1 and not self._has_stayed_in_queue:
                if self._had_change(leaders[-1]) and self._is_read_of_follower:
                    return {}  # the follower lagged behind, and the new leader is not the cause
                return {leaders[-1]: EXPLAINS}
        anomaly = self.example.anomaly
        if anomaly is not None and anomaly.other_cause and len(self.calls) == 1:
            return dict.fromkeys(leaders, POSSIBLE)  # clients retry when the leader changes
        return {}

    def _find_overwriter(self) -> LogEvent | None:
        """Return the election of the leader for which a node deleted what the origin made or showed."""
        if self.deletion is None:
            return None
        earlier = [event for event in self._list_since_origin("elected") if event.time_ns <= self.deletion.time_ns]
        return earlier[-1] if earlier else None

    def _had_change(self, election: LogEvent) -> bool:
        """Whether an election came after the origin, and the winner's log reached the origin's change."""
        if self.origin is None or self.origin.version is None or election.log_end is None or self.is_loss_logged:
            return False
        is_after_origin = election in self._list_since_origin("elected")
        return (
            is_after_origin and election.log_end >= self.origin.version and not self.find_duplicate_election(election)
        )

    def _find_successors(self, faults: Iterable[FaultEvidence]) -> Iterator[LogEvent]:
        """For each of these faults that hit only the leader, yield the next election of another node."""
        until_ns = self.end_ns
        if self.origin is not None and not self.example.fault:
            until_ns = response_ns(self.origin)
        for fault in faults:
            if fault.roles == ("leader",) and self._targets_leader(fault):
                later = self._list_elections(fault.start_ns, until_ns)
                successors = [election for election in later if election.node not in fault.nodes]
                yield from successors[:1]

    def _find_duplicate_leaders(self) -> tuple[LogEvent, ...]:
        """Return two elections for one generation, if one of the winners served the origin or the last operation."""
        for call in filter(None, (self.origin, self.last)):
            leader = self.find_leader(call)
            if leader is not None and (twin := self.find_duplicate_election(leader)) is not None:
                return leader, twin
        return ()

    def _find_replacements(self) -> Iterator[LogEvent]:
        """Yield the elections that replaced a leader that kept serving requests."""
        for call in self.calls:
            is_responder_unknown = (
                call.status == "ok" and not call.node
            )  # Kafka's driver does not say which node responded
            possible_responders = list(self.nodes) if is_responder_unknown else [call.node]
            for node in possible_responders:
                role = role_at(self.nodes.get(node), call.start_ns or 0)
                if role is not None and role.state == "replaced":
                    yield from self._list_elections(role.start_ns, role.start_ns)
            # A leader that was hit may have been replaced, although no log shows that it went on leading.
            for fault in self.faults:
                if call.node in fault.nodes and fault.roles == ("leader",) and self._touches(fault, call):
                    until_ns = min(self.end_ns, fault.stop_ns or self.end_ns)
                    yield from self._list_elections(fault.start_ns, until_ns)[:1]

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def weigh_faults(self) -> dict[FaultEvidence, int]:
        """Return the related faults, with their weights."""
        begun = [fault for fault in self.faults if fault.start_ns <= self.end_ns]
        weights: dict[FaultEvidence, int] = {}
        if self.example.fault:  # a slow recovery
            weights = {fault: EXPLAINS for fault in begun if fault.fault == self.example.fault}
        elif self.example.repeated is not None:
            weights = dict.fromkeys(self._find_causes_of_repetition(self.example.repeated, begun), TOUCHES)
        else:
            for fault, weight in self._find_related_faults(begun):
                weights[fault] = max(weight, weights.get(fault, 0))
            weights = weights or dict.fromkeys(self._find_cause_of_divergence(begun), POSSIBLE)
            if not weights and self.example.is_loss and (lost := self.example.missed) is not None:
                weights = dict.fromkeys(self._find_recent_fault(lost.node, lost), POSSIBLE)
        if self.needed_faults is None:
            return weights
        needed = [fault for fault in begun if fault.fault in self.needed_faults]
        return {fault: max(TOUCHES, weights.get(fault, 0)) for fault in needed}

    def _find_related_faults(self, faults: Sequence[FaultEvidence]) -> Iterator[tuple[FaultEvidence, int]]:
        """Yield a fault and a weight for each rule that applies, so a fault may come more than once."""
        for call in self.calls:
            for fault in faults:
                if self._touches(fault, call) and not self._is_late_partition(fault):
                    yield fault, TOUCHES

        if self.example.is_loss and self.example.missed is not None:
            acknowledged_ns = response_ns(self.example.missed)
            for fault in faults:
                if _overlaps(fault, acknowledged_ns, acknowledged_ns):
                    yield fault, TOUCHES
            for fault in self._find_power_loss(self.example.missed, faults):
                yield fault, TOUCHES

        for fault in self._find_damage(faults):
            yield fault, EXPLAINS

        for fault in (*self._find_backend_faults(faults), *self._find_backend_kill(faults)):
            yield fault, POSSIBLE

        causes_of_loss = self._find_causes_of_loss(faults)
        has_restarted = any(fault.facts.crashes for fault in causes_of_loss)
        for election, weight in self.elections.items():
            # If the winner had the change, a restart explains its absence better than whatever led to the election.
            if has_restarted and self._had_change(election):
                continue
            for fault in self._find_cause_of_election(election):
                yield fault, weight - (EXPLAINS - TOUCHES)  # one rank below its election

        for fault in causes_of_loss:
            yield fault, POSSIBLE
        if not any(self._victim in fault.nodes for fault in causes_of_loss):
            for fault in self._find_cause_of_lag():
                yield fault, POSSIBLE

    def _find_damage(self, faults: Sequence[FaultEvidence]) -> Iterator[FaultEvidence]:
        """Yield the first damage to a node's files after the origin's change, and the last one shortly before it.

        A failed or torn write can leave a hole in a log, and the next recovery then drops everything behind it.
        """
        if self.origin is None or self.is_loss_logged or self._has_stayed_in_queue:
            return
        seen = self.example.last_seen or self.origin
        for node in dict.fromkeys((self.origin.node, self._victim)):
            own = [fault for fault in faults if node in fault.nodes]
            # An injection takes time, so a fault that began before the change may have taken effect after it.
            later = [fault for fault in own if _overlaps(fault, response_ns(seen), self.end_ns)]
            earlier = [fault for fault in own if fault not in later]
            crashes = [fault for fault in later if fault.facts.crashes]
            if crashes:
                later = later[: later.index(crashes[-1]) + 1]  # no restart has revealed the others
            elif not self.example.is_loss:
                continue
            yield from [fault for fault in later if has_damaged(fault, node)][:1]
            if damage := find_earlier_damage(earlier, node, crashes[0] if crashes else None):
                between = earlier[earlier.index(damage) + 1 :]
                if sum(fault.facts.crashes for fault in between) <= DORMANT_CRASHES_MAX:
                    yield damage

    def _find_power_loss(self, lost: ClientCall, faults: Sequence[FaultEvidence]) -> list[FaultEvidence]:
        """Return the first power loss that may have taken a change from the node that acknowledged it."""
        if self.is_loss_logged or self._has_stayed_in_queue:
            return []
        since_ns, _ = _span_ns(self.example.last_seen or lost)
        later = [fault for fault in faults if fault.start_ns >= since_ns]
        return [fault for fault in later if fault.facts.loses_unsynced and lost.node in fault.nodes][:1]

    def _find_backend_faults(self, faults: Sequence[FaultEvidence]) -> list[FaultEvidence]:
        """Return the first fault on a service behind the application, from just before a missed change on."""
        missed = self.example.missed
        if missed is None:
            return []
        since_ns = response_ns(self.example.last_seen or missed) - NOTICE_NS
        behind = [fault for fault in faults if self.backend_nodes.intersection(fault.nodes)]
        return [fault for fault in behind if _overlaps(fault, since_ns, self.end_ns)][:1]

    def _find_backend_kill(self, faults: Sequence[FaultEvidence]) -> list[FaultEvidence]:
        """Return the first fault since the origin through which a service behind the application may have lost data."""
        if self.origin is None or not self.backend_nodes:
            return []
        since_ns, _ = _span_ns(self.example.last_seen or self.origin)
        later = [fault for fault in faults if fault.start_ns >= since_ns]
        kills = [fault for fault in later if fault.facts.crashes and self.backend_nodes.intersection(fault.nodes)]
        commands = [fault for fault in later if not fault.nodes]  # a user's command may hit any node
        return (kills or commands)[:1]

    def _find_cause_of_lag(self) -> list[FaultEvidence]:
        """Return the last fault from which the victim may not have recovered when the origin's change was made.

        Returns [] if there is none, or if the logs know better.
        """
        origin = self.origin
        if origin is None or self.is_explained or self._has_stayed_in_queue:
            return []
        if any(call.node == self._victim for call in (origin, self.example.last_seen) if call is not None):
            return []  # it had the change
        return self._find_recent_fault(self._victim, origin)

    def _find_recent_fault(self, node: str, call: ClientCall) -> list[FaultEvidence]:
        """Return the last fault that may still have affected a node during an operation; [] if there is none.

        A node may need as long to catch up as it was away.
        """
        start_ns, stop_ns = _span_ns(call)
        recent = []
        for fault in self.faults:
            catch_up_ns = max(NOTICE_NS, (fault.stop_ns or stop_ns) - fault.start_ns)
            if node in fault.nodes and _overlaps(fault, start_ns - catch_up_ns, stop_ns):
                recent.append(fault)
        return recent[-1:]

    def _find_cause_of_divergence(self, faults: Sequence[FaultEvidence]) -> list[FaultEvidence]:
        """Return the last crash of a node that responded, if nodes disagree about changes. It may have recovered badly.

        A read that misses a change needs no such cause, since its node may only lag behind.
        """
        nodes = {call.node for call in self.calls if call.node}
        if len(nodes) <= 1 or self.last.is_read or self.elections or self.is_explained:
            return []
        return [fault for fault in faults if fault.facts.crashes and nodes.intersection(fault.nodes)][-1:]

    def _find_causes_of_repetition(self, write: ClientCall, faults: Sequence[FaultEvidence]) -> list[FaultEvidence]:
        """A request is sent again if a fault delays its response, and a log is applied again after a restart."""
        since_ns = 0 if self.origin is None else response_ns(self.origin)
        restarts = [fault for fault in faults if fault.facts.crashes and _overlaps(fault, since_ns, self.end_ns)]
        return [fault for fault in faults if self._touches(fault, write)] + restarts[-1:]

    def _is_late_partition(self, fault: FaultEvidence) -> bool:
        """Whether a partition began long after the follower that responded should have had the origin's change."""
        if fault.facts.effect != "partitions" or self.origin is None or not self._is_read_of_follower:
            return False
        return fault.start_ns > response_ns(self.origin) + NOTICE_NS

    def _find_cause_of_election(self, election: LogEvent) -> list[FaultEvidence]:
        """Return the one fault that ended the leadership before an election; [] if no fault did."""
        earlier = [event for event in self._all_elections if event.time_ns < election.time_ns]
        earlier = [event for event in earlier if event.shard == election.shard]
        faults = [fault for fault in self.faults if fault.start_ns <= election.time_ns]
        if not earlier and election.shard:
            return []  # the fault on a leader may be one on another shard
        if not earlier:
            on_a_leader = [fault for fault in faults if "leader" in fault.roles]
            return on_a_leader[-1:]

        former = earlier[-1]
        # The log of a node whose clock was changed is not read. Only a fault on the leader may show that it has led.
        on_a_leader = [fault for fault in faults if fault.roles == ("leader",) and fault.start_ns > former.time_ns]
        if on_a_leader and former.node not in on_a_leader[-1].nodes and not election.shard:
            ending = [fault for fault in on_a_leader if fault.facts.effect == "partitions" or fault.facts.interrupts]
            return (ending or on_a_leader)[-1:]

        # The former leadership lasted until its node stepped down, or else until the election.
        ended_ns = election.time_ns
        for event in self.events:
            if event.kind == "deposed" and event.node == former.node and former.time_ns < event.time_ns < ended_ns:
                ended_ns = event.time_ns

        crashes = []
        recent_faults = []
        faults_on_others = []  # they end a leadership too, if they leave the leader without a majority
        for fault in faults:
            if not _overlaps(fault, former.time_ns, ended_ns):
                continue
            if former.node not in fault.nodes:
                hides_follower = fault.facts.effect == "partitions" or fault.facts.interrupts
                if hides_follower and _overlaps(fault, ended_ns, ended_ns):
                    faults_on_others.append(fault)
            elif fault.facts.crashes:
                if fault.start_ns >= former.time_ns:
                    crashes.append(fault)
            elif _overlaps(fault, ended_ns - NOTICE_NS, ended_ns):
                recent_faults.append(fault)
        return crashes[:1] or recent_faults[-1:] or faults_on_others[-1:]

    @property
    def _victim(self) -> str:
        """The node that lacked the origin's change."""
        if self.election_without_change is not None:
            return self.election_without_change.node
        return self.last.node

    def _find_faults_on_victim(self) -> list[FaultEvidence]:
        """Return the faults that were active on the victim when the origin's change was made or last seen."""
        if self.origin is None or self._has_stayed_in_queue:
            return []
        start_ns, stop_ns = _span_ns(self.example.last_seen or self.origin)
        return [fault for fault in self.faults if self._victim in fault.nodes and _overlaps(fault, start_ns, stop_ns)]

    def _find_causes_of_loss(self, faults: Sequence[FaultEvidence]) -> list[FaultEvidence]:
        """Return the faults through which the victim may have missed the origin's change, or lost it."""
        origin = self.origin
        if origin is None or self._has_stayed_in_queue:
            return []
        election = self.election_without_change
        since_ns, _ = _span_ns(self.example.last_seen or origin)
        until_ns = self.end_ns if election is None else election.time_ns
        later = [fault for fault in faults if since_ns <= fault.start_ns <= until_ns]
        restarts = [fault for fault in later if fault.facts.crashes and self._victim in fault.nodes]
        on_victim = self._find_faults_on_victim()

        if election is not None:
            # A node that is only stopped keeps what it has written, unless it mistreats its files.
            power_failures = [fault for fault in restarts if fault.facts.loses_unsynced]
            return on_victim or power_failures[:1] or restarts[-1:]
        if self.deletion is not None:
            return []
        if self._all_elections:
            # The last restart built the state that served the read. The first one may have lost what was not saved yet.
            unsaved = [fault for fault in restarts[:1] if fault.facts.loses_unsynced or origin.version is None]
            return on_victim + unsaved + restarts[-1:]
        # No log shows the elections. The first fault that hit the origin's node or a leader may have caused one.
        suspects = [fault for fault in later if origin.node in fault.nodes or self._targets_leader(fault)]
        if not suspects and not origin.node:
            suspects = [fault for fault in later if fault.facts.crashes]
        return on_victim + restarts[:1] + suspects[:1]


def response_ns(call: ClientCall) -> int:
    """Return when an operation completed; without a response, when it was sent."""
    return call.stop_ns or call.start_ns or 0


def find_deletion(change: ClientCall, events: Iterable[LogEvent]) -> LogEvent | None:
    """Return the log event by which the node that acknowledged a change deleted it; None if no log shows that."""
    if change.version is None or change.stop_ns is None:
        return None
    _, log_index = change.version
    for event in events:
        if event.kind != "dropped" or event.node != change.node or event.time_ns < change.stop_ns:
            continue
        if event.after is not None and event.after < log_index <= event.after + event.count:
            return event
    return None


def find_followed_leader(events: Iterable[LogEvent], node: str, time_ns: int) -> str:
    """Return the leader that a node had last said it follows at this time; "" if it had named none."""
    leader = ""
    for event in events:
        if event.kind == "following" and event.node == node and event.time_ns <= time_ns:
            leader = event.leader
    return leader


def _upgrade_ns(row: NodeRow) -> int:
    """Return when an upgraded node started its new version."""
    return row.versions[1].start_ns


def _span_ns(call: ClientCall) -> tuple[int, int]:
    return call.start_ns or 0, response_ns(call)


def _overlaps(fault: FaultEvidence, start_ns: int, stop_ns: int) -> bool:
    return fault.start_ns <= stop_ns and (fault.stop_ns is None or fault.stop_ns >= start_ns)
