"""Which runs a nightly run executes, and when it stops."""

from itertools import product

import pytest

from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, Nightly, NightlyConfiguration
from splitbrain.harness.campaigns.options import Shard
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.plan import Plan


def configure(runs, enough, seed=0):
    return NightlyConfiguration(ConfigurationRun(name="run", plan=Plan(seed=seed)), runs, enough)


@pytest.mark.parametrize(
    ("enough", "outcomes", "exit_code"),
    [
        (2, "valid valid", 0),
        (2, "untested valid valid", 0),
        (3, "untested valid valid untested", 2),
        (1, "untested untested untested valid", 0),
        (2, "violation", 1),
        (2, "valid harness", 255),
        (0, "harness violation valid valid", 1),
        (0, "untested valid valid untested", 0),
        (0, "untested untested untested valid", 2),
    ],
)
def test_a_configuration_ends_once_its_result_is_settled(enough, outcomes, exit_code):
    nightly = Nightly([configure(1, 0), configure(4, enough)])
    for outcome in ["valid", *outcomes.split()]:
        is_decided, is_unexpected = outcome in ("valid", "violation"), outcome == "violation"
        nightly.add(
            nightly.next_run(), WorkerResult(outcome=outcome, is_decided=is_decided, is_unexpected=is_unexpected)
        )
    assert nightly.next_run() is None
    assert nightly.exit_code == exit_code


def test_the_shards_together_begin_each_needed_run_once():
    for count, enough in product((1, 2, 3), (0, 2)):
        configurations = [configure(2, 0), configure(4, enough, 10), configure(1, 0, 20)]
        shards = [Nightly(configurations, Shard(number=number + 1, count=count)) for number in range(count)]
        seeds = [run.plan.seed for shard in shards for run in iter(shard.next_run, None)]
        assert sorted(seeds) == [0, 1, *range(10, 10 + (enough or 4)), 20]
