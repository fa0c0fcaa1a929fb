"""Decides whether a cluster recovered, from what its probes recorded (`harness/runs/probe_loop.py`).

One table, `_classify_probe`, applies to every required probe that never passed:

    an exemption makes it expected                                     a note
    an exemption makes it unclear, or it was abandoned early           a gap: the run is untested
    it needs operations, and these timed out before any fault          a gap
    the server is in a crash loop, and no peer is still starting       an anomaly
    a declared limit was exceeded                                      an anomaly
    one node of a product is still down long after our estimate        an anomaly
    otherwise                                                          a gap

A declared limit applies after every heal. From then until the next fault, the recorded probes must have no outage
(`outages.py`):

    an outage                                                          an anomaly
    one that follows a recovery, and is shorter than the limit         a gap: it may have a cause of its own
    one at a node that is only assumed to serve (`runs/prober.py`)     a gap
    a suspected outage, also among the workload's operations           a gap

`RECOVERY` also requires complete final reads.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import dropwhile, groupby, takewhile
from typing import Final, Literal, NamedTuple

import numpy as np
from msgspec.structs import replace

from splitbrain.base.words import join_words
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.harness.health import outages
from splitbrain.harness.health.exits import (
    AFTER_UPGRADE,
    TOO_SLOW,
    describe_causes,
    describe_exit,
    find_crash_before,
    keep_tail,
    list_causes,
)
from splitbrain.harness.health.node_exemptions import (
    SERVER_NOT_BACK,
    Exemption,
    find_exit_exemption,
    find_probe_exemption,
)
from splitbrain.harness.health.recorded_run import (
    ADVICE_RERUN,
    FINAL_READ_FUNCTIONS,
    OUTAGE_S_MAX,
    CoverageRequirement,
    RecordedRun,
)
from splitbrain.harness.health.recovery_times import HealedPeriod, describe_longest
from splitbrain.history.functions import ACCESSES
from splitbrain.history.op import FINAL_READS
from splitbrain.history.operations import INFO, OK
from splitbrain.history.reasons import Reason
from splitbrain.observations.exit_reasons import make_signature
from splitbrain.observations.final_responses import HARMLESS_READS, served_concurrently
from splitbrain.observations.servers import (
    CLUSTER,
    END,
    LISTENS,
    READY,
    Limit,
    ProbeResult,
    Sample,
    Series,
    find_unready,
)
from splitbrain.verdicts.result import CoverageGap
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

ADVICE_LOOK: Final = "Look at the servers' logs."
ADVICE_LOOK_OR_WAIT: Final = "Look at the servers' logs, or raise --quiet-period."
ADVICE_BASELINE: Final = "If a node never serves, give it a client before the first fault, or raise --interval."
LIVENESS: Final = "liveness"
"""The guarantee that a cluster serves again once all faults are healed."""
BURST_S: Final = 1.0
"""The failures of concurrent clients are not independent, so an outage of the workload must last longer than this."""
LAST_CALLS: Final = 3
"""Without probes, a run is untested if it ends with this many failures after the recovery."""

NOT_BACK: Final = AnomalyKind(
    name=SERVER_NOT_BACK,
    headline="Liveness violated: servers did not come back",
    single="Liveness violated: a server did not come back",
    one="server did not come back",
    many="servers did not come back",
    severity=45,
)
NO_RECOVERY: Final = AnomalyKind(
    name="no-recovery",
    headline="Liveness violated: no recovery within the limit",
    one="failure to recover",
    many="failures to recover",
    severity=45,
)
CHECKER: Final = CheckerInfo(name="recovery", guarantees=(LIVENESS,), kinds=(NOT_BACK, NO_RECOVERY, TOO_SLOW))

ProbeStatus = Literal["note", "anomaly", "gap"]


# ── the table ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _classify_probe(result: ProbeResult, run: RecordedRun) -> ProbeStatus:
    assert run.servers is not None
    if exemption := _find_exemption(result.probe, result.node, run):
        return "note" if exemption.effect == "expected" else "gap"
    if result.ending == "abandoned" or (result.probe in ACCESSES and run.was_overloaded):
        return "gap"
    # A server may exit for as long as it cannot reach a peer.
    is_a_peer_starting = any(other.probe == LISTENS and other.ending == "timed out" for other in run.probes)
    if result.ending == "crash loop":
        return "gap" if is_a_peer_starting else "anomaly"
    limit = run.servers.recovery
    return "anomaly" if limit.kind == "set" or (limit.kind == "estimate" and _is_absence(result, run)) else "gap"


def list_timed_out(run: RecordedRun) -> list[ProbeResult]:
    """List the probes that timed out, although nothing exempts them."""
    timed_out = [result for result in _select(run, "gap", "anomaly") if result.ending == "timed out"]
    return [result for result in timed_out if not _find_exemption(result.probe, result.node, run)]


def _find_exemption(probe: str, node: str, run: RecordedRun) -> Exemption | None:
    return find_probe_exemption(probe, node, run.plan, run.faults, run.exits)


def _select(run: RecordedRun, *rulings: ProbeStatus) -> list[ProbeResult]:
    """Select failed probes by their ruling. A node whose crash is a violation is not reported a second time."""
    crashed = _find_crashed(run)
    failed = [result for result in run.probes if result.is_required and not result.has_passed]
    return [result for result in failed if result.node not in crashed and _classify_probe(result, run) in rulings]


def _find_crashed(run: RecordedRun) -> set[str]:
    return {each.node for each in run.exits if each.code is not None and not find_exit_exemption(each, run.faults)}


def _is_absence(result: ProbeResult, run: RecordedRun) -> bool:
    """Whether the failure is specific to one node. If none serves reads, each may only be waiting for the others."""
    if result.node == CLUSTER:
        return False
    if result.probe == LISTENS or result.ending == "crash loop":
        return True
    failed = {other.node for other in run.probes if other.probe == "reads" and not other.has_passed}
    passed = {other.node for other in run.probes if other.probe == "reads" and other.has_passed}
    return result.probe == "reads" and bool({*passed, *run.final_read_results.serving} - failed)


# ── anomalies ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def check_recovery(run: RecordedRun) -> Verdict | None:
    """Return a liveness violation if the cluster or a node did not recover and had to; else None."""
    if run.servers is None:
        return None
    limit = run.servers.recovery
    failed = _select(run, "anomaly")
    anomalies = [_report_absence(result, run) for result in failed if _is_absence(result, run)]
    # A cluster that misses a server need not recover, and that server is reported already.
    if not anomalies and not _find_crashed(run):
        anomalies = [
            _with_example(
                _report_overrun(NO_RECOVERY, _describe_failure(result), limit, result.node), result.probe, None, run
            )
            for result in failed
        ]
        if not anomalies and limit.kind == "set" and not run.was_overloaded:
            anomalies = list(_find_late_recoveries(run, limit))
    if not anomalies:
        return None
    nodes = sorted({anomaly.key for anomaly in anomalies if anomaly.key})
    summary = f"{join_words(nodes) if nodes else 'The cluster'} did not recover in time."
    verdict = Verdict(checker=CHECKER.name, answer="invalid", summary=summary, counts={"anomalies": len(anomalies)})
    return with_checker_info(with_anomalies(verdict, anomalies), CHECKER)


def _find_late_recoveries(run: RecordedRun, limit: Limit) -> Iterator[Anomaly]:
    """Find what did recover, but only after its declared limit."""
    for outage in _find_late_outages(run, run.probe_series, limit):
        if outage.is_violation(limit, run):
            anomaly = _report_overrun(NO_RECOVERY, outage.describe("probes"), limit, outage.series.node)
            yield _with_example(anomaly, outage.series.access, outage.period, run)
    for result in run.probes:
        if result.probe in ACCESSES or _find_exemption(result.probe, result.node, run):
            continue
        if result.probe == READY and result.ending == "timed out":
            yield _report_overrun(TOO_SLOW, f"{result.problem}.", limit)
        elif result.is_required and result.failed_s and run.healed_periods:
            late_s = result.failed_s - run.healed_periods[-1].start_s
            if late_s > limit.seconds:
                sentence = f"The probe {result.probe!r} still failed {late_s:.1f} s after the last fault."
                yield _report_overrun(NO_RECOVERY, sentence, limit, result.node)


class _Outage(NamedTuple):
    """The consecutive `samples` of a series that are at least a suspected outage."""

    series: Series
    period: HealedPeriod
    samples: Sequence[Sample]

    @property
    def length_s(self) -> float:
        """The length of its longest part without a recovery."""
        parts: list[list[Sample]] = [[]]
        for _, group in groupby(self.samples, key=lambda sample: sample.is_served):
            alike = list(group)
            if outages.score(alike, self.series.expected) <= outages.RECOVERED:
                parts.append([])
            else:
                parts[-1] += alike
        return max(part[-1].sent_s - part[0].sent_s for part in parts)

    def is_violation(self, limit: Limit, run: RecordedRun) -> bool:
        # Probes begin only when the limit expires. Before that, only the workload shows a recovery.
        series = self.series
        attempts = (
            each
            for traffic in run.traffic
            if (traffic.access, traffic.f) == (series.access, series.f)
            for each in traffic.attempts
        )
        samples = sorted([*series.samples, *(each.sample for each in attempts if series.node in (CLUSTER, each.node))])
        earlier = outages.select(samples, self.period.start_s, self.samples[0].sent_s)
        earlier = earlier[len(outages.find_worst_prefix(earlier, series.expected)) :]
        has_recovered = not series.key and outages.score(earlier, series.expected) <= outages.RECOVERED
        is_brief_relapse = has_recovered and self.length_s <= limit.seconds
        completed = outages.select(self.samples, self.period.start_s, self.period.end_s)
        return outages.is_proven(completed, series.expected) and not is_brief_relapse and not series.is_assumed

    def describe(self, noun: str) -> str:
        first_s, last_s = (self.samples[end].sent_s - self.period.start_s for end in (0, -1))
        failures = outages.describe_failures(self.series, self.samples, noun)
        return f"From {first_s:.1f} s to {last_s:.1f} s after {self.period.fault} ended, {failures}."


def _find_late_outages(run: RecordedRun, all_series: Iterable[Series], limit: Limit) -> Iterator[_Outage]:
    """Yield the worst outage after the limit, for each series and each period in which it had to be served."""
    for series in all_series:
        for period in _select_periods(run.healed_periods, series):
            samples = outages.select(series.samples, period.start_s + limit.seconds, period.end_s)
            if series.spacing_s:  # a probe that was already overdue at the next fault is suspicious, but no proof
                sent = outages.select_sent(series.samples, period.start_s + limit.seconds, period.end_s)
                samples = [each for each in sent if each.sent_s + min(each.latency_s, series.spacing_s) <= period.end_s]
            worst = outages.find_worst(samples, series.expected)
            if outages.score(worst, series.expected) < outages.SUSPECTED:
                worst = outages.find_initial_failures(samples) if series.spacing_s else []
            if worst and not _is_exempt(series, period, run):
                yield _Outage(series, period, worst)


def _select_periods(periods: Sequence[HealedPeriod], series: Series) -> list[HealedPeriod]:
    """Select the periods in which a request of a series failed. A key is used in only a few of a long run's."""
    failures_s = (sample.sent_s for sample in series.samples if not sample.is_served)
    counts = {bisect_right(periods, sent_s, key=lambda period: period.start_s) for sent_s in failures_s}
    return [periods[count - 1] for count in sorted(counts) if count]


