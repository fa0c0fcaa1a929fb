"""Translates other common shapes of balances and micro-operations into ours.

    >>> reshape_balances([20, 30]), reshape_balances([["a", 20]]), reshape_balances([{"id": 7, "balance": 20}])
    ({'0': 20, '1': 30}, {'a': 20}, {'7': 20})
    >>> reshape_micro_ops([{"op": "write", "key": "x", "value": 1}, ["get", "x", None]])
    [['w', 'x', 1], ['r', 'x', None]]

A value with a part that is not understood stays as it is, so validation rejects it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Set
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.formats.normalize import ArrangementError, name_transactions
from splitbrain.formats.validate import MODELS, WrittenEvent, is_pair
from splitbrain.history.scans import SCANS

_DECIMAL: Final = re.compile(r"-?\d+(\.\d+)?")
_MICRO_OPS: Final = {
    **dict.fromkeys(("r", "read", "get"), "r"),
    **dict.fromkeys(("w", "write", "put", "set"), "w"),
    "append": "append",
}
# For each usual name of a field, its position in our list.
_MICRO_OP_FIELDS: Final = {
    **dict.fromkeys(("f", "op", "operation", "type", "kind", "action", "func", "function"), 0),
    **dict.fromkeys(("key", "k"), 1),
    **dict.fromkeys(("value", "val", "v", "values", "element", "result"), 2),
}
_ACCOUNT_FIELDS: Final = {
    **dict.fromkeys(("account", "account_id", "accountid", "id", "name", "key"), 0),
    **dict.fromkeys(("balance", "amount", "value"), 1),
}


def translate(events: list[WrittenEvent], functions: Set[str], model: str) -> list[WrittenEvent]:
    """Reshape the values of a bank or of transactions. Other histories are returned unchanged."""
    if model == "bank" or (not model and "transfer" in functions):
        return [_translate_balances(event) if (event.f, event.type) == ("read", "ok") else event for event in events]
    may_be_transactions = model in ("", "multi-register") or MODELS.get(model) is MODELS["transactions"]
    if may_be_transactions and functions <= {"txn", ""} and _has_other_micro_ops(events, model):
        return name_transactions(
            [replace(event, value=reshape_micro_ops(event.value)) if event.is_client() else event for event in events]
        )
    return events


def _translate_balances(read: WrittenEvent) -> WrittenEvent:
    """Raises `ArrangementError` for a decimal, which the checker would report as a missing balance."""
    balances = reshape_balances(read.value)
    for balance in balances.values() if isinstance(balances, dict) else ():
        if isinstance(balance, float) or (isinstance(balance, str) and _DECIMAL.fullmatch(balance)):
            raise ArrangementError(read, f"the balance {balance!r} is not an integer; record balances in cents")
    return replace(read, value=balances)


def _has_other_micro_ops(events: list[WrittenEvent], model: str) -> bool:
    values = (event.value for event in events if type(event.value) is list and event.is_client())
    names = {str(step[0]) if type(step) is list and step else "" for value in values for step in value}
    is_multi_register = model in ("", "multi-register") and names <= {"read", "write"}
    return not is_multi_register and not names <= {"r", "w", "append", *SCANS}


def reshape_balances(value: Any) -> Any:
    """Turn a list of balances, or of accounts with their balances, into an object."""
    if not isinstance(value, list):
        return value
    if all(item is None or type(item) in (int, float) for item in value):
        return {str(account): balance for account, balance in enumerate(value)}
    pairs = [_to_list(item, _ACCOUNT_FIELDS) for item in value]
    balances = {str(pair[0]): pair[1] for pair in pairs if is_pair(pair)}
    return balances if len(balances) == len(value) else value


def reshape_micro_ops(value: Any) -> Any:
    """Write each micro-operation of a transaction as `[function, key, value]`, with our name for the function."""
    if not isinstance(value, list):
        return value
    steps = [_to_list(step, _MICRO_OP_FIELDS) for step in value]
    if not all(isinstance(step, list) and step for step in steps):
        return value
    return [[_MICRO_OPS.get(str(f).lower(), f), *rest] for f, *rest in steps]


def _to_list(item: Any, positions: Mapping[str, int]) -> Any:
    """Turn an object into a list, if each of its fields has a position of its own, and they leave no gap."""
    if not isinstance(item, dict):
        return item
    by_position = {positions.get(name.lower()): value for name, value in item.items()}
    if by_position.keys() != set(range(len(item))):
        return item
    return [by_position[position] for position in range(len(item))]
