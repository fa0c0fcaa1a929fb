"""Which levels of consistency a run kept, which it broke, and which were not judged.

Keeping a level implies keeping the weaker ones, and breaking a level breaks the stronger ones. So a few verdicts decide
many levels, and `undecided` names those that are still worth judging.

    states = states_of(result.verdicts)
    states["causal-convergent"]      Kept("broken", "broken below")
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from splitbrain.harness.history.verdict import Verdict, answers_by_guarantee, flat
from splitbrain.reports.text import format_count, format_number

State = Literal["held", "broken", "unknown"]
TRANSACTIONS: Final = "transactions"
"""The guarantee that transactions keep the isolation level that was asked for."""
IMPLIED: Final = "broken below"


class LatticeLevel(NamedTuple):
    """One level.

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


class Kept(NamedTuple):
    """Whether a level held, with a note on how that is known."""

    state: State
    note: str = ""


OBJECTS: Final = (
    LatticeLevel("durability", "Durable", "what was acknowledged stays", 0, 0),
    LatticeLevel("linearizability", "Linearizable", "as if there were only one copy", 2, 0, ("sequential",)),
    LatticeLevel("sequential", "Sequential", "one order that all clients agree on", 2, 1, ("causal-convergent",)),
    LatticeLevel(
        "causal-convergent", "Causal", "no effect is seen before its cause", 2, 2, ("pram", "writes-follow-reads")
    ),
    LatticeLevel(
        "pram",
        "PRAM",
        "each client’s work is seen in its order",
        1,
        3,
        ("read-your-writes", "monotonic-reads", "monotonic-writes"),
    ),
    LatticeLevel("read-your-writes", "Read your writes", "a client sees what it wrote", 0, 4),
    LatticeLevel("monotonic-reads", "Monotonic reads", "a client never goes back in time", 1, 4),
    LatticeLevel("monotonic-writes", "Monotonic writes", "a client’s writes keep their order", 2, 4),
    LatticeLevel("writes-follow-reads", "Writes follow reads", "an answer comes after its question", 3, 4),
)
ISOLATION: Final = (
    LatticeLevel(
        "strict-serializable",
        "Strict serializable",
        "one after another, in real time",
        2,
        0,
        ("strong-session-serializable", "strong-snapshot-isolation"),
    ),
    LatticeLevel(
        "strong-session-serializable",
        "Session serializable",
        "one after another, as each client did them",
        1,
        0,
        ("serializable", "strong-session-snapshot-isolation"),
    ),
    LatticeLevel("serializable", "Serializable", "as if one after another", 0, 0, ("snapshot-isolation",)),
    LatticeLevel(
        "strong-snapshot-isolation",
        "Strong snapshot",
        "snapshots in real time",
        2,
        1,
        ("strong-session-snapshot-isolation", "strong-read-committed"),
    ),
    LatticeLevel(
        "strong-session-snapshot-isolation",
        "Session snapshot",
        "snapshots that see the client’s own work",
        1,
        1,
        ("snapshot-isolation", "strong-session-parallel-snapshot-isolation"),
    ),
    LatticeLevel(
        "snapshot-isolation", "Snapshot isolation", "reads see one moment", 0, 1, ("parallel-snapshot-isolation",)
    ),
    LatticeLevel(
        "strong-session-parallel-snapshot-isolation",
        "Session parallel",
        "parallel snapshots that see the client’s own work",
        1,
        2,
        ("parallel-snapshot-isolation", "causal"),
    ),
    LatticeLevel(
        "parallel-snapshot-isolation",
        "Parallel snapshot",
        "snapshots that may differ in order",
        0,
        2,
        ("causal-cerone",),
    ),
    LatticeLevel(
        "causal",
        "Causal",
        "no effect is seen before its cause",
        1,
        3,
        ("causal-cerone", "strong-session-read-atomic"),
    ),
    LatticeLevel("causal-cerone", "Causal by reads", "what a writer had read is seen too", 0, 3, ("read-atomic",)),
    LatticeLevel(
        "strong-session-read-atomic",
        "Session read atomic",
        "whole transactions, and the client’s own work",
        1,
        4,
        ("read-atomic", "monotonic-read-committed"),
    ),
    LatticeLevel("read-atomic", "Read atomic", "no transaction is seen in part", 0, 4, ("monotonic-atomic-view",)),
    LatticeLevel(
        "monotonic-read-committed",
        "Monotonic committed",
        "a monotonic view, and commits in each client’s order",
        1,
        5,
        ("monotonic-atomic-view", "strong-session-read-committed"),
    ),
    LatticeLevel(
        "monotonic-atomic-view",
        "Monotonic view",
        "a transaction that was seen stays seen",
        0,
        5,
        ("read-committed",),
    ),
    LatticeLevel(
        "strong-read-committed",
        "Strong committed",
        "commits in real time",
        2,
        6,
        ("strong-session-read-committed", "strong-read-uncommitted"),
    ),
    LatticeLevel(
        "strong-session-read-committed",
        "Session committed",
        "commits in each client’s order",
        1,
        6,
        ("read-committed", "strong-session-read-uncommitted"),
    ),
    LatticeLevel("read-committed", "Read committed", "nothing unfinished is read", 0, 6, ("read-uncommitted",)),
    LatticeLevel(
        "strong-read-uncommitted",
        "Strong uncommitted",
        "writes keep real time",
        2,
        7,
        ("strong-session-read-uncommitted",),
    ),
    LatticeLevel(
        "strong-session-read-uncommitted",
        "Session uncommitted",
        "writes keep each client’s order",
        1,
        7,
        ("read-uncommitted",),
    ),
    LatticeLevel("read-uncommitted", "Read uncommitted", "writes keep one order", 0, 7),
)


