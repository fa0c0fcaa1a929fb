"""Says which options of `splitbrain check` suit which built-in model, so that none is silently ignored."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.history import History
from splitbrain.harness.history.validate import MODELS
from splitbrain.harness.judging import suites
from splitbrain.harness.judging.options import CheckOptions
from splitbrain.harness.verdicts.guarantees import level_of


@dataclass(frozen=True, kw_only=True)
class ModelTraits:
    """What the options have to know about a model.

    Attributes:
        is_transactional: Whether its operations are transactions, which can be judged at any isolation level.
        levels: The isolation levels of a model that has only a few, the strongest first. Its checker knows them by
            these names only.
        begins_empty: Whether its checkers assume an empty initial state.
    """

    is_transactional: bool = False
    levels: tuple[str, ...] = ()
    begins_empty: bool = False


_TRAITS: Final[Mapping[str, ModelTraits]] = {
    "comments": ModelTraits(begins_empty=True),
    "kafka": ModelTraits(levels=("read-committed", "read-uncommitted"), begins_empty=True),
    "long-fork": ModelTraits(begins_empty=True),
    "set-final": ModelTraits(begins_empty=True),
    suites.TOTAL_QUEUE: ModelTraits(begins_empty=True),
    "unique-ids": ModelTraits(begins_empty=True),
    "watch": ModelTraits(begins_empty=True),
    **dict.fromkeys(suites.TRANSACTIONS, ModelTraits(is_transactional=True)),
}


def get_traits(model: str) -> ModelTraits:
    """Return the traits of a model. Most have none."""
    return _TRAITS.get(model, ModelTraits())


def refuse_ignored_options(options: CheckOptions, model: str) -> None:
    """Raise `UsageError` for an option that the checkers of a built-in model would ignore."""
    if model not in MODELS:
        return
    traits = get_traits(model)
    if not traits.is_transactional:
        _refuse_level(options.level, model)
    if options.initial is not None and traits.begins_empty:
        initial = options.header_fields()["initial"]
        if initial not in (None, []):
            raise UsageError(
                f"The model {model} always begins empty: leave out --initial, and record the first writes."
            )
    has_single_reads = not traits.is_transactional and ("read" in MODELS[model] or "get" in MODELS[model])
    if options.nil_reads == "unknown" and not has_single_reads:
        raise UsageError(f"--nil-reads is about single reads and gets, not about the model {model}: leave it out.")


def _refuse_level(name: str, model: str) -> None:
    """Refuse an isolation level if the model has no levels, or only weaker ones."""
    level = level_of(name)
    if level is None:
        return
    own_levels = get_traits(model).levels
    if not own_levels:
        raise UsageError(f"--level is about transactions, and the model {model} has no levels: leave it out.")
    strongest = level_of(own_levels[0])
    assert strongest is not None
    if level.strength > strongest.strength:
        raise UsageError(f"The model {model} has the levels {' and '.join(own_levels)}, not {name}.")


def with_usual_level_name(history: History) -> History:
    """Replace a synonym such as PL-1 in the header, if the model's checker knows only the usual names."""
    if not get_traits(history.header.model).levels:
        return history
    level = level_of(history.header.level)
    if level is None:
        return history
    header = msgspec.structs.replace(history.header, level=level.name)
    return dataclasses.replace(history, header=header)
