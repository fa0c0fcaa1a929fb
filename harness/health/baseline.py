"""Compares the success rate of reads and writes with their *baseline*: the rate before the first fault.

    before the fault   ok ok ok ok ok ok ok ok          after it   fail fail ok fail fail fail ok fail      degraded

Each operation has a threshold well below its baseline. An attempt that is served scores `1 - threshold`, and any other
scores `-threshold`, so the sum rises while the success rate is above the threshold and falls while it is below. A rate
is decided once the sum leaves a band around zero (Wald's sequential test, 1945). So neither a lucky success nor a few
errors decide it.

A CAS mismatch, a lock that is held or an aborted transaction counts as served: the system processed the request. But if
nothing commits any more, as with a row that stays locked, the aborts are failures.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from heapq import nlargest
from typing import Final, Literal, NamedTuple

from splitbrain.history.final_responses import HARMLESS_READS, SERVED_SHARE_MIN, served_concurrently
from splitbrain.history.functions import WRITES, is_read_only
from splitbrain.history.op import NEMESIS, Op

Access = Literal["reads", "writes"]
ACCESSES: Final[tuple[Access, ...]] = ("reads", "writes")
Rate = Literal["recovered", "degraded", "undecided"]

THRESHOLD_SHARE: Final = 0.7
THRESHOLD_MIN: Final = 0.05
RELIABLE_THRESHOLD: Final = 0.5
RECOVERED_SCORE: Final = 6.0
"""The score that shows a recovery. With a perfect baseline, it takes 20 successes in a row."""
LIKELY_SCORE: Final = 2.0
"""The score that suffices if nothing points to a problem: 7 successes in a row."""
DEGRADED_FAILURES: Final = 10
"""This many failures in a row, or a mix with the same score, show that a rate is degraded."""
FAILURES_MIN: Final = 3
"""Fewer failures show nothing, even without a success."""
ABORTS_FACTOR: Final = 5
"""By chance, a run of aborts is hardly this many times as long as all others."""
NOTICEABLE_SCORE: Final = 1.5
"""Failures that cost less, such as two with a perfect baseline, do not prolong a time to recover."""
REJECTIONS: Final[Mapping[str, re.Pattern[str]]] = {
    f: re.compile(pattern, re.IGNORECASE)
    for f, pattern in {
        "cas": "mismatch",
        "transfer": "insufficient(?:$|:|.funds|.balance)|http-4(?!29)",
        "acquire": "held",
        "write": "absent$",
        "increment": "overflow$",
        **dict.fromkeys(("append", "add", "enqueue", "txn"), "too-large$"),
    }.items()
}
"""For each operation, the start of an error that the stored data explains."""
ABORT: Final = re.compile(
    r"^(?:abort|conflict|mismatch|http-409)"
    r"|\b(?:40001\b|40P01\b|deadlock|could not serialize|serialization|write ?conflict)",
    re.IGNORECASE,
)
"""Matches an error that concurrent operations explain."""


class Attempt(NamedTuple):
    """A read or a write that has completed. Times are in seconds on the history's clock."""

    invoked_s: float
    completed_s: float
    is_served: bool
    invocation: Op
    completion: Op

    @property
    def node(self) -> str | None:
        """The node that was contacted, or else the one that responded."""
        return self.invocation.node or self.completion.node

    @property
    def has_committed(self) -> bool:
        """Whether it was served, and not aborted."""
        return self.is_served and not is_abort(self.completion)


@dataclass(frozen=True)
class Series:
    """The attempts of one operation, such as `cas`, in the order of their invocations.

    Attributes:
        baseline: Those that completed before the first fault; in a run without faults, the first quarter.
        threshold: The success rate below which the operation is degraded.
        scope: A phrase such as " on the key k1", if these are only some of its attempts.
    """

    attempts: Sequence[Attempt]
    baseline: Sequence[Attempt]
    threshold: float
    scope: str = ""

    @property
    def is_reliable(self) -> bool:
        """Whether the operation nearly always succeeded before the faults."""
        return self.threshold >= RELIABLE_THRESHOLD

    def between(self, start_s: float, end_s: float = math.inf) -> Sequence[Attempt]:
        """Return the attempts that were invoked in this period."""
        first = bisect_left(self.attempts, start_s, key=lambda attempt: attempt.invoked_s)
        last = bisect_left(self.attempts, end_s, key=lambda attempt: attempt.invoked_s)
        return self.attempts[first:last]

    def classify(self, score: float, needed: float = RECOVERED_SCORE) -> Rate:
        """Classify a sum of scores."""
        if score >= needed:
            return "recovered"
        is_degraded = round(score / self.threshold, 6) <= -DEGRADED_FAILURES
        return "degraded" if is_degraded else "undecided"

    def rate_at_end(self, attempts: Sequence[Attempt]) -> Rate:
        """Decide the rate of the latest of these attempts, looking back only as far as necessary."""
        score = 0.0
        for attempt in reversed(attempts):
            score += attempt.is_served - self.threshold
            if (rate := self.classify(score)) != "undecided":
                return rate
        return self.classify(score, LIKELY_SCORE)

    def find_last_degraded(self, attempts: Sequence[Attempt]) -> Attempt | None:
        """If these attempts begin with a degraded period, return its last failure: where the score is lowest."""
        lowest = -min(NOTICEABLE_SCORE, DEGRADED_FAILURES * self.threshold)
        last = None
        score = 0.0
        highest_needed = RECOVERED_SCORE
        for attempt in attempts:
            score += attempt.is_served - self.threshold
            if score <= lowest:
                lowest = score
                last = attempt
                highest_needed = lowest + RECOVERED_SCORE
            elif score >= highest_needed:
                break  # it has recovered, so later failures are another outage
        return last

    def describe_drop(self, completions: Sequence[Op]) -> str:
        """Compare some completions, of which at least one is a failure, with the baseline. Returns a clause."""
        errors = Counter(op.error or "no error message" for op in list_failures(completions))
        [(error, _)] = errors.most_common(1)
        clause = f'{errors.total()} of {len(completions)} {completions[0].f} operations{self.scope} failed ("{error}")'
        if not self.baseline:
            return clause
        failures = sum(not attempt.is_served for attempt in self.baseline)
        return f"{clause}, against {failures:,} of {len(self.baseline):,} at the start of the run"


