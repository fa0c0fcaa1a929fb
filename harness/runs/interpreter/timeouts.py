"""How long each client waits for an answer.

An impatient client waits a few times as long as a success usually takes. A fixed short timeout would make every write
to a slow system indeterminate, and such writes show nothing and make the check slow.
"""

from __future__ import annotations

from collections import deque
from typing import Final

SHORTEST_S: Final = 0.35
LATENCY_FACTOR: Final = 4
LATENCY_QUANTILE: Final = 0.9
LATENCIES_KEPT: Final = 100


class Timeouts:
    """The timeouts of the processes of one run.

    Attributes:
        patient_s: The timeout of a patient client, and the longest of all.
        impatient: The workers whose next process is impatient.
    """

    def __init__(self, patient_s: float) -> None:
        self.patient_s = patient_s
        self.impatient: frozenset[int] = frozenset()
        self._latencies_s: deque[float] = deque(maxlen=LATENCIES_KEPT)
        self._chosen: dict[int, tuple[int | str, float]] = {}  # by worker: its process, and the timeout of that

    def seconds(self, worker: int, process: int | str) -> float:
        """The timeout of a process. It never changes, since a client learns it when it is opened."""
        if worker not in self.impatient:
            return self.patient_s
        if worker not in self._chosen or self._chosen[worker][0] != process:
            self._chosen[worker] = process, self._choose_short_s()
        return self._chosen[worker][1]

    def note_success(self, worker: int, latency_s: float) -> None:
        """Learn from a patient client. An impatient one never sees a slow success."""
        if worker not in self.impatient:
            self._latencies_s.append(latency_s)

    def _choose_short_s(self) -> float:
        latencies_s = sorted(self._latencies_s)
        usual_s = latencies_s[int(len(latencies_s) * LATENCY_QUANTILE)] if latencies_s else 0.0
        return min(self.patient_s, max(SHORTEST_S, LATENCY_FACTOR * usual_s))
