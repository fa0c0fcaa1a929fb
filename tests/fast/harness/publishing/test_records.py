"""Every run leaves a record that says what was tested, and with which versions."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec
import pytest

from splitbrain.archive.record import RunConfiguration
from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.harness.planning.plan_guarantees import guarantees_of
from splitbrain.harness.planning.selection import find_system
from splitbrain.harness.publishing.records import configuration_of, versions_of
from splitbrain.plan import Plan, Thresholds
from splitbrain.reports.counterexample.logs import read_origin


def test_seed_version_and_load_are_not_part_of_a_configuration() -> None:
    plan = Plan(system="etcd", on="docker")
    other = msgspec.structs.replace(plan, system="etcd@3.5", seed=7, rate=10.0, time_limit_s=1.0)
    assert configuration_of(other) == configuration_of(plan)


def test_the_image_of_a_product_is_named_by_its_digest() -> None:
    product = {"product": "etcd", "version": "3.5.9", "image": "etcd:3.5", "digest": "sha256:1f"}
    assert versions_of({"versions": {"Python": "3.11"}}, product) == {
        "Python": "3.11",
        "etcd": "3.5.9",
        "image": "sha256:1f",
    }


@pytest.mark.parametrize(("replication", "guaranteed"), [("async", False), ("quorum", True)])
def test_the_system_says_whether_it_guarantees_the_violated_property(replication: str, guaranteed: bool) -> None:
    from splitbrain.harness.cli import plan_arguments

    plan = plan_arguments.parse(["--replication", replication, "--seed", "1"])[1].plan
    guarantees = guarantees_of(plan, find_system(plan.system))
    [lost_write] = [kind for kind in COMMON_KINDS if kind.name == "lost-write"]
    explanation = guarantees.explain_anomaly(["partition"], lost_write, ["durability"]) if guarantees else None
    assert (explanation.guaranteed if explanation else None) is guaranteed
    assert guarantees is None or guarantees.explain_anomaly(["partition"], lost_write, ["no-such-guarantee"]) is None


def test_plans_that_can_find_different_things_are_different_configurations() -> None:
    plans = [Plan(), Plan(nodes=3), Plan(target="leader"), Plan(partition="bridge"), Plan(combine=True)]
    plans += [Plan(check=("durability",)), Plan(thresholds=Thresholds(unavailable_s_max=1.0))]
    assert len({configuration_of(plan).key for plan in plans}) == len(plans)


def test_a_configuration_has_the_same_key_after_it_was_stored() -> None:
    configuration = configuration_of(Plan(target="all", options={"replication": "async"}, world={"delay": "lognormal"}))
    stored = msgspec.json.encode(configuration, order="deterministic")
    assert msgspec.json.decode(stored, type=RunConfiguration).key == configuration.key


def test_a_damaged_log_gives_no_versions_and_a_pipe_is_not_read(tmp_path: Path) -> None:
    assert versions_of({"versions": [1]}, {}) == {}
    os.mkfifo(tmp_path / "log.jsonl")
    assert read_origin(tmp_path / "log.jsonl") is None


def test_commands_and_images_define_the_system_but_versions_addresses_and_passwords_do_not() -> None:
    def key(system: str = "custom", **options: str) -> str:
        return configuration_of(Plan(system=system, on="docker", options=dict(options))).key

    usual = {"server": "serve {port}", "client": "ask db://app:one@10.0.0.1:80", "image": "registry:5000/db:1"}
    for name, other in (("server", "other {port}"), ("client", "other"), ("image", "registry:5000/other:1")):
        assert key(**usual | {name: other}) != key(**usual)
    for name, same in (("client", "ask db://app:two@10.0.0.2:81"), ("image", "registry:5000/db@sha256:1f")):
        assert key(**usual | {name: same}) == key(**usual)
    assert key("redis", image="redis:6") == key("redis")
    assert key("redis", image="valkey/valkey:8") != key("redis")
