"""Checks a history whose operations fit several models, if it does not matter which one is meant.

A counter whose reads are all up to date is valid, whether or not its reads may lag. A set whose last read has an
element that was never added is a violation either way. The user must choose a model only if the candidates disagree.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Sequence

import msgspec

from splitbrain.base.errors import UsageError
from splitbrain.checkers.core.protocol import Checker
from splitbrain.formats.infer_model import guess_model
from splitbrain.formats.validate import ASKS, EventCheck, MalformedError, check_header
from splitbrain.harness.analysis.suites import can_check
from splitbrain.history import History
from splitbrain.verdicts.result import Result

Checked = tuple[History, Result]


def check_by_any_model(history: History, check: Callable[[History], Checked]) -> Checked | None:
    """Check a history without a model by its candidates. Returns None unless they agree."""
    guess = guess_model(history.events)
    if not guess.is_ranked:
        return None
    variants = [_with_model(history, model) for model in guess.candidates]
    if not all(map(_is_well_formed, variants)):
        return None
    strongest, *weaker = guess.candidates
    try:
        ordered, result = check(variants[0])
        if result.outcome == "valid":
            note = f"No model was given. {strongest} holds, which guarantees at least as much as {' or '.join(weaker)}."
        elif not _has_null_reads(history) and all(check(other)[1].outcome == result.outcome for other in variants[1:]):
            note = f"No model was given. This is the verdict of {strongest}, and also of {' and '.join(weaker)}."
        else:
            return None
    except UsageError:  # an option suits only some of them
        return None
    return ordered, msgspec.structs.replace(result, notes=(*result.notes, note))


def choose_model_for(history: History, checkers: Sequence[Checker]) -> History:
    """Give a history without a model the first of its candidates that these checkers support, if there is one."""
    guess = guess_model(history.events)
    for model in guess.candidates if guess.is_ranked else ():
        variant = _with_model(history, model)
        if all(can_check(checker, model) for checker in checkers) and _is_well_formed(variant):
            return variant
    return history


def _with_model(history: History, model: str) -> History:
    return dataclasses.replace(history, header=msgspec.structs.replace(history.header, model=model))


def _is_well_formed(history: History) -> bool:
    """Validate the values, which the reader could not do without a model."""
    try:
        check_header(history.header)
    except MalformedError:
        return False
    check = EventCheck(history.header, str)
    return not any(check.describe_problem(op.type, op.f, op.value) for op in history.events if op.is_client())


def _has_null_reads(history: History) -> bool:
    """Whether a read succeeded with null. The file may lack its value, which a model would have rejected."""
    return any(op.type == "ok" and op.f in ASKS and op.value is None for op in history.events)
