"""The words that every report shares, so that the terminal, the page, JUnit and Markdown say the same thing."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import zip_longest
from typing import Final

from splitbrain.harness.history.result import FaultProof, Result
from splitbrain.harness.history.verdict import Anomaly, Answer, Outcome, Verdict
from splitbrain.reports.text import format_count, format_duration, format_name, format_number, sanitize

GLYPHS: Final[dict[Outcome, tuple[str, str]]] = {
    "valid": ("✓", "[+]"),
    "violation": ("✗", "[x]"),
    "inconclusive": ("?", "[?]"),
    "untested": ("?", "[?]"),
    "infrastructure": ("!", "[!]"),
    "harness": ("!", "[!]"),
}
"""The symbol for each verdict, in Unicode and in ASCII, so that no report depends on colour."""

ANSWER_GLYPHS: Final[dict[Answer, tuple[str, str]]] = {
    "valid": ("✓", "+"),
    "unknown": ("?", "?"),
    "invalid": ("✗", "x"),
}

_WORST_FIRST: Final[dict[Answer, int]] = {"invalid": 0, "unknown": 1, "valid": 2}


@dataclass(frozen=True)
class NumberedAnomaly:
    """An anomaly with the checker that found it; `number` counts from 1 over the whole run."""

    number: int
    verdict: Verdict
    anomaly: Anomaly


def format_outcome(result: Result) -> str:
    """The verdict in one word."""
    return result.outcome.upper()


def sort_worst_first(verdicts: tuple[Verdict, ...]) -> list[Verdict]:
    """Sort invalid verdicts first, then unknown ones; otherwise keep their order."""
    return sorted(verdicts, key=lambda verdict: _WORST_FIRST[verdict.answer])


def list_findings(result: Result) -> list[NumberedAnomaly]:
    """Every stored anomaly: the worst of each checker, the second of each, and so on, so that none hides another.

    A composed verdict without anomalies of its own contributes those of its parts.
    """
    columns = [list(_anomalies(verdict)) for verdict in sort_worst_first(result.verdicts)]
    pairs = [pair for row in zip_longest(*columns) for pair in row if pair is not None]
    return [NumberedAnomaly(number, verdict, anomaly) for number, (verdict, anomaly) in enumerate(pairs, 1)]


def _anomalies(verdict: Verdict) -> Iterator[tuple[Verdict, Anomaly]]:
    if verdict.anomalies or not verdict.parts:
        yield from ((verdict, anomaly) for anomaly in verdict.anomalies)
        return
    for part in sort_worst_first(verdict.parts):
        yield from _anomalies(part)


def count_anomalies(verdict: Verdict) -> int:
    """Return the total number of anomalies, which may exceed the number stored."""
    stored = sum(1 for _ in _anomalies(verdict))
    return max(stored, verdict.counts.get("anomalies", 0))


def list_facts(result: Result) -> list[str]:
    """Seed, length and number of operations, as far as they are known."""
    seed = [f"seed {format_name(result.plan['seed'], 24)}"] if "seed" in result.plan else []
    length = [format_duration(result.duration_ns)] if result.duration_ns > 0 else []
    return [*seed, *length, format_count(result.counts.operations, "operation")]


def describe_outcomes(result: Result) -> str:
    """Format the number of operations with each outcome."""
    counts = result.counts
    parts = [
        f"{format_number(counts.ok)} ok",
        f"{format_number(counts.fail)} fail",
        f"{format_number(counts.info)} info",
    ]
    return ", ".join([*parts, *([f"{format_number(counts.running)} never returned"] if counts.running else [])])


def summarize_faults(result: Result) -> str:
    """Return "7 faults, all proven", or name the unproven ones."""
    if not result.faults:
        return "no faults"
    unproven = [fault for fault in result.faults if not fault.proven]
    total = format_count(len(result.faults), "fault")
    if not unproven:
        return f"{total}, {'proven' if len(result.faults) == 1 else 'all proven'}"
    named = ", ".join(f"{sanitize(fault.fault, 20)} ({sanitize(fault.kind, 20)})" for fault in unproven[:3])
    more = f" and {len(unproven) - 3} more" if len(unproven) > 3 else ""
    return f"{total}, {format_number(len(unproven))} unproven: {named}{more}"


def format_fault_name(fault: FaultProof) -> str:
    """Kind and shape, or kind and nodes: "partition {n1 n2} | {n3 n4 n5}", "kill n2"."""
    where = sanitize(fault.detail, 80) or " ".join(format_name(node, 20) for node in fault.nodes)
    return f"{sanitize(fault.kind, 24)} {where}".strip()


def summarize_verdict(verdict: Verdict) -> str:
    """The checker's sentence; for an undecided one, why; and whether its certificate was not re-checked."""
    if verdict.answer == "unknown" and verdict.reason:
        return sanitize(verdict.reason, 600)
    summary = sanitize(verdict.summary or verdict.reason, 600)
    return f"{summary} {describe_missing_recheck(verdict)}".rstrip()


def describe_missing_recheck(verdict: Verdict) -> str:
    """How much of a certificate was re-checked, as a sentence: "Re-checked 12 of 40 keys."; "" if everything was."""
    text = sanitize(verdict.not_rechecked, 200)
    return f"{text[0].upper()}{text[1:]}." if text else ""
