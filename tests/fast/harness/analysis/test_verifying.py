"""When the default check starts a verifier, and when it stops one."""

import pytest

from splitbrain.base import deadline
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.recheck import TOO_LONG
from splitbrain.harness.analysis.verification import verify_verdicts
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Verdict

HISTORY = History(Header(), [Op(index=index, process=index, type="invoke", f="read") for index in range(100)])
NOT_RECHECKED = f"not verified: {TOO_LONG}"


class SlowVerifier:
    """A checker whose verifier moves a fake clock forward."""

    def __init__(self, events_per_s, needs_s):
        self.info = CheckerInfo("slow", polls_budget=True, verifier_events_per_s=events_per_s)
        self.needs_s = needs_s
        self.now_ns = 0

    def verify(self, history, verdict):
        self.now_ns += int(self.needs_s * 1e9)
        return [lambda: ""]


@pytest.mark.parametrize(
    ("events_per_s", "needs_s", "verify", "is_started", "missing"),
    [
        pytest.param(50, 2.0, "quick", False, NOT_RECHECKED, id="too slow by its own word"),
        pytest.param(50, 2.0, "all", True, "", id="the whole budget suffices"),
        pytest.param(200, 2.0, "quick", True, "", id="slower than it said"),
        pytest.param(200, 5.0, "quick", True, NOT_RECHECKED, id="far slower than it said"),
        pytest.param(0, 2.0, "quick", True, NOT_RECHECKED, id="key by key"),
    ],
)
def test_an_all_or_nothing_verifier_starts_only_if_it_can_finish_and_may_then_overrun(
    monkeypatch, events_per_s, needs_s, verify, is_started, missing
):
    checker = SlowVerifier(events_per_s, needs_s)
    monkeypatch.setattr(deadline, "now_ns", lambda: checker.now_ns)
    [verdict] = verify_verdicts(HISTORY, [Verdict("slow", "valid")], [checker], Budget(60), verify)
    assert (checker.now_ns > 0) is is_started
    assert verdict.not_rechecked == missing
