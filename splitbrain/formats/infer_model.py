"""Guesses the model of a history whose header names none, from its functions and the shapes of their values.

    >>> from splitbrain.history.op import Op
    >>> guess_model([Op(f="enqueue", value=1), Op(f="dequeue")]).model
    'queue'
    >>> guess_model([Op(f="add", value=1), Op(type="ok", f="read", value=1)]).candidates
    ('counter', 'counter-bounds', 'eventual-counter')

A wrong model would cause false positives. So if the history is ambiguous, there are only candidates.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence, Set
from typing import Any, Final, NamedTuple

from splitbrain.history.functions import find_first_micro_ops
from splitbrain.history.op import NEMESIS, Op

DRAIN: Final = "drain"
"""The operation that removes all remaining elements of a queue; see `drains`."""
KAFKA_KEYS: Final = ("k0", "k1", "k2", "k3")
"""The logs that the workload `kafka` uses. A system must have one partition for each."""
EVENTUAL_MODELS: Final = ("eventual-set", "eventual-counter")
_SETS: Final = ("set-full", "set-final", "eventual-set")
_COUNTERS: Final = ("counter", "counter-bounds", "eventual-counter")
_LOGS: Final = "send poll txn assign subscribe drain commit committed"
_BY_FUNCTIONS: Final = (
    # required functions, optional functions, model
    ("txn", "", "transactions"),
    ("cas", "read write", "cas-register"),
    ("write", "read", "register"),
    ("put", "get append delete cas", "kv"),
    ("append get", "put delete cas", "kv"),
    ("cas get", "delete", "kv"),
    ("enqueue", "dequeue", "queue"),
    ("enqueue drain", "dequeue", "total-queue"),
    ("push", "pop", "stack"),
    ("acquire", "release", "mutex"),
    ("add contains", "remove read", "set"),
    ("add remove", "contains read", "set"),
    ("send", _LOGS, "kafka"),
    ("poll", _LOGS, "kafka"),
    ("watch events", "put delete txn compact read-at", "watch"),
    ("increment", "read", "counter"),
    ("generate", "", "unique-ids"),
    ("transfer", "read", "bank"),
)
_STORES_AND_RETURNS: Final = {
    "register": ("write", "read"),
    "cas-register": ("write", "read"),
    "kv": ("put", "get"),
    "queue": ("enqueue", "dequeue"),
    "stack": ("push", "pop"),
}
"""For the models that give back a value as it was stored: the function that stores, and the one that returns."""
_SINGLE: Final = "single values"
_LISTS: Final = "lists"
_OBJECTS: Final = "objects"
_SHAPES: Final = {int: _SINGLE, float: _SINGLE, str: _SINGLE, bool: _SINGLE, list: _LISTS, dict: _OBJECTS}

Types = defaultdict[tuple[str, str], set[type]]
"""The Python types of the values, by function and type of event. Null and missing values are left out."""


class Guess(NamedTuple):
    """The models that a history may have.

    Attributes:
        candidates: Empty if no model has its functions.
        ambiguity: Why none is chosen, as a clause; "" if there is exactly one, or none at all.
        is_ranked: Whether one of the candidates is certainly meant, and the first guarantees all that the others do.
    """

    candidates: tuple[str, ...] = ()
    ambiguity: str = ""
    is_ranked: bool = False

    @property
    def model(self) -> str:
        """The model, or "" if the history is ambiguous."""
        return self.candidates[0] if self.candidates and not self.ambiguity else ""


def guess_model(events: Sequence[Op], preferred: Sequence[str] = ()) -> Guess:
    """Guess the model of a history.

    Args:
        events: All events, or an example of each combination of function, type and shape of value.
        preferred: Models that something else suggests. One is chosen only if it fits the events.
    """
    types: Types = defaultdict(set)
    functions = set()
    combinations = {(event.f, event.type, type(event.value)) for event in events if event.process != NEMESIS}
    for f, kind, value_type in combinations:
        functions.add(f)
        if value_type in _SHAPES:
            types[f, kind].add(value_type)
    if functions - {"read"} == {"add"}:
        return _guess_set_or_counter(events, types, preferred)
    if functions == {"append", "read"}:
        return Guess(("list", "transactions"), "several models have append and read", is_ranked=True)
    model = _find_by_functions(functions)
    match model:
        case "transactions":
            return _guess_transactions(events)
        case "counter" if any(event.final for event in events):
            if types["increment", "ok"] and "eventual-counter" not in preferred:
                ambiguity = "its increments return values, but its reads are final"
                return Guess(("counter", "eventual-counter"), ambiguity, is_ranked=True)
            return Guess(("eventual-counter",))
        case "counter" if "read" in functions:
            return _choose_preferred(_COUNTERS, preferred)
        case "kv" if _has_only_some_keys(events):
            return Guess(("kv",), "only some operations have a key, so the others may have it as their value")
        case "queue" if "total-queue" in preferred:
            return Guess(("total-queue",))
        case "mutex" if any(value_types - {bool} for value_types in types.values()):
            return Guess(("mutex", "lock"), "its values may be owners, tokens or the names of locks")
        case "bank" if any(_has_debt(event.value) for event in events if event.f == "read"):
            return Guess(("bank",), "a balance is negative, which some banks allow")
        case _ if model in _STORES_AND_RETURNS:
            return _compare_shapes(model, events, types)
        case "":
            return Guess()
    return Guess((model,))


def _has_only_some_keys(events: Sequence[Op]) -> bool:
    has_key = {event.key is not None for event in events if event.type == "invoke" and event.is_client()}
    return has_key == {True, False}


def _find_by_functions(functions: Set[str]) -> str:
    for required, optional, model in _BY_FUNCTIONS:
        if set(required.split()) <= functions <= {*required.split(), *optional.split()}:
            return model
    return ""


def _guess_set_or_counter(events: Sequence[Op], types: Types, preferred: Sequence[str]) -> Guess:
    """Tell a set from a counter by its reads. Only final reads or `preferred` show whether reads may lag."""
    results = types["read", "ok"]
    are_numbers = types["add", "invoke"] <= {int, float}
    candidates: tuple[str, ...] = ()
    if list in results or not results:
        candidates += _SETS
    if are_numbers and (results & {int, float} or not results):
        candidates += _COUNTERS
    prefers_bounds = "counter-bounds" in preferred and "counter-bounds" in candidates
    eventual = [model for model in candidates if model in EVENTUAL_MODELS]
    if len(eventual) == 1 and any(event.final for event in events) and not prefers_bounds:
        return Guess((eventual[0],))
    return _choose_preferred(candidates, preferred)


def _choose_preferred(candidates: tuple[str, ...], preferred: Sequence[str]) -> Guess:
    """Choose among models that differ only in how far reads may lag."""
    for model in preferred:
        if model in candidates:
            return Guess((model,))
    if not candidates:
        return Guess()
    return Guess(
        candidates, "the history does not say whether reads may lag", is_ranked=candidates in (_SETS, _COUNTERS)
    )


def _guess_transactions(events: Sequence[Op]) -> Guess:
    """Three models have a txn. The first transaction's micro-operations distinguish them."""
    micro_ops = find_first_micro_ops(events, ["txn"])
    if any(micro_op[0] in ("send", "poll") for micro_op in micro_ops):
        return Guess(("kafka",))
    if any(micro_op[0] in ("read", "write") for micro_op in micro_ops):
        return Guess(("multi-register",))
    return Guess(("transactions",))


