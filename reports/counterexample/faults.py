"""Describes faults in sentences, such as "A partition isolates n2, the leader, from the other four"."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.base.words import join_words
from splitbrain.history.op import Op
from splitbrain.reports.summary import format_fault_counts
from splitbrain.reports.text import LABEL_LIMIT, WORD_LIMIT, sanitize
from splitbrain.verdicts.fault_facts import USUAL_VERBS, Verbs
from splitbrain.verdicts.result import FaultEvidence

_NUMBER_WORDS: Final = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten")


def backdate_fault_ends(faults: Iterable[FaultEvidence], events: Iterable[Op]) -> tuple[FaultEvidence, ...]:
    """Return the faults, with `stop_ns` moved to the time when the nemesis began to heal them.

    `FaultEvidence.stop_ns` is when the healing was also verified. Probes take time, and the servers do not wait.
    """
    last_invocation_ns: dict[str, int | None] = {}  # by function
    healing_ns: dict[Any, int | None] = {}  # by the id of the fault
    for op in events:
        if op.type == "invoke":
            last_invocation_ns[op.f] = op.time
        elif op.stops and isinstance(op.value, dict):
            healing_ns[op.value.get("fault")] = last_invocation_ns.get(op.f)
    backdated = []
    for fault in faults:
        if fault.stop_ns is not None and healing_ns.get(fault.fault):
            backdated.append(replace(fault, stop_ns=healing_ns[fault.fault]))
        else:
            backdated.append(fault)
    return tuple(backdated)


def find_injections_ns(events: Iterable[Op]) -> dict[str, int]:
    """Map the id of each fault to the time when its injection was complete."""
    injected_ns = {}
    for op in events:
        if op.type != "invoke" and op.starts and isinstance(op.value, dict):
            injected_ns[str(op.value.get("fault"))] = op.time or 0
    return injected_ns


def find_healings_ns(events: Iterable[Op]) -> dict[str, int]:
    """Map the id of each fault to the time when its healing was complete."""
    healed_ns = {}
    for op in events:
        if op.type != "invoke" and op.stops and isinstance(op.value, dict):
            healed_ns[str(op.value.get("fault"))] = op.time or 0
    return healed_ns


def find_sides(fault: FaultEvidence) -> list[list[str]]:
    """Return the two sides of a complete partition; [] for any other shape."""
    if len(fault.sides) != 2:
        return []
    return [[sanitize(node, limit=80) for node in side] for side in fault.sides]


def describe_fault_start(fault: FaultEvidence, *, has_shards: bool = False) -> str:
    """Describe the start of a fault, such as "n2, the leader, is killed"."""
    kind = sanitize(fault.kind, WORD_LIMIT)
    if not fault.nodes and not _is_plain_partition(fault):
        return f"The {kind} fault begins."
    targets = _name_targets(fault, "the leader of a shard" if has_shards else "the leader") if fault.nodes else ""
    if _is_plain_partition(fault):
        return _describe_partition(fault, targets)
    if _is_plain_skew(fault):
        offset = f" of up to {fault.offset_ms:,.0f} ms" if fault.offset_ms else ""
        return f"Clock skew{offset} on {targets.removesuffix(',')}."
    verbs = _find_verbs(fault)
    if fault.program:
        program = sanitize(fault.program, WORD_LIMIT)
        if verbs is not None:
            return f"The program {program} on {targets} {_inflect(verbs.start, 1)}."
        return f"The {kind} fault begins for the program {program} on {_join_nodes(fault.nodes)}."
    if verbs is not None:
        crash_point = f" {sanitize(fault.crash_point, limit=120)}" if fault.crash_point else ""
        return f"{targets} {_inflect(verbs.start, len(fault.nodes))}{crash_point}.{_describe_damage(fault)}"
    meaning = f": {sanitize(fault.facts.summary, limit=120)}" if fault.facts.summary else ""
    return f"The {kind} fault begins on {_join_nodes(fault.nodes)}{meaning}."


def count_by_type(faults: Iterable[FaultEvidence]) -> list[str]:
    """Return a phrase for each fault type, such as "3 kills on n1 and n2"."""
    by_kind: dict[str, list[FaultEvidence]] = {}
    for fault in faults:
        by_kind.setdefault(fault.kind, []).append(fault)
    phrases = []
    for same_kind in by_kind.values():
        nodes = sorted({node for fault in same_kind for node in fault.nodes})
        phrase = format_fault_counts(same_kind)
        if nodes:
            phrase += f" on {_join_nodes(nodes)}"
        if crash_points := sum(bool(fault.crash_point) for fault in same_kind):
            phrase += f" ({crash_points} at a crash point)"
        phrases.append(phrase)
    return phrases


def describe_fault_end(fault: FaultEvidence) -> str:
    """Describe the end of a fault, such as "n2 starts again"."""
    if _is_plain_partition(fault):
        return "The partition heals."
    kind = sanitize(fault.kind, WORD_LIMIT)
    if not fault.nodes:
        return f"The {kind} fault ends."
    nodes = _join_nodes(fault.nodes)
    if _is_plain_skew(fault):
        return f"The clock skew on {nodes} ends."
    verbs = _find_verbs(fault)
    if verbs is None:
        return f"The {kind} fault on {nodes} ends."
    if fault.program:
        return f"The program {sanitize(fault.program, WORD_LIMIT)} on {nodes} {_inflect(verbs.end, 1)}."
    return f"{nodes} {_inflect(verbs.end, len(fault.nodes))}."


def _describe_damage(fault: FaultEvidence) -> str:
    """Return a space and a sentence about what a power loss undid or tore; "" if nothing.

    The damage on several nodes is too long for a step, and naming a part of it would suggest that this part matters.
    """
    nodes = sorted({node for node, _ in fault.file_damage})
    if not nodes:
        return ""
    if len(nodes) > 1:
        return f" Unsynced changes are lost on {_join_nodes(nodes)}."
    phrases = "; ".join(phrase for _, phrase in fault.file_damage)
    return f" On {_join_nodes(nodes)}, {sanitize(phrases, limit=200)}."


def _is_plain_partition(fault: FaultEvidence) -> bool:
    """Whether a fault is a partition that declares no custom wording."""
    return fault.facts.effect == "partitions" and fault.facts.verbs is None


def _is_plain_skew(fault: FaultEvidence) -> bool:
    return fault.facts.effect == "shifts clocks" and fault.facts.verbs is None and not fault.program


def _find_verbs(fault: FaultEvidence) -> Verbs | None:
    return fault.facts.verbs or USUAL_VERBS.get(fault.facts.effect)


def _inflect(verb: tuple[str, str], subject_count: int) -> str:
    singular, plural = verb
    return sanitize(singular if subject_count == 1 else plural, limit=120)


def _describe_partition(fault: FaultEvidence, targets: str) -> str:
    sides = find_sides(fault)
    if not sides:
        return f"Partition: {sanitize(fault.detail, limit=80)}."
    first, second = sides
    if len(first) != 1:
        return f"A partition separates {' '.join(first)} from {' '.join(second)}."
    rest = f"the other {_spell_number(len(second))}" if len(second) > 1 else _join_nodes(second)
    return f"A partition isolates {targets} from {rest}."


def _name_targets(fault: FaultEvidence, leader: str) -> str:
    """Name a fault's nodes, and point out a single leader."""
    if len(fault.nodes) == 1 and fault.roles[:1] == ("leader",):
        return f"{_join_nodes(fault.nodes)}, {leader},"
    return _join_nodes(fault.nodes)


def _join_nodes(nodes: Sequence[str]) -> str:
    return join_words([sanitize(node, LABEL_LIMIT) for node in nodes])


def _spell_number(number: int) -> str:
    return _NUMBER_WORDS[number] if number < len(_NUMBER_WORDS) else str(number)
