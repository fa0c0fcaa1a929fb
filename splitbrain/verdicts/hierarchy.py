"""The hierarchy of guarantees: transactional isolation levels and single-object consistency models.

An isolation level is a strength (which anomalies it rules out) and an order that it must also respect: none, the
order of each session, or real time. One level implies another if it is at least as strong and respects at least as
strict an order. Strongest first, the strengths are:

    serializable → snapshot-isolation → parallel-snapshot-isolation → causal-cerone → read-atomic
                 → monotonic-atomic-view → read-committed → read-uncommitted

These are Elle's names, for the levels of Adya (2000), Bailis et al. (VLDB 2014), and Cerone, Bernardi and Gotsman
(CONCUR 2015). None of them implies an order: even a `serializable` system may forget what a session did before.
The prefix `strong-session-` adds the order of sessions, and `strong-` adds real time.

Biswas and Enea (OOPSLA 2019), and after them dbcop and AWDIT, make sessions a part of every level. Their read committed
is `monotonic-read-committed` here, their read atomic is `strong-session-read-atomic`, and their causal is `causal`.

Repeatable read is serializability that allows phantoms. The two differ only where transactions read ranges or
predicates, so it is checked on request and is not one of `LEVELS`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

TRANSACTIONS: Final = "transactions"
"""The guarantee that transactions satisfy the requested isolation level."""
EVENTUAL: Final = "eventual"
AT_LEAST_ONCE: Final = "at-least-once"
"""The guarantee that a queue delivers every acknowledged element, perhaps several times and in any order."""
EXACTLY_ONCE: Final = "exactly-once"
OF_SNAPSHOTS: Final = frozenset({"bank", "long-fork"})
"""The guarantees that follow from snapshot isolation."""
CONVERGENCE: Final = "convergence"
"""The guarantee that replicas which have caught up hold the same data."""

# ── isolation levels ─────────────────────────────────────────────────────────────────────────────────────────────────

# The orders, and then the strengths, weakest first.
NO_ORDER = 0
SESSION = 1
REAL_TIME = 2
UNCOMMITTED, COMMITTED, MONOTONIC, ATOMIC, CAUSAL, PARALLEL, SNAPSHOT, SERIAL = range(8)


@dataclass(frozen=True)
class Level:
    """An isolation level: which anomalies it rules out (`strength`), and which `order` it respects."""

    name: str
    strength: int
    order: int
    allows_phantoms: bool = False

    def implies(self, other: Level) -> bool:
        """Whether every history that satisfies this level also satisfies the other."""
        if self.allows_phantoms and not other.allows_phantoms and other.strength > COMMITTED:
            return False
        return self.strength >= other.strength and self.order >= other.order


LEVELS: Final = (
    Level("read-uncommitted", UNCOMMITTED, NO_ORDER),
    Level("strong-session-read-uncommitted", UNCOMMITTED, SESSION),
    Level("strong-read-uncommitted", UNCOMMITTED, REAL_TIME),
    Level("read-committed", COMMITTED, NO_ORDER),
    Level("strong-session-read-committed", COMMITTED, SESSION),
    Level("strong-read-committed", COMMITTED, REAL_TIME),
    Level("monotonic-atomic-view", MONOTONIC, NO_ORDER),
    Level("monotonic-read-committed", MONOTONIC, SESSION),
    Level("read-atomic", ATOMIC, NO_ORDER),
    Level("strong-session-read-atomic", ATOMIC, SESSION),
    Level("causal-cerone", CAUSAL, NO_ORDER),
    Level("causal", CAUSAL, SESSION),
    Level("parallel-snapshot-isolation", PARALLEL, NO_ORDER),
    Level("strong-session-parallel-snapshot-isolation", PARALLEL, SESSION),
    Level("snapshot-isolation", SNAPSHOT, NO_ORDER),
    Level("strong-session-snapshot-isolation", SNAPSHOT, SESSION),
    Level("strong-snapshot-isolation", SNAPSHOT, REAL_TIME),
    Level("serializable", SERIAL, NO_ORDER),
    Level("strong-session-serializable", SERIAL, SESSION),
    Level("strict-serializable", SERIAL, REAL_TIME),
)
"""Weakest first: no level comes before one that it implies."""
BY_NAME: Final = {level.name: level for level in LEVELS}
REPEATABLE: Final = (
    Level("repeatable-read", SERIAL, NO_ORDER, allows_phantoms=True),
    Level("strong-session-repeatable-read", SERIAL, SESSION, allows_phantoms=True),
    Level("strong-repeatable-read", SERIAL, REAL_TIME, allows_phantoms=True),
)
_CHECKED: Final = {level.name: level for level in (*LEVELS, *REPEATABLE)}
SYNONYMS: Final = {
    "strong-session-monotonic-atomic-view": "monotonic-read-committed",
    "strong-session-causal": "causal",
    "strong-session-causal-cerone": "causal",
    "consistent-view": "parallel-snapshot-isolation",
    "strong-session-consistent-view": "strong-session-parallel-snapshot-isolation",
    "conflict-serializable": "serializable",
    "strong-serializable": "strict-serializable",
    "PL-1": "read-uncommitted",
    "strong-session-PL-1": "strong-session-read-uncommitted",
    "strong-PL-1": "strong-read-uncommitted",
    "PL-2": "read-committed",
    "strong-session-PL-2": "strong-session-read-committed",
    "strong-PL-2": "strong-read-committed",
    "PL-2+": "parallel-snapshot-isolation",
    "PL-2.99": "repeatable-read",
    "PL-SI": "snapshot-isolation",
    "PL-3": "serializable",
    "PL-SS": "strict-serializable",
}
NEXT_WEAKER: Final = {
    "cursor-stability": "read-committed",
    "monotonic-view": "read-committed",
    "monotonic-snapshot-read": "read-committed",
    "update-atomic": "read-atomic",
    "ROLA": "read-atomic",
    "prefix": "causal-cerone",
    "forward-consistent-view": "consistent-view",
    "update-serializable": "consistent-view",
    "view-serializable": "serializable",
    "session-serializable": "serializable",
}
"""Elle's levels that no checker here decides, each with the strongest decidable level that it implies."""
STRICT: Final = BY_NAME["strict-serializable"]
STRONG_SESSION: Final = BY_NAME["strong-session-serializable"]


