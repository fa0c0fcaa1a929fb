"""Chooses the checkers for a history, and applies the options of `splitbrain check` to them.

Modules that only one option needs are imported lazily.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Sequence

from splitbrain.base.errors import UsageError
from splitbrain.base.output import warn
from splitbrain.checkers import models
from splitbrain.checkers.core.compose import is_cooperative
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.core.untimed import adapt_to_event_order
from splitbrain.checkers.models import is_model
from splitbrain.formats.infer_model import guess_model
from splitbrain.formats.validate import MODELS, advise_names
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.models import reject_ignored_options, warn_of_ignored_options
from splitbrain.harness.analysis.options import CheckOptions, parse_session_definition
from splitbrain.history import Header, History


def choose_checkers(history: History, options: CheckOptions) -> list[Checker]:
    """Return the checkers that the options name, or else the model's, ready to run.

    Raises:
        UsageError, PlanError: The history has no model, or the options do not suit it.
    """
    header = history.header
    checkers = [
        apply_process_options(checker, options, header) for checker in choose_unwrapped_checkers(history, options)
    ]
    warn_of_idle_pool(checkers, options)
    return [adapt_to_event_order(checker, header) for checker in checkers]


def choose_unwrapped_checkers(history: History, options: CheckOptions) -> list[Checker]:
    """Return the checkers as `choose_checkers` does, but without the process and pool wrappers."""
    checkers = _create_checkers(history, options)
    if history.header.initial_unknown:
        _require_unknown_start(checkers, history.header.model)
    if options.sessions:
        return _apply_session_definition(checkers, options.sessions)
    return checkers


def apply_process_options(checker: Checker, options: CheckOptions, header: Header) -> Checker:
    """Apply --jobs, --executor and --memory to a checker. The memory limit is passed in the `Budget`."""
    if options.pool is not None:
        from splitbrain.harness.analysis.by_key import Divided, Keyed, can_divide

        # A checker that may not terminate runs in another process, and a pool cannot be passed to it.
        if isinstance(checker, Keyed) and can_divide(checker, header) and is_cooperative(checker, header):
            return Divided(checker, options.pool, options.verify)
    if options.memory:
        from splitbrain.checkers.core.separate_process import Isolated

        return Isolated(checker)
    return checker


def warn_of_idle_pool(checkers: Sequence[Checker], options: CheckOptions) -> None:
    """Warn if `apply_process_options` gave the workers of --jobs or --executor to none of these checkers."""
    if options.pool is None:
        return
    from splitbrain.harness.analysis.by_key import Divided

    if not any(isinstance(checker, Divided) for checker in checkers):
        warn("--jobs and --executor do not apply: these checkers cannot divide the history by key.")


def _create_checkers(history: History, options: CheckOptions) -> list[Checker]:
    model = history.header.model
    functions = history.operations.functions()
    chosen = suites.create_checkers(options.checkers or (), model)
    if is_model(model):
        warn_of_ignored_options(options, model)
    elif not chosen or any(checker.info.models or "linearizability" in checker.info.checked for checker in chosen):
        raise UsageError(f"{options.path}: which model? {_describe_missing_model(history, functions)}.")
    if chosen:
        suites.require_fit(chosen, model, functions)
        return chosen
    reject_ignored_options(options, model)
    return suites.suite_of(history.header, functions)


def _require_unknown_start(checkers: Sequence[Checker], name: str) -> None:
    """Reject checkers that would take an unknown first value for an empty one."""
    has_such_form = is_model(name) and models.model(name).from_unknown is not None
    if not has_such_form or any(checker.info.name != "linearizability" for checker in checkers):
        raise UsageError(
            "The first values are unknown, which only the checker linearizability allows, for the models register and"
            " kv: give the value with --initial, or --initial null if keys start empty."
        )


def _describe_missing_model(history: History, functions: set[str]) -> str:
    """Explain why a history has no model, and which ones the user can choose."""
    all_models = ", ".join(suites.list_models())
    if history.header.model:
        advice = f"give --model, one of {all_models}. For a custom model, add --plugin FILE"
        return f"its header says {history.header.model!r}; {advice}"
    named_functions = sorted(function for function in functions if function)
    left_open = f"its operations ({', '.join(named_functions)}) are ambiguous" if functions else "it has no operations"
    guess = guess_model(history.events)
    if guess.ambiguity:
        return f"{left_open}, since {guess.ambiguity}; give --model {' or '.join(guess.candidates)}, if that is meant"
    some_model_fits = any(functions <= operations.keys() for operations in MODELS.values())
    if some_model_fits:
        return f"{left_open}; give --model, one of {all_models}"
    closest = max(("register", "kv", *MODELS), key=lambda name: _count_similar(functions, MODELS[name]))
    return (
        f"no built-in one has all of its operations ({', '.join(named_functions)}). For example, --model {closest} has"
        f" {', '.join(MODELS[closest])}; `splitbrain list models` has the others."
        f" {advise_names(sorted(functions - MODELS[closest].keys()), MODELS[closest])}"
    )


def _count_similar(functions: set[str], known: Collection[str]) -> int:
    return sum((f in known) + any(name in f.lower() for name in known) for f in functions)


def _apply_session_definition(checkers: Sequence[Checker], words: Sequence[str]) -> list[Checker]:
    """Give the definition from --sessions to the checkers of session guarantees. There must be one."""
    from splitbrain.checkers.sessions import Sessions

    if not any(isinstance(checker, Sessions) for checker in checkers):
        raise UsageError("--sessions is about session guarantees, so name them too, as in --check sessions.")
    definition = parse_session_definition(words)
    configured = []
    for checker in checkers:
        if isinstance(checker, Sessions):
            checker = dataclasses.replace(checker, definition=definition)
        configured.append(checker)
    return configured
