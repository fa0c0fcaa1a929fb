"""The staleness of reads against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.checkers.staleness import Staleness
from splitbrain.checkers.staleness.samples import collect_samples
from splitbrain.harness.history import Header, History
from tests.support.oracle import staleness as oracle
from tests.support.oracle.guarantees import Case
from tests.support.oracle.rechecked import verify
from tests.support.oracle.replicas import Sessions as Replicas


def compare_staleness(seeds):
    seen = Counter()
    for seed in seeds:
        events = Replicas(seed).history(10, 2, ("none", "global", "key")[seed % 3])
        history = History(Header(1, "register"), events)
        trace = build_trace(history)
        believed = trace.believed[trace.keys]
        if not len(trace) or believed.any() != believed.all():
            continue
        case = Case(events)
        impossible = {int(trace.invoke[entry.read]) for entry in trace.impossible}
        expected = {begin: k for begin, k in oracle.per_read(case, believed.all()).items() if begin not in impossible}
        samples = collect_samples(history)
        operations = history.operations
        deltas = [
            0 if first < 0 else int(began - samples.writes.ended[first])
            for began, first in zip(samples.reads.began, samples.missed.first, strict=True)
        ]
        begins = operations.invoke[samples.reads.row].tolist()
        assert dict(zip(begins, zip(samples.missed.k.tolist(), deltas, strict=True), strict=True)) == expected, seed
        bounds = {"k_max": 1 + seed % 3 if seed % 2 else None, "delta_ms_max": 3.0 if seed % 5 == 0 else None}
        verdict = Staleness(**bounds).check(history, Budget(60))
        assert verify(history, verdict) == [], seed
        above = [
            (bounds["k_max"] and k > bounds["k_max"]) or (bounds["delta_ms_max"] and delta > 3)
            for k, delta in expected.values()
        ]
        assert (verdict.answer == "invalid") == any(above), seed
        assert verdict.counts.get("anomalies", 0) == sum(map(bool, above)), seed
        seen.update([verdict.answer, max((k for k, _ in expected.values()), default=1)])
    seeds.note(seen["invalid"], seen["valid"] + seen["invalid"])
    assert min(seen["valid"], seen["invalid"], seen[2], seen[3]) > len(seeds) // 50
