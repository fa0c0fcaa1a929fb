"""Re-checks staleness: for every read how many finished writes it missed (k - 1 of them), and for how long (delta).

    valid     the stalest read is as stale as the certificate says, which is within the bounds
    invalid   each read missed as many finished writes, for as long, as is claimed, and that is above a bound

Writes are ranked by version if the key's versions are consistent, and otherwise by invocation. In that case a value
that was read ranks at the first completion that wrote or returned it, so a write counts as newer only if it must be.

Figures about whole keys (gamma, and the k that a search finds) are not re-checked.
"""

from bisect import bisect_right, insort
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import Access, Accesses, accesses_of
from splitbrain.checkers.certificates.events import NEVER
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly, Verdict

Figures = Mapping[int, tuple[int, int]]
"""Read → (k, delta in nanoseconds)."""


def verify_staleness(history: History, verdict: Verdict) -> Checks:
    """Check the stalest read, or each anomaly."""
    accesses = accesses_of(history)
    figures = {read: measured for key in accesses.by_key for read, measured in _measure_reads(accesses, key)}
    if verdict.answer == "valid":
        return [partial(_check_valid, figures, verdict.certificate)] if verdict.certificate else []
    return [partial(_check_anomaly, figures, anomaly) for anomaly in verdict.anomalies]


def _check_valid(figures: Figures, certificate: Mapping[str, Any]) -> str:
    k, delta_ns = (max(measured[column] for measured in figures.values()) for column in (0, 1))
    worst = certificate["worst"]
    if (k, delta_ns, len(figures)) != (worst["k"], worst["delta_ns"], worst["reads"]):
        return f"the worst k and delta are {k} and {delta_ns} ns, of {len(figures)} reads."
    return "a read is staler than allowed." if _exceeds(k, delta_ns, certificate["bounds"]) else ""


def _check_anomaly(figures: Figures, anomaly: Anomaly) -> str:
    claim = anomaly.certificate
    measured = figures.get(claim["read"])
    if measured is None or measured != (claim["k"], claim["delta_ns"]):
        return f"the read {claim['read']} has other figures: {measured}."
    return "" if _exceeds(*measured, claim["bounds"]) else f"the read {claim['read']} is not staler than allowed."


def _exceeds(k: int, delta_ns: int, bounds: Mapping[str, Any]) -> bool:
    k_max, delta_ms_max = bounds["k_max"], bounds["delta_ms_max"]
    return (k_max is not None and k > k_max) or (delta_ms_max is not None and delta_ns > delta_ms_max * 1e6)


def _measure_reads(accesses: Accesses, key: bytes) -> Iterator[tuple[int, tuple[int, int]]]:
    """Yield (invocation, (k, delta in nanoseconds)) for every read of a key whose source is known."""
    of_key, versioned = accesses.by_key[key], key in accesses.versioned
    first: dict[Access, Access] = {}  # for each write, the first operation to complete with its value
    for access in of_key:
        checkpoint()
        write = access if access.wrote else access.source
        if write is not None and access.response < (first[write].response if write in first else NEVER):
            first[write] = access
    # An indeterminate write counts as finished once a read has returned it.
    over = [write if write.response != NEVER else access for write, access in first.items()]
    finished = sorted(zip(over, first, strict=True), key=lambda item: item[0].response)
    events: list[tuple[int, Access, bool]] = [(end.response, write, True) for end, write in finished]
    events += [(read.invoke, read, False) for read in of_key if not read.wrote and read.traced]
    ranks: list[Any] = []  # of the finished writes, sorted
    newest: list[Any] = []  # running maximum of the ranks, in order of finishing
    for _, access, is_over in sorted(events, key=lambda event: event[0]):
        checkpoint()
        if is_over:
            rank = access.version if versioned else (access.invoke,)
            insort(ranks, rank)
            newest.append(max([rank, *newest[-1:]]))
            continue
        source, rank = access.source, (-1,)
        if source is not None:
            rank = source.version if versioned else (first[source].response,)
        missed, delta_ns = len(ranks) - bisect_right(ranks, rank), 0
        if missed:
            end = finished[bisect_right(newest, rank)][0].operation.end
            if end is not None and end.time is not None and access.operation.begin.time is not None:
                delta_ns = max(0, access.operation.begin.time - end.time)
        yield access.invoke, (1 + missed, delta_ns)
