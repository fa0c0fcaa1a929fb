"""Catches answers that are impossible in the model, such as a counter that reads "nonsense".

A history with such an answer could not be read. So it is recorded as `info`, because it is unknown what the operation
did, with an error that says what is wrong. `checkers.answers` reports it as a violation.

    check = AnswerCheck(Header(1, "counter"))
    check.sanitize(read, read.ok("nonsense"))   info, "malformed-answer: the value of a read that succeeded must be ..."
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.harness.history.header import Header
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.validate import EventCheck

MALFORMED: Final = "malformed-answer: "


class AnswerCheck:
    """Knows which answers fit the model of a history."""

    def __init__(self, header: Header) -> None:
        self._check = EventCheck(header, str)

    def sanitize(self, invocation: Op, op: Op) -> Op:
        """Return a client's completion `op`, or an `info` instead if it succeeded with a malformed value."""
        if op.type != "ok" or not self._find_problem(op.f, invocation.value, op.value):
            return op
        values = msgspec.json.decode(msgspec.json.encode([invocation.value, op.value]))  # a tuple is recorded as a list
        problem = self._find_problem(op.f, *values)
        return op.info(MALFORMED + problem, value=None) if problem else op

    def _find_problem(self, f: str, asked: Any, answered: Any) -> str:
        return self._check.problem("ok", f, answered) or self._check.describe_other_scans(f, asked, answered)
