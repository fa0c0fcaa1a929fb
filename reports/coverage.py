"""Describes the coverage of a run: what it exercised, and what it did not test."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from msgspec import ValidationError, convert
from msgspec.structs import replace

from splitbrain.base.words import join_words
from splitbrain.observations.circumstances import ELECTING, FOLLOWER, LEADER
from splitbrain.plan.groups import GROUP_ROLES
from splitbrain.plan.plan import Service
from splitbrain.reports.text import LABEL_LIMIT, NOTE_LIMIT, SENTENCE_LIMIT, TEXT_LIMIT, sanitize
from splitbrain.verdicts.fault_facts import FaultFacts, find_facts, name_fault
from splitbrain.verdicts.result import UNCHANGED_LEADER, GuaranteeRow, Result

FAMILIES: Final[Mapping[str, Callable[[FaultFacts], bool]]] = {
    "partition": lambda facts: facts.effect == "partitions",
    "kill": lambda facts: facts.crashes,
    "pause": lambda facts: facts.effect == "pauses",
    "clock skew": lambda facts: facts.effect == "shifts clocks",
    "power loss": lambda facts: facts.loses_unsynced,
}
"""The fault families that find most bugs, each with a predicate for the fault types that belong to it."""


class _Omission(NamedTuple):
    """Something that a run did not test: as an item for a short list, and as a sentence."""

    item: str
    sentence: str


def list_guarantee_rows(result: Result) -> tuple[GuaranteeRow, ...]:
    """Return the rows of a result, safe to print."""
    return tuple(
        replace(
            row,
            guarantee=sanitize(row.guarantee, LABEL_LIMIT),
            detail=sanitize(row.detail, SENTENCE_LIMIT),
            checker=sanitize(row.checker, LABEL_LIMIT),
            advice=sanitize(row.advice, TEXT_LIMIT),
        )
        for row in result.guarantees
    )


def list_met_requirements(result: Result) -> list[str]:
    """Return a sentence for each coverage requirement that the run met."""
    return [sanitize(requirement.shown, limit=800) for requirement in result.requirements if requirement.shown]


def list_untested(result: Result) -> list[str]:
    """Return a sentence for each thing that the run did not test, and that a valid run need not test."""
    sentences = [sanitize(gap.detail, limit=800) for gap in result.gaps if gap.is_tolerated and not gap.is_warning]
    return sentences + [omission.sentence for omission in _list_omissions(result)]


def summarize_untested(result: Result) -> str:
    """List what the faults did not test, as in "failover; kill, pause; faults during an election"."""
    has_no_failover = any(gap.rule == UNCHANGED_LEADER for gap in result.gaps)
    items = ["failover (none observed)"] if has_no_failover else []
    return "; ".join(items + [omission.item for omission in _list_omissions(result)])


def list_coverage_notes(result: Result) -> list[str]:
    """Return the caveats that `summarize_untested` does not report."""
    notes = []
    is_notable = {"servers": result.exit_count, "recovery": result.plan.get("options", {}).get("recovery_limit")}
    for requirement in result.requirements:
        for gap in requirement.gaps:
            is_shown_elsewhere = gap.is_warning or gap.rule == UNCHANGED_LEADER
            if gap.is_tolerated and not is_shown_elsewhere:
                notes.append(sanitize(gap.detail, limit=800))
        if requirement.shown and is_notable.get(requirement.name):
            notes.append(sanitize(requirement.shown, limit=800))
    return notes + [sanitize(sentence, NOTE_LIMIT) for sentence in result.omitted]


def list_advice(result: Result) -> list[str]:
    """Return what to change to close the coverage gaps of an untested run."""
    advice = list(dict.fromkeys(gap.advice for gap in result.gaps if not gap.is_tolerated))
    return ["Let the run finish."] if advice and result.interrupted else advice


def list_undetectable_bugs(result: Result) -> list[str]:
    """Return a sentence for each class of bugs that the run's environment cannot detect."""
    return [sanitize(sentence, NOTE_LIMIT) for sentence in (*result.limitations, *result.omitted)]


def _list_omissions(result: Result) -> Iterator[_Omission]:
    if not result.faults:
        return
    absent = _list_absent_faults(result)
    if absent and result.plan:  # an imported history has other names for its faults
        yield _Omission(", ".join(absent), f"No {join_words(absent, 'or')} was injected.")
    if services := _list_untargeted_services(result):
        yield _Omission(f"faults on {', '.join(services)}", f"No fault targeted {join_words(services, 'or')}.")
    yield from _list_untargeted_roles(result)


def _list_absent_faults(result: Result) -> list[str]:
    """Name the FAMILIES, and any other fault types of the plan, that were never injected."""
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


def _list_untargeted_services(result: Result) -> list[str]:
    """Name the services that no fault targeted; [] if the plan has no services, or a fault's targets are unknown."""
    try:
        services = convert(result.plan.get("services"), list[Service])
    except ValidationError:
        return []
    if not all(fault.nodes for fault in result.faults):
        return []
    affected_nodes = {node for fault in result.faults for node in fault.nodes}
    targeted = {service.name for number, service in enumerate(services, 1) if f"n{number}" in affected_nodes}
    if any(service.group for service in services):
        services = [service for service in services if service.group]  # one replica is as good as another
    spared = dict.fromkeys(sanitize(service.name, LABEL_LIMIT) for service in services if service.name not in targeted)
    return list(spared)


def _list_untargeted_roles(result: Result) -> Iterator[_Omission]:
    """Yield the roles and phases that no fault targeted; nothing if the system does not report its leader."""
    hits = [cell for cell in result.coverage if cell.count]
    on_groups = {fault.kind for fault in result.faults if not set(fault.roles).isdisjoint(GROUP_ROLES)}
    if not (hits or on_groups) or result.plan.get("nodes") == 1:
        return
    if any(fault.crash_point or not fault.roles for fault in result.faults):
        return  # a crash point fires before the nodes can be queried for their roles
    kinds = {cell.kind for cell in hits} | on_groups
    kinds_on_leader = {cell.kind for cell in hits if cell.role == LEADER}
    if not kinds_on_leader:
        yield _Omission("faults on the leader", "No fault targeted the leader.")
    elif kinds != kinds_on_leader:
        injected = {fault.kind: fault.facts for fault in result.faults}
        nouns = [sanitize(name_fault(kind, injected), LABEL_LIMIT) for kind in sorted(kinds - kinds_on_leader)]
        faults = join_words(nouns, "or")
        yield _Omission(f"{faults} on the leader", f"No {faults} targeted the leader.")
    if all(cell.role == LEADER for cell in hits):
        yield _Omission(f"faults on a {FOLLOWER}", f"No fault targeted a {FOLLOWER}.")
    # Without any failover, the report already says that failover was not tested.
    if result.failovers != 0 and all(cell.phase != ELECTING for cell in hits):
        yield _Omission("faults during an election", "No fault began during an election.")
