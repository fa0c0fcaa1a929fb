"""Scans: micro-operations that read a range of keys, or all keys whose value matches a predicate.

>>> rows = {"a": 1, "b": None, "c": 150, "e": 200}
>>> select_rows(["rr", ["a", "d"], None], rows)
{'a': 1, 'c': 150}
>>> select_rows(["rp", [">", 100], None], rows)
{'c': 150, 'e': 200}
"""

from __future__ import annotations

import operator
from collections.abc import Mapping, Sequence
from typing import Any, Final

SCANS: Final = ("rr", "rp")
WRITES: Final = ("w", "append")
COMPARISONS: Final = {"<": operator.lt, "<=": operator.le, "=": operator.eq, ">=": operator.ge, ">": operator.gt}


def list_queries(micro_ops: Any) -> list[Any]:
    """Return the queries of a transaction's scans, such as [["rr", ["a", "d"]]]."""
    return [micro_op[:2] for micro_op in micro_ops or () if micro_op[0] in SCANS]


def matches(predicate: Sequence[Any], value: Any) -> bool:
    """Whether a value matches a predicate such as [">", 100]. Only numbers can match."""
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    return is_number and bool(COMPARISONS[predicate[0]](value, predicate[1]))


def is_in_range(bounds: Sequence[Any], key: Any) -> bool:
    """Whether a key lies between two bounds, inclusive. A range of strings holds no number, and the reverse."""
    is_comparable = isinstance(key, str) == isinstance(bounds[0], str)
    return is_comparable and bool(bounds[0] <= key <= bounds[1])


def select_rows(scan: Sequence[Any], rows: Mapping[Any, Any]) -> dict[Any, Any]:
    """Return the rows that a scan finds. A key whose value is null counts as absent."""
    f, query = scan[:2]
    if f == "rp":
        return {key: value for key, value in rows.items() if matches(query, value)}
    return {key: value for key, value in rows.items() if value is not None and is_in_range(query, key)}
