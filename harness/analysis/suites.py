"""Creates the checkers that a user names, or else those that the model of a history declares: its suite.

    suite_of(Header(model="queue"))     # the checkers of a queue

A model can have several checkers, each with its own verdict: a queue is checked for order and for lost elements.
`--check` selects any registered checkers instead. Checkers and models are imported in the functions here, so that
the help of a command does not load NumPy.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from splitbrain.base import registry
from splitbrain.base.errors import PlanError, find_closest_name, suggest_name
from splitbrain.history import Header
from splitbrain.plan import Plan
from splitbrain.verdicts.hierarchy import LEVELS, TRANSACTIONS, is_isolation_level

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.checkers.models import Model
    from splitbrain.guarantees.table import GuaranteeTable


def check_guarantee_names(names: Sequence[str]) -> None:
    """Raise `PlanError` unless each name is a checker or an isolation level, with at most one level."""
    checkers = registry.names("checkers")
    for name in names:
        if name not in checkers and not is_isolation_level(name):
            known = [*checkers, *(level.name for level in LEVELS if level.name not in checkers)]
            hint = "" if find_closest_name(name, known) else " For a custom checker, add --plugin FILE."
            raise PlanError(f"--check: there is no guarantee {name!r}.{suggest_name(name, known)}{hint}")
    if len(set(filter(is_isolation_level, names))) > 1:
        raise PlanError("--check names several isolation levels: keep the strongest.")


def create_checkers(names: Sequence[str], model: str = "") -> list[Checker]:
    """Create the checkers that a user named, as in ["durability", "read-your-writes+monotonic-reads"].

    Several session guarantees become one checker, so that they share one order of writes. If the model has
    transactions, "causal" is their isolation level.

    Raises:
        PlanError: There is no such checker.
    """
    checkers = []
    for name in dict.fromkeys(part for joined in names for part in joined.split("+")):
        if name == "causal" and model and is_transactional(model):
            checkers.append(registry.load("checkers", TRANSACTIONS)(level=name))
        else:
            checkers.append(_create_registered(name))
    if len(checkers) < 2:
        return checkers
    from splitbrain.checkers.sessions.checker import merge_session_checkers

    return merge_session_checkers(checkers)


def _create_registered(name: str) -> Checker:
    from splitbrain.checkers.core.protocol import CheckerInfo

    create = registry.load("checkers", name)
    if not callable(create):
        raise PlanError(f"What is registered as the checker {name!r} is not a class or a function that returns one.")
    checker: Checker = create()
    if not isinstance(getattr(checker, "info", None), CheckerInfo):
        raise PlanError(f"The checker {name!r} does not describe itself: give it `info = CheckerInfo({name!r})`.")
    return checker


def describe_checker(name: str) -> dict[str, str]:
    """Return the name, summary, role, cost and source of a checker. A broken plugin has its error as its summary."""
    try:
        info = _create_registered(name).info
    except (PlanError, TypeError) as error:  # a TypeError if it needs arguments
        return {"name": name, "summary": str(error), "role": "", "cost": "", "source": ""}
    summary = registry.summary(registry.load("checkers", name))
    return {"name": name, "summary": summary, "role": info.role, "cost": info.cost, "source": info.source}


def describe_models() -> list[dict[str, str]]:
    """Return the name, summary, checkers, cost and source of every model. Its synonyms are in its summary."""
    from splitbrain.checkers import models

    rows = []
    for name in list_models():
        try:
            declared = models.model(name)
            if name not in declared.synonyms:
                rows.append(_describe_model(name, declared))
        except PlanError as error:  # a broken plugin does not hide the others
            rows.append({"name": name, "summary": str(error), "checkers": "", "cost": "", "source": ""})
    return rows


def _describe_model(name: str, declared: Model) -> dict[str, str]:
    infos = [checker.info for checker in suite_of(Header(model=name))]
    summary = declared.summary
    if declared.synonyms:
        summary += f"; also called {' or '.join(declared.synonyms)}"
    return {
        "name": name,
        "summary": summary,
        "checkers": ", ".join(info.name for info in infos),
        "cost": declared.cost or infos[0].cost,
        "source": declared.source or infos[0].source,
    }


def can_check(checker: Checker, model: str) -> bool:
    """Whether a checker understands a model. Of a plugin's model, only the functions in its history can tell."""
    from splitbrain.checkers import models

    return not models.is_built_in(model) or not checker.info.models or model in checker.info.models


def require_fit(checkers: Sequence[Checker], model: str, functions: Collection[str]) -> None:
    """Reject checkers of another model, which would ignore the history's writes and report false positives.

    Args:
        model, functions: The model of the history, and the functions that occur in it.

    Raises:
        PlanError: A checker does not support the model or one of the functions.
    """
    from splitbrain.checkers import models

    for checker in checkers:
        info = checker.info
        if info.name == "linearizability" and not models.model(model).is_sequential:
            raise PlanError(f"The checker {info.name} cannot check the model {model}; {_advise_linearizable(model)}.")
        if not can_check(checker, model):
            raise PlanError(f"The checker {info.name} cannot check the model {model}, only {', '.join(info.models)}.")
        if unknown := info.list_unknown(model, set(functions)):
            advice = "linearizability can" if unknown[0] in info.unsupported else "map or ignore it with --names"
            raise PlanError(f"The checker {info.name} cannot check the operation {unknown[0]}; {advice}.")


def _advise_linearizable(model: str) -> str:
    """Say how to check the linearizability of a history whose model has no sequential specification."""
    from splitbrain.checkers import models

    if is_transactional(model):
        return "use --check strict-serializable, its equivalent for transactions"
    for other in map(models.model, filter(models.is_built_in, list_models())):
        if other.is_sequential and other.fs == models.model(model).fs:
            return f"use --model {other.name}"
    return "remove it from --check"


def list_models() -> list[str]:
    """Return every name that a history's model may have, sorted."""
    return registry.names("models")


def is_transactional(model: str) -> bool:
    """Whether the operations of a model are transactions; false if there is no such model."""
    from splitbrain.checkers import models

    return models.is_model(model) and models.model(model).is_transactional


def suite_of(header: Header, functions: Collection[str] = ()) -> list[Checker]:
    """Create the checkers that the model of a history declares.

    Raises:
        PlanError: There is no such model.
    """
    from splitbrain.checkers import models

    declared = models.model(header.model)
    if declared.checkers is not None:
        return list(declared.checkers(header, functions))
    from splitbrain.checkers.linearizability import Linearizability

    return [Linearizability(header.model)]


def checked_guarantees(workload: str, guarantees: GuaranteeTable) -> tuple[str, ...]:
    """Return the guarantees that the named workload's checkers check."""
    plugin = registry.load("workloads", workload)
    options = {option.name: option.default for option in plugin.options}
    checkers = plugin.checkers(Plan(workload=workload, options=options))
    checked = {name for checker in checkers for name in checker.info.checked}
    return tuple(guarantee for guarantee in guarantees.guarantees if guarantee in checked)