def levels_for(verdicts: Sequence[Verdict]) -> tuple[LatticeLevel, ...]:
    """Return the hierarchy of levels that these verdicts belong to; empty for others, such as a queue's."""
    names = set(answers_by_guarantee(verdicts))
    # Objects can be causal too.
    if names & {TRANSACTIONS, *(level.name for level in ISOLATION)} - {"causal"}:
        return ISOLATION
    return OBJECTS if names & {"linearizability", *(level.name for level in OBJECTS[2:])} else ()


def find_level_states(verdicts: Sequence[Verdict]) -> dict[str, Kept]:
    """What is known of each level, from the verdicts and from what the levels imply."""
    levels = levels_for(verdicts)
    judged = _isolation_states(verdicts) if levels is ISOLATION else _object_states(verdicts)
    known = dict.fromkeys((level.name for level in levels), Kept("unknown", "not judged")) | dict(judged)
    stricter = _broken_by_one_order(verdicts) if levels is OBJECTS else set()
    if stricter and known["linearizability"].state == "unknown":
        known["linearizability"] = Kept("broken", IMPLIED)
    for level in reversed(levels):  # weakest first, so that a broken level propagates upwards
        broken = {weaker for weaker in level.implies if known[weaker].state == "broken"}
        if known[level.name].state != "broken" and broken - stricter:
            known[level.name] = Kept("broken", IMPLIED)
        elif known[level.name].state == "held":
            known |= dict.fromkeys(broken, Kept("broken", "by a stricter order"))
    for level in levels:
        if known[level.name].state == "held":
            for weaker in level.implies:
                if known[weaker].state == "unknown":
                    known[weaker] = Kept("held", "held")
    return {level.name: known[level.name] for level in levels}


def find_weakest_broken(verdicts: Sequence[Verdict]) -> list[str]:
    """The broken levels that imply no other broken one. Durability is neither weaker nor stronger, and is left out."""
    broken = {name for name, kept in find_level_states(verdicts).items() if kept.state == "broken"} - {"durability"}
    return [level.name for level in levels_for(verdicts) if level.name in broken and broken.isdisjoint(level.implies)]


