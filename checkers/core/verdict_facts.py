"""Copies a checker's `CheckerInfo` into its verdict, so that the analysis and the reports need only the verdict.

It also builds the verdicts of checkers that did not finish.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import get_args

import msgspec

from splitbrain.base import plugin_files
from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.verdicts.verdict import (
    CHECKER_FAILURES,
    SEARCH_INCOMPLETE,
    Anomaly,
    Answer,
    Verdict,
    flatten_verdicts,
)


def accept_verdict(returned: object, info: CheckerInfo) -> Verdict:
    """Complete a checker's verdict. A malformed or self-contradictory one becomes "unknown"."""
    if not isinstance(returned, Verdict):
        problem = f"returned {type(returned).__name__}, not a Verdict"
    elif returned.answer not in get_args(Answer):
        problem = f'returned the result {returned.answer!r}, not "valid", "invalid" or "unknown"'
    elif returned.answer == "valid" and returned.anomalies:
        problem = 'returned "valid", but lists anomalies'
    else:
        return with_anomalies(with_checker_info(returned, info), returned.anomalies)
    return _build_bug_verdict(info, f"the checker {problem}. This is a bug in the checker {info.name}.")


def with_checker_info(verdict: Verdict, info: CheckerInfo) -> Verdict:
    """Copy the checker's metadata into a verdict, for the analysis and the reports."""
    kinds_by_name = {kind.name: kind for kind in (*COMMON_KINDS, *info.kinds, *verdict.kinds)}
    anomaly_names = dict.fromkeys(anomaly.name for part in flatten_verdicts([verdict]) for anomaly in part.anomalies)
    return msgspec.structs.replace(
        verdict,
        checker=info.name,
        role=info.role,
        guarantees=verdict.guarantees or _resolve_each_guarantee(verdict, info.checked),
        title=verdict.title or info.title,
        per_key=info.per_key,
        kinds=tuple(kinds_by_name[name] for name in anomaly_names if name in kinds_by_name),
    )


def _resolve_each_guarantee(verdict: Verdict, guarantees: Sequence[str]) -> dict[str, Answer]:
    """Return the result for each guarantee. If the anomalies name only some of them, the others are unknown."""
    named = {anomaly.guarantee for part in flatten_verdicts([verdict]) for anomaly in part.anomalies}
    if verdict.answer != "invalid" or named.isdisjoint(guarantees):
        return dict.fromkeys(guarantees, verdict.answer)
    return {guarantee: "invalid" if guarantee in named else "unknown" for guarantee in guarantees}


def build_unknown_verdict(info: CheckerInfo, reason: str) -> Verdict:
    """Build an "unknown" verdict for a checker that returned none."""
    verdict = Verdict(checker=info.name, answer="unknown", summary=f"{info.name} could not be checked.", reason=reason)
    return with_checker_info(verdict, info)


def with_proven(verdict: Verdict, info: CheckerInfo, anomalies: Sequence[Anomaly]) -> Verdict:
    """Turn the verdict of a checker that did not finish into a violation, if it had proven anomalies by then."""
    if not anomalies:
        return verdict
    violation = Verdict(
        checker=info.name,
        answer="invalid",
        summary="The checker did not finish, so there may be more anomalies.",
        anomalies=tuple(anomalies),
        counts={SEARCH_INCOMPLETE: 1},
        reason=verdict.reason,
    )
    return with_checker_info(violation, info)


def build_failure_verdict(info: CheckerInfo, error: Exception) -> Verdict:
    """Build the verdict of a checker that raised an error, or whose process failed."""
    if isinstance(error, RecursionError):
        return build_unknown_verdict(info, "a value of the history is nested too deeply to be compared.")
    message = " ".join(str(error).split())
    if isinstance(error, HistoryError):
        return build_unknown_verdict(info, message)
    reason = f"the checker failed with {type(error).__name__}"
    if message:
        reason += f": {message}"
    if place := plugin_files.locate_error(error):
        reason += f" ({place})"
    return _build_bug_verdict(info, f"{reason}.")


def _build_bug_verdict(info: CheckerInfo, reason: str) -> Verdict:
    return msgspec.structs.replace(build_unknown_verdict(info, reason), counts={CHECKER_FAILURES: 1})