def _is_exempt(series: Series, period: HealedPeriod, run: RecordedRun) -> bool:
    """Apply the exemptions as if the run had ended with this period."""
    faults = [fault for fault in run.faults if fault.start_ns / 1e9 < period.end_s]
    exits = [
        replace(each, back_s=None) if (each.back_s or 0) >= period.end_s else each
        for each in run.exits
        if each.noticed_s < period.end_s
    ]
    return find_probe_exemption(series.access, series.node, run.plan, faults, exits) is not None


def _report_overrun(kind: AnomalyKind, sentence: str, limit: Limit, node: str = CLUSTER) -> Anomaly:
    sentence += f" The limit for a recovery is {limit.seconds:g} s."
    return Anomaly(name=kind.name, guarantee=LIVENESS, sentence=sentence, key=node or None)


def _with_example(anomaly: Anomaly, access: str, period: HealedPeriod | None, run: RecordedRun) -> Anomaly:
    """Add the workload's first failure in the same outage: within a period, or else in the one that ends the run."""
    firsts = []
    for traffic in run.traffic:
        attempts = [each for each in traffic.attempts if not anomaly.key or each.node in (anomaly.key, None)]
        samples = [each.sample for each in attempts if traffic.access == access]
        if period is None:
            outage = outages.find_worst_suffix(samples, traffic.series.expected)
        else:
            outage = outages.find_worst(outages.select(samples, period.start_s, period.end_s), traffic.series.expected)
        firsts += [each.invocation.index for each in attempts if each.sample in outage[:1]]
    if not firsts:
        return anomaly
    # Reports show this fault. In an application, they look for the disturbed exchanges instead.
    faults = [fault.id for fault in run.faults if fault.start_index < min(firsts) and not run.plan.is_application]
    return replace(anomaly, ops=(min(firsts),), decisive_op=min(firsts), certificate={"fault": "".join(faults[-1:])})


