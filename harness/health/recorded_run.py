"""`RecordedRun`, the input of the coverage rules, and `CoverageRequirement`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby, islice, pairwise
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from splitbrain.harness.health.activity import REPLICA_READS, count_errors
from splitbrain.harness.health.node_exemptions import may_stay_down
from splitbrain.harness.health.recovery_times import (
    FaultRecovery,
    HealedPeriod,
    list_healed_periods,
    measure_recoveries,
)
from splitbrain.harness.health.traffic import Traffic, collect_traffic
from splitbrain.history import History, Operations
from splitbrain.history.functions import CONSUMER_FUNCTIONS, READ_ONLY, is_read_only
from splitbrain.history.op import FINAL_READS, Op
from splitbrain.history.operations import NEVER, OK, UNKNOWN_NODE
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.observations.access import find_functions
from splitbrain.observations.fault_effects import assess_faults
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.final_responses import (
    FinalResponses,
    find_final_responses,
    served_concurrently,
)
from splitbrain.observations.profile import list_leader_observations, read_shard_leaders
from splitbrain.observations.servers import ProbeResult, Series, ServerExit, Servers
from splitbrain.observations.upgrades import NodeUpgrade, find_upgrades
from splitbrain.plan import Plan
from splitbrain.verdicts.result import CoverageGap

EARLY_TIMEOUTS_MIN: Final = 10
OVERLOAD_SHARE: Final = 0.85
OUTAGE_S_MAX: Final = 10.0
"""How long an outage may last at the end of a run, or during faults that spare a majority."""
FINAL_READ_FUNCTIONS: Final = ("read", "txn", "contains", "drain")
"""Operations that must succeed among the final reads. Others may be rejected, as when a queue is empty."""
ADVICE_RERUN: Final = "Rerun the test and let it finish."
LEADER_READS: Final = ("leader", "leader-local", "lease", "primary")
"""The values of `--read` that declare, for any system, that only the leader serves reads."""

Rows = npt.NDArray[np.bool_]
"""A mask of shape (operations,), such as [True, False, True] for the first and the third operation."""


@dataclass(frozen=True)
class RecordedRun:
    """A run's recorded data and its plan.

    Attributes:
        servers: The harness's observations of the servers; None if that is missing or damaged.
        unread_logs: The nodes whose log could not be read.
        caveats: The `caveat` of each checker that found the history valid, and has one.
    """

    history: History
    plan: Plan
    servers: Servers | None
    unread_logs: Sequence[str] = ()
    caveats: Sequence[str] = ()

    @property
    def operations(self) -> Operations:
        return self.history.operations

    @property
    def exits(self) -> Sequence[ServerExit]:
        if self.servers is None:
            return ()
        return self.servers.exits or ()

    @property
    def probes(self) -> Sequence[ProbeResult]:
        return () if self.servers is None else self.servers.probes

    @property
    def probe_series(self) -> Sequence[Series]:
        return () if self.servers is None else self.servers.series

    @cached_property
    def traffic(self) -> list[Traffic]:
        return collect_traffic(self.history.events, self.plan)

    @cached_property
    def healed_periods(self) -> list[HealedPeriod]:
        return list_healed_periods(self.history.fault_events)

    @cached_property
    def recovery_times(self) -> list[FaultRecovery]:
        return [time for each in self.traffic for time in measure_recoveries(each.series, self.healed_periods)]

    @property
    def only_leader_answers(self) -> bool:
        """Whether the system or the user declares that followers never serve clients."""
        by_system = self.servers is not None and self.servers.only_leader_answers
        return by_system or bool(self.plan.options.get("only_leader_answers"))

    @property
    def has_fixed_leader(self) -> bool:
        """Whether the system or the user declares that there is no automatic failover."""
        by_system = self.servers is not None and not self.servers.elects
        return by_system or self.plan.options.get("elects") is False

    @property
    def may_read_replicas(self) -> bool:
        """Whether clients use several nodes, and the user has not declared that only the leader serves reads."""
        read = self.plan.options.get("read")
        is_declared = read in LEADER_READS or (
            self.plan.options.get("only_leader_answers") and read not in REPLICA_READS
        )
        return len(self.plan.client_facing_nodes()) > 1 and not is_declared

    @cached_property
    def faults(self) -> list[FaultWindow]:
        return assess_faults(self.history, self.exits)

    @cached_property
    def early_timeout_share(self) -> float:
        """The fraction of the operations before the first fault that timed out; 0 if only a few did."""
        end = self.faults[0].start_index if self.faults else len(self.history.events)
        reasons = [op.reason for op in islice(self.history.events, end) if op.is_client() and op.type != "invoke"]
        timeouts = reasons.count(Reason.TIMEOUT)
        return timeouts / len(reasons) if timeouts >= EARLY_TIMEOUTS_MIN else 0.0

    @property
    def was_overloaded(self) -> bool:
        """Whether the system hardly served even before the first fault. Its backlog may then outlast any limit."""
        return bool(self.faults) and self.early_timeout_share >= OVERLOAD_SHARE

    @cached_property
    def may_stay_down(self) -> set[str]:
        """The nodes that need not serve at the end, because of what a fault did to them."""
        return {node for node in self.plan.all_node_names() if may_stay_down(node, self.faults, self.exits)}

    @cached_property
    def upgrades(self) -> dict[str, NodeUpgrade]:
        return find_upgrades(self.history.fault_events)

    @cached_property
    def final(self) -> Rows:
        """The final reads."""
        marker = self.find_marker(FINAL_READS)
        if marker is None:
            return np.zeros(len(self.operations), dtype=bool)
        return self.operations.invoke > marker

    @cached_property
    def final_read_results(self) -> FinalResponses:
        return find_final_responses(self.history.events)

    @cached_property
    def server_operations(self) -> Rows:
        """The operations that cannot succeed without a server."""
        return ~find_functions(self.operations, CONSUMER_FUNCTIONS)

    @cached_property
    def served(self) -> Rows:
        """The operations that succeeded and needed a server."""
        served: Rows = (self.operations.status == OK) & self.server_operations
        return served

    @cached_property
    def during_faults(self) -> int:
        """How many operations ran during a fault."""
        return self.count_during(self.faults)[0]

    def count_during(self, faults: Sequence[FaultWindow]) -> tuple[int, int]:
        """Count the operations that overlapped one of these faults, and those that began and succeeded within one.

        A transient fault counts only while it was confirmed: after its injection, and before its healing began. Others,
        such as a restart, do their work during these two steps.
        """
        operations = self.operations
        ends = np.where(operations.completion < 0, len(self.history.events), operations.completion)
        intervals = []
        within = np.zeros(len(operations), dtype=bool)
        for fault in faults:
            first, last = fault.start_index, get_stop_index(fault)
            if fault.is_transient:
                first, last = fault.certain_from or NEVER, fault.certain_until or NEVER
            if first <= last:
                intervals.append((first, last))
                rows = operations.find_invoked(first, last)
                within[rows] |= ends[rows] <= last
        overlaps = operations.count_overlaps(ends, intervals)
        return int(np.count_nonzero(overlaps)), int(np.count_nonzero(within & self.served))

    @cached_property
    def sightings(self) -> list[Op]:
        return list_leader_observations(self.history.fault_events)

    @cached_property
    def shard_count(self) -> int:
        """How many nodes claimed to be leaders at the same time; 0 if there were never several."""
        return max((len(read_shard_leaders(sighting)) for sighting in self.sightings), default=0)

    @property
    def is_leaderless(self) -> bool:
        """Whether the system reported that it is leaderless."""
        return bool(self.sightings) and self.sightings[-1].value.get("all_lead") is True

    @cached_property
    def changes_of_leader(self) -> int | None:
        """A lower bound, from the system's status reports; None if it never reported a leader."""
        if self.shard_count:
            shard_leaders = [read_shard_leaders(sighting).keys() for sighting in self.sightings]
            return sum(len(earlier - later) for earlier, later in pairwise(shard_leaders))
        polled_leaders = () if self.servers is None else self.servers.leaders
        leader_count = max(len(polled_leaders), self.count_leaders("status", "log"))
        return leader_count - 1 if leader_count else None

    @cached_property
    def errors(self) -> Counter[str]:
        return count_errors(self.history)

    @cached_property
    def malformed_responses(self) -> list[Op]:
        """The completions that record malformed responses, except those that only a derived condition rejects."""
        operations = self.operations
        if operations.error is not None and Reason.MALFORMED not in map(find_reason, map(str, operations.errors)):
            return []  # that saves decoding a long history
        return [op for op in self.history.events if op.reason is Reason.MALFORMED and not op.unmet]

    @cached_property
    def unread_replicas(self) -> list[str]:
        """The nodes at which every read before the final ones failed, if only one node at a time served reads."""
        operations = self.operations
        final_index = self.find_marker(FINAL_READS)
        is_early = operations.completion < (NEVER if final_index is None else final_index)
        served_reads = self.served & is_early & find_functions(operations, READ_ONLY)
        if set(np.unique(operations.node)) <= {UNKNOWN_NODE, *np.unique(operations.node[served_reads])}:
            return []  # the usual case needs no events
        events = islice(self.history.events, final_index)
        reads = [op for op in events if op.type != "invoke" and op.node and is_read_only(op)]
        served = [op for op in reads if op.type == "ok"]
        unread = {str(op.node) for op in reads}.difference(op.node for op in served)
        return sorted(unread) if unread and not served_concurrently(served) else []

    def count_leaders(self, *sources: str) -> int:
        """Count the successive leaders by these keys of `profile.KNOWN_BY`. A re-elected node counts once."""
        nodes = [sighting.value.get("node") for sighting in self.sightings if sighting.value.get("known_by") in sources]
        return len(list(groupby(nodes)))

    def find_marker(self, f: str) -> int | None:
        """Find the index of the controller's event `f`, such as FINAL_READS."""
        return self._first_indexes.get(f)

    @cached_property
    def _first_indexes(self) -> dict[str, int]:
        return {op.f: op.index for op in reversed(self.history.fault_events)}

    def select_node(self, node: str) -> Rows:
        """Select the operations that this node served or rejected."""
        codes = [code for code in np.unique(self.operations.node).tolist() if self.operations.names[code] == node]
        return np.isin(self.operations.node, codes)

    @cached_property
    def answering(self) -> list[str]:
        """The nodes that served at least one operation."""
        codes = np.unique(self.operations.node[self.served]).tolist()
        return sorted(str(self.operations.names[code]) for code in codes if code != UNKNOWN_NODE)


Need = Callable[[RecordedRun], Iterator[CoverageGap]]
"""A coverage rule. It yields a gap for each piece of evidence that the run lacks."""


class CoverageRequirement(NamedTuple):
    """A condition that a run must meet to be valid, such as "every fault type took effect".

    Attributes:
        needs: The rules that look for the evidence.
        describe: Returns a sentence for reports if they found no gap; "" if there is nothing to say.
    """

    needs: Sequence[Need]
    describe: Callable[[RecordedRun], str] = lambda _run: ""


def get_stop_index(fault: FaultWindow) -> int:
    """Return the index of the event that healed a fault; NEVER if there is none."""
    return NEVER if fault.stop_index is None else fault.stop_index
