"""Audits the replicas between scenarios and at the end of a run: do they hold the same data?

    scenario ├──────┤ audit ├─┤ ├──────┤ audit ├── n2 lags ──┤ ├──────┤ heal, recover, quiet, final audit ├───┤

`replicas.py` compares them. This module decides when, and how long a replica gets:

    diverged     it shows later writes, but differs. It gets `CONFIRM_S`, or time for a repair if writes are unordered
    behind       as long as a recovery may take, counted from its last progress unless that limit is set

The first scenario waits until the replicas show a write.

The next scenario waits for an audit, but only `HOLD_S` for a replica that lags. The audit continues until a fault
begins, and the next audit resumes its open differences. Its reads and writes are not part of the history.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Hashable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from splitbrain.base.redaction import redact_report
from splitbrain.base.words import join_words
from splitbrain.formats.recorder import Recorder
from splitbrain.harness.clients.urls import UrlClients
from splitbrain.harness.health.node_exemptions import may_stay_down
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.background import run_in_background
from splitbrain.harness.runs.replicas import (
    BATCH_S,
    LEAD,
    LEAD_S,
    READ_REPLICA,
    Changes,
    ClientReader,
    Comparer,
    Comparison,
    DigestComparer,
    KeyComparer,
    LeaderReader,
    Marks,
    ProductReader,
    Reader,
    call_product,
)
from splitbrain.harness.runs.unrecorded import UnrecordedClients
from splitbrain.history.op import AUDITING, NEMESIS, Op
from splitbrain.interfaces.clients import ClientFactory
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.protocols import ChangesMembers, Cluster
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.audits import Audit, AuditState, Difference
from splitbrain.observations.faults import FaultWindow, WindowBuilder
from splitbrain.observations.servers import find_unready, to_event
from splitbrain.plan import Plan
from splitbrain.verdicts.hierarchy import EVENTUAL
from splitbrain.workloads.readers import find_read_back_share

if TYPE_CHECKING:
    from splitbrain.workloads.protocol import Workload

READ_S: Final = 0.5
FINAL_READ_S: Final = 10.0
"""How long an audit reads keys: between scenarios, and at the end."""
ORDINARY_READS_SHARE: Final = 0.3
"""The fraction of these times for ordinary reads. Many systems forward them to the leader, which hides divergence."""
HOLD_S: Final = 2.0
"""How long an audit waits for a replica that is silent, and the next scenario for one that lags."""
GAP_S: Final = 1.5
ORDINARY_READS_GAP_S: Final = 10.0
"""The least time after a complete audit until the next. Scenarios may follow each other much faster. Ordinary reads
show little that the workload's own reads do not, unless the audit moves the leader."""
CONFIRM_S: Final = 3.0
UNSETTLED_S: Final = 10.0
"""How long the final audit continues if it cannot write a mark."""
TIMEOUT_FACTOR: Final = 2
"""Regardless of progress, the final audit ends after this many times its longest wait."""
FIRST_POLL_S: Final = 0.05
POLL_S_MAX: Final = 0.5
SURVEY_DELAY_S: Final = 0.3
DIFFERENCES_MAX: Final = 1000


@dataclass(frozen=True)
class AuditTimeouts:
    """How many seconds to wait for a replica that has diverged or is behind.

    Attributes:
        follows_progress: Whether the wait for one that is behind restarts when it advances.
    """

    diverged_s: float
    behind_s: float
    follows_progress: bool

    @classmethod
    def of(cls, lifecycle: Lifecycle, *, applies_in_order: bool) -> AuditTimeouts:
        limit = lifecycle.recovery
        repair_s = limit.seconds if limit.kind == "set" else 2 * limit.seconds
        return cls(
            diverged_s=CONFIRM_S if applies_in_order else repair_s,
            behind_s=lifecycle.grace_s if limit.kind == "estimate" else limit.seconds,
            follows_progress=limit.kind != "set",
        )

    @property
    def total_s(self) -> float:
        """The longest that the final audit waits."""
        return TIMEOUT_FACTOR * max(self.diverged_s, self.behind_s)


