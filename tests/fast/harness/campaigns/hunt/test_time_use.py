"""A hunt reports its time use, executes independent runs concurrently, and respects its time limit."""

from concurrent.futures import Executor, Future

import pytest

from splitbrain.base import clock
from splitbrain.harness.campaigns import executors, runner
from splitbrain.harness.campaigns.headroom import JobRange
from splitbrain.harness.campaigns.hunt.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.hunt.hunt_run import HuntRunFacts
from splitbrain.harness.campaigns.hunt.time_use import Stopwatch
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.history.op import NEMESIS, Op
from splitbrain.reports.terminal.hunt import format_summary
from tests.support.campaigns import workers_here


@pytest.fixture
def now_s(monkeypatch):
    """The clock, as a list of one number."""
    seconds = [0.0]
    monkeypatch.setattr(clock, "monotonic_ns", lambda: round(seconds[0] * 1e9))
    return seconds


def custom_server(server="db"):
    return {"seed": 1, "nemesis": ("kill",), "options": {"server": server, "client": "ask"}}


def test_each_second_of_a_run_belongs_to_one_part(now_s):
    start = Op(process=NEMESIS, f="start-kill")
    stop = Op(process=NEMESIS, f="stop-kill")
    early = Op(process=0, f="write")
    late = Op(process=1, f="write")
    steps = [
        (0, "provision"),
        (2, "main"),
        (3, start),
        (3, start.fail("no-target")),
        (4, start),
        (5, start.ok()),
        (6, early),
        (15, stop),
        (16, stop.ok()),
        (17, early.ok()),  # it began before, so it shows no recovery
        (18, late),
        (20, late.ok()),
        (21, "final reads"),
        (22, start),
    ]
    stopwatch = Stopwatch()
    for now_s[0], step in steps:
        if isinstance(step, str):
            stopwatch.on_phase(step)
        else:
            stopwatch.on_event(step)
    now_s[0] = 26
    assert stopwatch.stop() == {
        "starting nodes": 2,
        "pauses": 3,
        "injecting and healing": 2,
        "under faults": 10,
        "waiting for service": 4,
        "final reads": 5,
    }


def test_the_summary_has_faults_per_minute_and_the_largest_part_first(now_s, tmp_path):
    def take_time(_run, _store):
        now_s[0] += 30
        facts = HuntRunFacts(faults=4, time_use={"pauses": 6.0, "under faults": 21.0})
        return WorkerResult(outcome="valid", is_decided=True, facts=facts)

    hunt = Hunt(custom_server(), HuntOptions(runs=2))
    runner.run_campaign(hunt, workers_here(take_time), tmp_path)
    summary = " ".join(format_summary(hunt.report, details=True).split())
    assert "8.0 faults per minute. Time spent: under faults 70%, pauses 20%, workers and reports 10%." in summary


@pytest.mark.parametrize(
    ("fields", "executor", "expected"),
    [
        (custom_server("db {data}"), None, JobRange(minimum=2, maximum=8)),
        (custom_server("db"), None, None),  # two clusters would use the same files
        (custom_server("db {data}"), "dask://scheduler:8786", None),
        ({"system": "etcd"}, None, JobRange(minimum=1, maximum=8)),
        ({"nodes": 3}, None, None),
    ],
)
def test_real_runs_are_concurrent_only_if_they_share_nothing(fields, executor, expected, monkeypatch):
    monkeypatch.setattr(executors, "count_cores", lambda: 2)
    assert executors.choose_jobs(Hunt(fields, HuntOptions()).swarm.test, executor) == expected


def test_the_first_run_has_time_for_a_system_that_declares_slow_elections():
    fields = custom_server("db {data}")
    fields["options"]["election_time"] = 12.0
    assert Hunt(fields, HuntOptions()).next_run().plan.time_limit_s == 36


def test_a_real_hunt_on_a_cluster_without_workers_ends_at_its_time_limit(now_s, tmp_path, monkeypatch):
    class Unmanned(Executor):
        def submit(self, *_task):
            return Future()

    def wait(*_arguments):
        now_s[0] += 1
        assert now_s[0] < 70

    monkeypatch.setattr(runner, "wait", wait)
    hunt = Hunt(custom_server(), HuntOptions(time_limit_s=60))
    runner.run_campaign(hunt, workers_here(executor=Unmanned(), count=0), tmp_path)
    assert hunt.report.outcome == "untested"
    assert hunt.report.ending == "No worker joined the cluster before the time limit."
