"""Says how much a run without a violation proves: what it has shown, and what its faults never did."""

from __future__ import annotations

from typing import Final

from splitbrain.harness.base.words import join_words
from splitbrain.harness.history.circumstances import ELECTING, FOLLOWER, LEADER
from splitbrain.harness.history.fault_families import CLOCK, CRASHING, CUTTING, PAUSING
from splitbrain.harness.history.faults import name_fault
from splitbrain.harness.verdicts.result import Result
from splitbrain.reports.text import NOTE_LIMIT, WORD_LIMIT, sanitize

FAMILIES: Final = {
    "partition": CUTTING,
    "crash": CRASHING,
    "pause": PAUSING,
    "clock fault": CLOCK,
    "power failure": frozenset({"power"}),
}
"""The faults that find most bugs, each with the kinds that count as one."""


def list_shown(result: Result) -> list[str]:
    """Return a sentence for each claim that the run has shown."""
    return [sanitize(claim.shown, limit=800) for claim in result.claims if claim.shown]


def list_untested(result: Result) -> list[str]:
    """Return a sentence for each thing that the run did not test, and that a valid run need not test."""
    sentences = [sanitize(gap.detail, limit=800) for gap in result.gaps if gap.is_tolerated]
    if not result.faults:
        return sentences
    absent = _list_absent_faults(result)
    if absent and result.plan:  # a history from elsewhere has other names for its faults
        sentences.append(f"There was no {join_words(absent, 'or')}.")
    return sentences + _describe_spared(result)


def list_blind_spots(result: Result) -> list[str]:
    """Return a sentence for each class of bugs that the run's environment could not show."""
    return [sanitize(sentence, NOTE_LIMIT) for sentence in result.blind_spots]


def _list_absent_faults(result: Result) -> list[str]:
    """Name the FAMILIES that never happened, and any other kind of fault that the plan allowed but that never came."""
    kinds = {fault.kind for fault in result.faults}
    families = [name for name, members in FAMILIES.items() if kinds.isdisjoint(members)]
    covered = kinds.union(*(FAMILIES[name] for name in families))
    others = [name_fault(sanitize(kind, WORD_LIMIT)) for kind in result.plan.get("nemesis", ()) if kind not in covered]
    return families + others


def _describe_spared(result: Result) -> list[str]:
    """Say which roles and phases the faults left out; nothing if the system does not say who leads."""
    hits = [cell for cell in result.coverage if cell.count]
    if not hits or result.plan.get("nodes") == 1:
        return []
    if any(fault.crash_point or not fault.roles for fault in result.faults):
        return []  # a crash point strikes before the nodes can be asked for their roles
    sentences = []
    kinds = {cell.kind for cell in hits}
    kinds_on_leader = {cell.kind for cell in hits if cell.role == LEADER}
    if not kinds_on_leader:
        sentences.append("No fault hit the leader.")
    elif kinds != kinds_on_leader:
        nouns = [name_fault(sanitize(kind, WORD_LIMIT)) for kind in sorted(kinds - kinds_on_leader)]
        sentences.append(f"No {join_words(nouns, 'or')} hit the leader.")
    if all(cell.role == LEADER for cell in hits):
        sentences.append(f"No fault hit a {FOLLOWER}.")
    if all(cell.phase != ELECTING for cell in hits):
        sentences.append("No fault began during an election.")
    return sentences