@dataclass
class _Progress:
    """The audit that is in progress.

    Attributes:
        began_s, compared_s: When it began, and when it last compared; on the history's clock, as is `advanced_s`.
        distance, advanced_s: The smallest lag of the replicas that are behind, and when it was first seen.
    """

    began_s: float
    compared_s: float
    advanced_s: float
    is_final: bool
    distance: int | None = None
    silent: tuple[str, ...] = ()
    comparison: Comparison = field(default_factory=Comparison)


class Auditor:
    """Performs the audits of one run.

    Args:
        options: The system's options.
        key_prefix: The prefix of the clients' keys.

    Attributes:
        has_ended: Whether the final audit is over.
        audits: Those that have compared two replicas or more, in order; the final one also if replicas were silent.
    """

    def __init__(
        self,
        plan: Plan,
        system: Deployment,
        factory: ClientFactory,
        workload: Workload,
        cluster: Cluster,
        recorder: Recorder,
        *,
        options: Mapping[str, Any],
        clients: UnrecordedClients,
        key_prefix: str,
    ) -> None:
        self.audits: list[Audit] = []
        self.has_ended = False
        self._final: _Progress | None = None
        self._system = system
        self._factory = factory
        self._cluster = cluster
        self._recorder = recorder
        self._timeouts = AuditTimeouts.of(system.lifecycle, applies_in_order=system.applies_in_order)
        self._clients = clients
        self._faults = WindowBuilder()
        self._fault_events: list[Op] = []
        self._diverged_s: dict[Hashable, float] = {}  # for how long each difference has been seen
        self._diverged: Mapping[Hashable, Difference] = {}
        self._wake_up = asyncio.Event()
        self._auditing: asyncio.Task[None] | None = None

        read_f = _choose_read(factory, workload)
        is_declared = factory.has_replica_method("read_replica") or factory.has_replica_method("digest_replica")
        self._changes = Changes(by_element=read_f == "contains" and not is_declared)
        self._marks = Marks(self._changes, self._clients)
        reads_own_copy = is_declared or read_f == READ_REPLICA
        self._read_share = 1.0 if reads_own_copy else ORDINARY_READS_SHARE * find_read_back_share(plan)
        self._moves_leader = read_f != READ_REPLICA and LEAD in (factory.find_operations() or ())
        self._gap_s = GAP_S if reads_own_copy or self._moves_leader else ORDINARY_READS_GAP_S
        self._reader: Reader = ClientReader(self._clients, read_f, workload.header(plan).model)
        if factory.has_replica_method("read_replica"):
            members = factory.members_of(cluster) if isinstance(factory, UrlClients) else system.members_of(cluster)
            self._reader = ProductReader(factory, members, options, key_prefix)
        # Eventual consistency applies to every node, even one that has shown no data yet.
        are_all_replicas = reads_own_copy or EVENTUAL in plan.check
        replicas = set(cluster.nodes if are_all_replicas else ())
        self._comparer: Comparer = KeyComparer(
            self._reader, self._changes, self._marks, replicas, compares_mark=factory.has_replica_method("read_replica")
        )
        if factory.has_replica_method("digest_replica"):
            self._comparer = DigestComparer(factory, system.members_of(cluster), self._marks, replicas)
        recorder.listeners.append(self._on_event)

    @asynccontextmanager
    async def between_scenarios(self, announce: Callable[[Op], None]) -> AsyncIterator[None]:
        """Audit whenever the faults are over, for as long as the block lasts. `announce` reaches the fault script."""

        def hold(is_held: bool) -> None:
            announce(Op(process=NEMESIS, type="info", f=AUDITING, value={"running": is_held}))

        async with run_in_background(self._audit_whenever_woken(hold)):
            yield

    async def continue_final_audit(self) -> bool:
        """Compare the replicas of the healed cluster once more, and return whether they agree."""
        if self._changes.example is None:
            return True
        if self._final is None:
            if self._moves_leader:
                self._comparer = self._build_comparer_of_leaders()
            self._final = self._begin(is_final=True)
            await self._compare_first(self._final)
        else:
            self._note(self._final, await self._comparer.repeat())

        audit = self._summarize(self._final)
        self.has_ended = self._is_over(self._final)
        if self.has_ended:
            try:
                if self._factory.has_replica_method("make_leader") and audit.differences:
                    audit = await self._with_differing_keys(audit)
            finally:
                self._record(audit)
        return audit.state == "agreed"

    # ── making each replica the leader ────────────────────────────────────────────────────────────────────────────────

    def _build_comparer_of_leaders(self) -> KeyComparer:
        reader = LeaderReader(self._reader, self._make_leader)
        return KeyComparer(reader, self._changes, self._marks, set(self._cluster.nodes))

    async def _make_leader(self, node: str) -> bool:
        if self._moves_leader:
            return (await self._clients.send(node, Op(f=LEAD, node=node))).type == "ok"
        return bool(await call_product(self._factory.make_leader, self._system.members_of(self._cluster)[node]))

    async def _with_differing_keys(self, audit: Audit) -> Audit:
        """Add the keys to a final audit that has found different digests."""
        digests = audit.differences[0].answers
        counts = Counter(digests.values())
        # The outlier becomes leader last, since the others might then take over its data.
        most_common_first = sorted(audit.nodes, key=lambda node: -counts[digests.get(node)])
        comparison = await self._build_comparer_of_leaders().begin(most_common_first, FINAL_READ_S)
        return replace(audit, differences=(*audit.differences, *_select_oldest(comparison.differences)))

    def _find_last_target(self) -> str | None:
        return next((fault.nodes[0] for fault in reversed(self._list_faults()) if fault.nodes), None)

    # ── when to audit ────────────────────────────────────────────────────────────────────────────────────────────────

    def _on_event(self, event: Op) -> None:
        if event.process != NEMESIS:
            self._changes.on_event(event)
            return
        self._fault_events.append(event)
        self._faults.add(event)
        if event.starts and event.type == "invoke":
            self._wake_up.clear()
            if self._auditing is not None:
                self._auditing.cancel()
        elif event.stops and event.type != "invoke":
            facts = [fault.facts for fault in self._list_faults() if fault.stop_index is None]
            if not any(each.effect == "partitions" or each.interrupts for each in facts):
                self._wake_up.set()

    def _list_faults(self) -> list[FaultWindow]:
        return list(self._faults.windows.values())

    async def _audit_whenever_woken(self, hold: Callable[[bool], None]) -> None:
        hold(True)
        await self._wait_for_replication()
        hold(False)
        if not self._comparer.replicas:
            await self._find_replicas()
        while not self._has_finding():
            await self._wake_up.wait()
            if not self._wake_up.is_set():
                continue  # the next fault has begun already
            self._wake_up.clear()
            hold(True)
            self._auditing = asyncio.create_task(self._audit(release=lambda: hold(False)))
            try:
                await asyncio.wait([self._auditing])
            finally:
                self._auditing.cancel()
                await asyncio.wait([self._auditing])
            hold(False)
            if not self._auditing.cancelled():
                self._auditing.result()
                await asyncio.sleep(self._gap_s)

    async def _wait_for_replication(self) -> None:
        """Wait until the replicas show an acknowledged write, or until the first fault, which waits only so long.

        A server may listen before it has joined the cluster. A node that is not known to be a replica need not respond.
        """
        waiting = list(self._cluster.nodes)
        item = None
        warn_s = self._now_s() + HOLD_S
        while waiting and not any(event.starts for event in self._fault_events):
            await asyncio.sleep(FIRST_POLL_S if item is None else POLL_S_MAX / 2)
            item = item or self._changes.written
            if item is None:
                continue
            responses = await asyncio.gather(*(self._reader.read(node, [item]) for node in waiting))
            waiting = [node for node, values in zip(waiting, responses, strict=True) if self._lacks(node, values)]
            if not any(values and values[0] for values in responses) and len(responses) == len(self._cluster.nodes):
                item = None  # it may have been deleted
            if waiting and self._now_s() > warn_s:
                warn_s = math.inf
                logging.getLogger("schedule").warning("Waiting for a write to reach %s.", join_words(waiting))
        await self._clients.close()

    def _lacks(self, node: str, values: Sequence[str | None] | None) -> bool:
        if values is not None:
            return values[0] is None
        reads_only_leader = self._moves_leader or self._factory.has_replica_method("make_leader")
        return node in self._comparer.replicas and not reads_only_leader

    async def _find_replicas(self) -> None:
        """Find the nodes that hold a copy of the data, before a fault can destroy it."""
        while self._changes.example is None:  # noqa: ASYNC110 - the first write comes immediately
            await asyncio.sleep(FIRST_POLL_S)
        await asyncio.sleep(SURVEY_DELAY_S)
        try:
            await self._comparer.begin(self._cluster.nodes, 0.0)
        finally:
            await self._clients.close()

    def _has_finding(self) -> bool:
        return any(audit.is_overdue for audit in self.audits)

    # ── one audit ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _begin(self, *, is_final: bool) -> _Progress:
        now_s = self._now_s()
        return _Progress(began_s=now_s, compared_s=now_s, advanced_s=now_s, is_final=is_final)

    def _record(self, audit: Audit) -> None:
        if len(audit.nodes) > 1 or (audit.is_final and audit.silent):
            self.audits.append(audit)
            self._recorder.record(to_event(replace(audit, differences=tuple(map(_redact, audit.differences)))))

    async def _audit(self, release: Callable[[], None]) -> None:
        """Compare until the replicas agree or their time is up. `release` lets the next scenario begin."""
        if self._changes.example is None:
            return
        progress = self._begin(is_final=False)
        try:
            if self._moves_leader and (target := self._find_last_target()):
                await self._make_leader(target)  # the workload's readers then read back what it has
            await self._compare_first(progress)
            pause_s = FIRST_POLL_S
            while not self._is_over(progress):
                if self._may_release(progress):
                    release()
                await asyncio.sleep(pause_s)
                self._note(progress, await self._comparer.repeat())
                if self._now_s() >= progress.began_s + HOLD_S:
                    pause_s = min(2 * pause_s, POLL_S_MAX)
        finally:
            self._record(self._summarize(progress))
            await self._clients.close()

    async def _compare_first(self, progress: _Progress) -> None:
        """Compare everything. If a replica is silent, as just after its restart, start over for a while."""
        last_target = self._find_last_target()
        nodes = sorted(await self._list_members(), key=lambda node: node == last_target)  # it may stay the leader
        read_s = self._read_share * (FINAL_READ_S if progress.is_final else READ_S)
        while True:
            comparison = await self._comparer.begin(nodes, read_s)
            progress.compared_s = progress.advanced_s = self._now_s()
            self._note(progress, comparison)
            exited = {end.node for end in self._cluster.list_exits() or () if end.back_s is None}
            silent = self._comparer.replicas.intersection(nodes).difference(comparison.nodes, exited)
            progress.silent = tuple(sorted(silent))
            if not silent or self._now_s() >= progress.began_s + HOLD_S:
                return
            await asyncio.sleep(POLL_S_MAX / 2)

    async def _list_members(self) -> list[str]:
        """List the nodes that should hold the data: not those that were removed or permanently damaged."""
        members: Collection[str] | None = None
        if isinstance(self._system, ChangesMembers):
            try:
                async with asyncio.timeout(BATCH_S):
                    members = await self._system.members(self._cluster)
            except Exception:  # a client library may raise anything while there is no leader
                members = None
        faults = self._list_faults()
        nodes = [node for node in self._cluster.nodes if members is None or node in members]
        return [node for node in nodes if not may_stay_down(node, faults)]

    def _note(self, progress: _Progress, comparison: Comparison) -> None:
        now_s = self._now_s()
        # A fault that is still active may keep a repair from happening.
        counts = self._system.applies_in_order or all(fault.stop_index is not None for fault in self._list_faults())
        passed_s = now_s - progress.compared_s if counts else 0.0
        if comparison.diverged is not None or not comparison.differences:
            self._diverged = comparison.diverged or {}
            earlier_s = self._diverged_s
            self._diverged_s = {
                name: earlier_s[name] + passed_s if name in earlier_s else 0.0 for name in self._diverged
            }
        if comparison.behind and (progress.distance is None or comparison.distance < progress.distance):
            progress.distance = comparison.distance
            if self._timeouts.follows_progress:
                progress.advanced_s = now_s
        progress.compared_s = now_s
        progress.comparison = comparison

    def _may_release(self, progress: _Progress) -> bool:
        """Whether the next scenario may begin. It waits longer if a divergence can soon be confirmed."""
        is_confirming = bool(self._diverged) and self._system.applies_in_order
        hold_s = HOLD_S + 2 * CONFIRM_S if is_confirming else HOLD_S
        return self._now_s() >= progress.began_s + hold_s

    def _is_over(self, progress: _Progress) -> bool:
        audit = self._summarize(progress)
        if audit.state == "agreed" or audit.is_overdue:
            return True
        if not progress.is_final:
            return False
        took_s = audit.ended_s - audit.began_s
        if audit.state == "diverged":
            return took_s >= self._timeouts.total_s
        # If the run has its finding, or the cluster is known to be unhealthy, waiting would show nothing new.
        is_pointless = self._has_finding() or find_unready(self._fault_events) is not None
        if audit.state == "unsettled" and progress.distance is None:
            return took_s >= UNSETTLED_S
        if is_pointless:
            return took_s >= CONFIRM_S
        return took_s >= self._timeouts.total_s

    def _summarize(self, progress: _Progress) -> Audit:
        comparison = progress.comparison
        differences = comparison.differences
        state: AuditState = "unsettled" if differences else "agreed"
        waited_s = 0.0
        is_overdue = False
        if differences and comparison.diverged:
            state = "diverged"
            differences = list(comparison.diverged.values())
            waited_s = max(self._diverged_s.values())
            is_overdue = waited_s >= self._timeouts.diverged_s
        elif differences and comparison.behind:
            state = "behind"
            waited_s = progress.compared_s - progress.advanced_s
            is_overdue = progress.is_final and waited_s >= self._timeouts.behind_s
        audit = Audit(
            began_s=round(progress.began_s, 3),
            ended_s=round(self._now_s(), 3),
            state=state,
            is_final=progress.is_final,
            nodes=tuple(sorted(comparison.nodes)),
            silent=progress.silent,
            keys=self._comparer.keys,
            unread=self._comparer.unread,
            differing=len(differences),
            behind=comparison.behind,
            waited_s=round(waited_s, 3),
            is_overdue=is_overdue,
        )
        if is_overdue or progress.is_final:
            return replace(audit, differences=_select_oldest(differences))
        return audit

    def _now_s(self) -> float:
        return self._recorder.elapsed_ns() / 1e9


