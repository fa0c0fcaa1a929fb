"""Reads a history into memory, in the form that the chosen checkers need."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final, ParamSpec, TypeVar

from splitbrain.base.deadline import DeadlineExceeded, deadline_after
from splitbrain.base.errors import BudgetError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.models import is_model
from splitbrain.formats.drains import expand_drains
from splitbrain.formats.fields import parse_names
from splitbrain.formats.infer_model import DRAIN
from splitbrain.formats.json_lines import JsonLines
from splitbrain.formats.reader import read_history
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.models import with_usual_level_name
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.history import Header, History

P = ParamSpec("P")
T = TypeVar("T")

START_BYTES: Final = 1 << 16
"""How much of a file is read to see what kind of history it holds."""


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
    names = parse_names(options.names)
    column_reader = partial(_read_transactions, options=options, is_directory=path.is_dir())
    history = read_history(path, options.header_fields(), preferred, names, options.history_bytes_max, column_reader)
    history = with_usual_level_name(history.with_relative_times())
    if DRAIN in history.operations.fs and _wants_dequeues(history.header, options):
        return History(history.header, expand_drains(history.events), history.truncated, notes=history.notes)
    return history


def _read_transactions(lines: JsonLines, header: Header, options: CheckOptions, is_directory: bool) -> History | None:
    """Read transactions into columns. Returns None for other operations, or if other checkers are chosen."""
    is_run = is_directory and not lines.edn_lines  # its reports need versions, which these columns lack
    if is_run or b'"txn"' not in next(lines.read_blocks(START_BYTES), b""):
        return None
    named_checkers = suites.create_checkers(options.checkers or ())
    if not all(checker.info.accepts_columns for checker in named_checkers):
        return None
    from splitbrain.checkers.transactions.column_reader import read_transactions

    return read_transactions(lines, header)


def _wants_dequeues(header: Header, options: CheckOptions) -> bool:
    """Whether a checker needs each drain of a queue as a series of dequeues."""
    chosen = suites.create_checkers(options.checkers or ())
    if is_model(header.model):
        chosen += suites.suite_of(header)
    return any(checker.info.needs_dequeues for checker in chosen)
