"""The filter grammars of the pages, for the terminal. All words must match; `|` is or, `!` is not, quotes keep spaces.

`assets/filter.js` and `assets/index.js` do the same in the browser; test_timeline.py compares the results.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.history.op import process_name
from splitbrain.reports.summary import format_fault_name
from splitbrain.reports.text import format_name
from splitbrain.reports.viewer.loaded import LoadedRun

Mask = NDArray[np.bool_]
FIELDS: Final = ("p", "k", "n", "f", "s", "v", "err", "t", "lat", "during", "i", "is", "anomaly", "with")
OUTCOMES: Final = (("ok", "succeeded"), ("fail", "failed"), ("info", "unknown"))
_UNITS_NS: Final = {"us": 1e3, "µs": 1e3, "ms": 1e6, "s": 1e9}
_NUMBER: Final = r"\d+\.?\d*|\.\d+"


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
    for negated, field, rest in re.findall(r'(!?)(?:([a-z]+):)?((?:[^\s"]|"[^"]*"?)*)', text):
        if field and field not in fields:
            raise UsageError(
                f"There is no {field}: here. Use {' '.join(f'{name}:' for name in fields) or 'plain words'}"
            )
        parts = (part.replace('"', "") for part in re.findall(r'(?:[^|"]|"[^"]*"?)+', rest))
        if choices := [part for part in parts if part]:
            yield Term(bool(negated), field, choices)


def match_line(terms: Iterable[Term], fields: Mapping[str, Any]) -> bool:
    """Whether a line of a list passes. Its field "" is its whole text, and `t` is a time in nanoseconds."""

    def match(term: Term) -> bool:
        value = fields[term.field]
        if term.field == "t":
            return any(start <= value <= stop for start, stop in map(_parse_span, term.choices))
        return value in term.choices if term.field in ("n", "seed") else _contains(value, term.choices)

    return all(match(term) != term.negated for term in terms)


def select_operations(run: LoadedRun, text: str) -> Mask:
    """Which operations a filter keeps.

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
    operations = run.operations
    named: dict[str, tuple[NDArray[Any], list[Any]]] = {
        "k": (operations.key, operations.keys),
        "n": (operations.node, operations.names),
        "f": (operations.f, operations.fs),
    }
    match field:
        case "k" | "n" | "f":
            codes, names = named[field]
            return _look_up(codes, (format_name(name, 120) == choice for name in names))
        case "p":
            return _look_up(operations.process, (choice in (str(name), f"p{name}") for name in operations.names))
        case "s":
            return _look_up(operations.status, (choice in words for words in OUTCOMES))
        case "err":
            return _look_up(run.error, (_contains(error, [choice]) for error in run.errors))
        case "v":
            table = [_contains(value, [choice]) for value in run.values]
            return _look_up(operations.argument, table) | _look_up(operations.result, table)
        case "t":
            return _overlap(run, [_parse_span(choice)])
        case "lat":
            return _select_by_latency(run, choice)
        case "during":
            faults = [
                fault for fault in run.result.faults if choice == fault.fault or choice in format_fault_name(fault)
            ]
            return _overlap(run, [(fault.start_ns, fault.stop_ns or math.inf) for fault in faults])
        case "i" | "with":
            return np.isin(operations.invoke, [int(choice)] if choice.isdecimal() else [])
        case "is" if choice != "anomaly":
            raise UsageError("The only word after is: is anomaly")
        case "is" | "anomaly":
            return _select_by_anomaly(run, "" if field == "is" else choice)
    mask = _select(run, "v", choice) | _select(run, "err", choice)
    for codes, names in named.values():
        mask |= _look_up(codes, (_contains(format_name(name, 120), [choice]) for name in names))
    return mask | _look_up(
        operations.process, (_contains(str(process_name(name)), [choice]) for name in operations.names)
    )


def _look_up(codes: NDArray[Any], matches: Iterable[bool]) -> Mask:
    """Spread one answer for each distinct text over all rows, so that a million rows cost one pass of NumPy."""
    mask: Mask = np.fromiter(matches, dtype=bool)[codes]
    return mask


def _contains(text: str, choices: Iterable[str]) -> bool:
    return any(choice.lower() in text.lower() for choice in choices)


def _parse_span(text: str) -> tuple[float, float]:
    span = re.fullmatch(rf"({_NUMBER})?\.\.({_NUMBER})?", text)
    if span is None:
        raise UsageError("t: needs a span of seconds, such as t:4.2..9")
    return float(span[1] or "-inf") * 1e9, float(span[2] or "inf") * 1e9


def _overlap(run: LoadedRun, spans_ns: Iterable[tuple[float, float]]) -> Mask:
    mask = np.zeros(len(run.operations), dtype=bool)
    for start_ns, stop_ns in spans_ns:
        mask |= (run.start_ns <= stop_ns) & (run.stop_ns >= start_ns)
    return mask


def _select_by_latency(run: LoadedRun, text: str) -> Mask:
    bound = re.fullmatch(rf"([<>])=?({_NUMBER})(us|µs|ms|s)?", text)
    if bound is None:
        raise UsageError("lat: needs a bound, such as lat:>50ms")
    bound_ns = float(bound[2]) * _UNITS_NS[bound[3] or "ms"]
    return run.took_ns >= bound_ns if bound[1] == ">" else (run.took_ns >= 0) & (run.took_ns <= bound_ns)


def _select_by_anomaly(run: LoadedRun, choice: str) -> Mask:
    mask = np.zeros(len(run.operations), dtype=bool)
    for number, example in enumerate(run.examples, 1):
        if choice == str(number) if choice.isdecimal() else choice in f"{example.name} {example.guarantee}":
            mask[example.rows] = True
    return mask