def level_of(names: str | Iterable[str]) -> Level | None:
    """Return the level for the first known name or synonym, or None."""
    if isinstance(names, str):
        names = [names]
    for name in names:
        level = _CHECKED.get(SYNONYMS.get(name, name))
        if level is not None:
            return level
    return None


def describe_unknown(name: str) -> str:
    """Explain why this level cannot be checked, and what to choose instead. The text has no full stop."""
    if name in NEXT_WEAKER:
        return f"splitbrain cannot decide the isolation level {name}; it implies {NEXT_WEAKER[name]}, so choose that"
    return f"there is no isolation level {name!r}; choose one of {', '.join(_CHECKED)}"


def get_level(strength: int, order: int) -> Level:
    """Return the weakest level that has at least this strength and this order."""
    return list_violated_levels(strength, order)[0]


def list_violated_levels(strength: int, order: int) -> list[Level]:
    """List the levels that an anomaly violates, given the weakest strength and order that rule it out."""
    return [level for level in LEVELS if level.strength >= strength and level.order >= order]


def select_weakest(levels: Iterable[Level]) -> list[Level]:
    """Keep the levels that imply none of the others."""
    given = list(levels)
    weakest_levels = []
    for level in given:
        if not any(level.implies(other) for other in given if other is not level):
            weakest_levels.append(level)
    return weakest_levels


def name_isolation_level(violated: Sequence[str]) -> str:
    """Name the isolation level among the guarantees that a transactional anomaly violates; else TRANSACTIONS."""
    if not OF_SNAPSHOTS.isdisjoint(violated):
        return "snapshot-isolation"
    if violated[0] == "causal":
        return "strong-session-causal"  # a synonym that cannot be taken for the guarantee of single objects
    return violated[0] if level_of(violated[0]) else TRANSACTIONS


def _list_next_weaker(level: Level) -> tuple[str, ...]:
    """Name the strongest of the other levels that a level implies."""
    weaker = [other for other in reversed(LEVELS) if other is not level and level.implies(other)]
    strongest = []
    for candidate in weaker:
        if not any(other.implies(candidate) for other in weaker if other is not candidate):
            strongest.append(candidate.name)
    return tuple(strongest)


# ── which guarantee implies which ────────────────────────────────────────────────────────────────────────────────────

Lattice = Mapping[str, tuple[str, ...]]
"""Guarantees, the strongest first, each with the next weaker ones that it implies."""

ISOLATION: Final[Lattice] = {level.name: _list_next_weaker(level) for level in reversed(LEVELS)}
OBJECTS: Final[Lattice] = {
    "durability": (),
    "linearizability": ("sequential",),
    "sequential": ("causal-convergent",),
    "causal-convergent": ("pram", "writes-follow-reads"),
    "pram": ("read-your-writes", "monotonic-reads", "monotonic-writes"),
    "read-your-writes": (),
    "monotonic-reads": (),
    "monotonic-writes": (),
    "writes-follow-reads": (),
}
OF_OBJECTS: Final = ("causal", *OBJECTS)
"""The guarantees of single objects. "causal" is also an isolation level, but means this in `--check`."""
OF_SESSIONS: Final = tuple(name for name in OF_OBJECTS if name not in ("durability", "linearizability"))
"""The guarantees that relate the operations of one client to each other."""
OF_LINEARIZABLE_OBJECTS: Final = ("append-only", "counter", "fenced-lock", "set-full", EXACTLY_ONCE, "unique-ids")
"""The guarantees of lists, counters and other objects that follow from their linearizability."""


def is_isolation_level(name: str) -> bool:
    """Whether a name in `--check` means an isolation level."""
    return name not in OF_OBJECTS and level_of(name) is not None


