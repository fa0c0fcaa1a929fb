"""Works out which levels of consistency a run kept, which it broke, and which were not judged.

The levels form two lattices, one for single objects and one for transactions. Keeping a level implies keeping the
weaker ones, and breaking a level breaks the stronger ones. So a few verdicts decide many levels, and `find_undecided`
names those that are still worth judging.

    states = find_level_states(result.verdicts)
    states["causal-convergent"]      # LevelState("broken", "broken below")
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from splitbrain.harness.base.words import format_count, format_number
from splitbrain.harness.verdicts.verdict import Verdict, answers_by_guarantee, flatten_verdicts

State = Literal["held", "broken", "unknown"]
TRANSACTIONS: Final = "transactions"
"""The guarantee that transactions keep the isolation level that was asked for."""
IMPLIED: Final = "broken below"


class LatticeLevel(NamedTuple):
    """A level of consistency, and its place in the picture of its lattice.

    Attributes:
        name: the guarantee, as verdicts and anomalies name it.
        title, meaning: its display name and a short explanation.
        column, row: its position in the picture, with the strongest on top.
        implies: the next weaker levels.
    """

    name: str
    title: str
    meaning: str
    column: int
    row: int
    implies: tuple[str, ...] = ()


class LevelState(NamedTuple):
    """Whether a level held, with a note on how that is known."""

    state: State
    note: str = ""


OBJECTS: Final = (
    LatticeLevel("durability", "Durable", "what was acknowledged stays", column=0, row=0),
    LatticeLevel(
        "linearizability", "Linearizable", "as if there were only one copy", column=2, row=0, implies=("sequential",)
    ),
    LatticeLevel(
        "sequential",
        "Sequential",
        "one order that all clients agree on",
        column=2,
        row=1,
        implies=("causal-convergent",),
    ),
    LatticeLevel(
        "causal-convergent",
        "Causal",
        "no effect is seen before its cause",
        column=2,
        row=2,
        implies=("pram", "writes-follow-reads"),
    ),
    LatticeLevel(
        "pram",
        "PRAM",
        "each client’s work is seen in its order",
        column=1,
        row=3,
        implies=("read-your-writes", "monotonic-reads", "monotonic-writes"),
    ),
    LatticeLevel("read-your-writes", "Read your writes", "a client sees what it wrote", column=0, row=4),
    LatticeLevel("monotonic-reads", "Monotonic reads", "a client never goes back in time", column=1, row=4),
    LatticeLevel("monotonic-writes", "Monotonic writes", "a client’s writes keep their order", column=2, row=4),
    LatticeLevel("writes-follow-reads", "Writes follow reads", "an answer comes after its question", column=3, row=4),
)
ISOLATION: Final = (
    LatticeLevel(
        "strict-serializable",
        "Strict serializable",
        "one after another, in real time",
        column=2,
        row=0,
        implies=("strong-session-serializable", "strong-snapshot-isolation"),
    ),
    LatticeLevel(
        "strong-session-serializable",
        "Session serializable",
        "one after another, as each client did them",
        column=1,
        row=0,
        implies=("serializable", "strong-session-snapshot-isolation"),
    ),
    LatticeLevel(
        "serializable", "Serializable", "as if one after another", column=0, row=0, implies=("snapshot-isolation",)
    ),
    LatticeLevel(
        "strong-snapshot-isolation",
        "Strong snapshot",
        "snapshots in real time",
        column=2,
        row=1,
        implies=("strong-session-snapshot-isolation", "strong-read-committed"),
    ),
    LatticeLevel(
        "strong-session-snapshot-isolation",
        "Session snapshot",
        "snapshots that see the client’s own work",
        column=1,
        row=1,
        implies=("snapshot-isolation", "strong-session-parallel-snapshot-isolation"),
    ),
    LatticeLevel(
        "snapshot-isolation",
        "Snapshot isolation",
        "reads see one moment",
        column=0,
        row=1,
        implies=("parallel-snapshot-isolation",),
    ),
    LatticeLevel(
        "strong-session-parallel-snapshot-isolation",
        "Session parallel",
        "parallel snapshots that see the client’s own work",
        column=1,
        row=2,
        implies=("parallel-snapshot-isolation", "causal"),
    ),
    LatticeLevel(
        "parallel-snapshot-isolation",
        "Parallel snapshot",
        "snapshots that may differ in order",
        column=0,
        row=2,
        implies=("causal-cerone",),
    ),
    LatticeLevel(
        "causal",
        "Causal",
        "no effect is seen before its cause",
        column=1,
        row=3,
        implies=("causal-cerone", "strong-session-read-atomic"),
    ),
    LatticeLevel(
        "causal-cerone",
        "Causal by reads",
        "what a writer had read is seen too",
        column=0,
        row=3,
        implies=("read-atomic",),
    ),
    LatticeLevel(
        "strong-session-read-atomic",
        "Session read atomic",
        "whole transactions, and the client’s own work",
        column=1,
        row=4,
        implies=("read-atomic", "monotonic-read-committed"),
    ),
    LatticeLevel(
        "read-atomic",
        "Read atomic",
        "no transaction is seen in part",
        column=0,
        row=4,
        implies=("monotonic-atomic-view",),
    ),
    LatticeLevel(
        "monotonic-read-committed",
        "Monotonic committed",
        "a monotonic view, and commits in each client’s order",
        column=1,
        row=5,
        implies=("monotonic-atomic-view", "strong-session-read-committed"),
    ),
    LatticeLevel(
        "monotonic-atomic-view",
        "Monotonic view",
        "a transaction that was seen stays seen",
        column=0,
        row=5,
        implies=("read-committed",),
    ),
    LatticeLevel(
        "strong-read-committed",
        "Strong committed",
        "commits in real time",
        column=2,
        row=6,
        implies=("strong-session-read-committed", "strong-read-uncommitted"),
    ),
    LatticeLevel(
        "strong-session-read-committed",
        "Session committed",
        "commits in each client’s order",
        column=1,
        row=6,
        implies=("read-committed", "strong-session-read-uncommitted"),
    ),
    LatticeLevel(
        "read-committed", "Read committed", "nothing unfinished is read", column=0, row=6, implies=("read-uncommitted",)
    ),
    LatticeLevel(
        "strong-read-uncommitted",
        "Strong uncommitted",
        "writes keep real time",
        column=2,
        row=7,
        implies=("strong-session-read-uncommitted",),
    ),
    LatticeLevel(
        "strong-session-read-uncommitted",
        "Session uncommitted",
        "writes keep each client’s order",
        column=1,
        row=7,
        implies=("read-uncommitted",),
    ),
    LatticeLevel("read-uncommitted", "Read uncommitted", "writes keep one order", column=0, row=7),
)


_BELOW_LINEARIZABILITY: Final = tuple(level.name for level in OBJECTS if level.row > 0)
"""The strongest comes first."""
_HELD: Final = LevelState("held", "held")


def choose_lattice(verdicts: Sequence[Verdict]) -> tuple[LatticeLevel, ...]:
    """Return the lattice that these verdicts belong to: ISOLATION, OBJECTS, or () for others, such as a queue's."""
    guarantees = set(answers_by_guarantee(verdicts))
    only_of_transactions = {TRANSACTIONS, *(level.name for level in ISOLATION)} - {
        "causal"
    }  # objects can be causal too
    if guarantees & only_of_transactions:
        return ISOLATION
    if guarantees & {"linearizability", *_BELOW_LINEARIZABILITY}:
        return OBJECTS
    return ()