def _has_debt(balances: Any) -> bool:
    return isinstance(balances, dict) and any(isinstance(amount, int) and amount < 0 for amount in balances.values())


def _compare_shapes(model: str, events: Sequence[Op], types: Types) -> Guess:
    """Choose a model that gives back what was stored, unless the values look as if they meant something else."""
    store, give_back = _STORES_AND_RETURNS[model]
    stored = {_SHAPES[value_type] for value_type in types[store, "invoke"] | types[store, "ok"]}
    returned = {_SHAPES[value_type] for value_type in types[give_back, "ok"]}
    if stored and returned and stored.isdisjoint(returned):
        stored_shapes = " and ".join(sorted(stored))
        returned_shapes = " and ".join(sorted(returned))
        ambiguity = f"its {store}s have {stored_shapes}, but its {give_back}s {returned_shapes}"
        if model == "register" and returned == {_LISTS}:
            return Guess((model, "comments"), ambiguity)
        return Guess((model,), ambiguity)
    if stored - {_SINGLE} and types[give_back, "invoke"]:
        return Guess((model,), f"a {give_back} is invoked with a value, so the values may contain keys")
    if model == "cas-register" and stored == {_LISTS}:
        changes = [event.value for event in events if event.f == "cas" and isinstance(event.value, list)]
        expected_values = [change[0] for change in changes if change]
        if any(isinstance(value, int | str) for value in expected_values):
            return Guess((model,), "a cas expects a single value where lists are written, so these may contain keys")
    return Guess((model,))
