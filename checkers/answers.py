"""Reports answers that do not fit their request, such as `[]` for a transaction, as errors of the client.

`harness.history.answers` marks them while a run is recorded. They accuse no system. But a client that garbles answers
may hide any anomaly, so a run with one of them is untested, unless it shows a violation.
"""

from __future__ import annotations

import numpy as np

from splitbrain.harness.history import History
from splitbrain.harness.history.answers import MALFORMED
from splitbrain.harness.history.operations import INFO
from splitbrain.harness.history.verdict import Verdict


def malformed_answers(history: History) -> Verdict | None:
    """An "unknown" verdict that quotes the first such answer; None if there is none."""
    operations = history.operations
    indeterminate = np.flatnonzero((operations.status == INFO) & (operations.completion >= 0))
    completions = [history.events[index] for index in operations.completion[indeterminate].tolist()]
    malformed = [op for op in completions if (op.error or "").startswith(MALFORMED)]
    if not malformed:
        return None
    if len(malformed) == 1:
        summary = "Error of the client: 1 answer did not fit its request."
    else:
        summary = f"Error of the client: {len(malformed):,} answers did not fit their requests."
    problem = (malformed[0].error or "").removeprefix(MALFORMED)
    reason = f"{summary} The first, to p{malformed[0].process}: {problem}. Correct the client."
    counts = {"malformed_answers": len(malformed)}
    return Verdict("answers", "unknown", summary, counts=counts, reason=reason, role="coverage")