def _report_absence(result: ProbeResult, run: RecordedRun) -> Anomaly:
    node = result.node
    exits = [server_exit for server_exit in run.exits if server_exit.node == node]
    signature = ""
    if result.ending == "crash loop" and exits:
        signature = make_signature(exits[-1].reason)
        first = next(each for each in exits if make_signature(each.reason) == signature)
        causes = list_causes(node, run.faults, find_crash_before(first, run.faults, exits), first.started_s)
        sentence = f"{node} exits at every restart, although all faults are healed. {describe_exit(exits[-1], causes)}"
    else:
        sentence = _describe_failure(result)
        crashes = [
            each for each in run.faults if each.facts.crashes and node in each.nodes and not each.had_no_live_target
        ]
        causes = list_causes(node, run.faults, crashes[-1] if crashes else None)
        if causes:
            sentence += f" That followed {describe_causes(causes, node)}"
        if result.last_lines:
            sentence += f" Last lines: {keep_tail(result.last_lines)}"
    if node in run.upgrades and run.upgrades[node].stopping_ns is not None:
        sentence = f"{AFTER_UPGRADE}{sentence}"
    ids = tuple(cause.id for cause in causes)
    return Anomaly(name=NOT_BACK.name, guarantee=LIVENESS, sentence=sentence, key=node, signature=signature, faults=ids)


