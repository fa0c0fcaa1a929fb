"""A plan gives the same history and outcome through `run`, `nightly`, `replay` and Python, whatever its fields."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from splitbrain import Plan, resolve, run_plan
from splitbrain.archive.store import Run
from splitbrain.base import registry
from splitbrain.formats.files import digest_of
from splitbrain.harness.cli import main
from splitbrain.plan.plan import merge_fields

BASE = {
    "nodes": 3,
    "concurrency": 4,
    "rate": 100.0,
    "time_limit_s": 1.5,
    "quiet_s": 0.2,
    "seed": 11,
    "nemesis": ["partition"],
    "target": "leader",
    "interval_s": 0.2,
    "duration_s": 0.4,
    "options": {"heartbeat_ms": 20, "election_timeout_ms": 100, "wait_ms": 300},
}
WEAK = {"options": {"replication": "async"}}
STALE = {"options": {"read": "follower"}}
TWO_KINDS = {"nemesis": ["partition", "pause"]}


class Variation(NamedTuple):
    """Another value of a field, and the changes of BASE without which it would not matter."""

    value: Any
    context: dict[str, Any] = {}


VARIATIONS = {
    "system": Variation("deaf"),
    "workload": Variation("counter"),
    "on": Variation("other-sim"),
    "nodes": Variation(5),
    "concurrency": Variation(2),
    "rate": Variation(40.0),
    "time_limit_s": Variation(1.0),
    "op_timeout_s": Variation(0.1),
    "seed": Variation(12),
    "nemesis": Variation(["kill"]),
    "target": Variation("followers"),
    "partition": Variation("one-way"),
    "interval_s": Variation(0.1),
    "duration_s": Variation(0.2),
    "combine": Variation(True, TWO_KINDS),
    "scenarios": Variation(["partition-leader"]),
    "quiet_s": Variation(0.5),
    "options": Variation({"read": "follower"}),
    # So short that it is over when it begins. A nanosecond is not: the processor's clock may stand still between ticks.
    "check_timeout_s": Variation(1e-30),
    "check": Variation(["read-your-writes"]),
    "level": Variation("read-committed", {"workload": "txn", **STALE}),
    "faults": Variation([{"kind": "kill", "at_s": 0.3, "duration_s": 0.2, "target": "n2"}]),
    "operations": Variation(
        [{"at_s": 0.1, "f": "write", "key": "x", "value": 1}, {"f": "read", "key": "x", "phase": "final"}]
    ),
    "stop_on_violation": Variation(True, {"workload": "register", "options": {"bug": "cas-outside-log"}}),
    "watch_files": Variation(True),
    "thresholds": Variation({"success_share_min": 1.0}),
    "world": Variation({"scheduler": "random"}),
}
REPLACED = {
    "faults": ("nemesis", "target", "interval_s", "duration_s"),
    "scenarios": ("target", "interval_s", "duration_s"),
    "operations": ("rate",),
}
"""The fields of BASE that a variation leaves unused."""

PLUG_IN = '''
from dataclasses import replace

from splitbrain.harness.environments.builtin import simulated
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.system_under_test.leader_follower.system import LeaderFollower


class Deaf(LeaderFollower):
    """Its clients all begin at the last node."""

    name = "deaf"

    def client(self, cluster, home, options, seed):
        return super().client(cluster, cluster.nodes[-1], options, seed)


class OtherSimulation(SimEnvironment):
    def __init__(self, seed):
        super().__init__(seed + 1)


SYSTEM = Deaf()
ENVIRONMENT = replace(simulated, implementation="varied_plug_in:OtherSimulation")
'''
ENTRY_POINTS = """
[splitbrain.systems]
deaf = varied_plug_in:SYSTEM
[splitbrain.environments]
other-sim = varied_plug_in:ENVIRONMENT
"""


def vary(field: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """The fields of a plan without and with the variation."""
    plain = merge_fields(BASE, VARIATIONS[field].context)
    varied = merge_fields(plain, {field: VARIATIONS[field].value})
    return plain, {name: value for name, value in varied.items() if name not in REPLACED.get(field, ())}


def to_toml(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{name} = {to_toml(part)}" for name, part in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(to_toml, value)) + "]"
    return json.dumps(value)


@pytest.fixture(scope="module")
def plug_in(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Install a second simulated system and environment, for this process and its workers."""
    directory = tmp_path_factory.mktemp("plugin")
    (directory / "varied_plug_in.py").write_text(PLUG_IN)
    metadata = directory / "varied-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: varied\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text(ENTRY_POINTS)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        patch.setenv("PYTHONPATH", str(directory), prepend=os.pathsep)
        registry._entries.cache_clear()
        yield
    registry._entries.cache_clear()