def list_implied(name: str) -> list[str]:
    """Return a guarantee and the weaker ones of single objects. Both kinds of causal consistency imply the same.

    >>> list_implied("pram")
    ['pram', 'read-your-writes', 'monotonic-reads', 'monotonic-writes']
    """
    if name == "causal":
        name = "causal-convergent"
    if name == EXACTLY_ONCE:
        return [EXACTLY_ONCE, AT_LEAST_ONCE]
    names = list(dict.fromkeys(_walk_down(name, OBJECTS)))
    if "causal-convergent" in names:
        names.append("causal")
    return names


def _walk_down(name: str, lattice: Lattice) -> Iterator[str]:
    """Yield a guarantee and all that it implies, some of them more than once."""
    yield name
    for weaker in lattice.get(name, ()):
        yield from _walk_down(weaker, lattice)


def find_covering(names: Sequence[str], guaranteed: Collection[str]) -> str | None:
    """Return the guarantee among the `guaranteed` ones that covers one of `names`; None if there is none.

    >>> find_covering(["counter"], {"linearizability", "durability"})
    'linearizability'
    """
    candidates = list(names)
    if TRANSACTIONS in names or not OF_SNAPSHOTS.isdisjoint(names):
        # Transactions that are linearizable as a whole are strictly serializable.
        candidates = [TRANSACTIONS, "linearizability"]
    elif "integrity" in names or "write-order" in names:
        candidates += ["read-your-writes", "monotonic-reads"]  # every session guarantee presumes these two
    elif CONVERGENCE in names:
        candidates += ["durability", EVENTUAL, *OF_OBJECTS, TRANSACTIONS]
    elif EVENTUAL in names:
        candidates.append("durability")  # followers that lag still converge, unless acknowledged writes are lost
    elif AT_LEAST_ONCE in names:
        candidates += [EXACTLY_ONCE, "linearizability"]
    elif any(name in OF_LINEARIZABLE_OBJECTS for name in names):
        candidates.append("linearizability")
    return next((name for name in candidates if name in guaranteed), None)


def is_only_presumed(guarantee: str, violated: Sequence[str]) -> bool:
    """Whether the `violated` guarantees need `guarantee` and more, so that they may be violated although it holds.

    A lock needs linearizability, but also leases and tokens.
    """
    return "fenced-lock" in violated and guarantee != "fenced-lock"


def find_tested(checked: Iterable[str], level: Level) -> tuple[set[str], set[str]]:
    """Return the guarantees and the isolation levels that a run tests, with all that these imply.

    Args:
        checked: The guarantees of its checkers.
        level: The isolation level at which it checks transactions.
    """
    guarantees: set[str] = set()
    levels: set[str] = set()
    for name in checked:
        if name == TRANSACTIONS:
            levels.update(_walk_down(level.name, ISOLATION))
            if level == STRICT:
                guarantees.update(list_implied("linearizability"))
        elif name in OF_LINEARIZABLE_OBJECTS:
            guarantees.update(list_implied(name))
            guarantees.update(list_implied("linearizability"))
        else:
            guarantees.update(list_implied(name))
    if "linearizability" in guarantees:
        guarantees.add(EVENTUAL)  # the final reads must show every acknowledged change
    if EVENTUAL in guarantees or AT_LEAST_ONCE in guarantees:
        guarantees.add("durability")
    return guarantees, levels


def is_tested_by(name: str, checked: Collection[str], level: str) -> bool:
    """Whether checking these guarantees, and transactions at this level ("" for the strongest), tests `name`."""
    if name in OF_SESSIONS:  # the checker of a stronger guarantee does not show that any read had an obligation
        return name in checked
    guarantees, levels = find_tested(checked, level_of(level) or STRICT)
    named_level = level_of(name)
    return name in guarantees if named_level is None else named_level.name in levels


# ── which workload tests which guarantee ─────────────────────────────────────────────────────────────────────────────

WORKLOADS: Final[Mapping[str, str | None]] = {
    TRANSACTIONS: "txn",
    AT_LEAST_ONCE: "queue",
    EXACTLY_ONCE: "queue",
    "bank": "bank",
    "long-fork": "long-fork",
    "append-only": "append",
    "counter": "counter",
    "counter-bounds": "counter",
    "fenced-lock": "lock",
    "set-full": "set",
    "set-final": "set",
    "log-consistency": "kafka",
    "offset-consistency": "kafka",
    "watch-consistency": "watch",
    "unique-ids": "ids",
    **dict.fromkeys([*OF_SESSIONS, "sessions"], "session"),  # only there do sessions move between replicas
    "linearizability": None,
    EVENTUAL: "set",
}
"""The workload that tests each guarantee; None for the default one. If several are checked, the first here decides."""


def choose_workload(names: Sequence[str]) -> str | None:
    """Return the workload that tests these guarantees best; None if the default workload does."""
    if any(map(is_isolation_level, names)):
        return "txn"
    for guarantee, workload in WORKLOADS.items():
        if guarantee in names:
            return workload
    return None


def format_options_to_test(name: str) -> str:
    """Return the options of a run that tests one guarantee."""
    return f"-w {choose_workload([name]) or 'register'} --check {name}"
