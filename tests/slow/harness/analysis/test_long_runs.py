"""The work for a long run grows linearly, and its time limits grow with it."""

import re
from unittest.mock import patch

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.checkers.certificates import session_orders
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.sessions import Sessions
from splitbrain.harness.analysis import verification
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.harness.health import log_pattern
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan.script import PlannedFault
from splitbrain.reports.counterexample import skew
from tests.support.fake_verifiers import FakeChecker, verdict_of

SECOND_NS = 10**9


def spy_on(owner, name):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


def write_and_read(key_count):
    events = []
    for key in range(key_count):
        for f in ("write", "read"):
            events.append(Op(index=len(events), process=0, f=f, key=key, value=1))
            events.append(Op(index=len(events), process=0, type="ok", f=f, key=key, value=1, version=(1, key + 1)))
    return History(Header(splitbrain=1, model="register"), events)


def test_a_log_line_is_not_compared_with_every_clock_fault():
    periods = [skew._Period(n * SECOND_NS, (n + 1) * SECOND_NS, offset_ns=n % 2 * 1e8) for n in range(100)]
    stamps_ns = [n * SECOND_NS + SECOND_NS // 2 for n in range(100)]
    with spy_on(skew._Period, "find_candidate") as tries:
        times = skew.NodeClocks({"n1": periods}).correct("n1", stamps_ns)
    assert times[-1] == (99_400_000_000, False)
    assert tries.call_count == 100


def test_planning_the_next_fault_scans_the_list_a_constant_number_of_times():
    faults = [PlannedFault(kind="kill", at_s=2 * n, duration_s=1) for n in range(100)]
    with spy_on(FaultScript, "_find_kinds") as scans:
        FaultScript.of(faults, Lifecycle(), 200, keeps_pauses=True, is_real=True)
    assert scans.call_count < 5


def test_the_verifier_of_sessions_needs_no_set_of_all_writes():
    history = write_and_read(50)
    checker = Sessions(("read-your-writes", "monotonic-reads"))
    with spy_on(session_orders._WriteSets, "__init__") as built:
        assert verify(history, checker.check(history, Budget()), checker) == []
    assert {len(call.args[-1]) for call in built.call_args_list} == {1}


@given(st.lists(st.lists(st.integers(0, 21), min_size=2, max_size=2).map(sorted), max_size=5))
def test_binary_search_finds_the_same_operations_as_a_scan(intervals):
    rows = write_and_read(5).operations
    overlaps = np.zeros(len(rows))
    for first, last in intervals:
        overlaps += (rows.invoke <= last) & (rows.completion >= first)
        assert list(rows.invoke[rows.find_invoked(first, last)]) == [n for n in rows.invoke if first <= n <= last]
    assert list(rows.count_overlaps(rows.completion, intervals)) == list(overlaps)


@pytest.mark.parametrize("pattern", [*log_pattern._DETECTORS, *log_pattern._CRASHES])
@settings(max_examples=25)
@given(data=st.data())
def test_every_crash_report_has_a_keyword(pattern, data):
    line = data.draw(st.from_regex(re.compile(pattern.encode()), fullmatch=True))
    assert log_pattern._KEYWORDS.search(line)


@pytest.mark.parametrize(
    ("fields", "timeout_s"),
    [({}, 120), ({"time_limit_s": 36_000}, 7200), ({"time_limit_s": 36_000, "check_timeout_s": 120}, 120)],
)
def test_the_check_timeout_grows_unless_it_is_set(fields, timeout_s):
    plan = prepare_test({"rate": 200, **fields}).plan
    assert plan.check_timeout_s == timeout_s
    assert ("--check-timeout" in repeat_command(plan)) == ("check_timeout_s" in fields)


@pytest.mark.parametrize(("is_run", "timeout_s", "allowed_s"), [(False, 100, 1), (True, 100, 3), (True, 1, 2.2)])
def test_the_time_for_verifying_grows_with_a_run(is_run, timeout_s, allowed_s):
    history = write_and_read(2000)
    verdicts = verdict_of("one").verdicts
    budget = Budget(timeout_s, now_ns=lambda: 0)
    with spy_on(verification, "recheck") as recheck:
        verification.verify_verdicts(history, verdicts, [FakeChecker("one")], budget, "quick", is_run=is_run)
    assert recheck.call_args.args[-1] == pytest.approx(allowed_s)
