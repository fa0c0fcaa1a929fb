"""A checker whose verifier does what a test wants."""

from splitbrain.base.deadline import check_deadline
from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.harness.analysis.results import build_history_result
from splitbrain.harness.analysis.verification import verify_verdicts
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Anomaly, Verdict

EMPTY_HISTORY = History(Header(), ())


class FakeChecker:
    """A checker with a scripted verifier: each of `outcomes` verifies one certificate."""

    def __init__(self, name, *outcomes):
        self.info = CheckerInfo(name, polls_budget=True)
        self.outcomes = outcomes

    def verify(self, history, verdict):
        return self.outcomes


def verdict_of(*names):
    anomalies = {name: Anomaly("x", name, "A sentence.", certificate={"ops": [1]}) for name in names}
    verdicts = tuple(Verdict(name, "invalid", "Broken.", (anomaly,)) for name, anomaly in anomalies.items())
    return sum_up(verdicts)


def sum_up(verdicts):
    return build_history_result(EMPTY_HISTORY, verdicts, [], title="a file", why_untested="")


def recheck(result, *checkers):
    with gc_paused():  # a full collection would use up the budget
        return sum_up(verify_verdicts(EMPTY_HISTORY, result.verdicts, checkers, Budget(0.2), "quick"))


def confirms():
    return ""


def endless(*_):
    while True:
        check_deadline()


def gives_up():
    raise GaveUpError("too much to look at")
