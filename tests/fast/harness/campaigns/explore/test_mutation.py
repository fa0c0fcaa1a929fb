"""Mutation of the fault schedules that reached new states."""

import msgspec
import pytest

from splitbrain.harness.campaigns.explore import mutation, templates
from splitbrain.harness.campaigns.explore.campaign import Exploration
from splitbrain.harness.campaigns.explore.mutation import KEPT_MAX, STEPS, Corpus
from splitbrain.harness.campaigns.explore.trial import Finding
from splitbrain.harness.faults.schedule.checking import check_lists
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.script import PlannedFault, Trigger
from splitbrain.harness.randomness.streams import Streams
from splitbrain.system_under_test.leader_follower.system import SYSTEM

NODES = ("n1", "n2", "n3")


def draw(seed):
    return templates.Draw(NODES, 0.1, 2.0, Streams(seed).stream("t"))


def schedules():
    return [templates.swarm(name, (), draw(seed)) for seed, name in enumerate(templates.TEMPLATES)]


@pytest.mark.parametrize("step", STEPS)
def test_every_step_yields_valid_faults_and_adds_no_kind(step):
    parents, changed = schedules(), 0
    for seed in range(60):
        parent, other = parents[seed % len(parents)], parents[-1 - seed % len(parents)]
        faults = tuple(step(list(parent), other, draw(seed)))
        check_lists(Plan(nodes=3, faults=faults), SYSTEM, observed=True)
        assert {fault.kind for fault in faults} <= {fault.kind for fault in (*parent, *other)}
        assert all(fault.at_s >= 0 for fault in faults)
        changed += faults != parent
    assert changed > 40


def test_each_step_makes_the_change_that_it_is_named_for():
    early, late = PlannedFault(kind="kill", at_s=0.1, duration_s=0.2), PlannedFault(kind="pause", at_s=1.9)
    waiting = PlannedFault(kind="kill", after=Trigger("elected", count=8), target="there")
    assert len(mutation.duplicate([early], (), draw(1))) == 2 and mutation.delete([early], (), draw(1)) == []
    for seed in range(20):
        (shifted,) = mutation.shift([early], (), draw(seed))
        assert shifted.at_s != early.at_s and shifted.duration_s == 0.2
        (counted,) = mutation.shift([waiting], (), draw(seed))
        assert 4 <= counted.after.count <= 16
        (stretched,) = mutation.stretch([early], (), draw(seed))
        assert stretched.at_s == 0.1 and stretched.duration_s != 0.2
    spliced = [mutation.splice([early, late], (early, late), draw(seed)) for seed in range(20)]
    assert all([fault.at_s for fault in faults] == [0.1, 1.9] for faults in spliced)


def test_mutants_are_varied_well_formed_and_determined_by_the_seed():
    corpus = Corpus()
    for faults in schedules()[:8]:
        corpus.learn(faults)
    mutants = [corpus.mutant(draw(seed)) for seed in range(40)]
    assert mutants == [corpus.mutant(draw(seed)) for seed in range(40)] and len(set(mutants)) > 30
    assert all(faults and len(faults) <= templates.FAULTS_MAX for faults in mutants)
    assert all(
        [f.after is not None for f in faults] == sorted(f.after is not None for f in faults) for faults in mutants
    )


def test_the_oldest_schedules_are_forgotten_and_equal_ones_kept_once():
    corpus = Corpus()
    corpus.learn(())
    assert not corpus
    for number in range(KEPT_MAX + 10):
        for _ in range(2):
            corpus.learn((PlannedFault(kind="kill", at_s=number / 100),))
    assert len(corpus) == KEPT_MAX


class FakeRunner:
    """A fake runner that reports a new state for each task."""

    def __init__(self):
        self.tasks = []

    def __call__(self, tasks):
        for task in tasks:
            self.tasks.append(task)
            faults = task.plan.faults or (PlannedFault(kind="kill", at_s=0.1, duration_s=0.1, draw=task.plan.seed),)
            plan = msgspec.structs.replace(task.plan, faults=faults)
            yield Finding(plan, task.template or task.label, "valid", states=frozenset({str(task.plan.seed)}))


def explore():
    exploration, runner = Exploration(Plan(nodes=3, nemesis=("kill",), time_limit_s=1.0), (0, 319)), FakeRunner()
    exploration.explore(runner)
    return exploration, runner.tasks


def test_after_the_first_round_one_run_in_five_is_a_reproducible_mutant():
    exploration, tasks = explore()
    mutants = [task for task in tasks if task.label == "mutant"]
    assert not any(task.label for task in tasks[:32]) and 35 < len(mutants) < 85
    assert all(task.plan.faults and task.plan.combine and not task.template for task in mutants)
    assert exploration.templates["mutant"][0] == len(mutants)
    assert tasks == explore()[1]
