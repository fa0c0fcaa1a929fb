"""Session guarantees against brute force, on small random histories."""

from collections import Counter
from random import Random

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Definition, Sessions
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.history import Header, History
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.guarantees import SUBSETS
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify

ORDERS = ("real-time", "real-time", "convergent", "weak")


class Case:
    """A small history and a definition, to be checked by both brute force and the checker."""

    def __init__(self, seed, versions=None, most=7, events=None):
        random = Random(seed)
        versions = versions or random.choice(("none", "global", "key"))
        self.timed = random.random() < 0.85
        order = "" if self.timed else "session"
        events = events or Replicas(seed).history(most=most, keys=2, versions=versions)
        self.history = History(Header(splitbrain=1, model="register", order=order), events)
        self.definition = Definition(order=random.choice(ORDERS), per_key=random.random() < 0.25)
        trace = build_trace(self.history)
        # The oracle uses the versions of all keys or of none, so a history with a mixture is not usable.
        trusted = trace.trusted[trace.keys]
        self.versions = bool(trusted.all())
        self.usable = len(trace) > 0 and trusted.all() == trusted.any()

    def holds(self, asked):
        return oracle.holds(
            self.history.events,
            asked,
            versions=self.versions,
            timed=self.timed,
            order=self.definition.order,
            per_key=self.definition.per_key,
        )

    def check(self, asked):
        verdict = Sessions(asked, self.definition).check(self.history, Budget(60))
        assert verify(self.history, verdict) == []
        return verdict


def compare(seeds, subset=None, versions=None):
    answers = Counter()
    for seed in seeds:
        case = Case(seed, versions)
        asked = subset or SUBSETS[seed % len(SUBSETS)]
        if case.usable:
            holds = case.holds(asked)
            expected = "valid" if holds else "invalid"
            assert case.check(asked).answer == expected, (seed, asked)
            answers[holds] += 1
    assert answers[False] > 0.05 * answers.total()
    assert answers[True] > 0.3 * answers.total()
    return answers


def compare_guarantees(seeds, versions):
    answers = compare(seeds, versions=versions)
    seeds.note(answers[False], answers.total())