def find_level_states(verdicts: Sequence[Verdict]) -> dict[str, LevelState]:
    """Return what is known of each level of the verdicts' lattice, from the verdicts and from what the levels imply."""
    levels = choose_lattice(verdicts)
    states = {level.name: LevelState("unknown", "not judged") for level in levels}
    if levels is ISOLATION:
        states.update(_list_isolation_states(verdicts))
    else:
        states.update(_list_object_states(verdicts))
    broken_by_shared_order = _find_broken_by_shared_order(verdicts) if levels is OBJECTS else set()
    if broken_by_shared_order and states["linearizability"].state == "unknown":
        states["linearizability"] = LevelState("broken", IMPLIED)

    # Go from weak to strong: a level is broken if one that it implies is.
    for level in reversed(levels):
        broken_below = {weaker for weaker in level.implies if states[weaker].state == "broken"}
        if states[level.name].state != "broken" and broken_below - broken_by_shared_order:
            states[level.name] = LevelState("broken", IMPLIED)
        elif states[level.name].state == "held":
            states |= dict.fromkeys(broken_below, LevelState("broken", "by a stricter order"))

    # Go from strong to weak: a level held if one that implies it did.
    for level in levels:
        if states[level.name].state == "held":
            for weaker in level.implies:
                if states[weaker].state == "unknown":
                    states[weaker] = _HELD
    return {level.name: states[level.name] for level in levels}


