"""Checks the prefix of a history that precedes an exemption, to find the anomalies that the exemption cannot cover.

    write 7 → ok   read: null   n2 is killed   final read: null

The stale read needs nothing later, so the kill cannot explain it. The loss does: until the kill, n2 may have had the
write. A checker that sees the whole history may name only the final read, so it runs again on the prefix.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Sequence
from itertools import takewhile

from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.analysis.without_reads import UPDATES, VALUES, find_hidden_violations, find_violation
from splitbrain.history import History
from splitbrain.verdicts.anomalies import find_kind, number_anomalies
from splitbrain.verdicts.verdict import Anomaly, Verdict


def find_early_violations(
    run: CheckedRun, checkers: Sequence[Checker], budget: Budget, *, compares_by_reading: bool
) -> Iterator[Verdict]:
    """Yield an extra verdict for each one with exempted anomalies, if its checker finds earlier ones that count."""
    checkers_by_name = {checker.info.name: checker for checker in checkers}

    def check_again(verdict: Verdict, prefix: History) -> Verdict | None:
        if verdict.checker in checkers_by_name:
            return find_violation(prefix, [checkers_by_name[verdict.checker]], budget)
        hidden = find_hidden_violations(prefix, checkers, budget, compares_by_reading=compares_by_reading)
        return next((each for each in hidden if each.checker == verdict.checker), None)

    for verdict in run.verdicts:
        if verdict.answer != "invalid" or verdict.checker not in (*checkers_by_name, UPDATES, VALUES):
            continue
        checker = checkers_by_name.get(verdict.checker)
        is_final = checker is not None and checker.info.checks_prefixes and not run.history.header.order
        for start_ns in _list_starts(run, verdict):
            found = check_again(verdict, _truncate(run.history, start_ns))
            if found is None:
                break
            early = _label_as_early(found if is_final else _keep_confirmed(found, verdict), start_ns)
            extended = dataclasses.replace(run, verdicts=(*run.verdicts, early))
            if not all(map(extended.list_covering, early.anomalies)):
                yield early
                break


def _list_starts(run: CheckedRun, verdict: Verdict) -> list[int]:
    """List the times during the run from which anomalies of a verdict are exempted, the latest first."""
    starts_ns = {
        min((exemption.from_ns for exemption in run.list_covering(anomaly)), default=0)
        for anomaly in _list_anomalies(verdict)
    }
    return sorted((start_ns for start_ns in starts_ns if start_ns > 0), reverse=True)


def _truncate(history: History, end_ns: int) -> History:
    events = list(takewhile(lambda op: (op.time or 0) < end_ns, history.events))
    return History(history.header, events, truncated="Only the beginning of the history is checked.")


def _keep_confirmed(early: Verdict, whole: Verdict) -> Verdict:
    """Keep the anomalies that the whole history shows too. Later operations may explain the others."""
    confirmed = {(anomaly.name, anomaly.ops) for anomaly in _list_anomalies(whole)}
    anomalies = tuple(
        anomaly
        for anomaly in _list_anomalies(early)
        if (anomaly.name, anomaly.ops) in confirmed
        and find_kind(anomaly.name, verdicts=[early]).cause != "missing at the end"
    )
    return replace(early, summary="Some anomalies were proven.", anomalies=anomalies, parts=(), unlisted={}, counts={})


def _label_as_early(verdict: Verdict, end_ns: int) -> Verdict:
    return replace(
        verdict,
        checker=f"early-{verdict.checker}",
        summary=f"In the first {end_ns / 1e9:.1f} s: {verdict.summary}",
        anomalies=tuple(replace(anomaly, proven_ns=end_ns - 1) for anomaly in _list_anomalies(verdict)),
        parts=(),
        certificate={},
    )


def _list_anomalies(verdict: Verdict) -> list[Anomaly]:
    return [numbered.anomaly for numbered in number_anomalies([verdict])]
