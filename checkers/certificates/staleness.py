"""Verifies verdicts on bounded staleness.

Definition. A read missed a write if the write had completed before the read began, and is newer than what the read
returned. Two metrics quantify how stale the read is:

    k       one more than the number of writes that it missed (Aiyer, Alvisi and Bazzi, "On the availability of
            non-strict quorum systems", 2005)
    delta   the time from the end of the first of them to the start of the read (Golab, Li and Shah, "Analyzing
            consistency properties for fun and profit", 2011)

A certificate has `bounds` for both metrics:

    valid       `worst` has the highest k, the highest delta and the number of reads, and is within the bounds
    too-stale   `read` has the metrics `k` and `delta_ns`, and one of them is above its bound

Writes are ranked by version if the key's versions are consistent, and otherwise by invocation. In that case a value
that was read ranks at the first completion that wrote or returned it, so a write counts as newer only if it must be.

Metrics of whole keys (gamma, and the k that a search finds) are not verified.
"""

from bisect import bisect_right, insort
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import TracedAccess, accesses_of
from splitbrain.checkers.certificates.events import NEVER
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly, Verdict

_RANK_OF_INITIAL_VALUE: Final = (-1,)


class _ReadStaleness(NamedTuple):
    k: int
    delta_ns: int


def verify_staleness(history: History, verdict: Verdict) -> Checks:
    """Check the stalest read, or each anomaly."""
    accesses = accesses_of(history)
    reads: dict[int, _ReadStaleness] = {}
    for key, of_key in accesses.by_key.items():
        reads.update(_measure_reads(of_key, is_versioned=key in accesses.versioned))
    if verdict.answer != "valid":
        return [partial(_check_anomaly, reads, anomaly) for anomaly in verdict.anomalies]
    if not verdict.certificate:
        return []
    return [partial(_check_valid, reads, verdict.certificate)]


def _check_valid(reads: Mapping[int, _ReadStaleness], certificate: Mapping[str, Any]) -> str:
    worst = _ReadStaleness(
        k=max(read.k for read in reads.values()),
        delta_ns=max(read.delta_ns for read in reads.values()),
    )
    claim = certificate["worst"]
    if (claim["k"], claim["delta_ns"], claim["reads"]) != (worst.k, worst.delta_ns, len(reads)):
        return f"the worst k and delta are {worst.k} and {worst.delta_ns} ns, of {len(reads)} reads."
    if _exceeds(worst, certificate["bounds"]):
        return "a read exceeds the staleness bound."
    return ""


def _check_anomaly(reads: Mapping[int, _ReadStaleness], anomaly: Anomaly) -> str:
    if anomaly.rule != "too-stale":
        return f"there is no rule {anomaly.rule!r}."
    claim = anomaly.certificate
    index = claim["read"]
    if index not in reads:
        return f"operation {index} is not a read whose source is known."
    measured = reads[index]
    if measured.k != claim["k"] or measured.delta_ns != claim["delta_ns"]:
        return f"the read {index} has different measurements: k is {measured.k}, and delta is {measured.delta_ns} ns."
    if not _exceeds(measured, claim["bounds"]):
        return f"the read {index} is within the staleness bound."
    return ""


def _exceeds(staleness: _ReadStaleness, bounds: Mapping[str, Any]) -> bool:
    k_max = bounds["k_max"]
    delta_ms_max = bounds["delta_ms_max"]
    if k_max is not None and staleness.k > k_max:
        return True
    return delta_ms_max is not None and staleness.delta_ns > delta_ms_max * 1e6


def _measure_reads(of_key: Sequence[TracedAccess], *, is_versioned: bool) -> Iterator[tuple[int, _ReadStaleness]]:
    """Yield (invocation, staleness) for every read of a key whose source is known."""
    first_completion = _find_first_completions(of_key)
    # An indeterminate write counts as completed once a read has returned it.
    finished_by = {write: first if write.response == NEVER else write for write, first in first_completion.items()}
    events = [(finisher.response, write) for write, finisher in finished_by.items()]
    events += [(read.invoke, read) for read in of_key if not read.wrote and read.traced]
    events.sort(key=lambda event: event[0])

    # About the writes that have completed so far:
    sorted_ranks: list[Any] = []
    finishers: list[TracedAccess] = []  # in order of response
    highest_ranks: list[Any] = []  # highest_ranks[i] is the highest rank among the writes of finishers[: i + 1]
    for _, access in events:
        check_deadline()
        rank: Any
        if access.wrote:
            rank = access.version if is_versioned else (access.invoke,)
            insort(sorted_ranks, rank)
            finishers.append(finished_by[access])
            highest_ranks.append(sorted_ranks[-1])
            continue
        if access.source is None:
            rank = _RANK_OF_INITIAL_VALUE
        elif is_versioned:
            rank = access.source.version
        else:
            rank = (first_completion[access.source].response,)
        missed = len(sorted_ranks) - bisect_right(sorted_ranks, rank)
        delta_ns = 0
        if missed:
            first_missed = finishers[bisect_right(highest_ranks, rank)]
            delta_ns = _measure_gap_ns(first_missed, access)
        yield access.invoke, _ReadStaleness(k=1 + missed, delta_ns=delta_ns)


def _find_first_completions(of_key: Sequence[TracedAccess]) -> dict[TracedAccess, TracedAccess]:
    """For each write that is known to have happened, the first to complete of it and the reads that returned it."""
    first: dict[TracedAccess, TracedAccess] = {}
    for access in of_key:
        check_deadline()
        write = access if access.wrote else access.source
        if write is None or access.response == NEVER:
            continue
        if write not in first or access.response < first[write].response:
            first[write] = access
    return first


def _measure_gap_ns(earlier: TracedAccess, later: TracedAccess) -> int:
    """The time from the end of one access to the start of another; 0 if the history has no timestamps."""
    end = earlier.operation.end
    begin = later.operation.begin
    if end is None or end.time is None or begin.time is None:
        return 0
    return max(0, begin.time - end.time)
