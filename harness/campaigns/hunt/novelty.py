"""Detects whether a run triggered behavior that no earlier run did.

The *features* of a run are the roles and phases that its faults targeted, the lines that servers logged, and their file
operations. Numbers and names are left out of a line, so that it stands for the place in the code that wrote it.

>>> mask_line("12:03:07 raft: 8e9e05c5 became follower at term 12")
'raft became follower at term'
"""

from __future__ import annotations

import re
import statistics
from collections import deque
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final

from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.history.circumstances import count_hits
from splitbrain.history.faults import fault_windows

WORD: Final = re.compile(r"\b[A-Za-z][a-z]+\b")
"""A natural-language word. An identifier with digits or with capitals inside may be random."""
WORDS_MAX: Final = 10
LINE_MAX: Final = 300
LINES_MAX: Final = 5_000
"""How many lines of one log are read."""
FEATURES_MAX: Final = 50_000
"""Bounds the memory of a hunt whose servers log random words."""
RECENT_RUNS: Final = 8


def mask_line(line: str) -> str:
    """Return the first words of a line of a log."""
    return " ".join(WORD.findall(line[:LINE_MAX])[:WORDS_MAX])


def find_features(finished: FinishedRun) -> frozenset[str]:
    """Extract the features of a run."""
    features = {f"log: {mask_line(line)}" for line in _read_log_lines(finished)}
    features.update(f"file: {operation.event} {operation.file}" for operation in finished.file_operations)
    if finished.history is not None:
        # The fault type is left out: that it was sampled is not new behavior.
        hits = count_hits(fault_windows(finished.history.events))
        features.update(f"state: {role} {phase}" for _, role, phase in hits)
    return frozenset(features)


def _read_log_lines(finished: FinishedRun) -> Iterator[str]:
    if finished.test.environment.is_simulated:
        for lines in finished.logs.values():
            yield from lines[:LINES_MAX]
        return
    for path in finished.run.file("nodes").glob("*/*.log"):
        with suppress(OSError), path.open(errors="replace") as log:
            yield from islice(log, LINES_MAX)


class Novelty:
    """The features seen so far in a hunt."""

    def __init__(self) -> None:
        self._seen: set[str] = set()
        self._recent_counts: deque[int] = deque(maxlen=RECENT_RUNS)

    def add(self, features: Collection[str]) -> bool:
        """Add the features of a run, and return whether more of them are new than in a usual recent run."""
        if len(self._seen) >= FEATURES_MAX:
            return False
        is_first = not self._seen  # everything is new to it, whatever it has sampled
        new_features = set(features) - self._seen
        self._seen |= new_features
        if is_first:
            return False
        usual_count = statistics.median(self._recent_counts or [0])
        self._recent_counts.append(len(new_features))
        return len(new_features) > usual_count
