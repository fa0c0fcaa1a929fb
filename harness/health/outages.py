"""Defines an outage. The same definition applies to the probes and to the workload.

A series of requests has an *expected* success rate: a lower bound of its rate before the first fault. The *score* of
some consecutive requests is the log-likelihood ratio of "half the expected rate" to "the expected rate". Failures raise
it, and successes lower it. They are an *outage* if it reaches `PROVEN`.

    expected rate              90 %    50 %    20 %
    failures in a row needed      9      35     118

If requests succeed independently at the expected rate or more, the chance that an outage begins at a given request is
at most one in a million. Sources: Wald, "Sequential tests of statistical hypotheses" (1945); Page, "Continuous
inspection schemes" (1954); Wilson's score interval (1927).
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate, takewhile
from typing import Final

from splitbrain.history.functions import FULL
from splitbrain.history.reasons import Reason, find_reason
from splitbrain.observations.servers import Sample, Series

PROVEN: Final = math.log(1e6)
SUSPECTED: Final = math.log(1e3)
"""This score is too high for a pass, and too low for a violation."""
RECOVERED: Final = -math.log(100)
"""This score shows a recovery. It takes seven successes in a row."""
NO_EVIDENCE: Final = (Reason.CLIENT, Reason.MALFORMED, Reason.THROTTLED, Reason.UNSUPPORTED, *FULL)
EXPECTED_MIN: Final = 0.01
EXPECTED_MAX: Final = 0.9
LATER_RATE_MAX: Final = 0.75
"""As at EXPECTED_MAX, it then takes five failures to suspect an outage."""


def estimate_rate(baseline: Sequence[Sample], standard_errors: float = 3) -> float:
    """Return the expected success rate: Wilson's lower bound, but at least a quarter of the observed rate."""
    count = len(baseline) + 1
    rate = (sum(sample.is_served for sample in baseline) + 0.5) / count
    prior = standard_errors**2 / count
    bound = (rate + prior / 2 - math.sqrt(prior * rate * (1 - rate) + prior**2 / 4)) / (1 + prior)
    return min(EXPECTED_MAX, max(bound, rate / 4, EXPECTED_MIN))


def cap_rate(expected: float, baseline: Sequence[Sample]) -> float:
    """Lower an expected rate to the observed rate of a part of its baseline, which may always have done worse."""
    if not baseline:
        return expected
    return max(EXPECTED_MIN, min(expected, sum(sample.is_served for sample in baseline) / len(baseline)))


def score(samples: Sequence[Sample], expected: float) -> float:
    """Return the score of these requests."""
    return _score_prefixes(samples, expected)[-1]


def is_proven(samples: Sequence[Sample], expected: float) -> bool:
    """Whether these requests are an outage, even if the server was able to serve all those with `NO_EVIDENCE`."""
    lenient = [each._replace(is_served=True) if find_reason(each.error) in NO_EVIDENCE else each for each in samples]
    return score(lenient, expected) >= PROVEN


def find_worst(samples: Sequence[Sample], expected: float) -> Sequence[Sample]:
    """Return the consecutive requests with the highest score; none if all were served. It takes linear time."""
    scores = _score_prefixes(samples, expected)
    start = stop = lowest = 0
    for index, total in enumerate(scores):
        if total < scores[lowest]:
            lowest = index
        elif total - scores[lowest] > scores[stop] - scores[start]:
            start, stop = lowest, index
    return samples[start:stop]


def find_worst_prefix(samples: Sequence[Sample], expected: float) -> Sequence[Sample]:
    """Like `find_worst`, for the requests from the first one on. It does not look beyond a recovery."""
    scores = list(takewhile(lambda total: total > RECOVERED, _score_prefixes(samples, expected)))
    return samples[: scores.index(max(scores))]


def ends_recovered(samples: Sequence[Sample], expected: float) -> bool:
    """Whether the last of these requests show a recovery."""
    return min(_score_prefixes(samples[::-1], expected)) <= RECOVERED


def find_worst_suffix(samples: Sequence[Sample], expected: float) -> Sequence[Sample]:
    """Like `find_worst_prefix`, but backwards from the last request."""
    return find_worst_prefix(samples[::-1], expected)[::-1]


def find_initial_failures(samples: Sequence[Sample]) -> Sequence[Sample]:
    """Return the failures before the first success, if that many are `SUSPECTED` at the later success rate.

    This needs no baseline, so it also works for a slow service and after an early fault.
    """
    failures = list(takewhile(lambda sample: not sample.is_served, samples))
    rate = cap_rate(LATER_RATE_MAX, samples[len(failures) :])
    return failures if -len(failures) * math.log(1 - rate) >= SUSPECTED else []


def select(samples: Sequence[Sample], start_s: float, end_s: float = math.inf) -> list[Sample]:
    """Select the requests that were sent and completed within a period."""
    return [sample for sample in select_sent(samples, start_s, end_s) if sample.completed_s <= end_s]


def select_sent(samples: Sequence[Sample], start_s: float, end_s: float) -> list[Sample]:
    """Select the requests that were sent within a period."""
    first = bisect_left(samples, start_s, key=lambda sample: sample.sent_s)
    last = bisect_left(samples, end_s, key=lambda sample: sample.sent_s)
    return list(samples[first:last])


def measure_resolution_s(series: Series) -> float:
    """Return how long all the probes of a series could fail or be delayed without reaching `SUSPECTED`."""
    failures = math.ceil(SUSPECTED / _score_failure(series.expected))
    latency_s = max((each.latency_s for each in series.samples if each.is_served), default=0.0)
    return (failures + 1) * series.spacing_s + latency_s


def describe_failures(series: Series, samples: Sequence[Sample], noun: str) -> str:
    """Return a clause such as '9 of 10 write probes failed ("timeout")'. At least one sample must be a failure."""
    errors = Counter(sample.error or "no error message" for sample in samples if not sample.is_served)
    [(error, _)] = errors.most_common(1)
    scope = f" on the key {series.key}" if series.key else series.node and f" at {series.node}"
    return f'{errors.total():,} of {len(samples):,} {series.f} {noun}{scope} failed ("{error}")'


def _score_failure(expected: float) -> float:
    return math.log((1 - expected / 2) / (1 - expected))


def _score_prefixes(samples: Sequence[Sample], expected: float) -> list[float]:
    success = math.log(1 / 2)
    failure = _score_failure(expected)
    return list(accumulate((success if sample.is_served else failure for sample in samples), initial=0.0))
