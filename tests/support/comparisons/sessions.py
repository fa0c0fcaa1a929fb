"""Session guarantees against brute force, on small random histories."""

from collections import Counter
from random import Random

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Causal, Definition, Sessions
from splitbrain.checkers.sessions.trace import build_trace
from splitbrain.history import Header, History
from tests.support.oracle import guarantees as oracle
from tests.support.oracle import session_models
from tests.support.oracle.guarantees import SUBSETS
from tests.support.oracle.lagging_store import LaggingStore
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


def record_small_history(workload, random):
    """A history with at most five writes and four reads, which brute force can decide."""
    while True:
        store = LaggingStore(
            workload,
            seed=random.getrandbits(64),
            values=random.choice((0, 1, 2, 2, 3)),
            is_sticky=random.random() < 0.5,
            chaos=random.choice((0.1, 0.5, 1)),
            errors=0.1,
            keys=random.choice((1, 1, 2)),
            sessions=random.choice((1, 2, 2, 3)),
            clients=3,
            lag=2,
        )
        history = store.record(random.randint(4, 9), order="session" if random.random() < 0.15 else "")
        is_read = Counter(step.f in session_models.READS for step in session_models.list_steps(history.events))
        if 2 <= is_read[False] <= 5 and 2 <= is_read[True] <= 4:
            return history


def compare_model(seeds, workload):
    """Compare a model on histories with repeated values, indeterminate writes and overlapping requests."""
    answers = Counter()
    for seed in seeds:
        random = Random(seed)
        history = record_small_history(workload, random)
        order = random.choice((*ORDERS, "causal"))
        asked = SUBSETS[-1] if order == "causal" else random.choice(SUBSETS)
        per_key = order != "causal" and random.random() < 0.2
        checker = Causal() if order == "causal" else Sessions(asked, Definition(order, per_key))
        header = history.header
        holds = session_models.holds(
            header.model, history.events, asked, order, timed=not header.order, per_key=per_key
        )
        verdict = checker.check(history, Budget(60))
        assert verdict.answer == ("valid" if holds else "invalid"), (seed, checker)
        assert verify(history, verdict) == [], (seed, checker)
        answers[holds] += 1
    assert min(answers[True], answers[False]) > 0.03 * answers.total(), answers
    seeds.note(answers[False], answers.total())