def _describe_failure(result: ProbeResult, nodes: Sequence[str] = ()) -> str:
    """Describe a probe that never passed. `nodes` are all that it stands for."""
    subject = join_words(nodes or [result.node]) if result.node else "The cluster"
    when = f"after {result.waited_s:.0f} s without faults" if result.ending == "timed out" else "when the run ended"
    return f"{subject} had not recovered {when}: {result.problem}."


# ── gaps ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _need_passed_probes(run: RecordedRun) -> Iterator[CoverageGap]:
    """Require that every probe passed. A failure that is an anomaly counts too, since it may be exempted later."""
    alike: dict[tuple[str, str, str], list[ProbeResult]] = defaultdict(list)
    for result in _select(run, "gap", "anomaly"):
        alike[result.probe, result.ending, result.problem].append(result)
    for results in alike.values():
        first = results[0]
        detail = _describe_failure(first, [result.node for result in results if result.node])
        if exemption := _find_exemption(first.probe, first.node, run):
            detail += f" This may not be a bug: {exemption.reason}."
        yield CoverageGap(detail, _advise_on_probe(first, run), rule=f"probe {first.probe}")
    yield from _list_expected_failures(run)


def _advise_on_probe(result: ProbeResult, run: RecordedRun) -> str:
    assert run.servers is not None
    limit = run.servers.recovery
    if any(each.is_assumed and (each.access, each.node) == (result.probe, result.node) for each in run.probe_series):
        return f"{ADVICE_LOOK} {ADVICE_BASELINE}"
    needs_a_limit = limit.kind != "set" and result in list_timed_out(run)
    return advise_on_limit(limit) if needs_a_limit else ADVICE_LOOK


def _list_expected_failures(run: RecordedRun) -> Iterator[CoverageGap]:
    for result in _select(run, "note"):
        exemption = _find_exemption(result.probe, result.node, run)
        assert exemption is not None
        detail = f"{_describe_failure(result)} That is expected: {exemption.reason}."
        caveat = ""
        if result.probe in ACCESSES:
            caveat = f"{result.probe} did not recover"
        elif result.node == CLUSTER:
            caveat = "the cluster did not recover fully"
        yield CoverageGap(detail, is_tolerated=True, caveat=caveat, rule=f"exempted probe {result.probe}")


def list_late_readers(run: RecordedRun) -> list[str]:
    """List the nodes that served none of the final reads, but passed the probe of reads afterwards."""
    passed = [result.node for result in run.probes if result.probe == "reads" and result.has_passed]
    answers = run.final_read_results
    return [node for node in answers.rejections if node in passed or (CLUSTER in passed and not answers.serving)]


