"""Reads a history into memory, in the form that the chosen checkers need."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, ParamSpec, TypeVar

from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.errors import BudgetError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.models import is_model
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.models import with_usual_level_name
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.history import Header, History
from splitbrain.history.drains import expand_drains
from splitbrain.history.fields import parse_names
from splitbrain.history.files import open_history, size_of
from splitbrain.history.infer_model import DRAIN
from splitbrain.history.reader import LONG, read_history

P = ParamSpec("P")
T = TypeVar("T")

LINE_BYTES_MAX: Final = 4 << 20
"""How much of a line is read to see what kind of history a file holds."""


def read_within(budget: Budget, path: Path, read: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call `read` within the remaining `budget`; `path` names the file in the error message.

    Raises:
        BudgetError: It takes longer than the budget allows.
    """
    try:
        with deadline_after(budget.left_s()):
            return read(*args, **kwargs)
    except DeadlineExceeded:
        raise BudgetError(
            f"{path}: reading it takes longer than the time limit of {budget.seconds:g} s. Raise --check-timeout."
        ) from None


def load_history(path: Path, options: CheckOptions, preferred: Sequence[str] = ()) -> History:
    """Read a history, and apply the options to its header.

    Args:
        preferred: The models to choose from if the history's operations fit several.
    """
    history = _load_long_transactions(path, options)
    if history is None:
        history = read_history(
            path, options.header_fields(), preferred, parse_names(options.names), options.history_bytes_max
        )
    history = with_usual_level_name(history.with_relative_times())
    if DRAIN in history.operations.fs and _wants_dequeues(history.header, options):
        return History(history.header, expand_drains(history.events), history.truncated, notes=history.notes)
    return history


def _load_long_transactions(path: Path, options: CheckOptions) -> History | None:
    """Read a long file of transactions into columns. Returns None for other files, or if other checkers are chosen."""
    if options.names or not path.is_file() or size_of(path) < LONG or not _begins_with_transactions(path):
        return None
    named_checkers = suites.create_checkers(options.checkers or ())
    if not all(checker.info.accepts_columns for checker in named_checkers):
        return None
    from splitbrain.checkers.transactions.column_reader import read_transactions

    return read_transactions(path, options.header_fields())


def _begins_with_transactions(path: Path) -> bool:
    """Whether one of the first two lines of a file looks like a transaction."""
    try:
        with open_history(path) as file:
            lines = [file.readline(LINE_BYTES_MAX) for _ in range(2)]
    except OSError:  # `read_history` reports it
        return False
    return any(line.startswith(b"{") and b'"txn"' in line for line in lines)


def _wants_dequeues(header: Header, options: CheckOptions) -> bool:
    """Whether a checker needs each drain of a queue as a series of dequeues."""
    chosen = suites.create_checkers(options.checkers or ())
    if is_model(header.model):
        chosen += suites.suite_of(header)
    return any(checker.info.needs_dequeues for checker in chosen)
