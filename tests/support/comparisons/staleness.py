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

VERSIONS = ("none", "global", "key")


def compare_staleness(seeds):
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

        if not expected:
            continue
        largest_k = max(k for k, _ in expected.values())
        largest_delta = max(delta for _, delta in expected.values())
        verdict = Staleness().check(history, Budget(60))
        assert verdict.counts["stale_reads"] == sum(k > 1 for k, _ in expected.values()), seed
        assert verdict.counts["k_max"] == largest_k, seed
        assert verdict.measures["delta_ms_max"] == largest_delta, seed  # events are a millisecond apart
        largest_ks[largest_k] += 1
    seeds.note(largest_ks.total() - largest_ks[1], largest_ks.total())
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