def is_served(completion: Op) -> bool:
    """Whether the system processed a request, even if it rejected it."""
    if completion.type != "fail":
        return completion.type == "ok"
    error = completion.error or ""
    rejection = REJECTIONS.get(completion.f)
    return bool((rejection and rejection.match(error)) or ABORT.search(error))


def is_abort(completion: Op) -> bool:
    """Whether a request was rejected because of concurrent ones. The conflict of a CAS may be a mismatch."""
    return completion.type == "fail" and completion.f != "cas" and bool(ABORT.search(completion.error or ""))


def list_failures(completions: Sequence[Op]) -> Sequence[Op]:
    """Return the completions that were not served. That includes the aborts, if nothing else was served."""
    if all(map(is_abort, filter(is_served, completions))):
        return completions
    return [completion for completion in completions if not is_served(completion)]


def collect_series(events: Iterable[Op]) -> dict[Access, list[Series]]:
    """Group the reads and the writes of a history by operation. One that was never served has no series."""
    attempts: dict[tuple[Access, str], list[Attempt]] = defaultdict(list)
    invocations: dict[int | str, Op] = {}
    first_fault = math.inf
    for op in events:
        if op.process == NEMESIS:
            if op.f.startswith("start-"):
                first_fault = min(first_fault, op.index)
        elif op.type == "invoke":
            invocations[op.process] = op
        elif (invocation := invocations.pop(op.process, None)) and (access := _find_access(invocation)):
            attempt = Attempt((invocation.time or 0) / 1e9, (op.time or 0) / 1e9, is_served(op), invocation, op)
            attempts[access, op.f].append(attempt)

    series: dict[Access, list[Series]] = {access: [] for access in ACCESSES}
    for (access, _), group in attempts.items():
        if any(attempt.has_committed for attempt in group):
            series[access].append(_build_series(_discount_stalled_aborts(group), first_fault))
    return series


def _discount_stalled_aborts(attempts: list[Attempt]) -> list[Attempt]:
    """Count the longest run of aborts without a commit as failures, if it is far longer than any other."""
    runs: list[list[int]] = [[], []]  # the positions of the aborts between two commits
    for position, attempt in enumerate(attempts):
        if attempt.has_committed and runs[-1]:
            runs.append([])
        elif attempt.is_served and not attempt.has_committed:
            runs[-1].append(position)
    longest, second = nlargest(2, runs, key=len)
    if len(longest) < DEGRADED_FAILURES + ABORTS_FACTOR * len(second):
        return attempts
    stalled = set(longest)
    return [each._replace(is_served=False) if position in stalled else each for position, each in enumerate(attempts)]


def _find_access(invocation: Op) -> Access | None:
    """Releases, dequeues and streams are neither: a healthy system may reject them for any length of time."""
    if invocation.f in HARMLESS_READS and is_read_only(invocation):
        return "reads"
    return "writes" if invocation.f in WRITES or invocation.f in ("txn", "generate", "acquire") else None


def _build_series(attempts: list[Attempt], first_fault: float) -> Series:
    attempts.sort(key=lambda attempt: attempt.invoked_s)
    if first_fault == math.inf:
        baseline = attempts[: math.ceil(len(attempts) / 4)]
    else:
        baseline = [attempt for attempt in attempts if attempt.completion.index < first_fault]
    # One extra failure keeps a short baseline from counting as perfect. The rate is squared because a low one is also
    # unstable: where followers reject requests, it depends on how many clients the current leader has.
    rate = sum(attempt.is_served for attempt in baseline) / (len(baseline) + 1)
    return Series(attempts, baseline, threshold=max(THRESHOLD_MIN, THRESHOLD_SHARE * rate**2))


def find_serving_nodes(series: Sequence[Series]) -> list[str]:
    """Return the nodes that served these operations concurrently in the baseline; [] if only leaders did."""
    baseline = [attempt for each in series for attempt in each.baseline]
    if sum(attempt.is_served for attempt in baseline) < SERVED_SHARE_MIN * len(baseline):
        return []
    successes = [each.completion for each in baseline if each.completion.type == "ok" and each.completion.node]
    if not served_concurrently(sorted(successes, key=lambda op: op.index)):
        return []
    return sorted({str(op.node) for op in successes})


def skip_outage(attempts: Sequence[Attempt]) -> Sequence[Attempt]:
    """Drop the attempts before the first one that was served."""
    first = next((position for position, attempt in enumerate(attempts) if attempt.is_served), len(attempts))
    return attempts[first:]
