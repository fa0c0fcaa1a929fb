"""Which checkers judge a history of which model, what each costs, and where it comes from.

    suite_of(Header(model="queue"))    the checkers of a queue
    BOUNDS["linearizability"]          Bound("O(n log n) for unambiguous values; else search", "Gibbons, ...")

A model can have several checkers, each with its own verdict: a queue is checked for order and for lost elements.
`--checkers` selects any registered checkers instead.

In the costs, n is the number of operations, s the number of sessions, and k the largest number of concurrent
operations. "search" is exponential in k at worst, and is limited by the budget.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.history import Header
from splitbrain.harness.history.validate import MODELS
from splitbrain.harness.plan import Plan

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.matrix import Promises

SESSION: Final = "session"
TOTAL_QUEUE: Final = "total-queue"
TRANSACTIONS: Final = ("list-append", "rw-register", "transactions")


class Bound(NamedTuple):
    """What a checker costs, and its source."""

    cost: str
    source: str


BOUNDS: Final[Mapping[str, Bound]] = {
    "append-only": Bound("O(size of reads + n log n)", "nested reads and a sweep by rank"),
    "availability": Bound("O(n log n)", "outages and time to recover, per fault"),
    "bank": Bound("O(n)", "the bank test of Jepsen"),
    "causal": Bound("O(n s)", "Bouajjani, Enea, Guerraoui, Hamza, POPL 2017; AWDIT, PLDI 2025"),
    "causal-convergent": Bound("O(n s)", "Bouajjani, Enea, Guerraoui, Hamza, POPL 2017; AWDIT, PLDI 2025"),
    "comments": Bound("O(n log n)", "the comments test of Jepsen"),
    "counter": Bound("O(n log k)", "credits: increments are counted as late as they can be"),
    "counter-bounds": Bound("O(n)", "the counter test of Jepsen: necessary, not sufficient"),
    "coverage": Bound("O(n)", "whether a run tested anything; judges no guarantee"),
    "durability": Bound("O(n log n)", "acknowledged writes against final reads"),
    "fenced-lock": Bound("O(n log n)", "tokens that grow, sections that do not overlap"),
    "linearizability": Bound(
        "O(n log n) for unambiguous values; else search",
        "Gibbons, Korach, SIAM J. Comput. 1997; Lowe, CCPE 2017; Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025",
    ),
    "linearizable-mutex": Bound("O(n log n)", "sections as zones"),
    "linearizable-queue": Bound("O(n log n)", "Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025"),
    "linearizable-set": Bound("O(n)", "Abdulla et al., PLDI 2025"),
    "linearizable-stack": Bound("O(n log n) typical, O(n²) at worst", "Lee, Mathur, OOPSLA 2025"),
    "log-consistency": Bound("O(n log n)", "the analyses of Redpanda and Bufstream by Jepsen"),
    "log-pattern": Bound("O(bytes)", "a regular expression over node logs"),
    "long-fork": Bound("O(reads²) per group of keys", "the long fork test of Jepsen"),
    "monotonic-reads": Bound("O(n); by values O(n s)", "Terry et al., PDIS 1994; Viotti, Vukolić, CSUR 2016"),
    "monotonic-writes": Bound("O(n); by values O(n s)", "Terry et al., PDIS 1994"),
    "offset-consistency": Bound("as linearizability", "a register for each consumer group and log"),
    "pram": Bound("O(n s)", "read-your-writes, monotonic reads and monotonic writes; Brzeziński et al., PDP 2004"),
    "read-your-writes": Bound("O(n); by values O(n s)", "Terry et al., PDIS 1994"),
    "sequential": Bound("saturation O(n³); then search", "Zennou et al., CAV 2019"),
    "sessions": Bound("O(n log n) for most histories; else O(n s)", "Terry et al., PDIS 1994; AWDIT, PLDI 2025"),
    "set-final": Bound("O(n)", "the set test of Jepsen"),
    "set-full": Bound("O(size of reads)", "the set-full test of Jepsen, duplicates counted as they are"),
    "staleness": Bound("O(n log n)", "Golab, Li, Shah, PODC 2011; Golab et al., ICDCS 2014"),
    "statistics": Bound("O(n log n)", "counts, latencies, outages; judges nothing"),
    "token": Bound("O(n log n)", "what the node had against what the session had seen"),
    "total-queue": Bound("O(n)", "the total-queue test of Jepsen"),
    "transactions": Bound(
        "O(n) for lists; registers without reads before writes: search",
        "Adya 1999; Elle, VLDB 2020; Biswas, Enea, OOPSLA 2019; AWDIT, PLDI 2025",
    ),
    "unique-ids": Bound("O(n)", "the unique ids test of Jepsen"),
    "watch-consistency": Bound("O(n log n) per stream", "the watch guarantees of etcd"),
    "writes-follow-reads": Bound("O(n); by values O(n s)", "Terry et al., PDIS 1994"),
}


MODEL_BOUNDS: Final[Mapping[str, Bound]] = {
    "cas-register": Bound("O(n log n) for unambiguous values; else search", "Gibbons, Korach 1997; Lowe, CCPE 2017"),
    "counter": Bound("O(n log k) for adds of one amount; else search", "credits; Lee, Mathur 2025"),
    "fenced-lock": Bound("search; O(n log n) with the checker fenced-lock", "Lowe, CCPE 2017"),
    "grow-set": Bound("O(size of reads + n log n)", "nested reads and a sweep by rank"),
    "kv": Bound("key by key; search", "Horn, Kroening, FORTE 2015; Lowe, CCPE 2017"),
    "log": Bound("O(size of reads + n log n)", "nested reads and a sweep by rank"),
    "multi-register": Bound("search", "Lowe, CCPE 2017"),
    "mutex": Bound("O(n log n)", "sections as zones: Gibbons, Korach 1997"),
    "queue": Bound(
        "O(n log n) for unambiguous elements; else search", "Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025"
    ),
    "register": Bound("O(n log n) for unambiguous values; else search", "Gibbons, Korach, SIAM J. Comput. 1997"),
    "set": Bound("O(n) for elements added and removed once; else search", "Abdulla et al., PLDI 2025"),
    "stack": Bound("O(n log n) typical, O(n²) at worst; else search", "Lee, Mathur, OOPSLA 2025"),
}
"""What linearizability of a model costs; "search" is exponential in k at worst, and ends with the budget."""


_MODEL_SUMMARIES: Final[Mapping[str, str]] = {
    SESSION: "one value by key, judged for the four session guarantees (--sessions): read, write, cas",
    "bank": "accounts whose balances keep their total: transfer, and read of all balances",
    "comments": "elements are written one by one, a read shows all of them: write, read",
    "kafka": "logs by key: send, poll, txn, assign, subscribe, drain, commit, committed",
    "list": "elements are appended at the end, the whole is read, by key: append, read",
    "list-append": 'transactions over lists by key: txn of ["append", key, element], ["r", key, list]',
    "lock": "a lock whose fencing tokens must grow, by key: acquire, release",
    "long-fork": 'keys written once, read in groups: txn of ["w", key, value], ["r", key, value or null]',
    "rw-register": 'transactions over registers by key: txn of ["w", key, value], ["r", key, value]',
    "set-final": "elements are added, the last read shows them all: add, read",
    "set-full": "elements are added, every read shows all that are there: add, read",
    TOTAL_QUEUE: "what was enqueued comes out, once, in any order: enqueue, dequeue, drain (a list)",
    "transactions": "transactions over lists or registers by key: txn, or a single read, write, append",
    "unique-ids": "ids are given out, each once: generate",
    "watch": "changes with revisions, and streams of them: put, delete, txn, compact, watch, events",
}
"""Summaries of the models that have their own checkers instead of linearizability."""


def named(names: Sequence[str]) -> list[Any]:
    """Create checkers by name. Several session guarantees become one checker, so they share one order of writes.

    Raises:
        PlanError: there is no such checker.
    """
    from splitbrain.checkers.sessions import Sessions
    from splitbrain.checkers.sessions.definition import GUARANTEES

    parts = [part for name in names for part in name.split("+")]
    together = tuple(name for name in GUARANTEES if name in parts)
    if len(together) < 2:
        return [registry.load("checkers", name)() for name in names]
    others = [name for name in names if not {*name.split("+")} <= {*GUARANTEES}]
    return [Sessions(together), *(registry.load("checkers", name)() for name in others)]


BY_KEY: Final = frozenset({"linearizability"})
"""Checkers that judge each key independently, so that their work can be divided."""


def described() -> dict[str, list[dict[str, str]]]:
    """Return the rows of `--list`: name, summary, cost and source of every checker and model."""
    checkers = []
    for name in registry.names("checkers"):
        bound = BOUNDS.get(name, Bound("", ""))
        summary = registry.summary(registry.load("checkers", name))
        checkers.append({"name": name, "summary": summary, "cost": bound.cost, "source": bound.source})
    declared = registry.names("models")
    described_models = []
    for name in [*declared, *(name for name in models() if name not in declared)]:
        judges = [checker.name for checker in suite_of(Header(model=name))]
        known = name in declared
        bound = MODEL_BOUNDS.get(name, BOUNDS["linearizability"]) if known else BOUNDS[judges[0]]
        summary = registry.load("models", name).summary if known else _MODEL_SUMMARIES[name]
        row = {"name": name, "summary": summary, "checkers": ", ".join(judges), "cost": bound.cost}
        described_models.append({**row, "source": bound.source})
    return {"checkers": checkers, "models": described_models}


def _built_in(package: str, *names: str) -> Callable[[Header], list[Any]]:
    """Return a factory of built-in checkers. It skips the registry, whose scan takes as long as a small check."""
    return lambda _: [getattr(import_module(f"splitbrain.checkers.{package}"), name)() for name in names]


def _linearizable(header: Header) -> list[Any]:
    from splitbrain.checkers.linearizability import Linearizability

    return [Linearizability(header.model)]


def _queue(header: Header) -> list[Any]:
    """Our workloads drain their queues, so lost elements can be found. Other histories are only checked for order."""
    return [*_linearizable(header), *(_built_in("datatypes", "TotalQueue")(header) if header.workload else ())]


_SUITES: Final[Mapping[str, Callable[[Header], list[Any]]]] = {
    SESSION: _built_in("sessions", "Sessions"),
    "bank": _built_in("transactions.bank", "Bank"),
    "comments": _built_in("transactions.comments", "Comments"),
    "counter": _built_in("datatypes", "Counter"),
    "kafka": _built_in("delivery.kafka", "LogConsistency"),
    "list": _built_in("datatypes", "AppendOnly"),
    "lock": _built_in("datatypes", "FencedLock"),
    "long-fork": _built_in("transactions.long_fork", "LongFork"),
    "queue": _queue,
    "set": _built_in("datatypes", "SetFull"),
    "set-final": _built_in("datatypes.final_set", "FinalSet"),
    "set-full": _built_in("datatypes", "SetFull"),
    TOTAL_QUEUE: _built_in("datatypes", "TotalQueue"),
    "unique-ids": _built_in("datatypes.unique_ids", "UniqueIds"),
    "watch": _built_in("delivery.watch", "WatchConsistency"),
    **dict.fromkeys(TRANSACTIONS, _built_in("transactions", "Transactions")),
}
"""The checkers of each model. Models that are not listed are checked for linearizability."""

_REGISTERS: Final = ("cas-register", "register")
"""The most common models. Without real-time order, they are checked for sequential consistency."""


_MODELS_OF: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(
        (
            *("sessions", "read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads", "pram"),
            *("causal", "causal-convergent", "sequential", "durability", "staleness"),
        ),
        (*_REGISTERS, SESSION),
    ),
    **dict.fromkeys(("counter", "counter-bounds"), ("counter",)),
    **dict.fromkeys(("set-final", "set-full"), ("grow-set", "set", "set-final", "set-full")),
    "append-only": ("list", "log"),
    "bank": ("bank",),
    "comments": ("comments",),
    "transactions": (*TRANSACTIONS, *_REGISTERS, SESSION, "list", "log", "long-fork", "multi-register"),
}
"""The models that each checker of reads supports. With any other, it would ignore the writes and blame the reads."""
_SKIPPED: Final = {"set-final": "remove", "set-full": "remove", "transactions": "cas"}
"""The change that a checker would skip, although one of its models has it."""


def can_judge(checker: str, model: str) -> bool:
    """Whether a checker understands a model. A plug-in's checker or model is trusted to fit."""
    return model not in MODELS or model in _MODELS_OF.get(checker, (model,))


