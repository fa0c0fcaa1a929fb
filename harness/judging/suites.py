"""Chooses the checkers that judge a history of each model. They are called the model's suite.

    suite_of(Header(model="queue"))     # the checkers of a queue

A model can have several checkers, each with its own verdict: a queue is checked for order and for lost elements.
`--checkers` selects any registered checkers instead.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Final

from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.history import Header
from splitbrain.harness.history.validate import MODELS
from splitbrain.harness.plan import Plan

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.harness.promises import Promises

SESSION: Final = "session"
TOTAL_QUEUE: Final = "total-queue"
TRANSACTIONS: Final = ("list-append", "rw-register", "transactions")


_MODEL_SUMMARIES: Final[Mapping[str, str]] = {
    SESSION: "one value by key, judged for the four session guarantees (--sessions): read, write, cas",
    "bank": "accounts whose balances keep their total: transfer, and read of all balances",
    "comments": "elements are written one by one, a read shows all of them: write, read",
    "counter-bounds": "a counter whose reads lie between the least and the most that it can be: add, read",
    "eventual-counter": "a counter whose reads may lag, and whose final reads have the sum: add, read",
    "eventual-set": "a set whose reads may lag, and whose final reads are complete on every node: add, read",
    "kafka": "logs by key: send, poll, txn, assign, subscribe, drain, commit, committed",
    "list": "elements are appended at the end, the whole is read, by key: append, read",
    "list-append": 'transactions over lists by key: txn of ["append", key, element], ["r", key, list]',
    "lock": "a lock whose fencing tokens must grow, by key: acquire, release",
    "long-fork": 'keys written once, read in groups: txn of ["w", key, value], ["r", key, value or null]',
    "rw-register": 'transactions over registers by key: txn of ["w", key, value], ["r", key, value]',
    "set-final": "elements are added, the final reads, or else the last one, show them all: add, read",
    "set-full": "elements are added, every read shows all that are there: add, read",
    TOTAL_QUEUE: "what was enqueued comes out, once, in any order: enqueue, dequeue, drain (a list)",
    "transactions": "transactions over lists or registers by key: txn, or a single read, write, append",
    "unique-ids": "ids are given out, each once: generate",
    "watch": "changes with revisions, and streams of them: put, delete, txn, compact, watch, events",
}
"""Summaries of the models that have their own checkers instead of linearizability."""


def create_checkers(names: Sequence[str]) -> list[Checker]:
    """Create the checkers that a user named, as in ["durability", "read-your-writes+monotonic-reads"].

    Several session guarantees become one checker, so that they share one order of writes.

    Raises:
        PlanError: There is no such checker.
    """
    checkers = []
    for name in names:
        checkers += [_create_registered(part) for part in name.split("+")]
    if len(checkers) < 2:
        return checkers
    from splitbrain.checkers.sessions.checker import merge_session_checkers

    return merge_session_checkers(checkers)


def _create_registered(name: str) -> Checker:
    from splitbrain.checkers.core.protocol import CheckerInfo

    checker: Checker = registry.load("checkers", name)()
    if not isinstance(getattr(checker, "info", None), CheckerInfo):
        raise PlanError(f"The checker {name!r} does not describe itself: give it `info = CheckerInfo({name!r})`.")
    return checker


def describe_checker(name: str) -> dict[str, str]:
    """Return the name, summary, role, cost and source of a checker. A broken plug-in has its error as its summary."""
    try:
        info = _create_registered(name).info
    except (PlanError, TypeError) as error:  # a TypeError if it needs arguments
        return {"name": name, "summary": str(error), "role": "", "cost": "", "source": ""}
    summary = registry.summary(registry.load("checkers", name))
    return {"name": name, "summary": summary, "role": info.role, "cost": info.cost, "source": info.source}


def _describe_model(name: str) -> dict[str, str]:
    """Return the name, summary, checkers, cost and source of a model."""
    infos = [checker.info for checker in suite_of(Header(model=name))]
    cost = infos[0].cost
    source = infos[0].source
    if name in registry.names("models"):
        model = registry.load("models", name)
        summary = model.summary
        cost = model.cost or cost
        source = model.source or source
    else:
        summary = _MODEL_SUMMARIES[name]
    checkers = ", ".join(info.name for info in infos)
    return {"name": name, "summary": summary, "checkers": checkers, "cost": cost, "source": source}


def describe_all() -> dict[str, list[dict[str, str]]]:
    """Return the rows of `check --list`, for every checker and model."""
    declared = registry.names("models")
    others = [name for name in list_models() if name not in declared]
    return {
        "checkers": [describe_checker(name) for name in registry.names("checkers")],
        "models": [_describe_model(name) for name in [*declared, *others]],
    }


_SUITES: Final[Mapping[str, str]] = {
    SESSION: "sessions:Sessions",
    "bank": "transactions.bank:Bank",
    "comments": "transactions.comments:Comments",
    "counter": "datatypes:LinearizableCounter",
    "counter-bounds": "datatypes.counter:CounterBounds",
    "eventual-counter": "eventual.checker:Eventual",
    "eventual-set": "eventual.checker:Eventual",
    "kafka": "delivery.kafka:LogConsistency",
    "list": "datatypes:AppendOnly",
    "lock": "datatypes:FencedLock",
    "long-fork": "transactions.long_fork:LongFork",
    "set": "datatypes:SetFull",
    "set-final": "datatypes.final_set:FinalSet",
    "set-full": "datatypes:SetFull",
    TOTAL_QUEUE: "datatypes:TotalQueue",
    "unique-ids": "datatypes.unique_ids:UniqueIds",
    "watch": "delivery.watch:WatchConsistency",
    **dict.fromkeys(TRANSACTIONS, "transactions:Transactions"),
}
"""The usual checker of each model, as "module:class" below `checkers/`. The default is linearizability."""

_REGISTERS: Final = ("cas-register", "register")
"""The most common models. Without real-time order, they are checked for sequential consistency."""


def _create_built_in(location: str) -> Checker:
    """Create a built-in checker from "module:class". This skips the registry, whose scan costs as much as a check."""
    module, _, class_name = location.partition(":")
    checker_class: type[Checker] = getattr(import_module(f"splitbrain.checkers.{module}"), class_name)
    return checker_class()


def _create_linearizability(header: Header) -> Checker:
    from splitbrain.checkers.linearizability import Linearizability

    return Linearizability(header.model)


def can_judge(checker: Checker, model: str) -> bool:
    """Whether a checker understands a model. A plug-in's model is trusted to fit."""
    return model not in MODELS or not checker.info.models or model in checker.info.models