def limit_final_audit_s(lifecycle: Lifecycle, nodes: int) -> float:
    """Return a time within which the final audit ends."""
    timeouts = AuditTimeouts.of(lifecycle, applies_in_order=False)
    return max(timeouts.total_s, UNSETTLED_S) + 2 * FINAL_READ_S + nodes * LEAD_S


def can_audit(test: Test) -> bool:
    """Whether a run has replicas that should agree, and a way to read them."""
    plan = test.plan
    if (
        plan.nodes < 2
        or not plan.calls_replicas
        or not test.system.lifecycle.converges
        or not test.workload.compares_replicas
    ):
        return False
    if test.clients.has_replica_method("read_replica") or test.clients.has_replica_method("digest_replica"):
        return True
    # In a simulation, reading every key through clients would take as long as the run itself.
    return not test.environment.is_simulated and bool(_choose_read(test.clients, test.workload))


def _redact(difference: Difference) -> Difference:
    return replace(
        difference, answers={node: text and redact_report(text) for node, text in difference.answers.items()}
    )


def _select_oldest(differences: Sequence[Difference]) -> tuple[Difference, ...]:
    oldest_first = sorted(differences, key=lambda difference: difference.changed_by or 0)
    return tuple(oldest_first[:DIFFERENCES_MAX])


def _choose_read(factory: ClientFactory, workload: Workload) -> str:
    """Return the operation by which a client shows what a node holds; "" if there is none."""
    if READ_REPLICA in (factory.find_operations() or ()):
        return READ_REPLICA
    return next((f for f in ("contains", "read", "txn") if f in workload.operations), "")
