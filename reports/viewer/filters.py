"""Implements the filters of the HTML reports for the terminal.

All words of a filter must match. `|` means or, `!` means not, and quotes keep spaces.
`assets/filter.js` and `assets/index.js` do the same in the browser; test_timeline.py compares the results.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.errors import UsageError
from splitbrain.history.op import process_name
from splitbrain.reports.summary import format_fault_name
from splitbrain.reports.text import format_name
from splitbrain.reports.viewer.loaded import LoadedRun

Mask = NDArray[np.bool_]
FIELDS: Final = ("p", "k", "n", "f", "s", "v", "err", "t", "lat", "during", "i", "is", "anomaly", "with")
OUTCOMES: Final = (("ok", "succeeded"), ("fail", "failed"), ("info", "indeterminate"))
"""The two words for each status code."""
_UNITS_NS: Final = {"us": 1e3, "µs": 1e3, "ms": 1e6, "s": 1e9}
_NUMBER: Final = r"\d+\.?\d*|\.\d+"
_TERM: Final = re.compile(r'(!?)(?:([a-z]+):)?((?:[^\s"]|"[^"]*"?)*)')
"""An optional "!", an optional "field:", and everything up to the next blank outside quotes."""
_CHOICE: Final = re.compile(r'(?:[^|"]|"[^"]*"?)+')
"""Everything up to the next "|" outside quotes. While a filter is being typed, the closing quote may be missing."""


class Term(NamedTuple):
    """One word of a filter: `!s:fail|info` is Term(True, "s", ["fail", "info"]). A bare word has the field ""."""

    negated: bool
    field: str
    choices: list[str]


def parse_filter(text: str, fields: Sequence[str]) -> Iterator[Term]:
    """Split a filter into terms. A half-typed term, such as `k:`, is left out.

    Raises:
        UsageError: A term names none of the fields.
    """
    for negation, field, rest in _TERM.findall(text):
        if field and field not in fields:
            allowed = " ".join(f"{name}:" for name in fields) or "plain words"
            raise UsageError(f"There is no {field}: here. Use {allowed}")
        unquoted = [choice.replace('"', "") for choice in _CHOICE.findall(rest)]
        choices = [choice for choice in unquoted if choice]
        if choices:
            yield Term(negated=bool(negation), field=field, choices=choices)


def match_line(terms: Iterable[Term], fields: Mapping[str, Any]) -> bool:
    """Whether a line of a list passes. Its field "" is its whole text, and `t` is a time in nanoseconds."""
    return all(_match_term(term, fields[term.field]) != term.negated for term in terms)


def _match_term(term: Term, value: Any) -> bool:
    if term.field == "t":
        return any(start_ns <= value <= stop_ns for start_ns, stop_ns in map(_parse_span, term.choices))
    if term.field in ("n", "seed"):  # n:n1 must not find n10
        return value in term.choices
    return any(_contains(value, choice) for choice in term.choices)


def select_operations(run: LoadedRun, text: str) -> Mask:
    """Return a mask of the operations that a filter keeps, with one element per row.

    Raises:
        UsageError: The filter is not valid.
    """
    kept = np.ones(len(run.operations), dtype=bool)
    added = np.zeros(len(run.operations), dtype=bool)
    for term in parse_filter(text, FIELDS):
        mask = np.logical_or.reduce([_select(run, term.field, choice) for choice in term.choices])
        if term.field == "with":
            added |= mask
        else:
            kept &= mask != term.negated
    return kept | added


def _select(run: LoadedRun, field: str, choice: str) -> Mask:
    """Return the operations that match one choice of one term."""
    operations = run.operations
    match field:
        case "k":
            return _look_up(operations.key, (name == choice for name in _format_names(operations.keys)))
        case "n":
            return _look_up(operations.node, (name == choice for name in _format_names(operations.names)))
        case "f":
            return _look_up(operations.f, (name == choice for name in _format_names(operations.fs)))
        case "p":
            return _look_up(operations.process, (choice in (str(name), f"p{name}") for name in operations.names))
        case "s":
            return _look_up(operations.status, (choice in words for words in OUTCOMES))
        case "err":
            return _search(run.error, run.errors, choice)
        case "v":
            matches = [_contains(value, choice) for value in run.values]
            return _look_up(operations.argument, matches) | _look_up(operations.result, matches)
        case "t":
            return _select_overlapping(run, [_parse_span(choice)])
        case "lat":
            return _select_by_latency(run, choice)
        case "during":
            return _select_during_fault(run, choice)
        case "i" | "with":
            indices = [int(choice)] if choice.isdecimal() else []
            return np.isin(operations.invoke, indices)
        case "is":
            if choice != "anomaly":
                raise UsageError("The only word after is: is anomaly")
            return _select_by_anomaly(run, "")
        case "anomaly":
            return _select_by_anomaly(run, choice)
    return _select_by_any_text(run, choice)


def _select_by_any_text(run: LoadedRun, word: str) -> Mask:
    operations = run.operations
    clients = [str(process_name(name)) for name in operations.names]
    mask = _select(run, "v", word) | _select(run, "err", word)
    mask |= _search(operations.key, _format_names(operations.keys), word)
    mask |= _search(operations.node, _format_names(operations.names), word)
    mask |= _search(operations.f, _format_names(operations.fs), word)
    mask |= _search(operations.process, clients, word)
    return mask


def _format_names(names: Iterable[Any]) -> list[str]:
    return [format_name(name, 120) for name in names]


def _search(codes: NDArray[Any], texts: Iterable[str], word: str) -> Mask:
    """Return the rows whose code stands for a text that contains this word."""
    return _look_up(codes, (_contains(text, word) for text in texts))


def _look_up(codes: NDArray[Any], matches: Iterable[bool]) -> Mask:
    """Spread one result for each distinct text over all rows, so that a million rows cost one pass of NumPy."""
    mask: Mask = np.fromiter(matches, dtype=bool)[codes]
    return mask


def _contains(text: str, word: str) -> bool:
    return word.lower() in text.lower()


def _parse_span(text: str) -> tuple[float, float]:
    """Parse seconds such as "4.2..9" into nanoseconds. Either end may be left out."""
    span = re.fullmatch(rf"({_NUMBER})?\.\.({_NUMBER})?", text)
    if span is None:
        raise UsageError("t: needs a span of seconds, such as t:4.2..9")
    start_s, stop_s = span.groups()
    return float(start_s or "-inf") * 1e9, float(stop_s or "inf") * 1e9


def _select_overlapping(run: LoadedRun, spans_ns: Iterable[tuple[float, float]]) -> Mask:
    mask = np.zeros(len(run.operations), dtype=bool)
    for start_ns, stop_ns in spans_ns:
        mask |= (run.start_ns <= stop_ns) & (run.stop_ns >= start_ns)
    return mask


def _select_during_fault(run: LoadedRun, choice: str) -> Mask:
    """Select by the id of a fault, or by a part of its name."""
    faults = [fault for fault in run.result.faults if choice == fault.fault or choice in format_fault_name(fault)]
    return _select_overlapping(run, [(fault.start_ns, fault.stop_ns or math.inf) for fault in faults])


def _select_by_latency(run: LoadedRun, text: str) -> Mask:
    bound = re.fullmatch(rf"([<>])=?({_NUMBER})(us|µs|ms|s)?", text)
    if bound is None:
        raise UsageError("lat: needs a bound, such as lat:>50ms")
    comparison, number, unit = bound.groups()
    bound_ns = float(number) * _UNITS_NS[unit or "ms"]
    if comparison == ">":
        return run.took_ns >= bound_ns
    return (run.took_ns >= 0) & (run.took_ns <= bound_ns)  # a negative duration means that there was no response


def _select_by_anomaly(run: LoadedRun, choice: str) -> Mask:
    """Select by the number of an anomaly, or by a part of its name or its guarantee. "" selects all."""
    mask = np.zeros(len(run.operations), dtype=bool)
    for number, example in enumerate([*run.examples, *run.further], 1):
        has_number = choice == str(number)
        has_word = not choice.isdecimal() and choice in f"{example.name} {example.guarantee}"
        if has_number or has_word:
            mask[example.rows] = True
    return mask
