"""The staleness of reads against brute force, on small random histories."""

from collections import Counter

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.checkers.staleness import Staleness
from splitbrain.checkers.staleness.samples import collect_samples
from splitbrain.history import Header, History
from tests.support.oracle import staleness as oracle
from tests.support.oracle.guarantees import Case
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify

VERSIONS = ("none", "global", "key")


def compare_staleness(seeds):
    answers = Counter()
    largest_ks = Counter()
    for seed in seeds:
        events = Replicas(seed).history(most=10, keys=2, versions=VERSIONS[seed % 3])
        history = History(Header(splitbrain=1, model="register"), events)
        trace = build_trace(history)
        trusted = trace.trusted[trace.keys]
        if not len(trace) or trusted.any() != trusted.all():
            continue  # the oracle uses the versions of all keys or of none

        expected = oracle.per_read(Case(events), has_versions=trusted.all())
        for entry in trace.impossible:
            expected.pop(int(trace.invoke[entry.read]), None)
        assert measure_reads(history) == expected, seed

        k_max = 1 + seed % 3 if seed % 2 else None
        delta_ms_max = 3.0 if seed % 5 == 0 else None
        verdict = Staleness(k_max=k_max, delta_ms_max=delta_ms_max).check(history, Budget(60))
        assert verify(history, verdict) == [], seed
        too_stale = count_reads_above(expected.values(), k_max, delta_ms_max)
        assert (verdict.answer == "invalid") == (too_stale > 0), seed
        assert verdict.counts.get("anomalies", 0) == too_stale, seed

        answers[verdict.answer] += 1
        largest_k = max((k for k, _ in expected.values()), default=1)
        largest_ks[largest_k] += 1
    seeds.note(answers["invalid"], answers["valid"] + answers["invalid"])
    assert min(answers["valid"], answers["invalid"]) > len(seeds) // 50
    assert min(largest_ks[2], largest_ks[3]) > len(seeds) // 50


def measure_reads(history):
    """Return the checker's k and delta (in events) of each read, by the event at which it began."""
    samples = collect_samples(history)
    invocations = history.operations.invoke[samples.reads.row].tolist()
    reads = zip(invocations, samples.reads.began, samples.missed.k.tolist(), samples.missed.first, strict=True)
    measures = {}
    for invocation, began, k, first_missed in reads:
        delta = 0
        if first_missed >= 0:
            delta = int(began - samples.writes.ended[first_missed])
        measures[invocation] = (k, delta)
    return measures


def count_reads_above(measures, k_max, delta_ms_max):
    """Count the reads that exceed a bound. Events are a millisecond apart, so delta is in milliseconds too."""
    count = 0
    for k, delta in measures:
        exceeds_k = k_max is not None and k > k_max
        exceeds_delta = delta_ms_max is not None and delta > delta_ms_max
        if exceeds_k or exceeds_delta:
            count += 1
    return count
