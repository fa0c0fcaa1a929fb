"""Phrases shared by the terminal, HTML, JUnit and Markdown reports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base.words import format_count, format_failovers, format_number
from splitbrain.reports.text import (
    LABEL_LIMIT,
    SENTENCE_LIMIT,
    TEXT_LIMIT,
    TITLE_LIMIT,
    WORD_LIMIT,
    format_duration,
    format_name,
    sanitize,
)
from splitbrain.verdicts.anomalies import sort_worst_first
from splitbrain.verdicts.fault_facts import name_fault
from splitbrain.verdicts.result import FaultEvidence, Result
from splitbrain.verdicts.verdict import Answer, Outcome, Verdict


class Glyph(NamedTuple):
    """A symbol, and its ASCII fallback."""

    unicode: str
    ascii: str

    def choose(self, *, unicode: bool) -> str:
        return self.unicode if unicode else self.ascii


GLYPHS: Final[dict[Outcome, Glyph]] = {
    "valid": Glyph("✓", "[+]"),
    "violation": Glyph("✗", "[x]"),
    "inconclusive": Glyph("?", "[?]"),
    "untested": Glyph("?", "[?]"),
    "infrastructure": Glyph("!", "[!]"),
    "harness": Glyph("!", "[!]"),
}
"""The symbol for each outcome of a run, so that no report depends on colour."""

RESULT_GLYPHS: Final[dict[Answer, Glyph]] = {
    "valid": Glyph("✓", "+"),
    "unknown": Glyph("?", "?"),
    "invalid": Glyph("✗", "x"),
}
ROW_GLYPHS: Final = {
    "valid": RESULT_GLYPHS["valid"],
    "violation": RESULT_GLYPHS["invalid"],
    "inconclusive": RESULT_GLYPHS["unknown"],
    "untested": Glyph("–", "-"),
}
"""The symbol for each outcome of a single guarantee."""
UNVERIFIED_NAMES_MAX: Final = 3
NO_ANOMALIES: Final = "No anomalies found"
"""The headline of a valid run without caveats."""


def format_outcome(result: Result) -> str:
    """Return the verdict in one word, such as "VIOLATION"."""
    return result.outcome.upper()


def list_facts(result: Result) -> list[str]:
    """Return the seed and the duration of a run, if they are known."""
    facts = []
    if "seed" in result.plan:
        facts.append(f"seed {format_name(result.plan['seed'], 24)}")
    if result.has_duration:
        facts.append(format_duration(result.duration_ns))
    return facts


def describe_outcomes(result: Result) -> str:
    """Format the number of operations with each outcome."""
    counts = result.counts
    text = f"{counts.ok:,} ok, {counts.fail:,} failed, {counts.info:,} indeterminate"
    if counts.running:
        text += f", {format_number(counts.running)} never returned"
    return text


def describe_faults(result: Result) -> str:
    """Count the faults and the failovers: "3 partitions, 1 kill; 2 failovers"."""
    return "; ".join(filter(None, (format_fault_counts(result.faults), format_failovers(result.failovers))))


def summarize_faults(result: Result) -> str:
    """Return "7 faults, all verified", or name the unverified ones."""
    if not result.faults:
        return "no faults"
    total = format_count(len(result.faults), "fault")
    unverified = [fault for fault in result.faults if not fault.proven]
    if not unverified:
        return f"{total}, verified" if len(result.faults) == 1 else f"{total}, all verified"
    names = [
        f"{sanitize(fault.fault, limit=20)} ({sanitize(fault.kind, limit=20)})"
        for fault in unverified[:UNVERIFIED_NAMES_MAX]
    ]
    text = f"{total}, {format_number(len(unverified))} unverified: {', '.join(names)}"
    if len(unverified) > len(names):
        text += f" and {len(unverified) - len(names)} more"
    return text


def format_fault_counts(faults: Sequence[FaultEvidence]) -> str:
    """Count the faults by type, as in "3 partitions (1 unverified), 2 clock skews (up to 207 ms)"."""
    by_kind: dict[str, list[FaultEvidence]] = {}
    for fault in faults:
        by_kind.setdefault(fault.kind, []).append(fault)
    phrases = []
    for kind, injected in by_kind.items():
        phrase = format_count(len(injected), sanitize(name_fault(kind, {kind: injected[0].facts}), LABEL_LIMIT))
        notes = []
        if offset_ms := max(fault.offset_ms for fault in injected):
            notes.append(f"up to {offset_ms:,.0f} ms")
        if unverified := sum(not fault.proven for fault in injected):
            notes.append(f"{format_number(unverified)} unverified")
        phrases.append(f"{phrase} ({', '.join(notes)})" if notes else phrase)
    return ", ".join(phrases) or "none"


def format_fault_name(fault: FaultEvidence) -> str:
    """Name a fault by its type, and its shape or its nodes: "partition {n1 n2} | {n3 n4 n5}", "kill n2"."""
    where = sanitize(fault.detail, limit=80) or " ".join(format_name(node, 20) for node in fault.nodes)
    return f"{sanitize(fault.kind, WORD_LIMIT)} {where}".strip()


def list_shown_verdicts(result: Result) -> list[Verdict]:
    """Return the checkers' verdicts, the worst first. One that is valid without having been tested shows as unknown."""
    untested = {row.guarantee for row in result.guarantees if row.advice}

    def limit(verdict: Verdict) -> Verdict:
        verdict = replace(verdict, parts=tuple(map(limit, verdict.parts)))
        names = [name for name in (verdict.checker, *verdict.guarantees) if name in untested]
        if verdict.answer != "valid" or not names:
            return verdict
        return replace(verdict, answer="unknown", reason=f"No violation, but {names[0]} was not tested.")

    return sort_worst_first(list(map(limit, result.verdicts)))


def summarize_verdict(verdict: Verdict) -> str:
    """Return the checker's summary, its definition and what was not verified; or why it is inconclusive."""
    if verdict.answer == "unknown" and verdict.reason:
        return sanitize(verdict.reason, TEXT_LIMIT)
    summary = sanitize(verdict.summary or verdict.reason, SENTENCE_LIMIT)
    if verdict.definition and verdict.definition not in summary:
        summary += f" The check assumes {sanitize(verdict.definition, SENTENCE_LIMIT)}."
    return f"{summary} {describe_missing_verification(verdict)}".rstrip()


def describe_missing_verification(verdict: Verdict) -> str:
    """Return a sentence on how much of a certificate was verified; "" if all of it was."""
    text = sanitize(verdict.not_rechecked, TITLE_LIMIT)
    return f"{text[0].upper()}{text[1:]}." if text else ""
