"""Decides whether a history is judged event by event. `checkers.streaming` does the judging."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from splitbrain.checkers.judge import build_unjudged_result
from splitbrain.harness.history.files import size_of
from splitbrain.harness.history.reader import read_header
from splitbrain.harness.history.validate import MalformedError
from splitbrain.harness.judging import suites
from splitbrain.harness.judging.options import CheckOptions
from splitbrain.harness.verdicts.result import Result

if TYPE_CHECKING:
    from splitbrain.harness.interfaces.protocols import Progress


STREAM_THRESHOLD_BYTES: Final = 256 << 20
"""Larger session histories are streamed, unless an option needs the whole history."""


def try_streaming(options: CheckOptions, progress: Progress) -> Result | None:
    """Judge event by event, if that was asked for, or if the file is very large; None if it has to be read whole."""
    if not options.stream:
        needs_whole_history = options.checkers or options.sessions or options.verify == "all"
        if needs_whole_history or not _is_large_session_history(options.path, options.model):
            return None
    from splitbrain.checkers.streaming.files import check_stream
    from splitbrain.harness.history.streaming import StreamError

    try:
        return check_stream(options.path, options.header_fields(), options.new_budget(progress))
    except StreamError as error:
        if not options.stream:
            return None
        reason = f"The history cannot be judged event by event, as {error}. Leave out --stream."
        return build_unjudged_result(options.path.name, reason)


def _is_large_session_history(path: Path, model: str | None) -> bool:
    if not path.is_file() or size_of(path) < STREAM_THRESHOLD_BYTES:
        return False
    try:
        header, _ = read_header(path) or (None, 0)
    except MalformedError:
        return False
    if not model and header is not None:
        model = header.model
    return model == suites.SESSION
