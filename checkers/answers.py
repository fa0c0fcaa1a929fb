"""Reports answers that make no sense under any guarantee, such as a counter that reads "nonsense".

`harness.history.answers` marks them while a run is recorded.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from splitbrain.harness.history import History
from splitbrain.harness.history.answers import MALFORMED
from splitbrain.harness.history.operations import INFO
from splitbrain.harness.history.verdict import Anomaly, Verdict

ANOMALIES_MAX: Final = 100


def malformed_answers(history: History) -> Verdict | None:
    """A violation for the answers that make no sense; None if there are none."""
    operations, anomalies, count = history.operations, list[Anomaly](), 0
    for row in np.flatnonzero((operations.status == INFO) & (operations.completion >= 0)).tolist():
        completion = history.events[int(operations.completion[row])]
        if not (completion.error or "").startswith(MALFORMED):
            continue
        count += 1
        if count <= ANOMALIES_MAX:
            problem = (completion.error or "").removeprefix(MALFORMED)
            sentence = f"The system gave p{completion.process} an answer that makes no sense: {problem}."
            begin = int(operations.invoke[row])
            anomalies.append(Anomaly("malformed-answer", "answers", sentence, completion.key, (begin,), begin))
    if not count:
        return None
    summary = f"{count:,} answer{'' if count == 1 else 's'} of the system made no sense."
    return Verdict(
        "answers", "invalid", summary, tuple(anomalies), {"anomalies": count}, guarantees={"answers": "invalid"}
    )
