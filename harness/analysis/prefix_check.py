"""Checks the prefix of a history that precedes an exemption, to find the anomalies that the exemption cannot cover.

    write 7 → ok   read: null   n2 is killed   final read: null

The stale read needs nothing later, so the kill cannot explain it. The loss does: until the kill, n2 may have had the
write. A checker that sees the whole history may name only the final read, so it runs again on the prefix.

Reports likewise check the prefix before the first fault, before they say that an anomaly needs none.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from splitbrain.base.errors import UsageError
from splitbrain.checkers.core.compose import run_checker
from splitbrain.checkers.core.protocol import Budget, Checker
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.exemptions import CheckedRun
from splitbrain.harness.analysis.without_reads import UPDATES, VALUES, find_hidden_violations, find_violation
from splitbrain.history import History
from splitbrain.history.events import EventSubset
from splitbrain.verdicts.anomalies import find_kind, number_anomalies
from splitbrain.verdicts.verdict import Anomaly, Verdict

PREFIX_S: Final = 10.0
"""The time that a report may spend on checking the events before the first fault."""
_ONLY_PREFIX: Final = "Only the beginning of the history is checked."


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


def name_anomalies_before(history: History, index: int, verdicts: Sequence[Verdict]) -> set[str]:
    """Run the checkers of the invalid verdicts on the events before `index`, and name the anomalies that they find."""
    events = EventSubset({op.index: op for op in takewhile(lambda op: op.index < index, history.events)}, index)
    unknown = tuple(write for write in history.unknown if write < index)
    prefix = History(history.header, events, truncated=_ONLY_PREFIX, unknown=unknown)
    budget = Budget(PREFIX_S)
    names: set[str] = set()
    for verdict in verdicts:
        if verdict.answer == "invalid" and (checker := _find_checker(verdict.checker, history)):
            names.update(anomaly.name for anomaly in _list_anomalies(run_checker(prefix, checker, budget)))
    return names


def _find_checker(name: str, history: History) -> Checker | None:
    """Return None if it is not installed, or if the verdict is about the run itself."""
    with suppress(UsageError):
        for checker in suites.suite_of(history.header, set(filter(None, history.operations.fs))):
            if checker.info.name == name:
                return checker
    with suppress(UsageError):
        return suites.create_checkers([name])[0]
    return None


def _list_starts(run: CheckedRun, verdict: Verdict) -> list[int]:
    """List the times during the run from which anomalies of a verdict are exempted, the latest first."""
    starts_ns = {
        min((exemption.from_ns for exemption in run.list_covering(anomaly)), default=0)
        for anomaly in _list_anomalies(verdict)
    }
    return sorted((start_ns for start_ns in starts_ns if start_ns > 0), reverse=True)


def _truncate(history: History, end_ns: int) -> History:
    events = list(takewhile(lambda op: (op.time or 0) < end_ns, history.events))
    return History(history.header, events, truncated=_ONLY_PREFIX)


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
