"""Validates the options of `splitbrain check` against the model, so that none is silently ignored."""

from __future__ import annotations

import msgspec

from splitbrain.base.errors import UsageError
from splitbrain.base.output import warn
from splitbrain.checkers import models
from splitbrain.checkers.models import Model
from splitbrain.formats.validate import find_functions
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.history import History
from splitbrain.verdicts.hierarchy import level_of


def reject_ignored_options(options: CheckOptions, name: str) -> None:
    """Raise `UsageError` for an option that the checkers of the named model would ignore."""
    model = models.model(name)
    if not model.is_transactional:
        _reject_level(options.level, model, name)
    if options.initial is not None and model.begins_empty:
        initial = options.header_fields()["initial"]
        if initial not in (None, []):
            raise UsageError(f"The model {name} always starts empty: remove --initial, and record the first writes.")
    if options.initial is not None and model.initial_map and not isinstance(options.header_fields()["initial"], dict):
        raise UsageError(f"--initial needs {model.initial_map}.")
    functions = find_functions(model.name)
    has_single_reads = not model.is_transactional and ("read" in functions or "get" in functions)
    if options.nil_reads == "unknown" and not has_single_reads:
        raise UsageError(f"--nil-reads is about single reads and gets, not about the model {name}: remove it.")


def warn_of_ignored_options(options: CheckOptions, name: str) -> None:
    """Warn of options that do not suit the named model, where `reject_ignored_options` lets them pass."""
    functions = find_functions(models.model(name).name)
    if options.fail_cas and functions and "cas" not in functions:  # a model without functions allows any
        warn(f"--fail-cas does not apply: the model {name} has no cas.")
    if options.checkers:  # a custom checker may read the option, so this is not an error
        try:
            reject_ignored_options(options, name)
        except UsageError as error:
            warn(str(error))


def _reject_level(level_name: str, model: Model, name: str) -> None:
    """Reject an isolation level if the model has no levels, or only weaker ones. `name` is what the user calls it."""
    level = level_of(level_name)
    if level is None:
        return
    if not model.levels:
        raise UsageError(f"--check names an isolation level, but the model {name} has no transactions.")
    strongest = level_of(model.levels[0])
    assert strongest is not None
    if level.strength > strongest.strength:
        raise UsageError(f"The model {name} has the levels {' and '.join(model.levels)}, not {level_name}.")


def with_usual_level_name(history: History) -> History:
    """Replace a synonym such as PL-1 in the header, if the model's checker knows only the usual names."""
    name = history.header.model
    level = level_of(history.header.level)
    if level is None or not models.is_model(name) or not models.model(name).levels:
        return history
    header = msgspec.structs.replace(history.header, level=level.name)
    return history.with_header(header)
