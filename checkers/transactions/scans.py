"""Expands range and predicate reads into reads of single keys, which the rest of the checker understands.

    ["rr", ["a", "d"], {"a": 1}]      a is 1, and every other key from a to d is null
    ["rp", [">", 100], {"a": 150}]    a is 150, and no other key is above 100

A scan covers every key that appears anywhere in the history or in its initial state. Keys are strings or integers.
A result is a JSON object, which can only name strings, so there "7" stands for the key 7.

"x is not above 100" is true of many values, but a read has only one. So x gets a *virtual key*, the key
`{"key": "x", "is": [">", 100]}`, which is written whenever x is. It has two values: its initial value while the
predicate gives the same result as at the start, and another one otherwise. Certificates use the same virtual keys.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.history.header import get_initial
from splitbrain.history.scans import SCANS, is_in_range, matches

MICRO_OPS_MAX: Final = 2_000_000
"""The maximum number of micro-ops in a history after the expansion."""
MicroOp = Sequence[Any]
_NUMBER: Final = re.compile(r"0|-?[1-9][0-9]{0,99}")
"""An integer as JSON writes it."""


@dataclass
class Expansion:
    """The micro-ops of all transactions, with single reads instead of scans.

    Attributes:
        micro_ops: The expanded micro-ops of each transaction.
        places: For each expanded micro-op, the position of the original micro-op in its transaction.
        scans: The original scans, by transaction and position. Their rows are by key, not by its name.
    """

    micro_ops: list[Sequence[MicroOp]]
    places: list[int] | None = None
    scans: dict[tuple[int, int], MicroOp] = field(default_factory=dict)
    why_inconclusive: str = ""


def expand_scans(micro_ops_by_txn: list[Sequence[MicroOp]], initial: Any) -> Expansion:
    """Expand all scans. If that is impossible, drop them and say why.

    Args:
        micro_ops_by_txn: The micro-ops of each transaction, such as ["r", key, value].
        initial: The initial state; see `get_initial`.
    """
    scans = {}
    for txn, micro_ops in enumerate(micro_ops_by_txn):
        for place, micro_op in enumerate(micro_ops):
            if micro_op[0] in SCANS:
                scans[txn, place] = micro_op
    if not scans:
        return Expansion(micro_ops_by_txn)
    single_micro_ops = [
        micro_op for micro_ops in micro_ops_by_txn for micro_op in micro_ops if micro_op[0] not in SCANS
    ]
    why_inconclusive = _describe_unsupported(single_micro_ops, initial)
    if why_inconclusive:
        return _drop_scans(micro_ops_by_txn, why_inconclusive)

    expander = _MicroOpExpander(single_micro_ops, list(scans.values()), initial)
    scans = {position: expander.parse_row_names(scan) for position, scan in scans.items()}
    expanded_by_txn: list[Sequence[MicroOp]] = []
    places: list[int] = []
    for txn, micro_ops in enumerate(micro_ops_by_txn):
        expanded: list[MicroOp] = []
        for place, micro_op in enumerate(micro_ops):
            replacements = list(expander.expand(scans.get((txn, place), micro_op)))
            expanded += replacements
            places += [place] * len(replacements)
        expanded_by_txn.append(expanded)
        if len(places) > MICRO_OPS_MAX:
            why_inconclusive = (
                f"the range and predicate reads expand to more than {MICRO_OPS_MAX:,} steps; use fewer keys"
            )
            return _drop_scans(micro_ops_by_txn, why_inconclusive)
    return Expansion(micro_ops=expanded_by_txn, places=places, scans=scans)


def _describe_unsupported(single_micro_ops: Sequence[MicroOp], initial: Any) -> str:
    """Describe why the scans cannot be checked, or return ""."""
    initial_values = initial.values() if isinstance(initial, dict) else [initial]
    starts_with_list = any(isinstance(value, list) for value in initial_values)
    if starts_with_list or any(micro_op[0] == "append" for micro_op in single_micro_ops):
        return "ranges are checked only where no key holds a list"
    keys = [micro_op[1] for micro_op in single_micro_ops]
    string_keys = {key for key in keys if isinstance(key, str)}
    for key in keys:
        if isinstance(key, str):
            continue
        if type(key) is not int:
            return f"ranges are checked only where all keys are strings or integers, and {key} is not"
        if str(key) in string_keys:
            return f'the result of a range cannot distinguish the key {key} from the key "{key}"'
    return ""


def _drop_scans(micro_ops_by_txn: list[Sequence[MicroOp]], why_inconclusive: str) -> Expansion:
    """Keep only the other micro-ops, which can still show a garbage, aborted or internal read."""
    kept: list[Sequence[MicroOp]] = [
        [micro_op for micro_op in micro_ops if micro_op[0] not in SCANS] for micro_ops in micro_ops_by_txn
    ]
    return Expansion(micro_ops=kept, why_inconclusive=why_inconclusive)


class _MicroOpExpander:
    """Expands micro-ops, given all keys and predicates of a history."""

    def __init__(self, single_micro_ops: Sequence[MicroOp], scans: Sequence[MicroOp], initial: Any) -> None:
        self._initial = initial
        self._keys_of_micro_ops = {micro_op[1] for micro_op in single_micro_ops}
        lower_bounds = [query[0] for f, query, _ in scans if f == "rr"]
        self._has_number_keys = any(type(key) is int for key in (*self._keys_of_micro_ops, *lower_bounds))

        names = set(initial) if isinstance(initial, dict) else set()
        for _, _, rows in scans:
            names.update(rows or ())
        keys = self._keys_of_micro_ops.union(map(self._parse_name, names))
        self._number_keys = sorted(key for key in keys if not isinstance(key, str))
        self._string_keys = sorted(key for key in keys if isinstance(key, str))

        predicates_by_text = {repr(query): query for f, query, _ in scans if f == "rp"}
        self._predicates = list(predicates_by_text.values())
        # The two values of a virtual key. The first is what `get_initial` returns for it.
        self._unchanged = None if isinstance(initial, dict) else initial
        self._changed = 1 if self._unchanged is None else None

    def parse_row_names(self, scan: MicroOp) -> MicroOp:
        """Return a scan with the keys themselves in its result, instead of their names."""
        f, query, rows = scan
        if not rows or not self._has_number_keys:
            return scan
        return [f, query, {self._parse_name(name): value for name, value in rows.items()}]

    def _parse_name(self, name: Any) -> Any:
        """Return the key that a result or the initial state means by a name."""
        may_be_number = self._has_number_keys and isinstance(name, str) and name not in self._keys_of_micro_ops
        if may_be_number and _NUMBER.fullmatch(name):
            return int(name)
        return name

    def expand(self, micro_op: MicroOp) -> Iterator[MicroOp]:
        """Yield the reads and writes of single keys that a micro-op stands for."""
        if micro_op[0] not in SCANS:
            yield micro_op
            if micro_op[0] == "w":
                value = micro_op[2] if len(micro_op) > 2 else None
                for predicate in self._predicates:
                    yield self._make_virtual_micro_op("w", micro_op[1], predicate, passes=matches(predicate, value))
            return
        f, query, rows = micro_op
        if rows is None:  # there was no response
            return
        if f == "rr":
            yield from self._expand_range(query, rows)
        else:
            yield from self._expand_predicate(query, rows)

    def _expand_range(self, bounds: Sequence[Any], rows: dict[Any, Any]) -> Iterator[MicroOp]:
        low = bounds[0]
        high = bounds[1]
        keys = self._string_keys if isinstance(low, str) else self._number_keys
        covered = keys[bisect_left(keys, low) : bisect_right(keys, high)]
        strays = [key for key in rows if rows[key] is not None and not is_in_range(bounds, key)]
        for key in covered + strays:
            yield "r", key, rows.get(key)

    def _expand_predicate(self, predicate: Sequence[Any], rows: dict[Any, Any]) -> Iterator[MicroOp]:
        for key in self._number_keys + self._string_keys:
            if rows.get(key) is not None:
                yield "r", key, rows[key]
            else:
                yield self._make_virtual_micro_op("r", key, predicate, passes=False)

    def _make_virtual_micro_op(self, f: str, key: str | int, predicate: Sequence[Any], passes: bool) -> MicroOp:
        """Return the read or write of a virtual key which says that its key passes the predicate, or doesn't."""
        passed_initially = matches(predicate, get_initial(self._initial, key))
        value = self._unchanged if passes == passed_initially else self._changed
        return f, {"key": key, "is": predicate}, value
