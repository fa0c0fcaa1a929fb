"""Expands range and predicate reads into reads of single keys, which the rest of the checker understands.

    ["rr", ["a", "d"], {"a": 1}]      a is 1, and every other key from a to d is null
    ["rp", [">", 100], {"a": 150}]    a is 150, and no other key is above 100

A scan covers every key that appears anywhere in the history or in its initial state. Keys are strings or whole numbers.
A result is a JSON object, which can only name strings, so there "7" stands for the key 7.

"x is not above 100" is true of many values, but a read has only one. So x gets a *companion*, the key
`{"key": "x", "is": [">", 100]}`, which is written whenever x is. It has two values: its initial value while the
predicate gives the same result as at the start, and another one otherwise. Certificates use the same companions.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.harness.history.op import canonical
from splitbrain.harness.history.scans import SCANS, is_in_range, matches

STEPS_MAX: Final = 2_000_000
"""The maximum number of steps in a history after the expansion."""
Step = Sequence[Any]
_NUMBER: Final = re.compile(r"0|-?[1-9][0-9]{0,99}")


def get_initial(initial: Any, key: Any) -> Any:
    """Return a key's initial value. `initial` is one value for all keys, or an object such as {"x": 1, "7": 2}."""
    if not isinstance(initial, dict):
        return initial
    return initial.get(key if isinstance(key, str) else canonical(key).decode())


@dataclass
class Expansion:
    """The steps of all transactions, with single reads instead of scans.

    Attributes:
        steps: The expanded steps of each transaction.
        places: For each expanded step, the position of the original step in its transaction.
        scans: The original scans, by transaction and position. Their rows are by key, not by its name.
        why_not: Why the history cannot be judged, or "".
    """

    steps: list[Sequence[Step]]
    places: list[int] | None = None
    scans: dict[tuple[int, int], Step] = field(default_factory=dict)
    why_not: str = ""


def expand_scans(steps: list[Sequence[Step]], initial: Any) -> Expansion:
    """Expand all scans.

    Args:
        steps: The steps of each transaction, such as ["r", key, value].
        initial: The initial state; see `get_initial`.
    """
    scans = {
        (txn, at): step for txn, original in enumerate(steps) for at, step in enumerate(original) if step[0] in SCANS
    }
    if not scans:
        return Expansion(steps)
    single = [step for original in steps for step in original if step[0] not in SCANS]
    if why_not := _find_obstacle(single, initial):
        return _drop_scans(steps, why_not)
    expander = _Expander(single, list(scans.values()), initial)
    expanded_steps: list[Sequence[Step]] = []
    places: list[int] = []
    scans = {place: expander.key_rows(scan) for place, scan in scans.items()}
    for txn, original in enumerate(steps):
        txn_steps: list[Step] = []
        for at, step in enumerate(original):
            singles = list(expander.singles(scans.get((txn, at), step)))
            txn_steps += singles
            places += [at] * len(singles)
        expanded_steps.append(txn_steps)
        if len(places) > STEPS_MAX:
            why_not = f"the range and predicate reads expand to more than {STEPS_MAX:,} steps; use fewer keys"
            return _drop_scans(steps, why_not)
    return Expansion(expanded_steps, places, scans)


def _find_obstacle(single: Sequence[Step], initial: Any) -> str:
    """Say why the scans cannot be judged, or return ""."""
    starts = initial.values() if isinstance(initial, dict) else [initial]
    if any(isinstance(start, list) for start in starts) or any(step[0] == "append" for step in single):
        return "ranges are judged only where no key holds a list"
    texts = {step[1] for step in single if isinstance(step[1], str)}
    for key in (step[1] for step in single if not isinstance(step[1], str)):
        if type(key) is not int:
            return f"ranges are judged only where all keys are strings or whole numbers, and {key} is not"
        if str(key) in texts:
            return f'the result of a range cannot tell the key {key} from the key "{key}"'
    return ""


def _drop_scans(steps: list[Sequence[Step]], why_not: str) -> Expansion:
    """Keep only the other steps, which can still show a garbage, aborted or internal read."""
    return Expansion([[step for step in original if step[0] not in SCANS] for original in steps], why_not=why_not)


class _Expander:
    """Expands steps, given all keys and predicates of a history."""

    def __init__(self, single: Sequence[Step], scans: Sequence[Step], initial: Any) -> None:
        self.used = {step[1] for step in single}
        bounds = [step[1][0] for step in scans if step[0] == "rr"]
        self.has_numbers = any(type(key) is int for key in (*self.used, *bounds))
        names = set(initial if isinstance(initial, dict) else ()).union(*(step[2] or () for step in scans))
        keys = self.used.union(map(self._parse_name, names))
        self.numbers = sorted(key for key in keys if not isinstance(key, str))
        self.texts = sorted(key for key in keys if isinstance(key, str))
        self.initial = initial
        self.unchanged = None if isinstance(initial, dict) else initial  # the initial value of all companions
        self.changed = 1 if self.unchanged is None else None
        self.predicates = list({repr(step[1]): step[1] for step in scans if step[0] == "rp"}.values())

    def key_rows(self, scan: Step) -> Step:
        """Return a scan with the keys themselves in its result, instead of their names."""
        f, query, rows = scan
        if not rows or not self.has_numbers:
            return scan
        return [f, query, {self._parse_name(name): value for name, value in rows.items()}]

    def _parse_name(self, name: Any) -> Any:
        """Return the key that a result or the initial state means by a name."""
        if self.has_numbers and isinstance(name, str) and name not in self.used and _NUMBER.fullmatch(name):
            return int(name)
        return name

    def singles(self, step: Step) -> Iterator[Step]:
        """Yield the reads and writes of single keys that a step stands for."""
        if step[0] not in SCANS:
            yield step
            if step[0] == "w":
                for predicate in self.predicates:
                    passes = matches(predicate, step[2] if len(step) > 2 else None)
                    yield "w", {"key": step[1], "is": predicate}, self._encode_match(step[1], predicate, passes)
            return
        f, query, rows = step
        if rows is None:  # there was no answer
            return
        if f == "rr":
            names = self.texts if isinstance(query[0], str) else self.numbers
            names = names[bisect_left(names, query[0]) : bisect_right(names, query[1])]
            names += [name for name in rows if rows[name] is not None and not is_in_range(query, name)]
        else:
            names = self.numbers + self.texts
        for name in names:
            if f == "rr" or rows.get(name) is not None:
                yield "r", name, rows.get(name)
            else:
                yield "r", {"key": name, "is": query}, self._encode_match(name, query, False)

    def _encode_match(self, name: str | int, predicate: Sequence[Any], passes: bool) -> Any:
        """Return the value of a companion whose key passes the predicate, or doesn't."""
        return self.unchanged if passes == matches(predicate, get_initial(self.initial, name)) else self.changed
