"""Determines which guarantees a run satisfied, which it violated, and which were not checked.

The guarantees form two lattices, one for single objects and one for transactions. Satisfying one satisfies the weaker
ones, and violating one violates the stronger ones. So a few verdicts decide many of them, and `find_undecided` names
those that are still worth checking.

    states = find_level_states(result.verdicts)
    states["causal-convergent"]      # LevelState("broken", "broken below")
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from splitbrain.base.words import format_count, format_number
from splitbrain.verdicts.hierarchy import ISOLATION, OBJECTS, TRANSACTIONS, Lattice
from splitbrain.verdicts.verdict import Verdict, flatten_verdicts, results_by_guarantee

State = Literal["held", "broken", "unknown"]
IMPLIED: Final = "broken below"
_IN_COMBINATION: Final = "with another one"


class LevelState(NamedTuple):
    """Whether a level held, with a note on how that is known."""

    state: State
    note: str = ""


_BELOW_LINEARIZABILITY: Final = tuple(name for name in OBJECTS if name not in ("durability", "linearizability"))
"""The strongest comes first."""
_HELD: Final = LevelState("held", "held")


def choose_lattice(verdicts: Sequence[Verdict]) -> Lattice:
    """Return the lattice that these verdicts belong to: ISOLATION, OBJECTS, or {} for others, such as a queue's."""
    guarantees = set(results_by_guarantee(verdicts))
    only_of_transactions = {TRANSACTIONS, *ISOLATION} - {"causal"}  # objects can be causal too
    if guarantees & only_of_transactions:
        return ISOLATION
    if guarantees & {"linearizability", *_BELOW_LINEARIZABILITY}:
        return OBJECTS
    return {}


def find_level_states(verdicts: Sequence[Verdict]) -> dict[str, LevelState]:
    """Return what is known of each level of the verdicts' lattice, from the verdicts and from what the levels imply."""
    levels = choose_lattice(verdicts)
    states = {level: LevelState("unknown", "not checked") for level in levels}
    if levels is ISOLATION:
        states.update(_list_isolation_states(verdicts))
    else:
        states.update(_list_object_states(verdicts))
    violated_by_shared_order = _find_violated_by_shared_order(verdicts) if levels is OBJECTS else set()
    if violated_by_shared_order and states["linearizability"].state == "unknown":
        states["linearizability"] = LevelState("broken", IMPLIED)

    # Go from weak to strong: a level is violated if one that it implies is.
    for level in reversed(list(levels)):
        violated_below = {weaker for weaker in levels[level] if states[weaker].state == "broken"}
        if states[level].state != "broken" and violated_below - violated_by_shared_order:
            states[level] = LevelState("broken", IMPLIED)
        elif states[level].state == "held":
            states |= dict.fromkeys(violated_below, LevelState("broken", "by a stricter order"))

    # Go from strong to weak: a level held if one that implies it did.
    for level in levels:
        if states[level].state == "held":
            for weaker in levels[level]:
                if states[weaker].state == "unknown":
                    states[weaker] = _HELD
    return {level: states[level] for level in levels}


def find_weakest_violated(verdicts: Sequence[Verdict]) -> list[str]:
    """Return the violated levels that imply no other violated one, except those that fail only in combination."""
    states = find_level_states(verdicts)
    violated = {name for name, known in states.items() if known.state == "broken"}
    violated.discard("durability")  # it is neither weaker nor stronger than the others
    levels = choose_lattice(verdicts)
    weakest = [level for level in levels if level in violated and violated.isdisjoint(levels[level])]
    return [level for level in weakest if states[level].note != _IN_COMBINATION]


def find_undecided(states: Mapping[str, LevelState]) -> Iterator[str]:
    """Yield the levels of objects that a dedicated checker could still decide, the weakest first."""
    for name in reversed(_BELOW_LINEARIZABILITY):
        if name in states and states[name].state == "unknown":
            yield name


def _find_violated_by_shared_order(verdicts: Sequence[Verdict]) -> set[str]:
    """Return the session guarantees that were checked by one order of writes for all sessions, in a check that failed.

    The levels above constrain that order less, and may still hold. If p0 writes 1, then p1 writes 2, and p2 reads 2 and
    1, reads are not monotonic in real time, yet the history is sequentially consistent.
    """
    failed = [verdict for verdict in flatten_verdicts(verdicts) if verdict.answer == "invalid" and verdict.shared_order]
    return set(results_by_guarantee(failed)) - {"causal-convergent"}


def _list_object_states(verdicts: Sequence[Verdict]) -> Iterator[tuple[str, LevelState]]:
    """Yield the state of each level that has its own verdict. If it has several, the last one yielded counts."""
    for verdict in flatten_verdicts(verdicts[::-1]):
        for guarantee, answer in verdict.guarantees.items():
            if answer == "unknown":
                yield guarantee, LevelState("unknown", "not decided")
            elif answer == "valid":
                yield guarantee, _HELD
            else:
                yield guarantee, LevelState("broken", _describe_damage(verdict))


def _describe_damage(verdict: Verdict) -> str:
    """Summarize the violations of a level, in a few words that fit into its box."""
    counts = verdict.counts
    if verdict.per_key:
        return f"{counts.get('anomalies', 1)} of {counts.get('keys', 1)} keys"
    if "anomalies" not in counts:
        if verdict.anomalies:
            return format_count(len(verdict.anomalies), "anomaly", "anomalies")
        return _IN_COMBINATION  # a session guarantee that would hold by itself
    anomalies = format_number(counts.get("anomalies", 0))
    if "acknowledged_writes" in counts:
        plus = "+" if counts.get("lost_is_lower_bound") else ""  # "at least" would not fit
        return f"{anomalies}{plus} of {format_number(counts['acknowledged_writes'])} writes"
    if verdict.parts:  # one read can violate several of them
        return format_count(counts["anomalies"], "violation")
    if "reads" in counts:
        return f"{anomalies} of {format_number(counts['reads'])} reads"
    return f"{anomalies} reads"


def _list_isolation_states(verdicts: Iterable[Verdict]) -> Iterator[tuple[str, LevelState]]:
    """Yield the states of the isolation levels. After a violation, the checker has tested the weaker levels too."""
    for verdict in sorted(verdicts, key=lambda verdict: verdict.answer == "invalid"):  # violations last, so they win
        if verdict.answer == "unknown" or choose_lattice([verdict]) is not ISOLATION:
            continue
        for level, answer in verdict.guarantees.items():
            if answer == "valid":
                yield level, _HELD
            elif answer == "invalid":
                yield level, LevelState("broken", IMPLIED)
            else:
                yield level, LevelState("held", "nothing found")
        for anomaly in verdict.anomalies:
            yield anomaly.guarantee, LevelState("broken", anomaly.name)