def require_fit(checkers: Sequence[Checker], model: str, functions: Collection[str]) -> None:
    """Refuse checkers that are made for another kind of history. They would ignore its writes and blame its reads.

    Args:
        model, functions: The model of the history, and the functions that occur in it.

    Raises:
        PlanError: A checker does not support the model or one of the functions.
    """
    for checker in checkers:
        info = checker.info
        if not can_judge(checker, model):
            raise PlanError(f"The checker {info.name} cannot judge the model {model}, only {', '.join(info.models)}.")
        for function in info.unsupported:
            if function in functions:
                raise PlanError(f"The checker {info.name} cannot judge the operation {function}; linearizability can.")


def list_models() -> list[str]:
    """Return every name that a history's model may have, sorted."""
    return sorted({*_SUITES, *registry.names("models")})


def is_model(name: str) -> bool:
    """Whether this is the name of a model. The common ones are recognized without scanning the registry."""
    return name in _SUITES or name in (*_REGISTERS, "queue") or name in list_models()


def suite_of(header: Header, level: str = "", functions: Collection[str] = ()) -> list[Checker]:
    """Create the checkers of a history.

    Args:
        header: Names the model, which selects the checkers.
        level: The isolation level of transactions; "" for what the header says.
        functions: The functions that occur in the history.

    Raises:
        PlanError: There is no such level.
    """
    model = header.model
    if model in TRANSACTIONS and level:
        from splitbrain.checkers.transactions import Transactions
        from splitbrain.harness.verdicts.guarantees import describe_unknown, level_of

        if level_of(level) is None:
            raise PlanError(f"--level: {describe_unknown(level)}.")
        return [Transactions(level)]
    if model in _REGISTERS and header.order == "session":
        return [_create_built_in("sessions:Sequential")]
    if model == "kafka" and "committed" in functions:
        return [_create_built_in(_SUITES["kafka"]), _create_built_in("delivery.offsets:OffsetConsistency")]
    if model == "queue" and header.workload:
        # Our workloads drain their queues, so lost elements can be found. Other histories are only checked for order.
        return [_create_linearizability(header), _create_built_in(_SUITES[TOTAL_QUEUE])]

    # The special checkers know only sets that grow and are read whole, and counters that grow by one.
    is_general_set = model == "set" and not set(functions) <= {"add", "read"}
    is_general_counter = model == "counter" and "add" in functions
    if model not in _SUITES or is_general_set or is_general_counter:
        return [_create_linearizability(header)]
    return [_create_built_in(_SUITES[model])]


def judged_guarantees(workload: str, promises: Promises) -> tuple[str, ...]:
    """Return the promised guarantees that the checkers of the named workload judge."""
    plugin = registry.load("workloads", workload)
    options = {option.name: option.default for option in plugin.options}
    checkers = plugin.checkers(Plan(workload=workload, options=options))
    judged = {name for checker in checkers for name in checker.info.judged}
    return tuple(guarantee for guarantee in promises.guarantees if guarantee in judged)
