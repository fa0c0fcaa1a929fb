"""Finds replicas that do not hold the same data, in what the audits of a run recorded (`harness/runs/audit.py`).

    n2 has no w17, while n1 and n3 have 17. All of them show later writes.

A stale read shows that a replica lags; an audit shows that it has diverged. So this is a finding even if stale reads
are allowed, but not if the system's settings allow lost writes under the run's faults.

A replica that has only fallen behind is treated like a server that does not recover: it is a violation if it exceeds a
declared limit, or stalls far beyond a product's estimate. Otherwise the run is untested.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.base.words import format_count, join_words
from splitbrain.checkers.core.examples import EXAMPLES_MAX
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.harness.health.node_exemptions import may_stay_down, to_ns
from splitbrain.history import History
from splitbrain.observations.audits import Audit, Difference
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import AGREES, Servers
from splitbrain.verdicts.hierarchy import CONVERGENCE
from splitbrain.verdicts.result import CoverageGap
from splitbrain.verdicts.verdict import Anomaly, AnomalyKind, Verdict

DIVERGED: Final = AnomalyKind(
    name="replicas-differ",
    headline="Replicas hold different data",
    one="difference between replicas",
    many="differences between replicas",
    counted="differences",
    severity=44,  # below "non-linearizable": an anomaly that clients saw is easier to follow
    cause="lost write",
)
STUCK: Final = AnomalyKind(
    name="replica-stuck",
    headline="Replicas did not catch up",
    single="A replica did not catch up",
    one="replica did not catch up",
    many="replicas did not catch up",
    severity=43,
    cause="lost write",
)
INFO: Final = CheckerInfo(name="replicas", guarantees=(CONVERGENCE,), kinds=(DIVERGED, STUCK))
FAULTS_NAMED_MAX: Final = 8


def check_replicas(servers: Servers, faults: Sequence[FaultWindow]) -> Verdict | None:
    """Return a violation for the first audit that shows one, or None if none does."""
    for audit in servers.audits:
        if audit.is_overdue and audit.state == "diverged":
            return _report_divergence(audit, _get_final(servers), _describe_faults_since(audit, servers, faults))
        stuck = _list_unexempted(audit, servers, faults)
        if audit.is_overdue and stuck and servers.recovery.kind != "default":
            anomalies = [
                Anomaly(name=STUCK.name, guarantee=CONVERGENCE, sentence=_describe_lag(audit, node), key=node)
                for node in stuck
            ]
            summary = f"{join_words(stuck)} did not catch up."
            return _build_verdict(audit, summary, anomalies, {"anomalies": len(anomalies)})
    return None


def find_gaps(servers: Servers, faults: Sequence[FaultWindow]) -> Iterator[CoverageGap]:
    """Explain why the final audit does not show that the replicas agree, unless that is a violation."""
    if check_replicas(servers, faults) is not None:
        return
    audit = _get_final(servers)
    if audit is None:
        if any(result.probe == AGREES and not result.has_passed for result in servers.probes):
            yield CoverageGap("The final audit of the replicas did not finish.", "Look at the servers' logs.")
        return
    if audit.silent:
        yield CoverageGap(
            f"{join_words(audit.silent)} did not respond to the final audit of the replicas.",
            is_tolerated=True,
            rule="silent_replicas",
        )
    if audit.state == "agreed":
        if audit.unread:
            yield CoverageGap(
                f"The time was too short to compare {format_count(audit.unread, 'key')} on all replicas.",
                is_tolerated=True,
                rule="unread_keys",
            )
        return
    advice = f"If replicas need longer, raise {servers.recovery.flag}. If they may differ, add --converges false."
    lagging = _list_unexempted(audit, servers, faults)
    if lagging:
        yield CoverageGap(_describe_lag(audit, lagging[0]), advice)
        return
    detail = f"The replicas differed at the end: {_describe(next(iter(audit.differences), None))}."
    yield CoverageGap(detail, advice, is_tolerated=audit.state != "diverged", caveat="the replicas differed at the end")


def describe_agreement(servers: Servers, nodes: Sequence[str]) -> str:
    """Describe what the audits have shown, if the replicas agreed at the end; else ""."""
    audit = _get_final(servers)
    if audit is None or audit.state != "agreed" or len(audit.nodes) < 2:
        return ""
    data = f"values for {format_count(audit.keys, 'key')}" if audit.keys else "digest"
    sentence = f"{len(audit.nodes)} replicas had the same {data} at the end"
    earlier = sum(each.state == "agreed" for each in servers.audits) - 1
    if earlier:
        sentence += f", and agreed in {format_count(earlier, 'earlier audit')}"
    if omitted := [node for node in nodes if node not in audit.nodes]:
        sentence += f". Not compared: {join_words(omitted)}"
    return f"{sentence}."


def list_disputed_keys(losses: Sequence[Anomaly], history: History, servers: Servers) -> list[str | None]:
    """List the keys on which the replicas differ at the end, if some replica shows one of these lost writes."""
    audit = _get_final(servers)
    differences = () if audit is None else audit.differences
    is_held = any(loss.key == each.key and _is_held(loss, each, history) for loss in losses for each in differences)
    return [difference.key for difference in differences] if is_held else []


def may_be_lagging(servers: Servers, faults: Sequence[FaultWindow]) -> bool:
    """Whether the replicas differed at the end, but not for long enough to be a violation."""
    audit = _get_final(servers)
    return audit is not None and audit.state != "agreed" and check_replicas(servers, faults) is None


def _is_held(loss: Anomaly, difference: Difference, history: History) -> bool:
    """Whether some replica shows the write that the final reads lack."""
    write = history.events[loss.ops[0]]
    if write.f not in ("write", "cas"):
        return True  # it changed a part of the value, and the replicas differ in what they have of that
    written = write.value[1] if write.f == "cas" else write.value
    # A value that was padded begins with its number and a colon.
    shown = {None if answer is None else answer.partition(":")[0] for answer in difference.answers.values()}
    return (None if written is None else str(written)) in shown


def _get_final(servers: Servers) -> Audit | None:
    return next((audit for audit in servers.audits if audit.is_final), None)


def _list_unexempted(audit: Audit, servers: Servers, faults: Sequence[FaultWindow]) -> list[str]:
    """List the replicas that are behind. One whose disk has failed may stop working."""
    if audit.state != "behind":
        return []
    return [node for node in audit.behind if not may_stay_down(node, faults, servers.exits or ())]


def _describe_faults_since(audit: Audit, servers: Servers, faults: Sequence[FaultWindow]) -> str:
    """Name the faults between the last audit that found these replicas equal on all keys, and this one."""
    clean = [each for each in servers.audits if each.state == "agreed" and not each.unread]
    earlier_s = [each.began_s for each in clean if each.began_s < audit.began_s and set(each.nodes) >= set(audit.nodes)]
    agreed_s = max(earlier_s, default=0.0)
    between = [fault for fault in faults if agreed_s <= fault.start_ns / 1e9 <= audit.began_s]
    if not between:
        return ""
    names = [f"{fault.id} on {' '.join(fault.nodes)}" if fault.nodes else fault.id for fault in between]
    if len(names) > FAULTS_NAMED_MAX:
        names = [format_count(len(names) - FAULTS_NAMED_MAX, "earlier fault"), *names[-FAULTS_NAMED_MAX:]]
    opening = f"They had agreed at {agreed_s:.1f} s; then" if earlier_s else "Before that"
    return f" {opening} came {join_words(names)}."


def _report_divergence(audit: Audit, final: Audit | None, history: str) -> Verdict:
    when = "At the end" if audit.is_final else f"At {audit.began_s:.1f} s"
    later = f"still differed {audit.waited_s:.1f} s later.{history}"
    if audit.keys:
        summary = f"The replicas differ on {audit.differing:,} of {format_count(audit.keys, 'key')}."
        anomalies = [
            Anomaly(
                name=DIVERGED.name,
                guarantee=CONVERGENCE,
                sentence=f"{when}, {_describe(each)}. All of them showed later writes, and {later}",
                key=each.key,
                certificate={"changed_by": each.changed_by, "difference": _describe(each)},
            )
            for each in audit.differences[:EXAMPLES_MAX]
        ]
    else:
        summary = "The digests of the replicas differ."
        sentence = f"{when}, {_describe(next(iter(audit.differences), None))}. They {later}"
        by_key = [each for each in final.differences if each.key is not None] if final else []
        if by_key:
            sentence += f" In the end they differed on {format_count(len(by_key), 'key')}: {_describe(by_key[0])}."
        anomalies = [Anomaly(name=DIVERGED.name, guarantee=CONVERGENCE, sentence=sentence)]
    return _build_verdict(audit, summary, anomalies, {"anomalies": audit.differing, "differences": audit.differing})


def _build_verdict(audit: Audit, summary: str, anomalies: Sequence[Anomaly], counts: dict[str, int]) -> Verdict:
    proven = tuple(replace(anomaly, proven_ns=to_ns(audit.ended_s)) for anomaly in anomalies)
    verdict = Verdict(checker=INFO.name, answer="invalid", summary=summary, anomalies=proven, counts=counts)
    return with_checker_info(verdict, INFO)


def _describe_lag(audit: Audit, node: str) -> str:
    took_s = audit.ended_s - audit.began_s
    example = min(
        audit.differences, key=lambda each: list(each.answers.values()).count(each.answers.get(node)), default=None
    )
    return f"{node} had not caught up after a wait of {took_s:.1f} s without faults: {_describe(example)}."


def _describe(difference: Difference | None) -> str:
    """Describe each replica's value, the smallest group first.

    >>> _describe(Difference(key="w7", answers={"n1": "7", "n2": None, "n3": "7"}))
    'n2 had nothing for w7, while n1 and n3 had 7'

    Values that differed may look the same once they are redacted:

    >>> _describe(Difference(key="w7", answers={"n1": "***", "n2": "***"}))
    'the differing values are not shown'
    """
    if difference is None or len(set(difference.answers.values())) < 2:
        return "the differing values are not shown"
    nodes_by_value: dict[str | None, list[str]] = {}
    for node, value in sorted(difference.answers.items()):
        nodes_by_value.setdefault(value, []).append(node)
    groups = sorted(nodes_by_value.items(), key=lambda group: len(group[1]))
    first, *others = [f"{join_words(nodes)} had {'nothing' if value is None else value}" for value, nodes in groups]
    if difference.element is not None:
        first += f" for the element {difference.element} of {difference.key}"
    elif difference.key is not None:
        first += f" for {difference.key}"
    return f"{first}, while {join_words(others)}"
