"""A limit that is set makes a slow server a finding. One that is not leaves the run untested."""

import asyncio
import shlex

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.run_facts import RunFacts
from splitbrain.harness.cli.plan_arguments import parse
from splitbrain.harness.health.log_pattern import LogPattern
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.read_back import read_and_check
from splitbrain.history import History
from splitbrain.history.header import Header
from splitbrain.interfaces.lifecycle import OPTIONS, Lifecycle
from splitbrain.observations.servers import Overrun
from splitbrain.plan import Plan
from splitbrain.system_under_test.leader_follower.system import LeaderFollower
from tests.support.synthetic_servers import make_servers

SHORT = {"nodes": 3, "concurrency": 2, "rate": 20.0, "time_limit_s": 4.0, "quiet_s": 0.2}
KILL = {"kind": "kill", "at_s": 3.0, "duration_s": 0.3, "target": "n3"}


class SlowSystem(LeaderFollower):
    """The server of n3 needs 100 s for one of its starts."""

    def __init__(self, lifecycle, slow_start):
        super().__init__()
        self.lifecycle = lifecycle
        self.slow_start = slow_start
        self.starts = []

    async def program(self, machine, addresses, options):
        self.starts.append(machine.name)
        if machine.name == "n3" and self.starts.count("n3") == self.slow_start:
            await asyncio.sleep(100)
        await super().program(machine, addresses, options)


@pytest.mark.parametrize(
    ("slow_start", "lifecycle", "options", "outcome", "words"),
    [
        (1, Lifecycle(), {}, "untested", "not on 127.0.0.1. Raise --start-limit"),
        (1, Lifecycle(start_s=20, are_estimates=True), {}, "untested", "Raise --start-limit"),
        (1, Lifecycle(start_s=20), {}, "violation", "The limit for a start is 20 s."),
        (1, Lifecycle(are_estimates=True), {"start_limit": 20}, "violation", "The limit for a start is 20 s."),
        (1, Lifecycle(start_s=20), {"start_limit": 120}, "valid", ""),
        (2, Lifecycle(), {}, "untested", "Raise --recovery-limit"),
        (2, Lifecycle(recover_s=20), {}, "violation", "the server runs, but is not ready"),
        (2, Lifecycle(start_s=120, recover_s=20, are_estimates=True), {}, "valid", ""),
        (
            2,
            Lifecycle(start_s=120, are_estimates=True),
            {"recovery_limit": 20},
            "violation",
            "the server runs, but is not ready",
        ),
        (2, Lifecycle(), {"recovery_limit": 120}, "valid", ""),
    ],
)
def test_a_slow_server_is_checked_by_its_limit(tmp_path, slow_start, lifecycle, options, outcome, words):
    test = prepare_test({**SHORT, "faults": [KILL], "options": options}, system=SlowSystem(lifecycle, slow_start))
    finished = execute(test, tmp_path)
    sentences = [finished.result.reason, *(anomaly.sentence for anomaly in finished.anomalies())]
    assert finished.result.outcome == outcome
    assert words in " ".join(sentences)
    assert read_and_check(test, tmp_path)[1].outcome == outcome


@pytest.mark.parametrize(
    ("lifecycle", "outcome", "decisive_ops"),
    [
        (Lifecycle(), "untested", []),
        (Lifecycle(stop_s=3), "violation", ["anomalies", "servers"]),
        (Lifecycle(are_estimates=True), "violation", ["anomalies"]),
    ],
)
def test_a_kill_at_a_default_limit_is_not_a_violation(tmp_path, lifecycle, outcome, decisive_ops):
    buggy = {
        "nodes": 3,
        "time_limit_s": 1.0,
        "nemesis": [],
        "rate": 1500,
        "options": {"bug": "cas-outside-log", "keys": 1},
    }
    finished = execute(prepare_test(buggy), tmp_path)
    assert finished.result.outcome == "violation"
    servers = make_servers(overruns=(Overrun.of_stop(lifecycle.stop, "n1", at_s=0),), events=0)
    result = analyze(finished.history, finished.test.checkers, Budget(60), RunFacts(finished.test.plan, servers))
    invalid = [finding.checker for finding in result.findings if not finding.is_unclear]
    assert result.outcome == outcome
    assert sorted({name if name == "servers" else "anomalies" for name in invalid}) == decisive_ops
    assert ("Raise --stop-limit" in result.reason) == (outcome == "untested")


def test_a_plan_stores_only_the_settings_that_it_changes():
    assert not {option.name for option in OPTIONS} & set(prepare_test(Plan()).plan.options)


def test_every_setting_reaches_the_system_and_the_reproduce_command():
    limits = "--start-limit 1 --recovery-limit 2 --stop-limit 3 --election-time 4 --elects false"
    _, test = parse(f"--on local --nemesis kill {limits} --normal-exits 75 --crash-log BUG --harmless-log fine".split())
    lifecycle = test.system.lifecycle
    assert (lifecycle.start_s, lifecycle.recover_s, lifecycle.stop_s, lifecycle.elect_s) == (1, 2, 3, 4)
    assert (lifecycle.elects, lifecycle.normal_exits, lifecycle.harmless_log) == (False, {75}, "(?:fine)")
    assert lifecycle.crash_log == f"{LeaderFollower.lifecycle.crash_log}|(?:BUG)"
    assert parse(shlex.split(repeat_command(test.plan))[2:])[1].system.lifecycle == lifecycle
    assert prepare_test(test.plan, system=test.system).system.lifecycle == lifecycle


def test_a_malformed_pattern_is_rejected_before_the_run():
    with pytest.raises(PlanError, match="--harmless-log must be a regular expression"):
        prepare_test({"options": {"harmless_log": "("}})


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"start_limit": -1.0}, "at least 0"),
        ({"stop_limit": 10**400}, "far too large"),
        ({"crash_log": "FATAL|"}, "matches an empty line"),
        ({"crash_log": "[[:alpha:]]"}, "regular expression"),
        ({"harmless_log": "a{99999999999999999999}"}, "regular expression"),
        ({"crash_log": "(" * 2000 + "a" + ")" * 2000}, "regular expression"),
        ({"normal_exits": "1" * 5000}, "from 0 to 255"),
    ],
)
def test_a_value_that_would_flag_every_server_or_means_nothing_is_rejected(options, words):
    with pytest.raises(PlanError, match=words):
        prepare_test({"options": options})


def test_the_lines_that_the_harness_adds_to_a_log_are_not_a_crash(tmp_path):
    (tmp_path / "n1").mkdir()
    log = tmp_path / "n1" / "server.log"
    log.write_text("splitbrain: The server's first process ended, so the 1 others are killed.\n")
    checker = LogPattern(tmp_path, pattern="killed")
    assert checker.check(History(Header(), []), Budget()).answer == "valid"
    log.write_text("the worker was killed\n")
    assert checker.check(History(Header(), []), Budget()).answer == "invalid"