def broken_promises(verdicts: Sequence[Verdict]) -> list[str]:
    """The broken guarantees that a system can promise. It promises TRANSACTIONS as a whole, not each level."""
    broken = []
    for verdict in verdicts:
        answers = answers_by_guarantee([verdict])
        names = [TRANSACTIONS] if TRANSACTIONS in answers else list(answers)
        broken += [name for name in names if answers[name] == "invalid"]
    return list(dict.fromkeys(broken))


def find_undecided(states: Mapping[str, Kept]) -> Iterator[str]:
    """Levels that a checker of their own could decide, the weakest first."""
    yield from (
        level.name for level in reversed(OBJECTS[2:]) if states.get(level.name, Kept("held")).state == "unknown"
    )


def _broken_by_one_order(verdicts: Sequence[Verdict]) -> set[str]:
    """The session guarantees that were judged by one order of writes for all sessions, in a check that failed.

    The levels above ask less of that order, and may still hold. If p0 writes 1, then p1 writes 2, and p2 reads 2 and 1,
    reads are not monotonic in real time, yet the history is sequentially consistent.
    """
    failed = [verdict for verdict in flat(verdicts) if verdict.answer == "invalid" and verdict.shared_order]
    return set(answers_by_guarantee(failed)) - {"causal-convergent"}


def _object_states(verdicts: Sequence[Verdict]) -> Iterator[tuple[str, Kept]]:
    """Yield the state of each level that has a verdict of its own. Its first verdict comes last, and so counts."""
    for verdict in flat(verdicts[::-1]):
        for guarantee, answer in verdict.guarantees.items():
            if answer == "unknown":
                yield guarantee, Kept("unknown", "not decided")
            elif answer == "valid":
                yield guarantee, Kept("held", "held")
            else:
                yield guarantee, Kept("broken", _describe_damage(verdict))


def _describe_damage(verdict: Verdict) -> str:
    counts = verdict.counts
    if verdict.per_key:
        return f"{counts.get('anomalies', 1)} of {counts.get('keys', 1)} keys"
    if "acknowledged_writes" in counts:
        share = _format_share(counts, "acknowledged_writes", "writes")
        return share.replace(" ", "+ ", 1) if counts.get("lost_is_lower_bound") else share  # "at least" would not fit
    if not counts:
        # Without anomalies, it is a session guarantee that would hold by itself.
        return format_count(len(verdict.anomalies), "anomaly", "anomalies") if verdict.anomalies else "with another one"
    return _format_share(counts, "reads", "reads")


def _format_share(counts: Mapping[str, int], total: str, noun: str) -> str:
    anomalies = format_number(counts.get("anomalies", 0))
    return f"{anomalies} of {format_number(counts[total])} {noun}" if total in counts else f"{anomalies} {noun}"


def _isolation_states(verdicts: Iterable[Verdict]) -> Iterator[tuple[str, Kept]]:
    """Yield the states of the isolation levels. After a violation, the checker has tested the weaker levels too."""
    for verdict in sorted(verdicts, key=lambda verdict: verdict.answer == "invalid"):  # violations count
        if verdict.answer == "unknown" or levels_for([verdict]) is not ISOLATION:
            continue
        for level, answer in verdict.guarantees.items():
            if answer == "valid":
                yield level, Kept("held", "held")
            elif answer == "invalid":
                yield level, Kept("broken", IMPLIED)
            else:
                yield level, Kept("held", "nothing found")
        for anomaly in verdict.anomalies:
            yield anomaly.guarantee, Kept("broken", anomaly.name)


def implied_levels(name: str, levels: Sequence[LatticeLevel] = ISOLATION) -> Iterator[str]:
    """A level and all that it implies."""
    yield name
    for level in levels:
        if level.name == name:
            for weaker in level.implies:
                yield from implied_levels(weaker, levels)