def _need_responsive_nodes(run: RecordedRun) -> Iterator[CoverageGap]:
    """Require that all nodes respond, including those that no probe queried, such as followers that serve no reads."""
    late = list_late_readers(run)
    settled = {*late, *run.may_stay_down, *(result.node for result in run.probes if not result.has_passed)}
    silent = [node for node in _find_unreachable_nodes(run) if node not in settled]
    absent = [node for node in run.final_read_results.rejections if node not in settled and _should_serve(node, run)]
    if silent:
        detail = f"{', '.join(silent)} responded to none of the final reads, not even with an error."
        yield CoverageGap(detail, ADVICE_LOOK_OR_WAIT)
    elif absent and run.final_read_results.serving:
        detail = f"{', '.join(absent)} served none of the final reads, although other nodes did."
        yield CoverageGap(detail, f"{ADVICE_LOOK} {ADVICE_BASELINE}")
    elif late:
        yield CoverageGap(f"{', '.join(late)} served again only after the final reads.", is_tolerated=True)
    elif find_unready(run.history.fault_events):
        if np.any(run.served & run.final):
            yield CoverageGap("The cluster served again, but did not report itself healthy.", is_tolerated=True)
        else:
            yield CoverageGap("The cluster did not recover.", ADVICE_LOOK_OR_WAIT)


def _should_serve(node: str, run: RecordedRun) -> bool:
    """Where no probes decide that: whether this node served reads before, or others now serve them concurrently."""
    if any(result.probe == "reads" for result in run.probes):
        return False
    if reads := [traffic for traffic in run.traffic if traffic.access == "reads"]:
        return any(node in traffic.serving_nodes for traffic in reads)
    final = [op for op in run.history.events[run.find_marker(FINAL_READS) :] if op.type == "ok" and op.node]
    return bool(run.faults) and served_concurrently(final)


def _need_no_late_outage(run: RecordedRun) -> Iterator[CoverageGap]:
    """Require that nothing suggests an outage after the declared limit, even if it proves no violation."""
    if run.servers is None or run.servers.recovery.kind != "set" or _select(run, "gap", "anomaly"):
        return
    limit = run.servers.recovery
    workload = (series for traffic in run.traffic for series in traffic.all_series)
    details = [outage.describe("probes") for outage in _find_late_outages(run, run.probe_series, limit)] or [
        f"{outage.describe('operations')} No probe confirms that."
        for outage in _find_late_outages(run, workload, limit)
        if outage.length_s > BURST_S
    ]
    details += [
        f"{outage.describe('operations')} Nothing shows that this key recovered in time."
        for outage in _find_abandoned_keys(run, limit)
    ]
    if details:
        yield CoverageGap(f"{details[0]} The limit for a recovery is {limit.seconds:g} s.", ADVICE_LOOK)


def _find_abandoned_keys(run: RecordedRun, limit: Limit) -> Iterator[_Outage]:
    """Find the keys that the workload left in an outage of their own. Probes on other keys say nothing about them."""
    periods = [period for period in run.healed_periods if period.start_s + limit.seconds < period.end_s]
    for traffic in run.traffic:
        pairs = ((series, period) for series in traffic.all_series for period in _select_periods(periods, series))
        for series, period in pairs:
            samples = outages.select(series.samples, period.start_s, period.end_s) if series.key else []
            failures = list(takewhile(lambda sample: not sample.is_served, reversed(samples)))[::-1]
            is_suspected = outages.score(failures, series.expected) >= outages.SUSPECTED
            if is_suspected and traffic.was_served_during(failures) and not _is_exempt(series, period, run):
                yield _Outage(series, period, failures)


def _need_recovered_workload(run: RecordedRun) -> Iterator[CoverageGap]:
    """Require that the workload recovered. Probes can pass without that, on their own connections and keys."""
    for access in ACCESSES:
        if all(result.has_passed for result in run.probes if result.probe == access):
            traffic = [each for each in run.traffic if each.access == access]
            gaps = [_check_end(series, run) for each in traffic for series in each.all_series]
            yield from sorted(filter(None, gaps), key=lambda gap: gap.is_tolerated)[:1]


