"""Runs a checker's verifier on a verdict."""

from __future__ import annotations

from typing import Any

from splitbrain.base import registry
from splitbrain.checkers.core import recheck
from splitbrain.history import History
from splitbrain.verdicts.verdict import Verdict


def verify(history: History, verdict: Verdict, checker: Any = None) -> list[str]:
    """Return the problems with the certificates of a verdict.

    Args:
        history: the raw events.
        verdict: the checker's verdict on them.
        checker: defaults to the one that is registered under the verdict's name.
    """
    checker = checker or registry.load("checkers", verdict.checker.partition("+")[0])()
    return recheck.verify(history, verdict, checker)
