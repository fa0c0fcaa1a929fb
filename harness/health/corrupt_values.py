"""Finds operations that failed because they read a corrupt value.

A transaction or a compare-and-set cannot continue with such a value, so it is recorded as `fail`, with the reason
`corrupt-value`. Checkers ignore failed operations, but no consistency model allows that read.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from splitbrain.base.words import format_count
from splitbrain.checkers.core.kinds import GARBAGE_READ
from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.checkers.core.verdict_facts import with_checker_info
from splitbrain.history import History
from splitbrain.history.op import process_name
from splitbrain.history.operations import OK
from splitbrain.history.reasons import Reason, find_reason, strip_code
from splitbrain.verdicts.verdict import Anomaly, Verdict

INFO: Final = CheckerInfo(name="integrity", guarantees=(), kinds=(GARBAGE_READ,))


def check_integrity(history: History) -> Verdict | None:
    """Return a violation with the first operation that failed on a corrupt value; None if there is none."""
    operations = history.operations
    if operations.error is None:
        unsuccessful = np.flatnonzero((operations.status != OK) & (operations.completion >= 0))
        rows = [row for row in unsuccessful if history.events[operations.completion[row]].reason is Reason.CORRUPT]
    else:  # avoids decoding the events of a long file
        codes = [code for code, error in enumerate(operations.errors) if find_reason(error) is Reason.CORRUPT]
        rows = list(np.flatnonzero(np.isin(operations.error, codes)))
    if not rows:
        return None

    invocation = int(operations.invoke[rows[0]])
    first = history.events[int(operations.completion[rows[0]])]
    anomaly = Anomaly(
        name=GARBAGE_READ.name,
        guarantee=INFO.name,
        sentence=f"{process_name(first.process)} read a corrupt value: {strip_code(first.error)}.",
        key=first.key,
        ops=(invocation,),
        decisive_op=invocation,
    )
    verdict = Verdict(
        checker=INFO.name,
        answer="invalid",
        summary=f"{format_count(len(rows), 'operation')} read a corrupt value.",
        anomalies=(anomaly,),
        unlisted={GARBAGE_READ.name: tuple(operations.invoke[rows[1:]].tolist())},
    )
    return with_checker_info(verdict, INFO)
