"""Several checkers check one history in order and share one budget. One that fails does not stop the others."""

from dataclasses import dataclass, field

from splitbrain.checkers.core.compose import check_all
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Verdict

HISTORY = History(Header(), ())


@dataclass
class FakeChecker:
    name: str
    error: Exception | None = None
    seen: list = field(default_factory=list)

    @property
    def info(self):
        return CheckerInfo(self.name, polls_budget=True)

    def check(self, history, budget):
        self.seen.append((history, budget))
        if self.error:
            raise self.error
        return Verdict(self.name, "valid")


def test_verdicts_come_in_the_order_of_their_checkers():
    assert [verdict.checker for verdict in check_all(HISTORY, [FakeChecker("b"), FakeChecker("a")], Budget(1))] == [
        "b",
        "a",
    ]


def test_all_share_one_history_and_one_time_limit():
    fakes = [FakeChecker("a"), FakeChecker("b")]
    budget = Budget(1)
    check_all(HISTORY, fakes, budget)
    assert [fake.seen for fake in fakes] == [[(HISTORY, budget)]] * 2


def test_a_checker_that_raises_is_unknown_and_the_others_continue():
    broken, after = check_all(
        HISTORY, [FakeChecker("broken", ValueError("two\nlines")), FakeChecker("after")], Budget(1)
    )
    assert broken.checker == "broken"
    assert broken.answer == "unknown"
    assert broken.reason == "the checker failed with ValueError: two lines."
    assert after.answer == "valid"


def test_a_recursion_error_gets_a_readable_reason():
    (verdict,) = check_all(HISTORY, [FakeChecker("deep", RecursionError())], Budget(1))
    assert verdict.reason == "a value of the history is nested too deeply to be compared."
