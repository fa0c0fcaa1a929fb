"""Forking a simulated run into branches that make different random choices."""

import asyncio
import json
import os

import pytest

from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.environments.simulation.branching import Child, fork_each, leave
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.world import Turn, World, format_turns, read_world
from splitbrain.harness.randomness.streams import Streams

BRANCH_S = 0.5


def draw_numbers(numbers, at_branch=None, turns=(), streams=None):
    """Append twenty random numbers to `numbers`, one every 0.1 s. Returns the loop."""
    loop = SimLoop(streams or Streams(7), World(turns=turns))
    rng = loop.streams.stream("test")

    async def main():
        for _ in range(20):
            await asyncio.sleep(0.1)
            numbers.append(rng.randrange(1000))
            if loop.time() == BRANCH_S and at_branch is not None:
                loop.at_turn(loop.virtual_ns, lambda: at_branch(loop))

    loop.run_until_complete(main())
    loop.close()
    return loop


def run_branches(children=3, misbehave=None, patience_s=300):
    """Returns the parent's numbers, its digest, and the reports of its children."""
    drawn, reports = [], []

    def split(loop):
        outcome = fork_each(loop, [f"b{number}" for number in range(children)], patience_s)
        if isinstance(outcome, Child):
            reports.append(outcome)
            if misbehave is not None:
                misbehave()
        else:
            reports.extend(outcome)

    try:
        loop = draw_numbers(drawn, split)
        if isinstance(reports[0], Child):
            reports[0].send(json.dumps([drawn, loop.trace.digest()]).encode())
    finally:
        if reports and isinstance(reports[0], Child):
            leave()
    return drawn, loop.trace.digest(), reports


def test_branches_are_equal_before_and_differ_after():
    drawn, _, reports = run_branches()
    ends = [json.loads(report.data)[0] for report in reports]
    assert all(len(end) == 20 and end[:5] == drawn[:5] for end in ends)
    assert len({tuple(end[5:]) for end in [drawn, *ends]}) == 4


def test_branching_does_not_change_the_parent_run():
    drawn, digest, _ = run_branches()
    alone = []
    assert draw_numbers(alone).trace.digest() == digest
    assert alone == drawn


def test_a_branch_is_run_again_from_its_turn():
    _, _, reports = run_branches()
    for report in reports:
        again = []
        loop = draw_numbers(again, turns=read_world({"turns": format_turns([report.turn])}).turns)
        assert [again, loop.trace.digest()] == json.loads(report.data)


@pytest.fixture
def forked(monkeypatch):
    """The pids of all forked processes."""
    real, pids = os.fork, []

    def fork():
        pid = real()
        pids.append(pid)
        return pid

    monkeypatch.setattr(os, "fork", fork)
    return pids


def assert_gone(pids):
    for pid in pids:
        with pytest.raises(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)


def test_no_child_is_left(forked):
    run_branches()
    assert len(forked) == 3
    assert_gone(forked)


def test_a_hung_child_is_killed_and_reported(forked):
    def hang():
        while True:
            pass

    drawn, _, reports = run_branches(2, hang, patience_s=0.1)
    assert len(drawn) == 20
    assert [report.why for report in reports] == [
        f"The branch b{n} sent nothing for 0.1 s, and was killed." for n in (0, 1)
    ]
    assert len(forked) == 2
    assert_gone(forked)


def test_a_failed_child_is_reported():
    def fail():
        raise RuntimeError("not a word of this")

    _, _, reports = run_branches(1, fail)
    assert reports[0].data is None and "ended without a report" in reports[0].why


def test_turns_round_trip_through_text():
    turns = (Turn(5, "b0"), Turn(1_204_113_000, "b2"))
    assert read_world({"turns": format_turns(turns)}).turns == turns
    assert read_world({"turns": ""}).turns == ()


@pytest.mark.parametrize("text", ["x", "5", "5:", ":b", "-1:b", "1.5:b"])
def test_a_malformed_turn_is_refused(text):
    with pytest.raises(PlanError, match="turns must be NANOSECONDS:NAME"):
        read_world({"turns": text})