def _check_end(series: Series, run: RecordedRun) -> CoverageGap | None:
    """Return a gap if the workload's last requests outside the faults are an outage."""
    if run.servers is None or all(each.is_served for each in series.samples):
        return None
    marker = run.find_marker(FINAL_READS)
    if marker is None:
        return None
    probes = [result for result in run.probes if result.probe == series.access]
    periods = run.healed_periods[-1:] if series.key or series.node else run.healed_periods
    by_period: list[Sequence[Sample]] = []
    for period in periods:
        if by_period and outages.ends_recovered(by_period[-1], series.expected):
            by_period = []  # or the ordinary restarts after many crashes would add up to one outage
        by_period.append(outages.select(series.samples, period.start_s, period.end_s))
    outage = outages.find_worst_suffix([each for samples in by_period for each in samples], series.expected)
    if not outage or (series.key and outage[-1].is_served):
        return None
    parts = [outages.select(samples, outage[0].sent_s) for samples in by_period]
    length_s = sum(part[-1].sent_s - part[0].sent_s for part in parts if part)
    is_suspected = outages.score(outage, series.expected) >= outages.SUSPECTED
    detail = f"At the end of the workload, {outages.describe_failures(series, outage, 'operations')}."

    if not _find_exemption(series.access, series.node, run):
        if not probes and _has_failed_since(series, (run.history.events[marker].time or 0) / 1e9):
            return CoverageGap(detail, f"The test must show successful {series.access} after `recover()`.")
        has_seen_recovery = any(result.failed_s for result in run.probes if result.is_required)
        if is_suspected and length_s > max(OUTAGE_S_MAX, run.servers.recovery.seconds) and not has_seen_recovery:
            return CoverageGap(f"{detail} That lasted {length_s:.0f} s without faults.", ADVICE_LOOK)
    if is_suspected and length_s > 2 * BURST_S and not (series.key or series.node):
        caveat = "recovered only after the workload" if probes else "had not recovered when the workload ended"
        nodes = _list_unavailable_nodes(series, outage[0].sent_s, run)
        if nodes and any(sample.is_served for sample in outage):
            caveat = f"at {join_words(nodes)} {caveat}"
        return CoverageGap(detail, is_tolerated=True, caveat=f"{series.access} {caveat}")
    return None


def _list_unavailable_nodes(series: Series, start_s: float, run: RecordedRun) -> list[str]:
    """List the nodes that got requests of this series from `start_s` on, and served none."""
    by_node = [part for each in run.traffic for part in each.all_series if part.node and part.f == series.f]
    samples = {part.node: outages.select(part.samples, start_s) for part in by_node}
    return [node for node, late in samples.items() if late and not any(sample.is_served for sample in late)]


def _has_failed_since(series: Series, start_s: float) -> bool:
    """Whether a test's last calls failed. It may retry until its first success."""
    calls = outages.select(series.samples, start_s)
    outage = outages.find_worst_suffix(list(dropwhile(lambda call: not call.is_served, calls)), series.expected)
    have_last_failed = len(calls) >= LAST_CALLS and not any(call.is_served for call in calls[-LAST_CALLS:])
    return have_last_failed or outages.score(outage, series.expected) >= outages.SUSPECTED


def _need_tested_limit(run: RecordedRun) -> Iterator[CoverageGap]:
    """Require that a declared recovery limit was probed. Some workloads and pytest tests do not support that."""
    if run.servers is None or run.servers.recovery.kind != "set" or not run.healed_periods:
        return
    limit_s = run.servers.recovery.seconds
    healed_s = run.healed_periods[-1].start_s
    for access in sorted({traffic.access for traffic in run.traffic}):
        own = [series for series in run.probe_series if series.access == access]
        sent_s = [each.sent_s for series in own for each in series.samples]
        coarse = [
            series for series in own if outages.measure_resolution_s(series) > max(limit_s, run.plan.time_limit_s)
        ]
        late = [each for each in run.recovery_times if each.access == access and each.seconds > limit_s]
        detail = f"No probe shows whether {access} recovered within {limit_s:g} s."
        if any(
            outages.cap_rate(1, outages.select(each.samples, healed_s + limit_s)) < each.expected for each in coarse
        ):
            yield CoverageGap(detail, "Many probes failed, but the baseline is too short to compare: raise --interval.")
        elif coarse or not any(healed_s <= time_s <= healed_s + limit_s + run.plan.op_timeout_s for time_s in sent_s):
            yield CoverageGap(detail, is_tolerated=True, caveat=f"the recovery limit was not tested for {access}")
        elif late:
            resolution_s = max(map(outages.measure_resolution_s, own))
            detail = f"{describe_longest(late)} The probes cannot confirm that."
            if limit_s < resolution_s:
                yield CoverageGap(detail, f"Their resolution is {resolution_s:.1f} s, so choose a longer limit.")
            elif any(each.seconds > limit_s + resolution_s for each in late):
                yield CoverageGap(detail, ADVICE_LOOK)


