"""What `splitbrain doctor` says, with and without a Docker engine."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import docker.errors
import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments import doctor
from splitbrain.harness.environments.docker.engine import EngineMachine
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.images import DEFAULT_BASE, LOCAL_BASE
from splitbrain.harness.faults.catalogue import find_unavailable_kinds, general_faults


def lacking_with_loop() -> set[str]:
    """The faults that this machine cannot inject even with loop devices."""
    compose_only = {"held-response", "truncated-response"}
    return compose_only.union(find_unavailable_kinds(DockerEnvironment(None).find_unavailable({"disk": "loop"})))


class FakeEngine:
    """An engine with some images."""

    def __init__(self, *present: str, way: str = "direct") -> None:
        self.images = self
        self._present = present
        self.way = way
        self.machine = EngineMachine(architecture="x86_64", kernel="6.1", is_here=True)

    def version(self) -> dict[str, Any]:
        return {"Version": "28.2.2", "ApiVersion": "1.50"}

    def get(self, image: str) -> SimpleNamespace:
        if " " in image:
            raise docker.errors.APIError("bad", explanation="invalid reference format")
        if image not in self._present:
            raise docker.errors.ImageNotFound("no such image")
        return SimpleNamespace(id="sha256:1")


def examine(monkeypatch: pytest.MonkeyPatch, engine: FakeEngine) -> dict[str, doctor.Diagnosis]:
    @contextmanager
    def connect(timeout_s: float) -> Iterator[FakeEngine]:
        yield engine

    async def try_connection(_client: object, _image: str) -> bool:
        if engine.way == "broken":
            raise InfrastructureError("n1: the tunnel to it has failed: no python3.")
        return engine.way == "tunnel"

    node_image = None if engine.way == "no image" else "sha256:2"
    monkeypatch.setattr(doctor, "find_node_image", lambda _client: node_image)
    monkeypatch.setattr(doctor, "try_connection", try_connection)
    monkeypatch.setattr(doctor, "connect", connect)
    monkeypatch.setattr("splitbrain.harness.environments.docker.availability._try_queue_in_container", lambda: None)
    monkeypatch.setattr("splitbrain.harness.environments.docker.engine.connect", connect)
    monkeypatch.setattr("splitbrain.harness.environments.docker.engine._query_machine", lambda _host: engine.machine)
    return {finding.capability: finding for finding in doctor.examine_docker()}


def test_the_simulation_needs_nothing_and_comes_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere")
    findings = doctor.examine()
    assert (findings[0].environment, findings[0].available) == ("sim", True)
    assert list(dict.fromkeys(finding.environment for finding in findings)) == [
        "sim",
        "compose",
        "docker",
        "local",
        "ssh",
    ]


def test_each_environment_lists_every_fault_with_a_remedy_for_the_unavailable_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("splitbrain.harness.environments.local.namespaces.os.geteuid", lambda: 1000)
    monkeypatch.setattr("splitbrain.harness.environments.local.namespaces.can_enter_user_namespace", lambda: False)
    monkeypatch.setattr("splitbrain.harness.environments.local.namespaces._is_restricted_by_apparmor", lambda: False)
    for environment in ("sim", "local", "ssh"):
        findings = {finding.capability: finding for finding in doctor.examine(environment)}
        assert findings.keys() >= general_faults().keys()
        assert all(finding.remedy for finding in findings.values() if not finding.available)
        assert {finding.environment for finding in findings.values()} == {environment}
    local = {finding.capability: finding for finding in doctor.examine("local")}
    assert local["partition"].detail == "only root can create network namespaces"
    assert local["kill"].available
    assert not local["power"].available


def test_ssh_without_machines_says_how_to_name_them() -> None:
    first = doctor.examine("ssh")[0]
    assert (first.available, first.detail) == (False, "no machines")
    assert first.remedy == "specify them with --machines or --machines-file"


def test_no_engine_is_one_finding_with_its_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere")
    assert doctor.examine_docker() == [
        doctor.Diagnosis(
            "docker",
            "engine",
            False,
            "No Docker engine responds at /nowhere (No such file or directory)",
            "Start one (systemctl start docker), or set DOCKER_HOST.",
        )
    ]


def test_a_good_machine_can_do_all_that_the_environment_offers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SPLITBRAIN_BASE_IMAGE", raising=False)
    monkeypatch.setattr("sys.platform", "linux")
    findings = examine(monkeypatch, FakeEngine(LOCAL_BASE))
    assert findings["engine"].detail == "Docker 28.2.2, API 1.50, Linux 6.1 on x86_64"
    assert findings["base image"].detail == f"{LOCAL_BASE} is on this machine"
    lacking = lacking_with_loop()
    assert findings.keys() >= general_faults().keys()
    assert {capability for capability, finding in findings.items() if not finding.available} == lacking


def test_every_missing_capability_has_a_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SPLITBRAIN_BASE_IMAGE", raising=False)
    findings = examine(monkeypatch, FakeEngine(way="no image"))
    lacking = [capability for capability, finding in findings.items() if not finding.available]
    faults = [kind for kind in general_faults() if kind in lacking_with_loop()]
    assert lacking == ["container access", "base image", *faults]
    assert all(findings[capability].remedy for capability in lacking)
    assert findings["base image"].remedy.startswith(f"docker pull {DEFAULT_BASE}")


@pytest.mark.parametrize(
    ("image", "detail"), [("own:1", "own:1 is not on this machine yet"), ("a b", "'a b' is not a valid image name")]
)
def test_the_base_image_of_the_environment_is_looked_for(
    image: str, detail: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", image)
    finding = examine(monkeypatch, FakeEngine(DEFAULT_BASE))["base image"]
    assert not finding.available
    assert finding.detail.startswith(detail)
    assert "splitbrain-base" not in finding.remedy


@pytest.mark.parametrize("kind", ["power", "disk-full", "clock-drift", "packet"])
def test_an_unavailable_fault_has_a_reason_and_a_remedy(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    engine = FakeEngine(LOCAL_BASE)
    engine.machine = EngineMachine(architecture="riscv64", kernel="6.1", is_here=True)
    monkeypatch.setattr(
        "splitbrain.harness.environments.docker.availability._why_no_queue_on_engine",
        lambda: "the kernel cannot; change it",
    )
    finding = examine(monkeypatch, engine)[kind]
    assert not finding.available
    expected_word = {"power": "root", "disk-full": "root", "clock-drift": "jump", "packet": "kernel"}[kind]
    assert expected_word in finding.detail
    assert finding.remedy


@pytest.mark.parametrize(
    ("way", "is_obstacle", "words"),
    [
        ("direct", False, "directly"),
        ("tunnel", False, "through the engine's API"),
        ("broken", True, "no python3"),
        ("no image", False, "not tried"),
    ],
)
def test_the_route_to_containers_is_determined_by_a_test_connection(
    way: str, is_obstacle: bool, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    finding = examine(monkeypatch, FakeEngine(LOCAL_BASE, way=way))["container access"]
    assert finding.available == (way in ("direct", "tunnel"))
    assert finding.is_obstacle == is_obstacle
    assert words in finding.detail


def test_root_of_another_machine_than_the_engines_gets_no_disk_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 0)
    engine = FakeEngine(LOCAL_BASE)
    engine.machine = EngineMachine(architecture="x86_64", kernel="6.1", is_here=False)
    assert examine(monkeypatch, engine)["power"].detail == "the harness is not root on the engine's machine"


def test_ubuntus_restriction_of_user_namespaces_is_reported_with_its_remedy(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "setting").write_text("1\n")
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("splitbrain.harness.environments.local.namespaces.APPARMOR_FILE", tmp_path / "setting")
    monkeypatch.setattr("splitbrain.harness.environments.local.namespaces.can_enter_user_namespace", lambda: False)
    [partition] = [finding for finding in doctor.examine("local") if finding.capability == "partition"]
    assert "sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0" in partition.remedy


def test_the_remedy_for_faults_of_a_dependency_s_connections_is_compose(monkeypatch: pytest.MonkeyPatch) -> None:
    findings = examine(monkeypatch, FakeEngine(LOCAL_BASE))
    assert "--on compose" in findings["held-response"].remedy
    assert "--on compose" in findings["truncated-response"].remedy
