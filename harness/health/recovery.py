"""Decides whether a cluster recovered, from what its probes recorded (`harness/runs/recovery.py`).

One table, `_classify_probe`, applies to every required probe that never passed:

    an exemption makes it expected                                     a note
    an exemption makes it unclear, or it was abandoned early           a gap: the run is untested
    it needs operations, and these timed out before any fault          a gap
    the server is in a crash loop, and no peer is still starting       an anomaly
    a declared limit was exceeded                                      an anomaly
    one node of a product is still down long after our estimate        an anomaly
    otherwise                                                          a gap

A recovery that came only after a declared limit is an anomaly too. `RECOVERED` also requires complete final reads.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, Literal

import numpy as np

from splitbrain.base.words import join_words
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.harness.health.baseline import ACCESSES
from splitbrain.harness.health.exemptions import SERVER_NOT_BACK, Exemption, find_exit_exemption, find_probe_exemption
from splitbrain.harness.health.exits import (
    AFTER_UPGRADE,
    TOO_SLOW,
    describe_causes,
    describe_exit,
    find_crash_before,
    keep_tail,
    list_causes,
)
from splitbrain.harness.health.recorded_run import (
    ADVICE_RERUN,
    FINAL_READ_FUNCTIONS,
    CoverageRequirement,
    RecordedRun,
)
from splitbrain.harness.health.recovery_times import describe_longest, measure_absences
from splitbrain.history.exit_reasons import make_signature
from splitbrain.history.final_responses import (
    HARMLESS_READS,
    find_no_longer_serving,
    find_unproven,
)
from splitbrain.history.op import FINAL_READS
from splitbrain.history.operations import INFO, OK
from splitbrain.history.reasons import Reason
from splitbrain.history.servers import CLUSTER, END, LISTENS, READY, Limit, ProbeResult, find_unready
from splitbrain.verdicts.result import CoverageGap
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

ADVICE_LOOK_OR_WAIT: Final = "Look at the servers' logs, or raise --quiet-period."
LIVENESS: Final = "liveness"
"""The guarantee that a cluster serves again once all faults are healed."""
LONG_RECOVERY_S: Final = 5.0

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
    return find_probe_exemption(probe, node, run.plan.node_names(), run.faults, run.exits)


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
        anomalies = [_report_overrun(NO_RECOVERY, _describe_failure(result), limit, result.node) for result in failed]
        if not anomalies and limit.kind == "set" and not run.was_overloaded:
            anomalies = list(_find_late_recoveries(run, limit))
    if not anomalies:
        return None
    nodes = sorted({anomaly.key for anomaly in anomalies if anomaly.key})
    summary = f"{join_words(nodes) if nodes else 'The cluster'} did not recover in time."
    verdict = Verdict(checker=CHECKER.name, answer="invalid", summary=summary, counts={"anomalies": len(anomalies)})
    return with_checker_info(with_anomalies(verdict, anomalies), CHECKER)


def _find_late_recoveries(run: RecordedRun, limit: Limit) -> Iterator[Anomaly]:
    """Find what did recover from the last fault, but only after its declared limit."""
    for result in run.probes:
        if result.probe == READY and result.ending == "timed out" and not _find_exemption(READY, CLUSTER, run):
            yield _report_overrun(TOO_SLOW, f"{result.problem}.", limit)
            return
    for each in run.recovery_times:
        if not each.is_last or _find_exemption(each.access, CLUSTER, run):
            continue
        if each.proven_s > limit.seconds:
            yield _report_overrun(NO_RECOVERY, f"{each.describe()}.", limit)
            continue
        assert each.fault.stop_ns is not None
        healed_s = each.fault.stop_ns / 1e9
        for node, seconds in measure_absences(run.series[each.access], each.access, healed_s, run.probes):
            if seconds > limit.seconds:
                sentence = f"{node} served no {each.access} for {seconds:.2f} s after {each.fault.id} was healed."
                yield _report_overrun(NO_RECOVERY, sentence, limit, node)


def _report_overrun(kind: AnomalyKind, sentence: str, limit: Limit, node: str = CLUSTER) -> Anomaly:
    sentence += f" The limit for a recovery is {limit.seconds:g} s."
    return Anomaly(name=kind.name, guarantee=LIVENESS, sentence=sentence, key=node or None)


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
    """Nodes that failed a probe in the same way share a gap. An anomaly is a gap too: it may still be exempted."""
    alike: dict[tuple[str, str, str], list[ProbeResult]] = defaultdict(list)
    for result in _select(run, "gap", "anomaly"):
        alike[result.probe, result.ending, result.problem].append(result)
    for results in alike.values():
        first = results[0]
        detail = _describe_failure(first, [result.node for result in results])
        if exemption := _find_exemption(first.probe, first.node, run):
            detail += f" This may not be a bug: {exemption.reason}."
        yield CoverageGap(detail, _advise_on_probe(first, run), rule=f"probe {first.probe}")
    yield from _list_expected_failures(run)


def _advise_on_probe(result: ProbeResult, run: RecordedRun) -> str:
    assert run.servers is not None
    limit = run.servers.recovery
    needs_a_limit = limit.kind != "set" and result in list_timed_out(run)
    return advise_on_limit(limit) if needs_a_limit else "Look at the servers' logs."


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
    """This also covers the nodes that no probe has queried, such as followers that serve no reads."""
    late = list_late_readers(run)
    settled = {*late, *run.may_stay_down, *(result.node for result in run.probes if not result.has_passed)}
    silent = [node for node in _find_unreachable_nodes(run) if node not in settled]
    lapsed = []
    if run.final_read_results.serving:
        lapsed = [
            node for node in find_no_longer_serving(run.history.events, run.final_read_results) if node not in settled
        ]
    unproven = []
    if run.faults:
        unproven = [node for node in find_unproven(run.history.events, run.final_read_results) if node not in settled]

    if silent:
        yield CoverageGap(
            f"{', '.join(silent)} responded to none of the final reads, not even with an error.", ADVICE_LOOK_OR_WAIT
        )
    elif lapsed:
        detail = f"{', '.join(lapsed)} served reads before the faults, but none of the final reads."
        yield CoverageGap(detail, ADVICE_LOOK_OR_WAIT)
    elif unproven:
        detail = f"{', '.join(unproven)} served none of the final reads, although several other nodes did."
        yield CoverageGap(
            detail, "Look at the servers' logs. If a node never serves, give it a client before the first fault."
        )
    elif late:
        yield CoverageGap(f"{', '.join(late)} served again only after the final reads.", is_tolerated=True)
    elif find_unready(run.history.fault_events):
        if np.any(run.served & run.final):
            yield CoverageGap("The cluster served again, but did not report itself healthy.", is_tolerated=True)
        else:
            yield CoverageGap("The cluster did not recover.", ADVICE_LOOK_OR_WAIT)


def _note_recovery_after_workload(run: RecordedRun) -> Iterator[CoverageGap]:
    """Probes use new connections, so those of the workload may never have recovered."""
    for each in run.recovery_times:
        if each.is_last and not each.was_seen and each.seconds >= LONG_RECOVERY_S and _has_passed(each.access, run):
            detail = f"{each.describe()}. They succeeded again only after the workload, on new connections."
            yield CoverageGap(detail, is_tolerated=True, caveat=f"{each.access} recovered only after the workload")


def _note_untested_limit(run: RecordedRun) -> Iterator[CoverageGap]:
    """A declared limit can expire while clients wait for lost requests, or after the main phase, when writes stop."""
    if run.servers is None or run.servers.recovery.kind != "set" or not run.faults:
        return
    limit_s = run.servers.recovery.seconds
    for access in ACCESSES:
        last_times = [each for each in run.recovery_times if each.is_last and each.access == access]
        if not _has_passed(access, run) or any(each.proven_s > limit_s for each in last_times):
            continue
        was_unused = access == "writes" and not any(each.was_seen for each in last_times)
        was_probed_late = any(each.probe == access and each.waited_s > limit_s for each in run.probes)
        if (was_unused and was_probed_late) or any(each.seconds > limit_s for each in last_times):
            detail = f"The clients' operations do not show whether {access} recovered within {limit_s:g} s."
            yield CoverageGap(detail, is_tolerated=True, caveat=f"the recovery limit was not tested for {access}")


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
    """A final read may be tried several times, and one success is enough."""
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
        yield CoverageGap(f"None of the {failed_count:,} final reads succeeded.", ADVICE_LOOK_OR_WAIT)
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
    return " ".join(filter(None, [sentence, describe_longest(run.recovery_times)]))


RECOVERED: Final = CoverageRequirement(
    needs=(
        _need_passed_probes,
        _need_the_whole_history,
        _need_final_reads,
        _need_responsive_nodes,
        _note_recovery_after_workload,
        _note_untested_limit,
    ),
    describe=_describe_recovery,
)