@pytest.fixture(scope="module")
def nightly(plug_in: None, tmp_path_factory: pytest.TempPathFactory) -> list[Run]:
    """The runs of one nightly run, with a configuration for each variation."""
    directory = tmp_path_factory.mktemp("nightly")
    file = directory / "nightly.toml"
    file.write_text(f"configurations = {to_toml([vary(field)[1] for field in VARIATIONS])}\n")
    main(["nightly", str(file), "--store", str(directory / "store"), "--jobs", "2"])
    return [Run(path) for path in {plan.parent.resolve() for plan in directory.glob("store/*/*/plan.json")}]


def observe_stored(run: Run) -> tuple[str, str]:
    return digest_of(run.history_path), run.result().outcome


def test_every_field_of_a_plan_is_varied() -> None:
    needs_real_nodes = ["custom_faults", "switchover", "groups", "membership", "services"]  # each has its own tests
    resolved = ["failovers", "failover_wait_s", "repeat_faults"]  # see test_failovers.py and test_repetition.py
    assert sorted(["name", *resolved, *VARIATIONS, *needs_real_nodes]) == sorted(Plan.__struct_fields__)


@pytest.mark.extended
@pytest.mark.parametrize("field", VARIATIONS)
def test_a_field_changes_the_run_in_the_same_way_whoever_starts_it(
    field: str, nightly: list[Run], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plain, varied = vary(field)
    in_python = run_plan(varied)
    expected = (in_python.history_digest, in_python.result.outcome)
    assert in_python.result.outcome not in ("infrastructure", "harness"), in_python.result.reason
    without = run_plan(plain)
    is_same_run = (without.history_digest, without.result.outcome) == expected
    assert not is_same_run or without.file_operations != in_python.file_operations, "the variation does not matter"

    file = tmp_path / "plan.toml"
    file.write_text("".join(f"{name} = {to_toml(value)}\n" for name, value in varied.items()))
    assert main(["run", str(file), "--store", str(tmp_path / "store"), "--json"]) == in_python.result.exit_code
    stored = Run((tmp_path / "store" / "latest").resolve())
    assert stored.plan() == resolve(varied).plan
    assert observe_stored(stored) == expected

    [of_nightly] = [run for run in nightly if run.plan().digest() == stored.plan().digest()]
    assert observe_stored(of_nightly) == expected

    capsys.readouterr()
    assert main(["replay", str(stored.path), "--json"]) == 0
    replayed = json.loads(capsys.readouterr().out)
    assert replayed["digests"]["history"]["again"] == in_python.history_digest[:32]
    assert replayed["outcome"] == in_python.result.outcome


STOP_ON_VIOLATION = """
seed = 11
nodes = 3
time_limit_s = 15.0
rate = 50.0
nemesis = ["partition"]
target = "leader"
stop_on_violation = true
check = ["linearizability", "durability"]
options = { bug = "minority-quorum" }
"""


@pytest.mark.extended
def test_a_run_that_stops_at_a_violation_is_the_same_in_a_replay_and_in_a_nightly_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "stop-on-violation.toml"
    file.write_text(STOP_ON_VIOLATION)
    assert main(["run", str(file), "--store", str(tmp_path / "day")]) == 1
    by_day = Run((tmp_path / "day" / "latest").resolve())
    assert by_day.result().truncated.startswith("The run was stopped")

    capsys.readouterr()
    assert main(["replay", str(by_day.path)]) == 0
    assert capsys.readouterr().out.startswith("violation: the same run again")

    main(["nightly", str(file), "--store", str(tmp_path / "nightly")])
    assert observe_stored(Run((tmp_path / "nightly" / "latest").resolve())) == observe_stored(by_day)
