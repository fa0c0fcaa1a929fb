"""Says how much a run without a violation proves: what it has shown, and what its faults never did."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from msgspec import ValidationError, convert

from splitbrain.base.words import join_words
from splitbrain.history.circumstances import ELECTING, FOLLOWER, LEADER
from splitbrain.plan.plan import Service
from splitbrain.reports.text import LABEL_LIMIT, NOTE_LIMIT, sanitize
from splitbrain.verdicts.fault_facts import FaultFacts, find_facts, name_fault
from splitbrain.verdicts.guarantees import OF_SESSIONS
from splitbrain.verdicts.result import Result

FAMILIES: Final[Mapping[str, Callable[[FaultFacts], bool]]] = {
    "partition": lambda facts: facts.effect == "cuts",
    "crash": lambda facts: facts.crashes,
    "pause": lambda facts: facts.effect == "pauses",
    "clock fault": lambda facts: facts.effect == "shifts clocks",
    "power failure": lambda facts: facts.loses_unsynced,
}
"""The faults that find most bugs, each with a test for the kinds that count as one."""


def list_shown(result: Result) -> list[str]:
    """Return a sentence for each claim that the run has shown, except those in the rows of the guarantees."""
    claims = [claim for claim in result.claims if claim.name not in OF_SESSIONS]
    return [sanitize(claim.shown, limit=800) for claim in claims if claim.shown]


def list_untested(result: Result) -> list[str]:
    """Return a sentence for each thing that the run did not test, and that a valid run need not test."""
    sentences = [sanitize(gap.detail, limit=800) for gap in result.gaps if gap.is_tolerated]
    if not result.faults:
        return sentences
    absent = _list_absent_faults(result)
    if absent and result.plan:  # a history from elsewhere has other names for its faults
        sentences.append(f"There was no {join_words(absent, 'or')}.")
    return sentences + _describe_spared_services(result) + _describe_spared(result)


def list_advice(result: Result) -> list[str]:
    """Return what to change so that an untested run proves something. One that was interrupted needs no change."""
    advice = list(dict.fromkeys(gap.advice for gap in result.gaps if not gap.is_tolerated))
    return ["Let the run finish."] if advice and result.interrupted else advice


def list_blind_spots(result: Result) -> list[str]:
    """Return a sentence for each class of bugs that the run's environment could not show."""
    return [sanitize(sentence, NOTE_LIMIT) for sentence in result.blind_spots]


def _list_absent_faults(result: Result) -> list[str]:
    """Name the FAMILIES that never happened, and any other fault type that the plan allowed but that never came."""
    injected = {fault.kind: fault.facts for fault in result.faults}
    families = [name for name, includes in FAMILIES.items() if not any(map(includes, injected.values()))]
    others = []
    for kind in result.plan.get("nemesis", ()):
        if kind in injected:
            continue
        facts = find_facts(kind)
        if not any(FAMILIES[name](facts) for name in families):
            others.append(sanitize(name_fault(kind), LABEL_LIMIT))
    return families + others


def _describe_spared_services(result: Result) -> list[str]:
    """Name the services that no fault hit; nothing if the plan gives no roles, or a fault does not say whom it hit."""
    try:
        services = convert(result.plan.get("services"), list[Service])
    except ValidationError:
        return []
    if not all(fault.nodes for fault in result.faults):
        return []
    hit_nodes = {node for fault in result.faults for node in fault.nodes}
    hit = {service.name for number, service in enumerate(services, 1) if f"n{number}" in hit_nodes}
    spared = dict.fromkeys(sanitize(service.name, LABEL_LIMIT) for service in services if service.name not in hit)
    return [f"No fault hit {join_words(list(spared), 'or')}."] if spared else []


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
        injected = {fault.kind: fault.facts for fault in result.faults}
        nouns = [sanitize(name_fault(kind, injected), LABEL_LIMIT) for kind in sorted(kinds - kinds_on_leader)]
        sentences.append(f"No {join_words(nouns, 'or')} hit the leader.")
    if all(cell.role == LEADER for cell in hits):
        sentences.append(f"No fault hit a {FOLLOWER}.")
    if all(cell.phase != ELECTING for cell in hits):
        sentences.append("No fault began during an election.")
    return sentences
