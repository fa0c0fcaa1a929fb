"""Derives the success condition of an HTTP request from responses that are known to be successes.

The preflight check has two rounds, which differ in their keys, values, numbers of writes and time. The condition
requires whatever was the same in both. No field has a meaning because of its name.

    {"errno": 0, "id": 7}, {"errno": 0, "id": 9}        body.errno == `0` && body.id != `null`, and no other field

Limitations: the result is a guess. A leader's name is constant too, until a failover. So `health/requirements.py`
makes a run untested if the condition rejects too much. An error that looks like a success is taken for one.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.harness.clients.http_requests import search

Fields = Mapping[str, Any]
"""What a condition sees of a response: its "status", "content_type" and "body", and the "value" that `->` selects."""
Condition = Sequence[Sequence[str]]
"""Alternatives, each a list of JMESPath clauses that must all be true."""

IS_PRESENT: Final = " != `null`"
VALUES_MAX: Final = 2
"""A field may alternate, as between "created" and "updated". With more values, it is no result code."""
ELEMENTS_MAX: Final = 32
DEPTH_MAX: Final = 8


def derive_conditions(
    rounds: Sequence[Sequence[tuple[str, Fields]]], quote: Callable[[str], str]
) -> dict[str, Condition]:
    """Return a condition for each request, with alternatives by status, and for responses with and without a value.

    Args:
        rounds: The responses of each round, with the names of their requests.
        quote: Shortens and redacts a text. No clause contains what it would change.
    """
    groups: dict[tuple[str, Any, bool], dict[int, list[Fields]]] = defaultdict(lambda: defaultdict(list))
    for number, responses in enumerate(rounds):
        for name, fields in responses:
            groups[name, fields.get("status"), bool(fields.get("value"))][number].append(fields)
    conditions = defaultdict(list)
    for (name, _, _), group in groups.items():
        samples = _Samples(list(group.values()), quote)
        conditions[name].append([clause for path in samples.rounds[0][0] for clause in samples.derive(path)])
    return dict(conditions)


def find_unmet(condition: Condition, fields: Fields) -> list[str]:
    """Return the false clauses of the alternative that has the fewest; [] if the response meets the condition."""
    if any(all(search(clause, fields) is True for clause in clauses) for clauses in condition):
        return []
    unmet = ([clause for clause in clauses if search(clause, fields) is not True] for clauses in condition)
    return min(unmet, key=len, default=[])


def format_condition(condition: Condition) -> str:
    """Return it as one expression."""
    return " || ".join(" && ".join(clauses) for clauses in condition)


@dataclass
class _Samples:
    """The responses from which one alternative is derived."""

    rounds: Sequence[Sequence[Fields]]
    quote: Callable[[str], str]

    def derive(self, path: str, depth: int = 0) -> Iterator[str]:
        """Yield the clauses for a field and its parts."""
        found = self._collect(path)
        if self._is_data(path):
            yield path + IS_PRESENT
        elif all(found) and found == self._collect("length(value[*])"):
            yield f"{path} == length(value)"  # a greater total would mean that there is another page
        elif constants := self._find_constants(path):
            is_single = len(constants) == 1
            yield f"{path} == {_literal(constants[0])}" if is_single else f"contains({_literal(constants)}, {path})"
        elif depth < DEPTH_MAX and (clauses := list(self._derive_parts(path, found, depth + 1))):
            yield from clauses
        elif None not in found:
            yield path + IS_PRESENT

    def _derive_parts(self, path: str, found: list[Any], depth: int) -> Iterator[str]:
        kinds = set(map(type, found))
        if kinds == {dict}:
            names = set[str]().union(*found)
            by_round = [{name for fields in each for name in search(path, fields)} for each in self.rounds]
            recurring = names.intersection(*by_round)
            if any(re.search(r"\d", name) for name in names - recurring):  # these names are keys or IDs
                yield from self.derive(f"values({path})", depth)
            else:
                yield f"keys({path})[?!contains({_literal(sorted(names))}, @)] == `[]`"
            for name in sorted(recurring):
                step = name if name.isascii() and name.isidentifier() else json.dumps(name)
                yield from self.derive(f"{path}.{step}", depth)
        elif kinds == {list} and all(len(each) == len(found[0]) <= ELEMENTS_MAX for each in found):
            yield f"length({path}) == `{len(found[0])}`"
            for index in range(len(found[0])):
                yield from self.derive(f"{path}[{index}]", depth)
        elif kinds == {str}:
            # Words with a digit are keys, values, times or IDs.
            for phrase in map(str.strip, re.split(r"(?<!\S)\S*\d\S*", self.quote(found[0]).removesuffix("…"))):
                if phrase and all(phrase in text for text in found) and self._is_public(path, phrase):
                    yield f"contains({path}, {_literal(phrase)})"

    def _is_data(self, path: str) -> bool:
        """Whether it is the collection that was read, or has a row for each element. That is left to checkers."""
        return all(
            value and isinstance(value, list | dict) and (found == value or row_count == len(value))
            for value, found, row_count in self._collect(f"[value, {path}, length({path}[*] || `[]`)]")
        )

    def _find_constants(self, path: str) -> list[Any]:
        """Return the values of a field without parts, if each round had the same few."""
        first, *others = ({json.dumps(search(path, fields)) for fields in each} for each in self.rounds)
        constants = [json.loads(text) for text in sorted(first)]
        has_parts = all(constant and isinstance(constant, list | dict) for constant in constants)
        if has_parts or "NaN" in first or len(first) > VALUES_MAX or any(other != first for other in others):
            return []
        return constants if all(self._is_public(path, constant) for constant in constants) else []

    def _is_public(self, path: str, value: Any) -> bool:
        text = " ".join(json.dumps({path.rpartition(".")[2]: value}, ensure_ascii=False).split())
        return self.quote(text) == text

    def _collect(self, expression: str) -> list[Any]:
        return [search(expression, fields) for each in self.rounds for fields in each]


def _literal(value: Any) -> str:
    return "`" + json.dumps(value).replace("`", r"\`") + "`"
