"""Lets the built-in models refer to their rules and checkers without importing them.

    fast_rule=import_rule("datatypes.queue:decide")
    checkers=import_checkers("datatypes.total_queue:ExactlyOnce")

A check of a small file spends most of its time on imports, and needs one checker of thirty. A verifier reads these
declarations too, and must share no code with the rules. A plugin needs none of this, and refers to its functions
directly.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache
from importlib import import_module
from typing import Any

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.models.decision import Decision
from splitbrain.checkers.models.declaration import CheckerChoice, FastRule
from splitbrain.history.header import Header


def import_rule(location: str) -> FastRule:
    """Return a rule that is imported when it is first applied. `location` is "module:name" below `checkers/`."""

    def apply(calls: Sequence[Call], initial: Any) -> Decision:
        rule: FastRule = _import(location)
        return rule(calls, initial)

    return apply


def import_checkers(location: str) -> CheckerChoice:
    """Return a `CheckerChoice` that creates the same checker for every history."""

    def choose(_header: Header, _functions: Collection[str]) -> list[Checker]:
        return [create_checker(location)]

    return choose


def create_checker(location: str) -> Checker:
    """Create the checker at "module:class" below `checkers/`."""
    checker: Checker = _import(location)()
    return checker


def create_linearizability(header: Header) -> Checker:
    """Create the checker `linearizability` for the header's model."""
    checker: Checker = _import("linearizability:Linearizability")(header.model)
    return checker


@cache
def _import(location: str) -> Any:
    module, _, name = location.partition(":")
    return getattr(import_module(f"splitbrain.checkers.{module}"), name)