def find_weakest_broken(verdicts: Sequence[Verdict]) -> list[str]:
    """Return the broken levels that imply no other broken one."""
    broken = {name for name, known in find_level_states(verdicts).items() if known.state == "broken"}
    broken.discard("durability")  # it is neither weaker nor stronger than the others
    levels = choose_lattice(verdicts)
    return [level.name for level in levels if level.name in broken and broken.isdisjoint(level.implies)]


def list_broken_promises(verdicts: Sequence[Verdict]) -> list[str]:
    """Return the broken guarantees that a system can promise. It promises TRANSACTIONS as a whole, not each level."""
    broken = []
    for verdict in verdicts:
        answers = answers_by_guarantee([verdict])
        names = [TRANSACTIONS] if TRANSACTIONS in answers else list(answers)
        broken += [name for name in names if answers[name] == "invalid"]
    return list(dict.fromkeys(broken))


def find_undecided(states: Mapping[str, LevelState]) -> Iterator[str]:
    """Yield the levels of objects that a checker of their own could still decide, the weakest first."""
    for name in reversed(_BELOW_LINEARIZABILITY):
        if name in states and states[name].state == "unknown":
            yield name


def _find_broken_by_shared_order(verdicts: Sequence[Verdict]) -> set[str]:
    """Return the session guarantees that were judged by one order of writes for all sessions, in a check that failed.

    The levels above ask less of that order, and may still hold. If p0 writes 1, then p1 writes 2, and p2 reads 2 and 1,
    reads are not monotonic in real time, yet the history is sequentially consistent.
    """
    failed = [verdict for verdict in flatten_verdicts(verdicts) if verdict.answer == "invalid" and verdict.shared_order]
    return set(answers_by_guarantee(failed)) - {"causal-convergent"}


def _list_object_states(verdicts: Sequence[Verdict]) -> Iterator[tuple[str, LevelState]]:
    """Yield the state of each level that has a verdict of its own. If it has several, the last one yielded counts."""
    for verdict in flatten_verdicts(verdicts[::-1]):
        for guarantee, answer in verdict.guarantees.items():
            if answer == "unknown":
                yield guarantee, LevelState("unknown", "not decided")
            elif answer == "valid":
                yield guarantee, _HELD
            else:
                yield guarantee, LevelState("broken", _describe_damage(verdict))


def _describe_damage(verdict: Verdict) -> str:
    """Say how badly a level is broken, in a few words that fit into its box."""
    counts = verdict.counts
    if verdict.per_key:
        return f"{counts.get('anomalies', 1)} of {counts.get('keys', 1)} keys"
    if not counts:
        if verdict.anomalies:
            return format_count(len(verdict.anomalies), "anomaly", "anomalies")
        return "with another one"  # a session guarantee that would hold by itself
    anomalies = format_number(counts.get("anomalies", 0))
    if "acknowledged_writes" in counts:
        plus = "+" if counts.get("lost_is_lower_bound") else ""  # "at least" would not fit
        return f"{anomalies}{plus} of {format_number(counts['acknowledged_writes'])} writes"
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


def list_implied_levels(name: str, levels: Sequence[LatticeLevel] = ISOLATION) -> Iterator[str]:
    """Yield a level and all that it implies, some of them more than once."""
    yield name
    for level in levels:
        if level.name == name:
            for weaker in level.implies:
                yield from list_implied_levels(weaker, levels)