def require_fit(checkers: Sequence[str], model: str, functions: Collection[str]) -> None:
    """Refuse checkers that are made for another kind of history.

    Args:
        checkers: Their names, as in `--checkers`.
        model, functions: The model of the history, and the functions that occur in it.

    Raises:
        PlanError: A checker does not support the model or one of the functions.
    """
    for name in (part for checker in checkers for part in checker.split("+")):
        if not can_judge(name, model):
            raise PlanError(f"The checker {name} cannot judge the model {model}, only {', '.join(_MODELS_OF[name])}.")
        if name in _SKIPPED and _SKIPPED[name] in functions:
            raise PlanError(f"The checker {name} cannot judge the operation {_SKIPPED[name]}; linearizability can.")


def models() -> list[str]:
    """Every name that a history's model may have."""
    return sorted({*_SUITES, *registry.names("models")})


def is_model(name: str) -> bool:
    """Whether this is the name of a model."""
    return name in _SUITES or name in _REGISTERS or name in models()


def suite_of(header: Header, level: str = "", asked: Collection[str] = ()) -> list[Any]:
    """The checkers of a history.

    Args:
        header: Names the model, which selects the checkers.
        level: The isolation level of transactions; "" for what the header says.
        asked: The functions that occur in the history. A set with operations other than add and read, and a counter
            with arbitrary increments, need the general linearizability checker.

    Raises:
        PlanError: there is no such level.
    """
    if header.model in TRANSACTIONS and level:
        from splitbrain.checkers.transactions import Transactions
        from splitbrain.harness.history.levels import LEVELS, level_of

        if level_of(level) is None:
            raise PlanError(
                f"There is no isolation level {level!r}; wanted one of {', '.join(one.name for one in LEVELS)}."
            )
        return [Transactions(level)]
    if header.order == "session" and header.model in _REGISTERS:
        return _built_in("sessions", "Sequential")(header)
    if header.model == "kafka" and "committed" in asked:
        return [*_SUITES["kafka"](header), *_built_in("delivery.offsets", "OffsetConsistency")(header)]
    by_element = header.model == "set" and not {*asked} <= {"add", "read"}
    if by_element or (header.model == "counter" and "add" in asked):
        return _linearizable(header)
    return _SUITES.get(header.model, _linearizable)(header)


def judged_guarantees(workload: str, promises: Promises) -> tuple[str, ...]:
    """The guarantees that a workload's checkers judge."""
    loaded = registry.load("workloads", workload)
    options = {option.name: option.default for option in loaded.options}
    checkers = loaded.checkers(Plan(workload=workload, options=options))
    judged = {name for checker in checkers for name in (checker.name, *getattr(checker, "guarantees", ()))}
    return tuple(guarantee for guarantee in promises.guarantees if guarantee in judged)
