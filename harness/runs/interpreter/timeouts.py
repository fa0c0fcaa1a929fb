"""Decides how long each client waits for a response.

An impatient client waits a few times as long as a success usually takes. A fixed short timeout would make every write
to a slow system indeterminate, and such writes show nothing and make the check slow.
"""

from __future__ import annotations

from collections import deque
from typing import Final

SHORTEST_S: Final = 0.35
LATENCY_FACTOR: Final = 4
LATENCY_QUANTILE: Final = 0.9
LATENCIES_MAX: Final = 100
"""An impatient client waits 4 times the 90th percentile of the last 100 latencies, but at least SHORTEST_S."""


class Timeouts:
    """The timeouts of the processes of one run.

    Attributes:
        patient_s: The timeout of a patient client, and the longest of all.
        impatient: The workers whose next process is impatient.
    """

    def __init__(self, patient_s: float) -> None:
        self.patient_s = patient_s
        self.impatient: frozenset[int] = frozenset()
        self._latencies_s: deque[float] = deque(maxlen=LATENCIES_MAX)
        self._short_timeouts: dict[int, tuple[int | str, float]] = {}  # worker → (its current process, the timeout)

    def seconds(self, worker: int, process: int | str) -> float:
        """Return the timeout of a process. It never changes, because the client receives it when it is opened."""
        if worker not in self.impatient:
            return self.patient_s
        known_process, timeout_s = self._short_timeouts.get(worker, (None, 0.0))
        if known_process != process:
            timeout_s = self._choose_short_s()
            self._short_timeouts[worker] = (process, timeout_s)
        return timeout_s

    def note_success(self, worker: int, latency_s: float) -> None:
        """Note the latency of a success. Impatient clients don't count, because they never see a slow one."""
        if worker not in self.impatient:
            self._latencies_s.append(latency_s)

    def _choose_short_s(self) -> float:
        latencies_s = sorted(self._latencies_s)
        usual_s = 0.0
        if latencies_s:
            usual_s = latencies_s[int(len(latencies_s) * LATENCY_QUANTILE)]
        return min(self.patient_s, max(SHORTEST_S, LATENCY_FACTOR * usual_s))
