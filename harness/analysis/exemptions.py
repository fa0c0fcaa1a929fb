"""Lists the exemptions for what the checkers found in a run. Each function in `SOURCES` yields some.

There is one rule about time: an exemption covers the anomalies that are proven while it lasts. An anomaly is proven
only at the end, unless it has a `proven_ns`: at the clients' last event if it has operations, and otherwise at the end
of the run. Its own operations do not settle the time, because its proof may rest on later ones. `prefix_check.py` finds
the anomalies that need nothing later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final

from splitbrain.guarantees.explain import Explanation, RunGuarantees
from splitbrain.harness.health import replicas
from splitbrain.harness.health.log_pattern import LOG_PATTERN
from splitbrain.harness.health.node_exemptions import END_OF_RUN, Exemption, leaves_no_majority, may_stay_down, to_ns
from splitbrain.harness.health.recovery import LIVENESS
from splitbrain.history import History
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import STABILITY, Servers
from splitbrain.verdicts.anomalies import count_findings, number_anomalies
from splitbrain.verdicts.hierarchy import EVENTUAL
from splitbrain.verdicts.result import Finding
from splitbrain.verdicts.verdict import Anomaly, Verdict

if TYPE_CHECKING:
    from splitbrain.plan import Plan


@dataclass(frozen=True, kw_only=True)
class CheckedRun:
    """A run with its verified verdicts: all that a source of exemptions may read.

    Attributes:
        servers: The harness's observations of the servers; None if that is missing.
        guarantees: The system's guarantees with the run's settings; None if it declares none.
    """

    plan: Plan
    history: History
    faults: Sequence[FaultWindow]
    verdicts: Sequence[Verdict]
    servers: Servers | None = None
    guarantees: RunGuarantees | None = None

    @cached_property
    def anomalies(self) -> list[Anomaly]:
        return [each.anomaly for each in number_anomalies(self.verdicts) if each.verdict.answer == "invalid"]

    @cached_property
    def exemptions(self) -> list[Exemption]:
        return [exemption for source in SOURCES for exemption in source(self)]

    def list_covering(self, anomaly: Anomaly) -> list[Exemption]:
        """List the exemptions that cover an anomaly. It counts if there is none."""
        proven_ns = self.find_proven_ns(anomaly)
        return [exemption for exemption in self.exemptions if exemption.covers(anomaly.name, anomaly.key, proven_ns)]

    def find_proven_ns(self, anomaly: Anomaly) -> float:
        """Return the time by which an anomaly is proven. One that clients saw needs nothing after their last event."""
        if anomaly.proven_ns is not None:
            return anomaly.proven_ns
        return self._last_client_event_ns if anomaly.ops else END_OF_RUN

    def explain(self, finding: Finding, at_ns: float = END_OF_RUN) -> Explanation | None:
        """Return whether the system rules out a finding under the faults up to a time; None if it declares none."""
        if self.guarantees is None:
            return None
        # An unverified fault may still have taken effect.
        begun = {fault.kind: fault.facts for fault in self.faults if fault.start_ns <= at_ns}
        return self.guarantees.explain_anomaly(self.guarantees.match_faults(begun), finding.kind, finding.guarantees)

    @cached_property
    def _last_client_event_ns(self) -> int:
        operations = self.history.operations
        return int(max(operations.invoke_ns.max(initial=0), operations.response_ns.max(initial=0)))


def _weak_settings(run: CheckedRun) -> Iterator[Exemption]:
    """Exempt the anomalies that the guarantee table allows, from the start or from the fault that enables them."""
    first_starts_ns = {fault.kind: fault.start_ns for fault in reversed(run.faults)}
    for finding in count_findings(run.verdicts):
        in_the_end = run.explain(finding)
        if in_the_end is None or in_the_end.guaranteed:
            continue
        for time_ns in sorted({0, *first_starts_ns.values()}):
            explanation = run.explain(finding, time_ns)
            if explanation is None or not explanation.guaranteed:
                yield Exemption(reason=in_the_end.reason, kinds=(finding.kind.name,), from_ns=time_ns)
                break


def _voiding_faults(run: CheckedRun) -> Iterator[Exemption]:
    """Mark anomalies as unclear after a fault that voids the guarantees, such as a damaged file."""
    for fault in run.faults:
        if fault.facts.voids_guarantees:
            reason = f"no system guarantees anything after {fault.id}"
            yield Exemption(reason=reason, effect="unclear", from_ns=fault.start_ns)


def _unplanned_kills(run: CheckedRun) -> Iterator[Exemption]:
    """Exempt anomalies, except crashes, after the harness killed a server that was slow to stop."""
    kinds = {anomaly.name for anomaly in run.anomalies if anomaly.guarantee not in (STABILITY, LIVENESS, LOG_PATTERN)}
    for stop in [] if run.servers is None else run.servers.find_overruns("stop"):
        if stop.limit.kind == "default":
            reason = f"{stop.node} was killed while it shut down, which may be the cause"
            yield Exemption(reason=reason, effect="unclear", kinds=kinds, from_ns=to_ns(stop.at_s))


def _lost_majority(run: CheckedRun) -> Iterator[Exemption]:
    """Exempt availability from the first damage on, if half the nodes may stay down."""
    exits = () if run.servers is None else run.servers.exits or ()
    nodes = run.plan.all_node_names()
    down = [node for node in nodes if may_stay_down(node, run.faults, exits)]
    if leaves_no_majority(down, run.plan):
        kinds = {anomaly.name for anomaly in run.anomalies if anomaly.guarantee == "availability"}
        damaging = [fault for fault in run.faults if fault.facts.damage != "none" or fault.facts.voids_guarantees]
        from_ns = min((fault.start_ns for fault in damaging), default=0)
        reason = f"{', '.join(down)} may stop after what the faults did"
        yield Exemption(reason=reason, effect="unclear", kinds=kinds, from_ns=from_ns)


def _differing_replicas(run: CheckedRun) -> Iterator[Exemption]:
    """Exempt apparent losses if the replicas differ: all final reads may have reached one that lacks the write."""
    kinds = {kind.name for verdict in run.verdicts for kind in verdict.kinds if kind.is_lost_write}
    losses = [anomaly for anomaly in run.anomalies if anomaly.name in kinds]
    if run.servers is not None and (keys := replicas.list_disputed_keys(losses, run.history, run.servers)):
        reason = "another replica still has writes that the final reads lack"
        yield Exemption(reason=reason, effect="unclear", kinds=kinds, keys=keys)


def _lagging_replicas(run: CheckedRun) -> Iterator[Exemption]:
    """Exempt a failure to converge if the final reads began while replicas may still have been catching up."""
    if run.servers is not None and replicas.may_be_lagging(run.servers, run.faults):
        verdicts = [verdict for verdict in run.verdicts if EVENTUAL in verdict.guarantees]
        kinds = {kind.name for verdict in verdicts for kind in verdict.kinds if kind.cause == "stale read"}
        reason = "the replicas may need longer to converge: raise --recovery-limit"
        yield Exemption(reason=reason, effect="unclear", kinds=kinds)


SOURCES: Final[Sequence[Callable[[CheckedRun], Iterator[Exemption]]]] = (
    _weak_settings,
    _voiding_faults,
    _unplanned_kills,
    _lost_majority,
    _differing_replicas,
    _lagging_replicas,
)
"""Their order is irrelevant."""