def _has_passed(probe: str, run: RecordedRun) -> bool:
    results = [result for result in run.probes if result.probe == probe]
    return bool(results) and all(result.has_passed for result in results)


def advise_on_limit(limit: Limit) -> str:
    """Describe what to do about a limit that was not declared, and was too short."""
    return f"Raise {limit.flag} to the time that you guarantee. A server that takes longer is then a violation."


def _need_the_whole_history(run: RecordedRun) -> Iterator[CoverageGap]:
    servers = run.servers
    recorded = len(run.history.events)
    if run.find_marker(FINAL_READS) is None:
        yield CoverageGap("The run ended before the final reads.", ADVICE_RERUN)
    elif servers is None and run.find_marker(END) is not None:
        yield CoverageGap(
            "An event with an observation of the servers is malformed.", "The history is corrupt: rerun the test."
        )
    elif servers is None or servers.events is None:
        yield CoverageGap("Nothing shows that the run reached its end.", ADVICE_RERUN)
    elif recorded < servers.events:
        detail = f"The history has only {recorded:,} of the {servers.events:,} events that were recorded."
        yield CoverageGap(detail, ADVICE_RERUN)


def _need_final_reads(run: RecordedRun) -> Iterator[CoverageGap]:
    """Require each final read to succeed. It may be tried several times, and one success is enough."""
    operations = run.operations
    tried = set()
    answered = set()
    for row in np.flatnonzero(run.final).tolist():
        if operations.fs[operations.f[row]] in FINAL_READ_FUNCTIONS:
            request = (int(operations.f[row]), int(operations.key[row]), int(operations.argument[row]))
            tried.add(request)
            if operations.status[row] == OK:
                answered.add(request)
    failed_count = len(tried - answered)
    if tried and not answered:
        advice = ADVICE_LOOK_OR_WAIT if np.any(run.served) else ADVICE_LOOK
        yield CoverageGap(f"None of the {failed_count:,} final reads succeeded.", advice)
    elif failed_count:
        yield CoverageGap(f"{failed_count:,} of {len(tried):,} final reads never succeeded.", ADVICE_LOOK_OR_WAIT)


def _find_unreachable_nodes(run: RecordedRun) -> list[str]:
    """Find the nodes that received several of the final reads, and let every request time out."""
    operations = run.operations
    events = run.history.events
    timeouts = Counter[str]()
    responsive = set()
    for row in np.flatnonzero(run.final & (operations.completion >= 0)).tolist():
        node = events[int(operations.invoke[row])].node
        reason = events[int(operations.completion[row])].reason
        if node is None:
            continue
        # A read that timed out may be reported as `fail` or as `info`. A poll may fail because nothing happened.
        may_be_indeterminate = operations.status[row] == INFO or operations.fs[operations.f[row]] in HARMLESS_READS
        if may_be_indeterminate and reason is Reason.TIMEOUT:
            timeouts[node] += 1
        else:
            responsive.add(node)
    return sorted(node for node, count in timeouts.items() if count > 1 and node not in responsive)


def _describe_recovery(run: RecordedRun) -> str:
    if _find_crashed(run) or check_recovery(run) is not None:
        return ""
    sentence = "The cluster was healthy at the end."
    if rejecting := run.final_read_results.rejections:
        sentence = f"The cluster served at the end, but not at {', '.join(rejecting)}."
    elif run.faults and not _has_passed("writes", run):
        sentence = "The cluster served at the end; the recovery of writes was not tested."
    if resolutions_s := [outages.measure_resolution_s(each) for each in run.probe_series if each.spacing_s]:
        sentence += f" Its probes met the recovery limit, at a resolution of {max(resolutions_s):.1f} s."
    return " ".join(filter(None, [sentence, describe_longest(run.recovery_times)]))


RECOVERY: Final = CoverageRequirement(
    needs=(
        _need_passed_probes,
        _need_the_whole_history,
        _need_final_reads,
        _need_responsive_nodes,
        _need_no_late_outage,
        _need_recovered_workload,
        _need_tested_limit,
    ),
    describe=_describe_recovery,
)
